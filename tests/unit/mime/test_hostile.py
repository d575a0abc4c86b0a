"""Mail made to be expensive costs little, and its answers stay bounded and grammatical (L7, L8)."""

import tracemalloc

from twisted.trial import unittest

from sora.core.limits import ADDRESSES_MAX, MIME_DEPTH_MAX, MIME_PARTS_MAX
from sora.mime.addresses import parse_addresses
from sora.mime.describe import make_description
from sora.mime.description import BodyDescription
from sora.mime.parse import parse_message
from sora.mime.structure import STRUCTURE_MAX
from tests.cost.work import IS_BENCHMARK, limit_work
from tests.support.long import long_test
from tests.unit.mime.grammar import check_body, check_envelope

MIXED = b"Content-Type: multipart/mixed; boundary=b\r\n\r\n"
SECONDS_MAX = 2.0
LINES_MAX = 500_000
SCALE = 20 if IS_BENCHMARK else 1
"""A factor for the inputs that reach no limit of the parser."""
FLOOR = 1_000_000
"""The memory that any message may use, in octets; below it the ratio to the size is meaningless."""


def nested(levels: int) -> bytes:
    return b"".join(
        b"Content-Type: multipart/mixed; boundary=b%d\r\n\r\n--b%d\r\n" % (level, level) for level in range(levels)
    )


