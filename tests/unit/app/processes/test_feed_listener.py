"""Tests of the shared feed listener, which forwards each change to the processes that watch it."""

import os
import time
from types import SimpleNamespace
from typing import Any

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.app.processes.feed_listener import LATE_DELAY, SharedFeedListener
from sora.core.ids import AccountId, MailboxId
from sora.core.processes.events import FeedLost, FeedUrgency, get_account_feed_id, get_objects_feed_id
from sora.mail.searching.shared_search_cache import MEMORY_SIZE, SharedSearchCache
from sora.storage.postgres.connection.change_page import ChangePage, create_page
from sora.storage.postgres.feed.forwarded_feed import ForwardedFeed
from sora.storage.postgres.feed.notices import decode_notice

DESCRIPTIONS_CODE = -1
INBOX = MailboxId(7)
OTHER = MailboxId(8)


class FakeProcess:
    """A child process with its change page, its feed and the events that it received."""

    def __init__(self, listener: SharedFeedListener, descriptor: int) -> None:
        self.received: list[str] = []
        self.events: list[Any] = []
        self.place = listener.add_process(self.receive)
        self.board = ChangePage(descriptor, slot=self.place)
        self.feed = ForwardedFeed(self.board)

    def receive(self, changes: bytes) -> None:
        """Do what the channel does."""
        self.received.append(changes.decode())
        self.feed.receive_changes(changes.decode())

    def change(self, mailbox: int, modseq: int) -> None:
        """Do what the database's adapter does after a change."""
        self.board.write_modseq(mailbox, modseq)
        self.feed.announce_own_change(mailbox, modseq)


