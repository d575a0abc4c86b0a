"""`sora-admin domains remove` undoes quickstart for a domain."""

from types import SimpleNamespace

import attrs

from sora.config import location
from sora.host.setup import dkim_keys, domain_removal, host
from sora.host.setup.postfix import PostfixChange
from sora.host.setup.postfix_domains import OWN_TRANSPORT
from tests.unit.admin.commands.dkim_case import DkimCase
from tests.unit.admin.quickstart.host_case import make_postfix_settings

ALIASES = "hash:/etc/aliases, inline:{root=ann@example.org,postmaster=ann@example.org}"


class DomainRemovalTests(DkimCase):
    def setUp(self) -> None:
        super().setUp()
        self.settings = {"virtual_mailbox_domains": "example.org, example.net", "alias_maps": ALIASES}
        self.changes: list[PostfixChange] = []
        postfix = SimpleNamespace(
            read_settings=lambda _: make_postfix_settings(self.settings),
            apply_changes=lambda main, _: self.changes.extend(main),
            reload=lambda: None,
        )
        self.patch(domain_removal, "Postfix", lambda: postfix)
        self.patch(host, "has_program", lambda _: True)
        self.patch(host, "has_systemd", lambda: False)
        self.patch(host, "read_postfix_list", lambda name: self.settings.get(name, OWN_TRANSPORT).split(","))
        self.patch(host, "look_up_in_postfix", lambda *_: None)
        self.bare_command = ("domains", "remove", "example.org", "--yes", "-c", str(self.config))
        self.command = (*self.bare_command, "--root-to", "me@example.com")

    def plan_values(self, domain: str) -> dict[str, str | None]:
        changes = domain_removal.plan_removal(make_postfix_settings(self.settings), domain, None)
        return {change.name: change.new for change in changes}

    def test_domain_leaves_postfix_the_certificates_and_the_keys(self) -> None:
        dkim_keys.make_first_key("example.net")
        ordered = '[tls]\nprovider = "letsencrypt"\n[tls.letsencrypt]\ndomains = ["mail.example.net"]\n'
        self.config.write_text(
            f'{self.config.read_text()}\n{ordered}autoconfig_domains = ["example.org", "example.net"]\n'
        )
        self.run_ok(*self.command)
        self.assertEqual(self.changes[0].new, "example.net")
        self.assertIn('autoconfig_domains = ["example.net"]\n', self.config.read_text())
        self.assertEqual(
            (self.list_key_files(), self.read_selectors()), (["example.net.sora.key"], "example.net sora\n")
        )
        self.assertFalse(location.find_dkim_record_file("example.org").exists())

    def test_removal_is_recorded_as_incomplete_if_postfix_cannot_be_changed(self) -> None:
        self.patch(domain_removal, "Postfix", self.config.with_name("main.cf").read_text)
        self.assertIn("main.cf: No such file", self.admin(*self.command).stderr)
        self.assertIn("incomplete (207)", self.run_ok("audit", "--action", "domains remove"))

    def test_domain_that_has_an_address_stays(self) -> None:
        self.create("ann@example.org")
        self.assertIn("still has addresses", self.admin(*self.command).stderr)
        self.assertEqual((self.changes, self.list_key_files()), ([], ["example.org.sora.key"]))

    def test_domain_that_gets_roots_mail_stays_until_another_recipient_is_named(self) -> None:
        self.assertIn("--root-to ADDRESS", self.admin(*self.bare_command).stderr)
        self.assertIn("not an address", self.admin(*self.bare_command, "--root-to", "|a@example.com").stderr)
        self.assertEqual((self.changes, self.list_key_files()), ([], ["example.org.sora.key"]))
        self.run_ok(*self.command)
        self.assertEqual(self.changes[1].new, ALIASES.replace("ann@example.org", "me@example.com"))

    def test_other_domain_leaves_roots_mail_as_it_is(self) -> None:
        self.settings["alias_maps"] = ALIASES.replace("example.org", "example.net")
        self.run_ok(*self.bare_command)
        self.assertEqual([change.name for change in self.changes], ["virtual_mailbox_domains"])

    def test_domain_that_gets_the_reports_stays(self) -> None:
        self.config.write_text(f'{self.config.read_text()}\n[doctor]\nreport_to = "ann@example.org"\n')
        self.assertIn("change `report_to`", self.admin(*self.command).stderr)
        self.assertEqual(self.changes, [])

    def test_mistyped_domain_is_not_called_removed(self) -> None:
        result = self.admin("domains", "remove", "exmaple.org", "--yes", "-c", str(self.config))
        self.assertIn("check its spelling", result.stderr)
        self.assertEqual((result.stdout, self.changes), ("", []))

    def test_domain_that_sends_the_reports_stays(self) -> None:
        self.config.write_text(f'{self.config.read_text()}\n[doctor]\nreport_from = "ann@example.org"\n')
        self.assertIn("change `report_from`", self.admin(*self.command).stderr)
        self.assertEqual(self.changes, [])

    def test_domain_that_gets_roots_mail_by_the_operators_aliases_stays(self) -> None:
        self.patch(host, "look_up_in_postfix", lambda *_: "bob@example.org")
        self.assertIn("/etc/aliases", self.admin(*self.command).stderr)
        self.assertEqual(self.changes, [])

    def test_postfix_no_longer_appends_the_domain_to_root(self) -> None:
        present = make_postfix_settings({"myorigin": "/etc/mailname", "myhostname": "mx.example.net"})
        for origin, local, expected in (
            ("example.org", "mx.example.net", ["$myhostname"]),
            ("example.org", "localhost", ["localhost"]),
            ("example.net", "mx.example.net", []),
        ):
            present = attrs.evolve(present, origin=origin, destinations=[(local, local)])
            changes = domain_removal.plan_removal(present, "example.org", None)
            self.assertEqual([change.new for change in changes], expected)

    def test_deleting_the_account_that_gets_roots_mail_warns(self) -> None:
        for email, warns in (("bob@example.org", False), ("ann@example.org", True)):
            self.create(email)
            result = self.admin("accounts", "delete", "--email", email, "--yes", "-c", str(self.config))
            self.assertEqual((result.exit_code, "mail for root still goes" in result.stderr), (0, warns))

    def test_both_spellings_of_a_domain_are_removed(self) -> None:
        self.settings["virtual_mailbox_domains"] = "xn--bcher-kva.example, bücher.example, example.org"
        self.assertEqual(self.plan_values("xn--bcher-kva.example"), {"virtual_mailbox_domains": "example.org"})
