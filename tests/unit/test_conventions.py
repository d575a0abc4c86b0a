"""Tests of source conventions: file names, class names, docstrings, log events and schema deltas."""

import re
from pathlib import Path

import grimp
from docs.generator.events import find_logged_events, read_explanations
from twisted.trial import unittest

ROOT = Path(__file__).resolve().parents[2]
VAGUE = re.compile(r"(^|/)(utils?|helpers?|manager|common|misc|handler|info|data)(\.py|/)")
CLASS_STATEMENT = re.compile(r"\n *class (\w+)[(:\[]")
HIDING_CALL = re.compile(r"(?<!\bentry)(?<!\bmember)\.(?:exists|is_dir|is_file|is_symlink)\(\)")


def python_files() -> list[Path]:
    return [p for folder in ("src", "tests", "twisted") for p in sorted((ROOT / folder).rglob("*.py"))]


class ConventionTests(unittest.SynchronousTestCase):
    """Conventions that hold in the whole source."""

    def test_no_file_or_folder_has_a_vague_name(self) -> None:
        names = [str(p.relative_to(ROOT)) for p in python_files()]
        self.assertEqual([name for name in names if VAGUE.search(name)], [])

    def test_no_two_classes_have_the_same_name(self) -> None:
        files: dict[str, list[str]] = {}
        for path in sorted([*(ROOT / "src/sora").rglob("*.py"), *(ROOT / "bench").rglob("*.py")]):
            for name in CLASS_STATEMENT.findall(path.read_text()):
                files.setdefault(name, []).append(str(path.relative_to(ROOT)))
        self.assertEqual({name: where for name, where in files.items() if len(where) > 1}, {})

    def test_no_module_imports_a_test_module(self) -> None:
        """What tests share belongs in `tests/support`, or beside them in a module without tests."""
        imports = grimp.build_graph("tests", cache_dir=None)
        importers = {
            name: imports.find_modules_that_directly_import(name) for name in imports.modules if ".test_" in name
        }
        self.assertIn(__name__, importers)
        self.assertEqual({name: modules for name, modules in importers.items() if modules}, {})

    def test_no_source_asks_a_path_in_a_way_that_hides_errors(self) -> None:
        """`file_status.py` has the replacements. A directory's `entry` and an archive's `member` hide nothing."""
        sources = sorted((ROOT / "src/sora").rglob("*.py"))
        found = {path.name: calls for path in sources if (calls := HIDING_CALL.findall(path.read_text()))}
        self.assertEqual(found, {})

    def test_every_module_has_a_docstring(self) -> None:
        silent = [
            str(p.relative_to(ROOT))
            for p in python_files()
            if p.read_text().strip() and not p.read_text().lstrip().startswith(('"""', 'r"""'))
        ]
        self.assertEqual(silent, [])

    def test_every_logged_event_is_listed_once_in_the_reference(self) -> None:
        listed = [name for explanations in read_explanations().values() for name in explanations]
        self.assertEqual(sorted(listed), sorted({event.name for event in find_logged_events()}))

    def test_log_event_names_are_unique_and_are_valid_as_syslog_msgids(self) -> None:
        events = set(find_logged_events())
        self.assertEqual(len(events), len({event.name for event in events}))
        for event in events:
            self.assertRegex(event.name, r"\A[a-z0-9-]{3,32}\Z")  # RFC 5424 6.2.7

    def test_schema_migrations_are_numbered_consecutively(self) -> None:
        names = sorted(path.name for path in (ROOT / "src/sora/storage/postgres/schema/deltas").glob("*.sql"))
        self.assertEqual([int(name[:4]) for name in names], list(range(1, len(names) + 1)), names)
