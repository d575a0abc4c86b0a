"""Postfix's log shows whether the container engine hides the clients."""

from twisted.trial import unittest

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
