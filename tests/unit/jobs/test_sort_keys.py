"""The packer: one page after the other, with pauses."""

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.jobs.sort_keys import SortKeyPacker
from sora.storage.postgres.feed.listeners import FeedListeners


class SortKeyPackerTests(unittest.SynchronousTestCase):
    """jobs/sort_keys.py"""

    def test_job_for_packing_sort_keys_pauses_between_batches(self) -> None:
        clock, asked = Clock(), list[Deferred[bool]]()

        class Messages:
            def find_unpacked_page(self, changes: None, *, messages_min: int) -> Deferred[tuple[int, int] | None]:
                return succeed((1, len(asked)) if len(asked) < 2 else None)

            def pack_sort_keys(self, mailbox: int, page: int) -> Deferred[bool]:
                asked.append(Deferred())
                return asked[-1]

        packer = SortKeyPacker(Messages(), clock=clock, feed=FeedListeners())
        packer.startService()
        clock.advance(0.1)
        asked[0].callback(True)
        clock.advance(0.1)
        self.assertEqual(len(asked), 1)
        clock.pump([0.1, 0.1])
        self.assertEqual(len(asked), 2)
        asked[1].callback(False)
        clock.advance(1)
        self.assertEqual(len(asked), 2)
        self.successResultOf(packer.stopService())
