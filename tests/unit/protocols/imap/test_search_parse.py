"""Tests of parsing the options of SEARCH, SORT, THREAD, ESEARCH and CANCELUPDATE."""

from twisted.trial import unittest

from sora.core.errors import CharsetUnknown, LimitReached
from sora.core.limits import IMAP_SORT_KEYS_MAX
from sora.core.mailbox.threads import ThreadAlgorithm
from sora.core.search.ordering import SortKey
from sora.protocols.imap import framer
from sora.protocols.imap import search_parse as sc
from sora.protocols.imap.fetch_parse import MessageNumberRange
from sora.protocols.imap.search_parse import SearchReturn, SearchSource
from sora.protocols.imap.tokens import ImapSyntaxError
from tests.unit.protocols.imap.command_parser import parse


def read(name: bytes, *parts: bytes) -> object:
    """Parse a command."""
    return parse(framer.ImapCommandLine(b"a", name, parts))


class ResultOptionTests(unittest.SynchronousTestCase):
    """Result options."""

    def test_imap_search_can_combine_a_partial_range_with_a_count_but_not_with_the_full_result(self) -> None:
        command = read(b"SEARCH", b"RETURN (COUNT PARTIAL 5:1 SAVE) ALL")
        assert isinstance(command, sc.SearchCommand)
        expected = sc.SearchReturnOptions(
            frozenset((SearchReturn.COUNT, SearchReturn.SAVE)), MessageNumberRange(1, 5, is_reversed=True)
        )
        self.assertEqual(command.returns, expected)
        for wrong in (
            b"PARTIAL 1:2 ALL",
            b"PARTIAL 1:2 PARTIAL 1:2",
            b"PARTIAL",
            b"PARTIAL 1",
            b"FROB",
            b"MIN" + b" MIN" * 20,
        ):
            with self.assertRaises((ImapSyntaxError, LimitReached)):
                read(b"SEARCH", b"RETURN (" + wrong + b") ALL")

    def test_imap_parser_defers_the_charset_error_if_a_search_asks_to_save_its_result(self) -> None:
        for name, rest in ((b"SEARCH", b"CHARSET X "), (b"SORT", b"(DATE) X "), (b"ESEARCH", b"CHARSET X ")):
            command = read(name, b"RETURN (SAVE) " + rest + b"SUBJECT ", b"\xff", b" ALL")
            assert isinstance(command, sc.SearchCommand | sc.SortCommand | sc.MultiSearchCommand)
            self.assertIsInstance(command.refusal, CharsetUnknown)
            with self.assertRaises(CharsetUnknown):
                read(name, rest + b"ALL")
        with self.assertRaises(ImapSyntaxError):
            read(b"SEARCH", b"RETURN (SAVE) FROB")

    def test_imap_search_and_sort_refuse_relevancy_without_a_fuzzy_search_key(self) -> None:
        for name, rest in ((b"SEARCH", b"RETURN (RELEVANCY) ALL"), (b"SORT", b"(RELEVANCY) UTF-8 ALL")):
            with self.assertRaises(ImapSyntaxError):
                read(name, rest)
        read(b"SORT", b"(RELEVANCY) UTF-8 FUZZY SUBJECT x")


class SortAndThreadTests(unittest.SynchronousTestCase):
    """SORT and THREAD."""

    def test_sort_keys_are_parsed_with_and_without_the_reverse_modifier(self) -> None:
        command = read(b"UID SORT", b"(reverse DATE Subject REVERSE displayfrom) utf-8 UNSEEN")
        assert isinstance(command, sc.SortCommand)
        keys = ((SortKey.DATE, True), (SortKey.SUBJECT, False), (SortKey.DISPLAYFROM, True))
        self.assertEqual((command.keys, command.by_uid, command.returns), (keys, True, None))

    # Covers L4 of docs/develop/test-cases.md.
    def test_imap_sort_with_too_many_sort_keys_is_refused(self) -> None:
        keys = b" ".join([b"DATE"] * IMAP_SORT_KEYS_MAX)
        read(b"SORT", b"(" + keys + b") UTF-8 ALL")
        with self.assertRaises(LimitReached):
            read(b"SORT", b"(" + keys + b" DATE) UTF-8 ALL")

    def test_algorithm_argument_of_imap_thread_is_parsed(self) -> None:
        command = read(b"THREAD", b"references US-ASCII ALL")
        assert isinstance(command, sc.ThreadCommand)
        self.assertEqual((command.algorithm, command.by_uid), (ThreadAlgorithm.REFERENCES, False))


class MultiSearchTests(unittest.SynchronousTestCase):
    """ESEARCH and CANCELUPDATE."""

    def test_imap_parser_reads_which_mailboxes_an_esearch_command_names(self) -> None:
        command = read(b"ESEARCH", b'IN (inboxes subtree ("a" b/c) mailboxes d) ALL')
        assert isinstance(command, sc.MultiSearchCommand)
        self.assertEqual(
            command.sources,
            ((SearchSource.INBOXES, ()), (SearchSource.SUBTREE, ("a", "b/c")), (SearchSource.MAILBOXES, ("d",))),
        )
        self.assertEqual(command.returns, sc.RETURN_ALL)
        command = read(b"ESEARCH", b"RETURN (MIN) ALL")
        assert isinstance(command, sc.MultiSearchCommand)
        self.assertEqual(command.sources, ((SearchSource.SELECTED, ()),))

    # Covers L4 of docs/develop/test-cases.md.
    def test_number_of_mailboxes_in_an_esearch_command_is_limited(self) -> None:
        with self.assertRaises(LimitReached):
            read(b"ESEARCH", b"IN (mailboxes (" + b" ".join([b"a"] * 1_001) + b")) ALL")

    def test_imap_cancelupdate_refuses_unquoted_tags_and_more_than_1000_tags(self) -> None:
        self.assertEqual(read(b"CANCELUPDATE", b'"a" "b"'), sc.CancelUpdateCommand((b"a", b"b")))
        for wrong in (b"", b"a", b'"a"b'):
            with self.assertRaises(ImapSyntaxError):
                read(b"CANCELUPDATE", wrong)
        with self.assertRaises(LimitReached):
            read(b"CANCELUPDATE", b" ".join([b'"a"'] * 1_001))
