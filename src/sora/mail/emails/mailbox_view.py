"""One mailbox of an account view: its messages at one moment, and its counts of Emails and threads."""

from array import array
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import cache
from itertools import compress
from typing import Final, NamedTuple

import attrs

from sora.core.mailbox.flags import DELETED, DRAFT, SEEN
from sora.core.mailbox.version import HIDDEN_UIDS_MAX, MailboxPosition, MailboxVersion
from sora.core.toolkit.sliced_work import SLICE_SIZE, Pause, iterate_slices
from sora.mail.emails.email_columns import MISSING_ID, EmailColumns
from sora.mail.emails.view_changes import (
    LOGGED_MAX,
    MailboxMessages,
    TouchedEmails,
    ViewChangeLog,
    find_different_uids,
    measure_followed_max,
)
from sora.storage.interfaces.model import MailboxRow

_MESSAGE_SIZE: Final = 100
"""Estimated octets of a message in a view, including the indexes of its columns."""
_MAILBOX_SIZE: Final = 4_000
_LOGGED_SIZE: Final = 20
_LOGGED_PER_TURN: Final = 500
"""Changed messages that are looked up between two pauses."""
_READ: Final = SEEN | DRAFT
"""A message with one of these flags does not count as unread (RFC 8621 2)."""


class EmailCopy(NamedTuple):
    """One message of an Email: its mailbox and its position in the mailbox's columns."""

    mailbox: MailboxView
    position: int

    @property
    def uid(self) -> int:
        return self.mailbox.version.uids[self.position]

    @property
    def flags(self) -> int:
        """The message's system flags."""
        return self.mailbox.version.flags[self.position]

    @property
    def keywords(self) -> tuple[str, ...]:
        """The message's keywords."""
        return self.mailbox.version.keywords.get(self.uid, ())


def describe_situation(copies: Sequence[EmailCopy]) -> Hashable:
    """Return the mailboxes and flags of an Email's messages. Emails that agree in these are changed in the same way."""
    return tuple(
        [(box.row.id, box.version.flags[at], box.version.keywords.get(box.version.uids[at])) for box, at in copies]
    )


def make_empty_version(modseq: int) -> MailboxVersion:
    """Return the version of a mailbox without messages."""
    return MailboxVersion(modseq, uids=array("I"), flags=array("B"), modseqs=array("Q"), keywords={})


@cache
def _make_lacking_table(bits: int) -> bytes:
    """Return a table for `bytes.translate` that maps flags to 1 if none of `bits` is set, else to 0."""
    return bytes([not flags & bits for flags in range(256)])


@attrs.frozen
class MailboxCounts:
    """How many Emails and threads a mailbox has, and how many of them have unread messages there."""

    emails: int
    unread_emails: int
    threads: int
    unread_threads: int


class _CountedMessages(NamedTuple):
    """The counts of an earlier view, with its messages and its place in the log."""

    counts: MailboxCounts
    messages: MailboxMessages
    place: int


@attrs.define
class _ViewSuccession:
    """The shared state of successive views of a mailbox."""

    log: ViewChangeLog = attrs.Factory(ViewChangeLog)
    counted: _CountedMessages | None = None


MailboxMark = tuple[object, int]
"""The identity of a log of changes, and a place in it. Views with the same mark have the same messages."""


