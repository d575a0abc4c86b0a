"""Postfix's log shows whether the container engine hides the clients."""

import sys
from ipaddress import IPv4Address
from pathlib import Path

from twisted.trial import unittest

from sora.host.checks import hidden_clients
from sora.host.checks.hidden_clients import find_shared_address

GATEWAY = "172.18.0.1"
HIDDEN = f"4F2A: client=unknown[{GATEWAY}]"


class HiddenClientTests(unittest.SynchronousTestCase):
    def find_address(self, *lines: str) -> str | None:
        log = "".join(f"Jan 01 10:00:00 mail postfix/smtpd[7]: {line}\n" for line in lines)
        return find_shared_address(log, [GATEWAY])

    def test_mail_only_from_the_gateway_and_from_loopback_is_noticed(self) -> None:
        self.assertEqual(self.find_address(HIDDEN, *["4F2B: client=localhost[127.0.0.1]"] * 5), GATEWAY)
        self.assertEqual(self.find_address(f"NOQUEUE: reject: RCPT from unknown[{GATEWAY}]: 454"), GATEWAY)

    def test_monitor_and_some_mail_of_the_own_machine_are_harmless(self) -> None:
        self.assertIsNone(self.find_address(f"connect from unknown[{GATEWAY}]"))
        self.assertIsNone(self.find_address(HIDDEN, "4F2B: client=mx.example.com[192.0.2.2]"))

    def test_route_without_a_gateway_is_left_out(self) -> None:
        number = int.from_bytes(IPv4Address(GATEWAY).packed, sys.byteorder)
        routes = f"Iface Destination Gateway\neth0 00000000 {number:08X}\neth0 000012AC 00000000\n"
        self.assertEqual(hidden_clients.list_gateways(routes), [GATEWAY])

    def test_warning_needs_a_log_and_ends_when_recent_clients_are_visible(self) -> None:
        log = Path(self.mktemp())
        self.patch(hidden_clients, "_POSTFIX_LOG", log)
        self.patch(hidden_clients, "_LOG_END_SIZE", 1000)
        self.patch(hidden_clients, "list_ipv4_addresses", lambda: [IPv4Address(GATEWAY)])
        self.assertIsNone(hidden_clients.find_hiding_address())
        line = f"postfix/smtpd[7]: {HIDDEN}\n"
        log.write_text(line)
        self.assertEqual(hidden_clients.find_hiding_address(), GATEWAY)
        log.write_text(line * 100 + line.replace(GATEWAY, "203.0.113.77") * 20)
        self.assertIsNone(hidden_clients.find_hiding_address())
