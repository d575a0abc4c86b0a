"""Answers are the same, octet for octet, whether they come from a whole body or from its outline and an excerpt."""

import base64
import quopri
import random
from collections.abc import Iterable, Iterator
from typing import Any

from blake3 import blake3
from twisted.trial import unittest

from sora import aio
from sora.core.ids import MailboxId, Uid
from sora.mail.reading.message_reader import ReadMessage
from sora.mail.reading.part_reader import PartReader
from sora.mime import outline as outlines
from sora.mime.excerpt import BodyExcerpt, BodySpan, ExcerptLayout, list_part_spans, merge_spans, read_message_header
from sora.mime.outline import BodyOutline, decode_outline, make_outline
from sora.mime.parse import cut_header, parse_message
from sora.mime.section import BodySectionSpec, SectionKind, UnknownEncoding
from sora.mime.shown_message import list_shown_spans, show_message
from sora.protocols.imap.fetch_parse import Binary, BinarySize, BodySection, PartialRange
from sora.protocols.jmap.body_parts import BODY_PROPERTIES
from sora.protocols.jmap.email_properties import BODY, list_body_spans, select_properties, show_body
from sora.servers.imap.fetch_items import MessageSections
from sora.servers.imap.fetch_sources import list_item_spans
from sora.servers.jmap.calls.blobs import cut_part
from sora.storage.interfaces.model import FetchRow
from tests.property.odd_mail import corpus
from tests.support.long import long_test

TRACE = b"Return-Path: <a@b.c>\r\nReceived: by x\r\n\tfor y\r\n"
SELECTIONS = (
    select_properties(sorted(BODY), None, fetches_text=True, fetches_html=True),
    select_properties(sorted(BODY), [*BODY_PROPERTIES, "header:Received"], fetches_all=True, value_size_max=9),
)


def make_encoded_message(number: int) -> bytes:
    """Return a message within a message, with parts of several segments whose encodings may be broken."""
    dice = random.Random(number)  # noqa: S311  for variety
    end, parts = dice.choice((b"\r\n", b"\n")), []
    for _ in range(3):
        content = dice.randbytes(dice.randrange(400))
        encoding, data = dice.choice(
            (
                *[(b"base64", base64.encodebytes(content))] * 3,
                (b"quoted-printable", quopri.encodestring(content)),
                (dice.choice((b"binary", b"x-unknown", b"x-uuencode")), content),
            )
        )
        at = dice.randrange(len(data) + 1)
        data = data[:at] + dice.choice((b"", b"", b"=", b"!", b"A", b"==\n", b" \n")) + data[at:]
        kind = dice.choice((b"text/plain; charset=utf-8", b"text/html", b"image/png; name*=utf-8''%C3%A9"))
        parts.append(b"--b\nContent-Type: %b\nContent-Transfer-Encoding: %b\n\n%b\n" % (kind, encoding, data))
    inner = b"Subject: caf\xe9\nContent-Type: multipart/mixed; boundary=b\n\n" + b"".join(parts)
    outer = dice.choice((b"", b"Content-Type: message/rfc822\n\n"))
    return (outer + inner + dice.choice((b"--b--\n", b""))).replace(b"\n", end)


def cut_excerpt(raw: bytes, outline: BodyOutline, chosen: Iterable[BodySpan]) -> BodyExcerpt:
    spans = merge_spans(chosen)
    return BodyExcerpt(b"".join(raw[span.start : span.end] for span in spans), ExcerptLayout(outline, spans, TRACE))


def list_items(outline: BodyOutline, dice: random.Random) -> Iterator[BodySection | Binary | BinarySize]:
    for number in dict.fromkeys([(), *outline.parsed.numbers, (9,)]):
        yield BinarySize(number, name=b"SIZE")
        for partial in (None, *(PartialRange(dice.randrange(most), dice.randint(1, 200)) for most in (1, 60, 600))):
            yield Binary(number, partial=partial, sets_seen=False, name=b"BINARY")
            for kind in SectionKind:
                if number or kind is not SectionKind.MIME:
                    section = BodySectionSpec(number, kind, (b"subject", b"received") if "FIELDS" in kind.name else ())
                    yield BodySection(section, partial=partial, sets_seen=False, name=b"BODY")


