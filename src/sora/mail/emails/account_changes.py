"""Lists the Emails and threads of an account that changed since a position that a client knows.

Changed messages are found by their MODSEQs in the account view. Departed messages are read from the store, and only for
mailboxes that changed.
"""

from array import array
from collections.abc import Awaitable, Callable, Sequence
from enum import Enum
from typing import Final

import attrs

from sora.core.ids import MailboxId, ModSeq
from sora.core.mailbox.flags import DELETED
from sora.core.mailbox.version import ID_MAX, KnownRange, MailboxPosition, Positions
from sora.core.toolkit.sliced_work import SLICE_SIZE, Pause
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_columns import MISSING_ID
from sora.mail.emails.mailbox_view import EmailCopy, MailboxView
from sora.storage.interfaces.departures import DepartedMessages, Departures

_UNKNOWN: Final = MailboxPosition(0, 0)


class ChangedKind(Enum):
    """The kind of objects whose changes are listed."""

    EMAIL = "email"
    THREAD = "thread"


@attrs.frozen
class AccountChanges:
    """Ids of the objects that changed, ascending."""

    created: Sequence[int]
    updated: Sequence[int]
    destroyed: Sequence[int]
    ranges: Sequence[KnownRange]
    """The position of the client after these changes."""

    @property
    def has_more(self) -> bool:
        """Whether there are further changes that `count_max` left out."""
        return len(self.ranges) > 1

    @property
    def all(self) -> list[int]:
        """All ids: created, updated and destroyed."""
        return [*self.created, *self.updated, *self.destroyed]


class HistoryForgotten(Exception):
    """The store no longer has all changes since the given position."""


class ChangeFinder:
    """Compares the positions that a client knows with an account view."""

    def __init__(self, departures: Departures, spend_work: Callable[[int], Awaitable[None]]) -> None:
        """`spend_work` gets the steps of each piece of work; it pauses, or raises an error to end the work."""
        self._spend_work = spend_work
        self._departures = departures
        self._last_read: tuple[AccountView, dict[MailboxId, ModSeq], dict[MailboxId, DepartedMessages]] | None = None
        """The changes of Emails and those of threads need the same departures."""

    async def find(
        self, view: AccountView, known: Sequence[KnownRange], kind: ChangedKind, *, count_max: int | None = None
    ) -> AccountChanges:
        """Return at most `count_max` changed objects. Raises `HistoryForgotten`."""
        now = view.positions
        created, updated, destroyed = set[int](), set[int](), set[int]()
        after = 0
        for range_known in known:
            await self._spend_work(10 * (len(view.mailboxes) + len(range_known.positions)))
            if range_known.positions != now:
                await self._compare(
                    view, range_known.positions, kind, (after, range_known.last_id), (created, updated, destroyed)
                )
            after = range_known.last_id
        ranges = [KnownRange(ID_MAX, now)]
        everything = sorted(created | updated | destroyed)
        if count_max is not None and len(everything) > count_max:
            last = everything[count_max - 1]
            ranges = [KnownRange(last, now), *(range_known for range_known in known if range_known.last_id > last)]
            created, updated, destroyed = ({id for id in ids if id <= last} for ids in (created, updated, destroyed))
        return AccountChanges(sorted(created), sorted(updated), sorted(destroyed), ranges)

    async def _compare(
        self,
        view: AccountView,
        known: Positions,
        kind: ChangedKind,
        among: tuple[int, int],
        found_changes: tuple[set[int], set[int], set[int]],
    ) -> None:
        """Add what changed since `known` to `found_changes`; `among` limits their ids (exclusive, inclusive)."""
        touched: set[int] = set()
        for id, mailbox_view in view.mailboxes.items():
            position = known.get(id, _UNKNOWN)
            if position != mailbox_view.position:
                changed = mailbox_view.version.find_changed_since(position.modseq)
                for start in range(0, len(changed), SLICE_SIZE):
                    await self._spend_work(min(SLICE_SIZE, len(changed) - start))
                    touched.update(_list_ids(mailbox_view, changed[start : start + SLICE_SIZE], kind))
        departed = await self._list_departed(view, known)
        were_there: set[int] = set()
        for departures in departed.values():
            position = known[departures.mailbox]
            numbers = departures.emails if kind is ChangedKind.EMAIL else departures.threads
            box = view.mailboxes.get(departures.mailbox)
            await self._spend_work(5 * len(numbers))
            for uid, number in zip(departures.uids, numbers, strict=True):
                # A message that the view still shows left after the view was made. One that it hides is reported now,
                # since the view may lack its id. One that came and went since is unknown.
                if position.has_shown(uid) and (box is None or not _is_shown(box, uid)):
                    were_there.add(number)
            if kind is ChangedKind.THREAD:
                were_there.update(thread for uid, thread in departures.former_threads if position.has_shown(uid))
        created, updated, destroyed = found_changes
        by_thread = kind is ChangedKind.THREAD
        await self._spend_work(len(touched) + len(were_there))
        for number in [number for number in touched | were_there if among[0] < number <= among[1]]:
            copies = view.list_copies(number, by_thread=by_thread)
            await self._spend_work(view.measure_lookup(copies, by_thread=by_thread))
            was_known = number in were_there or any(_was_known(copy, known) for copy in copies)
            if all(copy.flags & DELETED for copy in copies):
                if was_known:
                    destroyed.add(number)
            else:
                (updated if was_known else created).add(number)

    async def _list_departed(self, view: AccountView, known: Positions) -> dict[MailboxId, DepartedMessages]:
        modseqs = {}
        for id, position in known.items():
            box = view.mailboxes.get(MailboxId(id))
            if view.is_shared and (box is None or not box.is_readable):
                # What has left the mailbox since the user lost the right stays hidden.
                raise HistoryForgotten
            if box is None or position != box.position:
                modseqs[MailboxId(id)] = ModSeq(position.modseq)
        if not modseqs:
            return {}
        if self._last_read is None or self._last_read[:2] != (view, modseqs):
            self._last_read = view, modseqs, await self._departures.list_departed(view.account, modseqs)
        departures = self._last_read[2]
        if departures.keys() != modseqs.keys() or not all(messages.is_complete for messages in departures.values()):
            raise HistoryForgotten
        return departures


