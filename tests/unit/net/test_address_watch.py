"""New address records end the pause after a failed order."""

from functools import partial

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.net.address_watch import EARLY_ORDERS_MAX, FAILURES_MAX, WATCH_INTERVAL, AddressWatch
from sora.net.dns_client import DnsUnavailable

NAME = "mail.example.org"
SERVERS = ("192.0.2.53", "192.0.2.54")


class AddressWatchTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.resolver = {("example.org", "NS"): ["a", "b"], ("a", "A"): [SERVERS[0]], ("b", "A"): [SERVERS[1]]}
        self.zones = {"resolver": self.resolver, SERVERS[0]: {}, SERVERS[1]: {}}
        self.watch = AddressWatch(partial(self.query, "resolver"), lambda one: partial(self.query, one), self.clock)
        self.assertEqual(self.count_orders(1), 0)

    async def query(self, server: str, name: str, type: str) -> list[str]:
        if server not in self.zones:
            raise DnsUnavailable("no answer")
        return self.zones[server].get((name, type), [])

    def publish(self, type: str, *values: str) -> None:
        for server in SERVERS:
            self.zones[server][NAME, type] = list(values)

    def count_orders(self, minutes: int, failures: int = 1) -> int:
        count = 0
        for _ in range(minutes):
            self.clock.advance(WATCH_INTERVAL)
            count += self.successResultOf(aio.start(self.watch.has_new_addresses(NAME, failures)))
        return count

    def test_record_is_tried_once_when_all_name_servers_have_it_although_the_resolver_lacks_it(self) -> None:
        self.assertEqual(self.count_orders(5), 0)
        self.zones[SERVERS[0]][NAME, "A"] = ["192.0.2.1"]
        self.assertEqual(self.count_orders(5), 0)
        self.publish("A", "192.0.2.1")
        self.assertEqual((self.count_orders(1, failures=9), self.count_orders(90)), (1, 0))

    def test_resolver_counts_where_port_53_is_closed(self) -> None:
        self.zones = {"resolver": self.resolver | {(NAME, "A"): ["192.0.2.1"]}}
        self.assertEqual(self.count_orders(1), 1)

    def test_alias_into_another_zone_is_followed(self) -> None:
        self.publish("CNAME", "host.example.net")
        self.resolver["host.example.net", "A"] = ["192.0.2.1"]
        self.assertEqual(self.count_orders(1), 1)

    def test_restart_after_many_failures_orders_nothing_until_a_wrong_record_is_removed(self) -> None:
        self.publish("A", "192.0.2.1")
        self.publish("AAAA", "2001:db8::1")
        self.assertEqual(self.count_orders(5, failures=4), 0)
        self.publish("AAAA")
        self.assertEqual(self.count_orders(1, failures=4), 1)

    def test_new_addresses_end_no_pause_after_too_many_failures(self) -> None:
        self.assertEqual(self.count_orders(1), 0)
        self.publish("A", "192.0.2.1")
        self.assertEqual(self.count_orders(1, failures=FAILURES_MAX - 1), 1)
        self.publish("A", "192.0.2.2")
        self.assertEqual(self.count_orders(1, failures=FAILURES_MAX), 0)

    def test_ever_changing_records_stay_within_the_authoritys_limit(self) -> None:
        count = 0
        for minute in range(60):
            self.publish("A", f"192.0.2.{minute}")
            count += self.count_orders(1)
        self.assertEqual((count, self.count_orders(1)), (EARLY_ORDERS_MAX, 1))
