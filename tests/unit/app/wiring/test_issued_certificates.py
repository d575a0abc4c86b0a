"""When the first certificate of a host is ordered."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.app.wiring.issued_certificates import DNS_INTERVAL, HostReadiness
from sora.config.letsencrypt import LetsEncryptSection
from sora.net.dns_client import DnsUnavailable

MAIN = "mail.example.org"


class ReadinessTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.addresses = {MAIN: ["192.0.2.1", "192.0.2.2"]}
        self.queries: list[str] = []
        section = LetsEncryptSection(domains=(MAIN, "imap.example.org"), autoconfig_domains=("example.org",))
        self.readiness = HostReadiness(section, self.query, self.clock)

    async def query(self, name: str, type: str) -> list[str]:
        self.queries.append(name)
        if not self.addresses:
            raise DnsUnavailable("no answer")
        return self.addresses.get(name, []) if type == "A" else []

    def can_begin(self, name: str) -> bool:
        return self.successResultOf(aio.start(self.readiness.can_begin(name)))

    def test_acme_order_for_an_explicitly_configured_host_needs_no_dns_check(self) -> None:
        self.addresses = {}
        self.assertTrue(self.can_begin(MAIN) and self.can_begin("imap.example.org"))
        self.assertEqual(self.queries, [])

    def test_acme_client_orders_no_autoconfig_certificate_until_dns_points_to_this_server(self) -> None:
        name = "autoconfig.example.org"
        for addresses, expected in (([], False), (["198.51.100.1"], False), (["192.0.2.2"], True)):
            self.addresses[name] = addresses
            self.assertEqual(self.can_begin(name), expected, addresses)
            self.clock.advance(DNS_INTERVAL)
        self.addresses = {}
        self.assertFalse(self.can_begin(name), "no DNS server answers")

    def test_acme_client_caches_the_dns_check_of_a_host_name(self) -> None:
        name = "autodiscover.example.org"
        self.assertFalse(self.can_begin(name))
        self.addresses[name] = self.addresses[MAIN]
        self.queries.clear()
        self.assertFalse(self.can_begin(name))
        self.assertEqual(self.queries, [])
        self.clock.advance(DNS_INTERVAL)
        self.assertTrue(self.can_begin(name))
