"""Deletes old backups, the old part of the journal in their place, and the objects that nothing there needs.

An object stays while a backup lists it, or while a point of the journal may need it. Such a point needs only objects
that the first base of its timeline in the place names, and objects that were copied later than that base.
"""

import io
import math
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Final

import attrs

from sora.aio import Reactor
from sora.core.errors import Corrupt
from sora.recovery.backup.inventory import ObjectInventory, read_dump
from sora.recovery.backup.repository import Backup, BackupRepository
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.listing import delete_entries, list_bases, list_journal
from sora.recovery.journal.names import JOURNAL_PREFIX, BaseName
from sora.recovery.journal.replay import JournalReader
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.seal import KeyRing, SealedObjectStore, SealingKeyMissing

_USUAL_INTERVAL_MAX: Final = timedelta(days=8)
"""Weekly backups are not further apart."""
_CLOCK_DIFFERENCE_MAX: Final = 3_600.0
"""Seconds by which the clock of the place may be behind that of the database."""


@attrs.frozen
class BackupExpiry:
    """The number of deleted backups, and why data was kept that may be unused."""

    backups: int
    warnings: list[str]


class _AscendingKeys:
    """Tells for ascending keys whether a list has them. It reads no further than needed, and one piece at a time."""

    def __init__(self, pieces: AsyncIterator[Iterable[str]]) -> None:
        self._pieces = pieces
        self._keys: Iterator[str] = iter(())
        self._last = ""

    async def has_key(self, key: str) -> bool:
        while self._last < key:
            if (later := next((one for one in self._keys if one >= key), None)) is not None:
                self._last = later
                continue
            try:
                self._keys = iter(await anext(self._pieces))
            except StopAsyncIteration:
                return False
        return self._last == key


class ExpiryRun:
    """Methods raise `BackupFailed` and the errors of the place."""

    def __init__(
        self, repository: BackupRepository, sealing_keys: Sequence[bytes], reactor: Reactor, *, is_followed: bool
    ) -> None:
        """`is_followed`: the server copies its journal to the place."""
        self._repository = repository
        self._reactor = reactor
        self._is_followed = is_followed
        journal: ObjectStore = repository.objects
        if sealing_keys:
            journal = SealedObjectStore(journal, KeyRing(sealing_keys), reactor=reactor, clear_allowed=True)
        self._journal = JournalReader(journal, reactor)

    async def expire_backups(
        self, now: datetime, keep: float, *, made: Backup | None, known: list[Backup]
    ) -> BackupExpiry:
        """Delete backups that are older than `keep` seconds. This run has `made` one, and has read the `known` ones.

        The newest backup stays, and so does the newest one that is complete and whose database can be read. Backups
        with another key are never deleted.
        """
        repository = self._repository
        listing = await repository.list_backups([*known, *filter(None, [made])])
        # A backup that a wrong clock has dated in the future is not the newest one.
        past = [backup for backup in listing.backups if backup.moment <= now]
        first = _find_first_moment([backup.moment for backup in past], now, keep)
        protected = {backup.name for backup in past[-1:]}
        for backup in reversed(past):
            if not (backup.lost or backup.missing_files) and (backup is made or await self._can_read_dump(backup)):
                protected.add(backup.name)
                break
        else:
            # A backup that was `made` lacks only what was known to be lost.
            if made is None:
                protected = {backup.name for backup in listing.backups}
        retained = [backup for backup in listing.backups if backup.moment >= first or backup.name in protected]
        damaged = [backup for backup in listing.unreadable if not backup.has_other_key]
        old = {backup.name for backup in listing.backups} - {backup.name for backup in retained}
        old |= {backup.name for backup in damaged if retained and (backup.moment or now) < first}
        await repository.remove_descriptions(old)
        bases = await self._expire_journal(first.timestamp())
        try:
            if unknown := [backup for backup in damaged if backup.name not in old]:
                raise BackupFailed(unknown[0].reason)
            await self._remove_unused(retained, bases, now, only_own=len(damaged) < len(listing.unreadable))
        except (BackupFailed, Corrupt, SealingKeyMissing) as error:
            await repository.confirm_lease()
            return BackupExpiry(len(old), [f"unused data stays until a damaged backup has expired: {error}"])
        return BackupExpiry(len(old), [])

    async def _can_read_dump(self, backup: Backup) -> bool:
        try:
            async for _ in self._repository.iterate_chunks(backup.dump):
                pass
        except BackupFailed:
            return False
        return True

    async def _expire_journal(self, before: float) -> list[BaseName]:
        """Delete what only points before a moment need, and return the remaining bases, the oldest first."""
        objects = self._repository.objects
        bases = [base for _, base in sorted((await list_bases(objects)).items())]
        below: float = max((base.position.number for base in bases if base.moment <= before), default=0)
        if bases and not self._is_followed:
            tail = await list_journal(objects, first=bases[-1].position.number)
            if max(one.moment for one in (bases[-1], tail.head or bases[-1])) < before:
                below = math.inf
        if below:
            await self._repository.confirm_lease()
            await delete_entries(objects, below=below)
        return [base for base in bases if base.position.number >= below]

    async def _remove_unused(
        self, backups: list[Backup], bases: list[BaseName], now: datetime, *, only_own: bool
    ) -> None:
        by_list = {backup.object_list: backup for backup in reversed(backups)}
        lists = [_AscendingKeys(self._iterate_listed_objects(backup)) for backup in by_list.values()]
        lists.append(_AscendingKeys(self._iterate_named_objects(bases)))
        # The server may be copying at this very moment, also for a journal that has no base here yet.
        moments = [base.moment for base in bases] + [now.timestamp()] * self._is_followed
        followed_from = min(moments, default=math.inf) - _CLOCK_DIFFERENCE_MAX

        async def is_needed(key: str, stored_at: float) -> bool:
            if stored_at >= followed_from or key.startswith(JOURNAL_PREFIX):
                return True
            for keys in lists:
                if await keys.has_key(key):
                    return True
            return False

        chunks = (name for backup in backups for name in backup.chunks)
        await self._repository.remove_unused(chunks, is_needed, only_own=only_own)

    async def _iterate_listed_objects(self, backup: Backup) -> AsyncIterator[Iterable[str]]:
        """Yield the keys of a backup's objects. If its list is damaged, they begin again, from its dump."""
        try:
            for name in backup.object_list:
                yield (line[:-1].decode() for line in io.BytesIO(await self._repository.read_chunk(name)))
        except BackupFailed:
            await read_dump(self._repository, backup, inventory := ObjectInventory())
            yield inventory.iterate_keys()

    async def _iterate_named_objects(self, bases: list[BaseName]) -> AsyncIterator[Iterable[str]]:
        """Yield the keys of the objects in the first base of each timeline."""
        inventory, timelines = ObjectInventory(), set()
        for base in bases:
            header = (await self._journal.read_entry(base.key))[0]
            if header.timeline not in timelines:
                timelines.add(header.timeline)
                async for _, blocks in self._journal.iterate_entries([base.key]):
                    inventory.add_blocks(header, blocks)
        yield inventory.iterate_keys()


def _find_first_moment(moments: list[datetime], now: datetime, keep: float) -> datetime:
    """Return the moment before which backups expire.

    The latest interval without backups that is longer than `keep` does not count. It may be a jump of the clock, which
    would otherwise let all backups expire at once.
    """
    period = timedelta(seconds=min(keep, now.timestamp()))
    for later, earlier in pairwise([now, *reversed(moments)]):
        if now - later > period:
            break
        if later - earlier > max(period, _USUAL_INTERVAL_MAX):
            return earlier - (period - (now - later))
    return now - period
