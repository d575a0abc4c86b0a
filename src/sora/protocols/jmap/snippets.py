"""Marks in subjects and texts what a search has found, as safe HTML (RFC 8621 5)."""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from html import escape
from itertools import accumulate, islice
from typing import Final

import attrs

from sora.core.language.text import UNSPACED, fold_for_reader, fold_letters, remove_unread
from sora.core.language.text_languages import SAMPLE_SIZE, detect_languages
from sora.core.language.word_patterns import SearchTerm, SoughtWords, find_spans
from sora.core.search.criteria import HeaderCriterion, SearchField, TextCriterion
from sora.mime.parse import parse_message
from sora.mime.shown_message import find_file_name
from sora.mime.text import is_text, read_part_text
from sora.protocols.jmap.email_filters import ContainsText, list_wanted_texts
from sora.protocols.jmap.filters import FilterProgram

PREVIEW_SIZE_MAX: Final = 255
"""Octets of a preview with its markup."""
FILE_NAME_MAX: Final = 120
"""Octets of a file's name in a preview, with its markup."""
_TEXTS_MAX: Final = 50
"""Different texts that are marked."""
_MATCHES_MAX: Final = 200
"""Matches of each of them that are marked."""
_BEFORE: Final = 16
"""Characters that a preview shows before the first match. A row of a narrow list has room for about 35 in all."""
_NEAR: Final = 150
"""Characters after the first match in which a preview shows further ones."""
_PIECE: Final = re.compile(r".{1,199}(?: |\Z)|.{200}", re.S)
_BETWEEN_UNSPACED: Final = re.compile(f"(?<={UNSPACED})(?={UNSPACED})")
_CUT: Final = "…"
_STEP: Final = 5
"""Characters by which a preview is shortened until it fits."""


@attrs.frozen
class SearchTerms:
    """The folded texts of a filter that can be marked."""

    subject: frozenset[SearchTerm] = frozenset()
    body: frozenset[SearchTerm] = frozenset()


def find_search_terms(program: FilterProgram) -> SearchTerms:
    """Return what a filter looks for in subjects and bodies, without what must not occur there."""
    texts = {pair for condition in list_wanted_texts(program) for pair in _list_texts(condition)}
    subject, body = ([text for is_body, text in texts if is_body is in_body] for in_body in (False, True))
    return SearchTerms(frozenset(_choose_longest(subject)), frozenset(_choose_longest(body)))


def _choose_longest(terms: Iterable[SearchTerm]) -> list[SearchTerm]:
    return sorted(terms, key=lambda term: (-len(str(term)), str(term)))[:_TEXTS_MAX]


def _list_texts(condition: ContainsText) -> Iterable[tuple[bool, SearchTerm]]:
    """Yield the terms of a condition, each with whether it is searched for in bodies."""
    for step in condition.criteria.steps:
        if isinstance(step, TextCriterion | HeaderCriterion) and (text := " ".join(step.needle.split())):
            field, sought = (step.field, step.sought_words) if isinstance(step, TextCriterion) else (None, None)
            if field in (SearchField.TEXT, SearchField.BODY):
                yield True, sought or text
            name = step.name if isinstance(step, HeaderCriterion) else step.field.header
            if field is SearchField.TEXT or name == "subject":
                yield False, sought or text


def _find_matches(text: str, terms: Iterable[SearchTerm]) -> list[tuple[int, int]]:
    """Return where folded texts occur in a text that is not folded, as ranges in ascending order."""
    # Folding can change the length of a text, so each piece is folded by itself to find the way back.
    pieces = [text] if text.isascii() else _PIECE.findall(text)
    folded = list(map(fold_letters, pieces))
    starts = list(accumulate(map(len, pieces), initial=0))
    folded_starts = list(accumulate(map(len, folded), initial=0))

    def find_place(offset: int, *, is_end: bool) -> int:
        piece = bisect_right(folded_starts, offset - is_end, hi=len(pieces)) - 1
        return starts[piece] + _unfold_offset(pieces[piece], offset - folded_starts[piece], is_end=is_end)

    folded_text, spans = "".join(folded), list[tuple[int, int]]()
    languages = detect_languages(text[:SAMPLE_SIZE].lower().encode("utf-8", "replace"))
    for term in _choose_longest(terms):
        if isinstance(term, SoughtWords):
            spans += islice(find_spans(term, folded_text, languages), _MATCHES_MAX)
        else:
            spans += [match.span() for match in islice(_compile_term(term).finditer(folded_text), _MATCHES_MAX)]
    joined: list[tuple[int, int]] = []
    for start, end in sorted(spans):
        if joined and start <= joined[-1][1]:
            start, end = joined[-1][0], max(end, joined.pop()[1])
        joined.append((start, end))
    return [(find_place(start, is_end=False), find_place(end, is_end=True)) for start, end in joined]


