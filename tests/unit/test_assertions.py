"""Every test asserts something, and every test file has tests.

A test may leave its assertions to a helper. Helpers are matched by name alone, so the scan can miss an empty test.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from twisted.trial import unittest

from tests.support.long import long_test

TESTS = Path(__file__).resolve().parents[1]
ASSERTION = re.compile(
    r"^ +assert |\.(assert\w+|fail|failureResultOf|successResultOf)\(|AssertionError|expect=", re.MULTILINE
)
CALL = re.compile(r"\b(check_\w+|\w+(?=\())")
"""A call, or a check that a test passes on."""


def list_functions(source: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the body of each function of a module and of its classes."""
    lines = source.split("\n")
    for statement in ast.parse(source).body:
        for node in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                yield node.name, "\n".join(lines[node.body[0].lineno - 1 : node.end_lineno])


def find_tests_without_assertion(sources: list[str]) -> list[str]:
    """Return the names of the tests that neither assert nor call a helper that asserts or has `check_` in its name."""
    functions = [function for source in sources for function in list_functions(source)]
    helpers = {name for name, body in functions if "check_" in name or ASSERTION.search(body)}
    return [
        name
        for name, body in functions
        if name.startswith("test_") and not ASSERTION.search(body) and helpers.isdisjoint(CALL.findall(body))
    ]


class AssertionTests(unittest.SynchronousTestCase):
    @long_test
    def test_every_test_asserts_something(self) -> None:
        self.assertEqual(find_tests_without_assertion([path.read_text("utf-8") for path in TESTS.rglob("*.py")]), [])

    def test_scan_finds_a_test_that_only_calls_the_product(self) -> None:
        source = "def compare():\n  assert 1\nclass A:\n  def test_a():\n    compare()\n  def test_b():\n    parse()\n"
        self.assertEqual(find_tests_without_assertion([source]), ["test_b"])

    def test_every_test_file_has_a_class(self) -> None:
        self.assertEqual([path for path in TESTS.rglob("test_*.py") if b"\nclass " not in path.read_bytes()], [])
