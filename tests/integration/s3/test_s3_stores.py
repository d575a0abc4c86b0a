"""The S3 client stores, reads and deletes mail correctly despite the quirks of non-AWS stores."""

import os
from datetime import timedelta
from typing import Any

from twisted.internet import reactor
from twisted.logger import capturedLogs

from sora import aio
from sora.config.secret import Secret
from sora.config.storage import S3Section
from sora.core.errors import ObjectsRemain, ObjectStoreUnavailable
from sora.storage.interfaces.objects import ArchivedObject
from sora.storage.s3 import xml
from sora.storage.s3.client import S3ObjectStore
from sora.storage.s3.http import NoAnswer, S3HttpClient
from sora.storage.s3.peculiarities import StorePeculiarity
from sora.storage.s3.refusal import S3Refused
from sora.storage.s3.requests import EMPTY_PAYLOAD
from sora.storage.s3.signing import S3Signer
from sora.transport import web_client
from tests.integration.s3.fake_s3 import ACCESS, DOCUMENTED_RIGHTS, REGION, SECRET, Fault, Refusal, script
from tests.integration.s3.quirky_s3 import FakeResolver, Quirk, QuirkyServer
from tests.integration.s3.s3_case import S3Case
from tests.support.long import long_test
from tests.support.old_labels import LABEL, NAME
from tests.support.waiting import poll_until

DATA = b"From: a\r\n\r\nmail\r\n" * 10


class StoreCase(S3Case):
    """An S3 with quirks, and a client for it."""

    def setUp(self) -> None:
        self.server = QuirkyServer(reactor)
        self.s3 = self.server.s3
        self.addCleanup(self.server.stop)

    def verbs(self) -> list[str]:
        """Return the methods of all requests since the last call."""
        verbs = [verb for verb, _ in self.s3.requests]
        self.s3.requests.clear()
        return verbs


class RightsTests(StoreCase):
    """Only the store's "no such key" means missing, and each documented right is needed."""

    async def test_other_404_than_no_such_key_is_an_error_for_every_operation(self) -> None:
        store = self.store()
        for code in ("NoSuchBucket", ""):
            self.s3.refuse = lambda _, code=code: Refusal(404, code)
            for operation in (store.get, store.read_size, store.read_label, lambda key: store.delete([key])):
                await self.assertFailure(operation("a"), ObjectStoreUnavailable)
            await self.assertFailure(store.get_range("a", 0, 1), S3Refused)

    async def test_answer_to_get_does_not_prove_an_object_that_head_does_not_find(self) -> None:
        self.s3.objects["a"] = (DATA, 0.0)
        self.s3.refuse = lambda request: Refusal(404, "") if request.method == b"HEAD" else None
        await self.assertFailure(self.store().read_size("a"), ObjectStoreUnavailable)

    async def test_refusal_names_each_documented_right_that_is_missing(self) -> None:
        store = self.store()

        async def use_all_rights() -> None:
            await store.put("a", DATA)
            await store.get("a")
            self.assertIsNone(await store.read_size("missing"))
            await store.try_abort("b")
            await store.delete(["a"])

        await use_all_rights()
        self.assertEqual((self.s3.objects, self.s3.uploads), ({}, {}))
        for right in DOCUMENTED_RIGHTS:
            self.s3.rights = set(DOCUMENTED_RIGHTS - {right})
            self.assertIn(right, str(await self.assertFailure(aio.start(use_all_rights()), ObjectStoreUnavailable)))


class LabelTests(StoreCase):
    """The labels that earlier versions have stored as metadata."""

    async def test_label_is_read_from_the_metadata_of_an_object(self) -> None:
        self.s3.objects[NAME], self.s3.labels[NAME] = (DATA, 0.0), LABEL
        self.assertEqual(await self.store().read_label(NAME), LABEL)


