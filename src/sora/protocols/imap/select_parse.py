"""SELECT and EXAMINE with their parameters, and what a returning client missed (RFC 4466 2.1, RFC 7162 3.1.8, 3.2)."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final, Self

import attrs

from sora.core.mailbox.uidset import STAR, UidSet, find_runs
from sora.core.toolkit.value import value
from sora.protocols.imap.tokens import MODSEQ_MAX, ArgumentCursor, ImapSyntaxError

Ranges = Sequence[tuple[int, int]]
"""(first, last), ascending and disjoint."""
RANGES_AT_ONCE: Final = 1_000
"""Ranges in one VANISHED answer, which limits the length of its line."""


@attrs.frozen
class SequenceMatch:
    """Sequence match data (RFC 7162 3.2.5.2): sequence numbers with the UIDs that the client knows, in runs."""

    runs: tuple[tuple[int, int, int], ...]
    """(first number, first UID, how many)"""

    def find_last_match(self, uids: Sequence[int]) -> int:
        """Return the highest UID that has the sequence number that the client knows; 0 if none has.

        Below this UID the client knows all expunges, because the number of messages is the same.
        """
        best = 0
        for number, uid, count in self.runs:
            count = min(count, len(uids) - number + 1)
            if count < 1:
                break
            # UIDs ascend by at least one, so that their difference to those of the run never decreases.
            at = bisect_right(range(count), 0, key=lambda step: uids[number - 1 + step] - uid - step) - 1
            if at >= 0 and uids[number - 1 + at] == uid + at:
                best = uid + at
        return best


@attrs.frozen
class ResyncParameter:
    """The QRESYNC parameter of SELECT and EXAMINE."""

    uid_validity: int
    modseq: int
    known: UidSet | None = None
    match: SequenceMatch | None = None


def find_vanished(
    known: Ranges,
    *,
    uids: Sequence[int],
    fresh: Sequence[int] = (),
    uid_next: int,
    departed: Sequence[int] | None,
    above: int = 0,
) -> list[tuple[int, int]]:
    """Return the expunged UIDs within `known`, as ranges, from `above` (exclusive) to `uid_next` (exclusive).

    `uids` are those in the session view, and `fresh` those that exist now, both ascending. `departed` are the UIDs that
    were expunged since, ascending, or None if the store does not remember them.
    """
    within = [(max(low, above + 1), min(high, uid_next - 1)) for low, high in known]
    within = [(low, high) for low, high in within if low <= high]
    if departed is None:
        vanished_runs = list(chain.from_iterable(_find_absent(low, high, uids) for low, high in within))
    else:
        vanished_runs = find_runs(list(_find_departed(departed, within, uids)))
    # Messages that were not announced yet are not in the view, but exist.
    return (
        list(chain.from_iterable(_find_absent(low, high, fresh) for low, high in vanished_runs))
        if fresh
        else vanished_runs
    )


def _find_absent(low: int, high: int, uids: Sequence[int]) -> Iterator[tuple[int, int]]:
    at = bisect_left(uids, low)
    while at < len(uids) and uids[at] <= high:
        if low < uids[at]:
            yield low, uids[at] - 1
        low = uids[at] + 1
        at += 1
    if low <= high:
        yield low, high


def _find_departed(departed: Sequence[int], within: Ranges, uids: Sequence[int]) -> Iterator[int]:
    for low, high in within:
        for index in range(bisect_left(departed, low), bisect_right(departed, high)):
            uid = departed[index]
            at = bisect_left(uids, uid)
            if at == len(uids) or uids[at] != uid:
                yield uid


@value
class SelectCommand:
    """SELECT, or EXAMINE if `read_only` (RFC 3501 6.3.1); `condstore` is the parameter of RFC 7162 3.1.8."""

    mailbox: str
    read_only: bool = attrs.field(kw_only=True)
    condstore: bool = attrs.field(kw_only=True, default=False)
    resync: ResyncParameter | None = attrs.field(kw_only=True, default=None)
    """QRESYNC (RFC 7162 3.2.5)."""
    written_name: str | None = attrs.field(kw_only=True, default=None)
    """The name as the client wrote it, if that is not the canonical one (RFC 9051 6.3.9.7)."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        mailbox, written = cursor.read_mailbox_as_written()
        condstore = False
        resync = None
        if not cursor.at_end:
            cursor.skip_space()
            for _ in cursor.iterate_list("parameters", items_max=8):
                name = cursor.read_keyword("a parameter")
                if name == b"CONDSTORE":
                    condstore = True
                elif name == b"QRESYNC" and resync is None:
                    cursor.skip_space()
                    resync = _parse_qresync(cursor)
                else:
                    raise ImapSyntaxError(
                        "unknown or repeated parameter of SELECT: only CONDSTORE and QRESYNC are supported"
                    )
        is_examine = cursor.name == b"EXAMINE"
        return cls(mailbox, read_only=is_examine, condstore=condstore, resync=resync, written_name=written)


def _parse_qresync(cursor: ArgumentCursor) -> ResyncParameter:
    cursor.expect(b"(")
    uid_validity = cursor.read_number(minimum=1)
    cursor.skip_space()
    modseq = cursor.read_number(MODSEQ_MAX)
    known_uids = match = None
    if cursor.peek() == b" ":
        cursor.skip_space()
        if cursor.peek() != b"(":
            known_uids = _parse_plain_set(cursor)
            if cursor.peek() == b" ":
                cursor.skip_space()
                match = _parse_match_data(cursor)
        else:
            match = _parse_match_data(cursor)
    cursor.expect(b")")
    return ResyncParameter(uid_validity, modseq, known_uids, match)


def _parse_plain_set(cursor: ArgumentCursor) -> UidSet:
    sequence_set = cursor.read_sequence_set()
    if any(STAR in pair for pair in sequence_set.ranges):
        raise ImapSyntaxError("the message sets of QRESYNC must not contain *")
    return sequence_set


def _parse_match_data(cursor: ArgumentCursor) -> SequenceMatch:
    cursor.expect(b"(")
    numbers = _require_ascending(_parse_plain_set(cursor))
    cursor.skip_space()
    uids = _require_ascending(_parse_plain_set(cursor))
    cursor.expect(b")")
    return SequenceMatch(tuple(_pair_runs(numbers, uids)))


def _require_ascending(found: UidSet) -> list[tuple[int, int]]:
    last = 0
    for low, high in found.ranges:
        if not last < low <= high:
            raise ImapSyntaxError("the sequence match data of QRESYNC must be in ascending order")
        last = high
    return list(found.ranges)


def _pair_runs(numbers: list[tuple[int, int]], uids: list[tuple[int, int]]) -> list[tuple[int, int, int]]:
    """Return runs of (number, UID, count) in which both sets have no gap."""
    runs = []
    number_runs, right = numbers[::-1], uids[::-1]
    while number_runs and right:
        (number, number_end), (uid, uid_end) = number_runs.pop(), right.pop()
        count = min(number_end - number, uid_end - uid) + 1
        runs.append((number, uid, count))
        if number + count <= number_end:
            number_runs.append((number + count, number_end))
        if uid + count <= uid_end:
            right.append((uid + count, uid_end))
    if number_runs or right:
        raise ImapSyntaxError("the sequence match data of QRESYNC must have as many message numbers as UIDs")
    return runs
