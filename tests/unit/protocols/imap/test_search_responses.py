"""Tests of formatting search results."""

from twisted.trial import unittest

from sora.protocols.imap import search_parse as r
from sora.protocols.imap.fetch_parse import MessageNumberRange


class SearchResponseTests(unittest.SynchronousTestCase):
    """SEARCH, SORT and ESEARCH."""

    def test_search_and_sort_responses_include_the_modseq_only_if_there_are_matches(self) -> None:
        self.assertEqual(r.format_search(b"SEARCH", r.join_numbers(())), b"* SEARCH\r\n")
        self.assertEqual(r.format_search(b"SEARCH", r.join_numbers(()), modseq=4), b"* SEARCH\r\n")
        self.assertEqual(r.format_search(b"SEARCH", r.join_numbers((2, 3))), b"* SEARCH 2 3\r\n")
        self.assertEqual(r.format_search(b"SORT", r.join_numbers((3, 2)), modseq=9), b"* SORT 3 2 (MODSEQ 9)\r\n")

    def test_esearch_response_is_formatted_with_every_kind_of_result_such_as_count(self) -> None:
        everything = r.SearchResults(minimum=1, maximum=2, count=2, everything=(1, 2), modseq=5, scores=(100, 20))
        self.assertEqual(
            r.esearch(b"a", everything, by_uid=True),
            b'* ESEARCH (TAG "a") UID MIN 1 MAX 2 COUNT 2 ALL 1:2 MODSEQ 5 RELEVANCY (100 20)\r\n',
        )
        self.assertEqual(r.esearch(b"a", r.SearchResults(everything=()), by_uid=False), b'* ESEARCH (TAG "a")\r\n')

    def test_esearch_response_uses_ranges_without_changing_the_sort_order(self) -> None:
        line = r.esearch(b"a", r.SearchResults(everything=(5, 4, 1, 2, 3)), by_uid=True)
        self.assertEqual(line, b'* ESEARCH (TAG "a") UID ALL 5,4,1:3\r\n')

    def test_esearch_response_shows_the_requested_partial_range_and_its_matches(self) -> None:
        for asked, found, expected in (
            (MessageNumberRange(1, 5), (1, 2), b"PARTIAL (1:5 1:2)"),
            (MessageNumberRange(1, 100, from_end=True), (), b"PARTIAL (-1:-100 NIL)"),
        ):
            line = r.esearch(b"a", r.SearchResults(partial=(asked, found)), by_uid=False)
            self.assertEqual(line, b'* ESEARCH (TAG "a") %b\r\n' % expected)

    def test_esearch_response_for_an_unselected_mailbox_has_its_name_and_uidvalidity(self) -> None:
        line = r.esearch(b"a", r.SearchResults(count=1), by_uid=True, other_mailbox=r.OtherMailboxResult("Entwürfe", 7))
        self.assertEqual(line, b'* ESEARCH (TAG "a" MAILBOX "Entw&APw-rfe" UIDVALIDITY 7) UID COUNT 1\r\n')
        line = r.esearch(
            b"a", r.SearchResults(count=1), by_uid=True, other_mailbox=r.OtherMailboxResult("Entwürfe", 7, utf8=True)
        )
        self.assertIn('MAILBOX "Entwürfe"'.encode(), line)

    def test_imap_formats_a_live_search_update_as_an_esearch_response_with_addto(self) -> None:
        self.assertEqual(
            r.format_context_update(b'B"1', b"ADDTO", [(0, (4, 5)), (3, (9,))], by_uid=True),
            b'* ESEARCH (TAG "B\\"1") UID ADDTO (0 4:5 3 9)\r\n',
        )
        self.assertEqual(r.noupdate_code(b"B"), b'NOUPDATE "B"')
