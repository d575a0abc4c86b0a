"""A word index finds what a scan of the texts finds, reads little of itself, and notices damage."""

import contextlib
from collections.abc import Iterable
from random import Random

import attrs
from twisted.trial import unittest

from sora.core.errors import Corrupt
from sora.core.language.text import fold_text
from sora.core.language.word_patterns import SoughtWords, WordMatch, make_patterns, match_substring
from sora.core.search.criteria import SearchField, TextCriterion, make_word_criterion
from sora.protocols.jmap.search_terms import make_term_criteria, split_terms
from sora.storage import word_index
from sora.storage.text_matching import make_text_test
from sora.storage.text_packs import BodyTexts, TextSection, TextTable, compress_section, encode_fields
from sora.storage.word_index import PackToIndex, WordIndex, build_word_index
from tests.support.long import long_test

BODY = (SearchField.BODY,)
PIECES = (
    *("the", "i", "a", "car", "cars", "care", "scar", "battery", "batteries", "try", "tries", "Rechnung", "Rechnungen"),
    *("Stromrechnung", "Müller", "mueller", "facturen", "factuur", "reunião", "reuniões", "jsmith", "smith", "c++"),
    *("c", "x310", "310", "030", "123456", "123", "456", "DE89", "3704", "請求書", "請", "ภาษา", "청구서를", "हिन्दी"),
    *("счёт", "счета", "הספר", "ספר", "🙂", "recieve", "receive", "der", "het", "care", "haus", "Rathaus"),
)
SEPARATORS = (*" " * 8, "", "", ", ", ".", ". ", "@", "-", "_", "\r\n", "\n> ", "/", "\u200b", "。", "'")


def make_text(chance: Random, count: int) -> str:
    return "".join([chance.choice(PIECES) + chance.choice(SEPARATORS) for _ in range(count)])


def make_body(text: str, subject: str = "heading") -> BodyTexts:
    return BodyTexts(b"", encode_fields({"subject": fold_text(subject)}), b"", fold_text(text).encode(), True)


def make_texts(count: int, word_count: int) -> dict[int, str]:
    """Return random texts by the ids of their bodies."""
    chance = Random(1)  # noqa: S311  the test must be repeatable
    words = ["".join(chance.choices("abcdefghijklmnopqrstuvwxyzжд", k=chance.randint(1, 9))) for _ in range(4_000)]
    return {7 * number: " ".join(chance.choices(words, k=word_count)) for number in range(count, 0, -1)}


def index_bodies(*packs: dict[int, BodyTexts], whole: dict[int, BodyTexts] | None = None) -> bytes:
    frames = [[compress_section(section, bodies) for section in TextSection] for bodies in packs]
    described = [
        PackToIndex(bytes([number]) * 32, len(headers), len(headers + bodies), whole or {})
        for number, (headers, bodies) in enumerate(frames)
    ]
    return build_word_index(b"".join(map(b"".join, frames)), described)


def build_index(texts: dict[int, str]) -> bytes:
    return index_bodies({id: make_body(text) for id, text in texts.items()})


def find_bodies(
    index: WordIndex, fields: Iterable[SearchField], text: str, match: WordMatch = WordMatch.EXACT
) -> set[int]:
    work = index.find_rows(fields, make_patterns(SoughtWords(tuple(text.split(" ")), match)))
    try:
        while True:
            next(work)
    except StopIteration as end:
        return {index.bodies[row] for row in end.value}


def draw_criteria(chance: Random) -> list[TextCriterion]:
    """Return the criteria for the words of a random search."""
    field = chance.choice((SearchField.TEXT, SearchField.BODY, SearchField.SUBJECT))
    typed = chance.choice(("{}", "{}", '"{}"')).format(make_text(chance, chance.randint(1, 3))[chance.choice((0, 1)) :])
    steps = make_term_criteria(field, split_terms(typed), is_excluded=chance.random() < 0.2).steps
    similar = make_word_criterion(field, [chance.choice(("recieve", "batery", "carr", "smiht"))], WordMatch.SIMILAR)
    forms = make_word_criterion(field, [chance.choice(("car", "cars", "try", "i"))], WordMatch.FORMS)
    number = make_word_criterion(field, ["123456"], WordMatch.NUMBER)
    return [step for step in (*steps, similar, forms, number) if isinstance(step, TextCriterion) and step.match]


