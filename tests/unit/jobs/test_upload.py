"""Tests of the uploader: limits, verification before recording, and retries (D8)."""

import random
from collections.abc import Callable, Sequence
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.config.storage import UploaderSection
from sora.core.errors import DatabaseUnavailable, ObjectStoreUnavailable
from sora.core.ids import MailboxId, ModSeq
from sora.core.processes.events import MailboxChanged
from sora.jobs.packing import PACK_ATTEMPTS, PACK_BODIES, PACKED_MAX
from sora.jobs.upload import Uploader
from sora.jobs.worker import SLEEP_TIME
from sora.observe import metrics
from sora.observe.meters import read_value
from sora.storage.interfaces.model import BodyRef
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects
from tests.unit.jobs.fake_bodies import FakeBodies


class FakeFeed:
    """A feed with `listener` as its only subscriber."""

    def __init__(self) -> None:
        self.listener: Callable[[Any], None] | None = None

    def subscribe_to_all(self, listener: Callable[[Any], None], **_: Any) -> Callable[[], None]:
        self.listener = listener

        def cancel() -> None:
            self.listener = None

        return cancel

    def announce(self) -> None:
        assert self.listener is not None
        self.listener(MailboxChanged(MailboxId(1), ModSeq(1)))


class FakeObjects:
    """Puts that wait until `finish` is called."""

    def __init__(self) -> None:
        self.in_flight: dict[str, Deferred[None]] = {}
        self.cancelled: list[str] = []

    def put(self, key: str, data: bytes) -> Deferred[None]:
        self.in_flight[key] = Deferred(lambda _: self.cancelled.append(key))
        return self.in_flight[key]

    def finish(self, key: str, error: Exception | None = None) -> None:
        flight = self.in_flight.pop(key)
        flight.callback(None) if error is None else flight.errback(error)


class FakePacker:
    """Packs that wait until the test says how they end."""

    def __init__(self) -> None:
        self.in_flight: list[tuple[list[int], Deferred[int]]] = []

    async def pack(self, members: Sequence[tuple[BodyRef, bytes]]) -> int:
        self.in_flight.append(([ref.id for ref, _ in members], Deferred()))
        return await self.in_flight[-1][1]


