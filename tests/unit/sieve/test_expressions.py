"""Tests of the size limits of regular expressions, singly and per script."""

from twisted.trial import unittest

from sora.core import limits
from sora.sieve import builder as compiling
from sora.sieve.wildcards import ExpressionInvalid, RegularExpression
from tests.unit.sieve.scripts import ScriptTests


class ExpressionTests(unittest.TestCase):
    """One expression."""

    def test_sieve_regex_match_returns_the_positions_of_its_groups(self) -> None:
        found = RegularExpression("(a+)(x)?b", ignore_case=True).match("-AAB")
        self.assertEqual(found, [(1, 4), (1, 3), (-1, -1)])

    def test_sieve_accepts_a_typical_regex_but_refuses_one_with_a_huge_repetition(self) -> None:
        usual = RegularExpression(r"^\[(alert|warning)\] .{1,80}@example\.(org|net)$", ignore_case=True)
        self.assertLess(usual.octets, limits.SIEVE_REGEX_MEMORY_MAX)
        for pattern in (r"(\pL{400})", r"(?:\pL{30}\d{30}){10}"):
            with self.assertRaisesRegex(ExpressionInvalid, "too large"):
                RegularExpression(pattern, ignore_case=True)

    def test_invalid_sieve_regex_is_refused_with_the_reason(self) -> None:
        with self.assertRaisesRegex(ExpressionInvalid, "this is not a valid regular expression: missing"):
            RegularExpression("(a", ignore_case=True)


class ScriptTests(ScriptTests):
    """Expressions of scripts."""

    requires = "regex variables body"

    def test_sieve_script_is_refused_if_the_total_size_of_its_regexes_is_too_large(self) -> None:
        self.patch(compiling, "SIEVE_REGEX_SCRIPT_MAX", 1_000)
        self.assertTrue(self.holds('header :regex "subject" "pre.ent"'))
        self.assertIn("too large together", self.mistake('if header :regex "subject" ["a", "b", "c"] { discard; }'))

    def test_size_of_a_sieve_regex_built_from_variables_is_checked_at_run_time(self) -> None:
        script = 'set "n" "400"; if header :regex "subject" "(\\\\pL{${n}})" { discard; }'
        self.assertIn("too large", str(self.failure(script)))
