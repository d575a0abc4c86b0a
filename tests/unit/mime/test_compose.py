"""Fields and texts that the server writes are read back as they were meant, and their lines are short."""

from email import message_from_bytes, policy

from twisted.trial import unittest

from sora.mime import compose
from sora.mime.addresses import parse_addresses


class FieldTests(unittest.TestCase):
    """Header fields."""

    def read(self, field: bytes) -> str:
        """Check a field's line lengths and return its value as the `email` package parses it."""
        self.assertLessEqual(max(map(len, field.split(b"\r\n"))), compose.LINE)
        (value,) = message_from_bytes(field + b"\r\n", policy=policy.default).values()
        return str(value)

    def test_folded_and_encoded_subject_header_decodes_to_the_original_text(self) -> None:
        self.assertEqual(compose.write_text_field("Subject", " Lunch  at\r\n\tnoon "), b"Subject: Lunch  at noon\r\n")
        for text in (
            "Grüße aus Köln",
            "word " * 40 + "end",
            "Ä" * 300,
            "x" * 2_000,
            "a  b" + " ü  " * 30 + "c",
            "日本語の件名 " * 20 + "。",
        ):
            self.assertEqual(self.read(compose.write_text_field("Subject", text)), text)

    def test_folding_a_header_field_produces_no_whitespace_only_line(self) -> None:
        for blanks in range(1, 12):
            for size in range(60, 80):
                lines = compose.write_text_field("Subject", "x" * size + " " * blanks + "y").split(b"\r\n")[:-1]
                self.assertTrue(all(line.strip() for line in lines), (blanks, size))
        self.assertEqual(compose.write_text_field("Subject", "a" + " " * 5_000 + "b"), b"Subject: a b\r\n")

    def test_control_characters_are_removed_when_a_subject_header_is_written(self) -> None:
        self.assertEqual(compose.write_text_field("Subject", "a\0b\r\nBcc: c\x1b"), b"Subject: ab Bcc: c\r\n")

    def test_composed_address_field_encodes_display_names_but_not_addresses(self) -> None:
        written = compose.write_address_field(
            "To", '"Jörg" <joerg@example.com>, "Bo, A." <bo@example.net>, Ärzte: c@example.org;'
        )
        found = [
            f"{local.decode()}@{host.decode()}" for _, _, local, host in parse_addresses(written[4:]) if local and host
        ]
        self.assertEqual(found, ["joerg@example.com", "bo@example.net", "c@example.org"])
        self.assertEqual(
            self.read(written), 'Jörg <joerg@example.com>, "Bo, A." <bo@example.net>, Ärzte: c@example.org;'
        )
        self.assertEqual(compose.write_address_field("To", "jörg@example.com"), "To: jörg@example.com\r\n".encode())

    def test_non_ascii_filename_round_trips_through_a_composed_mime_header(self) -> None:
        written = compose.write_parameter_field("Content-Disposition", 'attachment; filename="Übersicht 1.pdf"')
        letter = message_from_bytes(written + b"\r\n", policy=policy.default)
        self.assertEqual((letter.get_content_disposition(), letter.get_filename()), ("attachment", "Übersicht 1.pdf"))


class TextTests(unittest.TestCase):
    """Bodies."""

    def test_composed_text_body_has_short_lines_and_decodes_to_the_original_text(self) -> None:
        for text in ("Short.\n", "Grüße\n", "The office is closed. " * 200 + "\n", "a\0b\n", "blank at the end \n.\n"):
            written = compose.write_text_entity(text)
            self.assertLessEqual(max(map(len, written.split(b"\r\n"))), compose.LINE)
            self.assertNotIn(b"\0", written)
            read = message_from_bytes(written, policy=policy.default).get_content()
            self.assertEqual(read.replace("\r\n", "\n"), text)

    def test_mime_composer_applies_a_transfer_encoding_to_parts_with_overlong_lines(self) -> None:
        entity = (
            b"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\nContent-Type: text/html\r\n\r\n%b\r\n"
            b"--b\r\nContent-Type: text/plain\r\n\r\nshort\r\n--b--\r\n"
        )
        self.assertEqual(compose.encode_long_lines(entity % b"<b>"), entity % b"<b>")
        mended = compose.encode_long_lines(entity % (b"x" * 5_000))
        self.assertLessEqual(max(map(len, mended.split(b"\r\n"))), compose.LINE_MAX)
        first, second = message_from_bytes(mended, policy=policy.default).iter_parts()
        self.assertEqual((first.get_content().strip(), second.get_content().strip()), ("x" * 5_000, "short"))
