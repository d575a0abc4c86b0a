"""Forwards and replies through a real Postfix and a smarthost that takes only our own senders, as Amazon SES does."""

import json
import os
import smtplib
import tempfile
from email.message import Message
from email.utils import parseaddr
from pathlib import Path
from unittest import mock

from twisted.trial import unittest

from sora.host.checks.host_probe import HostProbe
from sora.host.setup import host
from sora.host.setup import postfix as postfix_setup
from sora.host.setup.smarthost import plan_report_settings
from tests.integration.clients.postfix import Postfix
from tests.support.lab import Lab
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import free_ports
from tests.support.smtp_sink import ReceivedMail, SmtpSink

LIMIT = 120.0
AUTHOR = "kim@example.edu"
TARGET = "zoe@example.com"
REFUSED_TARGET = "gone@example.com"
BODY = b"more than Postfix returns by default\r\n" * 3_000 + b"the end\r\n"


class SendingService(SmtpSink):
    """Takes only mail whose senders are all in the verified domain."""

    @property
    def taken(self) -> dict[str, Message]:
        return {recipient: mail.message for mail in self.received for recipient in mail.recipients}

    def answer_sender(self, address: str) -> str:
        return "250 ok" if address else "501 the sender is empty"

    def answer_recipient(self, address: str) -> str:
        return "550 unknown" if address == REFUSED_TARGET else "250 ok"

    def take_mail(self, mail: ReceivedMail) -> str:
        fields = [value for name in ("From", "Sender", "Return-Path") for value in mail.message.get_all(name, [])]
        if not all(parseaddr(value)[1].endswith("@example.org") for value in (mail.sender, *fields)):
            return "554 an address is not verified"
        return super().take_mail(mail)


@long_test
class SendingServiceTests(unittest.SynchronousTestCase):
    def start_host(self, settings: str = "") -> None:
        require("postfix", "root")
        self.service = self.enterContext(SendingService())
        (port,) = free_ports(1)
        relay = f'\n[relay]\ntype = "smtp"\nsmtp_host = "127.0.0.1:{port}"\nsmtp_tls = false\n{settings}'
        self.lab = self.enterContext(Lab(relay))
        main = plan_report_settings({}) | {"relayhost": f"[127.0.0.1]:{self.service.port}"}
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="sora-client-", ignore_cleanup_errors=True))
        lines = "".join(f"{name} = {value}\n" for name, value in main.items())
        self.postfix = Postfix(Path(folder), self.lab.lmtp, port, main=lines)
        self.enterContext(mock.patch.dict(os.environ, MAIL_CONFIG=f"{folder}/config"))
        setup = postfix_setup.Postfix()
        rule = postfix_setup.make_report_rule(setup.folder)
        rule.path.write_text(rule.text)
        self.assertFalse(HostProbe().holds_reports())
        setup.apply_changes([], postfix_setup.plan_report_services(setup.read_settings("relay.example.net")))
        self.assertTrue(HostProbe().holds_reports())
        self.assertEqual(postfix_setup.plan_report_services(setup.read_settings("relay.example.net")), [])
        self.addCleanup(self.postfix.stop)
        self.postfix.start()

    def admin(self, *words: str, stdin: str = "") -> str:
        return self.lab.admin(*words, "--config", str(self.lab.config), stdin=stdin)

    def send(self, recipient: str) -> None:
        header = f"From: Kim <{AUTHOR}>\r\nSender: desk@example.edu\r\nTo: {recipient}\r\n\r\n"
        with smtplib.SMTP("127.0.0.1", self.postfix.port) as client:
            client.sendmail(AUTHOR, [recipient], header.encode() + BODY)

    def test_message_that_can_neither_leave_nor_return_is_held_whole_without_a_postmaster(self) -> None:
        self.start_host()
        self.admin("forwards", "add", "info@example.org", TARGET, "--new-domain")
        self.send("info@example.org")
        self.postfix.wait_for("bounced", 2, LIMIT)
        self.assertTrue(any(mail.is_unreturned for _ in range(500) for mail in HostProbe().read_queue()))
        (held,) = (self.postfix.directory / "queue" / "hold").iterdir()
        self.assertTrue(BODY.decode().replace("\r", "") in host.run_program("postcat", "-bhq", held.name))
        self.assertEqual(self.service.taken, {})

    def test_with_own_senders_forwards_and_replies_leave_and_a_refused_forward_is_kept(self) -> None:
        self.start_host("own_senders_only = true\n")
        away = self.lab.account().address
        self.admin("forwards", "add", "info@example.org", TARGET)
        script = f'require "vacation"; vacation "Away"; redirect "{REFUSED_TARGET}";'
        self.admin("sieve", "put", "--email", away, "--activate", "-", stdin=script)
        self.send("info@example.org")
        self.send(away)
        # Both messages, the forward, the reply, and the report about the redirect.
        self.postfix.wait_for("sent", 5, LIMIT)
        forward = self.service.taken[TARGET]
        self.assertEqual(forward["From"], "Kim via info <info@example.org>")
        self.assertEqual(forward["Reply-To"], f"Kim <{AUTHOR}>")
        self.assertIn("auto-replied", self.service.taken[AUTHOR]["Auto-Submitted"])
        listings = (json.loads(self.admin("relay", "list", "--status", "failed", "--json")) for _ in range(200))
        (kept,) = next(filter(None, listings))
        self.assertIn("the end", self.admin("relay", "show", str(kept["id"])))
        self.assertIn("neither be forwarded nor returned", self.admin("doctor", "relay"))
        self.assertEqual(len(self.postfix.outcomes("bounced")), 1)
