"""Tests of text signatures: they exclude candidates, but never a message that contains the text."""

import random

from twisted.trial import unittest

from sora.core import limits
from sora.core.language.text import fold_text
from sora.core.search.signature_tables import build_segment
from sora.core.search.signatures import count_row_octets, find_needle_places, intersect_rows

LETTERS = "abcdeé日本語東京ß \n"


def build_bits(texts: list[str | None]) -> bytes:
    """Make the bits of a segment."""
    octets = [None if text is None else text.encode() for text in texts]
    return build_segment(b"".join(filter(None, octets)), [None if text is None else len(text) for text in octets])


def find_candidates(bits: bytes, count: int, needle: str) -> list[int]:
    """Return which messages a segment does not leave out."""
    width = count_row_octets(count)
    places = len(bits) // width
    rows = [bits[place % places * width : (place % places + 1) * width] for place in find_needle_places(needle)]
    return [at for at, bit in enumerate(intersect_rows(rows, count)) if bit]


class SignatureTests(unittest.SynchronousTestCase):
    """core/search/signatures.py"""

    def test_text_index_never_rules_out_a_message_that_contains_the_search_string(self) -> None:
        chance = random.Random(20261121)  # noqa: S311  the same each time
        texts = [fold_text("".join(chance.choices(LETTERS, k=chance.randrange(400)))) for _ in range(100)]
        bits = build_bits(list(texts))
        left_out = 0
        for _ in range(500):
            text = chance.choice(texts)
            start = chance.randrange(len(text) + 1)
            needle = text[start : start + chance.randrange(1, 12)]
            if find_needle_places(needle):
                having = {at for at, text in enumerate(texts) if needle in text}
                found = find_candidates(bits, len(texts), needle)
                self.assertLessEqual(having, set(found), needle)
                left_out += len(texts) - len(found)
        self.assertGreater(left_out, 10_000)

    def test_text_index_gives_few_false_positives(self) -> None:
        chance = random.Random(7)  # noqa: S311  the same each time
        texts = [" ".join(f"{chance.randrange(10**6):06}" for _ in range(100)) for _ in range(64)]
        bits = build_bits(list(texts))
        for needle in ("123456", "x2345", "4567 567"):
            having = [at for at, text in enumerate(texts) if needle in text]
            self.assertLess(len(find_candidates(bits, 64, needle)) - len(having), 8, needle)

    def test_search_index_can_look_up_a_single_cjk_character(self) -> None:
        self.assertEqual(
            [bool(find_needle_places(text)) for text in ("日", "ab", "a b c", "éa", "é", "", " \n")],
            [1, 0, 0, 1, 0, 0, 0],
        )
        texts = ["東京", "京都", "日本"]
        self.assertEqual(find_candidates(build_bits([*texts, *["x" * 40] * 5]), 8, "京"), [0, 1])

    def test_text_index_rules_out_a_message_that_has_only_fragments_of_the_search_word(self) -> None:
        bits = build_bits(["the station", "sta tat ati tio ion"])
        self.assertEqual(find_candidates(bits, 2, "station"), [0])

    def test_text_index_never_rules_out_a_message_whose_text_is_not_available(self) -> None:
        bits = build_bits(["some words", None, "other words", None])
        self.assertEqual(find_candidates(bits, 4, "nothing of it"), [1, 3])

    def test_text_index_rules_out_a_message_without_text_when_searching_for_a_word(self) -> None:
        self.assertEqual(find_candidates(build_bits(["", "word"]), 2, "word"), [1])

    def test_text_index_is_larger_for_longer_messages_but_has_a_maximum_size(self) -> None:
        chance = random.Random(1)  # noqa: S311  the same each time

        def text(words: int) -> str:
            return " ".join("".join(chance.choices("abcdefghijklmnopqrstuvwxyz", k=8)) for _ in range(words))

        sizes = [len(build_bits([text(words) for _ in range(8)])) for words in (5, 50, 500, 5_000)]
        self.assertLess(sizes[0], sizes[1])
        self.assertLess(sizes[1], sizes[2])
        self.assertEqual(sizes[3], limits.TEXT_PLACES_MAX)

    def test_search_index_finds_every_word_of_a_text_with_many_distinct_words(self) -> None:
        chance = random.Random(2)  # noqa: S311  the same each time
        texts = [" ".join(f"{chance.randrange(10**9):09}" for _ in range(3_000)) for _ in range(8)]
        bits = build_bits(list(texts))
        for at, text in enumerate(texts):
            for word in text.split()[::500]:
                self.assertIn(at, find_candidates(bits, 8, word))

    def test_text_index_cannot_rule_out_a_large_message_full_of_random_text(self) -> None:
        noise = random.Random(4).randbytes(60_000).hex()  # noqa: S311  the same each time
        self.assertEqual(find_candidates(build_bits([noise, "word"]), 2, "nothing of it"), [0])

    def test_text_index_ignores_nul_and_treats_a_lone_surrogate_as_a_question_mark(self) -> None:
        self.assertEqual(find_needle_places("ab\0cd"), find_needle_places("abcd"))
        self.assertEqual(find_needle_places("ab\ud800cd"), find_needle_places("ab?cd"))

    def test_long_search_string_causes_a_limited_number_of_lookups_in_the_text_index(self) -> None:
        self.assertLessEqual(len(find_needle_places("abcdefghijklmnopqrstuvwxyz" * 30)), limits.TEXT_GRAMS_MAX)
