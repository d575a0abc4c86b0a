"""Mailboxes in memory: shared, refreshed with one query, and never behind what was promised."""

from array import array

import attrs
from twisted.internet.defer import CancelledError
from twisted.trial import unittest

from sora.aio import start
from sora.config.sharing import SharedMailboxesSection
from sora.core import limits
from sora.core.errors import DatabaseUnavailable, NoSuchMailbox
from sora.core.mailbox.flags import DELETED, SEEN, FlagChangeMode
from sora.core.mailbox.rights import ALL_RIGHTS, RightsEdit
from sora.mail.mailbox.sharing import MailboxSharing
from sora.mail.selected.mailbox_state_cache import STATE_WEIGHT, MailboxStateCache
from sora.mail.selected.message_changer import MessageChanger
from sora.storage.interfaces.model import FlagChange, NewMailbox, PackedMessages
from tests.contract.mail import new_message
from tests.unit.mail.fixture import MailFixture


class MailboxStateCacheTests(unittest.SynchronousTestCase):
    def setUp(self):
        self.fixture = MailFixture(self)

    def test_opening_an_unknown_mailbox_raises_an_error(self):
        self.failureResultOf(
            start(self.fixture.mailbox_states.open(self.fixture.account, "No", claim_recent=True)), NoSuchMailbox
        )

    def test_two_sessions_in_one_mailbox_share_its_cached_state(self):
        self.fixture.deliver(None, None)
        first, second = self.fixture.open(), self.fixture.open()
        self.assertIs(first.version, second.version)

    def test_reopening_a_cached_mailbox_takes_one_database_query(self):
        self.fixture.deliver(None, None)
        self.fixture.open().close()
        self.fixture.mailboxes.calls.clear()
        again = self.fixture.open()
        self.assertEqual(self.fixture.mailboxes.calls, ["read_changes"])
        self.assertEqual((list(again.version.uids), again.recent_from), ([1, 2], 3))

    def open_without_query(self, name="INBOX", *, claim_recent=True):
        return self.fixture.mailbox_states.open_if_current(self.fixture.account, name, claim_recent=claim_recent)

    def test_opening_an_unchanged_cached_mailbox_needs_no_database_query(self):
        fixture, stands = self.fixture, []
        self.patch(
            fixture.mailboxes, "make_unchanged_check", lambda *_: lambda modseq: stands.pop() if stands else True
        )
        fixture.deliver(None)
        self.assertIsNone(self.open_without_query())
        for _ in range(2):
            # The first open claims \Recent; the cache has that from the second open on.
            fixture.open().close()
        fixture.mailboxes.calls.clear()
        opened = self.open_without_query()
        self.assertEqual((list(opened.version.uids), opened.recent_from, opened.state.sessions), ([1], 2, 1))
        opened.close()
        # The mailbox may become outdated before the subscription begins, or at that moment.
        for answers in ([False], [False, True]):
            stands[:] = answers
            self.assertIsNone(self.open_without_query(), answers)
            self.assertEqual((stands, opened.state.sessions), ([], 0))
        self.assertEqual(fixture.mailboxes.calls, [])

    def test_new_mail_keeps_the_recent_flag_after_examine_but_loses_it_after_select(self):
        self.fixture.deliver()
        self.fixture.open().close()
        self.fixture.deliver()
        examined = self.fixture.open(claim_recent=False)
        self.assertEqual((list(examined.version.uids), examined.recent_from), ([1, 2], 2))
        examined.close()
        selected = self.fixture.open()
        self.assertEqual(selected.recent_from, 2)
        selected.close()
        self.assertEqual(self.fixture.open().recent_from, 3)

    def test_select_assigns_the_recent_flag_without_an_extra_database_query(self):
        fixture = self.fixture
        fixture.deliver(None)
        fixture.open().close()
        fixture.deliver(None, None)
        fixture.mailboxes.calls.clear()
        first, second = fixture.open(), fixture.open()
        self.assertEqual(fixture.mailboxes.calls, ["read_changes", "read_changes"])
        self.assertEqual((first.recent_from, second.recent_from), (2, 4))
        self.assertEqual(list(second.version.uids), [1, 2, 3])

    def opened_since(self, modseq):
        return start(
            self.fixture.mailbox_states.open(self.fixture.account, "INBOX", claim_recent=False, vanished_since=modseq)
        )

    def count_recent(self, name="INBOX"):
        """Return how many messages are \\Recent to a session that comes now."""
        return self.fixture.get_result(self.fixture.store.mailboxes.find(self.fixture.account, name)).recent

    def test_mail_is_no_longer_recent_once_a_session_has_seen_it(self):
        fixture = self.fixture
        selected = fixture.open()
        selected.listen(lambda: None, waits=lambda: True)
        fixture.mailboxes.calls.clear()
        fixture.deliver(None, None)
        self.assertEqual((fixture.mailboxes.calls, self.count_recent()), (["read_changes"], 0))
        selected.mark_arrivals_announced()
        self.assertEqual(fixture.mailboxes.calls, ["read_changes"])

    def test_message_keeps_its_recent_flag_until_a_client_is_told_of_it(self):
        fixture = self.fixture
        selected, examined = fixture.open(), fixture.open(claim_recent=False)
        selected.listen(lambda: None, waits=lambda: False)
        examined.listen(lambda: None, waits=lambda: True)
        fixture.deliver(None)
        fixture.get_result(examined.refresh())
        examined.mark_arrivals_announced()
        self.assertEqual((list(selected.version.uids), self.count_recent()), ([1], 1))
        selected.mark_arrivals_announced()
        self.assertEqual(self.count_recent(), 0)
        fixture.deliver(None)
        fixture.get_result(selected.refresh())
        self.assertEqual(self.count_recent(), 0)

    def test_opening_a_mailbox_with_qresync_reads_vanished_uids_in_the_same_query(self):
        fixture = self.fixture
        uids = fixture.deliver(None, None, None, flags=DELETED)
        since = fixture.get_result(fixture.store.mailboxes.find(fixture.account, "INBOX")).highest_modseq
        fixture.get_result(fixture.store.messages.expunge(fixture.id("INBOX"), uids[:2], fixture.actor))
        for call in ("open", "read_changes"):
            fixture.mailboxes.calls.clear()
            opened = self.successResultOf(self.opened_since(since))
            self.assertEqual((fixture.mailboxes.calls, list(opened.vanished_uids)), ([call], uids[:2]))
            self.assertEqual(list(opened.opened_version.uids), uids[2:])
        self.assertIsNone(self.successResultOf(self.opened_since(since + 9)).vanished_uids)

    def test_qresync_discards_its_list_of_vanished_uids_after_a_concurrent_expunge(self):
        fixture = self.fixture
        uids = fixture.deliver(None, None, flags=DELETED)
        mailbox = fixture.open()
        since = mailbox.version.modseq
        fixture.mailboxes.holding.add("read_changes")
        opening = self.opened_since(since)
        fixture.get_result(MessageChanger(fixture.messages).expunge(mailbox, uids[:1], fixture.actor))
        fixture.mailboxes.release()
        opened = self.successResultOf(opening)
        self.assertIsNone(opened.vanished_uids)
        self.assertEqual(list(opened.opened_version.uids), uids[1:])

    def test_listing_vanished_uids_needs_no_database_query_if_the_mailbox_is_unchanged(self):
        fixture = self.fixture
        fixture.deliver(flags=DELETED)
        mailbox = fixture.open()
        fixture.mailboxes.calls.clear()
        self.assertEqual(list(fixture.get_result(mailbox.find_vanished_since(mailbox.version.modseq))), [])
        self.assertEqual(fixture.mailboxes.calls, [])
        since = mailbox.version.modseq
        fixture.get_result(MessageChanger(fixture.messages).expunge(mailbox, None, fixture.actor))
        self.assertEqual(list(fixture.get_result(mailbox.find_vanished_since(since))), [1])

    def test_reusing_the_name_of_a_renamed_mailbox_opens_a_new_empty_mailbox(self):
        fixture = self.fixture
        fixture.deliver(name="Sent")
        old = fixture.open("Sent")
        fixture.get_result(fixture.store.mailboxes.rename(fixture.account, "Sent", "Old"))
        fixture.get_result(fixture.store.mailboxes.create(fixture.account, NewMailbox("Sent")))
        new = fixture.open("Sent")
        self.assertNotEqual(new.row.id, old.row.id)
        self.assertEqual(list(new.version.uids), [])

    def test_change_notification_updates_the_cached_mailbox_and_calls_its_listeners(self):
        mailbox = self.fixture.open()
        heard = []
        cancel = mailbox.listen(lambda: heard.append(list(mailbox.version.uids)))
        self.fixture.deliver()
        self.assertEqual(heard, [[1]])
        cancel()
        self.fixture.deliver()
        self.assertEqual(heard, [[1]])

    def test_mail_delivered_while_a_mailbox_is_being_opened_is_not_missed(self):
        fixture = self.fixture
        fixture.mailboxes.holding.add("open")
        opening = start(fixture.mailbox_states.open(fixture.account, "INBOX", claim_recent=True))
        fixture.deliver()
        fixture.mailboxes.release()
        self.assertEqual(list(self.successResultOf(opening).version.uids), [1])

    def test_opening_a_mailbox_misses_no_mail_if_change_notifications_are_interrupted(self):
        fixture = self.fixture
        fixture.mailboxes.holding.add("open")
        opening = start(fixture.mailbox_states.open(fixture.account, "INBOX", claim_recent=True))
        fixture.store.feed.is_muted = True
        fixture.deliver()
        fixture.store.feed.is_muted = False
        fixture.store.feed.notify_lost()
        fixture.mailboxes.release()
        self.assertEqual(list(self.successResultOf(opening).version.uids), [1])

    def test_open_mailbox_is_treated_as_deleted_when_its_uidvalidity_changes(self):
        fixture = self.fixture
        idle, held = fixture.open(), fixture.open()
        idle.close()
        inbox = fixture.get_result(fixture.store.mailboxes.find(fixture.account, "INBOX")).id
        self.assertTrue(fixture.get_result(fixture.store.mailboxes.adopt_uid_numbering(inbox, 1_234_567, 40)))
        self.assertTrue(held.is_deleted)
        fixture.deliver(None)
        again = fixture.open()
        self.assertEqual((again.row.uid_validity, list(again.version.uids), again.is_deleted), (1_234_567, [40], False))
        held.close()
        fixture.deliver(None)
        self.assertEqual(list(again.version.uids), [40, 41])

    def test_sessions_are_notified_when_the_mailbox_that_they_have_open_is_deleted(self):
        fixture = self.fixture
        mailbox = fixture.open("Junk")
        heard = []
        mailbox.listen(lambda: heard.append(mailbox.is_deleted))
        fixture.get_result(fixture.store.mailboxes.delete(fixture.account, "Junk", fixture.actor))
        self.assertEqual(heard, [True])
        fixture.get_result(mailbox.refresh())
        self.assertTrue(mailbox.is_deleted)
        mailbox.close()
        self.failureResultOf(
            start(fixture.mailbox_states.open(fixture.account, "Junk", claim_recent=True)), NoSuchMailbox
        )

    def test_six_concurrent_checks_for_mailbox_changes_need_only_two_database_queries(self):
        fixture = self.fixture
        # Otherwise the change page would answer.
        fixture.store.feed.is_current = False
        mailbox = fixture.open()
        fixture.mailboxes.calls.clear()
        fixture.mailboxes.holding.add("read_changes")
        first = start(mailbox.refresh())
        later = [start(mailbox.refresh()) for _ in range(5)]
        self.assertEqual(fixture.mailboxes.calls.count("read_changes"), 1)
        fixture.mailboxes.release()
        self.successResultOf(first)
        for one in later:
            self.assertNoResult(one)
        fixture.mailboxes.release()
        for one in later:
            self.successResultOf(one)
        self.assertEqual(fixture.mailboxes.calls.count("read_changes"), 2)

    def test_cancelling_one_query_for_mailbox_changes_does_not_affect_concurrent_queries(self):
        fixture = self.fixture
        # Otherwise the change page would answer.
        fixture.store.feed.is_current = False
        mailbox = fixture.open()
        fixture.mailboxes.holding.add("read_changes")
        first, second = start(mailbox.refresh()), start(mailbox.refresh())
        third = start(mailbox.refresh())
        second.cancel()
        self.failureResultOf(second, CancelledError)
        fixture.mailboxes.release()
        fixture.mailboxes.release()
        self.successResultOf(first)
        self.successResultOf(third)

    def test_updating_a_cached_mailbox_fails_only_while_the_database_is_down(self):
        fixture = self.fixture
        mailbox = fixture.open()
        fixture.mailboxes.failing["read_changes"] = DatabaseUnavailable("away")
        self.failureResultOf(start(mailbox.refresh()), DatabaseUnavailable)
        fixture.get_result(mailbox.refresh())

    def test_open_mailbox_is_refreshed_after_an_interruption_of_the_change_feed(self):
        fixture = self.fixture
        mailbox = fixture.open()
        fixture.store.feed.is_muted = True
        fixture.deliver()
        self.assertEqual(list(mailbox.version.uids), [])
        fixture.store.feed.is_muted = False
        fixture.store.feed.notify_lost()
        self.assertEqual(list(mailbox.version.uids), [1])

    def test_mailbox_cache_keeps_a_limited_number_of_mailboxes_that_no_session_has_open(self):
        fixture = MailFixture(self, idle_messages_max=STATE_WEIGHT)
        for name in ("INBOX", "Sent"):
            fixture.open(name).close()
        self.assertEqual(fixture.store.feed.listener_count, 0)
        fixture.mailboxes.calls.clear()
        fixture.open("Sent")
        fixture.open("INBOX")
        self.assertEqual(fixture.mailboxes.calls, ["read_changes", "open"])

    def test_closing_a_mailbox_twice_does_not_affect_other_sessions(self):
        one, two = self.fixture.open(), self.fixture.open()
        one.close()
        one.close()
        self.fixture.deliver()
        self.assertEqual(list(two.version.uids), [1])

    def test_stopping_the_mailbox_cache_unsubscribes_from_change_notifications(self):
        self.fixture.open()
        self.fixture.get_result(self.fixture.mailbox_states.stop())
        self.assertEqual(self.fixture.store.feed.listener_count, 0)

    def test_session_sees_its_own_flag_change_without_another_query(self):
        fixture = self.fixture
        fixture.deliver(None, None)
        mailbox = fixture.open()
        # The feed's news comes later than the answer, as it does from PostgreSQL.
        fixture.store.feed.is_muted = True
        fixture.mailboxes.calls.clear()
        fixture.get_result(
            MessageChanger(fixture.messages).store(mailbox, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ("Work",))])
        )
        self.assertEqual(fixture.mailboxes.calls, [])
        self.assertEqual((list(mailbox.version.flags), mailbox.version.keywords), ([SEEN, 0], {1: ("Work",)}))

    def test_late_result_of_a_store_does_not_bring_a_removed_message_back(self):
        fixture = self.fixture
        fixture.deliver(None, None)
        mailbox, changer = fixture.open(), MessageChanger(fixture.messages)
        fixture.messages.holding.add("store_flags")
        storing = start(changer.store(mailbox, [FlagChange((2,), FlagChangeMode.ADD, SEEN, ())]))
        fixture.get_result(changer.move(mailbox, [2], fixture.id("Junk"), fixture.actor))
        fixture.messages.release()
        self.successResultOf(storing)
        self.assertEqual(list(mailbox.version.uids), [1])

    def test_late_result_of_an_append_does_not_bring_a_removed_message_back(self):
        fixture = self.fixture
        mailbox = fixture.open()
        (inserted,) = fixture.get_result(fixture.store.messages.insert([new_message(mailbox.row.id)]))
        fixture.get_result(MessageChanger(fixture.messages).move(mailbox, [1], fixture.id("Junk"), fixture.actor))
        came = PackedMessages(array("I", [inserted.uid]), array("B", [0]), array("Q", [inserted.modseq]), {})
        fixture.get_result(mailbox.absorb_inserted(attrs.evolve(inserted, same_modseq=came)))
        self.assertEqual(list(mailbox.version.uids), [])

    def test_former_name_does_not_open_a_renamed_mailbox_if_a_store_overtakes_the_reading(self):
        fixture = self.fixture
        for name, claim_recent in (("Junk", True), ("Sent", False)):
            fixture.deliver(name=name)
            mailbox = fixture.open(name)
            fixture.store.feed.is_muted = True
            fixture.get_result(fixture.store.mailboxes.rename(fixture.account, name, f"Old {name}"))
            fixture.mailboxes.holding.add("read_changes")
            opening = start(fixture.mailbox_states.open(fixture.account, name, claim_recent=claim_recent))
            fixture.mailboxes.holding.clear()
            change = FlagChange((1,), FlagChangeMode.ADD, SEEN, ())
            storing = start(MessageChanger(fixture.messages).store(mailbox, [change]))
            fixture.mailboxes.release()
            self.successResultOf(storing)
            self.failureResultOf(opening, NoSuchMailbox)

    def test_all_changes_of_one_call_are_applied_although_they_share_a_modseq(self):
        fixture = self.fixture
        fixture.deliver(None, None)
        mailbox = fixture.open()
        fixture.store.feed.is_muted = True
        changes = [FlagChange((uid,), FlagChangeMode.ADD, bit, ()) for uid, bit in ((1, SEEN), (2, SEEN), (1, DELETED))]
        fixture.get_result(MessageChanger(fixture.messages).store(mailbox, changes))
        self.assertEqual(list(mailbox.version.flags), [SEEN | DELETED, SEEN])

    def test_open_mailbox_forgets_only_unused_keywords_at_the_limit(self):
        self.patch(limits, "KEYWORDS_MAX", 2)
        fixture = self.fixture
        fixture.deliver(None, keywords=("Used",))
        fixture.deliver(None, keywords=("Old",))
        mailbox = fixture.open()
        for keywords in ((), ("New",)):
            change = FlagChange((2,), FlagChangeMode.REPLACE, 0, keywords)
            fixture.get_result(MessageChanger(fixture.messages).store(mailbox, [change]))
        self.assertEqual(mailbox.keywords, ("Used", "New"))

    def test_changing_a_flag_also_loads_missed_messages_into_the_cached_mailbox(self):
        fixture = self.fixture
        fixture.deliver(None, None)
        mailbox = fixture.open()
        fixture.store.feed.is_muted = True
        fixture.deliver()
        fixture.mailboxes.calls.clear()
        fixture.get_result(
            MessageChanger(fixture.messages).store(mailbox, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())])
        )
        self.assertEqual(fixture.mailboxes.calls, ["read_changes"])
        self.assertEqual((list(mailbox.version.uids), list(mailbox.version.flags)), ([1, 2, 3], [SEEN, 0, 0]))

    def test_session_needs_no_database_query_to_see_its_own_flag_change(self):
        fixture = self.fixture
        fixture.deliver(None, None)
        mailbox = fixture.open()
        fixture.mailboxes.calls.clear()
        fixture.get_result(
            MessageChanger(fixture.messages).store(mailbox, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())])
        )
        self.assertEqual((fixture.mailboxes.calls, list(mailbox.version.flags)), ([], [SEEN, 0]))

    def test_session_sees_a_message_that_arrives_during_a_flag_change(self):
        fixture = self.fixture
        fixture.deliver(None)
        mailbox = fixture.open()
        fixture.mailboxes.calls.clear()
        fixture.messages.holding.add("store_flags")
        storing = start(
            MessageChanger(fixture.messages).store(mailbox, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())])
        )
        fixture.deliver()
        self.assertEqual(fixture.mailboxes.calls, [])
        fixture.messages.release()
        self.successResultOf(storing)
        self.assertEqual((fixture.mailboxes.calls, list(mailbox.version.uids)), (["read_changes"], [1, 2]))

    def test_cached_mailbox_queries_the_database_again_if_a_change_arrives_during_a_query(self):
        fixture = self.fixture
        mailbox = fixture.open()
        fixture.mailboxes.calls.clear()
        fixture.mailboxes.holding.add("read_changes")
        fixture.deliver()
        fixture.deliver()
        fixture.mailboxes.release()
        self.assertEqual(list(mailbox.version.uids), [1])
        fixture.mailboxes.release()
        self.assertEqual((fixture.mailboxes.calls, list(mailbox.version.uids)), (["read_changes"] * 2, [1, 2]))

    def test_append_starts_no_second_query_while_the_changes_of_the_mailbox_are_being_read(self):
        fixture = self.fixture
        mailbox = fixture.open()
        fixture.mailboxes.calls.clear()
        fixture.mailboxes.holding.add("read_changes")
        (inserted,) = fixture.get_result(fixture.store.messages.insert([new_message(mailbox.row.id)]))
        reaching = start(mailbox.absorb_inserted(inserted))
        fixture.mailboxes.release()
        self.successResultOf(reaching)
        self.assertEqual((fixture.mailboxes.calls, list(mailbox.version.uids)), (["read_changes"], [1]))

    def test_imap_session_needs_no_database_query_to_see_a_message_that_it_appended(self):
        fixture = self.fixture
        mailbox = fixture.open()
        fixture.mailboxes.calls.clear()
        with mailbox.hold_for_write():
            (inserted,) = fixture.get_result(fixture.store.messages.insert([new_message(mailbox.row.id)]))
            came = PackedMessages(array("I", [inserted.uid]), array("B", [0]), array("Q", [inserted.modseq]), {})
            fixture.get_result(mailbox.absorb_inserted(attrs.evolve(inserted, same_modseq=came)))
        self.assertEqual((fixture.mailboxes.calls, list(mailbox.version.uids)), ([], [1]))

    def test_mailbox_changes_are_queried_only_once_if_an_append_races_with_a_delivery(self):
        fixture = self.fixture
        mailbox = fixture.open()
        with mailbox.hold_for_write():
            fixture.deliver()
            (inserted,) = fixture.get_result(fixture.store.messages.insert([new_message(mailbox.row.id)]))
            fixture.mailboxes.calls.clear()
            came = PackedMessages(array("I", [inserted.uid]), array("B", [0]), array("Q", [inserted.modseq]), {})
            fixture.get_result(mailbox.absorb_inserted(attrs.evolve(inserted, same_modseq=came)))
        self.assertEqual((fixture.mailboxes.calls, list(mailbox.version.uids)), (["read_changes"], [1, 2]))

    def test_mailbox_state_is_marked_as_deleted_if_the_mailbox_is_deleted_while_being_opened(self):
        fixture = self.fixture
        fixture.mailboxes.holding.add("open")
        opening = start(fixture.mailbox_states.open(fixture.account, "Junk", claim_recent=True))
        fixture.get_result(fixture.store.mailboxes.delete(fixture.account, "Junk", fixture.actor))
        fixture.mailboxes.release()
        self.assertTrue(self.successResultOf(opening).is_deleted)


