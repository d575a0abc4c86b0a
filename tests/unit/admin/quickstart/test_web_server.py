"""Quickstart beside a web server, and `sora-admin web-server`. The guide's test runs nginx and Caddy."""

import attrs

from sora.host.setup import configuration
from sora.host.setup.configuration import ServiceParts
from tests.unit.admin.quickstart.host_case import SITE, SOCKETS, QuickstartHostCase

PROXIED = ServiceParts(has_web_ports=False, has_web_server=True, has_letsencrypt=True)


class WebServerTests(QuickstartHostCase):
    def write_configuration(self, parts: ServiceParts, more: str = "") -> None:
        site = attrs.evolve(SITE, config=self.config, autoconfig_domains=("example.org",))
        self.config.write_text(configuration.make_text(site, SOCKETS, parts) + more)

    def show_plan(self, *options: str) -> str:
        return self.run_ok("quickstart", "example.org", "--dry-run", "-c", str(self.config), *options)

    def test_new_host_with_a_used_port_gets_settings_for_the_web_server_and_orders_its_certificate(self) -> None:
        self.used_ports = {443}
        shown = self.show_plan()
        for text in (
            'addr = "127.0.0.1:8444"',
            "proxy_pass http://127.0.0.1:8402;",
            "reverse_proxy 127.0.0.1:8444",
            "PathChanged=/var/lib/sora/tls/issued",
            "_jmap._tcp.example.org.",
            "sora-admin tls renew",
        ):
            self.assertIn(text, shown.replace(str(self.folder / "state"), "/var/lib/sora"))

    def test_host_stays_behind_a_web_server_that_is_stopped(self) -> None:
        self.write_configuration(PROXIED)
        self.assertNotIn('+addr = ":443"', self.show_plan())
        self.assertIn('+addr = ":443"', self.show_plan("--no-web-server"))

    def test_webmail_on_its_own_port_moves_behind_the_web_server_only_on_request(self) -> None:
        self.used_ports = {80, 443}
        self.write_configuration(ServiceParts(has_web_ports=False))
        self.assertNotIn("127.0.0.1:8444", self.show_plan())
        self.assertIn('+addr = "127.0.0.1:8444"', self.show_plan("--web-server"))

    def test_changed_configuration_is_refused_with_the_sections_that_it_needs(self) -> None:
        self.write_configuration(ServiceParts(has_letsencrypt=True), "# mine\n")
        refused = self.admin("quickstart", "example.org", "--dry-run", "-c", str(self.config), "--web-server")
        self.assertRegex(refused.stderr, r"lacks \[servers.webmail] at 127.0.0.1:8444.*\[servers.autoconfig] at 127")
        self.write_configuration(PROXIED, "# mine\n")
        self.assertIn("it has all that is needed", self.show_plan("--web-server"))

    def test_nginx_shows_the_certificate_of_the_operator_and_keeps_the_challenges(self) -> None:
        self.write_configuration(attrs.evolve(PROXIED, has_letsencrypt=False))
        shown = self.run_ok("web-server", "nginx", "-c", str(self.config))
        self.assertIn(f'ssl_certificate_key "{configuration.KEY_FILE}";', shown)
        self.assertNotIn("acme-challenge", shown)

    def test_nginx_gets_the_certificate_files_that_the_configuration_names(self) -> None:
        self.write_configuration(attrs.evolve(PROXIED, has_letsencrypt=False))
        self.config.write_text(self.config.read_text().replace(str(configuration.CERTIFICATE_FILE), "/srv/own.pem"))
        self.assertIn('ssl_certificate "/srv/own.pem";', self.run_ok("web-server", "nginx", "-c", str(self.config)))

    def test_command_is_refused_if_sora_has_the_ports_itself(self) -> None:
        self.write_configuration(ServiceParts())
        refused = self.admin("web-server", "caddy", "-c", str(self.config))
        self.assertEqual((refused.exit_code, refused.stdout), (1, ""))
        self.assertIn("--web-server", refused.stderr)
