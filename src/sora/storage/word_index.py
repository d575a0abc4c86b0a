"""The word index of a text pack: which of its bodies have which words, folded for a reader.

A text without spaces occurs in a field if it occurs in one of the field's words, so answers for such texts are exact.
An index has, with numbers in the order of this host:

    the number of bodies, and the octets of the words of each of `SHOWN_FIELDS`, in 4 octets each
    the number of frames, and the octets of each, in 4 octets each
    the position of the first of each `_BLOCK` words among all words, in 4 octets each
    the id of each body, in 8 octets, and for each body an octet that is 1 if a limit has cut its texts
    a Zstandard frame with the words, each followed by a line feed
    a frame for each `_BLOCK` words, with the number of rows of each word, and then these rows, in 2 octets each
"""

from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable
from itertools import accumulate, chain, compress, islice
from typing import Final

import zstandard

from sora.core.criteria import SHOWN_FIELDS, SearchField
from sora.core.text import find_octets, fold_for_reader
from sora.storage.packed_search import read_shown_text
from sora.storage.text_packs import TextSection, TextTable, decompress_section

INDEX_FORMAT: Final = "sora word index 2"
"""The number rises if the format or `fold_for_reader` change."""
_BLOCK: Final = 256
_HEAD: Final = 4 * (len(SHOWN_FIELDS) + 2)


def build_word_index(frames: bytes, headers_size: int) -> bytes:
    """Return the index for the two frames of a text pack."""
    sections = frames[:headers_size], frames[headers_size:]
    table = TextTable(dict(zip(TextSection, map(decompress_section, sections), strict=True)))
    vocabularies, holders, word_sizes = list[bytes](), list[list[int]](), list[int]()
    for field in SHOWN_FIELDS:
        rows_by_word = defaultdict[bytes, list[int]](list)
        for row in table.rows.values():
            for word in set(fold_for_reader(read_shown_text(table, row, field)).encode().split()):
                rows_by_word[word].append(row)
        words = sorted(rows_by_word)
        vocabularies.append(b"\n".join([*words, b""]))
        holders += map(rows_by_word.__getitem__, words)
        word_sizes += [len(word) + 1 for word in words]
    contents = [b"".join(vocabularies)]
    for start in range(0, len(holders), _BLOCK):
        block = holders[start : start + _BLOCK]
        counts = [*map(len, block), *[0] * (_BLOCK - len(block))]
        contents.append(array("H", [*counts, *chain.from_iterable(block)]).tobytes())
    packed = list(map(zstandard.ZstdCompressor(level=1).compress, contents))
    head = array("I", [len(table.rows), *map(len, vocabularies), len(packed), *map(len, packed)])
    head.extend(islice(accumulate(word_sizes, initial=0), 0, len(word_sizes), _BLOCK))
    cut = bytes([not table.is_complete(row) for row in table.rows.values()])
    return b"".join([head.tobytes(), array("q", table.rows).tobytes(), cut, *packed])


class WordIndex:
    """An index that `build_word_index` has made."""

    def __init__(self, data: memoryview) -> None:
        count, *sizes, frame_count = data[:_HEAD].cast("I")
        sizes_end = _HEAD + 4 * frame_count
        start = sizes_end + 4 * (frame_count - 1)
        self._data = data
        self._block_starts = data[sizes_end:start].cast("I")
        self._bodies = data[start : start + 8 * count].cast("q").tolist()
        self.cut_bodies = frozenset(compress(self._bodies, data[start + 8 * count : start + 9 * count]))
        """The bodies whose texts a limit has cut."""
        self._frame_bounds = list(accumulate(data[_HEAD:sizes_end].cast("I"), initial=start + 9 * count))
        self._field_bounds = list(accumulate(sizes, initial=0))
        self._decompress = zstandard.ZstdDecompressor().decompress
        self._words = self._read_frame(0)

    def _read_frame(self, number: int) -> bytes:
        return self._decompress(self._data[self._frame_bounds[number] : self._frame_bounds[number + 1]])

    def find_bodies(self, fields: Iterable[SearchField], text: str) -> set[int]:
        """Return the bodies that have a text without spaces in one of the fields."""
        needle, words, found = text.encode("utf-8", "replace"), self._words, set[int]()
        block, counted, number = -1, 0, 0
        numbers, bounds = array("H"), list[int]()
        for place in sorted(map(SHOWN_FIELDS.index, fields)):
            at, end = self._field_bounds[place : place + 2]
            while len(found) < len(self._bodies) and (at := find_octets(words, needle, at, end)) >= 0:
                if (next_block := bisect_right(self._block_starts, at) - 1) != block:
                    block, counted, number = next_block, self._block_starts[next_block], 0
                    numbers = array("H", self._read_frame(1 + block))
                    bounds = list(accumulate(numbers[:_BLOCK], initial=_BLOCK))
                number += words.count(b"\n", counted, at)
                counted = at
                found.update(numbers[bounds[number] : bounds[number + 1]])
                at = words.index(b"\n", at) + 1
        return set(map(self._bodies.__getitem__, found))
