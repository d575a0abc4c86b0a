"""Tests of `:matches`: the text that each wildcard captures, and linear cost for long patterns."""

import re

from twisted.trial import unittest

from sora.sieve import wildcards
from sora.sieve.wildcards import WildcardPattern


class WildcardTests(unittest.TestCase):
    """Patterns on texts."""

    def parts(self, pattern: str, text: str) -> list[str] | None:
        """Return what each wildcard stands for."""
        spans = WildcardPattern(pattern).match(text)
        return None if spans is None else [text[start:end] for start, end in spans]

    def work(self, pattern: str, text: str) -> int:
        """Return the work that a match reports."""
        spent: list[int] = []
        WildcardPattern(pattern).match(text, spent.append)
        return sum(spent)

    def test_asterisk_in_a_sieve_pattern_matches_as_few_characters_as_possible(self) -> None:
        self.assertEqual(self.parts("*-*", "a-b-c"), ["a", "b-c"])
        self.assertEqual(self.parts("*a?c*", "xabcabc"), ["x", "b", "abc"])
        self.assertEqual(self.parts("??*", "ab"), ["a", "b", ""])
        self.assertIsNone(self.parts("?", ""))

    def test_backslash_escapes_a_wildcard_in_a_sieve_pattern(self) -> None:
        self.assertEqual(self.parts(r"\*\?*\\", "*?x\\"), ["x"])
        self.assertIsNone(self.parts(r"\*", "x"))

    def test_sieve_wildcard_matching_by_bit_masks_agrees_with_regular_expressions(self) -> None:
        self.patch(wildcards, "_LITERAL_SEARCHES_MAX", 0)
        self.patch(wildcards, "_WINDOW_MIN", 4)
        texts = [
            f"{a}{b}{c}" for a in ("", "aab", "ü", "😀a") for b in ("ba", "aüa", "abab") for c in ("", "b", "aaba😀")
        ]
        for pattern in ("*a?a*", "*a?b*b", "*ab?ab*", "*ü?a*", "*?a??b*", "*a?a*a?b*", "*aa?*?"):
            expression = re.compile(pattern.replace("*", "(.*?)").replace("?", "(.)").replace("(.*(.))", "(.*?)"), re.S)
            for text in texts:
                found = expression.fullmatch(text)
                self.assertEqual(
                    self.parts(pattern, text), None if found is None else list(found.groups()), (pattern, text)
                )

    def test_cost_of_sieve_wildcard_matching_is_linear_in_the_text_length(self) -> None:
        for pattern in ("*?{}b*", "*a?{}b*", "*b?{}*", "*{}?b?{}*"):
            small, large = (self.work(pattern.format(*["a" * n] * 2), "a" * 60 * n + "b") for n in (500, 2_000))
            self.assertLessEqual(large, 5 * small + 5 * 60 * 2_000, pattern)

    def test_sieve_wildcard_match_stops_at_the_cpu_limit(self) -> None:
        def spend(work: int) -> None:
            raise TimeoutError

        with self.assertRaises(TimeoutError):
            WildcardPattern("*" + "ab?" * 1_000 + "*").match("ab" * 100_000 + "c", spend)