class UploadTests(StoreCase):
    """How an upload is verified."""

    async def test_s3_client_switches_to_md5_if_checksums_are_refused(self) -> None:
        self.s3.peculiarities = {Quirk.NO_CHECKSUMS}
        for status in (400, 501):
            self.s3.refusing = status
            store = self.store()
            await store.put("a", DATA)
            self.assertEqual(self.verbs(), ["PUT", "PUT"])
            await store.put("b", DATA)
            self.assertEqual(self.verbs(), ["PUT"])
            self.assertEqual(self.s3.objects["b"][0], DATA)
            self.assertEqual(store.peculiarities, [StorePeculiarity.NO_CHECKSUMS.value])

    async def test_s3_client_reports_that_the_bucket_has_versioning_enabled(self) -> None:
        for quirk, told in (
            (Quirk.VERSIONS, [StorePeculiarity.VERSIONS.value]),
            (Quirk.VERSIONS_OF_PUTS, []),
            (Quirk.SUSPENDED, []),
        ):
            self.s3.peculiarities = {quirk}
            store = self.store()
            await store.put("a", DATA)
            await store.get("a")
            self.assertEqual(store.peculiarities, told)

    async def test_s3_client_sends_content_md5_when_the_server_requires_it(self) -> None:
        self.s3.peculiarities = {Quirk.WANTS_MD5}
        store = self.store()
        await store.put("a", DATA)
        self.assertEqual(await store.get("a"), DATA)

    async def test_s3_client_raises_an_exception_for_an_unknown_400_error(self) -> None:
        self.s3.refuse = lambda _: Refusal(400, "KMS.DisabledException")
        store = self.store()
        error = await self.refused(store.put("a", DATA), S3Refused)
        self.assertIn("KMS.DisabledException", str(error))
        self.assertEqual(store.peculiarities, [])

    async def test_s3_client_repeats_an_upload_after_a_bad_digest_error(self) -> None:
        answers = [Refusal(400, "BadDigest")]
        self.s3.refuse = lambda _: answers.pop() if answers else None
        store = self.store()
        await store.put("a", DATA)
        self.assertEqual((self.verbs(), store.peculiarities), (["PUT", "PUT"], []))

    async def test_s3_client_ignores_an_unexpected_etag_if_the_server_confirms_the_checksum(self) -> None:
        self.s3.peculiarities = {Quirk.OTHER_TAGS}
        await self.store().put("a", DATA)
        self.assertEqual(self.verbs(), ["PUT"])

    async def test_s3_client_downloads_an_object_to_verify_the_upload_if_the_etag_is_not_an_md5_hash(self) -> None:
        self.s3.peculiarities = {Quirk.OTHER_TAGS}
        self.s3.echo_checksum = False
        store = self.store()
        await store.put("a", DATA)
        self.assertEqual(self.verbs(), ["PUT", "GET"])
        await store.put("b", DATA)
        self.assertEqual(self.verbs(), ["PUT", "HEAD"])
        self.s3.faults = script(Fault.DROPPED)
        await store.put("c", DATA)
        self.assertEqual(self.s3.objects["c"][0], DATA)

    async def test_s3_client_verifies_an_upload_by_a_head_request_if_the_etag_is_not_a_checksum(self) -> None:
        self.s3.peculiarities = {Quirk.ENCRYPTED_TAGS}
        self.s3.echo_checksum = False
        await self.store().put("a", DATA)
        self.assertEqual(self.verbs(), ["PUT", "HEAD"])

    async def test_s3_multipart_upload_accepts_part_etags_that_are_not_md5_sums(self) -> None:
        self.s3.peculiarities = {Quirk.OTHER_TAGS}
        self.s3.echo_checksum = False
        store = self.store(multipart_threshold=1000, part_size=600)
        data = bytes(range(250)) * 5
        await store.put("a", data)
        self.assertEqual(self.s3.objects["a"][0], data)
        self.assertEqual(self.verbs().count("GET"), 1)
        await store.put("b", data)
        self.assertEqual(self.verbs(), ["POST", "PUT", "PUT", "PUT", "POST", "HEAD"])

    async def test_s3_client_sends_a_large_object_in_one_put_if_the_server_lacks_multipart(self) -> None:
        self.s3.peculiarities = {Quirk.NO_PARTS}
        store = self.store(multipart_threshold=1000, part_size=600)
        for key in ("a", "b"):
            await store.put(key, b"x" * 2000)
            self.assertEqual(self.s3.objects[key][0], b"x" * 2000)
        self.assertEqual(self.verbs(), ["POST", "PUT", "PUT"])

    async def test_s3_multipart_upload_succeeds_if_the_response_to_its_completion_is_lost(self) -> None:
        store = self.store(multipart_threshold=1000, part_size=600)
        completed = [0]

        def lose_the_answer(request: Any) -> Fault:
            completed[0] += request.method == b"POST" and b"uploadId" in request.uri
            return Fault.INTERNAL if completed[0] == 1 else Fault.NONE

        self.s3.faults = lose_the_answer
        await store.put("a", b"x" * 2000)
        self.assertEqual((self.s3.objects["a"][0], completed[0]), (b"x" * 2000, 2))

    async def test_s3_client_accepts_status_201_for_an_upload(self) -> None:
        self.s3.peculiarities = {Quirk.CREATED}
        await self.store().put("a", DATA)
        self.assertEqual(self.verbs(), ["PUT"])


