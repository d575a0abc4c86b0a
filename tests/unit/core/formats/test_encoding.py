"""Tests of decoding text files. Text that is not UTF-8 is reported with its line."""

from twisted.trial.unittest import SynchronousTestCase

from sora.core.formats.encoding import decode_file_text

TEXT = "# Müller\nx = 1\n"


class DecodeTests(SynchronousTestCase):
    def test_decoding_a_text_file_removes_the_bom_and_normalizes_line_ends(self) -> None:
        plain = TEXT.encode()
        for content in (plain, TEXT.encode("utf-8-sig"), plain.replace(b"\n", b"\r\n"), plain.replace(b"\n", b"\r")):
            self.assertEqual(decode_file_text(content), TEXT)

    def test_decoding_a_non_utf8_file_fails_without_revealing_its_content_in_the_error(self) -> None:
        for content, told in (
            (TEXT.encode("utf-16"), "is saved in UTF-16; save it as UTF-8"),
            ("x = 1".encode("utf-16-be"), "line 1 has a NUL byte"),
            (f"x = 1\n{TEXT}".encode("latin-1"), "line 2 is not UTF-8, but perhaps Latin-1"),
        ):
            error = self.assertRaises(ValueError, decode_file_text, content)
            self.assertIn(told, str(error))
            self.assertNotIn("ller", str(error))
