"""Tests of downgrading messages for servers without 8BITMIME or SMTPUTF8."""

from email import message_from_bytes, policy
from email.message import EmailMessage
from typing import Any, cast

from twisted.trial.unittest import SynchronousTestCase

from sora.relay.conversion import ConversionImpossible, convert

TEXT = (
    'From: Jürgen Müller <j@example.org>, "Ädam" <a@exämple.net>\r\nTo: Café: b@example.net;\r\n'
    "Subject: =?utf-8?Q?Gr=C3=BC=C3=9Fe?= für dich\r\nMIME-Version: 1.0\r\n"
    "Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\n"
    "Grüße aus Köln \r\n.\r\n" + "und noch viel mehr " * 20 + "\r\n"
).encode()


def mixed(*parts: str, kind: str = "multipart/mixed", encoding: str = "8bit") -> bytes:
    """Return a message of several parts."""
    inside = "".join(f"--b\r\n{part}\r\n" for part in parts)
    return (
        f"MIME-Version: 1.0\r\nContent-Type: {kind}; boundary=b\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n"
        f"{inside}--b--\r\n"
    ).encode()


def read(raw: bytes) -> EmailMessage:
    """Read a message as a program that knows today's standards does."""
    return cast(EmailMessage, message_from_bytes(raw, policy=policy.default))


