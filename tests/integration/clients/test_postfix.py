"""Tests of LMTP delivery from a real, throw-away Postfix."""

import json
import re
import smtplib
import tempfile
from itertools import permutations
from pathlib import Path
from typing import ClassVar

from twisted.trial import unittest

from tests.integration.clients import corpus, oracle
from tests.integration.clients.postfix import Postfix
from tests.support.lab import ClientTestCase, Lab, messages_wanted
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import free_ports

LIMIT = 600.0
QUEUED_AS = re.compile(rb"with E?SMTP id (\w+)")
LENGTH = 3_000


def smtp_source_body(length: int) -> bytes:
    """Return what smtp-source makes up for a length: numbered lines of 80 octets, filled with X."""
    whole, rest = divmod(length, 80)
    lines = [b"%d" % (number % 10) + b"X" * 77 for number in range(1, whole + 1)]
    return b"\r\n".join([*lines, b"X" * rest, b""])


class PostfixTests(ClientTestCase):
    programs: ClassVar = ("postfix", "root")

    def setUp(self) -> None:
        super().setUp()
        self.postfix = Postfix(self.directory, self.lab.lmtp)
        self.addCleanup(self.postfix.stop)
        self.postfix.start()

    # Covers P2 of docs/develop/test-cases.md.
    @long_test
    def test_every_message_of_a_postfix_load_test_is_delivered_exactly_once(self) -> None:
        wanted = messages_wanted(50)
        self.run_program(
            *("smtp-source", "-c", "-s", "8", "-m", str(wanted), "-l", str(LENGTH)),
            *("-f", "load@example.net", "-t", self.account.address, f"127.0.0.1:{self.postfix.port}"),
            timeout=LIMIT,
        )
        sent = self.postfix.wait_for("sent", wanted, LIMIT)
        found = oracle.fetch_messages(self.lab, self.account)
        self.assertEqual(len(found), wanted)
        arrived = {match[1].decode() for one in found if (match := QUEUED_AS.search(one.data))}
        self.assertEqual(arrived, {re.search(r"\]: (\w+): to=", line)[1] for line in sent})
        (body,) = {one.data.partition(b"\r\n\r\n")[2] for one in found}
        self.assertEqual(body, smtp_source_body(LENGTH))
        self.assertEqual([one.uid for one in found], list(range(1, wanted + 1)))
        self.assertEqual(self.postfix.outcomes("deferred") + self.postfix.outcomes("bounced"), [])

    # Covers P4 of docs/develop/test-cases.md.
    def test_messages_arrive_unchanged_through_postfix(self) -> None:
        sent = corpus.messages(messages_wanted(21))
        with smtplib.SMTP("127.0.0.1", self.postfix.port) as client:
            for data in sent:
                client.sendmail("you@example.net", [self.account.address], data, mail_options=["BODY=8BITMIME"])
        self.postfix.wait_for("sent", len(sent), LIMIT)
        found = [oracle.without_trace(one.data) for one in oracle.fetch_messages(self.lab, self.account)]
        self.assertEqual(sorted(found), sorted(sent))

    @long_test
    def test_postfix_gets_a_separate_lmtp_status_for_each_recipient(self) -> None:
        other = self.lab.account()
        recipients = [self.account.address, other.address.replace("@", "+detail@"), "nobody@example.org"]
        with smtplib.SMTP("127.0.0.1", self.postfix.port) as client:
            client.sendmail("", recipients, corpus.message(0))
        sent = self.postfix.wait_for("sent", 2, LIMIT)
        (bounced,) = self.postfix.wait_for("bounced", 1, LIMIT)
        self.assertIn("to=<nobody@example.org>", bounced)
        self.assertIn("550 5.1.1", bounced)
        self.assertEqual(len(sent), 2)
        for account in (self.account, other):
            (one,) = oracle.fetch_messages(self.lab, account)
            self.assertEqual(oracle.without_trace(one.data), corpus.message(0))

    @long_test
    def test_letter_to_two_lists_and_a_member_reaches_each_member_once(self) -> None:
        """One member is named too, one discards the first list, and one discards both."""
        members = [self.account, *(self.lab.account() for _ in range(3))]
        lists = [f"{name}-{self.account.address}" for name in ("all", "dev")]
        config = ("--config", str(self.lab.config))
        for address in lists:
            self.lab.admin("forwards", "add", *config, address, *(one.address for one in members))
        for member, muted in ((members[0], lists), (members[1], lists[:1]), (members[2], lists)):
            script = f'require "envelope"; if envelope "to" {json.dumps(muted)} {{ discard; }}'
            self.lab.admin("sieve", "put", *config, "--email", member.address, "--activate", "-", stdin=script)
        orders = list(permutations([*lists, self.account.address]))
        with smtplib.SMTP("127.0.0.1", self.postfix.port) as client:
            for number, recipients in enumerate(orders):
                client.sendmail("you@example.net", recipients, corpus.message(number), mail_options=["BODY=8BITMIME"])
        self.postfix.wait_for("sent", 3 * len(orders), LIMIT)
        counts = [len(oracle.fetch_messages(self.lab, member)) for member in members]
        self.assertEqual(counts, [len(orders), len(orders), 0, len(orders)])

    @long_test
    def test_unusual_addresses_that_postfix_accepts_are_delivered(self) -> None:
        name, _, domain = self.account.address.partition("@")
        details = ("shop.", "a..b", "two words", "a/b=c%d", "", 'a"b', "a@b", "<x>", "ü", "x" * 1_500)
        quoted = [detail.replace('"', '\\"') for detail in details]
        recipients = [f'"{name}+{detail}"@{domain}' for detail in quoted] + [f"{name.upper()}@{domain.upper()}."]
        senders = ("zoë@example.net", "a..b.@example.net", '"o\'brien x"@example.net', "a@[192.0.2.1]", "MAILER-DAEMON")
        cases = [("you@example.net", one) for one in recipients]
        cases += [(one, self.account.address) for one in senders]
        with smtplib.SMTP("127.0.0.1", self.postfix.port) as client:
            client.ehlo()
            for number, (sender, recipient) in enumerate(cases):
                # Without SMTPUTF8, which smtplib would insist on.
                client.command_encoding = "utf-8"
                for command in (f"MAIL FROM:<{sender}>", f"RCPT TO:<{recipient}>"):
                    self.assertEqual(client.docmd(command)[0], 250, command)
                self.assertEqual(client.data(corpus.message(number))[0], 250)
        self.postfix.wait_for("sent", len(cases), LIMIT)
        self.assertEqual(self.postfix.outcomes("bounced"), [])
        self.assertEqual(len(oracle.fetch_messages(self.lab, self.account)), len(cases))


