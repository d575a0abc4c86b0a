"""Messages in Outlook's TNEF and in S/MIME's signed data."""

import random
import struct
from email import message_from_bytes, policy
from typing import Any

from twisted.trial import unittest

from sora.mime.rtf import decompress_rtf, read_rtf
from sora.mime.tnef import COMPRESSED_RTF_MAX
from sora.mime.wrapped import OCTETS_PER_ELEMENT, is_wrapped_message, unwrap_message
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText
from tests.unit.mime.wrapped_samples import (
    ENTITY,
    ENVELOPED_DATA,
    WINMAIL,
    write_attachment,
    write_attribute,
    write_element,
    write_properties,
    write_property,
    write_signed,
    write_tnef,
)


def list_parts(data: bytes) -> list[tuple[str, str | None, Any]]:
    message = message_from_bytes(unwrap_message(data) or b"", policy=policy.default)
    return [
        (part.get_content_type(), part.get_filename(), part.get_payload(decode=True)) for part in message.iter_parts()
    ]


class TnefTests(unittest.SynchronousTestCase):
    """MS-OXTNEF."""

    def test_html_body_and_attachments_with_non_ascii_names_are_extracted_from_winmail_dat(self) -> None:
        for data in (WINMAIL, WINMAIL + b"\r\n", WINMAIL[:-2]):
            (type, _, markup), *files = list_parts(data)
            self.assertEqual((type, markup.decode().strip()), ("text/html", "<b>Привет</b>"))
            self.assertEqual(
                files, [("application/pdf", "דוח 2027.pdf", b"%PDF-1"), ("text/plain", "счёт.txt", b"900")]
            )

    def test_subject_and_sender_are_extracted_from_winmail_dat(self) -> None:
        values = {0x0037: "Offer", 0x0C1A: "Ann", 0x5D01: "ann@example.org"}
        data = write_tnef(write_properties(1, *(write_property(id, value) for id, value in values.items())))
        message = message_from_bytes(unwrap_message(data) or b"", policy=policy.default)
        self.assertEqual((message["Subject"], message["From"]), ("Offer", "Ann <ann@example.org>"))

    def test_winmail_dat_parser_skips_named_and_multi_valued_properties(self) -> None:
        by_number = struct.pack("<HH16xIII", 0x03, 0x8001, 0, 7, 1)
        by_name = struct.pack("<HH16xII", 0x1040, 0x8002, 1, 2) + b"x\0\0\0" + struct.pack("<IQQ", 2, 5, 6)
        data = write_tnef(write_properties(1, by_number, by_name, write_property(0x1000, "Text")))
        self.assertEqual(list_parts(data)[0][2].strip(), b"Text")

    def test_message_inside_winmail_dat_is_extracted_as_a_tnef_attachment(self) -> None:
        inner = write_property(0x3701, bytes(16) + WINMAIL, 0x0D)
        data = write_tnef(write_attachment(b"", b"", write_property(0x3001, "Offer"), inner))
        self.assertEqual(list_parts(data)[1], ("application/ms-tnef", "Offer", WINMAIL))

    def test_values_in_winmail_dat_cannot_inject_header_fields_or_mime_parts(self) -> None:
        for value in ("a/b\r\nX-Added: 1", "multipart/mixed", "message/rfc822"):
            properties = [write_property(id, value) for id in (0x0037, 0x5D01, 0x3707, 0x370E, 0x3712)]
            data = write_tnef(write_properties(1, *properties), write_attachment(b"a", b"1", *properties))
            self.assertNotIn(b"\nX-Added", unwrap_message(data))
            self.assertEqual(list_parts(data)[1][::2], ("application/octet-stream", b"1"))

    def test_winmail_dat_is_not_unpacked_if_it_is_truncated_or_has_too_many_attachments(self) -> None:
        endless = write_attribute(1, 0x9003, struct.pack("<IHHI", 1, 0x1003, 1, 2**32 - 1))
        overfull = write_tnef(*[write_attachment(b"a", b"")] * 500)
        for data in (WINMAIL[:-10], WINMAIL[:-18], write_tnef(endless), overfull):
            self.assertIsNone(unwrap_message(data))

    def test_rtf_body_of_winmail_dat_is_converted_to_text_unless_it_is_too_long(self) -> None:
        for padding, types in ((0, ["text/plain"]), (COMPRESSED_RTF_MAX, ["text/plain", "application/rtf"])):
            stored = bytes(8) + b"MELA" + bytes(4) + rb"{\rtf1 Words}" + b"\n" * padding
            parts = list_parts(write_tnef(write_properties(1, write_property(0x1009, stored))))
            self.assertEqual([type for type, _, _ in parts], types)
            self.assertIn(b"Words", parts[-1][2])

    def test_corrupt_winmail_dat_or_smime_data_raises_no_exception(self) -> None:
        chance = random.Random(1)  # noqa: S311  the same mutations in each run
        for original in (WINMAIL, write_signed(ENTITY), write_signed(ENTITY, is_streamed=True)) * 200:
            data = bytearray(original)
            data[chance.randrange(4, len(data))] = chance.choice((0, 1, 0x80, 0xFF))
            self.assertIsInstance(unwrap_message(bytes(data)), bytes | None)


