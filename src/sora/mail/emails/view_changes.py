"""Finds the messages in which two views of a mailbox differ, and logs their Emails and threads.

Counts and lists remember a place in the log. The next time, only the Emails after that place are evaluated.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

import attrs

from sora.core.mailbox.version import MailboxVersion, find_position
from sora.core.toolkit.sliced_work import Pause
from sora.mail.emails.email_columns import MISSING_ID, EmailColumns

LOGGED_MAX: Final = 16_000
"""Entries of a log. After more changes, counts and lists are computed from all messages."""
LOOKUP_COST: Final = 32
"""Looking one Email up costs as much as reading so many messages in a row."""
_FOLLOWED_MIN: Final = 1_000
_BLOCK_SIZE: Final = 1_024
"""Messages that are compared at once."""
_BLOCKS_PER_TURN: Final = 8


def measure_followed_max(message_count: int) -> int:
    """Return for how many of so many messages separate lookups cost less than reading all of them."""
    return _FOLLOWED_MIN + message_count // LOOKUP_COST


class MailboxMessages(NamedTuple):
    """The messages of a mailbox at one moment. The columns have the order of the version."""

    version: MailboxVersion
    columns: EmailColumns


@attrs.define
class TouchedEmails:
    """The Emails and threads that have, or had, a changed message."""

    emails: set[int] = attrs.Factory(set)
    threads: set[int] = attrs.Factory(set)
    relocated: set[int] = attrs.Factory(set)
    """Those of the Emails that have got or lost a message."""


class ViewChangeLog:
    """The changed messages of successive views of one mailbox. A place in it is the number of entries before."""

    __slots__ = ("_emails", "_first", "_is_relocation", "_threads", "identity")

    def __init__(self) -> None:
        self.identity = object()
        """Stands for this log where the log itself must not be kept in memory."""
        self._first = 0
        self._emails, self._threads, self._is_relocation = array("q"), array("q"), bytearray()

    def __len__(self) -> int:
        return len(self._emails)

    @property
    def end(self) -> int:
        """The place after the last entry."""
        return self._first + len(self._emails)

    def add(self, old: EmailColumns, new: EmailColumns, uids: Iterable[int]) -> None:
        """Log what the messages with some UIDs were, and what they are now."""
        for uid in uids:
            rows = [(columns, row) for columns in (old, new) if (row := find_position(columns.uids, uid)) >= 0]
            values = {(columns.emails[row], columns.threads[row]) for columns, row in rows}
            for email, thread in values:
                self._emails.append(email)
                self._threads.append(thread)
                self._is_relocation.append(len(rows) == 1 or len(values) > 1)
        surplus = max(0, len(self) - LOGGED_MAX)
        del self._emails[:surplus], self._threads[:surplus], self._is_relocation[:surplus]
        self._first += surplus

    def collect(self, one: int, other: int, touched: TouchedEmails) -> bool:
        """Add the entries between two places to `touched`; return False if the log no longer has them."""
        start, stop = min(one, other) - self._first, max(one, other) - self._first
        if start < 0 and start != stop:
            return False
        for at in range(start, stop):
            if self._emails[at] != MISSING_ID:
                touched.emails.add(self._emails[at])
                touched.threads.add(self._threads[at])
                if self._is_relocation[at]:
                    touched.relocated.add(self._emails[at])
        return True


async def find_different_uids(old: MailboxMessages, new: MailboxMessages, pause: Pause) -> set[int] | None:
    """Return the UIDs of the messages that differ, perhaps with some others; None if they are too many for a log."""
    steps = new.version.find_known_steps_from(old.version) if old.columns.origin is new.columns.origin else None
    if steps is None:
        return await _compare_blocks(old, new, pause)
    # New messages are at the end, and each departure lets them begin one place earlier.
    uids = {uid for step in steps for uid in (*step.changed, *step.vanished)}
    departed_count = sum(old.version.index(uid) >= 0 for step in steps for uid in step.vanished)
    arrived = new.version.uids[max(0, len(old.version.uids) - departed_count) :]
    return None if len(uids) + len(arrived) > LOGGED_MAX else uids.union(arrived)


async def _compare_blocks(old: MailboxMessages, new: MailboxMessages, pause: Pause) -> set[int] | None:
    """Return what `find_different_uids` returns, without a history. Equal blocks are skipped by their octets."""
    uids: set[int] = set()
    has_same_keywords = old.version.keywords is new.version.keywords
    bounds = sorted({0, *old.version.uids[::_BLOCK_SIZE], *new.version.uids[::_BLOCK_SIZE], 2**32})
    for number, (low, high) in enumerate(pairwise(bounds), 1):
        before, after = (_cut_block(messages, low, high - 1) for messages in (old, new))
        if any(one.tobytes() != other.tobytes() for one, other in zip(before, after, strict=True)):
            rows = set(zip(*before, strict=True)).symmetric_difference(zip(*after, strict=True))
            uids.update(row[0] for row in rows)
        if not has_same_keywords:
            uids.update(_list_other_keywords(old.version, new.version, after[0]))
        if len(uids) > LOGGED_MAX:
            return None
        if not number % _BLOCKS_PER_TURN:
            await pause()
    return uids


def _cut_block(messages: MailboxMessages, first_uid: int, last_uid: int) -> list[array[int]]:
    """Return the values of the messages in a range of UIDs, the UIDs first."""
    uids = messages.version.uids
    block = slice(bisect_left(uids, first_uid), bisect_right(uids, last_uid))
    return [column[block] for column in (*messages.columns.arrays, messages.version.flags)]


def _list_other_keywords(old: MailboxVersion, new: MailboxVersion, uids: array[int]) -> Iterator[int]:
    if old.keywords or new.keywords:
        before, after = list(map(old.keywords.get, uids)), list(map(new.keywords.get, uids))
        if before != after:
            yield from (uid for uid, one, other in zip(uids, before, after, strict=True) if one != other)
