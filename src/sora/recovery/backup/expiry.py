"""Deletes old backups, and the data that no remaining backup needs."""

from datetime import datetime, timedelta
from itertools import pairwise
from typing import Final

import attrs

from sora.recovery.backup.inventory import read_inventory
from sora.recovery.backup.repository import Backup, BackupFailed, BackupRepository

_USUAL_INTERVAL_MAX: Final = timedelta(days=8)
"""Weekly backups are not further apart."""


@attrs.frozen
class BackupExpiry:
    """The number of deleted backups, and why data was kept that may be unused."""

    backups: int
    warnings: list[str]


async def expire_backups(repository: BackupRepository, now: datetime, keep: float) -> BackupExpiry:
    """Delete backups that are older than `keep` seconds.

    The newest backup stays, and so does the newest one that is complete and whose database can be read. Backups with
    another key are never deleted.
    """
    listing = await repository.list_backups()
    # A backup that a wrong clock has dated in the future is not the newest one.
    past = [backup for backup in listing.backups if backup.moment <= now]
    first = _find_first_moment([backup.moment for backup in past], now, keep)
    protected = {backup.name for backup in past[-1:]}
    for backup in reversed(past):
        if not (backup.lost or backup.missing_files) and await _can_read_dump(repository, backup):
            protected.add(backup.name)
            break
    else:
        protected = {backup.name for backup in listing.backups}
    retained = [backup for backup in listing.backups if backup.moment >= first or backup.name in protected]
    damaged = [backup for backup in listing.unreadable if not backup.has_other_key]
    old = {backup.name for backup in listing.backups} - {backup.name for backup in retained}
    old |= {backup.name for backup in damaged if retained and (backup.moment or now) < first}
    await repository.remove_descriptions(old)
    try:
        if unknown := [backup for backup in damaged if backup.name not in old]:
            raise BackupFailed(unknown[0].reason)
        objects = await _list_needed_objects(repository, retained)
    except BackupFailed as error:
        return BackupExpiry(len(old), [f"unused data stays until a damaged backup has expired: {error}"])
    chunks = {name for backup in retained for name in backup.chunks}
    await repository.remove_unused(chunks, objects, only_own=len(damaged) < len(listing.unreadable))
    return BackupExpiry(len(old), [])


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


async def _can_read_dump(repository: BackupRepository, backup: Backup) -> bool:
    try:
        for name in backup.dump:
            await repository.read_chunk(name)
    except BackupFailed:
        return False
    return True


async def _list_needed_objects(repository: BackupRepository, backups: list[Backup]) -> set[str]:
    """Return the keys of the objects of some backups. Raises `BackupFailed` if that is unknown for one of them."""
    needed: set[str] = set()
    # Most lists of objects share most of their chunks.
    seen: set[str] = set()
    for backup in backups:
        try:
            for name in set(backup.object_list) - seen:
                needed.update((await repository.read_chunk(name)).decode().split("\n"))
                seen.add(name)
        except BackupFailed:
            needed.update((await read_inventory(repository, backup)).objects)
    return needed
