"""One mailbox of an account view: its messages at one moment, and its counts of Emails and threads."""

from array import array
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import compress
from typing import Final, NamedTuple

import attrs

from sora.core.flags import DELETED, DRAFT, SEEN, make_flag_table
from sora.core.mailbox.version import HIDDEN_UIDS_MAX, MailboxPosition, MailboxVersion
from sora.mail.emails.email_columns import MISSING_ID, EmailColumns
from sora.mail.emails.sliced_work import Pause, iterate_slices
from sora.storage.interfaces.model import MailboxRow

_MESSAGE_SIZE: Final = 100
"""Estimated octets of a message in a view, including the indexes of its columns."""
_MAILBOX_SIZE: Final = 4_000


class EmailCopy(NamedTuple):
    """One message of an Email: its mailbox and its position in the mailbox's columns."""

    mailbox: "MailboxView"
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


class MailboxView:
    """A mailbox at one moment (immutable). Its columns have the order of its version."""

    __slots__ = ("_counts", "_position", "columns", "is_settled", "row", "version")

    def __init__(
        self,
        row: MailboxRow,
        version: MailboxVersion,
        columns: EmailColumns,
        *,
        before: "MailboxView | None" = None,
        is_settled: bool = True,
    ) -> None:
        """`before`: an earlier view of the mailbox, whose counts are used again if nothing has changed.

        `is_settled`: no further change can appear under the version's MODSEQ.
        """
        self.is_settled = is_settled
        self.row = row
        self.version = version
        self.columns = columns
        is_same = before is not None and before.version is version and before.columns is columns
        self._counts: MailboxCounts | None = before._counts if before is not None and is_same else None
        self._position: MailboxPosition | None = None

    @property
    def position(self) -> MailboxPosition:
        """The position of a client that was told all of this view."""
        if self._position is None:
            uids, is_hidden = self.version.uids, self.version.flags.tobytes().translate(make_flag_table(DELETED))
            hidden_count = len(is_hidden) - is_hidden.count(0)
            hidden = frozenset(compress(uids, is_hidden) if 0 < hidden_count <= HIDDEN_UIDS_MAX else ())
            self._position = MailboxPosition(self.version.modseq, uids[-1] if uids else 0, hidden)
        return self._position

    @property
    def is_readable(self) -> bool:
        """Whether the user may read the mailbox. If not, the view has no messages."""
        return "r" in self.row.rights

    @property
    def size(self) -> int:
        """Estimated octets that the view takes."""
        return _MAILBOX_SIZE + _MESSAGE_SIZE * len(self.version.uids)

    def select_visible(self, column: Iterable[int], *, lacking: int = 0) -> Iterator[int]:
        """Yield the column's values for messages that are not hidden and have none of the flags `lacking`."""
        return compress(column, self.version.flags.tobytes().translate(_make_lacking_table(DELETED | lacking)))

    def list_visible(self, lacking: int = 0) -> Iterator[int]:
        """Yield the positions of messages that are not hidden and have none of the flags `lacking`."""
        return self.select_visible(range(len(self.version.uids)), lacking=lacking)

    async def list_newest(self, pause: Pause) -> list[int]:
        """Return the visible Emails of the mailbox, the latest arrival first."""
        newest = await self.columns.list_newest(pause)
        if not any(self.version.flags.tobytes().translate(make_flag_table(DELETED))):
            return newest
        visible = await self._collect_ids(self.columns.emails, pause)
        return [email async for batch in iterate_slices(newest, pause) for email in batch if email in visible]

    async def count(self, pause: Pause) -> MailboxCounts:
        """Count the visible Emails and threads."""
        if self._counts is None:
            columns, unread = self.columns, SEEN | DRAFT
            self._counts = MailboxCounts(
                len(await self._collect_ids(columns.emails, pause)),
                len(await self._collect_ids(columns.emails, pause, lacking=unread)),
                len(await self._collect_ids(columns.threads, pause)),
                len(await self._collect_ids(columns.threads, pause, lacking=unread)),
            )
        return self._counts

    async def _collect_ids(self, column: Iterable[int], pause: Pause, *, lacking: int = 0) -> set[int]:
        """Return the different ids that `select_visible` yields."""
        ids: set[int] = set()
        async for batch in iterate_slices(self.select_visible(column, lacking=lacking), pause):
            ids.update(batch)
        ids.discard(MISSING_ID)
        return ids
