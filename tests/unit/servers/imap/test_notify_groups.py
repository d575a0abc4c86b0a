"""Tests of which NOTIFY events apply to which mailbox (RFC 5465 6)."""

import sys
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.imap.notify_parse import NotifyEvent, NotifyEventGroup, NotifyMailboxes
from sora.servers.imap.notify_changes import NotifyGroups

NEW, NAMES, FLAGS = NotifyEvent.MESSAGE_NEW, NotifyEvent.MAILBOX_NAME, NotifyEvent.FLAG_CHANGE


def groups(*wanted: tuple[NotifyMailboxes, set[NotifyEvent], tuple[str, ...]]) -> NotifyGroups:
    """Make the groups of a client whose personal namespace is everything outside `Shared`."""
    made = [NotifyEventGroup(which, frozenset(events), names) for which, events, names in wanted]
    return NotifyGroups(made, lambda name: name.startswith("Shared/"))


class GroupsTests(SynchronousTestCase):
    def test_imap_notify_merges_the_events_of_all_filters_that_match_a_mailbox(self) -> None:
        asked = groups(
            (NotifyMailboxes.SELECTED, {FLAGS}, ()),
            (NotifyMailboxes.PERSONAL, {NEW}, ()),
            (NotifyMailboxes.SUBSCRIBED, {NAMES}, ()),
            (NotifyMailboxes.MAILBOXES, {FLAGS}, ("Work", "Shared/Sales")),
        )
        self.assertEqual(asked.find_events("INBOX", subscribed=False), {NEW})
        self.assertEqual(asked.find_events("INBOX", subscribed=True), {NEW, NAMES})
        self.assertEqual(asked.find_events("Work", subscribed=False), {NEW, FLAGS})
        self.assertEqual(asked.find_events("Work/Old", subscribed=False), {NEW})
        self.assertEqual(asked.find_events("Shared/Sales", subscribed=True), {NAMES, FLAGS})
        self.assertEqual(asked.find_events("Shared/Other", subscribed=False), frozenset())
        self.assertEqual(asked.other_events, {NEW, NAMES, FLAGS})

    def test_imap_notify_subtree_matches_the_mailbox_and_its_descendants(self) -> None:
        asked = groups(
            (NotifyMailboxes.SUBTREE, {NEW}, ("Work", "a/b")), (NotifyMailboxes.SUBTREE, {NAMES}, ("Work/Old",))
        )
        found = {
            name: asked.find_events(name, subscribed=False)
            for name in ("Work", "Work/Old", "Work/Old/2020/x", "Workshop", "a", "a/b", "a/b/c", "a/bc")
        }
        self.assertEqual(
            [name for name in found if NEW in found[name]],
            [
                "Work",
                "Work/Old",
                "Work/Old/2020/x",
                "a/b",
                "a/b/c",
            ],
        )
        self.assertEqual([name for name in found if NAMES in found[name]], ["Work/Old", "Work/Old/2020/x"])

    def test_imap_notify_command_with_empty_event_lists_watches_no_mailbox(self) -> None:
        asked = groups((NotifyMailboxes.SELECTED, set(), ()), (NotifyMailboxes.PERSONAL, set(), ()))
        self.assertIsNone(asked.selected)
        self.assertFalse(asked.other_events)
        self.assertEqual(asked.find_events("INBOX", subscribed=True), frozenset())

    # Covers L5 of docs/develop/test-cases.md.
    def test_imap_notify_stays_fast_when_the_client_watches_1000_mailbox_names(self) -> None:
        names = tuple(f"tree{number}" for number in range(1_000))
        asked = groups(
            *[(NotifyMailboxes.SUBTREE, {NEW}, names)] * 16, *[(NotifyMailboxes.MAILBOXES, {NEW}, names)] * 16
        )
        calls = 0

        def count(frame: Any, event: str, argument: Any) -> None:
            nonlocal calls
            calls += event in ("call", "c_call")

        sys.setprofile(count)
        try:
            asked.find_events("some/where/else", subscribed=True)
        finally:
            sys.setprofile(None)
        self.assertLess(calls, 20)
