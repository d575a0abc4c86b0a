"""Tests of the text indexer, which builds whole segments for mailboxes that are searched."""

import random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.aio import start
from sora.core import limits
from sora.jobs import text_index
from sora.jobs.text_index import TextIndexer
from tests.unit.mail.fixture import MailFixture, RecordingProxy

SEGMENT = 4


class TextIndexerTests(unittest.SynchronousTestCase):
    """jobs/text_index.py"""

    def setUp(self) -> None:
        self.patch(random, "random", lambda: 0.5)
        self.fixture = MailFixture(self)
        self.inbox = self.fixture.id("INBOX")
        self.indexes = RecordingProxy(self.fixture.store.text_indexes)
        self.clock = self.fixture.store.clock
        self.indexer = TextIndexer(self.indexes, clock=self.clock, feed=self.fixture.store.feed, segment=SEGMENT)
        self.addCleanup(self.indexer.subscribe_to_feed())

    def step(self) -> bool:
        """Do a round."""
        return self.fixture.get_result(self.indexer.step())

    def segments(self) -> list[list[int]]:
        """Return the UIDs of the segments of INBOX."""
        return [list(rows.uids) for rows in self.fixture.get_result(self.indexed(want=False))]

    def want(self) -> None:
        """Want an index of INBOX."""
        self.fixture.get_result(self.indexed(want=True))

    def indexed(self, *, want: bool) -> Any:
        """Read the index of INBOX."""
        return self.fixture.store.text_indexes.read_rows(self.inbox, (0,), creates_missing=want)

    def test_mailbox_is_indexed_only_after_it_has_been_searched(self) -> None:
        self.fixture.deliver(*[None] * (2 * SEGMENT + 3))
        self.assertFalse(self.step())
        self.want()
        self.assertEqual([self.step() for _ in range(3)], [True, True, False])
        self.assertEqual(self.segments(), [[1, 2, 3, 4], [5, 6, 7, 8]])
        self.fixture.deliver(None)
        self.assertEqual([self.step(), self.step()], [True, False])
        self.assertEqual(self.segments()[2:], [[9, 10, 11, 12]])

    def test_search_indexer_reads_message_texts_a_few_at_a_time(self) -> None:
        self.patch(text_index, "_PAGE", 3)
        self.fixture.deliver(*[None] * SEGMENT)
        self.want()
        self.step()
        self.assertEqual(self.indexes.calls, ["claim_mailbox", "read_texts", "read_texts", "add_segment"])
        self.assertEqual(self.segments(), [[1, 2, 3, 4]])

    def test_text_indexer_waits_for_more_mail_if_an_expunge_leaves_a_batch_incomplete(self) -> None:
        self.fixture.deliver(*[None] * SEGMENT)
        self.want()
        self.indexes.holding.add("claim_mailbox")
        running = start(self.indexer.step())
        self.fixture.expunge(2)
        self.indexes.holding.clear()
        self.indexes.release()
        self.assertTrue(self.successResultOf(running))
        self.assertEqual(self.segments(), [])
        self.fixture.deliver(None)
        self.clock.pump([10] * 100)
        self.step()
        self.assertEqual(self.segments(), [[1, 3, 4, 5]])

    def test_text_indexer_discards_a_batch_if_the_lease_expires_during_indexing(self) -> None:
        self.fixture.deliver(*[None] * SEGMENT)
        self.want()
        bits: Deferred[bytes] = Deferred()
        indexer = TextIndexer(
            self.indexes, clock=self.clock, feed=self.fixture.store.feed, background=lambda *_: bits, segment=SEGMENT
        )
        running = start(indexer.step())
        self.clock.advance(text_index._LEASE)
        bits.callback(b"")
        self.assertTrue(self.successResultOf(running))
        self.assertNotIn("add_segment", self.indexes.calls)

    def test_unused_search_index_is_deleted_by_an_hourly_check(self) -> None:
        self.fixture.deliver(*[None] * SEGMENT)
        self.want()
        self.step()
        self.step()
        self.clock.advance(limits.TEXT_INDEX_UNUSED_MAX + 1)
        self.indexes.calls.clear()
        self.step()
        self.step()
        self.assertEqual(self.indexes.calls, ["claim_mailbox", "delete_unused", "claim_mailbox"])
        self.assertEqual(self.segments(), [])

    def test_text_indexer_polls_for_mailboxes_to_index_every_few_seconds(self) -> None:
        self.indexer.startService()
        self.clock.pump([1.0] * 21)
        self.successResultOf(self.indexer.stopService())
        self.assertEqual(self.indexes.calls.count("claim_mailbox"), 5)
