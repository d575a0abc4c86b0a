"""The word index of a text pack: which of its bodies have which words, folded for a reader.

A text without spaces occurs in a field if it occurs in one of the field's words, so answers for such texts are exact.
The sorted words of each field lie in blocks. A search reads the head of an index, and only those blocks whose filter
has a bit for each three successive octets of the text. With numbers in the order of this host, an index has:

    the hash of the head, and its size in 4 octets
    the head:
        the number of bodies, and of the blocks of each of `SHOWN_FIELDS`, in 4 octets each
        the position of each frame after the head, and the end of the last one, in 4 octets each
        the id of each body, in 8 octets, and for each body an octet that is 1 if a limit has cut its texts
        the filter of each block
    for each block, two Zstandard frames with checksums:
        its words, each followed by a line feed
        the number of rows of each word, and then these rows as distances from the one before, in 2 octets each
"""

import re
from array import array
from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from itertools import accumulate, compress
from operator import sub
from typing import Final

import zstandard
from blake3 import blake3

from sora.core.criteria import SHOWN_FIELDS, SearchField
from sora.core.errors import Corrupt
from sora.core.text import find_octets, fold_for_reader
from sora.storage.packed_search import read_shown_text
from sora.storage.text_packs import TextSection, TextTable, decompress_section

INDEX_FORMAT: Final = "sora word index 3"
"""The number rises if the format or `fold_for_reader` change."""
_BLOCK_WORDS: Final = 128
_FILTER_OCTETS: Final = 256
_FILTER_BITS: Final = 2_039
"""The greatest prime below the bits of a filter."""
_FILTERED_MAX: Final = 32
"""The octets of a text that are compared with the filters. More would hardly exclude more blocks."""
_THREE_OCTETS: Final = re.compile(rb"(?=(...))")
_DIGEST: Final = 32
_HEAD_START: Final = _DIGEST + 4
_COUNTS_END: Final = 4 * (1 + len(SHOWN_FIELDS))

RangeReader = Callable[[int, int], bytes]
"""Returns up to so many octets (the second argument) from a position (the first)."""


def build_word_index(frames: bytes, headers_size: int) -> bytes:
    """Return the index for the two frames of a text pack."""
    sections = frames[:headers_size], frames[headers_size:]
    table = TextTable(dict(zip(TextSection, map(decompress_section, sections), strict=True)))
    compressor = zstandard.ZstdCompressor(level=1, write_checksum=True)
    numbers, filters, packed = array("I", [len(table.rows)]), list[bytes](), list[bytes]()
    for field in SHOWN_FIELDS:
        rows_by_word = defaultdict[bytes, list[int]](list)
        for row in table.rows.values():
            for word in set(fold_for_reader(read_shown_text(table, row, field)).encode().split()):
                rows_by_word[word].append(row)
        words = sorted(rows_by_word)
        starts = range(0, len(words), _BLOCK_WORDS)
        numbers.append(len(starts))
        for start in starts:
            some = words[start : start + _BLOCK_WORDS]
            text = b"\n".join([*some, b""])
            filters.append(_make_filter(text))
            packed += map(compressor.compress, (text, _encode_rows([rows_by_word[word] for word in some])))
    numbers.extend(accumulate(map(len, packed), initial=0))
    cut = bytes([not table.is_complete(row) for row in table.rows.values()])
    head = b"".join([numbers.tobytes(), array("q", table.rows).tobytes(), cut, *filters])
    return b"".join([_hash_head(head), array("I", [len(head)]).tobytes(), head, *packed])


def _encode_rows(holders: Sequence[list[int]]) -> bytes:
    """Encode the ascending rows of each word of a block."""
    numbers = array("H", [*map(len, holders), *[0] * (_BLOCK_WORDS - len(holders))])
    for rows in holders:
        numbers.extend(map(sub, rows, [0, *rows]))
    return numbers.tobytes()


def _list_filter_bits(text: bytes) -> set[int]:
    """Return a bit for each three successive octets within the lines of a text."""
    return {int.from_bytes(octets, "little") % _FILTER_BITS for octets in set(_THREE_OCTETS.findall(text))}


