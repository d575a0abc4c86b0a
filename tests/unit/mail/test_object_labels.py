"""Tests of the labels of objects."""

from datetime import UTC, datetime
from typing import Any

from twisted.trial import unittest

from sora.core.flags import DRAFT, SEEN
from sora.mail import object_labels
from sora.mail.object_labels import LabelledOwner
from sora.storage.interfaces.catalogue import CatalogueLocation
from sora.storage.interfaces.objects import LABEL_MAX

ID = "0a1b2c3d-0000-4000-8000-00000000ffff"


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
        places = [
            make_location(permanent_id=ID),
            make_location(mailbox="INBOX", special_use=None, keywords=(), flags=0, uid=8),
        ]
        text = object_labels.encode_label(places)
        self.assertTrue(text.isascii() and text.isprintable() and " " not in text)
        self.assertEqual(object_labels.decode_label(text), (places, []))

    def test_object_label_that_names_too_many_messages_is_truncated_to_the_size_limit(self) -> None:
        text = object_labels.encode_label([make_location(uid=uid) for uid in range(1, 50)])
        self.assertLessEqual(len(text), LABEL_MAX)
        self.assertEqual(
            [one.uid for one in object_labels.decode_label(text)[0]],
            list(range(1, len(object_labels.decode_label(text)[0]) + 1)),
        )
        self.assertGreater(len(object_labels.decode_label(text)[0]), 3)

    def test_overlong_values_are_left_out_of_s3_object_metadata(self) -> None:
        long = make_location(trace=b"Received: " + b"x" * LABEL_MAX)
        self.assertEqual(
            object_labels.decode_label(object_labels.encode_label([long])), ([make_location(trace=b"")], [])
        )
        self.assertEqual(
            object_labels.encode_label([make_location(mailbox="ü" * 500)] * 2), '[{"account":"anna@example.org"}]'
        )
        self.assertEqual(object_labels.encode_label([]), "")

    def test_owners_in_an_object_label_survive_encoding_and_decoding(self) -> None:
        owners = [LabelledOwner("a@b.example", ID), LabelledOwner("ü@b.example")]
        self.assertEqual(object_labels.decode_label(object_labels.encode_owners(owners)), ([], owners))
        self.assertEqual(object_labels.encode_owners([]), "")

    def test_label_for_many_owners_has_only_their_ids(self) -> None:
        text = object_labels.encode_owners([LabelledOwner("someone@example.org", ID)] * 5_000)
        self.assertLessEqual(len(text), LABEL_MAX)
        self.assertEqual(object_labels.decode_label(text)[1], [LabelledOwner("", ID)] * 43)

    def test_malformed_object_label_is_decoded_as_empty(self) -> None:
        for text in ("", "[", "7", "{}", '["a"]', '[{"id":1}]', '[{"account":1,"mailbox":"a"}]', "[" * 100_000):
            self.assertEqual(object_labels.decode_label(text), ([], []), text)
