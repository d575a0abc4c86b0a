"""Tests of the S3 client over real sockets: signatures, checksums, and a misbehaving server (D8)."""

from twisted.internet import reactor
from twisted.internet.defer import CancelledError
from twisted.internet.task import Clock

from sora import aio
from sora.config.secret import Secret
from sora.core.errors import ObjectStoreUnavailable, StoreInterrupted
from sora.observe import metrics
from sora.observe.meters import read_value
from sora.storage.s3 import requests
from sora.storage.s3.refusal import S3Refused
from tests.integration.s3.fake_s3 import Chaos, Fault, script
from tests.integration.s3.s3_case import S3Case
from tests.support.long import long_test

MEMBER = "domain/example.org/ab/abcdef.0123"


class OperationTests(S3Case):
    """Operations without faults."""

    @aio.returns_deferred
    async def test_s3_client_can_read_a_whole_object_or_a_byte_range_of_it(self) -> None:
        store = self.store()
        await store.put(MEMBER, b"0123456789")
        self.assertEqual(await store.get(MEMBER), b"0123456789")
        self.assertEqual(await store.get_range(MEMBER, 2, 3), b"234")
        self.assertEqual(await store.get_range(MEMBER, 8, 10), b"89")
        self.assertEqual(await store.get_range(MEMBER, 10, 1), b"")
        self.assertEqual(await store.read_size(MEMBER), 10)
        self.assertEqual([verb for verb, _ in self.s3.requests[:1]], ["PUT"])

    @aio.returns_deferred
    async def test_s3_client_returns_none_for_a_missing_object(self) -> None:
        store = self.store()
        self.assertIsNone(await store.get("a"))
        self.assertIsNone(await store.get_range("a", 0, 5))
        self.assertIsNone(await store.read_size("a"))

    @aio.returns_deferred
    async def test_s3_client_signs_object_keys_with_special_characters_correctly(self) -> None:
        store = self.store(prefix="päth/ with space/")
        for key in ("a b", "a+b", "a%2Fb", "ü/é", "~x!*'()", "a//b", "q?x=1&y#z", "a:b@c=d"):
            await store.put(key, key.encode())
            self.assertEqual(await store.get(key), key.encode())
            self.assertIn("päth/ with space/" + key, self.s3.objects)
        listed = await store.list_keys()
        self.assertEqual(len(listed), 8)
        await store.delete(key for key, _, _ in listed)
        self.assertEqual(self.s3.objects, {})

    @aio.returns_deferred
    async def test_s3_client_can_store_and_read_an_empty_object(self) -> None:
        store = self.store()
        await store.put("empty", b"")
        self.assertEqual(await store.get("empty"), b"")

    @aio.returns_deferred
    async def test_s3_listing_follows_pages_and_stops_at_the_limit(self) -> None:
        store = self.store(prefix="p/")
        for number in range(25):
            self.s3.objects[f"p/k/{number:03}"] = (b"x" * number, 1_000_000.0)
        self.s3.objects["other"] = (b"", 0.0)
        everything = await store.list_keys()
        self.assertEqual(everything[3], ("k/003", 3, 1_000_000.0))
        self.assertEqual(len(everything), 25)
        self.assertEqual([key for key, _, _ in await store.list_keys(after="k/003", limit=2)], ["k/004", "k/005"])
        self.assertEqual(await store.list_keys(prefix="z"), [])

    @aio.returns_deferred
    async def test_s3_client_uses_multipart_upload_for_a_large_object(self) -> None:
        store = self.store(multipart_threshold=100_000, part_size=60_000)
        data = bytes(range(256)) * 1000
        await store.put("large", data)
        self.assertEqual(self.s3.objects["large"][0], data)
        self.assertEqual(sum(verb == "PUT" for verb, _ in self.s3.requests), 5)

    @aio.returns_deferred
    async def test_s3_connections_are_reused(self) -> None:
        store = self.store()
        for number in range(10):
            await store.put(f"{number}", b"x")
        self.assertEqual(self.s3.connections, 1)

    @aio.returns_deferred
    async def test_s3_client_does_not_count_a_closed_keepalive_connection_as_a_failed_attempt(self) -> None:
        store = self.store(attempts_max=1)
        for number in range(3):
            await store.put(f"{number}", b"x" * 100_000 * number)
            self.server.hang_up()
        self.assertEqual(await store.get("2"), b"x" * 200_000)
        self.assertGreaterEqual(self.s3.connections, 3)

    @aio.returns_deferred
    async def test_s3_client_counts_an_attempt_as_failed_if_a_new_connection_is_reset(self) -> None:
        self.s3.faults = script(Fault.RESET)
        await self.refused(self.store(attempts_max=1).put("a", b"x"), ObjectStoreUnavailable)

    @aio.returns_deferred
    async def test_s3_client_closes_idle_connections_after_a_timeout(self) -> None:
        store = self.store(idle_timeout=0.05)
        await aio.gather([store.put(f"{number}", b"x") for number in range(3)])
        self.assertGreater(self.server.connected, 0)
        while self.server.connected:
            await aio.sleep(reactor, 0.01)
        await store.put("again", b"x")

    @aio.returns_deferred
    async def test_s3_client_opens_no_more_connections_than_its_limit(self) -> None:
        store = self.store(max_connections=3)
        await aio.gather([store.put(f"{number}", b"x") for number in range(30)])
        self.assertEqual(len(self.s3.objects), 30)
        self.assertLessEqual(self.s3.connections, 3)