class DeletionTests(StoreCase):
    """Deletion in batches or one by one."""

    async def test_s3_client_deletes_objects_one_by_one_if_the_server_lacks_multi_delete(self) -> None:
        self.s3.peculiarities = {Quirk.NO_MULTI_DELETE}
        for status in (400, 403, 404, 405, 411, 501):
            self.s3.refusing = status
            store = self.store()
            for _ in range(2):
                self.s3.objects = {key: (b"x", 0.0) for key in ("a", "b", "c", "kept")}
                await store.delete(["a", "b", "c", "absent"])
                self.assertEqual(list(self.s3.objects), ["kept"])
            self.assertEqual(self.verbs(), ["POST", *["DELETE"] * 8])
            self.assertEqual(store.peculiarities, [StorePeculiarity.SINGLE_DELETES.value])

    async def test_empty_response_to_s3_multi_delete_means_success(self) -> None:
        self.s3.peculiarities = {Quirk.QUIET}
        self.s3.objects = {"a": (b"x", 0.0), "b": (b"x", 0.0)}
        await self.store().delete(["a", "b"])
        self.assertEqual((self.s3.objects, self.verbs()), ({}, ["POST"]))

    async def test_s3_delete_reports_a_locked_object_and_deletes_the_others(self) -> None:
        for more in (set(), {Quirk.NO_MULTI_DELETE}):
            self.s3.peculiarities = {Quirk.LOCKED} | more
            self.s3.objects = {f"p/{key}": (b"x", 0.0) for key in ("a", "locked", "z")}
            error = await self.refused(self.store(prefix="p/").delete(["a", "locked", "z"]), ObjectsRemain)
            self.assertEqual(error.keys, {"locked"})
            self.assertEqual(list(self.s3.objects), ["p/locked"])

    async def test_s3_delete_gives_up_quickly_on_access_denied(self) -> None:
        store = self.store()
        self.s3.faults = lambda _: Fault.FORBIDDEN
        await self.refused(store.delete(f"{number}" for number in range(500)), S3Refused)
        self.assertEqual(self.verbs(), ["POST", "DELETE"])
        self.s3.peculiarities, self.s3.faults = {Quirk.NO_MULTI_DELETE}, script()
        await store.delete(["a", "b"])
        self.verbs()
        self.s3.faults = lambda _: Fault.FORBIDDEN
        error = await self.refused(store.delete(f"{number}" for number in range(500)), ObjectsRemain)
        self.assertEqual(len(error.keys), 500)
        self.assertLess(len(self.verbs()), 30)

    async def test_s3_client_retries_a_delete_that_gets_an_error_inside_a_200_response(self) -> None:
        for keys in (["a"], ["a", "b"]):
            self.s3.objects = {key: (b"x", 0.0) for key in keys}
            answers = [Refusal(200, "InternalError")]
            self.s3.refuse = lambda _, answers=answers: answers.pop() if answers else None
            await self.store().delete(keys)
            self.assertEqual((self.s3.objects, len(self.verbs())), ({}, 2))

    async def test_deleting_from_a_missing_s3_bucket_raises_object_store_unavailable(self) -> None:
        await self.refused(self.store(bucket="other").delete(["a"]), ObjectStoreUnavailable)


