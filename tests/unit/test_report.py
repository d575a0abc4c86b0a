"""The output of a run of the tests."""

import io
from collections.abc import Callable
from functools import partial
from typing import Any

from twisted.trial import unittest

from tests import needs, report
from tests.needs import Need, require


def report_results(*bodies: Callable[[], object], **options: Any) -> str:
    """Run each function as a test, and return the output."""
    output = io.StringIO()
    result = report.ProgressReporter(output, len(bodies), **options)
    for number, body in enumerate(bodies):
        name = f"test_{number}"
        type("Sample", (unittest.SynchronousTestCase,), {name: lambda _, body=body: body()})(name).run(result)
    result.done()
    return output.getvalue()


def raise_error(error: Exception) -> None:
    raise error


class ReportTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        missing = {
            "browser": Need("a-browser a-font", ("no-such-browser",)),
            "library": Need(python_packages="a-library", is_met=lambda: False),
            "root": Need(is_met=lambda: False),
        }
        self.patch(needs, "NEEDS", missing | {"shell": Need("dash", ("sh",))})

    def test_progress_has_the_counts_of_finished_and_failed_tests(self) -> None:
        self.patch(report, "PROGRESS_SECONDS", 0)
        output = report_results(list, partial(raise_error, KeyError()), list)
        self.assertRegex(output, r"(?s)1 of 3 tests, 0 failed.*2 of 3 tests, 1 failed.*3 of 3 tests, 1 failed")
        self.assertNotIn("\r", output)

    def test_failures_of_one_cause_are_printed_once(self) -> None:
        same = [partial(raise_error, OSError(f"port {port} does not answer")) for port in range(8)]
        output = report_results(*same, partial(raise_error, OSError("the disk is full")))
        self.assertEqual((output.count("Traceback"), output.count("failed: ")), (2, 2))
        self.assertIn("Sample.test_4\nand 3 more with the same failure", output)
        self.assertIn("OSError: the disk is full", output)
        self.assertEqual(output.splitlines()[-1], "FAILED (errors=9)")

    def test_one_line_says_how_to_get_the_skipped_tests(self) -> None:
        names = (("browser", "root", "shell"), ("browser",), ("library",), ("shell",))
        other = partial(raise_error, unittest.SkipTest("no disk can be mounted"))
        *_, skipped, _, verdict = report_results(*(partial(require, *one) for one in names), other).splitlines()
        self.assertEqual(
            skipped,
            "Skipped 4 of the tests: they need `apt-get install a-browser a-font` and "
            "`.venv/bin/pip install a-library` and a run as root; no disk can be mounted",
        )
        self.assertEqual(verdict, "PASSED (skips=4, successes=1)")

    def test_missing_program_is_a_failure_if_no_test_may_be_skipped(self) -> None:
        output = report_results(partial(require, "browser"), may_skip=False)
        self.assertIn("no test may be skipped in this run: needs browser", output)
        self.assertEqual(output.splitlines()[-1], "FAILED (failures=1)")
