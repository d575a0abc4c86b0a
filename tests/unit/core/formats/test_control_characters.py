"""People's text may have every character that their language needs."""

import sys
import unicodedata

from twisted.trial import unittest

from sora.admin.terminal import make_visible, measure_width
from sora.core.formats.control_characters import has_control_characters
from sora.directory.people import clean_name
from sora.self_service.passwords import check_credential_name
from sora.sieve.filing import find_name_mistake
from sora.sieve.message import parse_mail_addresses
from sora.sieve.replies import parse_mailto

TEXTS = ("請求書\u30002026", "نامه\u200cها", "\U0001f468\u200d\U0001f467", "Noël\u00a0!", "new \U0001fae8")


class ControlCharacterTests(unittest.SynchronousTestCase):
    def test_only_controls_line_separators_and_surrogates_count(self) -> None:
        for character in map(chr, (*range(0x3100), *range(0xD700, 0xE100), 0xFEFF, sys.maxunicode)):
            is_control = unicodedata.category(character) in ("Cc", "Cs", "Zl", "Zp")
            self.assertEqual(has_control_characters(character), is_control, ascii(character))

    def test_names_and_labels_keep_spaces_and_joiners(self) -> None:
        for text in TEXTS:
            self.assertIsNone(find_name_mistake(text))
            self.assertEqual({clean_name(text), check_credential_name(text), make_visible(text)}, {text})
            self.assertEqual(parse_mail_addresses(f'"{text}" <a@example.org>'), ("a@example.org",))
            self.assertIsNotNone(parse_mailto(f"mailto:a@example.org?subject={text}"))

    def test_names_and_labels_have_no_controls(self) -> None:
        for text in ("a\x1bb", "a\nb", "a\x85b", "a\u2028b"):
            self.assertIsNotNone(find_name_mistake(text))
            self.assertEqual({clean_name(text), make_visible(text)}, {"a b"})
            self.assertRaises(ValueError, check_credential_name, text)
            self.assertEqual(parse_mail_addresses(f'"{text}" <a@example.org>'), ())

    def test_address_has_no_invisible_characters(self) -> None:
        for address in ("a\u200c@example.org", "a@exam\u200bple.org", "a\u3000b@example.org"):
            self.assertEqual(parse_mail_addresses(f"Ann <{address}>"), ())
            self.assertIsNone(parse_mailto(f"mailto:{address}"))

    def test_terminal_gets_no_change_of_direction(self) -> None:
        self.assertEqual(make_visible("a\u202e\u2066\u200f\u061cb"), "a    b")

    def test_joiner_takes_no_cell_of_a_terminal(self) -> None:
        self.assertEqual(measure_width("a\u200cb\u3000"), 4)
