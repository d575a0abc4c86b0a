"""Tests of QRESYNC: VANISHED ranges and sequence match data, compared with plain sets."""

from array import array

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from twisted.trial import unittest

from sora.core import limits
from sora.core.errors import LimitReached
from sora.core.mailbox.uidset import UidSet, find_runs
from sora.protocols.imap.framer import ImapCommandLine
from sora.protocols.imap.select_parse import ResyncParameter, SequenceMatch, find_vanished
from sora.protocols.imap.tokens import ImapSyntaxError
from tests.unit.protocols.imap.command_parser import parse

UIDS = st.sets(st.integers(1, 40))
RANGES = st.lists(st.tuples(st.integers(1, 45), st.integers(1, 45)), min_size=1, max_size=5)


def expanded(ranges):
    return {uid for low, high in ranges for uid in range(low, high + 1)}


class VanishedTests(unittest.SynchronousTestCase):
    # Covers V6 of docs/develop/test-cases.md.
    @settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
    @given(UIDS, UIDS, RANGES, st.integers(0, 20))
    def test_imap_vanished_response_lists_exactly_the_expunged_uids_that_the_client_knows(
        self, there, left, ranges, above
    ):
        there, left = sorted(there), sorted(left)
        known = UidSet(tuple(ranges)).resolve(0)
        uid_next = max([*there, *left], default=0) + 1
        asked = {uid for uid in expanded(known) if uid > above}
        told = find_vanished(known, uids=array("I", there), uid_next=uid_next, departed=left, above=above)
        self.assertEqual(expanded(told), asked & set(left) - set(there))
        told = find_vanished(known, uids=array("I", there), uid_next=uid_next, departed=None, above=above)
        self.assertEqual(expanded(told), {uid for uid in asked - set(there) if uid < uid_next})
        self.assertEqual(told, sorted(told))

    def test_qresync_does_not_report_a_newly_arrived_message_as_vanished(self):
        for departed in (None, [2]):
            told = find_vanished(
                [(1, 9)], uids=array("I", [1, 3]), fresh=array("I", [1, 4]), uid_next=5, departed=departed
            )
            self.assertEqual(told, [(2, 2)])

    def test_qresync_handles_the_full_32_bit_uid_range_without_enumerating_it(self):
        told = find_vanished([(1, 2**32 - 1)], uids=array("I", [7]), uid_next=2**32, departed=None)
        self.assertEqual(told, [(1, 6), (8, 2**32 - 1)])

    @settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
    @given(st.sets(st.integers(0, 50)))
    def test_uids_compressed_into_ranges_expand_to_the_original_uids(self, numbers):
        self.assertEqual(sorted(expanded(find_runs(sorted(numbers)))), sorted(numbers))


class MatchTests(unittest.SynchronousTestCase):
    @settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
    @given(UIDS, st.lists(st.tuples(st.integers(1, 30), st.integers(1, 40), st.integers(1, 6)), max_size=4))
    def test_qresync_finds_the_highest_uid_whose_sequence_number_is_unchanged(self, uids, pieces):
        uids = array("I", sorted(uids))
        made, number, uid = [], 0, 0
        for number_gap, uid_gap, count in pieces:
            made.append((number + number_gap, uid + uid_gap, count))
            number, uid = number + number_gap + count, uid + uid_gap + count
        believed = [(n + step, u + step) for n, u, count in made for step in range(count)]
        right = [u for n, u in believed if n <= len(uids) and uids[n - 1] == u]
        self.assertEqual(SequenceMatch(tuple(made)).find_last_match(uids), max(right, default=0))

    def test_qresync_handles_huge_sequence_match_ranges_quickly(self):
        match = SequenceMatch(((1, 1, 2**32 - 1),))
        self.assertEqual(match.find_last_match(array("I", [1, 2, 3, 5])), 3)


class ParameterTests(unittest.SynchronousTestCase):
    def read(self, text):
        return parse(ImapCommandLine(b"a", b"SELECT", (b"INBOX (" + text + b")",))).resync

    def test_qresync_parameter_is_parsed_with_and_without_its_optional_parts(self):
        self.assertEqual(self.read(b"QRESYNC (7 20)"), ResyncParameter(7, 20))
        self.assertEqual(self.read(b"QRESYNC (7 20 1:3,9)"), ResyncParameter(7, 20, UidSet(((1, 3), (9, 9)))))
        match = SequenceMatch(((3, 4, 2), (5, 8, 1), (9, 9, 1)))
        self.assertEqual(self.read(b"QRESYNC (7 20 (3:5,9 4:5,8:9))"), ResyncParameter(7, 20, None, match))
        self.assertEqual(self.read(b"CONDSTORE QRESYNC (7 20 1 (1 1))").match, SequenceMatch(((1, 1, 1),)))

    def test_qresync_parameter_is_refused_if_a_uid_set_has_too_many_ranges(self):
        many = b",".join(b"%d" % number for number in range(1, 2 * limits.IMAP_SET_RANGES_MAX + 2, 2))
        for text in (b"QRESYNC (7 20 %b)" % many, b"QRESYNC (7 20 (%b %b))" % (many, many)):
            self.assertRaises(LimitReached, self.read, text)

    def test_malformed_qresync_parameter_is_refused(self):
        for text in (
            *(b"QRESYNC", b"QRESYNC 7", b"QRESYNC (7)", b"QRESYNC (0 1)", b"QRESYNC (7 20 *)", b"QRESYNC (7 20 1:*)"),
            *(b"QRESYNC (7 20 (1:2 1))", b"QRESYNC (7 20 (1 1:2))", b"QRESYNC (7 20 (2,1 1,2))", b"QRESYNC (7 20 1 2)"),
            *(b"QRESYNC (7 20 (1:2,2 1:3))", b"QRESYNC (7 20 (2:1 1:2))", b"QRESYNC (7 20) QRESYNC (7 20)"),
            *(b"QRESYNC (7 9223372036854775808)", b"QRESYNC (4294967296 1)", b"QRESYNC (7 20 1 (1 1) 1)"),
        ):
            with self.assertRaises(ImapSyntaxError, msg=text):
                self.read(text)
