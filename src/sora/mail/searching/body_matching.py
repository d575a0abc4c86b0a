"""Decides criteria by the octets of a message. These functions run in a parsing process if the message is large."""

from collections.abc import Iterable, Iterator, Sequence
from io import BytesIO
from typing import Final

import attrs

from sora.core.language.text import UNSEEN_LINE
from sora.core.language.text_languages import ALL_LANGUAGES
from sora.core.search import criteria as keys
from sora.mime.parse import cut_header
from sora.mime.whole_text import decode_whole_text, list_fields_without_charset
from sora.storage.text_matching import TextStep, detect_row_languages, find_field_name, make_text_test
from sora.storage.text_packs import TextTable, encode_text, encode_texts

WINDOW_SIZE: Final = 131_072
"""Octets of a text that are searched at once, beside those that the window before had too."""
OVERLAP_MIN: Final = 8_192
"""Octets that two windows share, beyond the length of what is sought. A reader's phrase can have gaps."""
_SEPARATORS: Final = (b"\n", b" ", b'"', b";", b",")
"""Where a window may end or begin, the best first."""
_UNSEEN_LINE: Final = UNSEEN_LINE.encode()


def is_in_header(step: TextStep) -> bool:
    """Tell whether a criterion is about a field of the message's own header."""
    return find_field_name(step) not in (None, keys.SearchField.FILE_NAMES.header)


def match_header(header: bytes, steps: Sequence[TextStep]) -> list[bool | None]:
    """Return whether a message with this header matches each criterion; None if only its body can tell."""
    table = TextTable.from_texts({0: encode_texts(b"", decode_whole_text(header)[0])})
    unreadable = list_fields_without_charset(header)

    def decide(step: TextStep) -> bool | None:
        if not is_in_header(step) or find_field_name(step) in unreadable:
            return None
        matches = make_text_test(step, ALL_LANGUAGES)(table, 0)
        # The body tells the language, in which fewer words may match.
        return None if matches and isinstance(step, keys.TextCriterion) and step.depends_on_language else matches

    return list(map(decide, steps))


def match_headers(joined: bytes, sizes: Sequence[int], steps: Sequence[Sequence[TextStep]]) -> list[list[bool | None]]:
    """Do as `match_header` for headers that follow each other, each with its own criteria."""
    stream = BytesIO(joined)
    return [match_header(stream.read(size), asked) for size, asked in zip(sizes, steps, strict=True)]


def match_whole_text(raw: bytes, steps: Sequence[TextStep]) -> list[bool]:
    """Return whether a message matches each criterion."""
    verdicts = dict(zip(steps, match_header(cut_header(raw), steps), strict=True))
    if open_steps := [step for step in steps if verdicts[step] is None]:
        header_texts, pieces = decode_whole_text(raw)
        texts, languages = encode_texts(b"", header_texts), None
        overlap = OVERLAP_MIN + max(len(encode_text(step.needle)) for step in open_steps)
        for window in _iterate_windows(map(encode_text, pieces), overlap):
            table = TextTable.from_texts({0: attrs.evolve(texts, body_text=window)})
            if languages is None:
                languages = detect_row_languages(table, 0)
                texts = attrs.evolve(texts, fields=b"", header_text=b"")
            verdicts.update({step: make_text_test(step, languages)(table, 0) for step in open_steps})
            open_steps = [step for step in open_steps if not verdicts[step] and find_field_name(step) is None]
            if not open_steps:
                break
    return [bool(verdicts[step]) for step in steps]


def _iterate_windows(pieces: Iterable[bytes], overlap: int) -> Iterator[bytes]:
    """Yield overlapping windows of a text, at least one. They cut neither words nor cards."""
    held, wanted = bytearray(), WINDOW_SIZE + overlap
    for piece in pieces:
        held += piece
        if len(held) < wanted:
            continue
        end = _find_cut(held, len(held), overlap)
        start = _find_cut(held, max(end - overlap, 0), overlap)
        if start < len(held) // 2:
            # There is no place to cut yet. Trying again after each piece would take quadratic time.
            wanted = 2 * len(held)
            continue
        yield bytes(held[:end])
        is_unseen = held.startswith(_UNSEEN_LINE, max(held.rfind(b"\n", 0, start + 1), 0))
        held[:start] = _UNSEEN_LINE if is_unseen else b""
        wanted = WINDOW_SIZE + overlap
    yield bytes(held)


def _find_cut(text: bytearray, limit: int, reach: int) -> int:
    """Return a place to cut a text before `limit`, within `reach` unless a card is there; 0 if there is none."""
    places = (text.rfind(separator, max(limit - reach, 0), limit) for separator in _SEPARATORS)
    cut = next((place for place in places if place >= 0), 0)
    card = text.rfind(b"begin:vca", 0, cut)
    return max(card - 1, 0) if card > text.rfind(b"\nend:vca", 0, cut) else cut
