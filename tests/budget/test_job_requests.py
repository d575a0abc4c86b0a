"""Limits on the requests that background jobs send to the object store."""

from collections import Counter
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred, succeed
from twisted.trial import unittest

from sora import aio
from sora.config.storage import UploaderSection
from sora.core.ids import MailboxId
from sora.jobs import text_pack_access, text_packing
from sora.jobs.packing import PACK_BODIES, BodyPacker
from sora.jobs.text_packing import TextPacker
from sora.jobs.upload import BURST_CHANGES, Uploader
from sora.storage.packing import PackingObjectStore
from tests.contract.mail import new_message
from tests.integration.postgres.text_pack_case import PackJobCase, make_numbered_mail
from tests.support.memory_objects import MemoryObjects
from tests.unit.mail.fixture import MailFixture


class SteadyUploadTests(unittest.SynchronousTestCase):
    """An uploader with the default times."""

    def setUp(self) -> None:
        fixture = MailFixture(self)
        self.store, self.clock = fixture.store, fixture.store.clock
        self.inbox: MailboxId = fixture.id("INBOX")
        self.bucket = MemoryObjects(self.clock)
        objects, settings = PackingObjectStore(self.bucket), UploaderSection()
        self.uploader = Uploader(
            self.store.bodies,
            objects,
            clock=self.clock,
            settings=settings,
            feed=self.store.feed,
            failed_uploads=self.store.uploads,
            packer=BodyPacker(self.store.bodies, objects),
            pack_delay=settings.pack_delay,
        )
        self.uploader.startService()
        self.addCleanup(self.uploader.stopService)

    def deliver(self, count: int = 1, *, pause: int = 1) -> None:
        """Store messages together, and let some seconds pass."""
        self.successResultOf(self.store.messages.insert([new_message(self.inbox) for _ in range(count)]))
        self.uploader.announce_work()
        self.clock.pump([0.5] * 2 * pause)

    def count_staged_and_puts(self) -> tuple[int, int]:
        return self.successResultOf(self.store.bodies.read_upload_backlog())[0], len(self.bucket.objects)

    def test_steady_mail_takes_one_put_a_minute_after_its_first_message(self) -> None:
        for _ in range(25):
            self.deliver(pause=5)
        self.assertEqual(self.count_staged_and_puts(), (0, 3))

    def test_message_after_a_long_pause_does_not_wait(self) -> None:
        self.deliver(pause=61)
        self.deliver()
        self.assertEqual(self.count_staged_and_puts(), (0, 2))

    def test_waiting_ends_soon_when_no_more_mail_arrives(self) -> None:
        self.deliver()
        self.deliver(4, pause=14)
        self.assertEqual(self.count_staged_and_puts(), (4, 1))
        self.clock.pump([1] * 11)
        self.assertEqual(self.count_staged_and_puts(), (0, 2))

    def test_full_pack_of_a_burst_does_not_wait(self) -> None:
        self.deliver()
        self.deliver(PACK_BODIES + 5)
        self.assertEqual(self.count_staged_and_puts(), (5, 2))

    def test_waiting_bodies_leave_before_a_segment_only_if_their_copies_would_cost_more(self) -> None:
        self.deliver()
        self.deliver(4)
        for octets, expected in ((10_000, (4, 1)), (1_000_000, (0, 2))):
            uploading = aio.start(self.uploader.upload_before_segment(octets, 600.0))
            self.clock.pump([0.1] * 3)
            self.successResultOf(uploading)
            self.assertEqual(self.count_staged_and_puts(), expected)

    def test_segment_does_not_wait_until_the_texts_of_a_pack_are_cached(self) -> None:
        self.uploader._cache_texts = lambda _: self.fail("the texts are parsed first")
        self.deliver(4, pause=0)
        uploading = aio.start(self.uploader.upload_before_segment(1, 600.0))
        self.clock.pump([0.1] * 3)
        self.successResultOf(uploading)

    def test_segment_does_not_wait_longer_than_its_limit_for_an_upload_that_hangs(self) -> None:
        self.patch(self.bucket, "put", lambda *_: Deferred())
        self.deliver()
        uploading = aio.start(self.uploader.upload_before_segment(1, 2.0))
        self.clock.advance(1.9)
        self.assertNoResult(uploading)
        self.clock.advance(0.2)
        self.successResultOf(uploading)

    def test_steady_mail_is_left_to_the_next_segment_but_a_burst_is_not(self) -> None:
        self.uploader.precedes_segments, self.uploader._pack_delay = True, 0.0
        for _ in range(5):
            self.deliver()
        self.assertEqual(self.count_staged_and_puts(), (4, 1))
        for _ in range(4 * BURST_CHANGES):
            self.uploader.announce_work()
            self.clock.advance(1 / BURST_CHANGES)
        self.assertEqual(self.count_staged_and_puts(), (0, 2))


