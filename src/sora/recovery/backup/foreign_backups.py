"""Tells a new database from one that stands in for a lost one: only the second finds foreign backups in its place."""

import math
from collections.abc import Callable
from typing import Final

from sora import aio
from sora.aio import Reactor
from sora.core.errors import ObjectStoreUnavailable, SoraError
from sora.recovery.backup.repository import BackupRepository
from sora.storage.postgres.store import PostgresStore

_WAIT_MAX: Final = 5.0
"""Seconds for which a delivery or a sign-in waits for the place."""
_ANSWER_LIFETIME: Final = 30.0
"""Seconds until the place is asked again."""


class ForeignBackupCheck:
    """Asks the place of the backups on behalf of a database without accounts."""

    def __init__(self, store: PostgresStore, get_repository: Callable[[], BackupRepository], reactor: Reactor) -> None:
        self._store = store
        self._get_repository = get_repository
        self._reactor = reactor
        self._answer = False
        self._answered_at = -math.inf

    async def has_foreign_backups(self) -> bool:
        """Tell whether the latest backup is another database's. While the place fails, its last answer holds."""
        if self._reactor.seconds() >= self._answered_at + _ANSWER_LIFETIME:
            try:
                asking = aio.start(self._ask_place())
                self._answer = await aio.timeout(asking, _WAIT_MAX, self._reactor, ObjectStoreUnavailable)
            except SoraError:
                return self._answer
            self._answered_at = self._reactor.seconds()
        return self._answer

    async def _ask_place(self) -> bool:
        listing = await self._get_repository().list_backups()
        if not listing.backups:
            # A new host has a new key, with which it cannot read the backups of the lost one.
            return bool(listing.unreadable)
        return listing.backups[-1].database != await self._store.journal.read_database_name()
