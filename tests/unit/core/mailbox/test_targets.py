"""Tests of `MessageTargets` against a plain list of (number, UID) pairs."""

from array import array

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from twisted.trial import unittest

from sora.core.mailbox.targets import MessageTargets, select_by_number, select_by_uid
from sora.core.mailbox.uidset import STAR, UidSet

UIDS = st.sets(st.integers(1, 60)).map(lambda uids: array("I", sorted(uids)))
NUMBERS = st.integers(0, 65)
RANGES = st.lists(st.tuples(NUMBERS, NUMBERS), max_size=5).map(tuple)


class TargetsTests(unittest.SynchronousTestCase):
    @settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
    @given(UIDS, RANGES, st.integers(-3, 70), st.integers(-3, 70))
    def test_resolved_sequence_set_can_be_indexed_and_sliced_like_a_list(self, uids, ranges, first, last):
        everything = list(enumerate(uids, 1))
        for numbers, at, named in ((select_by_number, 0, len(uids)), (select_by_uid, 1, uids[-1] if uids else 0)):
            pairs = UidSet(ranges).resolve(named)
            expected = [pair for pair in everything if any(low <= pair[at] <= high for low, high in pairs)]
            targets = numbers(uids, pairs)
            self.assertEqual(list(targets), expected)
            self.assertEqual(len(targets), len(expected))
            self.assertEqual(list(targets.uids), [uid for _, uid in expected])
            self.assertEqual(list(targets[first:last]), expected[first:last])
            self.assertEqual([targets[index] for index in range(-len(expected), len(expected))], expected * 2)
            self.assertRaises(IndexError, targets.__getitem__, len(expected))
            self.assertEqual(bool(targets), bool(expected))

    def test_sequence_set_of_half_a_million_consecutive_messages_resolves_to_one_range(self):
        uids = array("I", range(1, 500_001))
        targets = select_by_uid(uids, UidSet(((1, STAR),)).resolve(500_000))
        self.assertEqual(list(targets.runs), [(0, 500_000)])
        self.assertEqual(list(targets[499_998:]), [(499_999, 499_999), (500_000, 500_000)])
        self.assertEqual(len(MessageTargets(uids, ())), 0)
