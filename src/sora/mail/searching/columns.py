"""Caches header fields, dates and sizes of whole mailboxes as columns for searching.

A column is loaded when a mailbox is searched by it for the second time. New messages are added to it, and deleted ones
are left out of results. A search of 10,000 messages for another sender then takes 2 ms instead of 50.
"""

import contextlib
from array import array
from bisect import bisect_right
from collections.abc import AsyncIterator, Callable, Sequence
from datetime import UTC, date, datetime, timedelta
from itertools import accumulate, compress, pairwise
from sys import getsizeof
from typing import Any, Final, TypeVar

import attrs
from twisted.internet.defer import Deferred

from sora.aio import gather
from sora.core import criteria as keys
from sora.core.bounded_cache import BoundedCache
from sora.core.errors import BodyUnavailable
from sora.core.ids import MailboxId
from sora.core.ordering import make_collation_key
from sora.mail.searching.shared_search_cache import MailboxEdition
from sora.storage.interfaces.mail_store import MessageStore
from sora.storage.interfaces.model import TRACE_FIELDS
from sora.storage.interfaces.search_columns import (
    NO_SENT_DAY,
    PARTLY_PRESENT,
    PRESENT,
    UIDS_IN_PAGE,
    UNSURE,
    ColumnName,
    ColumnPage,
    FieldColumn,
    NumberColumn,
    NumberValues,
)

CACHED_OCTETS_MAX: Final = 64 * 1_048_576
"""Octets of all columns of a process."""
CACHED_MESSAGES_MAX: Final = 50_000
"""Larger mailboxes are searched by the database."""
_NEEDED_ONCE_MAX: Final = 10_000
"""Columns that are remembered because they were needed once."""
_PRESENT_KINDS: Final = bytes(kind in (PRESENT, PARTLY_PRESENT) for kind in range(256))
_CUT_KINDS: Final = bytes(kind in (UNSURE, PARTLY_PRESENT) for kind in range(256))
_NUMBERS: Final = {
    keys.SearchDateKind.INTERNAL: NumberColumn.ARRIVAL_TIME,
    keys.SearchDateKind.SAVED: NumberColumn.SAVE_TIME,
    keys.SearchDateKind.SENT: NumberColumn.SENT_DAY,
}
_DAY: Final = 86_400_000_000
_DAY_0: Final = date(1970, 1, 1).toordinal()
_MOMENT_0: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
MatchMasks = tuple[int, int]
"""Which messages match, and which may match: an octet of 0 or 1 for each, the first one lowest."""


def find_column_name(step: keys.Step) -> ColumnName | None:
    """Return the column that a criterion needs; None if it needs no column."""
    match step:
        case keys.TextCriterion(field, as_read=False):
            return field.header
        case keys.HeaderCriterion(name, _) if name not in TRACE_FIELDS:
            return name
        case keys.DateCriterion(of, _, _):
            return _NUMBERS[of]
        case keys.ArrivalCriterion():
            return NumberColumn.ARRIVAL_TIME
        case keys.SizeCriterion():
            return NumberColumn.SIZE
    return None


@attrs.define
class _TextColumn:
    """A header field of all messages as one string, separated by NUL, which does not occur in folded text."""

    uids: "array[int]" = attrs.field(factory=lambda: array("I"))
    kinds: bytes = b""
    joined: str = ""
    starts: list[int] = attrs.field(factory=lambda: [0])
    """The position of each text in `joined`, and the end of the last one."""

    def add(self, more: FieldColumn) -> None:
        """Add messages with greater UIDs."""
        self.uids.extend(more.uids)
        self.kinds += more.kinds
        self.joined += "\0".join([*more.texts, ""])
        lengths = accumulate([len(text) + 1 for text in more.texts], initial=self.starts[-1])
        self.starts[-1:] = lengths

    def get_sort_keys(self) -> Sequence[bytes]:
        """Return the sort key of each message."""
        return make_collation_key(self.joined).split(b"\0")[:-1]

    @property
    def octets(self) -> int:
        return getsizeof(self.joined) + 13 * len(self.uids)

    def match_step(self, step: keys.Step) -> tuple[bytearray, bytes]:
        """Return which messages contain the text, and which may contain it in a part that was cut off."""
        needle = step.needle if isinstance(step, keys.TextCriterion | keys.HeaderCriterion) else ""
        cut = self.kinds.translate(_CUT_KINDS)
        if not needle:
            return bytearray(self.kinds.translate(_PRESENT_KINDS)), cut
        matches = bytearray(len(self.uids))
        joined, starts = self.joined, self.starts
        at = joined.find(needle)
        while at >= 0:
            index = bisect_right(starts, at) - 1
            matches[index] = 1
            at = joined.find(needle, starts[index + 1])
        return matches, cut


