"""Tests of the job that renews outdated message descriptions in throttled, resumable batches."""

import random
from typing import Any

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.aio import start
from sora.config.storage import DescriptionsSection
from sora.core.ids import BodyId
from sora.jobs import describe as job
from sora.jobs.describe import Describer
from sora.mail.reading.message_reader import split_sizes
from sora.mail.texts.description_renewal import DescriptionRenewer
from sora.mime.description import VERSION
from sora.observe import metrics
from sora.observe.meters import read_value
from tests.contract.mail import message, new_body, new_message
from tests.support.memory_objects import MemoryObjects
from tests.unit.mail.fixture import MailFixture, RecordingProxy

HTML = b"Content-Type: text/html\r\n\r\n<p>number %d</p>\r\n"


class DescriberTests(unittest.SynchronousTestCase):
    """jobs/describe.py and mail/texts/description_renewal.py"""

    def setUp(self) -> None:
        self.patch(random, "random", lambda: 0.5)
        self.fixture = MailFixture(self)
        self.clock: Clock = self.fixture.store.clock
        self.inbox = self.fixture.id("INBOX")
        self.reader = RecordingProxy(self.fixture.reader)
        self.describer = self.make_describer()

    def make_describer(self, **settings: Any) -> Describer:
        """Make the describer of another process."""
        renewer = DescriptionRenewer(self.fixture.store.descriptions, self.reader, clock=self.clock)
        return Describer(
            self.fixture.store.descriptions,
            renewer,
            clock=self.clock,
            settings=DescriptionsSection(batch_size=2, **settings),
        )

    def store_outdated(self, count: int) -> None:
        """Store mails as an earlier version described them."""
        for number in range(count):
            body = new_body(HTML % number, version=VERSION - 1)
            self.fixture.get_result(self.fixture.store.messages.insert([new_message(self.inbox, body=body)]))

    def step(self, describer: Describer | None = None) -> bool:
        """Do a round, however long it rests."""
        ended = start((describer or self.describer).step())
        while not ended.called:
            self.clock.advance(0.01)
        return bool(self.successResultOf(ended))

    def previews(self) -> list[str]:
        return [preview for (preview,) in self.fixture.store.sql("SELECT preview FROM bodies ORDER BY id")]

    def unstage(self, body: int) -> tuple[str, bytes]:
        """Record a body as uploaded, although the object store lacks it. Returns its object's key and content."""
        store = self.fixture.store
        [(key, data)] = store.sql(
            "SELECT object_key, data FROM bodies JOIN staged_bodies ON body_id = id WHERE id = %s", (body,)
        )
        self.successResultOf(store.bodies.record_uploads([BodyId(body)]))
        return key, bytes(data)

    def test_reparse_job_updates_outdated_messages_in_batches(self) -> None:
        self.store_outdated(5)
        before = read_value(metrics.DESCRIPTION_DONE)
        self.assertEqual([self.step() for _ in range(4)], [True, True, True, False])
        self.assertEqual(self.previews(), [f"number {number}" for number in range(5)])
        self.assertEqual(self.reader.calls, ["read_bodies"] * 3)
        self.assertEqual(read_value(metrics.DESCRIPTION_DONE) - before, 5)
        self.store_outdated(5)
        # The newest bodies are listed again, but none is read.
        self.assertIn(False, [self.step() for _ in range(4)])
        self.assertEqual(self.reader.calls, ["read_bodies"] * 3)

    def test_second_process_takes_over_the_reparsing_job_after_its_lock_expires(self) -> None:
        self.patch(job, "_CHECKED_AGAIN", 0)
        self.store_outdated(6)
        other = self.make_describer()
        self.assertTrue(self.step())
        self.assertTrue(self.step())
        self.assertFalse(self.step(other))
        self.clock.advance(job._LEASE)
        self.assertEqual([self.step(other), self.step(other)], [True, False])
        self.assertEqual(len(self.reader.calls), 3)
        self.assertFalse(self.step())

    def test_reparsing_job_pauses_so_that_it_works_only_the_configured_share_of_the_time(self) -> None:
        self.store_outdated(2)
        self.reader.holding = {"read_bodies"}
        ended = start(self.make_describer(share=25).step())
        self.clock.advance(2.0)
        self.reader.release()
        self.clock.pump([0.0, 0.0])
        self.clock.advance(5.9)
        self.assertNoResult(ended)
        self.clock.advance(0.2)
        self.assertTrue(self.successResultOf(ended))

    def test_reparsing_job_resumes_when_a_message_is_stored_with_an_outdated_parser_version(self) -> None:
        self.store_outdated(1)
        self.assertEqual([self.step(), self.step()], [True, False])
        self.fixture.get_result(
            self.fixture.store.messages.insert(
                [new_message(self.inbox, body=new_body(HTML % 7, version=0)) for _ in range(1)]
            )
        )
        self.assertEqual([self.step(), self.step()], [True, False])
        self.assertEqual(self.previews(), ["number 0", "number 7"])

    def test_reparsing_job_continues_after_a_message_whose_body_is_lost(self) -> None:
        self.store_outdated(3)
        self.unstage(1)
        before = read_value(metrics.DESCRIPTION_FAILED)
        self.assertEqual([self.step() for _ in range(3)], [True, True, False])
        self.assertEqual(self.previews()[1:], ["number 1", "number 2"])
        self.assertEqual(read_value(metrics.DESCRIPTION_FAILED) - before, 1)

    def test_body_that_has_failed_is_described_when_it_can_be_read_again(self) -> None:
        self.patch(job, "_CHECKED_AGAIN", 0)
        stuck = self.fixture.store.stuck_items
        self.describer.guard_items(stuck, self.fixture.objects)
        self.store_outdated(2)
        key, data = self.unstage(1)
        self.assertEqual([self.step(), self.step()], [True, False])
        self.assertEqual([work.item for work in self.successResultOf(stuck.summarize())], ["body 1"])
        self.fixture.get_result(self.fixture.objects.put(key, data))
        self.clock.advance(10)
        self.assertEqual([self.step(), self.step()], [True, False])
        self.assertEqual((self.previews(), self.successResultOf(stuck.summarize())), (["number 0", "number 1"], []))

    def test_reparsing_job_retries_its_batch_after_an_object_store_outage(self) -> None:
        self.store_outdated(2)
        objects: MemoryObjects = self.fixture.objects
        for body in (1, 2):
            self.fixture.get_result(objects.put(*self.unstage(body)))
        objects.is_unavailable = True
        self.failureResultOf(start(self.describer.step()))
        objects.is_unavailable = False
        self.assertEqual([self.step(), self.step()], [True, False])
        self.assertEqual(self.previews(), ["number 0", "number 1"])

    def test_reparsing_job_splits_message_bodies_into_batches_of_limited_size(self) -> None:
        refs = [new_body(message(f"{n}", text="x" * size)) for n, size in enumerate((10, 10, 300, 10))]
        new = [new_message(self.inbox, body=body) for body in refs]
        stored = [self.fixture.get_result(self.fixture.store.messages.insert([one]))[0].body for one in new]
        portions = [stored[part] for part in split_sizes([ref.size for ref in stored], 100)]
        self.assertEqual([ref.id for portion in portions for ref in portion], [1, 2, 3, 4])
        self.assertTrue(all(len(one) == 1 or sum(ref.size for ref in one) <= 100 for one in portions))