def _make_filter(words: bytes) -> bytes:
    octets = bytearray(_FILTER_OCTETS)
    for bit in _list_filter_bits(words):
        octets[bit >> 3] |= 1 << (bit & 7)
    return bytes(octets)


def _hash_head(head: bytes) -> bytes:
    """An index of another format fails this hash, and is built again."""
    return blake3(head, derive_key_context=INDEX_FORMAT).digest()


class WordIndex:
    """An index that `build_word_index` has made. Raises `Corrupt` if a part that it reads is missing or damaged."""

    def __init__(self, read: RangeReader) -> None:
        if len(first := read(0, _HEAD_START)) < _HEAD_START:
            raise Corrupt("a word index is missing")
        self._head = head = read(_HEAD_START, array("I", first[_DIGEST:])[0])
        if _hash_head(head) != first[:_DIGEST]:
            raise Corrupt("a word index is damaged, or has another format")
        count, *block_counts = array("I", head[:_COUNTS_END])
        self._read = read
        self._field_bounds = list(accumulate(block_counts, initial=0))
        bodies_start = _COUNTS_END + 4 * (2 * self._field_bounds[-1] + 1)
        self._filters_start = bodies_start + 9 * count
        self._frame_bounds = array("I", head[_COUNTS_END:bodies_start])
        self._bodies = array("q", head[bodies_start : bodies_start + 8 * count])
        cut = head[bodies_start + 8 * count : self._filters_start]
        self.cut_bodies = frozenset(compress(self._bodies, cut) if 1 in cut else ())
        """The bodies whose texts a limit has cut."""
        self._decompress = zstandard.ZstdDecompressor().decompress

    def find_bodies(self, fields: Iterable[SearchField], text: str) -> Generator[None, None, set[int]]:
        """Return the bodies that have a text without spaces in one of the fields. Yields after each block."""
        needle, rows = text.encode("utf-8", "replace"), set[int]()
        for block in self._choose_blocks(fields, _list_filter_bits(needle[:_FILTERED_MAX])):
            self._add_rows(block, needle, rows)
            if len(rows) == len(self._bodies):
                break
            yield
        return set(map(self._bodies.__getitem__, rows))

    def _choose_blocks(self, fields: Iterable[SearchField], bits: Iterable[int]) -> Iterator[int]:
        """Yield the numbers of the blocks whose filters have all bits. The mask has an octet for each block."""
        count = self._field_bounds[-1]
        mask = int.from_bytes(b"\1" * count, "little")
        for bit in bits:
            mask &= int.from_bytes(self._head[self._filters_start + (bit >> 3) :: _FILTER_OCTETS], "little") >> (
                bit & 7
            )
        chosen = mask.to_bytes(count, "little")
        for place in map(SHOWN_FIELDS.index, fields):
            start, end = self._field_bounds[place : place + 2]
            yield from compress(range(start, end), chosen[start:end])

    def _add_rows(self, block: int, needle: bytes, rows: set[int]) -> None:
        """Add the rows of a block's words that contain a text."""
        words = self._read_frame(2 * block)
        if (at := find_octets(words, needle, 0, len(words))) < 0:
            return
        numbers = array("H", self._read_frame(2 * block + 1))
        bounds = list(accumulate(numbers[:_BLOCK_WORDS], initial=_BLOCK_WORDS))
        counted = word = 0
        while 0 <= at < len(words):
            word += words.count(b"\n", counted, at)
            rows.update(accumulate(numbers[bounds[word] : bounds[word + 1]]))
            counted, at = at, find_octets(words, needle, words.index(b"\n", at) + 1, len(words))

    def _read_frame(self, number: int) -> bytes:
        start, end = self._frame_bounds[number : number + 2]
        try:
            return self._decompress(self._read(_HEAD_START + len(self._head) + start, end - start))
        except (zstandard.ZstdError, MemoryError):
            raise Corrupt("a word index is damaged") from None