def _compile_term(term: str) -> re.Pattern[str]:
    """Return the pattern of a term in a text with folded letters, whose spaces are not yet folded."""
    words = fold_for_reader(term).split() or [term]
    return re.compile(" ++".join(_BETWEEN_UNSPACED.sub(" *+", re.escape(word)) for word in words))


def _unfold_offset(piece: str, offset: int, *, is_end: bool) -> int:
    """Return the place in a text that an offset in its folded form belongs to; letters stay whole."""
    if piece.isascii():
        return offset

    def measure(length: int) -> int:
        return len(fold_letters(piece[:length]))

    index = bisect_right(range(len(piece) + 1), offset, key=measure) - 1
    return index + (is_end and measure(index) < offset)


def _squeeze(text: str) -> str:
    return " ".join(text.replace("\0", "").split())


def mark_subject(subject: str | None, terms: Iterable[SearchTerm]) -> str | None:
    """Return a subject as HTML with all matches marked; None if there is none."""
    text = _squeeze(subject or "")
    matches = _find_matches(text, terms)
    return _mark(text, matches, 0, len(text)) if matches else None


def show_subject(subject: bytes, terms: frozenset[SearchTerm]) -> str | None:
    """Do the same as `mark_subject` for a subject in UTF-8, as parsing processes take it."""
    return mark_subject(subject.decode(), terms)


def mark_preview(text: str, terms: Iterable[SearchTerm], size_max: int = PREVIEW_SIZE_MAX) -> str | None:
    """Return the part of a text where most of the search terms are, as HTML; None if there is no match."""
    text = _squeeze(text)
    matches = _find_matches(text, terms)
    if not matches:
        return None
    starts = [start for start, _ in matches]

    def count_near(index: int) -> int:
        near = matches[index : bisect_left(starts, starts[index] + _NEAR)]
        return len({fold_letters(text[start:end]) for start, end in near})

    best = max(range(min(len(matches), _TEXTS_MAX)), key=count_near)
    start = max(0, starts[best] - _BEFORE)
    while len(escape(text[start : starts[best]], quote=False).encode("utf-8", "replace")) > size_max // 2:
        start += 1
    if start:
        # A preview begins with a whole word.
        start = text.find(" ", start, starts[best]) + 1 or start
    end = min(len(text), start + size_max)
    while len((preview := _mark(text, matches, start, end)).encode("utf-8", "replace")) > size_max:
        end -= _STEP
    return preview


def _mark(text: str, matches: Iterable[tuple[int, int]], start: int, end: int) -> str:
    """Return a part of a text as HTML."""
    pieces, at = [_CUT] if start else [], start
    for match_start, match_end in matches:
        first, last = max(match_start, at), min(match_end, end)
        if first < last:
            pieces += (escape(text[at:first], quote=False), "<mark>", escape(text[first:last], quote=False), "</mark>")
            at = last
    pieces += (escape(text[at:end], quote=False), _CUT if end < len(text) else "")
    return "".join(pieces)


def shorten_text(text: str, octets: int) -> str:
    """Return the beginning of a text as HTML of at most so many octets."""
    text = text[: octets + 1]
    while len(escape(text, quote=False).encode("utf-8", "replace")) > octets:
        text = text[:-2] + "…"
    return escape(text, quote=False)


def show_preview(raw: bytes, terms: frozenset[SearchTerm]) -> str | None:
    """Return the relevant part of a message's text, or of a named text file; None if they have no match."""
    parsed = parse_message(raw)
    parts = [(find_file_name(parsed, part), part) for part in parsed.parts if is_text(part)]
    for name, part in sorted(parts, key=lambda pair: bool(pair[0])):
        label = f"{shorten_text(name, FILE_NAME_MAX)}: " if name else ""
        size_max = PREVIEW_SIZE_MAX - len(label.encode("utf-8", "replace"))
        preview = mark_preview(remove_unread(read_part_text(raw, part)), terms, size_max)
        if preview is not None:
            return label + preview
    return None