class RtfTests(unittest.SynchronousTestCase):
    """MS-OXRTFCP and MS-OXRTFEX."""

    def test_rtf_decompression_resolves_back_references(self) -> None:
        # Eleven octets of the dictionary, two literals, a run that overlaps itself, and the end mark.
        runs = b"\x19" + struct.pack(">H2sHH", 9, b"ab", (218 << 4) + 3, 225 << 4) + b"ignored"
        self.assertEqual(decompress_rtf(bytes(8) + b"LZFu" + bytes(4) + runs, 100), rb"{\rtf1\ansiabababa")

    def test_winmail_dat_is_not_unpacked_if_its_decompressed_rtf_is_too_large(self) -> None:
        for count, is_read in ((5, True), (10, False)):
            compressed = bytes(8) + b"LZFu" + bytes(4) + (b"\xff" + b"\0\x0f" * 8) * count
            data = write_tnef(write_properties(1, write_property(0x1009, compressed)))
            self.assertEqual(unwrap_message(data, 1_000) is not None, is_read)

    def test_rtf_parser_decodes_code_pages_and_unicode_escapes(self) -> None:
        text = (
            rb"{\rtf1\ansicpg1250{\fonttbl{\f1\fcharset204 Arial;}}\'e8 {\f1\'e8}\par\u-10179?\u-8704?\{\'e8{\*\x y}}"
        )
        self.assertEqual(read_rtf(text), ("č и\n😀{č", "text/plain"))

    def test_original_html_is_recovered_from_rtf_that_encapsulates_it(self) -> None:
        text = (
            rb"{\rtf1\fromhtml1{\*\htmltag84 <b>}\htmlrtf {\b no\htmlrtf0 Yes\htmlrtf }\htmlrtf0{\*\htmltag92 </b>}}}"
        )
        self.assertEqual(read_rtf(text), ("<b>Yes</b>", "text/html"))

    def test_deeply_nested_rtf_is_read_in_linear_time(self) -> None:
        self.assertIsNone(measure_growth(lambda text: read_rtf(text.encode()), HostileText("", (r"{\f1 a",), "")))


class SignedDataTests(unittest.SynchronousTestCase):
    """RFC 5652 5."""

    def test_smime_parser_extracts_the_signed_content_in_both_der_and_ber_encoding(self) -> None:
        for is_streamed in (False, True):
            data = write_signed(ENTITY, is_streamed=is_streamed)
            self.assertEqual((is_wrapped_message(data), unwrap_message(data)), (True, ENTITY))

    def test_smime_signed_data_with_too_many_asn1_elements_is_not_unpacked(self) -> None:
        size_max = 20 * OCTETS_PER_ELEMENT
        streamed, whole = write_signed(ENTITY, is_streamed=True), write_signed(b"\4\0" * 30)
        self.assertEqual(unwrap_message(streamed, size_max), ENTITY)
        for data in (
            streamed.replace(b"\x24\x80", b"\x24\x80" + b"\4\0" * 30),
            streamed.replace(b"\x31\x80", b"\x31\x80" + b"\5\0" * 30),
            whole.replace(b"\4\x84", b"\x24\x84"),
        ):
            self.assertIsNone(unwrap_message(data, size_max))

    def test_no_message_is_extracted_from_a_detached_or_truncated_smime_signature(self) -> None:
        streamed = write_signed(ENTITY, is_streamed=True)
        for data in (
            write_signed(None),
            write_signed(None, is_streamed=True),
            write_signed(ENTITY)[:-9],
            streamed[:-30],
        ):
            self.assertIsNone(unwrap_message(data))

    def test_mime_parser_does_not_mistake_encrypted_or_plain_content_for_smime_signed_data(self) -> None:
        for data in (write_element(0x30, ENVELOPED_DATA), ENTITY, b""):
            self.assertFalse(is_wrapped_message(data))
