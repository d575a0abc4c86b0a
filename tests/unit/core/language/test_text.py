"""How texts are compared."""

import random
import unicodedata

from twisted.trial import unittest

from sora.core.language.text import (
    _UNCHANGED,
    _fold_letter,
    fold_for_reader,
    fold_text,
    list_stored_forms,
    list_unchanged_pieces,
    normalize_text,
    remove_unread,
    simplify_letters,
    squeeze_spaces,
)
from sora.core.search.ordering import make_collation_key
from sora.mime.describe import make_description
from tests.cost.work import limit_work

FOUND_BY_READERS = {
    "Arabic": [("مُحَمَّد", "محمد"), ("أحمد", "احمد"), ("مـــرحبا", "مرحبا"), ("مدرسة", "مدرسه"), ("٢٠٢٤", "2024")],
    "Azerbaijani": [("Əliyev", "eliyev")],
    "Chinese": [("请查收发\r\n票", "发票"), ("ＡＢＣ１２３", "abc123")],
    "Croatian": [("Đaković", "dakovic")],
    "Czech": [("Dvořák", "dvorak")],
    "Danish": [("Søren Kjær", "soren kjaer"), ("Århus", "arhus")],
    "English": [("O’Brien", "o'brien"), ("annual\r\n  report", "annual report"), ("oﬃce", "office"), ("1–2", "1-2")],
    "French": [("d’électricité", "d'electricite"), ("ECOLE", "école"), ("cœur", "coeur"), ("d´eau", "d'eau")],
    "German": [("Müller", "muller"), ("Straße", "STRASSE"), ("Rech\xadnung", "rechnung"), ("„neu“", '"neu"')],
    "Greek": [("ΤΙΜΟΛΟΓΙΟ", "τιμολόγιο"), ("ΟΔΟΣ", "οδός")],
    "Hebrew": [("שָׁלוֹם", "שלום"), ("בע״מ", 'בע"מ')],
    "Hindi": [("ज़रूर", "जरूर"), ("२०", "20")],
    "Hungarian": [("Győr", "gyor")],
    "Icelandic": [("Þórður", "thordur")],
    "Japanese": [("ｶﾞｲﾄﾞ", "ガイド"), ("請求\r\n書", "請求書")],
    "Korean": [("\u1112\u1161\u11ab\u1100\u1173\u11af", "한글")],
    "Persian": [("می\u200cخواهم", "میخواهم"), ("علي", "علی"), ("كتاب", "کتاب")],
    "Polish": [("Łódź", "lodz")],
    "Romanian": [("Ştefan", "Ștefan")],
    "Russian": [("Счёт", "счет"), ("МОЙ", "мой")],
    "Spanish": [("José Muñoz", "jose munoz"), ("17\xa0€", "17 €")],
    "Thai": [("ใบแจ้ง\r\nหนี้", "ใบแจ้งหนี้")],
    "Turkish": [("YILMAZ", "Yılmaz"), ("İstanbul", "istanbul"), ("ŞUBESİ", "subesi")],
    "Vietnamese": [("Nguyễn Đức", "nguyen duc")],
}
"""Pairs of what was written and what is typed."""


