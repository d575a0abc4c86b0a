"""Changing messages: visible at once, never doubled, never OK when unsure."""

from twisted.trial import unittest

from sora.aio import start
from sora.core.errors import CommitUnknown, DatabaseUnavailable
from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.mail.selected.message_changer import MessageChanger
from sora.storage.interfaces.model import FlagChange
from tests.unit.mail.fixture import MailFixture


class ChangeTests(unittest.SynchronousTestCase):
    def setUp(self):
        self.fixture = MailFixture(self)
        self.fixture.deliver(None, None, None)
        self.mailbox = self.fixture.open()
        self.changer = MessageChanger(self.fixture.messages)
        self.fixture.mailboxes.calls.clear()

    def disconnect_feed(self):
        self.fixture.store.feed.is_muted = True

    def delete(self, *uids):
        return self.changer.store(self.mailbox, [FlagChange(uids, FlagChangeMode.ADD, DELETED, ())])

    def test_expunge_updates_the_selected_mailbox_without_another_query(self):
        self.disconnect_feed()
        self.fixture.get_result(self.delete(1, 3))
        gone = self.fixture.get_result(self.changer.expunge(self.mailbox, [1, 2], self.fixture.actor))
        self.assertEqual((gone, list(self.mailbox.version.uids)), ([1], [2, 3]))
        self.assertEqual(self.fixture.mailboxes.calls, [])

    def test_cached_mailbox_shows_every_flag_change_of_a_batch(self):
        self.disconnect_feed()
        changes = [
            FlagChange((1,), FlagChangeMode.ADD, DELETED, ()),
            FlagChange((2,), FlagChangeMode.REPLACE, 0, ("a",)),
        ]
        self.fixture.get_result(self.changer.store(self.mailbox, changes))
        self.assertEqual((list(self.mailbox.version.flags), self.mailbox.version.keywords), ([8, 0, 0], {2: ("a",)}))

    def test_second_flag_change_to_a_message_overrides_the_first(self):
        self.disconnect_feed()
        changes = [
            FlagChange((1,), FlagChangeMode.REPLACE, flags, words) for flags, words in ((8, ("a",)), (1, ("b",)))
        ]
        self.fixture.get_result(self.changer.store(self.mailbox, changes))
        self.assertEqual((self.mailbox.version.flags[0], self.mailbox.version.keywords), (1, {1: ("b",)}))

    def test_mailbox_is_reloaded_if_the_outcome_of_a_commit_is_unknown(self):
        self.disconnect_feed()
        self.fixture.messages.failing["store_flags"] = CommitUnknown("lost")
        self.failureResultOf(start(self.delete(1)), CommitUnknown)
        self.assertEqual(self.mailbox.version.flags[0], DELETED)
        self.fixture.messages.failing["expunge"] = CommitUnknown("lost")
        self.failureResultOf(start(self.changer.expunge(self.mailbox, None, self.fixture.actor)), CommitUnknown)
        self.assertEqual(list(self.mailbox.version.uids), [2, 3])

    def test_message_is_visible_at_once_after_it_is_copied_into_the_selected_mailbox(self):
        self.disconnect_feed()
        copied = self.fixture.get_result(self.changer.copy(self.mailbox, [2], self.mailbox.row.id))
        self.assertEqual((tuple(copied.target_uids), list(self.mailbox.version.uids)), ((4,), [1, 2, 3, 4]))

    def test_copy_to_another_mailbox_does_not_reload_the_selected_mailbox(self):
        self.fixture.get_result(self.changer.copy(self.mailbox, [2], self.fixture.id("Sent")))
        self.assertEqual(self.fixture.mailboxes.calls, [])

    def test_moving_messages_removes_them_from_the_source_mailbox(self):
        self.disconnect_feed()
        moved = self.fixture.get_result(
            self.changer.move(self.mailbox, [1, 2], self.fixture.id("Sent"), self.fixture.actor)
        )
        self.assertEqual((tuple(moved.source_uids), list(self.mailbox.version.uids)), ((1, 2), [3]))

    def test_copy_fails_and_is_not_retried_if_the_commit_outcome_is_unknown(self):
        self.fixture.messages.failing["copy"] = CommitUnknown("lost")
        self.fixture.messages.calls.clear()
        self.failureResultOf(start(self.changer.copy(self.mailbox, [2], self.fixture.id("Sent"))), CommitUnknown)
        self.assertEqual(self.fixture.messages.calls, ["copy"])
        self.assertEqual(list(self.fixture.open("Sent").version.uids), [1])

    def test_mailbox_is_reloaded_if_it_is_unknown_whether_a_move_was_committed(self):
        self.disconnect_feed()
        self.fixture.messages.failing["move"] = CommitUnknown("lost")
        moving = start(self.changer.move(self.mailbox, [1], self.fixture.id("Sent"), self.fixture.actor))
        self.failureResultOf(moving, CommitUnknown)
        self.assertEqual(list(self.mailbox.version.uids), [2, 3])

    def test_moving_a_message_has_an_unknown_outcome_if_the_database_fails_during_the_commit(self):
        self.disconnect_feed()
        self.fixture.messages.failing["move"] = CommitUnknown("lost")
        self.fixture.mailboxes.failing["read_changes"] = DatabaseUnavailable("away")
        moving = start(self.changer.move(self.mailbox, [1], self.fixture.id("Sent"), self.fixture.actor))
        self.failureResultOf(moving, CommitUnknown)

    def test_moving_a_message_succeeds_even_if_the_database_goes_down_right_after_the_commit(self):
        self.disconnect_feed()
        self.fixture.mailboxes.failing["read_changes"] = DatabaseUnavailable("away")
        moved = self.fixture.get_result(
            self.changer.move(self.mailbox, [1], self.fixture.id("Sent"), self.fixture.actor)
        )
        self.assertEqual(tuple(moved.source_uids), (1,))
