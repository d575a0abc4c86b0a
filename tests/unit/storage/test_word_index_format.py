"""A word index finds what a scan of the words finds, reads little of itself, and notices damage."""

import contextlib
from collections.abc import Iterable
from random import Random

from twisted.trial import unittest

from sora.core.criteria import SearchField
from sora.core.errors import Corrupt
from sora.mime.describe import make_description
from sora.storage.text_packs import TextSection, compress_section, extract_texts
from sora.storage.word_index import WordIndex, build_word_index

BODY = (SearchField.BODY,)


def make_texts(count: int, word_count: int) -> dict[int, str]:
    """Return random texts by the ids of their bodies."""
    chance = Random(1)  # noqa: S311  the test must be repeatable
    words = ["".join(chance.choices("abcdefghijklmnopqrstuvwxyzжд", k=chance.randint(1, 9))) for _ in range(4_000)]
    return {7 * number: " ".join(chance.choices(words, k=word_count)) for number in range(count, 0, -1)}


def build_index(texts: dict[int, str]) -> bytes:
    header = "Subject: heading\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n"
    bodies = {id: extract_texts(make_description((header + text).encode())) for id, text in texts.items()}
    frames = [compress_section(section, bodies) for section in TextSection]
    return build_word_index(b"".join(frames), len(frames[0]))


def find_bodies(index: WordIndex, fields: Iterable[SearchField], text: str) -> set[int]:
    work = index.find_bodies(fields, text)
    try:
        while True:
            next(work)
    except StopIteration as end:
        return end.value


class WordIndexFormatTests(unittest.SynchronousTestCase):
    def open_index(self, data: bytes) -> WordIndex:
        def read(start: int, size: int) -> bytes:
            self.read_octets += size
            return data[start : start + size]

        self.read_octets = 0
        return WordIndex(read)

    def test_index_finds_each_part_of_a_word_and_only_in_its_field(self) -> None:
        texts, chance = make_texts(300, 30), Random(2)  # noqa: S311  the test must be repeatable
        index = self.open_index(build_index(texts))
        for word in chance.sample(" ".join(texts.values()).split(), 300):
            start = chance.randrange(len(word))
            for needle in (word, word[start : start + chance.randint(1, 5)], word + "q"):
                expected = {id for id, text in texts.items() if needle in text}
                self.assertEqual(find_bodies(index, BODY, needle), expected, needle)
        self.assertEqual(find_bodies(index, BODY, "heading"), set())
        self.assertEqual(find_bodies(index, [SearchField.SUBJECT], "eadin"), set(texts))

    def test_search_for_a_rare_word_reads_less_than_a_third_of_the_index(self) -> None:
        data = build_index(make_texts(300, 30) | {1: "needle"})
        self.assertEqual(find_bodies(self.open_index(data), BODY, "needle"), {1})
        self.assertLess(self.read_octets, len(data) / 3)

    def test_search_for_one_letter_can_pause_between_blocks(self) -> None:
        index = self.open_index(build_index(make_texts(300, 30) | {1: "1"}))
        self.assertGreater(len(list(index.find_bodies(BODY, "e"))), 20)

    def test_damage_to_any_octet_gives_an_error_or_the_right_answer(self) -> None:
        texts = make_texts(3, 5)
        data, needle = build_index(texts), texts[7].split()[0]
        expected = find_bodies(self.open_index(data), BODY, needle)
        self.assertIn(7, expected)
        for place in range(len(data)):
            for damaged in (data[:place], data[:place] + bytes([data[place] ^ 0x14]) + data[place + 1 :]):
                with contextlib.suppress(Corrupt):
                    self.assertEqual(find_bodies(self.open_index(damaged), BODY, needle), expected, place)
