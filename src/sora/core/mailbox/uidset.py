"""Sets of message numbers (UIDs or sequence numbers): parses them with a limit, and writes them in the shortest form.

RFC 3501 9 (`sequence-set`). `*` is resolved against a maximum that the caller supplies.
"""

import re
from array import array
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import attrs

from sora.core.ids import UID_MAX

STAR: Final = 0
"""Stands for `*` until `resolve` replaces it (0 is not a valid message number)."""

NUMBERS_PER_TURN: Final = 50_000
"""Numbers that are formatted in one turn of the reactor, which takes about 10 ms."""
_BLOCK_MIN: Final = 16
_BLOCK: Final = 1_024
"""Numbers that `_split_blocks` compares at once."""
_ITEM = re.compile(rb"(\*|[1-9][0-9]{0,9})(?::(\*|[1-9][0-9]{0,9}))?\Z")


@attrs.define(unsafe_hash=True)
class UidSet:
    """A set of ranges as the client wrote them; `STAR` stands for the largest number in use."""

    ranges: tuple[tuple[int, int], ...]
    is_saved: bool = False
    """Whether this is `$`, the saved result of a SEARCH (RFC 5182), which only the session can resolve."""

    def resolve(self, largest: int) -> list[tuple[int, int]]:
        """Return ascending, disjoint (first, last) pairs with `*` replaced by `largest`.

        `n:*` with n above `largest` means `largest:n`, so it always includes the last message
        (RFC 3501 6.4.8). With `largest` 0 (an empty mailbox) `*` stands for nothing.
        """
        if len(self.ranges) == 1:
            # The fast path for a single range, which most commands have.
            ((first, last),) = self.ranges
            if largest:
                first, last = first or largest, last or largest
            if first and last:
                return [(first, last) if first <= last else (last, first)]
        pairs: list[tuple[int, int]] = []
        for first, last in self.ranges:
            low, high = (largest if n == STAR else n for n in (first, last))
            if low > high:
                low, high = high, low
            if high > 0:
                pairs.append((max(low, 1), high))
        pairs.sort()
        merged: list[tuple[int, int]] = []
        for low, high in pairs:
            if merged and low <= merged[-1][1] + 1:
                merged[-1] = (merged[-1][0], max(merged[-1][1], high))
            else:
                merged.append((low, high))
        return merged

    def exceeds(self, largest: int) -> bool:
        """Tell whether the set has a number above `largest`; in an empty mailbox (0) `*` counts as such."""
        for first, last in self.ranges:  # noqa: SIM110  a generator costs as much as all of this
            if first > largest or last > largest or not (largest or (first and last)):
                return True
        return False

    def __str__(self) -> str:
        if self.is_saved:
            return "$"

        def text(number: int) -> str:
            return "*" if number == STAR else str(number)

        return ",".join(text(a) if a == b else f"{text(a)}:{text(b)}" for a, b in self.ranges)


SAVED_SET: Final = UidSet((), is_saved=True)
"""The set `$`."""


def parse_uid_set(text: bytes, ranges_max: int) -> UidSet:
    """Parse a `sequence-set`; raises `ValueError` when malformed or of more than `ranges_max` ranges."""
    items = text.split(b",", ranges_max)
    if len(items) > ranges_max:
        raise ValueError(f"the message set has more than {ranges_max} ranges")
    ranges = []
    for item in items:
        match = _ITEM.match(item)
        if match is None:
            raise ValueError("malformed sequence set")
        first, last = match.group(1), match.group(2) or match.group(1)
        pair = tuple(STAR if n == b"*" else int(n) for n in (first, last))
        if max(pair) > UID_MAX:
            raise ValueError("the message set has a number above 4294967295")
        ranges.append((pair[0], pair[1]))
    return UidSet(tuple(ranges))


def find_runs(numbers: Sequence[int]) -> list[tuple[int, int]]:
    """Return runs of consecutive numbers as (first, last), in the given order."""
    runs: list[tuple[int, int]] = []
    first, last = -1, -2
    for low, high in _split_blocks(numbers):
        if low != last + 1:
            if first >= 0:
                runs.append((first, last))
            first = low
        last = high
    if first >= 0:
        runs.append((first, last))
    return runs


def _split_blocks(numbers: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield ranges for `find_runs` to join: whole blocks of consecutive numbers, or single numbers."""
    if len(numbers) < _BLOCK_MIN:
        yield from zip(numbers, numbers, strict=True)
        return
    for start in range(0, len(numbers), _BLOCK):
        block = array("Q", numbers[start : start + _BLOCK])
        low, high = block[0], block[-1]
        if high - low == len(block) - 1 and block == array("Q", range(low, high + 1)):
            yield low, high
        else:
            yield from zip(block, block, strict=True)


def format_uid_set(numbers: Sequence[int]) -> str:
    """Return numbers as a sequence set in the given order, consecutive numbers as `first:last`."""
    return _format_ranges(find_runs(numbers))


def _format_ranges(pairs: Iterable[tuple[int, int]]) -> str:
    return ",".join([str(low) if low == high else f"{low}:{high}" for low, high in pairs])


def format_uid_set_in_turns(numbers: Sequence[int]) -> Iterator[str]:
    """Yield the text of `format_uid_set` in pieces, to be joined by commas; some are empty.

    Other work may run between pieces.
    """
    rest: list[tuple[int, int]] = []
    for start in range(0, len(numbers), NUMBERS_PER_TURN):
        runs = find_runs(numbers[start : start + NUMBERS_PER_TURN])
        if rest and rest[0][1] + 1 == runs[0][0]:
            runs[0] = rest[0][0], runs[0][1]
        else:
            runs = rest + runs
        rest = [runs.pop()]
        yield _format_ranges(runs)
    if rest:
        yield _format_ranges(rest)
