"""Reads the text of a condition of Email/query (RFC 8621 4.4.1): its terms, and the criteria for their words."""

import re
import unicodedata
from collections.abc import Sequence
from itertools import groupby
from typing import Final

import attrs

from sora.core.language.text import fold_for_reader
from sora.core.language.word_patterns import WordMatch
from sora.core.language.words import GROUPED_NUMBER, NUMBER_MIN, join_number, list_plain_words
from sora.core.limits import IMAP_SEARCH_TEXT_MAX
from sora.core.search.criteria import (
    AndOperator,
    OrOperator,
    SearchCriteria,
    SearchField,
    Step,
    make_reader_criterion,
    make_word_criterion,
)

_TERM: Final = re.compile(r""""((?>[^"\\]++|\\.)*+)(?:"|\Z)|'((?>[^'\\]++|\\.)*+)'|(\S++)""", re.S)
_ESCAPED: Final = re.compile(r"\\(.)", re.S)
_TERMS_MAX: Final = 50
_QUOTATION_MARKS: Final = str.maketrans(
    dict.fromkeys("\u201c\u201d\u201e\u201f\u00ab\u00bb\uff02", '"')
    | dict.fromkeys("\u2018\u2019\u201a\u201b\u2039\u203a", "'")
)
_CORNER_BRACKETS: Final = re.compile(r'(?<!\\)"(?>[^"\\]++|\\.)*+"|[\u300c\u300e]([^\u300c-\u300f"]*+)[\u300d\u300f]')
"""Matches a Japanese or Chinese quotation, or a phrase, within which its marks are ordinary characters."""
_UNGROUPED_NUMBER: Final = re.compile(r"(?:[a-z]{2}\d\d[a-z]{0,4})?\d[a-z\d]*+", re.ASCII)
_AROUND_NUMBER: Final = "+#()[],.;:!?"
_AMOUNT: Final = re.compile(r"\W*+(\d{4,12}|\d{1,3}(?:[.,']\d{3}){1,3})[.,](\d\d)\W*+")
_HYPHENATED: Final = re.compile(r"\W*+[a-z]++[-\u2010][a-z]++\W*+")
_AFTER_ABBREVIATION: Final = re.compile("(e|[b-df-hj-np-tv-xz]{2}[bcdfgjkmnpqstvwxz])([a-z]{4,})")
"""Matches a word that is often written with a hyphen: after "e", or after three consonants that begin no syllable."""


@attrs.frozen
class TypedTerm:
    """A phrase in quotation marks, or what stands between spaces."""

    text: str
    is_quoted: bool = False
    has_asterisk: bool = False

    @property
    def words(self) -> list[str]:
        """Its folded words."""
        return list_plain_words(fold_for_reader(self.text))


def check_text_length(text: str) -> str:
    """Return the text of a condition. Raises `ValueError` if it is too long."""
    if len(text.encode("utf-8", "replace")) > IMAP_SEARCH_TEXT_MAX:
        raise ValueError(f"has more than {IMAP_SEARCH_TEXT_MAX} bytes")
    return text


def split_terms(text: str) -> tuple[TypedTerm, ...]:
    """Return the terms that all have to be found. Raises `ValueError`.

    A phrase may have the quotation marks of any language, and lack the closing one.
    """
    terms = []
    text = check_text_length(text).translate(_QUOTATION_MARKS)
    text = _CORNER_BRACKETS.sub(lambda match: match[0] if match[1] is None else f' "{match[1]}" ', text)
    for double, single, plain in _TERM.findall(text):
        typed = plain.rstrip("*") if plain else _ESCAPED.sub(r"\1", double or single)
        if typed.strip():
            terms.append(TypedTerm(typed, is_quoted=not plain, has_asterisk=plain.endswith("*")))
    if len(terms) > _TERMS_MAX:
        raise ValueError(f"has more than {_TERMS_MAX} words")
    return tuple(terms)


def make_term_criteria(field: SearchField, terms: Sequence[TypedTerm], *, is_excluded: bool) -> SearchCriteria:
    """Return the criteria that a field has all terms. Excluded terms count as quoted, unless they have an asterisk."""
    if any(term.words for term in terms):
        terms = [term for term in terms if term.words or not _is_punctuation(term.text)]

    def is_exact(term: TypedTerm) -> bool:
        return term.is_quoted or (is_excluded and not term.has_asterisk)

    steps: list[Step] = []
    count = 0
    # Successive terms with digits may be the groups of one number.
    for _, run in groupby(terms, lambda term: (not term.is_quoted and any(map(str.isdigit, term.text))) or object()):
        group = list(run)
        count += 1
        steps += [step for term in group for step in _make_steps(field, term, is_exact=is_exact(term))]
        if len(group) > 1:
            steps.append(AndOperator(len(group)))
        if number := _read_number(" ".join([term.text for term in group])):
            match = WordMatch.NUMBER if is_exact(group[-1]) else WordMatch.NUMBER_PART
            steps += make_word_criterion(field, [number], match), OrOperator(2)
    return SearchCriteria((*steps, AndOperator(count)))


def _is_punctuation(text: str) -> bool:
    """Return whether a text without words also lacks symbols that somebody may look for, such as emoji."""
    return all(letter.isascii() or unicodedata.category(letter) not in ("So", "Sc") for letter in text)


def _make_steps(field: SearchField, term: TypedTerm, *, is_exact: bool) -> list[Step]:
    """Return the criteria of a term. One without words is sought as it is written."""
    if not (words := term.words):
        return [make_reader_criterion(field, term.text)]
    steps: list[Step] = [make_word_criterion(field, words, WordMatch.EXACT if is_exact else WordMatch.LOOSE)]
    if not is_exact and (other := _find_other_spelling(field, fold_for_reader(term.text), words)):
        steps += other, OrOperator(2)
    return steps


def _find_other_spelling(field: SearchField, folded: str, words: list[str]) -> Step | None:
    """Return the criterion of a word with or without its hyphen, or of an amount with or without its separators."""
    if amount := _AMOUNT.fullmatch(folded):
        whole, cents = amount.groups()
        groups = f"{int(whole):,}".split(",") if whole.isdecimal() else ["".join(words[:-1])]
        return make_word_criterion(field, [*groups, cents], WordMatch.EXACT)
    if _HYPHENATED.fullmatch(folded):
        return make_word_criterion(field, ["".join(words)], WordMatch.LOOSE)
    if parts := _AFTER_ABBREVIATION.fullmatch(" ".join(words)):
        return make_word_criterion(field, parts.groups(), WordMatch.LOOSE)
    return None


def _read_number(text: str) -> str | None:
    """Return a text without its spacing if it is a long number; else None."""
    folded = fold_for_reader(text).strip(_AROUND_NUMBER)
    is_number = GROUPED_NUMBER.fullmatch(folded) or _UNGROUPED_NUMBER.fullmatch(folded)
    return number if is_number and len(number := join_number(folded)) >= NUMBER_MIN else None
