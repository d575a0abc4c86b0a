"""Lets a restore take the place of the backups over from its former owner (`backup/ownership.py`)."""

from contextlib import suppress
from typing import Final

import attrs

from sora.core.errors import Corrupt, SoraError
from sora.recovery.backup.ownership import claim_place
from sora.recovery.comparison import PLACE_IS_TAKEN, SAME, compare_with_place
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.listing import JournalListing, find_newest_segment, list_bases, list_journal
from sora.recovery.journal.replay import JournalReader
from sora.recovery.journal.signs import is_writer_alive
from sora.recovery.restore.host import RestoreHost
from sora.recovery.restore.saved_states import ReadableBackup
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.store import PostgresStore

TWO_HISTORIES: Final = (
    "another server has taken the place of the backups over, so the place and this object store have different mail."
    " `restore --replace` without --at takes that of the place; if this database is lost, add --without-later-mail."
    " To go on from this object store instead, unset backup.place for the restore"
)


@attrs.frozen
class PlaceHandover:
    """Compares the place of a backup with an object store. Methods raise `BackupFailed`, and the errors of both."""

    _host: RestoreHost
    _backup: ReadableBackup
    _stored: ObjectStore
    """The object store without decoding."""

    @property
    def _copies(self) -> ObjectStore:
        return self._backup.repository.objects

    async def is_place_ahead(self) -> bool:
        """Return whether the object store lacks the newest segment in the place."""
        if not (bases := await list_bases(self._copies)):
            return False
        newest = await find_newest_segment(self._copies, max(bases).number)
        return newest is not None and await self._stored.read_size(newest.key) is None

    async def require_no_follower(self) -> None:
        """Refuse while the server of the backups still runs with another object store, as before a move."""

        def tell(seconds: float) -> None:
            self._host.tell(
                f"the server of these backups runs, or has not stopped cleanly: watching for {seconds:.0f} s"
            )

        if await self.is_place_ahead() and await is_writer_alive(self._copies, self._host.reactor, tell):
            raise BackupFailed(
                "another server still copies its mail to this place, and what it takes from now on would be missing"
                " here. Stop it first. For a test, use `--rehearse`, or a configuration with another backup.place"
            )

    async def find_parting(self, *, has_accounts: bool) -> float | None:
        """Return the moment after which another server has gone on from this host's database; None if none has."""
        if (result := await compare_with_place(self._stored, self._copies)) == SAME:
            return None
        has_same_token = result != PLACE_IS_TAKEN
        own = await list_journal(self._stored)
        if own.head is None or not await self._is_same_database(own):
            return None
        copied = (await list_journal(self._copies, first=min(own.segments).number)).segments
        if has_same_token and own.head.position in copied and not has_accounts:
            # The object store is only an older copy of the owner's.
            return None
        return max((one.moment for one in own.segments.values() if one.position in copied), default=0.0)

    async def _is_same_database(self, own: JournalListing) -> bool:
        reader = JournalReader(self._host.read_bodies_in(self._stored), self._host.reactor)
        with suppress(Corrupt):
            header, _ = await reader.read_entry(own.segments[max(own.segments)].key)
            return header.database == self._backup.database
        return True

    async def claim_place(self, store: PostgresStore) -> list[str]:
        """Make the restored database the owner. Returns a warning if that fails."""
        try:
            await claim_place(store, self._stored, self._copies)
        except SoraError as error:
            return [f"the place cannot be written: {error}. Correct that, and run `sora-admin backup --new-place`"]
        return []