# Covers P11 of docs/develop/test-cases.md.
class FeedForwardingTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        descriptor = create_page(watchers=4)
        self.addCleanup(os.close, descriptor)
        self.clock, self.board, self.descriptor = Clock(), ChangePage(descriptor), descriptor
        self.findings = SharedSearchCache(bytearray(MEMORY_SIZE))
        self.listener = SharedFeedListener(self.clock, self.board, self.findings)
        self.one, self.other = self.process(), self.process()

    def process(self) -> FakeProcess:
        return FakeProcess(self.listener, self.descriptor)

    def announce_change(self, mailbox: int, modseq: int, *code: int) -> None:
        """Have PostgreSQL announce a change."""
        self.board.write_modseq(mailbox, modseq)
        self.listener.forward_change((mailbox, modseq, *code), decode_notice(mailbox, modseq, *code))

    def test_mailbox_change_is_forwarded_only_to_processes_that_watch_the_mailbox(self) -> None:
        cancel = self.one.feed.subscribe(INBOX, self.one.events.append)
        again = self.one.feed.subscribe(INBOX, self.one.events.append)
        self.announce_change(INBOX, 2)
        self.announce_change(OTHER, 2)
        self.assertEqual((self.one.received, self.other.received), (["7:2"], []))
        cancel()
        cancel()
        self.announce_change(INBOX, 3)
        self.assertEqual(self.one.received, ["7:2", "7:3"])
        again()
        # One more change is forwarded before the listener notices that no subscriber is left.
        for modseq in (4, 5, 6):
            self.announce_change(INBOX, modseq)
        self.assertEqual(self.one.received, ["7:2", "7:3", "7:4"])
        self.assertEqual([event.modseq for event in self.one.events], [2, 2, 3])

    def test_mailbox_change_is_not_forwarded_back_to_the_worker_that_made_it(self) -> None:
        for process in (self.one, self.other):
            process.feed.subscribe(INBOX, process.events.append)
        self.one.change(INBOX, 2)
        self.assertEqual([event.modseq for event in self.one.events], [2])
        self.announce_change(INBOX, 2)
        self.assertEqual((self.one.received, self.other.received), ([], ["7:2"]))

    def test_two_workers_both_learn_the_latest_modseq_after_both_change_one_mailbox(self) -> None:
        for process in (self.one, self.other):
            process.feed.subscribe(INBOX, process.events.append)
        self.one.change(INBOX, 2)
        self.other.change(INBOX, 3)
        self.announce_change(INBOX, 2)
        self.announce_change(INBOX, 3)
        self.assertEqual({event.modseq for event in self.one.events}, {2, 3})
        self.assertEqual({event.modseq for event in self.other.events}, {3})

    def test_all_processes_are_notified_when_an_account_or_its_mailbox_list_changes(self) -> None:
        self.announce_change(INBOX, 0)
        self.announce_change(get_account_feed_id(AccountId(3)), 0)
        self.announce_change(0, 0)
        self.announce_change(INBOX, 5, -1)
        self.listener.forward_change((), FeedLost())
        self.assertEqual(self.one.received, ["7:0", "-3:0", "0:0", "7:5:-1", ""])
        self.assertEqual(self.one.received, self.other.received)

    def test_notice_with_the_code_of_a_newer_release_is_forwarded_unchanged(self) -> None:
        self.announce_change(-3, 8, -99)
        self.assertEqual(self.one.received, ["-3:8:-99"])

    def test_jmap_object_changes_are_announced_only_to_processes_that_subscribed_to_the_account(self) -> None:
        objects = get_objects_feed_id(AccountId(3))
        self.one.feed.subscribe(objects, self.one.events.append)
        self.other.feed.subscribe_to_all(self.other.events.append, urgency=FeedUrgency.SOON)
        self.announce_change(objects, 0)
        self.clock.advance(LATE_DELAY)
        self.assertEqual((self.one.received, self.other.received), ([f"{objects}:0"], []))

    def test_process_that_is_told_later_hears_of_each_changed_mailbox(self) -> None:
        self.other.feed.subscribe_to_all(self.other.events.append, urgency=FeedUrgency.SOON)
        for mailbox, modseq in ((INBOX, 2), (OTHER, 2), (INBOX, 3)):
            self.announce_change(mailbox, modseq)
        self.clock.advance(LATE_DELAY)
        self.assertEqual(self.other.received, [f"{INBOX}:3", f"{OTHER}:2"])

    def test_search_cache_is_invalidated_before_workers_are_notified_of_a_change(self) -> None:
        inbox, other = (SimpleNamespace(id=one, uid_validity=1) for one in (INBOX, OTHER))
        editions = []

        def record_editions(_: Any) -> None:
            editions.append((self.findings.find_edition(inbox), self.findings.find_edition(other)))

        record_editions(None)
        self.one.feed.subscribe_to_all(record_editions, urgency=FeedUrgency.NEVER)
        self.announce_change(INBOX, 5, DESCRIPTIONS_CODE)
        self.listener.forward_change((), FeedLost())
        before, described, lost = editions
        self.assertNotEqual(described[0], before[0])
        self.assertEqual(described[1], before[1])
        self.assertFalse({*lost} & {*before, *described})

    def test_changed_text_is_listed_in_the_same_edition(self) -> None:
        inbox = SimpleNamespace(id=INBOX, uid_validity=1)
        before = self.findings.find_edition(inbox)
        self.announce_change(INBOX, -5, DESCRIPTIONS_CODE)
        after = self.findings.find_edition(inbox)
        self.assertEqual((after, after.list_changed_texts(before.text_changes)), (before, {5}))

    def test_change_feed_notifies_each_subscriber_according_to_the_requested_urgency(self) -> None:
        cancel = self.one.feed.subscribe_to_all(self.one.events.append)
        self.other.feed.subscribe_to_all(self.other.events.append, urgency=FeedUrgency.SOON)
        third = self.process()
        third.feed.subscribe_to_all(third.events.append, urgency=FeedUrgency.NEVER)
        for modseq in (2, 3):
            self.announce_change(INBOX, modseq)
        self.assertEqual((self.one.received, self.other.received), (["7:2", "7:3"], []))
        self.clock.advance(LATE_DELAY)
        self.assertEqual((self.other.received, third.received), (["7:3"], []))
        cancel()
        for modseq in (4, 5, 6):
            self.announce_change(INBOX, modseq)
        self.assertEqual(len(self.one.received), 3)

    def test_worker_misses_no_change_while_narrowing_its_subscription_to_one_mailbox(self) -> None:
        cancel = self.one.feed.subscribe_to_all(self.one.events.append)
        cancel()
        # No change is forwarded within one reactor turn, but another process may read the page.
        self.assertTrue(self.board.get_watches(self.one.place, 0)[0])
        self.one.feed.subscribe(INBOX, self.one.events.append)
        self.announce_change(INBOX, 2)
        self.announce_change(OTHER, 2)
        self.assertEqual(self.one.received, ["7:2"])

    def test_replacement_worker_inherits_no_change_feed_subscriptions(self) -> None:
        self.one.feed.subscribe(INBOX, self.one.events.append)
        self.one.feed.subscribe_to_all(self.one.events.append, urgency=FeedUrgency.SOON)
        self.announce_change(OTHER, 2)
        self.listener.remove_process(self.one.place)
        self.clock.advance(LATE_DELAY)
        later = self.process()
        self.assertEqual(later.place, self.one.place)
        self.announce_change(INBOX, 2)
        self.assertEqual((self.one.received, later.received), ([], []))

    def test_all_processes_see_whether_database_change_notifications_are_working(self) -> None:
        self.assertFalse(self.one.feed.is_connected or self.one.feed.is_current)
        self.board.set_feed_state(connected=True, until=time.monotonic() + 60)
        self.assertTrue(self.one.feed.is_connected and self.other.feed.is_current)
        self.board.set_feed_state(connected=True, until=time.monotonic() - 1)
        self.assertTrue(self.one.feed.is_connected and not self.one.feed.is_current)
