"""Quickstart gives a host a new name."""

import attrs

from sora.config.load import SecretRequirement, parse_configuration
from sora.host.setup import certificate, configuration, postfix
from sora.host.setup.configuration import ServiceParts
from tests.unit.admin.quickstart.host_case import SITE, SOCKETS, STOCK, QuickstartHostCase, make_postfix_settings


class NewHostNameTests(QuickstartHostCase):
    def setUp(self) -> None:
        super().setUp()
        self.site = attrs.evolve(SITE, config=self.config, autoconfig_domains=("example.org",))
        self.text = configuration.make_text(self.site, SOCKETS, ServiceParts(has_letsencrypt=True))

    def show_plan(self, text: str) -> str:
        self.config.write_text(text)
        return self.run_ok(
            "quickstart", "example.org", "--dry-run", "-c", str(self.config), "--hostname", "mx.example.org"
        )

    def test_each_setting_of_a_changed_configuration_gets_the_new_name(self) -> None:
        text = self.text.replace("[servers.imaps]\n", "[servers.imaps]\nhostname = 'mail.example.org'  # mine\n")
        shown = self.show_plan(
            text.replace("\nautoconfig_domains", '\ndefault_domain = "mail.example.org"\nautoconfig_domains')
        )
        added = [line.strip() for line in shown.splitlines() if line.startswith("    +")]
        self.assertIn('+hostname = "mx.example.org"  # mine', added)
        self.assertIn('+services = ["submissions://mx.example.org"]', added)
        self.assertIn('+domains = ["mx.example.org"]', added)
        self.assertNotIn("mail.example.org", "".join(added) + shown.partition("The records to set")[2])
        self.assertIn("keeps your changes", shown)

    def test_former_name_with_a_trusted_certificate_keeps_it_in_sora_and_postfix(self) -> None:
        self.patch(certificate, "read_served_pair", lambda name, *_: object() if name == SITE.hostname else None)
        self.patch(certificate, "is_self_made", lambda _: False)
        for more in ("", "# mine\n"):
            shown = self.show_plan(self.text + more)
            self.assertIn('+domains = ["mx.example.org", "mail.example.org"]', shown)
            self.assertRegex(shown, r"\+tls_server_sni_maps = inline:\{mail.example.org=/\S+/mail.example.org.pem}\n")
            self.assertEqual("keeps your changes" in shown, bool(more))

    def test_postfix_forgets_a_name_that_was_given_up_but_keeps_the_table_of_the_operator(self) -> None:
        in_force = parse_configuration(self.text, secrets=SecretRequirement.WHEN_NEEDED)
        file, _ = configuration.find_certificate_files(in_force, "old.example.org")
        for table, expected in (
            (f"inline:{{old.example.org={file}}}", {"tls_server_sni_maps": None}),
            ("hash:/sni", {}),
        ):
            present = make_postfix_settings(STOCK | {"tls_server_sni_maps": table})
            self.assertEqual(postfix.plan_other_certificates(self.site, present, in_force), expected)

    def test_mail_for_root_follows_the_new_name_unless_the_operator_has_chosen_its_domain(self) -> None:
        present = make_postfix_settings({"myorigin": "/etc/mailname", "myhostname": "old.example.org"})
        for origin, expected in (("old.example.org", ["$myhostname"]), ("example.org", [])):
            present = attrs.evolve(present, origin=origin, destinations=[("$myhostname", SITE.hostname)])
            changes = postfix.plan_settings(self.site, present)
            self.assertEqual([change.new for change in changes if change.name == "myorigin"], expected)

    def test_service_that_a_rename_by_hand_has_left_is_named(self) -> None:
        shown = self.show_plan(self.text.replace('"mail.example.org"', '"mx.example.org"'))
        self.assertIn("autoconfig.services has mail clients send through mail.example.org", shown)
