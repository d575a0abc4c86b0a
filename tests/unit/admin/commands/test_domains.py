"""What `sora-admin domains list` prints."""

import json

from click import testing

from tests.unit.admin.cli_case import CliTestCase


class DomainListTests(CliTestCase):
    def test_unlinked_domains_are_listed_only_at_a_terminal_and_not_in_json(self) -> None:
        for domain in ("a.example", "b.example", "c.example"):
            self.create(f"ann@{domain}")
        self.run_ok("domains", "link", "a.example", "b.example", "--yes")
        self.run_ok("domains", "add-alias", "d.example", "--of", "a.example")
        piped, as_json = self.run_ok("domains", "list"), json.loads(self.run_ok("domains", "list", "--json"))
        self.assertNotIn("c.example", piped)
        self.patch(testing._NamedTextIOWrapper, "isatty", lambda _: True)
        self.assertEqual(self.run_ok("domains", "list"), piped + "not linked: c.example\n")
        self.assertEqual(json.loads(self.run_ok("domains", "list", "--json")), as_json)
