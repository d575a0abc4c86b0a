"""The kit of the tests fails when it should, and hides nothing."""

import io
import smtplib

from twisted.trial import unittest

from tests.support.package_resources import PackageResources
from tests.support.smtp_sink import ReceivedMail, SmtpSink
from tests.support.waiting import WaitTimedOut, poll_until, wait_until


class WaitingTests(unittest.SynchronousTestCase):
    def test_wait_returns_the_first_true_result(self) -> None:
        self.assertEqual(wait_until(["later", "first", ""].pop), "first")

    def test_timeout_names_the_condition_and_shows_the_details(self) -> None:
        with self.assertRaisesRegex(WaitTimedOut, "for the forward\nthe log"):
            wait_until(bool, "the forward", timeout=-1, details=lambda: "the log")
        self.failureResultOf(poll_until(bool, timeout=-1), WaitTimedOut)


class PackageResourceTests(unittest.SynchronousTestCase):
    def test_server_lasts_for_the_package_of_its_tests_wherever_it_is_defined(self) -> None:
        resources, servers = PackageResources(), []
        get_server = resources.share_in_package(lambda stack: stack.enter_context(io.StringIO()))
        for module in ("tests.clients.test_a", "tests.clients.test_b", "tests.proxy.test_a"):
            resources.enter_module(module)
            servers.append(get_server())
        self.assertIs(servers[0], servers[1])
        self.assertEqual([server.closed for server in servers], [True, True, False])


class SmtpSinkTests(unittest.SynchronousTestCase):
    def test_sink_keeps_the_envelope_and_the_exact_content(self) -> None:
        sink = self.enterContext(SmtpSink())
        mail = ReceivedMail("ann@example.org", ["bob@example.net", "eve@example.net"], b"Subject: dot\r\n\r\n.\r\n")
        with smtplib.SMTP("127.0.0.1", sink.port, "client.example.org") as client:
            client.sendmail(*mail)
        self.assertEqual((sink.received, sink.subjects), ([mail], {"dot": 1}))
