"""A part with NULs is shown in base64, as BODYSTRUCTURE describes it; the message stays as it is (RFC 3516 6)."""

import base64

from twisted.trial import unittest

from sora.mime.describe import make_description
from sora.mime.parse import parse_message
from sora.mime.section import WHOLE_MESSAGE, BodySectionSpec, SectionKind, decode_part
from tests.support.sections import extract_section

PART = b"Content-Type: application/octet-stream\r\nContent-Transfer-Encoding: binary\r\n\r\n"


class NulPartTests(unittest.SynchronousTestCase):
    def test_mime_part_with_nul_bytes_is_presented_as_base64_in_both_fetch_and_bodystructure(self) -> None:
        for length in (1, 2, 3, 56, 57, 58, 114, 115, 1_000):
            data = (b"\0\1\2" * length)[:length]
            raw = PART + data
            shown = extract_section(raw, parse_message(raw), BodySectionSpec((1,))) or b""
            self.assertEqual(base64.b64decode(shown), data)
            self.assertLessEqual(max(map(len, shown.split(b"\r\n"))), 76)
            self.assertIn(b' "base64" %d NIL' % len(shown), make_description(raw).structure)
            self.assertEqual(decode_part(raw, parse_message(raw), (1,)), data)
            self.assertEqual(extract_section(raw, parse_message(raw), WHOLE_MESSAGE), raw)

    def test_imap_fetch_returns_a_mime_part_as_base64_if_it_contains_nul_bytes(self) -> None:
        mixed = b"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n"
        for header, changed in (
            (PART, PART.replace(b"binary", b"base64")),
            (
                b"Content-transfer-encoding:\r\n 8bit\r\nA: b\r\n\r\n",
                b"Content-transfer-encoding: base64\r\nA: b\r\n\r\n",
            ),
            (b"\r\n", b"Content-Transfer-Encoding: base64\r\n\r\n"),
        ):
            raw = mixed + header + b"a\0b\r\n--b--\r\n"
            self.assertEqual(extract_section(raw, parse_message(raw), BodySectionSpec((1,), SectionKind.MIME)), changed)
            self.assertEqual(extract_section(raw, parse_message(raw), BodySectionSpec((1,))), b"YQBi")
            self.assertEqual(
                extract_section(raw, parse_message(raw), BodySectionSpec((), SectionKind.TEXT)),
                raw[raw.index(b"--b") :],
            )

    def test_bodystructure_reports_base64_encoding_for_a_text_part_with_nul_bytes(self) -> None:
        raw = b"\r\n" + b"\0\n" * 60
        self.assertIn(b'"text" "plain" NIL NIL NIL "base64" 164 2 ', make_description(raw).structure + b" ")
