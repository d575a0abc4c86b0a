"""Session views: numbers, sets, and what is announced when."""

from array import array

from twisted.trial import unittest

from sora.core.mailbox import alignment
from sora.core.mailbox.flags import FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.uidset import STAR, UidSet
from sora.core.mailbox.version import HISTORY_MAX, HISTORY_UIDS_MAX, MailboxVersion, find_adjacent, find_positions
from sora.core.mailbox.view import ExpungePolicy, OwnStoreChange, SessionView
from sora.servers.imap.fetch_items import format_message_flags


def version(*uids: int, modseq: int = 10) -> MailboxVersion:
    return MailboxVersion(
        modseq,
        uids=array("I", uids),
        flags=array("B", bytes(len(uids))),
        modseqs=array("Q", [1] * len(uids)),
        keywords={},
    )


def apply_changes(before: MailboxVersion, flags=None, *, vanished=(), modseq=None, keywords=None) -> MailboxVersion:
    flags = flags or {}
    modseq = modseq or before.modseq + 1
    return before.apply(
        modseq,
        uids=list(flags),
        flags=list(flags.values()),
        modseqs=[modseq] * len(flags),
        keywords=keywords or {},
        vanished=vanished,
    )


class AdjacentUidTests(unittest.SynchronousTestCase):
    def test_uid_lookup_returns_a_single_range_of_positions_for_consecutive_messages(self):
        uids = array("I", range(10, 400, 3))
        for wanted in (uids[5:60], list(uids[5:60])):
            self.assertEqual(find_adjacent(uids, wanted), range(5, 60))
        for wanted in (uids[5:8], uids[5:60:2], uids[60:5:-1], array("I", range(500, 560)), uids[100:] + uids[:1]):
            self.assertIsNone(find_adjacent(uids, wanted))
        self.assertEqual(list(find_positions(uids, [*uids[50:80], 11, 500])), [*range(50, 80), -1, -1])


class SetBackTests(unittest.SynchronousTestCase):
    def test_returning_message_ends_the_session_and_shifts_no_number(self):
        for back in (version(1, 2, 3), version(1, 2)):
            before = version(1, 3)
            view = SessionView(before, recent_from=9)
            after = before.replace(20, uids=back.uids, flags=back.flags, modseqs=back.modseqs, keywords={})
            self.assertTrue(view.update(after, ExpungePolicy.ALLOWED).must_end)
            self.assertEqual(view.uid_at(2), 3)

    def test_flags_are_found_by_uid_after_a_message_has_returned(self):
        before, back = version(1, 3), apply_changes(version(1, 2, 3), {3: SEEN})
        view = SessionView(before, recent_from=9)
        view.take_flags(before.replace(20, uids=back.uids, flags=back.flags, modseqs=back.modseqs, keywords={}))
        self.assertEqual((view.flags(1), view.flags(3)), (0, SEEN))


class SearchColumnTests(unittest.SynchronousTestCase):
    def test_first_search_after_scattered_expunges_builds_no_table_of_all_messages(self):
        self.patch(alignment, "_look_up_places", lambda *_: self.fail("the table was built"))
        before = apply_changes(version(*range(1, 1001)), {2: FLAGGED})
        view = SessionView(before, recent_from=2000)
        messages = view.make_columns(apply_changes(before, {3: SEEN, 1001: SEEN}, vanished=range(2, 1000, 2)))
        self.assertEqual((messages.uids, list(messages.flags)), (before.uids, [0, FLAGGED, SEEN, *[0] * 997]))


