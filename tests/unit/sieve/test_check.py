"""Tests of the incremental script checker, which compiles only new rules and agrees with the compiler."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.core.errors import TooCostly
from sora.core.limits import SIEVE_NODES_MAX
from sora.sieve import check
from sora.sieve.check import ScriptChecker
from sora.sieve.parse import ScriptInvalid, ScriptText, parse_script

HEAD = 'require ["fileinto", "vacation"];\n'
WORK = 'if header :contains "subject" "work" {\n    fileinto "Work";\n}\n'
STOP = "if true {\n    stop;\n}\n"
NEWS = 'if exists "list-id" {\n    fileinto "News";\n} else {\n    keep;\n}\n'
AWAY = 'if true {\n    vacation :from "a@example.org" "Away";\n}\n'


class CheckTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.checker = ScriptChecker()
        self.compiled: list[str] = []

        def parse(source: ScriptText, start: int = 0, end: int | None = None) -> Any:
            self.compiled.append(source.text[start:end])
            return parse_script(source, start, end)

        self.patch(check, "parse_script", parse)

    def check(self, *parts: str) -> list[str]:
        """Check a script and return which parts were compiled."""
        self.compiled.clear()
        self.checker.check("".join(parts).encode())
        return [part for part in self.compiled if part]

    def list_mistakes(self, *parts: str) -> list[str]:
        with self.assertRaises(ScriptInvalid) as caught:
            self.checker.check("".join(parts).encode())
        return [str(mistake) for mistake in caught.exception.mistakes]

    def test_sieve_validation_does_not_recompile_the_unchanged_parts_of_an_edited_script(self) -> None:
        self.assertEqual(self.check(HEAD, WORK, NEWS), [HEAD, WORK, NEWS])
        self.assertEqual(self.check(HEAD, NEWS, "keep;\n", WORK), [HEAD, "keep;\n" + WORK])

    def test_sieve_check_reports_a_missing_require_command_even_if_the_other_lines_are_cached(self) -> None:
        self.check(HEAD, WORK)
        self.assertEqual(
            self.list_mistakes(WORK),
            ['line 2, column 5: fileinto needs require "fileinto" at the beginning of the script'],
        )

    def test_sieve_check_reports_the_right_line_number_for_an_error_in_an_edited_script(self) -> None:
        self.check(HEAD, WORK, NEWS)
        self.assertEqual(
            self.list_mistakes(HEAD, WORK, "if true {\n  fly;\n}\n", NEWS), ["line 6, column 3: fly is not a command"]
        )

    def test_sieve_check_refuses_a_misplaced_require_command_even_if_the_other_lines_are_cached(self) -> None:
        self.check(HEAD, WORK)
        self.assertEqual(
            self.list_mistakes(HEAD, WORK, 'require "copy";\n'),
            ["line 5, column 1: require must come before all other commands"],
        )

    def test_sieve_syntax_check_gives_up_on_a_script_of_1000_commands_as_too_costly(self) -> None:
        with self.assertRaises(TooCostly):
            self.checker.check(("keep;" * 1_000 + "fly;").encode())

    def test_sieve_check_refuses_a_script_whose_rules_together_exceed_the_complexity_limit(self) -> None:
        with self.assertRaises(TooCostly):
            self.checker.check((STOP * (SIEVE_NODES_MAX // 2)).encode())

    def test_validating_a_sieve_script_twice_gives_the_same_report(self) -> None:
        odd = 'if exists "a:" {\n}\n'
        for _ in range(2):
            report = self.checker.check((HEAD + AWAY + odd).encode())
            self.assertEqual(report.senders, ((3, "a@example.org"),))
            self.assertEqual(len(report.warnings), 1)

    def test_sieve_validation_does_not_treat_text_in_a_comment_or_string_as_a_command(self) -> None:
        self.check(HEAD, STOP)
        for before, after in (("/*\n", "*/\n"), ('if header "a" "\n', '" {\n}\n'), ("vacation text:\n", ".\n;\n")):
            self.check(HEAD, before, STOP, after)
            self.assertTrue(self.list_mistakes(HEAD, before, STOP))

    def test_sieve_syntax_check_notices_when_editing_one_rule_makes_a_later_rule_invalid(self) -> None:
        head, share = 'require ["include", "variables"];\n', 'if true {\n    global "a";\n}\n'
        self.check(head, share)
        self.assertEqual(
            self.list_mistakes(head, 'set "a" "b";\n', share),
            ["line 4, column 12: a was set before it was declared global"],
        )
        head, copy = 'require "ihave";\n', 'if true {\n    redirect :copy "a@example.org";\n}\n'
        self.check(head, 'if ihave "copy" {\n    keep;\n}\n', copy)
        self.assertEqual(len(self.list_mistakes(head, copy)), 1)
