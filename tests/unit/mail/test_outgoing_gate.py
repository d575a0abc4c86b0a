"""Tests that all queued mail passes the outgoing gate before a carrier gets it."""

import ast
from email import message_from_bytes
from email.message import Message
from pathlib import Path
from typing import Any

from twisted.internet.defer import fail, succeed
from twisted.trial.unittest import SynchronousTestCase

import sora
from sora.core.accounts.account_states import AccountKind
from sora.core.accounts.organisation_states import OrganisationState
from sora.core.errors import DatabaseUnavailable
from sora.mail.passed_on import SUPPLIED_MARK
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.carrier import CarrierAccepted, CarrierPostponed, CarrierRefused, OutgoingLetter
from sora.storage.interfaces.holds import QueueHold
from sora.storage.interfaces.outbox import TRAINING_REASONS, OutboxState, OutgoingReason
from tests.unit.jobs.relay_case import RelayTestCase

OWN = b"From: a@example.org\r\n\r\nText\r\n"
OF_ACCOUNTS = [reason for reason in OutgoingReason if reason not in (*TRAINING_REASONS, OutgoingReason.REPORT)]
WRITTEN_BY_ACCOUNTS = [reason for reason in OF_ACCOUNTS if reason is not OutgoingReason.REDIRECT]