class MessageNumberTests(unittest.SynchronousTestCase):
    def resolved(self, view, *ranges, by_uid=True):
        return [uid for _, uid in view.select_messages(UidSet(ranges), by_uid=by_uid)]

    # Covers V8 of docs/develop/test-cases.md.
    def test_star_in_a_uid_set_resolves_correctly_at_the_maximum_uid(self):
        top = 2**32 - 1
        view = SessionView(version(5, 9, top), recent_from=1)
        self.assertEqual(self.resolved(view, (1, STAR)), [5, 9, top])
        self.assertEqual(self.resolved(view, (top, STAR)), [top])
        self.assertEqual(self.resolved(view, (STAR, 1)), [5, 9, top])
        self.assertEqual(self.resolved(view, (STAR, STAR)), [top])

    # Covers V8 of docs/develop/test-cases.md.
    def test_uid_range_that_ends_in_an_asterisk_always_includes_the_last_message(self):
        view = SessionView(version(5, 9), recent_from=1)
        self.assertEqual(self.resolved(view, (2**32 - 1, STAR)), [9])
        self.assertEqual(self.resolved(view, (7, STAR), by_uid=False), [9])

    def test_empty_mailbox_has_no_sequence_numbers(self):
        view = SessionView(version(), recent_from=1)
        self.assertEqual((view.find_numbers([]), view.select_announced([]), view.select_announced([4])), ([], [], []))

    def test_uids_map_to_the_right_sequence_numbers_in_small_and_large_sets(self):
        uids = [uid * 3 for uid in range(1, 101)]
        view = SessionView(version(*uids), recent_from=1)
        for chosen in (uids[::50], uids[1::2], uids, []):
            self.assertEqual(view.find_numbers(chosen), [uid // 3 for uid in chosen])
            self.assertEqual(view.select_announced([*chosen, 4, 301]), chosen)
            self.assertEqual(view.select_announced([1, *chosen]), chosen)

    def test_star_in_a_uid_set_means_the_highest_uid_that_the_client_has_been_told_of(self):
        first = version(5, 9)
        view = SessionView(first, recent_from=1)
        apply_changes(first, {12: 0})
        self.assertEqual(self.resolved(view, (STAR, STAR)), [9])

    def test_star_in_a_sequence_set_selects_no_message_in_an_empty_mailbox(self):
        view = SessionView(version(), recent_from=1)
        self.assertEqual(self.resolved(view, (1, STAR)), [])
        self.assertEqual(self.resolved(view, (1, STAR), by_uid=False), [])
        self.assertEqual((view.count, view.recent, view.last_uid, view.find_first_unseen()), (0, 0, 0, None))

    def test_overlapping_sequence_ranges_select_each_message_once_in_ascending_order(self):
        view = SessionView(version(5, 9, 11), recent_from=1)
        self.assertEqual(list(view.select_messages(UidSet(((2, 3), (1, 2))), by_uid=False)), [(1, 5), (2, 9), (3, 11)])

    def test_lookup_of_a_uid_unknown_to_the_session_raises_key_error(self):
        view = SessionView(version(5), recent_from=1)
        self.assertRaises(KeyError, view.find_number, 6)
        self.assertRaises(KeyError, view.flags, 6)
        self.assertRaises(KeyError, view.uid_at, 0)
        self.assertRaises(KeyError, view.uid_at, 2)


class ViewUpdateTests(unittest.SynchronousTestCase):
    # Covers V2 of docs/develop/test-cases.md.
    def test_expunge_response_is_deferred_until_a_command_allows_it(self):
        first = version(1, 2, 3)
        view = SessionView(first, recent_from=9)
        second = apply_changes(apply_changes(first, {2: FLAGGED}, keywords={2: ("work",)}), vanished=[2])
        self.assertEqual(view.update(second, ExpungePolicy.FORBIDDEN).expunged, [])
        self.assertEqual((view.count, view.find_number(3), view.flags(2)), (3, 3, 0))
        self.assertFalse(view.update(second, ExpungePolicy.FORBIDDEN))
        news = view.update(second, ExpungePolicy.ALLOWED)
        self.assertEqual((news.expunged, news.exists, view.find_number(3)), ([2], None, 2))
        self.assertRaises(KeyError, view.flags, 2)

    # Covers V2 of docs/develop/test-cases.md.
    def test_expunged_messages_keep_their_sequence_numbers_until_the_client_is_told(self):
        first = version(1, 2, 3)
        view = SessionView(first, recent_from=4)
        gone = apply_changes(first, vanished=[1, 2])
        view.update(gone, ExpungePolicy.FORBIDDEN)
        news = view.update(apply_changes(gone, {4: 0}), ExpungePolicy.FORBIDDEN)
        self.assertEqual((news.exists, news.recent, view.find_number(4)), (4, 1, 4))
        news = view.update(apply_changes(apply_changes(gone, {4: 0}), {3: SEEN}), ExpungePolicy.ALLOWED)
        self.assertEqual((news.expunged, news.exists, news.changed), ([2, 1], None, [(1, 3)]))
        self.assertEqual(list(view.uids), [3, 4])

    # Covers V3 of docs/develop/test-cases.md.
    def test_message_added_and_expunged_between_commands_is_not_reported(self):
        first = version(1)
        view = SessionView(first, recent_from=1)
        last = apply_changes(apply_changes(apply_changes(first, {2: 0}), {2: SEEN}), vanished=[2])
        self.assertFalse(view.update(last, ExpungePolicy.ALLOWED))
        self.assertEqual(list(view.uids), [1])

    # Covers V3 of docs/develop/test-cases.md.
    def test_session_is_not_told_about_the_expunge_of_a_message_that_it_never_saw(self):
        first = version()
        view = SessionView(first, recent_from=1)
        self.assertFalse(view.update(apply_changes(first, vanished=[7]), ExpungePolicy.ALLOWED))
        self.assertEqual(view.count, 0)

    def test_expunged_sequence_numbers_are_reported_highest_first(self):
        first = version(1, 2, 3, 4)
        view = SessionView(first, recent_from=9)
        news = view.update(apply_changes(first, vanished=[1, 3, 4]), ExpungePolicy.ALLOWED)
        self.assertEqual(news.expunged, [4, 3, 1])

    def test_mailbox_change_is_reported_to_a_session_only_once(self):
        first = version(1)
        view = SessionView(first, recent_from=2)
        second = apply_changes(first, {1: SEEN, 2: 0})
        self.assertTrue(view.update(second, ExpungePolicy.ALLOWED))
        self.assertFalse(view.update(second, ExpungePolicy.ALLOWED))

    def test_up_to_date_sessions_on_one_mailbox_share_one_uid_array_in_memory(self):
        first = version(1, 2)
        views = [SessionView(first, recent_from=1) for _ in range(3)]
        second = apply_changes(first, {3: 0}, vanished=[1])
        for view in views:
            view.update(second, ExpungePolicy.ALLOWED)
            self.assertIs(view.uids, second.uids)

    def test_imap_session_that_lags_far_behind_still_gets_all_updates(self):
        first = version(*range(1, 11))
        view, close = SessionView(first, recent_from=99), SessionView(first, recent_from=99)
        last = apply_changes(first, {3: FLAGGED}, vanished=[5])
        close.update(last, ExpungePolicy.ALLOWED)
        for _ in range(HISTORY_MAX + 1):
            last = apply_changes(last, {4: last.flags[last.index(4)] ^ SEEN})
        news = view.update(last, ExpungePolicy.ALLOWED)
        self.assertEqual((news.expunged, news.changed), ([5], [(3, 3), (4, 4)]))

    def test_imap_session_gets_every_flag_update_if_very_many_messages_change_at_once(self):
        first = version(*range(1, HISTORY_UIDS_MAX + 3))
        view = SessionView(first, recent_from=10**6)
        second = apply_changes(first, dict.fromkeys(range(1, HISTORY_UIDS_MAX + 2), SEEN))
        self.assertEqual(len(view.update(second, ExpungePolicy.ALLOWED).changed), HISTORY_UIDS_MAX + 1)

    def test_cached_mailbox_ignores_a_change_with_an_old_modseq(self):
        first = version(1, 2)
        self.assertIs(first.apply(10, uids=[1], flags=[0], modseqs=[1], keywords={}), first)

    def test_cached_mailbox_refuses_a_new_message_with_an_out_of_order_uid(self):
        self.assertRaises(ValueError, apply_changes, version(1, 5), {3: 0})


class LargeMailboxTests(unittest.SynchronousTestCase):
    def test_session_view_reports_every_change_when_thousands_of_messages_change_at_once(self):
        first = version(*range(1, HISTORY_UIDS_MAX + 3))
        view = SessionView(first, recent_from=10**6)
        second = apply_changes(first, dict.fromkeys(range(1, HISTORY_UIDS_MAX + 2), SEEN), vanished=range(5, 15_000, 7))
        news = view.update(second, ExpungePolicy.ALLOWED)
        left = [uid for uid in range(1, HISTORY_UIDS_MAX + 2) if uid < 5 or uid >= 15_000 or (uid - 5) % 7]
        self.assertEqual(list(news.vanished), list(range(5, 15_000, 7)))
        self.assertEqual(list(news.changed), list(enumerate(left, 1)))
        self.assertEqual(list(news.changed[10_000:10_002]), list(enumerate(left, 1))[10_000:10_002])


class OwnStoreTests(unittest.SynchronousTestCase):
    def setUp(self):
        self.first = version(1, 2, 3)
        self.view = SessionView(self.first, recent_from=99)

    def stored(self, after, *, silent):
        uids = [1, 2]
        modseqs = [after.modseqs[after.index(uid)] for uid in uids]
        own = OwnStoreChange(uids, modseqs, FlagChangeMode.ADD, SEEN)
        return self.view.record_store(own, version=after, silent=silent)

    def test_session_is_told_only_once_about_its_own_flag_change(self):
        after = apply_changes(self.first, {1: SEEN, 2: SEEN})
        self.assertEqual(self.stored(after, silent=False), [(1, 1), (2, 2)])
        self.assertEqual(format_message_flags(self.view, 1), b"\\Seen")
        self.assertFalse(self.view.update(after, ExpungePolicy.FORBIDDEN))

    def test_imap_store_with_silent_sends_no_fetch_response(self):
        after = apply_changes(self.first, {1: SEEN, 2: SEEN})
        self.assertEqual(self.stored(after, silent=True), [])
        self.assertFalse(self.view.update(after, ExpungePolicy.FORBIDDEN))

    def test_silent_imap_store_command_still_reports_another_sessions_earlier_flag_change(self):
        after = apply_changes(apply_changes(self.first, {2: FLAGGED}), {1: SEEN, 2: SEEN | FLAGGED})
        self.assertEqual(self.stored(after, silent=True), [(2, 2)])
        self.assertFalse(self.view.update(after, ExpungePolicy.FORBIDDEN))

    def test_silent_imap_store_still_reports_flags_that_another_session_changed(self):
        after = apply_changes(self.first, {1: SEEN, 2: SEEN | FLAGGED}, modseq=12)
        self.assertEqual(self.stored(after, silent=True), [(2, 2)])

    def test_imap_session_is_not_told_twice_about_flags_that_it_changed_itself(self):
        for steps, told in (
            ([{1: SEEN}], []),
            ([{2: FLAGGED}, {1: SEEN}], [(2, 2)]),
            ([{1: SEEN, 2: FLAGGED}], [(2, 2)]),
            ([{2: FLAGGED}], [(2, 2)]),
        ):
            for silent in (False, True):
                after = first = version(1, 2, 3)
                for step in steps:
                    after = apply_changes(after, step)
                view = SessionView(first, recent_from=99)
                own = OwnStoreChange([1], [after.modseqs[0]], FlagChangeMode.ADD, after.flags[0])
                self.assertEqual(view.record_store(own, version=after, silent=silent), [] if silent else [(1, 1)])
                self.assertEqual(view.is_up_to_date(after), not told)
                self.assertEqual(list(view.update(after, ExpungePolicy.FORBIDDEN).changed), told)

    def test_imap_store_with_silent_still_reports_a_flag_that_another_session_has_set(self):
        first = version(*range(1, 41))
        for others, told in (({}, []), ({7: SEEN | FLAGGED}, [(7, 7)])):
            view = SessionView(first, recent_from=99)
            before = apply_changes(first, others) if others else first
            after = apply_changes(before, dict.fromkeys(range(1, 31), SEEN) | others)
            own = OwnStoreChange(range(1, 31), [after.modseq] * 30, FlagChangeMode.ADD, SEEN)
            self.assertEqual(view.record_store(own, version=after, silent=True), told)
            self.assertFalse(view.update(after, ExpungePolicy.FORBIDDEN))

    def test_keywords_are_compared_without_regard_to_case(self):
        own = OwnStoreChange([1], [9], FlagChangeMode.REPLACE, 0, ("Work",))
        self.assertEqual(own.apply_to_flags(SEEN, 8, ("other",)), (0, frozenset({"work"})))
        removed = OwnStoreChange([1], [9], FlagChangeMode.REMOVE, SEEN, ("WORK",))
        self.assertEqual(removed.apply_to_flags(SEEN | FLAGGED, 8, ("Work", "b")), (FLAGGED, frozenset({"b"})))

    def test_imap_store_command_reports_every_changed_message_even_if_the_uids_have_gaps(self):
        before = version(*range(1, 61))
        for uids in (range(11, 41), range(11, 41, 2)):
            view = SessionView(before, recent_from=1)
            after = apply_changes(before, dict.fromkeys(uids, FLAGGED))
            self.assertEqual([uid for uid in before.uids if after.flags[uid - 1]], list(uids))
            self.assertEqual([uid for uid in before.uids if after.modseqs[uid - 1] == after.modseq], list(uids))
            own = OwnStoreChange(array("I", uids), array("Q", [after.modseq] * len(uids)), FlagChangeMode.ADD, FLAGGED)
            self.assertEqual(list(view.record_store(own, version=after, silent=False)), [(uid, uid) for uid in uids])
            # The client is notified of later changes by other sessions.
            later = apply_changes(after, dict.fromkeys(range(20, 40), SEEN))
            self.assertEqual([uid for _, uid in view.update(later, ExpungePolicy.ALLOWED).changed], list(range(20, 40)))

    def test_session_is_not_notified_twice_of_its_own_flag_changes(self):
        first, uids = version(*range(1, 41)), range(1, 31)
        for others, told in (({}, []), ({35: FLAGGED}, [(35, 35)])):
            for silent in (False, True):
                view = SessionView(first, recent_from=99)
                after = apply_changes(first, dict.fromkeys(uids, SEEN) | others)
                own = OwnStoreChange(uids, [after.modseq] * 30, FlagChangeMode.ADD, SEEN)
                self.assertEqual(len(view.record_store(own, version=after, silent=silent)), 0 if silent else 30)
                self.assertEqual(view.is_up_to_date(after), not told)
                self.assertEqual(list(view.update(after, ExpungePolicy.FORBIDDEN).changed), told)

    def test_session_still_sees_later_flag_changes_by_others_after_a_silent_imap_store(self):
        after = apply_changes(self.first, {1: SEEN, 2: SEEN})
        self.stored(after, silent=True)
        later = apply_changes(after, {2: 0, 3: FLAGGED})
        self.assertEqual(self.view.update(later, ExpungePolicy.FORBIDDEN).changed, [(2, 2), (3, 3)])

    def test_recent_flag_is_per_session(self):
        view = SessionView(self.first, recent_from=3)
        self.assertEqual(
            (format_message_flags(view, 2), format_message_flags(view, 3), view.recent), (b"", b"\\Recent", 1)
        )
        self.assertEqual(format_message_flags(self.view, 3), b"")
