"""Builds the segments that `signatures.py` describes.

numpy takes 15 MB of memory. So import this module only inside the functions that a parsing process runs.
"""

import os
from collections.abc import Sequence
from typing import Final

from sora.core.limits import TEXT_PLACES_MAX
from sora.core.search.signatures import FACTOR, count_row_octets

# numpy's library for linear algebra would start a thread with a large buffer for each processor.
os.environ["OPENBLAS_NUM_THREADS"] = "1"

import numpy as np
from numpy.typing import NDArray

_PLACES_MIN: Final = 256
_FULL: Final = 0.35
"""The maximum share of bits that are set: two places then exclude seven of eight messages that lack the text."""
_OCTETS_MAX: Final = 4 * TEXT_PLACES_MAX
"""Maximum octets of the different words of an indexed text; a longer text would set nearly all bits."""


def build_segment(texts: bytes, sizes: Sequence[int | None]) -> bytes:
    """Return the bits of a segment for messages whose texts are joined; `sizes` are their octets.

    None stands for a message without a text, which every search must examine.
    """
    # Eight messages share a line of this table. It is turned at the end, so that each place has a row.
    table = np.zeros((count_row_octets(len(sizes)), TEXT_PLACES_MAX), np.uint8)
    always_examined = np.zeros(len(table), np.uint8)
    end = 0
    for number, size in enumerate(sizes):
        begin, end = end, end + (size or 0)
        line, bit = number // 8, np.uint8(1 << number % 8)
        if size is None or (text := _shorten_text(texts[begin:end])) is None:
            always_examined[line] |= bit
        else:
            table[line] |= _mark_places(text) * bit
    return (_fold_table(table, len(sizes)).T | always_examined).tobytes()


def _shorten_text(text: bytes) -> bytes | None:
    """Return a text of limited size with the same words; None if it has too many different ones."""
    if len(text) <= _OCTETS_MAX:
        return text
    words = set(text.split())
    return b" ".join(words) if sum(map(len, words)) <= _OCTETS_MAX else None


def _mark_places(text: bytes) -> NDArray[np.uint8]:
    """Return 1 for each place that a gram of a text has, and 0 for the others."""
    # The spaces let four octets begin at each position of the text.
    padded = text + b"   "
    octets = np.frombuffer(padded, np.uint8)
    # White space is the space, and the five octets from the tab on.
    is_in_word = (octets != ord(" ")) & (octets - np.uint8(ord("\t")) >= 5)
    has_three = is_in_word[:-3] & is_in_word[1:-2] & is_in_word[2:-1]
    quads = np.ndarray(len(text), ">u4", padded, strides=(1,)).astype(np.uint32)
    marks = np.zeros(TEXT_PLACES_MAX, np.uint8)
    for grams in (quads.compress(has_three) >> 8, quads.compress(has_three & is_in_word[3:])):
        # The product may overflow, which changes no bit of the place.
        marks[grams * np.int64(FACTOR) >> 32 & TEXT_PLACES_MAX - 1] = 1
    return marks


def _fold_table(table: NDArray[np.uint8], count: int) -> NDArray[np.uint8]:
    """Return the table with as few places as stay sparse enough for `count` messages."""
    while (half := table.shape[1] // 2) >= _PLACES_MIN:
        fewer = table[:, :half] | table[:, half:]
        if int(np.bitwise_count(fewer).sum()) > _FULL * count * half:
            break
        table = fewer
    return table
