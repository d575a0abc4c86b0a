"""The pages about promises name tests that exist, and some for each promise and each case."""

import re
from pathlib import Path

from twisted.trial import unittest

from tests.documentation.example_files import NEW_FILES

ROOT = Path(__file__).resolve().parents[2]
PROMISES_PAGE = ROOT / "docs" / "reference" / "guarantees.md"
PAGE = ROOT / "docs" / "develop" / "test-cases.md"
DIALOGS = ROOT / "docs" / "develop" / "dialogs.md"
NAMED = re.compile(r"`(tests/[\w./]+)(?:::(\w+))?`")
COVERED = re.compile(r"# Covers ((?:[A-Z]\d+(?:, )?)+) of docs/develop/test-cases.md")
CASES = (
    *("D1", "D2", "D3", "D4", "D5", "D6", "D7", "D8", "D9", "D10", "D11", "D12", "D13", "D14"),
    *("V1", "V2", "V3", "V4", "V5", "V6", "V7", "V8", "V9", "V10", "V11", "V12", "V13"),
    *("L1", "L2", "L3", "L4", "L5", "L6", "L7", "L8", "L9", "L10", "L11", "L12", "L13", "L14", "L15"),
    *("A1", "A2", "A3", "A4", "A5", "A6", "A7", "A8", "T1", "T2", "T3", "T4", "T5", "T6", "T7"),
    *("Z1", "Z2", "Z3", "Z4", "Z5", "U1", "U2", "U3", "U4", "U5", "U6"),
)
NAMED_CASES = re.compile(r"(?m)^##.*\bcase (C\d+(?:, C\d+)*)")
"""The cases that the first lines of a dialog name."""
CLIENTS = tuple(f"C{number}" for number in range(1, 21))
PROMISES = tuple(f"P{number}" for number in range(1, 19))


def missing(text: str) -> list[str]:
    """Return what a text names in backticks below tests/ and what is not there."""
    found = []
    for path, name in NAMED.findall(text):
        file = ROOT / path
        if not file.exists() or (
            name and not re.search(rf"^\s*(?:async )?(?:def|class) {name}\b", file.read_text(), re.M)
        ):
            found.append(f"{path}::{name}" if name else path)
    return found


def listed(text: str) -> dict[str, str]:
    """Return the items of a list by the promise or case that they begin with."""
    return dict(re.findall(r"(?m)^\* \*\*(\w+)\*\* (.*(?:\n  .*)*)", text))


def list_covered_cases() -> set[str]:
    """Return the promises and cases that the comments above tests and in dialogs name."""
    texts = (path.read_text() for path in (*ROOT.glob("tests/**/*.py"), *ROOT.glob("tests/dialogs/**/*.txt")))
    return {name for text in texts for names in COVERED.findall(text) for name in names.split(", ")}


class PromisesTests(unittest.SynchronousTestCase):
    """docs/reference/guarantees.md, and docs/develop/test-cases.md with the tests."""

    def test_every_case_that_a_guarantee_cites_is_described(self) -> None:
        promises, cases = PAGE.read_text().split("\n## Cases\n")
        cited = set(re.findall(r"\b[A-Z]\d+\b", promises)) - set(PROMISES)
        self.assertEqual(cited - listed(cases).keys(), set())

    def test_docs_check_detects_a_reference_to_a_missing_test(self) -> None:
        here = "tests/unit/test_promises.py"
        text = (
            f"`{here}::PromisesTests` `{here}::test_nothing_of_the_kind` `tests/unit/no_file.py::x` `tests/nowhere.txt`"
        )
        self.assertEqual(
            missing(text), [f"{here}::test_nothing_of_the_kind", "tests/unit/no_file.py::x", "tests/nowhere.txt"]
        )

    def test_every_documented_promise_and_every_failure_scenario_has_a_test(self) -> None:
        promises, cases = map(listed, PAGE.read_text().split("\n## Cases\n"))
        self.assertEqual(tuple(re.findall(r"(?m)^## (P\d+)\. ", PROMISES_PAGE.read_text())), PROMISES)
        self.assertEqual(tuple(promises), PROMISES)
        self.assertEqual(set(CASES) - cases.keys(), set())
        self.assertEqual(list_covered_cases(), {*promises, *cases})

    def test_every_protocol_test_script_begins_with_a_description(self) -> None:
        dialogs = sorted((ROOT / "tests" / "dialogs").rglob("*.txt"))
        self.assertGreater(len(dialogs), 300)
        self.assertEqual([path.name for path in dialogs if not path.read_text().startswith("## ")], [])

    def test_every_documented_client_scenario_has_an_imap_test_script(self) -> None:
        dialogs = (path.read_text() for path in (ROOT / "tests" / "dialogs" / "imap").rglob("*.txt"))
        found = {name for text in dialogs for cases in NAMED_CASES.findall(text) for name in cases.split(", ")}
        self.assertEqual(tuple(listed(DIALOGS.read_text())), CLIENTS)
        self.assertEqual(set(CLIENTS) - found, set())

    def test_every_test_named_in_the_docs_exists(self) -> None:
        for page in sorted((ROOT / "docs").rglob("*.md")):
            self.assertEqual(set(missing(page.read_text())) - NEW_FILES, set(), str(page))

    def test_every_link_between_documentation_pages_resolves(self) -> None:
        for page in sorted((ROOT / "docs").rglob("*.md")):
            for target in re.findall(r"\]\(([^)#:]+)(?:#[^)]*)?\)", page.read_text()):
                self.assertTrue((page.parent / target).exists(), f"{page.name}: {target}")