class FaultTests(S3Case):
    """D8: a request is retried, verified, or reported as failed."""

    @aio.returns_deferred
    async def test_s3_client_retries_after_each_kind_of_transient_error(self) -> None:
        store = self.store(timeout=0.2, attempts_max=20, breaker_failures=1000)
        passing = (Fault.UNAVAILABLE, Fault.INTERNAL, Fault.THROTTLED, Fault.SLOW_DOWN, Fault.RESET, Fault.STALL)
        for fault in (*passing, Fault.WRONG_TAG):
            self.s3.faults = script(fault)
            await store.put(fault.name, b"data")
            self.assertEqual(self.s3.objects[fault.name][0], b"data")
        for fault in (Fault.UNAVAILABLE, Fault.RESET, Fault.STALL, Fault.TRUNCATED):
            self.s3.faults = script(fault)
            self.assertEqual(await store.get("RESET"), b"data")

    @aio.returns_deferred
    async def test_s3_client_tells_interruptions_from_errors_that_waiting_cannot_cure(self) -> None:
        for fault, expected in (
            (Fault.UNAVAILABLE, (True, False)),
            (Fault.RESET, (False, False)),
            (Fault.FORBIDDEN, None),
            (Fault.WRONG_TAG, None),
        ):
            self.s3.faults = lambda _, fault=fault: fault
            error = await self.refused(self.store(attempts_max=1).put("a", b"data"), ObjectStoreUnavailable)
            found = (error.has_answered, error.is_throttled) if isinstance(error, StoreInterrupted) else None
            self.assertEqual(found, expected, fault)

    @aio.returns_deferred
    async def test_s3_403_response_is_not_retried(self) -> None:
        self.s3.faults = script(Fault.FORBIDDEN)
        await self.refused(self.store().put("a", b"data"), S3Refused)
        self.assertEqual(len(self.s3.requests), 1)
        self.assertEqual(self.s3.objects, {})

    @aio.returns_deferred
    async def test_s3_client_reports_a_signature_error_for_a_wrong_secret_without_revealing_it(self) -> None:
        error = await self.refused(self.store(secret_key=Secret("wrong")).put("a", b""), S3Refused)
        self.assertIn("SignatureDoesNotMatch", str(error))
        self.assertNotIn("wrong", str(error))

    @aio.returns_deferred
    async def test_s3_client_reports_a_missing_bucket_as_an_error_not_as_a_missing_object(self) -> None:
        await self.refused(self.store(bucket="other").get("a"), ObjectStoreUnavailable)

    @aio.returns_deferred
    async def test_s3_client_verifies_an_upload_with_head_if_the_response_has_no_etag(self) -> None:
        self.s3.faults = script(Fault.DROPPED)
        await self.refused(self.store().put("a", b"data"), ObjectStoreUnavailable)
        self.assertEqual([verb for verb, _ in self.s3.requests], ["PUT", "HEAD"])

    @aio.returns_deferred
    async def test_s3_upload_fails_if_the_server_keeps_returning_a_wrong_etag(self) -> None:
        self.s3.faults = lambda _: Fault.WRONG_TAG
        await self.refused(self.store(attempts_max=3).put("a", b"data"), ObjectStoreUnavailable)
        self.assertEqual([verb for verb, _ in self.s3.requests], ["PUT", "GET"] * 3)

    @aio.returns_deferred
    async def test_stalled_s3_request_fails_at_the_deadline(self) -> None:
        self.s3.faults = lambda _: Fault.STALL
        # Only the deadline can end the request within the test's time.
        store = self.store(timeout=3_600.0, deadline=0.1)
        await self.refused(store.get("a"), ObjectStoreUnavailable)

    @aio.returns_deferred
    async def test_cancelled_s3_request_is_not_retried(self) -> None:
        self.s3.faults = lambda _: Fault.STALL
        wait = self.store().get("a")
        while not self.s3.requests:
            await aio.sleep(reactor, 0)
        wait.cancel()
        await self.refused(wait, CancelledError)
        self.assertEqual(len(self.s3.requests), 1)

    @aio.returns_deferred
    async def test_s3_client_fails_fast_after_repeated_errors_and_resumes_when_the_server_recovers(self) -> None:
        clock = Clock()
        store = self.store(breaker_failures=3, attempts_max=1)
        self.patch(store._requests._reads.breaker, "_clock", clock.seconds)
        self.s3.faults = lambda _: Fault.RESET
        for _ in range(3):
            await self.refused(store.get("a"), ObjectStoreUnavailable)
        self.assertTrue(store._requests.is_resting)
        for _ in range(5):
            await self.refused(store.get("a"), ObjectStoreUnavailable)
        self.assertEqual(len(self.s3.requests), 3)
        self.s3.faults = script()
        clock.advance(requests.BREAKER_PAUSE)
        self.assertIsNone(await store.get("a"))
        self.assertFalse(store._requests.is_resting)
        self.assertEqual(len(self.s3.requests), 4)

    @aio.returns_deferred
    async def test_s3_client_reports_an_unreachable_server_as_unavailable(self) -> None:
        await self.server.stop()
        await self.refused(self.store(attempts_max=2).put("a", b""), ObjectStoreUnavailable)

    @aio.returns_deferred
    async def test_s3_client_aborts_a_multipart_upload_that_failed(self) -> None:
        store = self.store(multipart_threshold=10, part_size=10)
        self.s3.faults = lambda request: Fault.FORBIDDEN if request.method == b"PUT" else Fault.NONE
        aborted = metrics.S3_REQUESTS.labels("abort", "good")
        before = read_value(aborted)
        await self.refused(store.put("large", b"x" * 100), S3Refused)
        # The client does not wait for the abort's response, so the test must.
        while read_value(aborted) == before:
            await aio.sleep(reactor, 0.01)
        self.assertEqual((self.s3.uploads, self.s3.objects), ({}, {}))

    @aio.returns_deferred
    async def test_s3_request_cancelled_while_connecting_is_not_retried(self) -> None:
        store = self.store()
        wait = store.put("cancelled", b"x")
        wait.cancel()
        await self.refused(wait, CancelledError)
        # A second attempt would have come before this one.
        self.assertIsNone(await store.get("a"))
        self.assertEqual([verb for verb, _ in self.s3.requests], ["GET"])

    @long_test
    @aio.returns_deferred
    async def test_s3_client_never_reports_success_for_an_incomplete_upload_under_random_faults(self) -> None:
        among = (Fault.UNAVAILABLE, Fault.INTERNAL, Fault.THROTTLED, Fault.RESET, Fault.WRONG_TAG, Fault.DROPPED)
        for seed in (1, 2, 3):
            self.s3.faults = Chaos(seed, 0.4, among)
            store = self.store(breaker_failures=1000)
            kept = {f"{seed}/{number}": b"%d" % number * 50 for number in range(40)}
            stored = 0
            for key, data in kept.items():
                try:
                    await store.put(key, data)
                except ObjectStoreUnavailable:
                    continue
                stored += 1
                self.assertEqual(self.s3.objects[key][0], data)
            self.assertGreater(stored, 20)
