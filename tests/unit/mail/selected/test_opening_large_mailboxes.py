"""Tests of opening large mailboxes: the client gets the counts first and later changes afterwards."""

from twisted.trial import unittest

from sora.aio import start
from sora.core.errors import NoSuchMailbox
from sora.core.mailbox.flags import DELETED, FLAGGED, FlagChangeMode
from sora.core.mailbox.view import ExpungePolicy, SessionView
from sora.mail.selected import mailbox_state_cache
from sora.storage.interfaces.model import FlagChange
from tests.unit.mail.fixture import MailFixture


class OpeningLargeMailboxesTests(unittest.SynchronousTestCase):
    def setUp(self):
        self.patch(mailbox_state_cache, "_PAGE", 3)
        self.fixture = MailFixture(self, read_early_max=4)
        self.early_answer = None

    def open(self, meanwhile=lambda: None, **options):
        """Open INBOX; `meanwhile` runs after the early answer."""

        async def answer(opened):
            self.early_answer = opened
            meanwhile()

        return start(
            self.fixture.mailbox_states.open(
                self.fixture.account, "INBOX", claim_recent=True, answer_early=answer, **options
            )
        )

    def flag(self, uids, flag):
        box = self.fixture.id("INBOX")
        self.fixture.get_result(
            self.fixture.store.messages.store_flags(box, [FlagChange(tuple(uids), FlagChangeMode.ADD, flag, ())])
        )

    def expunge(self, *uids):
        self.flag(uids, DELETED)
        self.fixture.get_result(self.fixture.store.messages.expunge(self.fixture.id("INBOX"), uids, self.fixture.actor))

    def test_imap_select_answers_only_after_loading_all_messages_if_the_mailbox_is_small(self):
        self.fixture.deliver(*[None] * 4)
        opened = self.successResultOf(self.open())
        self.assertIsNone(self.early_answer)
        self.assertEqual(len(opened.version.uids), 4)

    def test_large_mailbox_is_loaded_in_pages_after_select_is_answered(self):
        self.fixture.deliver(*[None] * 7)
        opened = self.successResultOf(self.open())
        self.assertEqual(
            (self.early_answer.mailbox.messages, self.early_answer.recent_from, list(self.early_answer.columns.uids)),
            (7, 1, []),
        )
        self.assertEqual((list(opened.opened_version.uids), opened.recent_from), ([1, 2, 3, 4, 5, 6, 7], 1))
        self.assertEqual(
            self.fixture.mailboxes.calls, ["open", "read_flags", "read_flags", "read_flags", "read_changes"]
        )

    def test_large_mailbox_is_always_loaded_in_pages(self):
        self.fixture.deliver(*[None] * 7)
        opened = self.fixture.open()
        self.assertEqual((len(opened.version.uids), opened.recent_from, opened.claims_recent), (7, 1, True))
        self.assertEqual(self.fixture.mailboxes.calls.count("read_flags"), 3)

    def test_session_learns_of_changes_that_happen_during_a_slow_select(self):
        self.fixture.deliver(*[None] * 7)

        def change():
            self.expunge(2, 7)
            self.flag([4], FLAGGED)
            self.fixture.deliver(None)

        opened = self.successResultOf(self.open(change))
        view = SessionView(opened.opened_version, recent_from=opened.recent_from)
        self.assertEqual((view.count, list(view.uids)), (7, [1, 2, 3, 4, 5, 6, 7]))
        news = view.update(opened.version, ExpungePolicy.ALLOWED)
        self.assertEqual((news.expunged, list(news.vanished), news.exists), ([7, 2], [2, 7], 6))
        self.assertEqual(list(news.changed), [(3, 4)])
        self.assertEqual(list(view.uids), [1, 3, 4, 5, 6, 8])

    def test_reopening_a_cached_large_mailbox_reads_only_its_changes(self):
        self.fixture.deliver(*[None] * 7)
        self.successResultOf(self.open()).close()
        self.expunge(1)
        self.fixture.mailboxes.calls.clear()
        opened = self.successResultOf(self.open())
        self.assertEqual(list(opened.opened_version.uids), [2, 3, 4, 5, 6, 7])
        self.assertEqual(self.fixture.mailboxes.calls, ["read_changes"])

    def test_opening_a_large_mailbox_fails_if_the_mailbox_is_deleted_meanwhile(self):
        box = self.fixture.get_result(self.fixture.store.mailboxes.find(self.fixture.account, "Archive")).name
        self.fixture.deliver(*[None] * 7, name=box)

        async def answer(_):
            await self.fixture.store.mailboxes.delete(self.fixture.account, box, self.fixture.actor)

        opening = self.fixture.mailbox_states.open(self.fixture.account, box, claim_recent=True, answer_early=answer)
        self.failureResultOf(start(opening), NoSuchMailbox)

    def test_no_expunge_is_missed_when_two_sessions_open_a_large_mailbox_at_the_same_time(self):
        self.fixture.deliver(*[None] * 7)
        held = self.fixture.mailboxes

        def open_in_another_session():
            self.fixture.open()
            held.holding.add("read_changes")
            self.expunge(3)

        opening = self.open(open_in_another_session)
        # While the answer is on its way, another change is read for the first session.
        self.expunge(5)
        held.holding.clear()
        while held.waiting:
            held.waiting.pop().callback(None)
        opened = self.successResultOf(opening)
        self.assertEqual(list(opened.opened_version.uids), [1, 2, 3, 4, 5, 6, 7])
        self.assertEqual(list(opened.version.uids), [1, 2, 4, 6, 7])
