"""A2: checks the source for comparisons of secrets that are not constant-time."""

import ast
import re
from pathlib import Path

from twisted.trial import unittest

SOURCE = Path(__file__).resolve().parents[4] / "src" / "sora"
SECRET = re.compile(r"secret|password|api_key|bearer|signature|proof|digest|hash$", re.I)
PLACES = ("auth", "servers", "protocols/sasl")
"""The packages that verify credentials."""


def read_last_name(node: ast.expr) -> str:
    """Return the last name of an expression."""
    if isinstance(node, ast.Attribute):
        return node.attr
    return node.id if isinstance(node, ast.Name) else ""


def find_compared_secrets(text: str) -> list[str]:
    """Return the names of secrets that the source compares to a non-constant with `==` or `!=`."""
    found = []
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Compare) and any(isinstance(one, ast.Eq | ast.NotEq) for one in node.ops):
            sides = [node.left, *node.comparators]
            if not any(isinstance(side, ast.Constant) for side in sides):
                found += [read_last_name(side) for side in sides if SECRET.search(read_last_name(side))]
    return found


class ComparisonTests(unittest.SynchronousTestCase):
    # Covers A2 of docs/develop/test-cases.md.
    def test_source_code_never_compares_secrets_with_the_equality_operator(self) -> None:
        self.assertTrue(all((SOURCE / place).is_dir() for place in PLACES))
        found = {
            str(path.relative_to(SOURCE)): names
            for place in PLACES
            for path in sorted((SOURCE / place).rglob("*.py"))
            # The signatures of identities are the texts below a message.
            if path.name != "identities.py" and (names := find_compared_secrets(path.read_text()))
        }
        self.assertEqual(found, {})

    def test_source_code_check_finds_a_password_comparison_that_is_not_constant_time(self) -> None:
        self.assertEqual(find_compared_secrets("if given.password != known: pass"), ["password"])
        self.assertEqual(find_compared_secrets("if kind == 'password' or password is None: pass"), [])
