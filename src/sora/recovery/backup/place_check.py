"""Lets a server act on the comparison with the place of its backups.

A snapshot of a host sets its database and its directory of objects back together, so only the place can show it.

| the place                             | a server that has just started | a server that has copied there     |
|---------------------------------------|--------------------------------|------------------------------------|
| has nothing that the host lacks       | serves, and copies             | serves, and copies                 |
| does not answer, or is empty          | skips UIDs, warns, and serves  | serves                             |
| has another writer                    | waits                          | serves, and copies nothing         |
| has later segments of an ended writer | waits                          | waits: its memory was set back too |

The waiting ends when the place answers without these segments and signs of life, or by a command of the operator.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import attrs
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.core.errors import ObjectStoreUnavailable, SoraError
from sora.recovery.backup.ownership import leave_former_place, supply_claims
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.comparison import (
    PLACE_IS_IN_USE,
    PLACE_IS_TAKEN,
    SAME,
    HistoryComparison,
    compare_with_place,
)
from sora.recovery.journal.names import JournalPosition
from sora.recovery.journal.signs import SignOfLife, WriterSigns, is_writer_alive, read_newest_sign
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.maintenance.backups import FollowingTarget
from sora.storage.postgres.store import PostgresStore

log = Logger()

_START_TIME_MAX: Final = 3.0
"""Seconds for which a start waits for the place."""
_UNCONFIRMED: Final = "the mail's own object store has not confirmed the database yet"


@attrs.frozen(kw_only=True)
class FollowedPlace:
    """The place of the backups, and what a node needs to copy there."""

    name: str
    get_repository: Callable[[], BackupRepository]
    """Returns the same repository each time. Raises `ConfigurationInvalid` if a secret is missing."""
    source: ObjectStore
    """The server's object store without decoding."""
    sealing_keys: Sequence[bytes] = attrs.field(repr=False)
    node: str


class PlaceCheck:
    """Compares for one process. Methods raise the errors of the stores."""

    def __init__(self, store: PostgresStore, place: FollowedPlace, reactor: Reactor) -> None:
        self._store = store
        self._journal = store.journal
        self._place = place
        self._reactor = reactor
        self._has_been_owner = False
        self._has_seen_rival = False
        self._last_watched_sign: SignOfLife | None = None
        """The newest sign in the place when its writer was found to have ended."""

    @property
    def _copies(self) -> ObjectStore:
        return self._place.get_repository().objects

    @property
    def signs(self) -> WriterSigns:
        """The signs of life in the place."""
        return WriterSigns(self._journal, self._copies, "place")

    async def check_at_start(self) -> None:
        """Compare before the first client is served. Without a quick result, allow for being a snapshot."""
        name = self._place.name
        record = await self._journal.read_record()
        target = await self._store.backups.read_target(name)
        if target is None or record.is_rehearsal or record.is_unfinished:
            return
        if record.place_hold is not None:
            await aio.timeout(aio.start(self.review_hold()), _START_TIME_MAX, self._reactor, ObjectStoreUnavailable)
            return
        if await self._journal.is_place_checked(name):
            return
        result = None
        if record.is_confirmed:
            with suppress(SoraError):
                comparing = aio.start(self._open_and_compare(target))
                result = await aio.timeout(comparing, _START_TIME_MAX, self._reactor, ObjectStoreUnavailable)
        # Watching the signs of life takes too long for a start, so `confirm_owner` does that.
        if result is not None and result != PLACE_IS_IN_USE:
            await self._record_result(result)
        elif target.has_backup and await self._journal.start_without_place(name) and result is None:
            is_place_at_fault = record.is_confirmed and await self.is_source_readable()
            log.warn(
                "{reason}, so scheduled mail waits for up to ten minutes. Only a comparison with {place} can show"
                " whether this host was rolled back to a snapshot. If it was, mail that was sent or cancelled since may"
                " then leave, and ended sessions and former passwords work until that comparison",
                reason="the backups cannot be read yet" if is_place_at_fault else _UNCONFIRMED,
                event="start-without-place",
                place=name,
            )

    async def is_source_readable(self) -> bool:
        """Return whether the mail's object store answers, so that a failure is that of the place."""
        try:
            asking = self._place.source.read_size("health")
            await aio.timeout(asking, _START_TIME_MAX, self._reactor, ObjectStoreUnavailable)
        except SoraError:
            return False
        return True

    async def review_hold(self) -> None:
        """End the waiting if its cause is gone. A place that does not answer changes nothing."""
        with suppress(SoraError):
            await self._place.get_repository().open()
            if await self.signs.has_foreign_sign():
                return
            if await compare_with_place(self._place.source, self._copies, signs=self.signs) == SAME:
                await leave_former_place(self._store, None)

    async def _open_and_compare(self, target: FollowingTarget) -> HistoryComparison | None:
        """Return the result; None if the place belongs to another database, which says nothing about this one."""
        repository = self._place.get_repository()
        await repository.open()
        result = await self._compare(target, is_starting=True, is_survey=False)
        if result == SAME:
            return result
        backups = (await repository.list_backups()).backups
        return result if backups and backups[-1].database == await self._journal.read_database_name() else None

    async def confirm_owner(self, target: FollowingTarget, *, is_survey: bool) -> None:
        """Raise `BackupFailed` unless the server may write to the place, which has backups of its database."""
        is_checked = await self._journal.is_place_checked(self._place.name)
        is_starting = not (is_checked or self._has_been_owner)
        result = await self._compare(target, is_starting=is_starting, is_survey=is_survey)
        if result == PLACE_IS_IN_USE and await self._has_writer_ended():
            await self.signs.adopt_signs()
            result = await self._compare(target, is_starting=False, is_survey=is_survey)
        if result != SAME:
            if is_starting or (result != PLACE_IS_TAKEN and not await self._has_rival()):
                await self._record_result(result)
            raise BackupFailed(result.advice)
        if is_survey:
            await supply_claims(self._store, self._place.source, self._copies)
        if is_survey or not is_checked:
            await self._record_result(result)
        self._has_been_owner = True
        self._has_seen_rival = False

    async def watch_former_writer(self) -> None:
        """Watch the place while the database waits for the same watching of the object store.

        Afterwards the server would accept mail, and could copy none for as long again.
        """
        with suppress(SoraError):
            await self._place.get_repository().open()
            if await self.signs.may_have_rival():
                await self._has_writer_ended()

    async def _has_writer_ended(self) -> bool:
        """Return whether the place gets no more signs of life. It is watched only once after each sign."""
        if (newest := await read_newest_sign(self._copies)) != self._last_watched_sign:
            if await is_writer_alive(self._copies, self._reactor):
                return False
            self._last_watched_sign = newest
        return True

    async def _has_rival(self) -> bool:
        """Return whether another server is or was seen at work in the place. Its end must not stop this one."""
        if not self._has_seen_rival:
            # Mail arrives during the watching.
            await self._journal.skip_unknown_epochs()
            self._has_seen_rival = await is_writer_alive(self._copies, self._reactor)
        return self._has_seen_rival

    async def _compare(self, target: FollowingTarget, *, is_starting: bool, is_survey: bool) -> HistoryComparison:
        copied = target.copied_position
        return await compare_with_place(
            self._place.source,
            self._copies,
            signs=self.signs,
            is_starting=is_starting,
            own=(target.position, copied),
            first=None if is_survey or copied is None else JournalPosition.parse(copied).number,
        )

    async def _record_result(self, result: HistoryComparison) -> None:
        if result != SAME:
            # The operator may go on without the place.
            await self._journal.skip_unknown_epochs()
        await self._journal.record_place_check(self._place.name, result.hold)
