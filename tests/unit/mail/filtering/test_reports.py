"""Reports of outgoing mail that failed, as other programs read them."""

from datetime import UTC, datetime
from email import message_from_bytes, policy
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.mail.filtering.automatic_messages import DeliveryFailure, write_report
from sora.mail.filtering.report_texts import ENGLISH, REPORT_TEXTS
from sora.storage.interfaces.outbox import DsnOptions, OutboxState, OutgoingMessage, OutgoingReason

NOW = datetime(2026, 5, 4, tzinfo=UTC)


class ReportTests(SynchronousTestCase):
    """The three parts of a report (RFC 3464, RFC 6533)."""

    def parts(
        self,
        content: bytes = b"Subject: x\r\n\r\nbody",
        *,
        recipient: str = "b@example.net",
        trouble: DeliveryFailure = DeliveryFailure("550 no", "5.0.0"),  # noqa: B008  it is frozen
        **dsn_options: str,
    ) -> list[Any]:
        mail = OutgoingMessage(
            id=1,
            account=None,
            reason=OutgoingReason.SUBMISSION,
            sender="a@example.org",
            recipient=recipient,
            head=content,
            body=None,
            dsn_options=DsnOptions(**dsn_options),
            state=OutboxState.PROCESSING,
            attempts=0,
            created_at=NOW,
            next_at=NOW,
            expires_at=None,
        )
        self.raw = write_report(mail, content, trouble, host="mx.example.org", now=NOW).head
        return list(message_from_bytes(self.raw, policy=policy.default).iter_parts())  # type: ignore[attr-defined]

    def test_report_names_the_subject_and_refers_to_the_message(self) -> None:
        self.parts(b"Subject: =?utf-8?q?Gr=C3=BC=C3=9Fe=0ABcc:_x?=\r\nMessage-ID: <2@x>\r\nReferences: <1@x>\r\n\r\n")
        report = message_from_bytes(self.raw, policy=policy.default)
        self.assertEqual(report["subject"], "Undelivered mail returned to sender: Grüße Bcc: x")
        self.assertEqual((report["in-reply-to"], report["references"]), ("<2@x>", "<1@x> <2@x>"))
        self.assertTrue(self.raw.isascii())

    def test_report_about_an_unusual_subject_is_valid_7bit_mail(self) -> None:
        for subject in (b"=?utf-8?q?a=00b?=", b"=?utf-8?q?a=0Db?=", "語".encode() * 600, b"x" * 900):
            self.parts(b"Subject: " + subject + b"\r\n\r\n")
            for line in self.raw.split(b"\r\n"):
                self.assertRegex(line, rb"\A[\t -~]{0,998}\Z")

    def test_report_has_the_first_known_language_that_the_message_names(self) -> None:
        for fields, words in (
            (b"Accept-Language: ja, DE-ch;q=0.8\r\nContent-Language: fr", "nicht zugestellt"),
            (b"Content-Language: fr-FR", "Votre message"),
            (b"Content-Language: ja", "Your message"),
        ):
            self.assertIn(words, self.parts(fields + b"\r\n\r\n")[0].get_content())

    def test_every_language_names_recipient_subject_and_reason_and_keeps_the_status_english(self) -> None:
        for language, words in REPORT_TEXTS.items():
            content = f"Accept-Language: {language}\r\nSubject: {{Tea}}\r\n\r\n".encode()
            text, status, _ = self.parts(content, trouble=DeliveryFailure(ENGLISH.hold_reason, "5.3.0"))
            for wanted in ("<b@example.net>", "{Tea}", words.hold_reason):
                self.assertIn(wanted, text.get_content())
            self.assertIn("restored", status.get_payload()[1]["diagnostic-code"])

    def test_bounce_escapes_non_ascii_addresses_in_its_delivery_status_part(self) -> None:
        _, status, _ = self.parts(
            recipient="jürgen+x=1@例え.example",
            trouble=DeliveryFailure("550 5.1.1 kein Gerät", "5.1.1", "https://relay.example.net/"),
            orcpt="rfc822;Bob@example.net",
            envid="e=ü",
        )
        self.assertTrue(self.raw.isascii())
        whole, recipient = status.get_payload()
        self.assertEqual(whole["original-envelope-id"], r"e=\x{FC}")
        self.assertEqual(recipient["original-recipient"], "rfc822; Bob@example.net")
        self.assertEqual(recipient["final-recipient"], r"utf-8; j\x{FC}rgen\x{2B}x\x{3D}1@\x{4F8B}\x{3048}.example")
        self.assertEqual(recipient["diagnostic-code"], r"smtp; 550 5.1.1 kein Ger\x{E4}t")
        self.assertEqual(recipient["remote-mta"], "x-http; https://relay.example.net/")

    def test_bounce_text_shows_a_non_ascii_recipient_address_without_escaping_it(self) -> None:
        text, _, _ = self.parts(recipient="jürgen@example.net")
        self.assertIn("<jürgen@example.net>", text.get_content())

    def test_bounce_uses_an_internationalized_mime_type_only_if_the_original_header_is_utf8(self) -> None:
        umlaut = "Subject: ü\r\n\r\nbody".encode()
        for content, ret, kind, encoding in (
            (b"Subject: x\r\n\r\nbody", "HDRS", "text/rfc822-headers", None),
            (umlaut, "HDRS", "message/global-headers", "quoted-printable"),
            (b"Subject: \xfc\r\n\r\nbody", "HDRS", "text/rfc822-headers", "quoted-printable"),
            (b"Subject: x\r\n\r\nbody", "FULL", "message/rfc822", None),
            ("Subject: x\r\n\r\nü".encode(), "FULL", "message/rfc822", "8bit"),
            (umlaut, "FULL", "message/global", "quoted-printable"),
        ):
            _, _, returned = self.parts(content, ret=ret)
            found = returned.get_content_type(), returned["content-transfer-encoding"]
            self.assertEqual(found, (kind, encoding))