class OutlineEqualityTests(unittest.SynchronousTestCase):
    """Blocks are tiny here, so that small messages have many segments."""

    def setUp(self) -> None:
        self.patch(outlines, "BLOCK_SIZE", 50)

    def format_item(self, sections: MessageSections, item: Any) -> bytes:
        formatting = aio.start(sections.format_section(item))
        formatting.addErrback(lambda failure: failure.trap(UnknownEncoding) and b"UNKNOWN-CTE")
        return self.successResultOf(formatting)

    def compare_imap(self, raw: bytes, outline: BodyOutline) -> None:
        row, parts = FetchRow(Uid(1), trace=TRACE), PartReader()
        whole = MessageSections(ReadMessage(row, raw), parts, MailboxId(1))
        for item in list_items(outline, random.Random(raw)):  # noqa: S311  for variety
            excerpt = cut_excerpt(raw, outline, list_item_spans([item], TRACE, outline))
            ranged = MessageSections(ReadMessage(row, excerpt=excerpt), parts, MailboxId(1))
            self.assertEqual(self.format_item(ranged, item), self.format_item(whole, item), (item, raw))

    def compare_http(self, raw: bytes, outline: BodyOutline) -> None:
        whole = TRACE + raw
        for selection in SELECTIONS:
            one = cut_excerpt(raw, outline, list_body_spans(selection, outline, with_header=True))
            self.assertEqual(show_body(one.data, selection, "G", one.layout), show_body(whole, selection, "G"), raw)
            self.assertEqual(read_message_header(one.data, one.layout), cut_header(whole), raw)
        one = cut_excerpt(raw, outline, list_shown_spans(outline))
        self.assertEqual(show_message(one.data, one.layout), show_message(whole), raw)
        for number in (".".join(map(str, number)) for number in [*outline.parsed.numbers, (9,)] if number):
            one = cut_excerpt(raw, outline, list_part_spans(number, outline))
            self.assertEqual(cut_part(one.data, number, one.layout), cut_part(whole, number), raw)

    def compare_messages(self, count: int) -> None:
        compared = 0
        for raw in (*corpus(count)[1:], *map(make_encoded_message, range(count))):
            hash = blake3(raw).digest()
            outline = decode_outline(make_outline(raw, hash), hash)
            if not outline.is_blank:
                self.assertEqual(outline.parsed.parts, parse_message(raw).parts)
                self.compare_imap(raw, outline)
                self.compare_http(raw, outline)
                compared += 1
        self.assertGreater(compared, 1.8 * count)

    def test_answers_are_equal_with_and_without_an_outline(self) -> None:
        self.compare_messages(40)

    @long_test
    def test_answers_are_equal_with_and_without_an_outline_for_many_messages(self) -> None:
        self.compare_messages(1_000)

    def test_body_gets_a_blank_outline_if_a_trace_header_would_change_it_or_its_parts_are_too_many(self) -> None:
        many_parts = b"Content-Type: multipart/mixed; boundary=b\n\n" + b"--b\n\nx\n" * 900
        for raw in (
            b" folded\n\nx",
            b"\n\r\nx",
            b"a:\n" * 6_000 + b"\nx",
            b"a: " + b"b" * 70_000 + b"\n\nx",
            many_parts,
        ):
            self.assertTrue(decode_outline(make_outline(raw, bytes(32)), bytes(32)).is_blank)

    def test_outline_is_refused_for_another_hash_after_a_change_and_in_another_version(self) -> None:
        encoded = make_outline(b"a: b\n\nx", bytes(32))
        self.assertIsNone(decode_outline(encoded, b"1" * 32))
        self.assertIsNone(decode_outline(encoded.replace(b"plain", b"plane"), bytes(32)))
        self.patch(outlines, "OUTLINE_VERSION", outlines.OUTLINE_VERSION + 1)
        self.assertIsNone(decode_outline(encoded, bytes(32)))

    def test_outline_changes_only_with_its_version(self) -> None:
        digest = blake3(b"".join(make_outline(raw, bytes(32)) for raw in corpus(60))).hexdigest(4)
        self.assertEqual(
            (outlines.OUTLINE_VERSION, digest), (301, "486a1cb7"), "raise OUTLINE_VERSION, and note both here"
        )