@attrs.define
class _NumberColumn:
    """One number for each message."""

    uids: "array[int]" = attrs.field(factory=lambda: array("I"))
    values: "array[int]" = attrs.field(factory=lambda: array("q"))

    def add(self, more: NumberValues) -> None:
        """Add messages with greater UIDs."""
        self.uids.extend(more.uids)
        self.values.extend(more.values)

    def get_sort_keys(self) -> Sequence[int]:
        """Return the sort key of each message."""
        return self.values

    @property
    def octets(self) -> int:
        return 12 * len(self.uids)

    def match_step(self, step: keys.Step) -> tuple[bytearray, bytes]:
        """Return which messages are in the range; no message is undecided."""
        low, high = _find_bounds(step)
        return bytearray([low <= value < high for value in self.values]), b""


def _find_bounds(step: keys.Step) -> tuple[float, float]:
    """Return the first value that matches and the first one after it that does not."""
    match step:
        case keys.SizeCriterion(keys.SearchRelation.LARGER, octets):
            return octets + 1, float("inf")
        case keys.SizeCriterion(_, octets):
            return 0, octets
        case keys.ArrivalCriterion(moment, later):
            at = (moment - _MOMENT_0) // _MICROSECOND
            return (at, float("inf")) if later else (float("-inf"), at + 1_000_000)
        case keys.DateCriterion(of, relation, day):
            unit = 1 if of is keys.SearchDateKind.SENT else _DAY
            start = (day.toordinal() - _DAY_0) * unit
            lowest: float = NO_SENT_DAY + 1 if of is keys.SearchDateKind.SENT else float("-inf")
            match relation:
                case keys.SearchRelation.BEFORE:
                    return lowest, start
                case keys.SearchRelation.ON:
                    return start, start + unit
                case keys.SearchRelation.SINCE:
                    return start, float("inf")
                case keys.SearchRelation.LARGER:
                    return start + unit, float("inf")
    raise ValueError(f"{type(step).__name__} does not compare a number")


