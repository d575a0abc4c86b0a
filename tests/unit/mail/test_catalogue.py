"""Tests of object labels: limited in size, ASCII, and decodable."""

from datetime import UTC, datetime
from typing import Any

from twisted.trial import unittest

from sora.core.flags import DRAFT, SEEN
from sora.mail import catalogue
from sora.storage.interfaces.catalogue import CatalogueLocation
from sora.storage.interfaces.objects import LABEL_MAX


def make_location(**changed: Any) -> CatalogueLocation:
    """Return where a message is."""
    given: dict[str, Any] = {
        **{"address": "anna@example.org", "mailbox": "Entwürfe  2026", "special_use": "\\Drafts"},
        **{"uid_validity": 1_700_000_000, "uid": 7, "internal_date": datetime(2026, 1, 2, tzinfo=UTC)},
        **{"flags": SEEN | DRAFT, "keywords": ("Work",), "trace": b"Return-Path: <m\xfcller@example.net>\r\n"},
    }
    return CatalogueLocation(**given | changed)


class LabelTests(unittest.SynchronousTestCase):
    """Labels."""

    def test_message_locations_in_an_object_label_survive_encoding_and_decoding(self) -> None:
        places = [make_location(), make_location(mailbox="INBOX", special_use=None, keywords=(), flags=0, uid=8)]
        text = catalogue.encode_label(places)
        self.assertTrue(text.isascii() and text.isprintable() and " " not in text)
        self.assertEqual(catalogue.decode_label(text), (places, []))

    def test_object_label_that_names_too_many_messages_is_truncated_to_the_size_limit(self) -> None:
        text = catalogue.encode_label([make_location(uid=uid) for uid in range(1, 50)])
        self.assertLessEqual(len(text), LABEL_MAX)
        self.assertEqual(
            [one.uid for one in catalogue.decode_label(text)[0]],
            list(range(1, len(catalogue.decode_label(text)[0]) + 1)),
        )
        self.assertGreater(len(catalogue.decode_label(text)[0]), 3)

    def test_overlong_values_are_left_out_of_s3_object_metadata(self) -> None:
        long = make_location(trace=b"Received: " + b"x" * LABEL_MAX)
        self.assertEqual(catalogue.decode_label(catalogue.encode_label([long])), ([make_location(trace=b"")], []))
        self.assertEqual(catalogue.encode_label([make_location(mailbox="ü" * 500)]), "")
        self.assertEqual(catalogue.encode_label([]), "")

    def test_owner_addresses_in_an_object_label_survive_encoding_and_decoding(self) -> None:
        self.assertEqual(
            catalogue.decode_label(catalogue.encode_owners(["a@b.example", "ü@b.example"])),
            ([], ["a@b.example", "ü@b.example"]),
        )
        self.assertLessEqual(len(catalogue.encode_owners(["someone@example.org"] * 5_000)), LABEL_MAX)
        self.assertEqual(catalogue.encode_owners([]), "")

    def test_malformed_object_label_is_decoded_as_empty(self) -> None:
        for text in ("", "[", "7", "{}", '["a"]', '[{"id":1}]', '[{"account":1,"mailbox":"a"}]', "[" * 100_000):
            self.assertEqual(catalogue.decode_label(text), ([], []), text)
