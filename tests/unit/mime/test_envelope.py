"""Tests of parsing a stored ENVELOPE back into header values."""

from datetime import UTC, datetime

from hypothesis import given
from hypothesis import strategies as some
from twisted.trial import unittest

from sora.mime import envelope
from sora.mime.describe import make_description
from sora.mime.envelope import EnvelopeAddress


class EnvelopeTests(unittest.SynchronousTestCase):
    def test_every_field_of_a_stored_imap_envelope_is_decoded(self) -> None:
        raw = (
            b'From: "Ann \\"A\\" \\\\ Other" <ann@example.com>, =?utf-8?q?J=C3=B6rg?= <j@example.net>\r\n'
            b"To: team: bob@example.org, carol@example.org;, undisclosed:;\r\nCc: root\r\n"
            b"Subject: " + "Grüße (1)".encode() + b" NIL {3}\r\nDate: Wed, 4 Mar 2026 23:30:00 +0100\r\n"
            b"Message-ID: <1@example.com>\r\nIn-Reply-To: <0@example.com>\r\n\r\n"
        )
        found = envelope.parse_envelope(make_description(raw).envelope)
        self.assertEqual(
            found.from_,
            (EnvelopeAddress('Ann "A" \\ Other', "ann@example.com"), EnvelopeAddress("Jörg", "j@example.net")),
        )
        self.assertEqual([one.email for one in found.to], ["bob@example.org", "carol@example.org"])
        self.assertEqual((found.cc, found.bcc, found.reply_to), ((EnvelopeAddress("", "root"),), (), found.from_))
        self.assertEqual((found.subject, found.date), ("Grüße (1) NIL {3}", datetime(2026, 3, 4, 22, 30, tzinfo=UTC)))
        self.assertEqual((found.message_id, found.in_reply_to), ("1@example.com", "0@example.com"))

    def test_message_without_a_header_has_an_empty_imap_envelope(self) -> None:
        found = envelope.parse_envelope(make_description(b"").envelope)
        self.assertEqual((found.subject, found.from_, found.date, found.message_id), ("", (), None, None))

    @given(some.text(), some.binary(max_size=2_000))
    def test_imap_envelope_built_from_a_random_header_can_be_parsed_back(self, subject: str, octets: bytes) -> None:
        for field in (b"Subject", b"From", b"To", b"Message-ID"):
            header = b"%b: %b\r\nCc: %b" % (field, subject.encode("utf-8", "replace"), octets)
            found = envelope.parse_envelope(make_description(b"In-Reply-To: <0@example.com>\r\n" + header).envelope)
            self.assertEqual(found.in_reply_to, "0@example.com", "the envelope has this field after the random ones")
