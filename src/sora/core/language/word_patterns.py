"""Decides which words of a message the words of a search match.

A `WordPattern` judges one word at a time, and names the languages in which that word is a match. So an index, which
applies the patterns to its vocabulary, finds the same as `find_spans`, which applies them to a text.
"""

# ruff: noqa: RUF071  these prefixes are of words, not of paths

import re
from collections.abc import Callable, Iterator
from enum import Enum
from functools import cache, lru_cache, partial
from os.path import commonprefix
from typing import Final

from sora.core.language.stems import LANGUAGES, find_stem
from sora.core.language.text_languages import (
    ALL_LANGUAGES,
    COMPOUNDING_LANGUAGES,
    ENGLISH,
    LANGUAGE_BITS,
    LanguageSet,
    collect_foreign_words,
    is_mixed_with_english,
)
from sora.core.language.words import (
    GROUPED_NUMBER,
    NAME_MARKS,
    NUMBER_MARK,
    SINGLE_WORD,
    WORD,
    join_number,
    list_words,
)
from sora.core.toolkit.value import value

_LAST: Final = "\U0010ffff"
_AFTER_MARKS: Final = "A"
"""Sorts after the `NAME_MARKS`, and before all letters of a folded text."""
_PART_MIN: Final = 3
"""Characters of each part of a compound."""
_LONG_PART_MIN: Final = 6
"""Letters of a word that few unrelated words contain by chance."""
_ABBREVIATION: Final = re.compile("[b-df-hj-np-tv-xz]+")
"""Matches a word without vowels, which is no syllable of another word: `sql` in "MySQL"."""
_SHORT_MAX: Final = 4
"""Letters of a word that many unrelated words have by chance."""
_RANDOM_CODE: Final = re.compile(r"(?=.{12})(?:\D*+\d++){2}[a-z]")
"""Matches a long word in which letters and digits alternate, as in the links of newsletters."""
_ATTACHES_PREFIXES: Final = re.compile("[\u05d0-\u06ff]")
"""Hebrew and Arabic write articles and prepositions as part of the next word."""
_NUMBER_PREFIXES: Final = ("v", "eur", "usd", "gbp", "chf")
"""Often touch a number whose first group is short: `v1.2.3`, `EUR12.50`."""
_STEMMED_MAX: Final = 40
"""Letters of a word that has other forms."""
_JUDGED_MAX: Final = 512
"""Words of which a pattern remembers whether they match. Most packs have the same ones."""


class WordMatch(Enum):
    """How the words of a search are compared."""

    EXACT = "exact"
    LOOSE = "loose"
    """Also the start of a word, its other forms, and parts of compounds, addresses and numbers."""
    FORMS = "forms"
    """A whole word and its other forms."""
    SIMILAR = "similar"
    """A word that differs by one typing mistake."""
    NUMBER = "number"
    """A whole number, in any spacing."""
    NUMBER_PART = "number part"


@value
class SoughtWords:
    """Words without marks that must follow each other. Only `EXACT` and `LOOSE` can have more than one."""

    words: tuple[str, ...]
    match: WordMatch

    @property
    def depends_on_language(self) -> bool:
        """Whether the language of a message counts. In a sequence, the other words exclude chance matches."""
        return len(self.words) == 1 and self.match in (WordMatch.LOOSE, WordMatch.FORMS)

    def __str__(self) -> str:
        return " ".join(self.words)


SearchTerm = SoughtWords | str
"""Words, or a folded substring."""


@value
class WordPattern:
    """The words that one sought word matches. Each of them is within one of the `ranges`, or contains `part`."""

    accepts: Callable[[str], bool]
    ranges: tuple[tuple[str, str], ...]
    """The first word of each range, with which all its words begin, and the end of the range."""
    part: str | None = None
    find_languages: Callable[[str], LanguageSet] = lambda _: ALL_LANGUAGES
    """Returns the languages of which a message needs one, for a word that the pattern accepts."""

    @property
    def needles(self) -> list[str]:
        """Texts of which each matching word contains one."""
        return [first for first, _ in self.ranges] + ([] if self.part is None else [self.part])


@lru_cache(maxsize=64)
def make_patterns(sought: SoughtWords) -> tuple[WordPattern, ...]:
    """Return a pattern for each word. A loose sequence is loose only at its two ends."""
    first, last = sought.words[0], sought.words[-1]
    match sought.match:
        case WordMatch.EXACT:
            return tuple(map(_match_exactly, sought.words))
        case WordMatch.LOOSE if len(sought.words) > 1:
            return (_match_end(first), *map(_match_exactly, sought.words[1:-1]), _match_start(last))
        case WordMatch.LOOSE:
            return (_match_loosely(first),)
        case WordMatch.FORMS:
            return (_match_forms(first),)
        case WordMatch.SIMILAR:
            # One mistake, which may swap two letters, leaves one of the halves as it is.
            half = (len(first) - 1) // 2
            return (WordPattern(partial(_is_similar, first), (_span_prefix(first[:half]),), first[half + 1 :]),)
        case WordMatch.NUMBER:
            ranges = _span_word(first), _span_word(NUMBER_MARK + first)
            return (WordPattern(lambda word: word.strip(NUMBER_MARK + NAME_MARKS) == first, ranges),)
        case WordMatch.NUMBER_PART:
            return (match_substring(first, in_numbers=True),)


