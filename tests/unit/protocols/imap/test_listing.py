"""LIST, LSUB and XLIST answered from names."""

from twisted.trial import unittest

from sora.protocols.imap import listing
from sora.protocols.imap.listing import (
    ListableName,
    ListAnswer,
    ListKind,
    ListMailboxesCommand,
    ListReturnOption,
    ListSelectionOption,
    answer_list,
    make_matcher,
)
from tests.cost.work import IS_BENCHMARK, limit_work

NAMES = [
    ListableName("INBOX", subscribed=True),
    ListableName("Sent", "\\Sent", subscribed=True),
    ListableName("a"),
    ListableName("a/b"),
    ListableName("a/b/c", subscribed=True),
    ListableName("lost/child"),
]
SUBSCRIBED = ("INBOX", "Sent", "a/b/c", "gone/away")


def list_names(*patterns: str, kind: ListKind = ListKind.LIST, **options: object) -> dict[str, ListAnswer]:
    command = ListMailboxesCommand(kind, "", patterns=patterns, **options)  # type: ignore[arg-type]
    return {listed.name: listed for listed in answer_list(command, NAMES, SUBSCRIBED)}


class PatternTests(unittest.SynchronousTestCase):
    def test_star_in_a_list_pattern_crosses_hierarchy_levels_and_percent_does_not(self) -> None:
        for pattern, name, expected in (
            ("*", "a/b", True),
            ("%", "a", True),
            ("%", "a/b", False),
            ("a/%", "a/b", True),
            ("a/%", "a/b/c", False),
            ("a*c", "a/b/c", True),
            ("a%c", "a/c", False),
            ("%/%", "a/b", True),
            ("a", "a/b", False),
            ("a*", "a", True),
            ("%*", "a/b", True),
            ("*%", "a/b", True),
            ("", "", True),
            ("a%%b", "axxb", True),
        ):
            self.assertEqual(make_matcher(pattern)(name), expected, (pattern, name))

    def test_imap_list_matches_inbox_case_insensitively(self) -> None:
        for pattern in ("inbox", "InBox", "in%", "*box", "i*", "%x"):
            self.assertTrue(make_matcher(pattern)("INBOX"), pattern)
        self.assertTrue(make_matcher("inbox/%")("INBOX/x"))
        self.assertFalse(make_matcher("inbox/X")("INBOX/x"))
        self.assertTrue(make_matcher("inbox*")("inboxes"))
        self.assertFalse(make_matcher("inbox*")("INBOXES"))
        self.assertFalse(make_matcher("sent")("SENT"))

    # Covers L5 of docs/develop/test-cases.md.
    def test_imap_list_is_fast_for_a_pattern_with_hundreds_of_wildcards(self) -> None:
        with limit_work(lines=60_000, seconds=1.0):
            for pattern in ("*%" * 512, "*a" * 512, "%a*" * 341, "*" * 1024):
                match = make_matcher(pattern)
                for _ in range(20 if IS_BENCHMARK else 1):
                    match("a" * 1000)


class ListingTests(unittest.SynchronousTestCase):
    def test_imap_list_returns_mailbox_attributes_such_as_haschildren_and_noselect(self) -> None:
        found = list_names("%")
        self.assertEqual(list(found), ["INBOX", "Sent", "a", "lost"])
        self.assertEqual(found["INBOX"].attributes, ("\\HasNoChildren",))
        self.assertEqual(found["Sent"].attributes, ("\\HasNoChildren", "\\Sent"))
        self.assertEqual(found["a"].attributes, ("\\HasChildren",))
        self.assertEqual(found["lost"], ListAnswer("lost", ("\\Noselect", "\\HasChildren"), is_match=False))

    def test_imap_list_with_an_empty_pattern_returns_the_hierarchy_root(self) -> None:
        self.assertEqual(list_names(""), {"": ListAnswer("", ("\\Noselect",), is_match=False)})

    def test_imap_list_prepends_the_reference_name_to_the_pattern(self) -> None:
        command = ListMailboxesCommand(ListKind.LIST, "a/", patterns=("%",))
        self.assertEqual([listed.name for listed in answer_list(command, NAMES, ())], ["a/b"])

    def test_imap_xlist_shows_the_special_attributes_of_the_inbox_and_the_sent_mailbox(self) -> None:
        found = list_names("*", kind=ListKind.XLIST)
        self.assertIn("\\Inbox", found["INBOX"].attributes)
        self.assertIn("\\Sent", found["Sent"].attributes)

    def test_lsub_shows_subscribed_mailboxes_even_if_they_do_not_exist(self) -> None:
        found = list_names("*", kind=ListKind.LSUB)
        self.assertEqual(list(found), ["INBOX", "Sent", "a/b/c", "gone/away"])
        self.assertFalse(found["gone/away"].is_match)

    def test_lsub_with_percent_wildcard_shows_the_parents_of_subscribed_mailboxes(self) -> None:
        found = list_names("%", kind=ListKind.LSUB)
        self.assertEqual(list(found), ["INBOX", "Sent", "a", "gone"])
        self.assertEqual(found["a"].attributes, ("\\Noselect", "\\HasChildren"))

    def test_imap_list_with_several_patterns_returns_each_mailbox_once(self) -> None:
        self.assertEqual(list(list_names("a*", "*b", "", extended=True)), ["a", "a/b", "a/b/c"])

    def test_imap_list_shows_a_subscribed_mailbox_even_if_it_does_not_exist(self) -> None:
        found = list_names("*", selection=frozenset((ListSelectionOption.SUBSCRIBED,)), extended=True)
        self.assertEqual(list(found), ["INBOX", "Sent", "a/b/c", "gone/away"])
        self.assertEqual(found["gone/away"].attributes, ("\\NonExistent", "\\HasNoChildren", "\\Subscribed"))

    def test_imap_list_with_recursivematch_returns_parent_mailboxes_with_childinfo(self) -> None:
        options = frozenset((ListSelectionOption.SUBSCRIBED, ListSelectionOption.RECURSIVEMATCH))
        found = list_names("%", selection=options, extended=True)
        self.assertEqual(list(found), ["INBOX", "Sent", "a", "gone"])
        self.assertEqual(found["a"].child_info, (b"SUBSCRIBED",))
        self.assertEqual(found["gone"].attributes, ("\\NonExistent", "\\HasNoChildren"))
        self.assertEqual(found["INBOX"].child_info, ())

    def test_imap_list_of_special_use_mailboxes_can_also_show_which_are_subscribed(self) -> None:
        found = list_names(
            "*",
            selection=frozenset((ListSelectionOption.SPECIAL_USE,)),
            returns=frozenset((ListReturnOption.SUBSCRIBED,)),
            extended=True,
        )
        self.assertEqual(found, {"Sent": ListAnswer("Sent", ("\\HasNoChildren", "\\Subscribed", "\\Sent"))})

    def test_imap_list_of_ten_thousand_mailboxes_is_fast(self) -> None:
        names = [ListableName(f"folder {n}/sub") for n in range(10_000)]
        with limit_work(lines=600_000, seconds=0.5):
            answer_list(listing.ListMailboxesCommand(ListKind.LIST, "", patterns=("%",)), names, ())