# Covers P12 of docs/develop/test-cases.md.
class QueuedMailTests(RelayTestCase):
    def send(self, reason: OutgoingReason, head: bytes = OWN, **given: Any) -> list[bytes]:
        """Queue a message, and return what the relay gets for its recipient."""
        self.carrier.letters.clear()
        self.add(reason=reason, head=head, **given)
        return [letter.content for letter in self.carrier.letters if letter.recipient == "b@example.net"]

    def restart(self, **options: Any) -> None:
        self.successResultOf(self.relay.stopService())
        self.make(**options)

    def test_outgoing_mail_gets_crlf_line_ends_in_its_header(self) -> None:
        for reason in WRITTEN_BY_ACCOUNTS:
            self.assertEqual(self.send(reason, OWN.replace(b"\r\n", b"\n", 2)), [OWN], reason)

    def test_outgoing_mail_gets_a_normalized_from_header(self) -> None:
        for reason in WRITTEN_BY_ACCOUNTS:
            sent = self.send(reason, b'From: a@example.org("<boss@example.org>)\r\n\r\n')
            self.assertEqual(sent, [b'From: "(boss at example.org)" <a@example.org>\r\n\r\n'], reason)

    def test_outgoing_mail_is_not_sent_if_the_account_does_not_own_the_sender_address(self) -> None:
        for reason in (*WRITTEN_BY_ACCOUNTS, OutgoingReason.REPORT):
            for head in (b"From: boss@example.org\r\n\r\n", b"X: y\rFrom: boss@example.org\r\r\n" + OWN):
                self.assertEqual(self.send(reason, head), [], reason)
            self.assertEqual(self.send(reason, sender="boss@example.org"), [], reason)
        self.assertEqual({mail.state for mail in self.queue()}, {OutboxState.FAILED})

    def test_mail_of_an_inactive_account_is_not_sent(self) -> None:
        for reason in OF_ACCOUNTS:
            self.assertEqual(self.send(reason, account=None), [], reason)
        for status in (AccountStatus.SUSPENDED, AccountStatus.DELETED):
            self.successResultOf(self.store.accounts.set_status(self.account, status))
            for reason in OF_ACCOUNTS:
                self.assertEqual(self.send(reason), [], reason)
        self.assertEqual({mail.error for mail in self.queue()}, {"the account is not active"})

    def test_leaver_sends_nothing_except_the_automatic_reply(self) -> None:
        self.successResultOf(self.store.accounts.set_kind(self.account, AccountKind.LEAVER))
        self.assertEqual([reason for reason in OF_ACCOUNTS if self.send(reason)], [OutgoingReason.VACATION])

    def test_queued_outgoing_mail_is_not_sent_after_the_account_is_suspended(self) -> None:
        self.carrier.answer = lambda _: fail(CarrierPostponed("451 later"))
        self.send(OutgoingReason.SUBMISSION)
        self.send(OutgoingReason.REDIRECT, sender="stranger@example.net")
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED))
        self.carrier.letters.clear()
        self.carrier.answer = lambda _: succeed(CarrierAccepted("relay"))
        self.clock.pump([60.0] * 15)
        self.assertEqual(self.carrier.letters, [])
        self.clock.pump([60.0] * 10)
        [report] = self.carrier.letters
        self.assertEqual(report.recipient, "stranger@example.net")
        self.assertIn(b"Status: 5.7.1", report.content)

    def set_terms(self, **terms: object) -> None:
        self.successResultOf(self.store.domains.set_terms("example.org", terms))

    def test_forwarded_and_scheduled_mail_waits_for_the_end_of_a_lock_beyond_the_maximum_age(self) -> None:
        self.set_terms(state=OrganisationState.LOCKED)
        self.assertEqual(self.send(OutgoingReason.SUBMISSION) + self.send(OutgoingReason.REDIRECT), [])
        self.clock.pump([5.0, 3_600.0, 0.0])
        self.assertEqual([mail.error for mail in self.queue()].count(QueueHold.ORGANISATION.value), 2)
        self.set_terms(state=OrganisationState.ACTIVE)
        self.clock.pump([1.0, 0.0])
        self.assertEqual(len(self.carrier.letters), 2)

    def test_forwards_cannot_use_up_the_sending_limits_of_people(self) -> None:
        self.restart(rate_limit=2)
        self.set_terms(max_recipients=2)
        for reason in (OutgoingReason.REDIRECT, OutgoingReason.SUBMISSION):
            self.assertEqual([len(self.send(reason)) for _ in range(3)], [1, 1, 0])

    def test_outgoing_rate_limit_drops_automatic_replies_but_delays_redirects_and_submissions(self) -> None:
        self.restart(rate_limit=2, max_age=86_400.0)
        reasons = [OutgoingReason.SUBMISSION] * 2 + [*OF_ACCOUNTS]
        self.assertEqual([len(self.send(reason)) for reason in reasons], [1] * 2 + [0] * 5)
        waiting = {mail.reason for mail in self.queue() if mail.state is OutboxState.PENDING}
        self.assertEqual(waiting, {OutgoingReason.REDIRECT, OutgoingReason.SUBMISSION})
        self.clock.pump([60.0] * 66)
        self.assertEqual(len(self.carrier.letters), 2)

    def test_forward_above_the_limit_of_its_organisation_waits_and_at_last_returns(self) -> None:
        self.successResultOf(self.store.domains.set_terms("example.org", {"max_recipients": 0}))
        for _ in range(2):
            self.assertEqual(self.send(OutgoingReason.REDIRECT, sender="stranger@example.net"), [])
        self.successResultOf(self.store.domains.set_terms("example.org", {"max_recipients": 1}))
        self.clock.pump([60.0] * 25)
        recipients = [letter.recipient for letter in self.carrier.letters]
        self.assertEqual(recipients, ["b@example.net", "stranger@example.net"])

    def test_retry_of_outgoing_mail_does_not_count_against_the_hourly_limit_again(self) -> None:
        self.restart(rate_limit=1, retry_backoff=(4_000.0,), max_age=86_400.0)
        self.carrier.answer = lambda _: fail(CarrierPostponed("451 later"))
        self.send(OutgoingReason.SUBMISSION)
        self.carrier.answer = lambda _: succeed(CarrierAccepted("relay"))
        self.clock.pump([60.0] * 70)
        self.assertEqual((self.queue(), self.send(OutgoingReason.VACATION)), ([], [OWN]))

    def test_outgoing_gate_refuses_a_bounce_with_a_non_empty_envelope_sender(self) -> None:
        report = b"From: postmaster@mx.example.org\r\n\r\n"
        self.assertEqual(self.send(OutgoingReason.REPORT, report), [])
        self.assertEqual(self.send(OutgoingReason.REPORT, report, sender=""), [report])

    def test_submitted_mail_is_marked_for_dkim_signing_but_redirected_mail_is_not(self) -> None:
        self.restart(issues_tickets=True)
        self.assertEqual(self.send(OutgoingReason.REDIRECT), [OWN])
        for reason in WRITTEN_BY_ACCOUNTS:
            self.assertRegex(self.send(reason)[0], rb"\AX-Sora-Sign-For: \d+\.\w{32}\r\nFrom: ")

    def test_outgoing_mail_stays_queued_while_the_database_cannot_check_the_sender(self) -> None:
        patch = self.patch(self.store.submissions, "count_recipients", lambda *_, **__: fail(DatabaseUnavailable("x")))
        self.assertEqual(self.send(OutgoingReason.SUBMISSION), [])
        patch.restore()
        self.clock.pump([5.0, 0.0])
        self.assertEqual((self.sent_to(), self.queue()), (["b@example.net"], []))