class FoldingTests(unittest.SynchronousTestCase):
    def test_reader_finds_written_text_by_typed_text_in_every_stored_form(self) -> None:
        for language, pairs in FOUND_BY_READERS.items():
            for written, typed in pairs:
                for stored in (written, *list_stored_forms(fold_text(written))):
                    self.assertIn(fold_for_reader(typed), fold_for_reader(stored), language)

    def test_stored_text_has_the_unchanged_pieces_of_whatever_a_reader_finds_in_it(self) -> None:
        chance = random.Random(1)  # noqa: S311  the cases must repeat
        letters = sorted({*"".join(text for pairs in FOUND_BY_READERS.values() for pair in pairs for text in pair)})
        for _ in range(3_000):
            some = [*chance.sample(letters, 5), " ", "\u0301", "\u0306", "\u200b"]
            written = "".join(chance.choices(some, k=12))
            start = chance.randrange(6)
            typed = fold_for_reader(written)[start : start + chance.randint(1, 6)]
            for stored in list_stored_forms(fold_text(written)):
                if typed in fold_for_reader(stored):
                    for piece in list_unchanged_pieces(typed):
                        self.assertIn(piece, simplify_letters(stored.encode()), ascii((written, typed)))

    def test_unchanged_pieces_are_words_and_single_letters_of_unspaced_scripts(self) -> None:
        self.assertEqual(list_unchanged_pieces("счет no 書"), [piece.encode() for piece in ("счет", "書", "no")])

    def test_stored_form_of_any_character_is_read_like_the_character(self) -> None:
        for code in (*range(0x3400), *range(0xFB00, 0x10000), *range(0x1D400, 0x1D800)):
            text = f"a{chr(code)}b"
            self.assertEqual(fold_for_reader(fold_text(text)), fold_for_reader(text), hex(code))

    def test_reader_tells_different_letters_and_words_apart(self) -> None:
        for written, typed in (("мой", "мои"), ("がき", "かき"), ("한", "하"), ("कुल", "कल"), ("a b", "ab"), ("ปู่", "ป่")):
            self.assertNotIn(fold_for_reader(typed), fold_for_reader(written))

    def test_text_with_many_different_accents_is_folded_alike(self) -> None:
        self.assertEqual(fold_for_reader("a" + "".join(map(chr, range(0x300, 0x340))) + "ł"), "al")

    def test_imap_ignores_case_and_composition_but_not_accents(self) -> None:
        for written, typed, is_found in (
            ("Müller", "MU\u0308LLER", True),
            ("YILMAZ", "Yılmaz", True),
            ("café", "cafe", True),
            ("ǅ", "ǆ", True),
            ("Müller", "muller", False),
            ("cafe", "café", False),
            ("O’Brien", "O'Brien", False),
            ("a\r\nb", "a b", False),
        ):
            self.assertIs(fold_text(typed) in fold_text(written), is_found, written)

    def test_sort_keys_have_the_order_of_rfc_5051(self) -> None:
        ordered = ["Affe", "ärger", "Çağla", "Dach", "ıi", "Öl", "Zebra", "_", "єнот", "Арка", "бук"]
        keys = [make_collation_key(make_description(f"Subject: {word}\r\n".encode()).base_subject) for word in ordered]
        self.assertEqual(keys, sorted(keys))

    def test_unseen_lines_and_quote_marks_are_not_read(self) -> None:
        self.assertEqual(remove_unread("a\n\x1flink\n> > b > c"), "a\nb > c")


class SpacedTests(unittest.SynchronousTestCase):
    def test_consecutive_spaces_and_tabs_are_collapsed_into_one_space(self) -> None:
        for text, expected in {
            "": "",
            "a b": "a b",
            "a\tb": "a b",
            "a \t b  c\t\td": "a b c d",
            "  a\n\tb ": " a\n b ",
            "a\u00a0\u00a0b": "a\u00a0\u00a0b",
        }.items():
            self.assertEqual(squeeze_spaces(text), expected)
            self.assertEqual(squeeze_spaces(expected), expected)

    def test_collapsing_a_megabyte_of_spaces_is_fast(self) -> None:
        with limit_work(lines=100, seconds=2.0):
            self.assertEqual(squeeze_spaces(" " * 1_000_000 + "x"), " x")
            self.assertEqual(squeeze_spaces(" \t" * 500_000), " ")
            self.assertEqual(len(squeeze_spaces("a \t" * 300_000)), 600_000)
            self.assertEqual(len(squeeze_spaces("\t a" * 300_000)), 600_000)


class UnchangedLetterTests(unittest.SynchronousTestCase):
    def test_letters_that_are_skipped_for_speed_would_not_change(self) -> None:
        for letter in filter(_UNCHANGED.match, map(chr, range(0x10000))):
            self.assertEqual(_fold_letter(letter), letter)


class LongRunTests(unittest.TestCase):
    def test_long_runs_of_marks_are_folded_in_linear_time(self) -> None:
        # Invisible characters keep the marks of the third text apart until it is folded for a reader.
        for first, second in ("\u0315\u0316", ("\u0315\uff9e", ""), ("\u0f74\u200b", "\u0f71\u200b")):
            with limit_work(lines=50_000, seconds=1.0):
                folded = fold_for_reader(fold_text(f"Before a{first * 40_000}{second * 40_000} behind"))
            self.assertEqual((folded[:8], folded[-7:]), ("before a", " behind"))

    def test_dividing_runs_keeps_signs_and_ordinary_marks(self) -> None:
        text = "\u2500" * 100 + " Vie\u0302\u0323t \uff76\uff9e\uff8a\uff9f " + "\u2026" * 33
        self.assertEqual(normalize_text("NFKD", text), unicodedata.normalize("NFKD", text))
        self.assertEqual(normalize_text("NFC", text), unicodedata.normalize("NFC", text))