def match_substring(part: str, *, in_numbers: bool = False) -> WordPattern:
    """Return the pattern of all words that contain a text; of joined numbers only if `in_numbers`."""
    return WordPattern(lambda word: part in word and (in_numbers or word[0] != NUMBER_MARK), (), part)


def _span_word(word: str) -> tuple[str, str]:
    return word, word + _AFTER_MARKS


def _span_prefix(prefix: str) -> tuple[str, str]:
    return prefix, prefix + _LAST


def _match_exactly(sought: str) -> WordPattern:
    return WordPattern(lambda word: word.rstrip(NAME_MARKS) == sought, (_span_word(sought),))


def is_short_word(word: str) -> bool:
    """Return whether many unrelated words begin or end with a word, in a script that separates its words."""
    return len(word) <= _SHORT_MAX and word.isascii() and word.isalpha()


def _match_by_language(
    find_languages: Callable[[str], LanguageSet], ranges: tuple[tuple[str, str], ...], part: str | None = None
) -> WordPattern:
    return WordPattern(lambda word: find_languages(word) != 0, ranges, part, find_languages)


def _match_start(sought: str) -> WordPattern:
    """Return the pattern of the words that begin with a word, or are another form of it."""
    forms = _match_forms(sought)
    return _match_by_language(
        lambda word: ALL_LANGUAGES if word.startswith(sought) else forms.find_languages(word), forms.ranges
    )


def _match_forms(sought: str) -> WordPattern:
    stems = _list_stems(sought)
    starts = {sought, *[start for _, _, start in stems]}
    shortest = sorted(start for start in starts if not start.startswith(tuple(starts - {start})))

    def find_languages(word: str) -> LanguageSet:
        plain = word.rstrip(NAME_MARKS)
        if plain == sought:
            return ALL_LANGUAGES
        return compare_stems(plain) if len(word) <= _STEMMED_MAX and plain.isalpha() else 0

    @lru_cache(_JUDGED_MAX)
    def compare_stems(word: str) -> LanguageSet:
        languages = 0
        for language, stem, start in stems:
            if word.startswith(start) and find_stem(word, language) == stem:
                # English words occur in all languages, and Russian ones are known by their script.
                if language in ("english", "russian"):
                    return ALL_LANGUAGES
                languages |= LANGUAGE_BITS[language]
        return languages

    return _match_by_language(find_languages, tuple(map(_span_prefix, shortest)))


def _list_stems(word: str) -> list[tuple[str, str, str]]:
    """Return each language with the stem of a word, and the start that its other forms must have."""
    if not word.isalpha() or not _PART_MIN <= len(word) <= _STEMMED_MAX:
        return []
    stems = [(language, find_stem(word, language)) for language in LANGUAGES]
    # Stemmers change up to two letters at the end of a stem: "factuur" is that of "facturen", "tri" that of "try".
    return [
        (language, stem, stem[: max(len(stem) - 2, 3)].removesuffix("i" * (len(stem) == 3)))
        for language, stem in stems
        if len(stem) >= _PART_MIN
    ]


def _match_end(sought: str) -> WordPattern:
    """Return the pattern of a word, and of the compounds, addresses and numbers that end with it."""
    if len(sought) < _PART_MIN:
        # Looking for so short a part in all words would read a whole index.
        words = [sought, *[prefix + sought for prefix in _NUMBER_PREFIXES if sought.isdigit()]]
        return WordPattern(lambda word: word.rstrip(NAME_MARKS) in words, tuple(map(_span_word, words)))

    def accepts(word: str) -> bool:
        plain = word.rstrip(NAME_MARKS)
        before = len(plain) - len(sought)
        return plain.endswith(sought) and (not before or _find_part_languages(sought, word, before) != 0)

    return WordPattern(accepts, (), sought)