class MailboxView:
    """A mailbox at one moment (immutable). Its columns have the order of its version."""

    __slots__ = ("_place", "_position", "_succession", "columns", "is_settled", "row", "version")

    def __init__(
        self, row: MailboxRow, version: MailboxVersion, columns: EmailColumns, *, is_settled: bool = True
    ) -> None:
        """`is_settled`: no further change can appear under the version's MODSEQ."""
        self.is_settled = is_settled
        self.row = row
        self.version = version
        self.columns = columns
        self._succession = _ViewSuccession()
        self._place = 0
        self._position: MailboxPosition | None = None

    def with_row(self, row: MailboxRow) -> MailboxView:
        """Return a view of the same messages with other properties of the mailbox."""
        view = MailboxView(row, self.version, self.columns, is_settled=self.is_settled)
        view._succession, view._place = self._succession, self._place
        return view

    async def continue_from(self, before: MailboxView, pause: Pause) -> None:
        """Log how this new view differs from the last one of the mailbox, unless the differences are too many."""
        uids = await find_different_uids(before._messages, self._messages, pause)
        if uids is None:
            return
        log, end = before._succession.log, before._place
        async for batch in iterate_slices(uids, pause, _LOGGED_PER_TURN):
            if log.end != end:
                return
            log.add(before.columns, self.columns, batch)
            end = log.end
        self._succession, self._place = before._succession, end

    @property
    def _messages(self) -> MailboxMessages:
        return MailboxMessages(self.version, self.columns)

    @property
    def mark(self) -> MailboxMark:
        """The view's place among the views of its mailbox."""
        return self._succession.log.identity, self._place

    def collect_changes(self, mark: MailboxMark | None, touched: TouchedEmails) -> bool:
        """Add what differs from the view with a mark to `touched`; return False if that is not known.

        None stands for a view without messages.
        """
        log, count = self._succession.log, len(self.version.uids)
        if mark is not None:
            return mark[0] is log.identity and log.collect(mark[1], self._place, touched)
        if count > LOGGED_MAX:
            return False
        for ids, column in (
            (touched.emails, self.columns.emails),
            (touched.relocated, self.columns.emails),
            (touched.threads, self.columns.threads),
        ):
            ids.update(filter(MISSING_ID.__ne__, column[:count]))
        return True

    def select_rows(self, positions: Sequence[int]) -> MailboxView:
        """Return a view that has only the messages at some positions, which must ascend."""
        columns, own = self.columns.select_rows(positions), self.version
        version = MailboxVersion(
            own.modseq,
            uids=columns.uids,
            flags=array("B", map(own.flags.__getitem__, positions)),
            modseqs=array("Q", map(own.modseqs.__getitem__, positions)),
            keywords={uid: own.keywords[uid] for uid in columns.uids if uid in own.keywords},
        )
        return MailboxView(self.row, version, columns, is_settled=self.is_settled)

    @property
    def position(self) -> MailboxPosition:
        """The position of a client that was told all of this view."""
        if self._position is None:
            uids, hidden = self.version.uids, self.version.find_flagged(DELETED)
            named = frozenset(hidden if len(hidden) <= HIDDEN_UIDS_MAX else ())
            self._position = MailboxPosition(self.version.modseq, uids[-1] if uids else 0, named)
        return self._position

    def has_lost_messages(self, later: MailboxView | None) -> bool:
        """Tell whether a later view of the mailbox lacks a message of this one, or has it under another name."""
        if not (uids := self.version.uids):
            return False
        if later is None or later.row.name != self.row.name:
            return True
        return later.version.index(uids[-1]) != len(uids) - 1

    @property
    def is_readable(self) -> bool:
        """Whether the user may read the mailbox. If not, the view has no messages."""
        return "r" in self.row.rights

    @property
    def size(self) -> int:
        """Estimated octets that the view takes."""
        return _MAILBOX_SIZE + _MESSAGE_SIZE * len(self.version.uids) + _LOGGED_SIZE * len(self._succession.log)

    def select_visible(self, column: Iterable[int], *, lacking: int = 0) -> Iterator[int]:
        """Yield the column's values for messages that are not hidden and have none of the flags `lacking`."""
        return compress(column, self.version.flags.tobytes().translate(_make_lacking_table(DELETED | lacking)))

    def list_visible(self, lacking: int = 0) -> Iterator[int]:
        """Yield the positions of messages that are not hidden and have none of the flags `lacking`."""
        return self.select_visible(range(len(self.version.uids)), lacking=lacking)

    async def count(self, pause: Pause) -> MailboxCounts:
        """Count the visible Emails and threads: from the last counts and the changes since, if these are few."""
        counted = self._succession.counted
        counts = None if counted is None else await self._follow_counts(counted, pause)
        if counts is None:
            columns = self.columns
            counts = MailboxCounts(
                len(await self._collect_ids(columns.emails, pause)),
                len(await self._collect_ids(columns.emails, pause, lacking=_READ)),
                len(await self._collect_ids(columns.threads, pause)),
                len(await self._collect_ids(columns.threads, pause, lacking=_READ)),
            )
        self._succession.counted = _CountedMessages(counts, self._messages, self._place)
        return counts

    async def _follow_counts(self, counted: _CountedMessages, pause: Pause) -> MailboxCounts | None:
        """Return the counts, given those of another view; None if counting all messages costs less."""
        if counted.place == self._place:
            return counted.counts
        touched, rows_left = TouchedEmails(), 4 * measure_followed_max(len(self.version.uids))
        if not self._succession.log.collect(counted.place, self._place, touched):
            return None
        if len(touched.emails) > rows_left // 4:
            return None
        numbers = list(attrs.astuple(counted.counts))
        for sign, (version, columns) in ((-1, counted.messages), (1, self._messages)):
            for first, ids, find in (
                (0, touched.emails, columns.find_email),
                (2, touched.threads, columns.find_thread),
            ):
                async for batch in iterate_slices(ids, pause, _LOGGED_PER_TURN):
                    for id in batch:
                        if rows_left < 0 or (first and columns.measure_thread(id) > SLICE_SIZE):
                            return None
                        flags = [version.flags[row] for row in find(id)]
                        rows_left -= len(flags)
                        numbers[first] += sign * any(not bits & DELETED for bits in flags)
                        numbers[first + 1] += sign * any(not bits & (DELETED | _READ) for bits in flags)
                        if len(flags) > _LOGGED_PER_TURN // 8:
                            await pause()
        return MailboxCounts(*numbers)

    async def _collect_ids(self, column: Iterable[int], pause: Pause, *, lacking: int = 0) -> set[int]:
        """Return the different ids that `select_visible` yields."""
        ids: set[int] = set()
        async for batch in iterate_slices(self.select_visible(column, lacking=lacking), pause):
            ids.update(batch)
        ids.discard(MISSING_ID)
        return ids
