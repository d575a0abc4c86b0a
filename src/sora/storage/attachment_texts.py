"""The form in which the texts of attachments follow the search text of their body.

Each has a mark before it: the index of its part in binary digits, written in control characters that nobody types.
"""

import re
from collections.abc import Collection, Mapping
from typing import Final

from sora.core.language.text import fold_for_reader, normalize_text, remove_unread
from sora.core.language.text_languages import LanguageSet, detect_languages
from sora.core.language.word_patterns import SearchTerm, find_spans
from sora.storage.text_packs import encode_text

_MARK: Final = re.compile(rb"\n\x1e([\x0e\x0f]{1,32})\x1e")
_TO_CONTROLS: Final = bytes.maketrans(b"01", b"\x0e\x0f")
_TO_DIGITS: Final = bytes.maketrans(b"\x0e\x0f", b"01")


def encode_attachment_texts(texts: Mapping[int, str]) -> bytes:
    """Return what is appended to a body's search text, for folded texts by the indexes of their parts."""
    return b"".join(
        b"\n\x1e%b\x1e%b" % (f"{index:b}".encode().translate(_TO_CONTROLS), encode_text(text).replace(b"\x1e", b" "))
        for index, text in texts.items()
    )


def find_matching_parts(search_text: bytes, terms: Collection[SearchTerm]) -> dict[int, str]:
    """Return, by the indexes of parts, the texts that have terms; those with the most come first."""
    pieces = _MARK.split(search_text)
    texts = {
        int(mark.translate(_TO_DIGITS), 2): remove_unread(text.decode())
        for mark, text in zip(pieces[1::2], pieces[2::2], strict=True)
    }
    counts = {}
    languages = detect_languages(search_text)
    for index, text in texts.items():
        folded = fold_for_reader(text)
        counts[index] = sum(_has_term(folded, term, languages) for term in terms)
    best_first = sorted(counts, key=lambda index: -counts[index])
    return {index: normalize_text("NFC", texts[index]) for index in best_first if counts[index]}


def _has_term(folded: str, term: SearchTerm, languages: LanguageSet) -> bool:
    return term in folded if isinstance(term, str) else any(find_spans(term, folded, languages))
