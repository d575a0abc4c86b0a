"""Tests of the job that makes the missing outlines, and of the queue that makes those of new bodies."""

from typing import Any

from twisted.internet.defer import Deferred, fail
from twisted.trial import unittest

from sora.aio import start
from sora.config.storage import OutlinesSection
from sora.core.errors import Busy, TooCostly
from sora.jobs.outlines import Outliner
from sora.mail.reading.outline_maker import OutlineMaker
from sora.mail.reading.part_reader import run_at_once
from sora.mime.outline import decode_outline
from sora.storage.interfaces.model import BodyRef
from sora.storage.transfers.budget import SMALL_MESSAGE_MAX, MessageMemory
from tests.contract.mail import new_message
from tests.unit.mail.fixture import MailFixture, RecordingProxy


class OutlineCase(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.fixture = MailFixture(self)
        self.store = self.fixture.store

    def store_body(self, size: int) -> tuple[BodyRef, bytes]:
        raw = b"\r\n".ljust(size, b"x")
        return self.successResultOf(self.store.messages.insert([new_message(self.fixture.id("INBOX"), raw)]))[
            0
        ].body, raw

    def list_outlined_sizes(self) -> list[int]:
        return [
            size for (size,) in self.store.sql("SELECT size FROM bodies JOIN body_outlines ON body_id = id ORDER BY id")
        ]


class OutlinerTests(OutlineCase):
    def make_job(self, background: Any = run_at_once) -> Outliner:
        store, self.reader = self.store, RecordingProxy(self.fixture.reader)
        self.memory = MessageMemory()
        job = Outliner(
            store.outlines,
            store.leases,
            self.reader,
            background=background,
            clock=store.clock,
            min_size=100,
            memory=self.memory,
        )
        job.guard_items(store.stuck_items, self.fixture.objects)
        return job

    def work_until_pause(self, job: Outliner) -> None:
        has_more = True
        while has_more:
            ended = start(job.step())
            self.store.clock.advance(0)
            has_more = self.successResultOf(ended)

    def test_stored_large_bodies_are_read_once_and_not_again_after_a_restart(self) -> None:
        for size in range(99, 110):
            self.store_body(size)
        self.work_until_pause(self.make_job())
        self.assertEqual((self.list_outlined_sizes(), len(self.reader.calls)), (list(range(100, 110)), 10))
        self.store.sql("DELETE FROM body_outlines")
        self.work_until_pause(self.make_job())
        self.assertEqual(self.reader.calls, [])

    def test_large_body_is_not_read_while_another_job_has_the_memory(self) -> None:
        self.store_body(SMALL_MESSAGE_MAX + 1)
        job = self.make_job()
        self.memory.acquire(self.memory.octets_max)
        ended = start(job.step())
        self.assertEqual(self.reader.calls, [])
        self.memory.release(self.memory.octets_max)
        self.successResultOf(ended)
        self.assertEqual((self.list_outlined_sizes(), self.memory.octets), ([SMALL_MESSAGE_MAX + 1], 0))

    def test_new_body_is_left_to_its_process_for_one_pause(self) -> None:
        self.work_until_pause(job := self.make_job())
        self.store_body(100)
        for sizes in ([], [100]):
            self.work_until_pause(job)
            self.assertEqual(self.list_outlined_sizes(), sizes)

    def test_body_that_fails_stops_no_other_and_is_tried_again(self) -> None:
        failures = [Busy("no process")]
        job = self.make_job(lambda *call: fail(failures.pop()) if failures else run_at_once(*call))
        self.store_body(100), self.store_body(101)
        self.work_until_pause(job)
        self.assertEqual(self.list_outlined_sizes(), [101])
        self.store.clock.advance(600)
        self.work_until_pause(job)
        self.assertEqual(self.list_outlined_sizes(), [100, 101])

    def test_bodies_are_not_skipped_while_another_process_has_the_lease(self) -> None:
        self.store_body(100)
        self.successResultOf(self.store.leases.acquire("outlines", "other", seconds=60))
        job = self.make_job()
        for sizes in ([], [100]):
            self.work_until_pause(job)
            self.assertEqual(self.list_outlined_sizes(), sizes)
            self.store.clock.advance(61)

    def test_body_that_is_too_costly_gets_a_blank_outline(self) -> None:
        ref, _ = self.store_body(100)
        self.work_until_pause(self.make_job(lambda *_: fail(TooCostly("no"))))
        encoded = self.successResultOf(self.store.outlines.read_outlines([ref.id]))[ref.id]
        self.assertTrue(decode_outline(encoded, ref.hash).is_blank)


class OutlineMakerTests(OutlineCase):
    def test_queue_takes_large_bodies_up_to_its_backlog_and_goes_on_after_a_failure(self) -> None:
        first: Deferred[bytes] = Deferred()
        answers = [first]
        maker = OutlineMaker(
            self.store.outlines,
            lambda *call: answers.pop() if answers else run_at_once(*call),
            OutlinesSection(min_size=100, backlog=250),
        )
        for size in (99, 100, 101, 102):
            maker.offer_body(*self.store_body(size))
        first.errback(Busy("no process"))
        maker.offer_body(*self.store_body(300))
        maker.close()
        maker.offer_body(*self.store_body(301))
        self.assertEqual(self.list_outlined_sizes(), [101, 300])
