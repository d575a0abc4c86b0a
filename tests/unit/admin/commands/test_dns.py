"""`sora-admin dns`: records as a zone file has them."""

from tests.unit.admin.cli_case import CliTestCase

TEXT = """
[process]
hostname = "mail.example.org"
[autoconfig]
services = ["imaps://imap.example.org", "submissions://smtp.example.org"]
[servers.autoconfig]
addr = "127.0.0.1:8080"
"""


class DnsTests(CliTestCase):
    def test_dns_command_prints_records_without_opening_the_database(self) -> None:
        self.config.write_text(TEXT)
        lines = self.run_ok("dns", "-c", str(self.config), "Example.NET").splitlines()
        lines = [line for line in lines if not line.startswith(("; ", "mail.example.org."))]
        self.assertRegex(lines[0], r"\Aexample\.net\. +3600 IN MX 10 mail\.example\.org\.\Z")
        self.assertEqual(
            [line.split()[0] for line in lines[1:]],
            [
                "example.net.",
                "_dmarc.example.net.",
                "_imaps._tcp.example.net.",
                "_submissions._tcp.example.net.",
                "autoconfig.example.net.",
                "autodiscover.example.net.",
                "_autodiscover._tcp.example.net.",
            ],
        )
        self.assertEqual(self.opened, [])

    def test_dns_command_refuses_an_invalid_domain(self) -> None:
        self.assertEqual(self.admin("dns", "-c", str(self.config), "a b").exit_code, 2)