def _list_ids(box: MailboxView, positions: Sequence[int], kind: ChangedKind) -> set[int]:
    """Return the ids of the objects that have the messages at some positions."""
    numbers = box.columns.emails if kind is ChangedKind.EMAIL else box.columns.threads
    return set(map(numbers.__getitem__, positions)) - {MISSING_ID}


def _is_shown(box: MailboxView, uid: int) -> bool:
    """Return whether a view has a message, and does not hide it."""
    index = box.version.index(uid)
    return index >= 0 and not box.version.flags[index] & DELETED


def _was_known(copy: EmailCopy, known: Positions) -> bool:
    """Return whether a message was visible to a client that knows these positions.

    A hidden message that has not changed since was hidden then. If it has changed, it is taken as visible
    before, unless the position names it.
    """
    position = known.get(copy.mailbox.row.id)
    if position is None or not position.has_shown(copy.uid):
        return False
    return not copy.flags & DELETED or copy.mailbox.version.modseqs[copy.position] > position.modseq


async def list_differences(old: AccountView, new: AccountView, pause: Pause) -> set[int]:
    """Return the ids of the Emails that differ between two views, without a query."""
    email_ids: set[int] = set()
    for id, box in new.mailboxes.items():
        before = old.mailboxes.get(id)
        if before is not None and before.version is box.version:
            continue
        since = 0 if before is None else before.version.modseq
        email_ids |= _list_ids(box, box.version.find_changed_since(since), ChangedKind.EMAIL)
    for id, before in old.mailboxes.items():
        after = new.mailboxes.get(id)
        if after is None or after.version.uids is not before.version.uids:
            departed = await before.columns.find_departed(array("I") if after is None else after.version.uids, pause)
            email_ids.update(map(before.columns.emails.__getitem__, departed))
    return email_ids - {MISSING_ID}
