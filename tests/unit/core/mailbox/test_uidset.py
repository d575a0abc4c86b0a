"""Sets of numbers: runs, and how they are written, whole and in pieces."""

from array import array

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial import unittest

from sora.core.mailbox import uidset
from sora.storage.postgres.connection.statement import format_runs

NUMBERS = st.lists(st.tuples(st.integers(1, 60), st.integers(1, 40)), max_size=8)
"""Where runs begin, and how long they are."""


def find_runs_naively(numbers: list[int]) -> list[tuple[int, int]]:
    """Join successors one by one."""
    found: list[tuple[int, int]] = []
    for number in numbers:
        if found and found[-1][1] + 1 == number:
            found[-1] = (found[-1][0], number)
        else:
            found.append((number, number))
    return found


class RunsTests(unittest.SynchronousTestCase):
    @settings(deadline=None)
    @given(NUMBERS, st.integers(2, 20))
    def test_splitting_uids_into_ranges_matches_a_naive_implementation(self, spans, block):
        self.patch(uidset, "_BLOCK", block)
        numbers = [first + step for first, count in spans for step in range(count)]
        for column in (numbers, tuple(numbers), array("I", numbers)):
            self.assertEqual(uidset.find_runs(column), find_runs_naively(numbers))

    @settings(deadline=None)
    @given(NUMBERS, st.integers(1, 30))
    def test_formatting_a_uid_set_in_chunks_gives_the_same_text_as_all_at_once(self, spans, piece):
        self.patch(uidset, "NUMBERS_PER_TURN", piece)
        numbers = [first + step for first, count in spans for step in range(count)]
        self.assertEqual(
            ",".join(filter(None, uidset.format_uid_set_in_turns(numbers))), uidset.format_uid_set(numbers)
        )

    def test_formatted_uid_set_keeps_the_given_order(self):
        self.assertEqual(uidset.format_uid_set([5, 6, 7, 2, 9, 10]), "5:7,2,9:10")
        self.assertEqual(uidset.format_uid_set(range(3, 300)), "3:299")
        self.assertEqual(uidset.format_uid_set(()), "")
        self.assertEqual(list(uidset.format_uid_set_in_turns(())), [])

    @settings(deadline=None)
    @given(st.lists(st.integers(1, 40), max_size=60))
    def test_uid_list_is_converted_to_ranges_for_sql_without_losing_or_repeating_a_uid(self, uids):
        bounds = [int(word) for word in format_runs(uids)[1:-1].split(",") if word]
        told = [uid for low, high in zip(bounds[::2], bounds[1::2], strict=True) for uid in range(low, high + 1)]
        self.assertEqual(told, sorted(set(uids)))
