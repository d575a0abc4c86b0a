"""Programs that were written for a release keep working."""

from importlib import import_module

from twisted.trial import unittest

from tests.published.command_output import OUTPUTS, parse_printing_modules
from tests.published.entries import LIST_FILE, list_entries


class PublishedInterfaceTests(unittest.SynchronousTestCase):
    def test_nothing_that_was_published_disappears_or_changes_its_type(self) -> None:
        published, present = set(LIST_FILE.read_text("utf-8").splitlines()), list_entries()
        self.assertEqual(sorted(published - present), [], "bring these back; a renamed field needs both names")
        self.assertEqual(sorted(present - published), [], "`make docs` adds new entries to the list")

    def test_documented_modules_that_have_moved_keep_their_former_names(self) -> None:
        for module, name in (
            ("admin_api.accounts", "get_account"),
            ("admin_api.domain_limits", "admit_call"),
            ("admin_api.domains", "retire_domain"),
            ("admin_api.table", "OPERATIONS"),
            ("admin_api.usage", "OneAddress"),
            ("http.operation", "Operation"),
            ("http.routes", "BASE"),
            ("use_cases.caller", "SignedInCaller"),
        ):
            self.assertIn(name, dir(import_module(f"sora.servers.{module}")))

    def test_every_module_that_prints_json_names_the_classes_that_it_prints(self) -> None:
        self.assertEqual(sorted(parse_printing_modules()), sorted(OUTPUTS), "change OUTPUTS in command_output.py")