class HostileMailTests(unittest.SynchronousTestCase):
    """Each message must be described with limited work."""

    def describe(self, raw: bytes, lines: int = LINES_MAX) -> BodyDescription:
        with limit_work(raw[-40:], lines=lines, seconds=SECONDS_MAX):
            described = make_description(raw)
        check_envelope(described.envelope)
        check_body(described.structure, extended=True)
        check_body(described.plain_structure, extended=False)
        self.assertLess(len(described.structure), 2 * STRUCTURE_MAX)
        return described

    def assert_bounded_memory(self, raw: bytes) -> None:
        self.describe(raw)
        tracemalloc.start()
        try:
            make_description(raw)
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
        self.assertLess(peak, max(4 * len(raw), FLOOR))

    # Covers L7 of docs/develop/test-cases.md.
    def test_mime_parser_stops_at_the_depth_limit_if_a_message_has_10000_nested_multiparts(self) -> None:
        raw = nested(10_000)
        self.assert_bounded_memory(raw)
        found = parse_message(raw).parts
        self.assertLessEqual(max(len(part.number) for part in found), MIME_DEPTH_MAX)
        self.assertLessEqual(len(found), MIME_PARTS_MAX)

    # Covers L7 of docs/develop/test-cases.md.
    def test_mime_parser_stops_at_its_part_limit_in_a_message_of_100000_parts(self) -> None:
        raw = MIXED + b"--b\r\n\r\nx\r\n" * 100_000
        self.assert_bounded_memory(raw)
        parts = parse_message(raw).parts
        self.assertEqual(len(parts), MIME_PARTS_MAX)
        self.assertEqual(parts[-1].end, len(raw))

    # Covers L7 of docs/develop/test-cases.md.
    @long_test
    def test_mime_parser_handles_a_million_boundary_lines_in_bounded_time_and_memory(self) -> None:
        self.assert_bounded_memory(MIXED + b"--b\r\n" * 1_000_000)

    # Covers L7 of docs/develop/test-cases.md.
    def test_mime_parser_stays_fast_on_many_lines_that_almost_match_a_boundary(self) -> None:
        self.describe(nested(90) + b"\r\n--b50x\r\n" * 500_000 + b"--b5" * 100_000)

    # Covers L7 of docs/develop/test-cases.md.
    def test_many_mime_parts_with_unterminated_headers_are_parsed_in_bounded_time(self) -> None:
        self.describe(MIXED + b"--b\r\nX: y\r\n" * 200_000)

    # Covers L7 of docs/develop/test-cases.md.
    @long_test
    def test_nested_multiparts_that_reuse_one_boundary_are_parsed_in_bounded_time(self) -> None:
        self.describe(MIXED + (b"--b\r\n" + MIXED) * 50_000)

    # Covers L7 of docs/develop/test-cases.md.
    def test_header_of_fifty_megabytes_is_parsed_in_bounded_time_and_memory(self) -> None:
        self.assert_bounded_memory(b"Subject: x\r\n " + b"b" * 50_000_000)

    # Covers L7 of docs/develop/test-cases.md.
    def test_millions_of_header_fields_are_parsed_in_bounded_time_and_memory(self) -> None:
        self.assert_bounded_memory(b"a:\n" * 5_000_000)

    # Covers L7 of docs/develop/test-cases.md.
    def test_mime_parser_needs_bounded_memory_for_a_million_rfc_2231_continuations(self) -> None:
        self.assert_bounded_memory(b"Content-Type: text/plain" + b"; x*1*=a''y" * 1_000_000 + b"\r\n\r\n")

    # Covers L7 of docs/develop/test-cases.md.
    def test_content_type_with_very_many_semicolons_is_parsed_in_bounded_time(self) -> None:
        self.describe(b"Content-Type: text/plain" + b"; " * 500_000 + b"\r\n\r\n")

    # Covers L7 of docs/develop/test-cases.md.
    def test_header_with_a_million_recipients_is_parsed_in_bounded_time_and_memory(self) -> None:
        self.assert_bounded_memory(b"To: " + b"a@b," * 1_000_000 + b"\r\n\r\n")
        self.assertLessEqual(len(parse_addresses(b"a," * 100_000)), ADDRESSES_MAX + 1)

    # Covers L7 of docs/develop/test-cases.md.
    def test_deeply_nested_comments_in_an_address_are_parsed_in_bounded_time(self) -> None:
        self.describe(b"To: " + b"(" * 50_000 * SCALE + b"\r\n\r\n")

    # Covers L7 of docs/develop/test-cases.md.
    def test_address_parser_survives_a_backslash_in_an_unclosed_comment(self) -> None:
        self.describe(b"To: a@b (x\\\r\n\r\n")
        self.assertEqual(parse_addresses(b"a@b (x\\"), [(b"x\\", None, b"a", b"b")])

    # Covers L7 of docs/develop/test-cases.md.
    def test_deeply_nested_rfc822_parts_are_parsed_in_bounded_time_and_memory(self) -> None:
        raw = b"Content-Type: message/rfc822\r\n\r\n" * 95 + b"a\r\n" * 1_000_000
        self.assert_bounded_memory(raw)
        self.assert_bounded_memory(b"Content-Type: message/rfc822\r\n\r\n" * 50_000)

    # Covers L7 of docs/develop/test-cases.md.
    def test_html_body_with_many_unclosed_tags_is_parsed_in_bounded_time(self) -> None:
        for piece in (b"<a", b"<!--", b"<script>", b"&#", b"<b <"):
            self.describe(b"Content-Type: text/html\r\n\r\n" + piece * 100_000)

    # Covers L7 of docs/develop/test-cases.md.
    def test_subject_with_many_unterminated_encoded_words_is_parsed_in_bounded_time(self) -> None:
        for piece in (b"=?", b"=?u?q?", b"=?utf-8?q?a?= "):
            self.describe(b"Subject: " + piece * 2_500 * SCALE + b"\r\n\r\n")

    # Covers L7 of docs/develop/test-cases.md.
    def test_many_unterminated_message_ids_in_references_are_parsed_in_bounded_time(self) -> None:
        for piece in (b"<", b'<"', b'"a', b"<@"):
            self.describe(b"References: <" + piece * 200_000 + b"\r\n\r\n")

    # Covers L7 of docs/develop/test-cases.md.
    def test_wrong_uuencode_line_lengths_do_not_exhaust_memory(self) -> None:
        self.assert_bounded_memory(b"Content-Transfer-Encoding: uuencode\r\n\r\nbegin 644 x\r\n" + b"M\r\n" * 500_000)

    # Covers L8 of docs/develop/test-cases.md.
    @long_test
    def test_bodystructure_stays_bounded_with_many_attached_messages(self) -> None:
        message = b"--b\r\nContent-Type: message/rfc822\r\n\r\nTo: " + b"a," * 1_000 + b"\r\n\r\n"
        self.describe(MIXED + message * 1_000, lines=6_000_000)

    # Covers L8 of docs/develop/test-cases.md.
    @long_test
    def test_bodystructure_size_is_bounded_for_parts_with_many_mime_parameters(self) -> None:
        params = b"".join(b";a%d=\xff" % number for number in range(100))
        self.describe(MIXED + (b"--b\r\nContent-Type: text/plain" + params + b"\r\n\r\n") * 1_000, lines=3_000_000)