class OutageTests(unittest.SynchronousTestCase):
    @long_test
    def test_mail_that_postfix_deferred_during_an_outage_arrives_after_the_restart(self) -> None:
        require("postfix", "root")
        made = tempfile.TemporaryDirectory(prefix="sora-client-", ignore_cleanup_errors=True)
        self.addCleanup(made.cleanup)
        sent = corpus.messages(8)
        with Lab() as lab:
            account = lab.account()
            postfix = Postfix(Path(made.name), lab.lmtp)
            self.addCleanup(postfix.stop)
            postfix.start()
            with smtplib.SMTP("127.0.0.1", postfix.port) as client:
                client.sendmail("you@example.net", [account.address], sent[0])
                postfix.wait_for("sent", 1, LIMIT)
                lab.stop()
                for data in sent[1:]:
                    client.sendmail("you@example.net", [account.address], data, mail_options=["BODY=8BITMIME"])
            postfix.wait_for("deferred", len(sent) - 1, LIMIT)
            lab.start()
            postfix.wait_for("sent", len(sent), LIMIT)
            found = [oracle.without_trace(one.data) for one in oracle.fetch_messages(lab, account)]
        self.assertEqual(sorted(found), sorted(sent))


class RoundTripTests(unittest.SynchronousTestCase):
    """Mail sent by Sieve scripts leaves through the same Postfix and comes back to other accounts."""

    @long_test
    def test_sieve_redirect_and_vacation_reply_each_arrive_once_through_postfix(self) -> None:
        require("postfix", "root")
        made = tempfile.TemporaryDirectory(prefix="sora-client-", ignore_cleanup_errors=True)
        self.addCleanup(made.cleanup)
        (port,) = free_ports(1)
        relay = f'\n[relay]\ntype = "smtp"\nsmtp_host = "127.0.0.1:{port}"\nsmtp_tls = false\n'
        with Lab(relay) as lab:
            away, friend, colleague = lab.account(), lab.account(), lab.account()
            script = f'require "vacation"; vacation "I am away."; redirect "{colleague.address}";'
            admin = ("sieve", "put", "--config", str(lab.config), "--email", away.address, "--activate", "-")
            lab.admin(*admin, stdin=script)
            postfix = Postfix(Path(made.name), lab.lmtp, port)
            self.addCleanup(postfix.stop)
            postfix.start()
            header = f"From: {friend.address}\r\nTo: {away.address}\r\n".encode()
            sent = [header + one for one in corpus.messages(2)]
            with smtplib.SMTP("127.0.0.1", port) as client:
                for data in sent:
                    client.sendmail(friend.address, [away.address], data)
            # Two to the absent user, two to the colleague, and one vacation reply.
            postfix.wait_for("sent", 5, LIMIT)
            self.assertEqual(oracle.fetch_messages(lab, away), [])
            self.assertEqual(
                sorted(oracle.without_trace(one.data)[-40:] for one in oracle.fetch_messages(lab, colleague)),
                sorted(one[-40:] for one in sent),
            )
            (answer,) = oracle.fetch_messages(lab, friend)
            self.assertIn(b"\r\nAuto-Submitted: auto-replied", answer.data)
            self.assertIn(b"Return-Path: <>\r\n", answer.data)
            self.assertEqual(postfix.outcomes("bounced"), [])