def _match_loosely(sought: str) -> WordPattern:
    start = _match_start(sought)
    if len(sought) < _PART_MIN:
        return start
    # With the German stem, "Rechnungen" also finds "Stromrechnung".
    stem = find_stem(sought, "german")
    part = stem if len(stem) >= _LONG_PART_MIN and sought.startswith(stem) else sought
    # Other forms can differ in the last two letters: "factuur" and "energiefacturen".
    head = part[: max(len(part) - 2, _SHORT_MAX + 1)] if part.isalpha() else part
    is_short = is_short_word(sought)

    def find_languages(word: str) -> LanguageSet:
        if is_short and word[-1] not in NAME_MARKS and _RANDOM_CODE.match(word):
            return 0
        languages = start.find_languages(word)
        if (before := word.rfind(part)) > 0:
            languages |= _find_part_languages(part, word, before) & start.find_languages(word[before:])
        elif (before := word.rfind(head)) >= _PART_MIN:
            languages |= COMPOUNDING_LANGUAGES & start.find_languages(word[before:])
        return languages

    return _match_by_language(find_languages, start.ranges, head)


def _find_part_languages(part: str, word: str, before: int) -> LanguageSet:
    """Return the languages in which people mean a word that has the sought `part` after so many other characters."""
    if word[0] == NUMBER_MARK:
        return 0
    rest = word[before + len(part) :]
    if not part.isalpha() or word[:before].isdigit() or _ATTACHES_PREFIXES.match(part) or rest == "@":
        return ALL_LANGUAGES
    if _ABBREVIATION.fullmatch(part) and before > 1 and not any(map(str.isalpha, rest)):
        return ALL_LANGUAGES
    if len(part) == _PART_MIN and rest:
        return 0
    is_long = len(part) >= _LONG_PART_MIN
    # Names of hosts and files join words in any language.
    # A long part also counts in any language, if the letters before it are too many for a prefix.
    if (word[-1] in NAME_MARKS and (rest == "." or not is_short_word(part))) or (is_long and before > _PART_MIN):
        return ALL_LANGUAGES
    return COMPOUNDING_LANGUAGES if is_long or before >= _PART_MIN else 0


def _is_similar(sought: str, word: str) -> bool:
    """Return whether a word has one letter more or less, one other letter, or two letters swapped."""
    if abs(len(word) - len(sought)) > 1 or word == sought or not word.isalpha():
        return False
    same = len(commonprefix((sought, word)))
    one, other = sought[same:], word[same:]
    return one[1:] in (other, other[1:]) or one == other[1:] or one == other[1::-1] + other[2:]


def list_required_texts(sought: SoughtWords) -> list[str]:
    """Return texts that each folded text contains if it matches."""
    if sought.match in (WordMatch.NUMBER, WordMatch.NUMBER_PART):
        return []
    return [text for pattern in make_patterns(sought) if (text := commonprefix(pattern.needles))]


def find_spans(sought: SoughtWords, folded: str, languages: LanguageSet) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each match in a folded text of a message in these languages."""
    patterns = make_patterns(sought)
    if len(patterns) > 1:
        yield from _find_sequences(sought, folded)
        return
    yield from _find_words(patterns[0], folded, languages)
    if sought.match in (WordMatch.NUMBER, WordMatch.NUMBER_PART):
        for grouped in GROUPED_NUMBER.finditer(folded):
            if patterns[0].accepts(NUMBER_MARK + join_number(grouped[0])):
                yield grouped.span()


def _find_words(pattern: WordPattern, folded: str, languages: LanguageSet) -> Iterator[tuple[int, int]]:
    """Yield the matching words. Only the text between the spaces around a needle is split."""
    read_foreign_words = cache(lambda: collect_foreign_words(list_words(folded)))

    def is_match(word: str) -> bool:
        common = pattern.accepts(word) and pattern.find_languages(word) & languages
        if not common or common & ENGLISH or not is_mixed_with_english(languages):
            return bool(common)
        return word in read_foreign_words()

    for needle in dict.fromkeys(pattern.needles):
        end = 0
        while (at := folded.find(needle, end)) >= 0:
            start, end = max(folded.rfind(" ", end, at), end), folded.find(" ", at)
            if SINGLE_WORD.fullmatch(needle):
                start, end = at, at + 1
            end = len(folded) if end < 0 else end
            for word in WORD.finditer(folded, start, end):
                if is_match(word[0]):
                    yield word.start(), word.start() + len(word[0].rstrip(NAME_MARKS))


def _find_sequences(sought: SoughtWords, folded: str) -> Iterator[tuple[int, int]]:
    if not all(text in folded for text in list_required_texts(sought)):
        return
    first, *_, last = make_patterns(sought)
    words, starts = list_words(folded), None
    plain = " ".join(words).replace("@", "").replace(".", "")
    needle = " ".join([*sought.words[:-1], commonprefix(last.needles)])
    at, index = 0, 0
    while (found := plain.find(needle, at)) >= 0:
        index += plain.count(" ", at, found)
        at, end = found + 1, index + len(sought.words) - 1
        if first.accepts(words[index]) and last.accepts(words[end]):
            # Unlike `map`, this loop lets other threads run.
            starts = starts or [word.start() for word in WORD.finditer(folded)]
            yield starts[index], starts[end] + len(words[end].rstrip(NAME_MARKS))
