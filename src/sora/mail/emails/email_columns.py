"""The data of a mailbox's messages that flags do not change, as columns that many views share."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import islice
from typing import Final

import attrs

from sora.core.ids import ID_RANGE_BITS, find_newest_ids
from sora.core.mailbox.uidset import find_runs
from sora.core.mailbox.version import find_position, remove_runs
from sora.core.toolkit.sliced_work import SLICE_SIZE, Pause, iterate_slices, sort_in_slices

MISSING_ID: Final = 0
"""The email id and thread id of a message that was gone before it could be read. No Email or thread has it."""
_ADDED_MAX: Final = 2_000
"""Entries that an index collects before it sorts them in."""
_COMPARED_MAX: Final = 32
"""UIDs that are compared one by one. A longer range that differs is halved."""
_DEPARTED_MAX: Final = 1_000
"""Entries of departed messages that the search for the newest Email skips before it reads the whole column."""


class _ColumnIndex:
    """Finds the UIDs of the messages that have a value in a column, or had it once (immutable)."""

    __slots__ = ("_added", "_uids", "_values")

    def __init__(self, values: array[int], uids: array[int], added: Mapping[int, tuple[int, ...]]) -> None:
        """`values` ascend, and `uids` has the message of each. `added`: the UIDs of further entries, by value."""
        self._values = values
        self._uids = uids
        self._added = added

    def __len__(self) -> int:
        return len(self._uids)

    def extend(self, uids: array[int], column: array[int], positions: list[int]) -> None:
        """Fill a new index with the messages at some positions, which must come in the order of their values."""
        self._uids.extend(map(uids.__getitem__, positions))
        self._values.extend(map(column.__getitem__, positions))

    def find(self, value: int) -> Sequence[int]:
        """Return the UIDs of the entries with a value."""
        first = bisect_left(self._values, value)
        uids = self._uids[first : bisect_right(self._values, value, first)]
        if value in self._added:
            uids.extend(self._added[value])
        return uids

    def list_greatest(self, bound: int, count: int) -> list[int]:
        """Return the greatest values below a bound, descending: `count` at most."""
        end = bisect_left(self._values, bound)
        values = [*self._values[max(0, end - count) : end], *filter(bound.__gt__, self._added)]
        return sorted(values, reverse=True)[:count]

    def with_entries(self, entries: Iterable[tuple[int, int]]) -> _ColumnIndex:
        """Return the index with further pairs of a value and a UID."""
        new: dict[int, list[int]] = {}
        for value, uid in entries:
            new.setdefault(value, []).append(uid)
        added = {**self._added, **{value: (*self._added.get(value, ()), *uids) for value, uids in new.items()}}
        if len(added) <= _ADDED_MAX:
            return _ColumnIndex(self._values, self._uids, added)
        values, uids, start = array("q"), array("I"), 0
        for value in sorted(added):
            end = bisect_right(self._values, value, start)
            if start < end:
                values += self._values[start:end]
                uids += self._uids[start:end]
                start = end
            values.extend([value] * len(added[value]))
            uids.extend(added[value])
        values += self._values[start:]
        uids += self._uids[start:]
        return _ColumnIndex(values, uids, {})


@attrs.define(eq=False)
class _ColumnsOrigin:
    """The shared state of columns that agree on the values of their common UIDs."""

    last_uid: int
    """The greatest UID that any of these columns has."""


class EmailColumns:
    """The immutable values of a mailbox's messages as columns, in the order of their UIDs.

    New mail is appended to the arrays of the columns before it, because copying those would take longer than all else.
    So an array can be longer than `uids`; the values beyond belong to later columns.
    """

    __slots__ = (
        "__weakref__",
        "_email_index",
        "_newest_emails",
        "_thread_index",
        "_total_size",
        "arrived",
        "emails",
        "modseq",
        "origin",
        "sizes",
        "threads",
        "uids",
    )

    def __init__(
        self,
        uids: array[int],
        emails: array[int],
        threads: array[int],
        arrived: array[int],
        sizes: array[int],
        *,
        before: EmailColumns | None = None,
    ) -> None:
        """`before`: the columns that these continue; their indexes are used again."""
        self.uids = uids
        self.emails = emails
        """The email id, or `MISSING_ID`."""
        self.threads = threads
        self.arrived = arrived
        """Seconds since 1970."""
        self.sizes = sizes
        self.modseq = 0
        """`threads` has all changes up to this modseq."""
        self.origin: _ColumnsOrigin = _ColumnsOrigin(uids[-1] if uids else 0) if before is None else before.origin
        self._email_index: _ColumnIndex | None = None if before is None else before._email_index
        self._thread_index: _ColumnIndex | None = None if before is None else before._thread_index
        self._newest_emails: tuple[int, ...] | None = None
        self._total_size: int | None = None

    async def prepare_lookups(self, pause: Pause) -> None:
        """Make the indexes of a large mailbox now, because a lookup cannot pause."""
        if self._email_index is not None and len(self._email_index) > 2 * len(self.uids):
            self._email_index = None
        if self._thread_index is not None and len(self._thread_index) > 2 * len(self.uids):
            self._thread_index = None
        if len(self.uids) > SLICE_SIZE:
            if self._email_index is None:
                self._email_index = await self._make_index_in_slices(self.emails, pause)
            if self._thread_index is None:
                self._thread_index = await self._make_index_in_slices(self.threads, pause)

    def find_email(self, email: int) -> list[int]:
        """Return the positions of the messages with an email id, ascending."""
        if self._email_index is None:
            self._email_index = self._make_index(self.emails)
        uids = self._email_index.find(email)
        return self._find_rows(uids, self.emails, email) if uids else []

    def find_thread(self, thread: int) -> list[int]:
        """Return the positions of the messages of a thread, ascending."""
        uids = self._find_thread_entries(thread)
        return self._find_rows(uids, self.threads, thread) if uids else []

    def _find_rows(self, uids: Sequence[int], column: array[int], value: int) -> list[int]:
        """Return the positions of those entries of an index that still hold."""
        rows = [row for uid in uids if (row := find_position(self.uids, uid)) >= 0 and column[row] == value]
        return rows if len(rows) < 2 else sorted(set(rows))

    def measure_thread(self, thread: int) -> int:
        """Return at once how many messages a thread has at most."""
        return len(self._find_thread_entries(thread))

    def _find_thread_entries(self, thread: int) -> Sequence[int]:
        if self._thread_index is None:
            self._thread_index = self._make_index(self.threads)
        return self._thread_index.find(thread)

    def _make_index(self, column: array[int]) -> _ColumnIndex:
        index = _ColumnIndex(array("q"), array("I"), {})
        index.extend(self.uids, column, sorted(range(len(self.uids)), key=column.__getitem__))
        return index

    async def _make_index_in_slices(self, column: array[int], pause: Pause) -> _ColumnIndex:
        index = _ColumnIndex(array("q"), array("I"), {})
        order = await sort_in_slices(range(len(self.uids)), column.__getitem__, pause)
        async for positions in iterate_slices(order, pause):
            index.extend(self.uids, column, positions)
        return index

    @property
    def newest_emails(self) -> tuple[int, ...]:
        """The greatest email id from each cell."""
        if self._newest_emails is None:
            self._newest_emails = self._look_up_newest() or find_newest_ids(self.emails[: len(self.uids)])
        return self._newest_emails

    def _look_up_newest(self) -> tuple[int, ...]:
        """Return `newest_emails` as the index has them; empty if it does not tell."""
        newest: list[int] = []
        bound = 2**63
        while self._email_index is not None and (greatest := self._email_index.list_greatest(bound, _DEPARTED_MAX)):
            email = next(filter(self.find_email, greatest), MISSING_ID)
            if email == MISSING_ID:
                return ()
            newest.append(email)
            bound = email >> ID_RANGE_BITS << ID_RANGE_BITS
        return tuple(newest)

    @property
    def total_size(self) -> int:
        """The octets of all messages."""
        if self._total_size is None:
            self._total_size = sum(islice(self.sizes, len(self.uids)))
        return self._total_size

    @property
    def arrays(self) -> tuple[array[int], ...]:
        """All columns, in the order of the constructor."""
        return self.uids, self.emails, self.threads, self.arrived, self.sizes

    def select_rows(self, positions: Collection[int]) -> EmailColumns:
        """Return the columns of the messages at some positions, which must ascend."""
        return EmailColumns(*(array(column.typecode, map(column.__getitem__, positions)) for column in self.arrays))

    async def find_departed(self, uids: array[int], pause: Pause) -> list[int]:
        """Return the positions of the messages whose UIDs are not in `uids`."""
        departed: list[int] = []
        for start in range(0, 0 if uids is self.uids else len(self.uids), SLICE_SIZE):
            count = len(departed)
            ranges = [range(start, min(start + SLICE_SIZE, len(self.uids)))]
            while ranges:
                places = ranges.pop()
                own = self.uids[places.start : places.stop]
                staying = uids[bisect_left(uids, own[0]) : bisect_right(uids, own[-1])]
                if staying.tobytes() == own.tobytes():
                    continue
                if len(places) > _COMPARED_MAX:
                    ranges += places[len(places) // 2 :], places[: len(places) // 2]
                else:
                    present = set(staying)
                    departed += [position for position, uid in zip(places, own, strict=True) if uid not in present]
            if len(departed) > count and start + SLICE_SIZE < len(self.uids):
                await pause()
        return departed

    async def without_departed(self, uids: array[int], pause: Pause) -> EmailColumns:
        """Return the columns without messages whose UIDs are not in `uids`."""
        departed = await self.find_departed(uids, pause)
        if not departed:
            return self
        runs, arrays = find_runs(departed), []
        for column in self.arrays:
            arrays.append(remove_runs(column, runs))
            del arrays[-1][len(self.uids) - len(departed) :]
            if len(runs) > SLICE_SIZE:
                await pause()
        kept = EmailColumns(*arrays, before=self)
        if self._total_size is not None:
            kept._total_size = self._total_size - sum(map(self.sizes.__getitem__, departed))
        return kept

    async def with_missing(self, uids: array[int], pause: Pause) -> EmailColumns:
        """Return the columns for `uids`, with `MISSING_ID` for the messages that these columns lack."""
        filled = make_no_columns()
        filled.uids.extend(uids)
        async for batch in iterate_slices(uids, pause):
            positions = [find_position(self.uids, uid) for uid in batch]
            for column, own in zip(filled.arrays[1:], self.arrays[1:], strict=True):
                column.extend([MISSING_ID if position < 0 else own[position] for position in positions])
        return filled

    def with_threads(self, threads: Mapping[int, int]) -> EmailColumns:
        """Return the columns with other threads for some UIDs."""
        moved = {
            position: thread
            for uid, thread in threads.items()
            if (position := find_position(self.uids, uid)) >= 0 and self.threads[position] != thread
        }
        if not moved:
            return self
        column = self.threads[: len(self.uids)]
        for position, thread in moved.items():
            column[position] = thread
        changed = EmailColumns(self.uids, self.emails, column, self.arrived, self.sizes, before=self)
        changed.origin, changed._total_size = _ColumnsOrigin(self.uids[-1]), self._total_size
        changed._thread_index = _add_entries(self._thread_index, moved.values(), [self.uids[row] for row in moved])
        return changed

    def extended(self, others: EmailColumns) -> EmailColumns:
        """Return these columns followed by those of later messages."""
        if not others.uids:
            return self
        count = len(self.uids)
        arrays = [column if len(column) == count else column[:count] for column in self.arrays[1:]]
        for column, later in zip(arrays, others.arrays[1:], strict=True):
            column.extend(later)
        continued = EmailColumns(self.uids + others.uids, *arrays, before=self)
        if others.uids[0] <= self.origin.last_uid:
            # These messages were read a second time, and may have other threads by now.
            continued.origin = _ColumnsOrigin(0)
        continued.origin.last_uid = others.uids[-1]
        continued._email_index = _add_entries(self._email_index, others.emails, others.uids)
        continued._thread_index = _add_entries(self._thread_index, others.threads, others.uids)
        if self._total_size is not None:
            # New mail is announced with the new total, however many messages there are.
            continued._total_size = self._total_size + others.total_size
        return continued


def _add_entries(index: _ColumnIndex | None, values: Iterable[int], uids: Sequence[int]) -> _ColumnIndex | None:
    """Return an index with further entries; None if they are so many that it must be made again, in slices."""
    return None if index is None or len(uids) > SLICE_SIZE else index.with_entries(zip(values, uids, strict=True))


def make_no_columns() -> EmailColumns:
    """Return the columns of an empty mailbox."""
    return EmailColumns(array("I"), array("q"), array("q"), array("q"), array("q"))


async def sort_by_arrival(emails: Iterable[int], arrived: Mapping[int, int], pause: Pause) -> list[int]:
    """Return Emails by ascending time of arrival; those of the same second by ascending id."""
    # Two stable sorts of numbers take a fraction of the time of one sort of pairs.
    return await sort_in_slices(await sort_in_slices(emails, int, pause), arrived.__getitem__, pause)
