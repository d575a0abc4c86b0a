"""How texts are compared."""

from twisted.trial import unittest

from sora.core.text import squeeze_spaces
from tests.cpu_time import read_cpu_time


class SpacedTests(unittest.SynchronousTestCase):
    def test_consecutive_spaces_and_tabs_are_collapsed_into_one_space(self) -> None:
        for text, expected in {
            "": "",
            "a b": "a b",
            "a\tb": "a b",
            "a \t b  c\t\td": "a b c d",
            "  a\n\tb ": " a\n b ",
            "a\u00a0\u00a0b": "a\u00a0\u00a0b",
        }.items():
            self.assertEqual(squeeze_spaces(text), expected)
            self.assertEqual(squeeze_spaces(expected), expected)

    def test_collapsing_a_megabyte_of_spaces_is_fast(self) -> None:
        begin = read_cpu_time()
        for text in (" " * 1_000_000 + "x", " \t" * 500_000, "a \t" * 300_000, "\t a" * 300_000):
            squeeze_spaces(text)
        self.assertLess(read_cpu_time() - begin, 2.0)