TRACE = b"Delivered-To: a@example.org\r\n"
STRANGER = b"From: Kim <kim@example.edu>\r\n"


class UnchangedForwardTests(RelayTestCase):
    def forward(self, content: bytes) -> bytes:
        self.add(reason=OutgoingReason.REDIRECT, head=content)
        return self.carrier.letters.pop().content

    def test_author_cannot_make_a_sending_service_add_recipients(self) -> None:
        for mark in (b"", SUPPLIED_MARK):
            for name in (b"X-SMTPAPI", b"x-msys-api ", b"X-MC-BccAddress", b"X-MJ-TemplateErrorReporting"):
                rest = name + b":\r\n v@example.com\r\n" + STRANGER + b"\r\n"
                self.assertEqual(self.forward(mark + TRACE + rest), TRACE + b"X-Original-" + rest)

    def test_signed_fields_of_a_service_and_the_body_stay(self) -> None:
        content = TRACE + STRANGER + b"X-MJ-Mid: 1\r\nno field\r\n\r\nX-SMTPAPI: {}\r\n"
        self.assertEqual(self.forward(content), content)


class SuppliedMailTests(RelayTestCase):
    def redirect(self, fields: bytes, **given: Any) -> OutgoingLetter:
        self.add(reason=OutgoingReason.REDIRECT, head=SUPPLIED_MARK + TRACE + fields + b"\r\nText\r\n", **given)
        return self.carrier.letters.pop()

    def test_own_message_and_that_of_a_stranger_for_another_server_stay_unchanged(self) -> None:
        for fields in (b"From: a@example.org\r\n", STRANGER):
            self.assertEqual(self.redirect(fields).content, TRACE + fields + b"\r\nText\r\n")

    def test_message_that_may_not_be_passed_on_leaves_in_the_name_of_the_account(self) -> None:
        for letter in (
            self.redirect(b"From: Kim <boss@example.org>\r\n"),
            self.redirect(STRANGER + b"From : boss@example.org\r\n"),
            self.redirect(STRANGER + b"Sender: boss@example.org\r\nResent-From: boss@example.org\r\n"),
            self.redirect(STRANGER + b"DKIM-Signature: v=1;\r\n b=x\r\n", sender="boss@example.org"),
            self.redirect(STRANGER, recipient="clerk@example.org"),
        ):
            message = message_from_bytes(letter.content)
            self.assertEqual((letter.sender, message["From"]), ("a@example.org", "Kim via a <a@example.org>"))
            self.assertEqual(message.keys(), ["Delivered-To", "From", "X-Original-From", "Reply-To"])
            self.assertEqual(message.get_payload(), "Text\r\n")

    def test_replaced_author_keeps_the_reply_address_and_is_no_address_in_the_name(self) -> None:
        message = message_from_bytes(self.redirect(b"From: boss@example.org\r\nReply-To: r@example.edu\r\n").content)
        self.assertEqual(message["From"], '"boss at example.org via a" <a@example.org>')
        self.assertEqual(message.get_all("Reply-To"), ["r@example.edu"])