class SearchColumnCache:
    """Cached columns by mailbox and name."""

    def __init__(self, messages: MessageStore, *, octets_max: int = CACHED_OCTETS_MAX) -> None:
        self._messages = messages
        self._columns = BoundedCache[tuple[MailboxEdition, ColumnName], _TextColumn | _NumberColumn](
            octets_max, lambda column: column.octets
        )
        self._needed_once = BoundedCache[tuple[MailboxEdition, ColumnName], bool](_NEEDED_ONCE_MAX)
        self._forget_count = 0

    def forget(self, mailbox: MailboxId | None) -> None:
        """Drop the columns of a mailbox, or of all, after its messages were described again."""
        self._forget_count += 1
        self._columns.drop_where(lambda key: mailbox in (None, key[0].mailbox))

    async def load_columns(self, edition: MailboxEdition, steps: Sequence[keys.Step], view_uids: Sequence[int]) -> bool:
        """Load the columns for these criteria up to the last announced message; return whether all are cached.

        A column that is needed for the first time is not loaded: the database answers this search.
        """
        if not view_uids or len(view_uids) > CACHED_MESSAGES_MAX:
            return False
        names = {name for step in steps if (name := find_column_name(step)) is not None}
        first = [
            name for name in names if (edition, name) not in self._columns and (edition, name) not in self._needed_once
        ]
        for name in first:
            self._needed_once.put((edition, name), True)
        if first:
            return False
        for name in names:
            # The search may need only messages whose texts can be read.
            with contextlib.suppress(BodyUnavailable):
                await self._extend_column(edition, name, view_uids)
        # Loading one column may have displaced another.
        return all((edition, name) in self._columns for name in names)

    async def load_sort_keys(
        self, edition: MailboxEdition, name: ColumnName, view_uids: Sequence[int]
    ) -> "tuple[array[int], Sequence[Any]] | None":
        """Return UIDs and their sort keys up to the last announced message; None if the column cannot be cached."""
        if view_uids and len(view_uids) <= CACHED_MESSAGES_MAX:
            await self._extend_column(edition, name, view_uids)
        column = self._columns.get((edition, name))
        return None if column is None else (column.uids, column.get_sort_keys())

    async def read_pages(self, edition: MailboxEdition, name: ColumnName, view_uids: Sequence[int]) -> list[ColumnPage]:
        """Read a column up to the last announced message, without caching it."""
        return [page async for page in self._read(edition, name, view_uids, after=0)]

    def _read(
        self, edition: MailboxEdition, name: ColumnName, view_uids: Sequence[int], *, after: int
    ) -> AsyncIterator[ColumnPage]:
        def read_page(low: int, high: int) -> "Deferred[ColumnPage]":
            return self._messages.read_search_column(
                edition.mailbox, name, after=low, uid_max=high, limit=CACHED_MESSAGES_MAX
            )

        return read_in_pairs(view_uids, read_page, after=after, page=UIDS_IN_PAGE)

    async def _extend_column(self, edition: MailboxEdition, name: ColumnName, view_uids: Sequence[int]) -> None:
        column = self._columns.get((edition, name))
        if column is not None and len(column.uids) > 2 * len(view_uids) + 1_000:
            self._columns.drop((edition, name))
            column = None
        if column is not None and column.uids and column.uids[-1] >= view_uids[-1]:
            return
        extended: _TextColumn | _NumberColumn = _NumberColumn() if isinstance(name, NumberColumn) else _TextColumn()
        if column is not None:
            # Copy it: two simultaneous calls must not extend the same column.
            extended = attrs.evolve(column, uids=column.uids[:])
            if isinstance(extended, _NumberColumn):
                extended.values = extended.values[:]
            else:
                extended.starts = extended.starts[:]
        after = extended.uids[-1] if extended.uids else 0
        forget_count = self._forget_count
        async for more in self._read(edition, name, view_uids, after=after):
            if more.uids:
                extended.add(more)  # type: ignore[arg-type]
        if forget_count != self._forget_count:
            # The data may have been read before the change.
            return
        self._columns.put((edition, name), extended)

    def make_step_decider(
        self, edition: MailboxEdition, view_uids: "array[int]"
    ) -> "Callable[[keys.Step], MatchMasks | None]":
        """Return a function that evaluates a criterion for the announced messages, or returns None without a column."""
        present: set[int] | None = None

        def masks(step: keys.Step) -> MatchMasks | None:
            nonlocal present
            name = find_column_name(step)
            column = self._columns.get((edition, name)) if name is not None else None
            if column is None:
                return None
            matches, cut = column.match_step(step)
            if column.uids != view_uids:
                if present is None:
                    present = set(view_uids)
                is_announced = [uid in present for uid in column.uids]
                if sum(is_announced) != len(view_uids):
                    return None
                matches = bytearray(compress(matches, is_announced))
                cut = bytes(compress(cut, is_announced))
            yes = int.from_bytes(matches, "little")
            return yes, yes | int.from_bytes(cut, "little")

        return masks


T = TypeVar("T")


async def read_in_pairs(
    uids: Sequence[int], read: "Callable[[int, int], Deferred[T]]", *, after: int, page: int
) -> AsyncIterator[T]:
    """Read the data for ascending UIDs above `after` in parts of at least `page` messages; yield the parts in order.

    `read` gets the UID after which a part begins and the part's last UID. That is a multiple of `page`, except for the
    last part, because the store has data of such ranges packed.
    """
    ends, start = [after], bisect_right(uids, after)
    while start < len(uids):
        last = uids[min(start + page, len(uids)) - 1]
        ends.append(min(-(-last // page) * page, uids[-1]))
        start = bisect_right(uids, ends[-1])
    parts = list(pairwise(ends))
    for start in range(0, len(parts), 2):
        for part in await gather(read(low, high) for low, high in parts[start : start + 2]):
            yield part