class TextPackRequestTests(PackJobCase):
    async def count_requests(self, job: TextPacker) -> tuple[dict[str, int], int]:
        """Run one round. Return its requests by method, and how many packs it has written at the same time."""
        counts: Counter[str] = Counter()
        running, widths = set(), [0]

        def count(name: str) -> Any:
            method = getattr(self.directory, name)

            def call(*arguments: Any) -> Deferred[Any]:
                counts[name] += 1
                return method(*arguments)

            return self.patch(self.directory, name, call)

        async def pack(account: int, waiting: Any, pack: Any = job._pack_texts) -> None:
            running.add(account)
            widths.append(len(running))
            await pack(account, waiting)
            running.remove(account)

        self.patch(job, "_pack_texts", pack)
        patches = [count(name) for name in ("get", "get_range", "put")]
        await job.step()
        for patch in patches:
            patch.restore()
        return dict(counts), max(widths)

    async def add_for_accounts(self, count: int) -> TextPacker:
        """Let a text wait for each of some accounts, and return a job that may work on three."""
        await self.add_uploaded(count)
        self.sql("UPDATE waiting_texts SET account_id = body_id")
        texts, leases = self.store.texts, self.store.leases
        return TextPacker(
            texts, leases, self.objects, self.reader, clock=reactor, delay=0, converts=False, concurrency=3
        )

    async def test_pack_that_this_node_has_written_is_extended_without_a_download(self) -> None:
        await self.add_uploaded(2)
        await self.settle()
        await self.add_uploaded(2, 2)
        self.assertEqual(await self.count_requests(self.make_job()), ({"put": 1}, 1))
        self.assertEqual(await self.search_word("secret"), ([1, 2, 3, 4], []))

    async def test_pack_that_is_not_cached_is_downloaded_with_one_request(self) -> None:
        await self.add_uploaded(2)
        await self.settle()
        self.empty_caches()
        await self.add_uploaded(2, 2)
        self.assertEqual(await self.count_requests(self.make_job()), ({"get_range": 1, "put": 1}, 1))

    async def test_small_packs_of_several_accounts_are_written_at_the_same_time(self) -> None:
        self.assertEqual(await self.count_requests(await self.add_for_accounts(4)), ({"put": 3}, 3))

    async def test_large_packs_are_written_one_after_the_other(self) -> None:
        self.patch(text_pack_access, "_ROUND_OCTETS", 1)
        self.assertEqual(await self.count_requests(await self.add_for_accounts(2)), ({"put": 1}, 1))

    async def test_several_packs_are_checked_in_one_round_and_in_the_object_store(self) -> None:
        job = await self.add_for_accounts(3)
        await job.step()
        self.sql("UPDATE text_packs SET needs_check = true; DELETE FROM text_copies")
        self.assertEqual(await self.count_requests(job), ({"get_range": 3}, 0))

    async def test_idle_job_does_not_count_the_waiting_texts_again(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        await self.settle(delay=3_600)
        self.patch(text_packing, "_REPORT_INTERVAL", 0.0)
        job, counts = self.make_job(delay=3_600), []
        self.patch(self.store.texts, "count_waiting", lambda: succeed(counts.append(None) or 0))
        self.assertEqual(([await job.step() for _ in range(3)], len(counts)), ([False] * 3, 1))

    async def test_bodies_that_wait_for_their_upload_are_no_work(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        self.assertFalse((await self.store.texts.find_work(garbage_age=0, after=None)).has_arrivals)

    async def test_account_whose_texts_would_be_cut_off_is_left_for_the_next_round(self) -> None:
        await self.add_uploaded(5)
        self.sql("UPDATE waiting_texts SET account_id = (body_id - (SELECT min(id) FROM bodies) + 1) / 2")
        due = await self.store.texts.list_due_texts(accounts=3, limit=2)
        self.assertEqual({account: len(waiting) for account, waiting in due.items()}, {0: 1, 1: 2})