class ListingTests(StoreCase):
    """A listing is complete, ascending, and ends."""

    def store_keys(self, prefix: str = "") -> list[str]:
        keys = [f"domain/{number:02}" for number in range(20)]
        self.s3.objects = {prefix + key: (b"x", 0.0) for key in keys}
        return keys

    async def list_all_keys(self, store: S3ObjectStore, size: int) -> list[str]:
        """List everything as `sora-admin check` does: page after page, each after the last key."""
        found: list[str] = []
        while page := await store.list_keys(after=found[-1] if found else "", limit=size):
            found += [key for key, _, _ in page]
            self.assertLessEqual(len(page), size)
            self.assertLessEqual(len(found), 20)
        return found

    async def test_listing_below_a_prefix_shows_that_an_object_is_archived(self) -> None:
        self.patch(xml, "parse_listing", lambda *_: xml.ListingPage([ArchivedObject("p/key", 1, 0.0)], False, ""))
        [entry] = await self.store(prefix="p/").list_keys()
        self.assertEqual((type(entry), entry[0]), (ArchivedObject, "key"))

    @long_test
    async def test_s3_client_lists_every_key_once_even_if_the_server_paginates_incorrectly(self) -> None:
        keys = self.store_keys()
        ways = (
            *(set(), {Quirk.START_INCLUDED}, {Quirk.START_IGNORED}, {Quirk.NO_TOKENS}, {Quirk.FIRST_VERSION}),
            *({Quirk.SHORT_PAGES}, {Quirk.EMPTY_PAGES}, {Quirk.NOT_ENCODED}, {Quirk.SHORT_PAGES, Quirk.START_IGNORED}),
            *({Quirk.ENDS_EARLY, Quirk.SHORT_PAGES}, {Quirk.FIRST_VERSION, Quirk.SHORT_PAGES}),
            *({Quirk.START_INCLUDED, Quirk.SHORT_PAGES}, {Quirk.START_INCLUDED, Quirk.NO_TOKENS}),
        )
        for quirks in ways:
            for size in (1, 7, 20, 1000):
                self.s3.peculiarities = quirks
                self.assertEqual(await self.list_all_keys(self.store(), size), keys, (quirks, size))

    async def test_s3_listing_uses_continuation_tokens_if_the_server_ignores_start_after(self) -> None:
        keys = self.store_keys()
        self.s3.peculiarities = {Quirk.START_IGNORED}
        store = self.store()
        for start in range(0, 20, 2):
            after = keys[start - 1] if start else ""
            self.assertEqual(
                [key for key, _, _ in await store.list_keys(after=after, limit=2)], keys[start : start + 2]
            )
        # One extra request for the page that revealed the quirk.
        self.assertEqual(len(self.verbs()), 11)

    async def test_s3_listing_recovers_from_an_expired_continuation_token(self) -> None:
        keys = self.store_keys()
        self.s3.peculiarities = {Quirk.START_IGNORED}
        store = self.store()
        for after in ("", keys[4]):
            await store.list_keys(after=after, limit=5)
        expired: list[str] = []

        def refuse(request: Any) -> Refusal | None:
            if expired or b"continuation-token" not in request.uri:
                return None
            expired.append("once")
            return Refusal(400, "InvalidArgument")

        self.s3.refuse = refuse
        self.assertEqual([key for key, _, _ in await store.list_keys(after=keys[9], limit=5)], keys[10:15])
        self.assertEqual(expired, ["once"])

    async def test_s3_listing_fails_if_the_server_repeats_the_same_page(self) -> None:
        self.store_keys()
        self.s3.peculiarities = {Quirk.SAME_PAGE}
        error = await self.refused(self.store().list_keys(), ObjectStoreUnavailable)
        self.assertIn("again and again", str(error))
        self.assertEqual(self.verbs(), ["GET", "GET"])

    async def test_s3_listing_omits_keys_outside_the_prefix(self) -> None:
        for quirks in (set(), {Quirk.NO_PREFIX}):
            for prefix in ("mail/", "a+b c/", "100%/ü/", "a%2Bb/", "x&<y>/"):
                for encoded in (set(), {Quirk.NOT_ENCODED}) if "&" not in prefix else (set(),):
                    keys = self.store_keys(prefix)
                    self.s3.objects |= {"a": (b"", 0.0), "zz/other": (b"", 0.0)}
                    self.s3.peculiarities = quirks | encoded
                    found = await self.store(prefix=prefix).list_keys()
                    self.assertEqual([key for key, _, _ in found], keys, (quirks, encoded, prefix))