class OwnSeenTests(unittest.SynchronousTestCase):
    """A reader with a private \\Seen flag has a separate state, whose changes do not affect the owner's."""

    def setUp(self):
        self.fixture = MailFixture(self)
        store = self.fixture.store
        sharing = MailboxSharing(store.grants, SharedMailboxesSection(seen_per_user=True))
        self.mailbox_states = MailboxStateCache(self.fixture.mailboxes, store.feed, sharing=sharing)
        self.bob = self.fixture.get_result(store.accounts.create("bob@example.org", "x", [NewMailbox("INBOX")]))
        self.fixture.deliver(None, None)
        inbox = self.fixture.id("INBOX")
        self.fixture.get_result(
            store.grants.change_rights(inbox, "bob@example.org", RightsEdit.REPLACE, ALL_RIGHTS, negative=False)
        )
        self.owners = self.opened(self.fixture.account, "INBOX")
        self.first, self.second = (self.opened(self.bob, "Other Users/alice/INBOX") for _ in range(2))
        self.fixture.mailboxes.calls.clear()

    def opened(self, account, name):
        return self.successResultOf(start(self.mailbox_states.open(account, name, claim_recent=False)))

    def add_flags(self, mailbox, flags=SEEN):
        changes = [FlagChange((1,), FlagChangeMode.ADD, flags, ())]
        return self.successResultOf(start(MessageChanger(self.fixture.messages).store(mailbox, changes)))

    def test_owner_and_reader_of_a_shared_mailbox_get_separate_cache_entries(self):
        self.assertIs(self.first.version, self.second.version)
        self.assertIsNot(self.first.version, self.owners.version)
        self.assertEqual((self.owners.reader, self.first.reader), (None, self.bob))

    def test_owner_of_a_shared_mailbox_is_not_notified_when_a_reader_sets_a_private_seen_flag(self):
        before, heard = self.owners.version, []
        self.owners.listen(lambda: heard.append("owner"))
        self.second.listen(lambda: heard.append("reader"))
        self.add_flags(self.first)
        self.assertEqual((self.fixture.mailboxes.calls, heard), ([], ["reader"]))
        self.assertIs(self.owners.version, before)
        self.assertEqual((self.second.version.flags[0], self.owners.version.flags[0]), (SEEN, 0))

    def test_owner_of_a_shared_mailbox_sees_when_another_user_sets_the_deleted_flag(self):
        self.add_flags(self.first, SEEN | DELETED)
        self.assertEqual(self.fixture.mailboxes.calls, ["read_changes"])
        self.assertEqual((self.first.version.flags[0], self.owners.version.flags[0]), (SEEN | DELETED, DELETED))

    def test_only_the_seen_flag_is_private_in_a_shared_mailbox(self):
        self.add_flags(self.first)
        self.add_flags(self.owners, DELETED)
        self.assertEqual(self.owners.version.flags[0], DELETED)
        self.assertEqual(self.first.version.flags[0], SEEN | DELETED)

    def test_two_users_of_a_mailbox_share_one_cached_version_if_seen_flags_are_not_private(self):
        mailbox_states = MailboxStateCache(
            self.fixture.mailboxes,
            self.fixture.store.feed,
            sharing=MailboxSharing(self.fixture.store.grants, SharedMailboxesSection()),
        )
        owners = self.successResultOf(start(mailbox_states.open(self.fixture.account, "INBOX", claim_recent=False)))
        readers = self.successResultOf(
            start(mailbox_states.open(self.bob, "Other Users/alice/INBOX", claim_recent=False))
        )
        self.assertIs(owners.version, readers.version)
        self.assertIsNone(readers.reader)

    def test_mailbox_cache_discards_both_personal_and_shared_mailboxes_when_it_stops(self):
        for one in (self.first, self.second, self.owners):
            one.close()
        self.successResultOf(start(self.mailbox_states.stop()))
        self.opened(self.bob, "Other Users/alice/INBOX")
        self.opened(self.fixture.account, "INBOX")
        self.assertEqual(self.fixture.mailboxes.calls, ["open", "open"])