class UploaderTests(unittest.SynchronousTestCase):
    """An uploader with four concurrent uploads, over fakes."""

    def setUp(self) -> None:
        self.patch(random, "random", lambda: 1.0)
        self.clock, self.bodies, self.objects = Clock(), FakeBodies(), FakeObjects()
        self.feed = FakeFeed()
        self.uploader = Uploader(
            self.bodies,
            self.objects,
            clock=self.clock,
            feed=self.feed,
            settings=UploaderSection(concurrency=4, memory=1000),
            failed_uploads=self.bodies,
        )

    def tearDown(self) -> None:
        stopped = self.uploader.stopService()
        self.clock.advance(10)
        self.successResultOf(stopped)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def settle(self) -> None:
        self.clock.pump([0] * 5)

    def test_s3_recovery_triggers_a_retry_of_failed_uploads_at_most_once_a_minute(self) -> None:
        self.uploader.startService()
        releases = []
        for number, error in enumerate((None, ObjectStoreUnavailable("away"), None) * 2):
            self.bodies.stage(number, b"x")
            self.uploader.wake()
            self.settle()
            self.objects.finish(f"key/{number}", error)
            self.settle()
            releases.append(self.bodies.releases)
        self.assertEqual(releases, [0, 0, 1, 1, 1, 1])
        self.clock.pump([30] * 4)
        self.assertEqual(self.bodies.releases, 2)

    def test_body_that_fails_again_is_stuck_until_it_is_uploaded_unless_the_store_is_away(self) -> None:
        stuck, probed = BlockingStore(self.clock).stuck_items, MemoryObjects(self.clock)
        self.uploader.guard_items(stuck, probed)
        self.uploader.startService()
        refused, shown = ObjectStoreUnavailable("403"), []
        for attempts, (error, is_away) in enumerate(
            ((refused, False), (refused, True), (refused, False), (None, False))
        ):
            probed.is_unavailable = is_away
            self.bodies.stage(1, b"x", attempts=attempts)
            self.uploader.wake()
            self.settle()
            self.objects.finish("key/1", error)
            self.settle()
            shown.append([work.item for work in self.successResultOf(stuck.summarize())])
        self.assertEqual(shown, [[], [], ["body 1"], []])

    def test_uploader_starts_the_upload_after_two_seconds_even_if_text_extraction_hangs(self) -> None:
        async def parse_for_ever(_: object) -> None:
            await Deferred()

        settings = UploaderSection(concurrency=4)
        self.uploader = Uploader(
            self.bodies,
            self.objects,
            clock=self.clock,
            settings=settings,
            feed=self.feed,
            failed_uploads=self.bodies,
            cache_texts=parse_for_ever,
        )
        self.bodies.stage(1, b"one")
        self.uploader.startService()
        self.settle()
        self.assertEqual(list(self.objects.in_flight), [])
        self.clock.advance(2)
        self.assertEqual(list(self.objects.in_flight), ["key/1"])

    # Covers D8 of docs/develop/test-cases.md.
    def test_body_is_recorded_as_uploaded_only_after_the_s3_put_completes(self) -> None:
        self.bodies.stage(1, b"one")
        self.uploader.startService()
        self.settle()
        self.assertEqual(self.bodies.log, [])
        self.objects.finish("key/1")
        self.settle()
        self.assertEqual(self.bodies.log, [("uploaded", 1)])

    def test_waking_the_uploader_makes_it_upload_a_new_body_at_once(self) -> None:
        self.uploader.startService()
        self.bodies.stage(1, b"one")
        self.uploader.wake()
        self.assertIn("key/1", self.objects.in_flight)

    def test_uploader_finds_new_bodies_by_polling_if_no_notification_arrives(self) -> None:
        self.uploader.startService()
        self.bodies.stage(1, b"one")
        self.clock.advance(SLEEP_TIME)
        self.assertIn("key/1", self.objects.in_flight)

    def test_uploader_measures_its_backlog_only_at_intervals(self) -> None:
        self.uploader.startService()
        for _ in range(5):
            self.uploader.wake()
        self.assertEqual(self.bodies.measured, 1)
        self.clock.pump([10] * 2)
        self.assertEqual(self.bodies.measured, 1)
        self.clock.advance(10)
        self.assertEqual(self.bodies.measured, 2)

    def test_uploader_waits_until_no_mailbox_has_changed_for_half_a_second(self) -> None:
        self.uploader.startService()
        self.bodies.stage(1, b"one")
        for _ in range(5):
            self.feed.announce()
            self.clock.advance(0.4)
            self.assertEqual(self.objects.in_flight, {})
        self.clock.advance(0.1)
        self.assertIn("key/1", self.objects.in_flight)
        self.assertEqual(len(self.bodies.claims), 2)

    def test_continuous_mailbox_changes_do_not_postpone_s3_uploads_forever(self) -> None:
        self.uploader.startService()
        self.bodies.stage(1, b"one")
        for _ in range(26):
            self.feed.announce()
            self.clock.advance(0.4)
        self.assertIn("key/1", self.objects.in_flight)

    def test_stopped_uploader_unsubscribes_from_change_notifications(self) -> None:
        self.uploader.startService()
        self.feed.announce()
        self.successResultOf(self.uploader.stopService())
        self.assertIsNone(self.feed.listener)

    def test_uploader_limits_the_total_size_of_concurrent_uploads(self) -> None:
        for number in range(12):
            self.bodies.stage(number, b"%03d" % number * 200)
        self.uploader.startService()
        while self.objects.in_flight:
            self.assertLessEqual(len(self.objects.in_flight), 2)
            self.objects.finish(next(iter(self.objects.in_flight)))
            self.settle()
        self.assertEqual(len(self.bodies.log), 12)

    def test_body_is_uploaded_alone_if_it_exceeds_the_memory_limit_of_the_uploader(self) -> None:
        self.bodies.stage(1, b"x" * 5000)
        self.bodies.stage(2, b"y")
        self.uploader.startService()
        self.assertEqual(list(self.objects.in_flight), ["key/1"])
        self.objects.finish("key/1")
        self.settle()
        self.objects.finish("key/2")
        self.settle()
        self.assertEqual(len(self.bodies.log), 2)

    def test_uploader_tries_one_upload_at_a_time_during_an_s3_outage(self) -> None:
        for number in range(40):
            self.bodies.stage(number, b"x")
        self.uploader.startService()
        for _ in range(4):
            self.objects.finish(next(iter(self.objects.in_flight)), ObjectStoreUnavailable("away"))
        self.settle()
        self.assertEqual(self.objects.in_flight, {})
        self.clock.advance(1.0)
        self.assertEqual(list(self.objects.in_flight), ["key/4"])
        self.objects.finish("key/4", ObjectStoreUnavailable("away"))
        self.settle()
        self.assertEqual(self.objects.in_flight, {})
        self.clock.advance(1.0)
        self.objects.finish("key/5")
        self.settle()
        self.assertEqual(len(self.objects.in_flight), 4)

    def test_uploader_claims_bodies_in_batches_and_uploads_only_a_few_at_a_time(self) -> None:
        for number in range(40):
            self.bodies.stage(number, b"%d" % number)
        self.uploader.startService()
        while self.objects.in_flight:
            self.assertLessEqual(len(self.objects.in_flight), 4)
            self.objects.finish(next(iter(self.objects.in_flight)))
            self.settle()
        self.assertEqual(len(self.bodies.log), 40)
        self.assertLessEqual(len(self.bodies.claims), 40 // 2 + 1)

    def test_one_slow_upload_does_not_delay_the_others(self) -> None:
        for number in range(12):
            self.bodies.stage(number, b"x")
        self.uploader.startService()
        while others := [key for key in self.objects.in_flight if key != "key/0"]:
            self.objects.finish(others[0])
            self.settle()
        self.clock.advance(0.1)
        self.assertEqual(len(self.bodies.log), 11)

    # Covers D8 of docs/develop/test-cases.md.
    def test_failed_upload_is_retried_with_growing_delay(self) -> None:
        for attempts, delay in ((0, 1.0), (3, 8.0), (30, 600.0)):
            self.bodies.stage(attempts, b"one", attempts=attempts)
            self.uploader.wake() if self.uploader.running else self.uploader.startService()
            self.objects.finish(f"key/{attempts}", ObjectStoreUnavailable("away"))
            self.settle()
            self.assertEqual(self.bodies.log[-1], ("failed", attempts, "away", delay))

    def test_uploader_never_uploads_a_body_that_does_not_match_its_hash(self) -> None:
        self.bodies.stage(1, b"one", hash=b"\0" * 32)
        self.uploader.startService()
        self.assertEqual(self.objects.in_flight, {})
        self.assertEqual(self.bodies.log[0][:2], ("failed", 1))

    def test_exception_in_one_upload_does_not_affect_the_others(self) -> None:
        self.bodies.stage(1, b"one")
        self.bodies.stage(2, b"two")
        self.uploader.startService()
        self.objects.finish("key/1", ZeroDivisionError("a bug"))
        self.objects.finish("key/2")
        self.settle()
        self.assertEqual([entry[:2] for entry in self.bodies.log], [("failed", 1), ("uploaded", 2)])
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_uploader_continues_after_a_database_error_while_recording_an_upload(self) -> None:
        self.bodies.stage(1, b"one")
        self.bodies.record_error = DatabaseUnavailable("away")
        self.uploader.startService()
        self.objects.finish("key/1")
        self.settle()
        self.bodies.record_error = None
        self.bodies.stage(2, b"two")
        self.clock.advance(10)
        self.objects.finish("key/2")
        self.settle()
        self.assertEqual(self.bodies.log, [("uploaded", 1), ("uploaded", 2)])

    def test_stopping_the_uploader_waits_for_running_uploads_and_starts_no_more(self) -> None:
        for number in range(6):
            self.bodies.stage(number, b"x")
        self.uploader.startService()
        stopped = self.uploader.stopService()
        for key in list(self.objects.in_flight):
            self.assertNoResult(stopped)
            self.objects.finish(key)
        self.successResultOf(stopped)
        self.assertEqual(len(self.bodies.log), 4)
        self.assertEqual(self.bodies.claims, [4])

    def test_uploader_cancels_unfinished_uploads_when_its_shutdown_timeout_expires(self) -> None:
        self.bodies.stage(1, b"one")
        self.uploader.startService()
        stopped = self.uploader.stopService()
        self.clock.advance(9.9)
        self.assertNoResult(stopped)
        self.clock.advance(0.2)
        self.successResultOf(stopped)
        self.assertEqual(self.objects.cancelled, ["key/1"])
        self.assertEqual(self.bodies.log, [])


class PackedTests(unittest.SynchronousTestCase):
    """An uploader that puts small bodies together."""

    def setUp(self) -> None:
        self.patch(random, "random", lambda: 1.0)
        self.clock, self.bodies, self.objects, self.packer = Clock(), FakeBodies(), FakeObjects(), FakePacker()
        self.uploader = Uploader(
            self.bodies,
            self.objects,
            clock=self.clock,
            settings=UploaderSection(concurrency=2),
            feed=FakeFeed(),
            failed_uploads=self.bodies,
            packer=self.packer,
        )

    def tearDown(self) -> None:
        stopped = self.uploader.stopService()
        self.clock.advance(10)
        self.successResultOf(stopped)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def run_with(self, *sizes: int, attempts: int = 0) -> None:
        for number, size in enumerate(sizes, 1):
            self.bodies.stage(number, b"x" * size, attempts=attempts)
        self.uploader.startService()
        self.clock.pump([0] * 5)

    def test_uploader_puts_small_bodies_into_one_pack_and_uploads_large_ones_separately(self) -> None:
        self.run_with(10, PACKED_MAX, PACKED_MAX + 1, 10, 10)
        self.assertEqual([members for members, _ in self.packer.in_flight], [[1, 2, 4, 5]])
        self.assertEqual(list(self.objects.in_flight), ["key/3"])
        before = read_value(metrics.UPLOAD_DONE)
        self.packer.in_flight[0][1].callback(4)
        self.assertEqual(read_value(metrics.UPLOAD_DONE) - before, 4)
        self.objects.finish("key/3")

    def test_small_bodies_are_uploaded_separately_if_there_are_too_few_for_a_pack(self) -> None:
        self.run_with(10, 10, 10)
        self.assertEqual((self.packer.in_flight, list(self.objects.in_flight)), ([], ["key/1", "key/2"]))
        self.objects.finish("key/1")
        self.assertEqual(list(self.objects.in_flight), ["key/2", "key/3"])

    def test_bodies_are_uploaded_separately_if_uploading_them_as_a_pack_keeps_failing(self) -> None:
        self.run_with(10, 10, 10, 10, attempts=PACK_ATTEMPTS)
        self.assertEqual((self.packer.in_flight, list(self.objects.in_flight)), ([], ["key/1", "key/2"]))

    def test_uploader_leaves_a_damaged_body_out_of_the_pack(self) -> None:
        self.bodies.stage(9, b"changed", hash=b"h" * 32)
        self.run_with(10, 10, 10, 10)
        self.assertEqual(self.packer.in_flight[0][0], [1, 2, 3, 4])
        self.assertEqual([entry[:2] for entry in self.bodies.log], [("failed", 9)])
        self.packer.in_flight[0][1].errback(ObjectStoreUnavailable("slow down"))
        self.assertEqual(self.bodies.log[1:], [("failed", body, "slow down", 1.0) for body in (1, 2, 3, 4)])

    def test_uploader_uploads_several_packs_concurrently(self) -> None:
        self.run_with(*[10] * (PACK_BODIES * 2 + 5))
        self.assertEqual([len(members) for members, _ in self.packer.in_flight], [PACK_BODIES, PACK_BODIES])
        self.packer.in_flight[0][1].callback(PACK_BODIES)
        self.clock.pump([0] * 5)
        self.assertEqual([len(members) for members, _ in self.packer.in_flight], [PACK_BODIES, PACK_BODIES, 5])