class ReadingTests(StoreCase):
    """Sizes, ranges and missing objects."""

    async def test_s3_client_finds_the_size_of_an_object_even_if_the_server_does_not_support_head(self) -> None:
        self.s3.objects = {"a": (b"0123456789", 0.0), "empty": (b"", 0.0)}
        for quirks in ({Quirk.NO_HEAD}, {Quirk.NO_LENGTH}, {Quirk.NO_HEAD, Quirk.NO_RANGES}):
            self.s3.peculiarities = quirks
            store = self.store()
            self.assertEqual(await store.read_size("a"), 10, quirks)
            self.assertEqual(await store.read_size("empty"), 0, quirks)
            self.assertIsNone(await store.read_size("absent"))

    async def test_s3_client_returns_the_requested_range_even_if_the_server_ignores_the_range_header(self) -> None:
        self.s3.objects = {"a": (b"0123456789", 0.0)}
        self.s3.peculiarities = {Quirk.NO_RANGES}
        store = self.store()
        self.assertEqual(await store.get_range("a", 2, 3), b"234")
        self.assertEqual(await store.get_range("a", 8, 5), b"89")
        self.assertEqual(await store.get_range("a", 10, 5), b"")

    async def test_s3_client_does_not_mistake_access_denied_for_a_missing_object(self) -> None:
        self.s3.peculiarities = {Quirk.HIDES}
        store = self.store()
        for wait in (store.get("a"), store.read_size("a")):
            error = await self.refused(wait, S3Refused)
            self.assertIn("AccessDenied", str(error))

    async def test_s3_client_works_with_a_server_that_closes_each_connection(self) -> None:
        self.s3.peculiarities = {Quirk.CLOSES}
        store = self.store(attempts_max=1)
        for number in range(3):
            await store.put(f"{number}", DATA)
            self.assertEqual(await store.get(f"{number}"), DATA)
            self.assertEqual(len(await store.list_keys()), number + 1)
        self.assertEqual(self.s3.connections, 9)

    async def test_s3_list_and_delete_are_retried_after_a_keepalive_connection_closes(self) -> None:
        store = self.store(attempts_max=1)
        for _ in range(3):
            self.assertEqual(await store.list_keys(), [])
            self.server.hang_up()
            await store.delete(["a", "b"])
            self.server.hang_up()