class ConversionTests(SynchronousTestCase):
    """What is sent where 8BITMIME or SMTPUTF8 is missing."""

    def convert_to_7bit(self, raw: bytes) -> EmailMessage:
        converted = convert(raw, eight_bit=False, utf8=False)
        self.assertTrue(converted.isascii(), converted)
        self.assertLessEqual(max(map(len, converted.split(b"\r\n"))), 998)
        return read(converted)

    def assert_impossible(self, raw: bytes, status: str, **offered: bool) -> None:
        error = self.assertRaises(ConversionImpossible, convert, raw, **{"eight_bit": False, "utf8": False, **offered})
        self.assertEqual(error.status, status)

    def test_message_is_relayed_unchanged_if_it_needs_no_7bit_conversion(self) -> None:
        self.assertEqual(convert(TEXT, eight_bit=True, utf8=True), TEXT)
        self.assertEqual(convert(b"Subject: x\r\n\r\ny", eight_bit=False, utf8=False), b"Subject: x\r\n\r\ny")

    def test_conversion_to_7bit_fails_if_the_encoded_from_or_sender_header_would_be_too_long(self) -> None:
        for name in ("From", "Sender", "resent-from"):
            self.assert_impossible(f"{name}: {'(é) ' * 100}<a@example.org>\r\n\r\n".encode(), "5.6.3")
        self.assertEqual(self.convert_to_7bit(f"From: {'é' * 400} <a@example.org>\r\n\r\n".encode()).keys(), ["From"])

    def test_conversion_to_7bit_preserves_text_and_header_values(self) -> None:
        message = self.convert_to_7bit(TEXT)
        self.assertEqual(message["content-transfer-encoding"], "quoted-printable")
        self.assertEqual(message.get_content().replace("\r\n", "\n"), read(TEXT).get_content().replace("\r\n", "\n"))
        self.assertEqual(message["subject"], "Grüße für dich")
        people = [(one.display_name, one.addr_spec) for one in cast(Any, message["from"]).addresses]
        self.assertEqual(people, [("Jürgen Müller", "j@example.org"), ("Ädam", "a@xn--exmple-cua.net")])
        self.assertEqual(cast(Any, message["to"]).groups[0].display_name, "Café")

    def test_smtp_client_keeps_an_8bit_body_but_converts_the_header_if_the_relay_lacks_smtputf8(self) -> None:
        converted = convert(TEXT, eight_bit=True, utf8=False)
        head, _, body = converted.partition(b"\r\n\r\n")
        self.assertTrue(head.isascii())
        self.assertEqual(body, TEXT.partition(b"\r\n\r\n")[2])

    def test_conversion_to_7bit_adds_a_charset_to_undeclared_8bit_text(self) -> None:
        message = self.convert_to_7bit("Subject: x\r\n\r\nGrüße\r\n".encode())
        self.assertEqual((message.get_content_charset(), message.get_content().strip()), ("utf-8", "Grüße"))
        self.assertEqual(message["mime-version"], "1.0")
        self.assertEqual(
            self.convert_to_7bit(b"Subject: x\r\n\r\nGr\xfc\xdfe\r\n").get_content_charset(), "unknown-8bit"
        )

    def test_conversion_to_7bit_encodes_each_part_and_labels_the_multipart_as_7bit(self) -> None:
        name = 'Content-Disposition: attachment; filename="Übersicht.bin"'
        raw = mixed(
            "Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\nÄ bit of text",
            f"Content-Type: application/octet-stream\r\nContent-Transfer-Encoding: binary\r\n{name}\r\n\r\n\x00\x01ÿ\n",
            "Content-Type: message/rfc822\r\nContent-Transfer-Encoding: 8bit\r\n\r\nSubject: Ö\r\n\r\nÜ",
            "\r\nplain",
        )
        message = self.convert_to_7bit(raw)
        self.assertEqual(message["content-transfer-encoding"], "7bit")
        text, data, inner, plain = cast(Any, message).iter_parts()
        self.assertEqual((text.get_content().strip(), plain.get_content().strip()), ("Ä bit of text", "plain"))
        self.assertEqual((data.get_content(), data.get_filename()), ("\x00\x01ÿ\n".encode(), "Übersicht.bin"))
        self.assertEqual(inner["content-transfer-encoding"], "7bit")
        self.assertEqual((inner.get_content()["subject"], inner.get_content().get_content().strip()), ("Ö", "Ü"))

    def test_binary_mime_parts_are_encoded_even_for_a_relay_with_8bitmime(self) -> None:
        raw = mixed(
            "Content-Transfer-Encoding: binary\r\nContent-Type: image/x\r\n\r\n\n\r\0" + "x" * 2000, encoding="binary"
        )
        message = read(convert(raw, eight_bit=True, utf8=True))
        (image,) = cast(Any, message).iter_parts()
        self.assertEqual(image.get_content(), b"\n\r\0" + b"x" * 2000)
        self.assertEqual(message["content-transfer-encoding"], "8bit")

    def test_conversion_to_7bit_never_changes_a_signed_part(self) -> None:
        signature = "Content-Type: application/pgp-signature\r\n\r\nsigned"
        signed = "Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\n"
        self.assert_impossible(mixed(signed + "Ä", signature, kind="multipart/signed"), "5.6.2")
        inner = f"Content-Type: multipart/mixed; boundary=c\r\n\r\n--c\r\n{signed}Ä\r\n--c--\r\n"
        self.assert_impossible(mixed(inner, signature, kind="multipart/signed"), "5.6.2")
        named = "Content-Type: text/plain; name=Ä\r\n\r\nx"
        self.assert_impossible(mixed(named, signature, kind="multipart/signed"), "5.6.2", eight_bit=True)
        whole = mixed(signed + "A", signature + "Ä", kind="multipart/signed")
        converted = convert(whole, eight_bit=False, utf8=False)
        self.assertTrue(converted.isascii())
        self.assertIn(f"--b\r\n{signed}A\r\n--b".encode(), converted)

    def test_conversion_to_7bit_encodes_an_attached_utf8_message_but_refuses_a_partial_message(self) -> None:
        message = self.convert_to_7bit(mixed("Content-Type: message/global\r\n\r\nFrom: jürgen@example.org\r\n\r\nÄ"))
        (part,) = cast(Any, message).iter_parts()
        self.assertEqual(part["content-transfer-encoding"], "quoted-printable")
        headers = mixed("Content-Type: message/global-headers\r\n\r\nFrom: jürgen@example.org\r\n\r\n")
        (part,) = cast(Any, read(convert(headers, eight_bit=True, utf8=False))).iter_parts()
        self.assertEqual(part["content-transfer-encoding"], "quoted-printable")
        status = "Content-Type: message/delivery-status\r\n\r\nReporting-MTA: dns; x\r\n\r\nDiagnostic-Code: smtp; Ä"
        (part,) = cast(Any, self.convert_to_7bit(mixed(status))).iter_parts()
        self.assertEqual(part.get_content_type(), "message/global-delivery-status")
        self.assert_impossible(mixed("Content-Type: message/partial; id=1\r\n\r\nÄ"), "5.6.3")

    def test_converting_a_from_header_to_ascii_fails_if_the_local_part_is_not_ascii(self) -> None:
        for address in ("jürgen@example.org", "J <jürgen@example.org>", "a@example.org, ü@example.org", "<ü>"):
            self.assert_impossible(f"From: {address}\r\n\r\nx".encode(), "5.6.9", eight_bit=True)

    def test_conversion_to_7bit_repairs_raw_8bit_octets_in_base64_or_quoted_printable(self) -> None:
        for encoding, body, text in (("quoted-printable", "=C3=84ä", "Ää"), ("base64", "w4Q=ä", "Ä")):
            raw = f"Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n{body}"
            self.assertEqual(self.convert_to_7bit(raw.encode()).get_content().strip(), text)

    def test_conversion_to_7bit_returns_ascii_or_a_clean_error_for_arbitrary_input(self) -> None:
        pieces = [
            b"\xff",
            b"\r\n",
            b"--b",
            b"Content-Type: multipart/mixed; boundary=b\r\n",
            b'"',
            b"\xc3",
            b"<",
            b":",
            b"@",
        ]
        for number in range(3_000):
            raw, rest = b"", number * 7_919
            while rest:
                rest, which = divmod(rest, len(pieces))
                raw += pieces[which]
            try:
                self.assertTrue(convert(raw, eight_bit=False, utf8=False).isascii())
            except ConversionImpossible:
                continue
