"""Tests of the ManageSieve URL that the IMAP server announces."""

from twisted.trial import unittest

from sora.app.wiring.servers import find_sieve_url
from sora.config.load import parse_configuration


class SieveServerTests(unittest.SynchronousTestCase):
    """The address of ManageSieve that IMAP clients are told (RFC 6785 2.1)."""

    def find_url(self, *servers: str) -> bytes:
        """Return the URL for ManageSieve servers with the given settings."""
        sections = (f'[servers.sieve{number}]\ntype = "managesieve"\n{one}\n' for number, one in enumerate(servers))
        return find_sieve_url(
            parse_configuration("".join(sections) or '[servers.imap]\naddr = ":143"\n'), "mail.example.org"
        )

    def test_url_of_the_managesieve_server_omits_the_default_port_4190(self) -> None:
        self.assertEqual(self.find_url('addr = ":4190"'), b"sieve://mail.example.org")
        self.assertEqual(self.find_url('addr = ":2000"'), b"sieve://mail.example.org:2000")

    def test_advertised_sieve_url_uses_the_configured_managesieve_hostname(self) -> None:
        self.assertEqual(self.find_url('addr = ":4190"\nhostname = "sieve.example.org"'), b"sieve://sieve.example.org")

    def test_server_advertises_no_sieve_url_if_managesieve_listens_only_on_a_unix_socket(self) -> None:
        self.assertEqual(self.find_url('addr = "unix:/run/sieve"'), b"")
        self.assertEqual(self.find_url('addr = "unix:/run/sieve"', 'addr = ":4190"'), b"sieve://mail.example.org")

    def test_no_sieve_url_is_announced_without_a_managesieve_server(self) -> None:
        self.assertEqual(self.find_url(), b"")
