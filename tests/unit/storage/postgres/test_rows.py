"""Values on their way to PostgreSQL."""

import json

from twisted.trial import unittest

from sora.storage.postgres.rows import write_json


class JsonTests(unittest.SynchronousTestCase):
    """`write_json` keeps all texts except for characters that PostgreSQL refuses."""

    def test_json_encoder_for_postgresql_preserves_quotes_and_emoji(self) -> None:
        value = [{"subject": 'Größe "x" \\ \t 😀', "refs": ("a@x", "b@x"), "size": 7, "sent_at": None}]
        self.assertEqual(json.loads(write_json(value)), json.loads(json.dumps(value)))

    def test_nul_characters_are_removed_from_json_that_is_sent_to_postgresql(self) -> None:
        self.assertEqual(json.loads(write_json(["\0a\0\0b\0"])), ["ab"])

    def test_json_encoder_for_postgresql_removes_nul_but_keeps_the_literal_text_u0000(self) -> None:
        for text in ("\\u0000", "\\\\u0000", "\\\0", "\\u0000\0"):
            self.assertEqual(json.loads(write_json([text])), [text.replace("\0", "")])

    def test_sanitizing_for_postgresql_replaces_a_lone_surrogate_with_a_question_mark(self) -> None:
        self.assertEqual(json.loads(write_json(["a\udc80"])), ["a?"])
