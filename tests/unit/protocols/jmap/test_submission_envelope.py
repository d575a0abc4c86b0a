"""Tests of the sender and recipients of a submission, from its envelope or its header."""

from datetime import UTC, datetime
from typing import Any

from twisted.trial import unittest

from sora.core.limits import ADDRESSES_MAX
from sora.protocols.jmap.errors import SetError
from sora.protocols.jmap.submission_envelope import SubmissionAddress, check_recipients, read_envelope, read_sent_header

NOW = datetime(2026, 12, 24, tzinfo=UTC)


def sent(header: str) -> bytes:
    """Return a header as recipients get it."""
    stored = header.replace("\n", "\r\n").encode()
    found = read_sent_header(stored, "today", "1")
    return found.octets + stored[found.stored_size :]


class HeaderTests(unittest.SynchronousTestCase):
    """The header that is sent, without Bcc."""

    def test_jmap_submission_removes_bcc_fields_with_their_continuation_lines(self) -> None:
        kept = "From: a@b\r\nDate: x\r\nMessage-ID: <1@2>\r\n"
        for hidden in (
            "Bcc: c@d\n",
            "bcc : c@d,\n e@f,\n\tg@h\n",
            "BCC:\n c@d\n",
            "Resent-Bcc: c@d\nBcc: e@f\n",
        ):
            header = f"From: a@b\n{hidden}Date: x\nMessage-ID: <1@2>\n\n"
            self.assertEqual(sent(header), kept.encode() + b"\r\n", hidden)
            self.assertEqual(sent(hidden + header.replace(hidden, "")), kept.encode() + b"\r\n", hidden)

    def test_jmap_submission_keeps_header_text_that_only_resembles_a_bcc_field(self) -> None:
        header = "From: a@b\nDate: x\nMessage-ID: <1@2>\nSubject: a\n Bcc: c@d\nX-Bcc: e\n\n"
        self.assertEqual(sent(header), header.replace("\n", "\r\n").encode())

    def test_jmap_submission_adds_bcc_addresses_to_the_envelope_recipients(self) -> None:
        header = b'From: A <a@b>\r\nTo: G: c@d, "e f"@g;\r\nCc: C@D\r\nBcc: h@i\r\n\r\n'
        found = read_sent_header(header, "today", "1@x")
        self.assertEqual(found.recipients, ("c@d", "e f@g", "C@D", "h@i"))
        self.assertEqual(found.stored_size, len(header) - 2)
        addresses = [one.email for one in check_recipients([SubmissionAddress(one) for one in found.recipients], 9)]
        self.assertEqual(addresses, ["c@d", '"e f"@g', "C@D", "h@i"])

    def test_jmap_submission_merges_recipients_whose_domains_differ_only_in_case_or_punycode(self) -> None:
        given = ("a@example.org", "a@Example.ORG", '"a"@EXAMPLE.org', "b@bücher.example", "b@xn--bcher-kva.example")
        found = check_recipients([SubmissionAddress(address) for address in given], 2)
        self.assertEqual([recipient.email for recipient in found], ["a@example.org", "b@bücher.example"])

    def test_generated_message_id_uses_the_from_domain(self) -> None:
        self.assertIn(b"Message-ID: <1@xn--bcher-kva.example>", sent("From: a@bücher.example\n\n"))

    def test_jmap_submission_detects_unparsable_recipients_in_the_header(self) -> None:
        many = ", ".join(f"r{number}@b" for number in range(ADDRESSES_MAX + 1))
        for value, is_unreadable in (
            ('"Bob Smith", c@d', True),
            ('"Bob <b@c>, d@e', True),
            ("b@c (Bob, d@e", True),
            (many, True),
            ('Nobody:;, "a, (b" <c@d> (e (f))', False),
        ):
            found = read_sent_header(f"From: a@b\r\nCc: {value}\r\n\r\n".encode(), "", "")
            self.assertEqual(bool(found.unreadable), is_unreadable, value[:50])

    def test_jmap_submission_refuses_several_from_addresses_without_a_sender_field(self) -> None:
        self.assertEqual(read_sent_header(b"From: a@b\r\nSender: c@d\r\n\r\n", "", "").originators.sender, "c@d")
        with self.assertRaises(SetError):
            read_sent_header(b"From: a@b, c@d\r\n\r\n", "", "")


class EnvelopeTests(unittest.SynchronousTestCase):
    """Clients name addresses with the parameters of SMTP."""

    def read(self, parameters: Any = None, **sender: Any) -> Any:
        """Read an envelope with parameters for its sender."""
        return read_envelope({"mailFrom": {"email": "a@b", "parameters": parameters, **sender}, "rcptTo": []})

    def test_holdfor_and_holduntil_set_the_delay_of_a_jmap_submission(self) -> None:
        for parameters, delay in (
            (None, 0.0),
            ({"HOLDFOR": "90"}, 90.0),
            ({"holdfor": None}, 7.0),
            ({"HOLDUNTIL": "2026-12-24T00:01:00Z"}, 60.0),
            ({"HOLDUNTIL": "2020-12-24T00:01:00+01:00"}, 0.0),
        ):
            self.assertEqual(self.read(parameters).find_delay(NOW, default=7.0), delay, parameters)

    def test_jmap_submission_refuses_holdfor_if_malformed_or_combined_with_holduntil(self) -> None:
        with self.assertRaises(SetError):
            self.read({"HOLDFOR": "1", "HOLDUNTIL": "2026-12-24T00:01:00Z"})
        for value in ("-1", "1.5", "٣", "9" * 12):
            with self.assertRaises(SetError):
                self.read({"HOLDFOR": value}).find_delay(NOW, default=7.0)

    def test_jmap_submission_drops_smtp_parameters_such_as_size_and_smtputf8(self) -> None:
        found = self.read({"SIZE": "1", "body": "8BITMIME", "SMTPUTF8": None, "RET": "FULL"})
        self.assertEqual(found.to_json()["mailFrom"], {"email": "a@b", "parameters": {"RET": "FULL"}})

    def test_jmap_submission_refuses_recipients_that_are_malformed_or_inject_smtp(self) -> None:
        for address in (
            "a@b\r\nRCPT TO:<c@d>",
            "a@b> x",
            "a@b c",
            "a",
            "@b",
            "a@",
            "a@[127.0.0.1]",
            "a\0@b",
            "x" * 600 + "@b",
        ):
            with self.assertRaises(SetError) as caught:
                check_recipients([SubmissionAddress(address)], 9)
            self.assertEqual(caught.exception.type, "invalidRecipients", address)
