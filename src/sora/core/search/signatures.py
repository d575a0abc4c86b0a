"""Signatures of texts: tables of bits that exclude most messages that cannot contain a sought text.

Grams are the runs of three and of four octets in the words of a text in UTF-8; ASCII white space divides words. A hash
function maps each gram to a place, which is the number of a row. A segment is a table of bits with a row for each place
and a column for each message; a bit is set if the message has a gram of that place. A text that contains another has
all its grams, so a search can skip each message that lacks one of the bits.

Grams consist of octets instead of characters for two reasons: a single CJK character is enough for a gram, and trace
headers are compared as octets. With runs of three alone, nearly every long text would have all grams of a common word.

`signature_tables.py` builds the segments, and this module reads them.
"""

from collections.abc import Iterable
from typing import Final

from sora.core import limits

FACTOR: Final = 0x9E3779B97F4A7C15 % (limits.TEXT_PLACES_MAX << 32)
"""The factor of Fibonacci hashing, without the bits that no place depends on."""
_EIGHT: Final = tuple(bytes(octet >> bit & 1 for bit in range(8)) for octet in range(256))


def _hash_gram(gram: bytes) -> int:
    """Return the place of a gram (Fibonacci hashing). In a smaller table only the low bits of the place count."""
    return (int.from_bytes(gram, "big") * FACTOR >> 32) % limits.TEXT_PLACES_MAX


def _choose_evenly(grams: set[bytes], most: int) -> list[bytes]:
    sorted_grams = sorted(grams)
    return (
        sorted_grams
        if len(sorted_grams) <= most
        else [sorted_grams[at * len(sorted_grams) // most] for at in range(most)]
    )


def find_needle_places(needle: str) -> tuple[int, ...]:
    """Return places whose bits are set for every text that contains `needle`; none if its words are too short."""
    long: set[bytes] = set()
    short: set[bytes] = set()
    for word in needle.replace("\0", "").encode("utf-8", "replace").split():
        long.update(word[at : at + 4] for at in range(len(word) - 3))
        short.update(word[at : at + 3] for at in range(len(word) - 2))
    selected_grams = _choose_evenly(long, limits.TEXT_GRAMS_MAX)
    selected_grams += _choose_evenly(short, limits.TEXT_GRAMS_MAX - len(selected_grams))
    return tuple(sorted({_hash_gram(gram) for gram in selected_grams}))


def count_row_octets(count: int) -> int:
    """Return the octets of a row for `count` messages."""
    return (count + 7) // 8


def intersect_rows(rows: Iterable[bytes], count: int) -> bytes:
    """Return an octet of 0 or 1 for each of `count` messages: whether its bit is set in all rows."""
    every = (1 << count) - 1
    for row in rows:
        every &= int.from_bytes(row, "little")
    return b"".join([_EIGHT[octet] for octet in every.to_bytes(count_row_octets(count), "little")])[:count]
