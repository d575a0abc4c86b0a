"""JMAP search snippets, blobs and disposition notifications with arbitrary input."""

import html
from typing import Any

from hypothesis import assume, example
from hypothesis import strategies as some
from twisted.trial import unittest

from sora.core.language.text import fold_for_reader
from sora.mime.disposition import read_disposition_notification
from sora.protocols.jmap.blob_data import read_new_blob, show_blob
from sora.protocols.jmap.errors import SetError
from sora.protocols.jmap.snippets import PREVIEW_SIZE_MAX, mark_preview, mark_subject
from tests.property.examples import check_property
from tests.property.json_values import JSON

TEXTS = some.text(some.sampled_from("aAbB ß&<\u0301é\ufb01日\0\n") | some.characters(codec="utf-8"), max_size=60)
PARTS = some.dictionaries(
    some.sampled_from(("data:asText", "data:asBase64", "blobId", "offset", "length", "x")), JSON, max_size=3
)

REPORT_START = (b"Content-Type: multipart/report; boundary=b", b"", b"--b")
REPORT_LINES = (
    b"Content-Type: message/disposition-notification",
    b"Content-Type: text/plain",
    b"Content-Transfer-Encoding: base64",
    b"Disposition: manual-action/MDN-sent-manually; displayed",
    b"Disposition: x",
    b"Final-Recipient: rfc822;a@b",
    b"",
    b"--b",
    b"--b--",
)


class SnippetBlobAndMdnTests(unittest.SynchronousTestCase):
    """Clients may send anything."""

    @check_property(100, some.lists(TEXTS, min_size=1, max_size=3))
    def test_search_snippet_of_a_subject_keeps_its_text_and_escapes_html(self, words: list[str]) -> None:
        subject = " ".join(words)
        sought = [fold_for_reader(word) for word in words]
        marked = mark_subject(subject, filter(None, sought))
        if marked is not None:
            plain = marked.replace("<mark>", "").replace("</mark>", "")
            self.assertNotIn("<", plain)
            self.assertEqual(html.unescape(plain), " ".join(subject.replace("\0", "").split()))

    @check_property(100, TEXTS, TEXTS, TEXTS)
    @example("", "rock \N{ACUTE ACCENT}n roll", "")
    def test_jmap_search_snippet_highlights_the_search_word_and_fits_the_size_limit(
        self, before: str, word: str, after: str
    ) -> None:
        sought = fold_for_reader(word)
        assume(sought)
        preview = mark_preview(f"{before * 20} {word} {after * 20}", [sought]) or ""
        self.assertIn("<mark>", preview)
        self.assertEqual(preview.count("<mark>"), preview.count("</mark>"))
        self.assertLessEqual(len(preview.encode()), PREVIEW_SIZE_MAX)

    @check_property(100, JSON | PARTS | some.lists(PARTS, max_size=3).map(lambda parts: {"data": parts}))
    def test_jmap_blob_upload_parser_raises_only_invalidproperties_for_random_input(self, value: Any) -> None:
        assume(isinstance(value, dict))
        try:
            read_new_blob(value)
        except SetError as error:
            self.assertEqual(error.type, "invalidProperties")

    @check_property(100, some.binary(max_size=20), some.integers(0, 25), some.none() | some.integers(0, 25))
    def test_jmap_returns_the_requested_byte_range_of_a_blob(
        self, data: bytes, offset: int, length: int | None
    ) -> None:
        shown = show_blob(data, ("data", "size"), offset, length)
        wanted = data[offset:] if length is None else data[offset : offset + length]
        if "data:asText" in shown:
            self.assertEqual(shown["data:asText"].encode(), wanted)
        self.assertEqual("isTruncated" in shown, offset + (length or 0) > len(data))

    @check_property(100, some.lists(some.sampled_from(REPORT_LINES) | some.binary(max_size=10), max_size=20))
    def test_mdn_parser_raises_no_exception_on_random_input(self, lines: list[bytes]) -> None:
        found = read_disposition_notification(b"\r\n".join([*REPORT_START, *lines]))
        if found is not None:
            self.assertTrue(found[0].final_recipient is not None and found[0].type)