class WordIndexFormatTests(unittest.SynchronousTestCase):
    def open_index(self, data: bytes) -> WordIndex:
        def read(start: int, size: int) -> bytes:
            self.read_octets += size
            return data[start : start + size]

        self.read_octets = 0
        return WordIndex(read)

    @long_test
    def test_random_searches_find_the_same_with_and_without_an_index(self) -> None:
        self.patch(word_index, "_BLOCK_CHARACTERS", 40)
        self.patch(word_index, "_FRAME_POSITIONS", 16)
        self.patch(word_index, "_FOLLOWED_AT_ONCE", 5)
        matches = set()
        for seed in range(4):
            chance = Random(seed)  # noqa: S311  the test must be repeatable
            bodies = {id: make_body(make_text(chance, chance.randrange(60)), make_text(chance, 3)) for id in range(20)}
            index, table = self.open_index(index_bodies(bodies)), TextTable.from_texts(bodies)
            for step in dict.fromkeys(step for _ in range(80) for step in draw_criteria(chance)):
                test = make_text_test(step)
                expected = {body for body, row in table.rows.items() if test(table, row)}
                self.assertEqual(find_bodies(index, step.shown_fields, step.needle, step.match), expected, (seed, step))
                matches |= {step.match} if expected else set()
        self.assertEqual(matches, set(WordMatch))

    def test_phrase_is_found_anywhere_in_a_long_text_and_never_across_texts(self) -> None:
        filler = "x " * (2**16 - 1)
        index = self.open_index(build_index({1: filler + "end", 2: "start", 3: filler + "one two"}))
        for phrase, bodies in {"end start": set(), "x end": {1}, "one two": {3}, "two": {3}, "two x": set()}.items():
            self.assertEqual(find_bodies(index, BODY, phrase), bodies, phrase)

    def test_phrase_of_a_word_that_is_repeated_without_end_can_pause(self) -> None:
        self.patch(word_index, "_FOLLOWED_AT_ONCE", 10)
        index = self.open_index(build_index({1: "0 x " * 200, 2: "0 " * 200}))
        self.assertEqual(find_bodies(index, BODY, "0 0"), {2})
        work = index.find_rows(BODY, make_patterns(SoughtWords(("0", "0"), WordMatch.EXACT)))
        self.assertGreater(len(list(work)), 40)

    def test_phrase_ends_with_a_frequent_word_or_with_a_rare_one_of_the_same_start(self) -> None:
        index = self.open_index(build_index({1: "car " * 50, 2: "red car", 3: "red carpet", 4: "red bus"}))
        self.assertEqual(find_bodies(index, BODY, "red car", WordMatch.LOOSE), {2, 3})

    def test_substring_of_a_number_is_not_sought_across_its_groups(self) -> None:
        work = self.open_index(build_index({1: "123 456", 2: "12345"})).find_rows(BODY, [match_substring("34")])
        with self.assertRaises(StopIteration) as end:
            while True:
                next(work)
        self.assertEqual(end.exception.value, {1})

    def test_only_a_cut_body_without_its_whole_text_stays_undecided(self) -> None:
        bodies = {id: attrs.evolve(make_body("start"), is_complete=False) for id in (1, 2)}
        index = self.open_index(index_bodies(bodies, whole={1: make_body("start end")}))
        self.assertEqual((index.cut_rows, find_bodies(index, BODY, "end")), ({1}, {1}))

    def test_texts_of_one_body_in_two_packs_are_kept_apart(self) -> None:
        index = self.open_index(index_bodies({5: make_body("old"), 6: make_body("x")}, {5: make_body("new")}))
        self.assertEqual(list(index.group_bodies([1, 2]).values()), [{6}, {5}])
        self.assertEqual(find_bodies(index, BODY, "new"), {5})

    def test_subject_has_the_language_of_its_message(self) -> None:
        bodies = {1: make_body("this is the last one", "Separate"), 2: make_body("das ist die letzte", "Monatsrate")}
        index = self.open_index(index_bodies(bodies))
        self.assertEqual(find_bodies(index, [SearchField.SUBJECT], "rate", WordMatch.LOOSE), {2})

    def test_pack_without_words_has_an_index(self) -> None:
        index = self.open_index(index_bodies({1: make_body("", "")}))
        self.assertEqual(find_bodies(index, BODY, "needle", WordMatch.LOOSE), set())

    def test_search_for_a_rare_word_reads_less_than_a_third_of_the_index(self) -> None:
        data = build_index(make_texts(300, 100) | {1: "needle"})
        self.assertEqual(find_bodies(self.open_index(data), BODY, "needle", WordMatch.LOOSE), {1})
        self.assertLess(self.read_octets, len(data) / 3)

    def test_search_for_a_frequent_start_can_pause(self) -> None:
        self.patch(word_index, "_FRAME_POSITIONS", 16)
        index = self.open_index(build_index(make_texts(300, 30)))
        self.assertGreater(len(list(index.find_rows(BODY, make_patterns(SoughtWords(("e",), WordMatch.LOOSE))))), 10)

    @long_test
    def test_damage_to_any_octet_gives_an_error_or_the_right_answer(self) -> None:
        texts = make_texts(3, 5)
        data, needle = build_index(texts), max(texts[7].split(), key=len)
        expected = find_bodies(self.open_index(data), BODY, needle, WordMatch.LOOSE)
        self.assertIn(7, expected)
        for place in range(len(data)):
            for damaged in (data[:place], data[:place] + bytes([data[place] ^ 0x14]) + data[place + 1 :]):
                with contextlib.suppress(Corrupt):
                    found = find_bodies(self.open_index(damaged), BODY, needle, WordMatch.LOOSE)
                    self.assertEqual(found, expected, place)
