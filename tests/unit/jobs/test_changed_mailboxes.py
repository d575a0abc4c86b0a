"""The mailboxes in which a job looks for work."""

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.errors import Temporary
from sora.core.processes.events import get_objects_feed_id
from sora.jobs import changed_mailboxes
from sora.jobs.changed_mailboxes import FULL_INTERVAL, ChangedMailboxes
from sora.storage.interfaces.model import RecentChanges
from sora.storage.postgres.feed.listeners import FeedListeners


class ChangedMailboxesTests(unittest.SynchronousTestCase):
    """jobs/changed_mailboxes.py"""

    def setUp(self) -> None:
        self.clock, self.feed = Clock(), FeedListeners()
        self.changed = ChangedMailboxes(self.feed, self.clock)
        self.changed.subscribe()

    def begin_look(self) -> tuple[RecentChanges | None, Deferred[object], Deferred[object]]:
        """Return what a look examines, the answer that it waits for, and its end."""
        asked, answer = [], Deferred()
        look = Deferred.fromCoroutine(self.changed.find_work(lambda changes: asked.append(changes) or answer))
        return asked[0], answer, look

    def look(self, work: object = None) -> RecentChanges | None:
        changes, answer, look = self.begin_look()
        answer.callback(work)
        self.assertEqual(self.successResultOf(look), work)
        return changes

    def test_all_mailboxes_are_examined_until_no_work_is_left_and_then_once_a_day(self) -> None:
        self.assertEqual([self.look("work"), self.look(), self.look()], [None, None, RecentChanges((), 0)])
        self.clock.advance(FULL_INTERVAL)
        self.assertEqual([self.look(), self.look()], [None, RecentChanges((), 0)])

    def test_changed_mailbox_is_examined_until_it_has_no_work(self) -> None:
        self.look()
        self.feed.notify(7, 1)
        self.feed.notify(-3, 0)
        self.feed.notify(get_objects_feed_id(3), 0)
        self.clock.advance(5)
        changes = RecentChanges((7,), 5)
        self.assertEqual([self.look("work"), self.look(), self.look()], [changes, changes, RecentChanges((), 0)])

    def test_changes_survive_a_failed_look(self) -> None:
        self.look()
        self.feed.notify(7, 1)
        _, answer, look = self.begin_look()
        answer.errback(Temporary("no database"))
        self.failureResultOf(look, Temporary)
        self.assertEqual(self.look(), RecentChanges((7,), 0))

    def test_change_during_a_look_is_examined_by_the_next_one(self) -> None:
        _, answer, _ = self.begin_look()
        self.feed.notify(7, 1)
        answer.callback(None)
        self.assertEqual(self.look(), RecentChanges((7,), 0))

    def test_all_mailboxes_are_examined_after_a_loss_of_the_feed_during_a_look(self) -> None:
        _, answer, _ = self.begin_look()
        self.feed.notify_lost()
        answer.callback(None)
        self.assertIsNone(self.look())

    def test_all_mailboxes_are_examined_after_very_many_changes(self) -> None:
        self.patch(changed_mailboxes, "MAILBOXES_MAX", 2)
        self.look()
        for mailbox in (1, 2, 3):
            self.feed.notify(mailbox, 1)
        self.assertIsNone(self.look())
