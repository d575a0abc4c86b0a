"""Blobs within requests and responses (RFC 9404)."""

from typing import Any

from twisted.trial import unittest

from sora.protocols.jmap.blob_data import BlobPart, check_blob_properties, read_new_blob, show_blob
from sora.protocols.jmap.errors import MethodError, SetError

FOX = b"The quick brown fox jumped over the \x81\x81 dog."


class NewBlobTests(unittest.SynchronousTestCase):
    """The data sources of a new blob."""

    def test_jmap_blob_upload_accepts_data_as_text_as_base64_or_as_a_range_of_another_blob(self) -> None:
        parts, media_type = read_new_blob(
            {"data": [{"data:asText": "ü"}, {"data:asBase64": "/w=="}, {"blobId": "b", "offset": 1}], "type": "a/b"}
        )
        self.assertEqual(parts, [BlobPart("ü".encode()), BlobPart(b"\xff"), BlobPart(blob_id="b", offset=1)])
        self.assertEqual(media_type, "a/b")
        self.assertEqual(read_new_blob({"data": []}), ([], ""))

    def test_jmap_blob_upload_refuses_an_ambiguous_or_malformed_data_source(self) -> None:
        sources: list[Any] = [
            {},
            {"data:asText": "a", "data:asBase64": "YQ=="},
            {"data:asText": "a", "offset": 1},
            {"data:asText": "\ud800"},
            {"data:asBase64": "YQ"},
            {"data:asBase64": "Y Q=="},
            {"blobId": "b", "length": -1},
            {"url": "x"},
            "a",
        ]
        for value in (
            {},
            {"data": {}},
            {"data": [], "type": 1},
            {"data": [], "x": 1},
            *({"data": [one]} for one in sources),
        ):
            with self.assertRaises(SetError, msg=str(value)):
                read_new_blob(value)

    def test_jmap_blob_upload_refuses_a_range_beyond_the_end_of_the_source_blob(self) -> None:
        self.assertEqual(BlobPart(blob_id="b", offset=1, length=2).cut(b"abcd"), b"bc")
        self.assertEqual(BlobPart(blob_id="b", offset=4).cut(b"abcd"), b"")
        for part in (BlobPart(blob_id="b", offset=5), BlobPart(blob_id="b", offset=3, length=2)):
            with self.assertRaises(SetError):
                part.cut(b"abcd")


class ShownBlobTests(unittest.SynchronousTestCase):
    """The examples of RFC 9404 4.2.2."""

    def test_jmap_returns_a_blob_as_base64_if_the_data_is_not_valid_utf8(self) -> None:
        base64 = "VGhlIHF1aWNrIGJyb3duIGZveCBqdW1wZWQgb3ZlciB0aGUggYEgZG9nLg=="
        self.assertEqual(
            show_blob(FOX, ("data", "size"), 0, None), {"size": 43, "isEncodingProblem": True, "data:asBase64": base64}
        )
        self.assertEqual(show_blob(FOX, ("data:asText",), 0, None), {"data:asText": None, "isEncodingProblem": True})
        self.assertEqual(show_blob(FOX, ("data:asBase64",), 0, None), {"data:asBase64": base64})

    def test_jmap_blob_get_truncates_a_range_at_the_end_of_the_blob(self) -> None:
        self.assertEqual(show_blob(FOX, ("data", "size"), 0, 5), {"size": 43, "data:asText": "The q"})
        cut = {"size": 11, "data:asText": "", "isTruncated": True}
        self.assertEqual(show_blob(b"hello world", ("data", "size"), 20, 100), cut)
        self.assertEqual(show_blob(b"hello", ("data",), 5, None), {"data:asText": ""})

    def test_jmap_computes_the_digest_of_a_blob_only_over_the_requested_range(self) -> None:
        text = b"The quick brown fox jumped over the lazy dog."
        self.assertEqual(
            show_blob(text, ("digest:sha", "digest:sha-256"), 4, 9),
            {
                "digest:sha": "QiRAPtfyX8K6tm1iOAtZ87Xj3Ww=",
                "digest:sha-256": "gdg9INW7lwHK6OQ9u0dwDz2ZY/gubi0En0xlFpKt0OA=",
            },
        )
        with self.assertRaises(MethodError):
            check_blob_properties(["digest:crc32c"])