class SendingServiceTests(RelayTestCase):
    FORWARD = TRACE + STRANGER + b"\r\n"

    def make(self, **options: Any) -> None:
        super().make(own_senders_only=True, **options)

    def count_after_retention(self) -> int:
        """Return the number of unreturned messages that the clean-up leaves."""
        self.clock.advance(0)
        self.successResultOf(self.store.outbox.delete_expired(failed=-1.0))
        return self.successResultOf(self.store.outbox.count_backlog()).unreturned

    def forward(self, fields: bytes) -> Message:
        self.add(head=TRACE + fields + b"\r\n")
        return message_from_bytes(self.carrier.letters.pop().content)

    def test_author_cannot_give_instructions_to_the_service(self) -> None:
        fields = b'X-SMTPAPI: {"to":\r\n ["v@example.com"]}\r\nX-MC-BccAddress: v@example.com\r\n'
        self.assertNotIn("v@example.com", str(self.forward(STRANGER + fields)))

    def test_repeated_fields_are_renamed(self) -> None:
        message = self.forward(
            STRANGER + b"Delivered-To: k@example.edu\r\n" + b"Message-ID: <1@a>\r\nReceived: x\r\n" * 2
        )
        self.assertEqual(message.get_all("Delivered-To"), ["a@example.org"])
        self.assertEqual(message["X-Original-Delivered-To"], "k@example.edu")
        self.assertEqual(message.get_all("Message-ID"), ["<1@a>"])
        self.assertEqual(message.get_all("Received"), ["x", "x"])

    def test_reply_address_is_valid_or_absent(self) -> None:
        for fields, expected in (
            (STRANGER + b"Reply-To: \r\n", ["Kim <kim@example.edu>"]),
            (STRANGER + b"Reply-To: <>\r\n", ["Kim <kim@example.edu>"]),
            (b'From: "k m"@example.edu\r\n', ['"k m"@example.edu']),
            (STRANGER + b"Reply-To: r@example.edu," + b" " * 4_069 + b"s@example.com\r\n", ["r@example.edu"]),
            (b"From: MAILER-DAEMON\r\n", None),
        ):
            self.assertEqual(self.forward(fields).get_all("Reply-To"), expected)

    def test_only_forwards_to_other_servers_get_the_address_of_the_account(self) -> None:
        self.add(head=self.FORWARD, sender="")
        self.add(head=self.FORWARD, sender="", recipient="clerk@example.org")
        outside, inside = self.carrier.letters
        self.assertEqual((outside.sender, outside.dsn_options.notify), ("a@example.org", None))
        self.assertEqual(message_from_bytes(outside.content)["From"], "Kim via a <a@example.org>")
        self.assertEqual((inside.sender, inside.content), ("", self.FORWARD))

    def test_automatic_reply_gets_a_sender_and_asks_for_no_report(self) -> None:
        self.add(reason=OutgoingReason.VACATION, head=OWN, sender="")
        [letter] = self.carrier.letters
        self.assertEqual((letter.sender, letter.dsn_options.notify), ("a@example.org", "NEVER"))

    def test_report_about_a_forward_is_kept_and_one_about_other_mail_is_forwarded(self) -> None:
        report = b"Content-Type: multipart/report; report-type=delivery-status\r\n" + self.FORWARD
        self.add(head=self.FORWARD + b"X-Sora-Loop: 1\r\n", sender="MAILER-DAEMON@example.edu")
        self.add(head=report, sender="")
        self.assertEqual((self.sent_to(), self.count_after_retention()), ([], 2))
        self.add(head=report + b"\r\nReceived: by x\r\n", sender="")
        self.assertEqual(self.sent_to(), ["b@example.net"])

    def test_last_report_of_postfix_is_kept_wherever_the_forward_leads(self) -> None:
        report = self.FORWARD + b"X-Sora-Loop: 1\r\n"
        self.add(head=report, sender="double-bounce@mx.example.org", recipient="clerk@example.org")
        self.assertEqual((self.sent_to(), self.count_after_retention()), ([], 1))

    def test_refused_forward_stays_until_its_report_has_left(self) -> None:
        self.carrier.answer = lambda _: fail(CarrierRefused("554 no"))
        self.add(head=self.FORWARD, sender="kim@example.edu")
        self.assertEqual([self.count_after_retention() for _ in range(2)], [1, 1])
        self.carrier.answer = lambda _: succeed(CarrierAccepted("relay"))
        self.successResultOf(self.store.outbox.retry([self.queue()[1].id]))
        self.assertEqual((self.count_after_retention(), self.queue()), (0, []))
        self.assertEqual(self.carrier.letters[-1].sender, "postmaster@mx.example.org")


# Covers P12 of docs/develop/test-cases.md.
class GateBypassTests(SynchronousTestCase):
    def test_only_approved_source_files_create_outgoing_mail_or_smtp_clients(self) -> None:
        allowed = {
            # The reports of `doctor` are no user's mail, and must leave without the database.
            "OutgoingLetter": {"mail/outgoing_gate.py", "admin/doctor/report.py"},
            "SmtpCarrier": {"app/wiring/relaying.py", "host/reports/sending.py"},
            "HttpCarrier": {"app/wiring/relaying.py"},
            "make_carrier": {"app/wiring/relaying.py", "host/reports/sending.py"},
            "SmtpConnection": {"relay/smtp.py"},
            # The test of a smarthost only signs in.
            "SMTP": {"host/setup/self_test.py", "host/checks/host_probe.py", "host/setup/smarthost.py"},
            "SMTP_SSL": {"host/setup/self_test.py", "host/setup/smarthost.py"},
        }
        source = Path(sora.__file__).parent
        for file in source.rglob("*.py"):
            text = file.read_text()
            if not any(f"{name}(" in text for name in allowed):
                continue
            for call in (node.func for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Call)):
                name = ast.unparse(call).rpartition(".")[2]
                if name in allowed:
                    self.assertIn(str(file.relative_to(source)), allowed[name], name)