class CredentialTests(StoreCase):
    """Credentials that come from outside the configuration, and expire."""

    def environ(self, token: str) -> None:
        names = {"AWS_ACCESS_KEY_ID": ACCESS, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_SESSION_TOKEN": token}
        nowhere = {"AWS_CONFIG_FILE": "/nowhere", "AWS_SHARED_CREDENTIALS_FILE": "/nowhere"}
        clean = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        self.patch(os, "environ", {**clean, **names, **nowhere, "AWS_EC2_METADATA_DISABLED": "true"})

    def expire(self, request: Any) -> Refusal | None:
        """Refuse the old token, and put the following one into the environment."""
        if request.getHeader("x-amz-security-token") != "old":
            return None
        self.environ(self.following)
        return Refusal(400, "ExpiredToken")

    async def test_s3_client_refreshes_expired_credentials_and_retries_the_request(self) -> None:
        self.following = "new"
        self.environ("old")
        self.s3.refuse = self.expire
        store = self.store(access_key=None, secret_key=None, attempts_max=1)
        await store.put("a", DATA)
        self.assertEqual(await store.get("a"), DATA)
        self.assertEqual(self.verbs(), ["PUT", "PUT", "GET"])

    async def test_s3_client_retries_only_once_after_an_expiredtoken_error(self) -> None:
        self.following = "old"
        self.environ("old")
        self.s3.refuse = self.expire
        error = await self.refused(self.store(access_key=None, secret_key=None).get("a"), S3Refused)
        self.assertIn("ExpiredToken", str(error))
        self.assertEqual(self.verbs(), ["GET", "GET"])

    async def test_s3_client_does_not_refresh_static_credentials(self) -> None:
        self.s3.refuse = self.expire
        self.following = "new"
        await self.refused(self.store(session_token=Secret("old")).get("a"), S3Refused)
        self.assertEqual(self.verbs(), ["GET"])


class ConnectionTests(StoreCase):
    """No connection outlives its use."""

    async def wait_for_disconnect(self) -> None:
        await poll_until(lambda: not self.server.connected, "the end of the connection")

    async def test_closing_the_s3_client_closes_its_idle_connections(self) -> None:
        store = self.store()
        await aio.gather([store.get(f"{number}") for number in range(3)])
        self.assertGreater(self.server.connected, 0)
        await store.close()
        await self.wait_for_disconnect()

    async def test_s3_client_closes_the_connection_if_a_response_is_too_slow_or_too_large(self) -> None:
        self.s3.objects = {"a": (b"x" * 10_000, 0.0)}
        endpoint = self.server.endpoint
        settings = S3Section(
            endpoint=endpoint, bucket="mail", region=REGION, access_key=ACCESS, secret_key=Secret(SECRET)
        )
        signer = S3Signer(settings, reactor)
        headers = signer.sign(await signer.credentials(), "GET", f"{endpoint}/mail/a", {}, EMPTY_PAYLOAD.sha256.hex())
        client = S3HttpClient(settings, reactor)
        self.addCleanup(client.close)
        for octets_max, timeout, said in ((100_000, 0.3, "no answer in"), (100, 60.0, "larger than allowed")):
            self.s3.faults = script(Fault.HALF)
            wait = client.exchange("GET", f"{endpoint}/mail/a", headers, b"", timeout=timeout, body_max=octets_max)
            self.assertIn(said, str(await self.refused(aio.start(wait), NoAnswer)))
            await self.wait_for_disconnect()


class ClockAndEndpointTests(StoreCase):
    """Clocks, redirections, names."""

    async def test_s3_client_signs_with_the_time_of_the_server_after_a_clock_skew_error(self) -> None:
        store = self.store()
        for ahead in (timedelta(hours=-2), timedelta(hours=3), timedelta()):
            self.s3.ahead = ahead
            await store.put("a", DATA)
            self.assertEqual(await store.get("a"), DATA)
            self.assertEqual(self.verbs(), ["PUT", "PUT", "GET"])
        self.assertEqual(store.peculiarities, [StorePeculiarity.OTHER_TIME.value])

    async def test_s3_client_follows_temporary_redirects_for_every_operation(self) -> None:
        other = QuirkyServer(reactor)
        self.addCleanup(other.stop)

        def send_on(request: Any) -> Refusal:
            request.setHeader("location", other.endpoint + request.uri.decode())
            return Refusal(307, "TemporaryRedirect")

        self.s3.refuse = send_on
        store = self.store(prefix="a b+c/")
        await store.put("ü", DATA)
        self.assertEqual(other.s3.objects["a b+c/ü"][0], DATA)
        self.assertEqual(await store.get("ü"), DATA)
        self.assertEqual([key for key, _, _ in await store.list_keys()], ["ü"])
        await store.delete(["ü", "b"])
        self.assertEqual((other.s3.objects, self.s3.objects), ({}, {}))

    async def test_s3_client_gives_up_on_a_redirect_loop(self) -> None:
        def send_back(request: Any) -> Refusal:
            request.setHeader("location", request.uri.decode())
            return Refusal(307, "TemporaryRedirect")

        self.s3.refuse = send_back
        await self.refused(self.store().get("a"), S3Refused)
        self.assertEqual(len(self.verbs()), 4)

    async def test_s3_error_for_a_wrong_region_names_the_right_region(self) -> None:
        for status, more in ((400, "<Region>eu-west-9</Region>"), (301, "<Region>eu-west-9</Region>")):
            self.s3.refuse = lambda _, status=status, more=more: Refusal(status, "X", more)
            for wait in (self.store().get("a"), self.store().read_size("a"), self.store().put("a", DATA)):
                self.assertIn('set s3.region = "eu-west-9"', str(await self.refused(wait, S3Refused)))

    async def test_s3_error_for_a_permanent_redirect_names_the_right_endpoint(self) -> None:
        for status in (301, 302, 308):
            self.s3.refuse = lambda _, status=status: Refusal(status, "X", "<Endpoint>s3.other.example</Endpoint>")
            error = await self.refused(self.store().get("a"), S3Refused)
            self.assertIn("set s3.endpoint as in s3.other.example", str(error))
            self.assertEqual(len(self.verbs()), 1)

    async def test_s3_client_retries_transient_4xx_errors(self) -> None:
        for status, code in ((400, "RequestTimeout"), (409, "OperationAborted"), (400, "IncompleteBody"), (408, "")):
            answers = [Refusal(status, code)]
            self.s3.refuse = lambda _, answers=answers: answers.pop() if answers else None
            await self.store().put("a", DATA)
            self.assertEqual(self.verbs(), ["PUT", "PUT"], code)

    async def test_s3_client_falls_back_to_path_style_if_the_bucket_host_name_does_not_resolve(self) -> None:
        names = FakeResolver()
        self.patch(web_client, "GAIResolver", lambda *_: names)
        endpoint = self.server.endpoint.replace("127.0.0.1", "store.test")
        store = self.store(endpoint=endpoint, path_style=None, attempts_max=1)
        await store.put("a", DATA)
        self.assertEqual(await store.get("a"), DATA)
        self.assertEqual(names.asked, ["mail.store.test", "store.test"])
        self.assertEqual(store.peculiarities, [StorePeculiarity.BY_PATH.value])

    async def test_s3_client_falls_back_to_path_style_urls_on_a_host_with_wildcard_dns(self) -> None:
        names = FakeResolver(".store.test")
        self.patch(web_client, "GAIResolver", lambda *_: names)
        endpoint = self.server.endpoint.replace("127.0.0.1", "s3.store.test")
        store = self.store(endpoint=endpoint, path_style=None, attempts_max=1)
        self.assertIsNone(await store.read_size("domain/a"))
        await store.put("domain/a", DATA)
        self.assertEqual(await store.get("domain/a"), DATA)
        self.assertEqual(list(self.s3.objects), ["domain/a"])

    async def test_s3_client_reports_nosuchbucket_if_the_bucket_does_not_exist(self) -> None:
        names = FakeResolver(".store.test")
        self.patch(web_client, "GAIResolver", lambda *_: names)
        endpoint = self.server.endpoint.replace("127.0.0.1", "s3.store.test")
        store = self.store(endpoint=endpoint, path_style=None, bucket="other")
        logged = self.enterContext(capturedLogs())
        for _ in range(2):
            self.assertIn("NoSuchBucket", str(await self.refused(store.put("domain/a", DATA), S3Refused)))
            self.assertEqual(self.verbs(), ["PUT", "PUT"])
        self.assertEqual(store.peculiarities, [])
        self.assertNotIn("store-way", [line.get("event") for line in logged])

    async def test_s3_client_reports_unavailable_if_the_endpoint_name_does_not_resolve(self) -> None:
        names = FakeResolver()
        self.patch(web_client, "GAIResolver", lambda *_: names)
        store = self.store(endpoint="http://away.test", path_style=None, attempts_max=2)
        error = await self.refused(store.get("a"), ObjectStoreUnavailable)
        self.assertIn("name was not found", str(error))


class ThrottlingTests(StoreCase):
    """A store that wants fewer requests, or has trouble with writers, still serves readers."""

    async def test_circuit_breaker_stays_closed_when_s3_answers_with_slowdown(self) -> None:
        store = self.store(attempts_max=1, breaker_failures=2)
        for send, result in ((lambda key: store.put(key, DATA), None), (store.get, DATA), (store.read_size, len(DATA))):
            self.s3.faults = script(*[Fault.SLOW_DOWN] * 4)
            self.assertEqual(await send("a"), result)

    async def test_s3_client_still_reads_while_its_circuit_breaker_blocks_writes(self) -> None:
        store = self.store(attempts_max=1, breaker_failures=2)
        self.s3.objects = {"a": (DATA, 0.0)}
        self.s3.faults = lambda request: Fault.INTERNAL if request.method == b"PUT" else Fault.NONE
        for _ in range(5):
            await self.refused(store.put("b", DATA), ObjectStoreUnavailable)
        self.assertEqual(self.verbs(), ["PUT", "PUT"])
        self.assertEqual(await store.get("a"), DATA)
        self.assertTrue(store._requests.is_resting)

    async def test_stalled_s3_writes_leave_connections_free_for_reads(self) -> None:
        store = self.store(max_connections=4)
        self.s3.objects = {"a": (DATA, 0.0)}
        self.s3.faults = lambda request: Fault.STALL if request.method == b"PUT" else Fault.NONE
        waits = [store.put(f"{number}", DATA) for number in range(20)]
        self.assertEqual(await store.get("a"), DATA)
        for wait in waits:
            wait.addErrback(lambda _: None)
            wait.cancel()
        await aio.gather(waits)
