"""Lets a restore take the place of the backups over from its former owner (`backup/ownership.py`)."""

from contextlib import suppress

import attrs

from sora.core.errors import Corrupt, SoraError
from sora.recovery.backup.ownership import claim_place
from sora.recovery.journal.comparison import PLACE_IS_TAKEN, SAME, HistoryRelation, compare_with_place
from sora.recovery.journal.listing import JournalListing, find_newest_segment, list_bases, list_journal
from sora.recovery.journal.names import ORIGINS_PREFIX
from sora.recovery.journal.replay import JournalReader
from sora.recovery.journal.signs import is_writer_alive
from sora.recovery.restore.host import RestoreHost
from sora.recovery.restore.saved_states import ReadableBackup, SavedState
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.store import PostgresStore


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

    async def _is_place_in_use(self) -> bool:
        """Return whether the server of the backups still runs with another object store, as before a move."""

        def tell(seconds: float) -> None:
            self._host.tell(
                "the server of these backups runs, or has not stopped cleanly: "
                f"watching for {seconds:.0f} s whether it still writes"
            )

        return await self.is_place_ahead() and await is_writer_alive(self._copies, self._host.reactor, tell)

    async def compare_histories(self, *, has_accounts: bool) -> tuple[HistoryRelation, float | None]:
        """Return how this host stands to the place, and since when. Without a history of its own, it is `SAME`."""
        if await self._is_place_in_use():
            return HistoryRelation.IN_USE, None
        if (result := await compare_with_place(self._stored, self._copies)) == SAME:
            return HistoryRelation.SAME, None
        has_same_token = result != PLACE_IS_TAKEN
        own = await list_journal(self._stored)
        if own.head is None or not await self._is_same_database(own):
            return HistoryRelation.SAME, None
        copied = (await list_journal(self._copies, first=min(own.segments).number)).segments
        if has_same_token and own.head.position in copied and not has_accounts:
            # The object store is only an older copy of the owner's.
            return HistoryRelation.SAME, None
        shared = [one.moment for one in own.segments.values() if one.position in copied]
        return result.relation, max(shared, default=0.0)

    async def _is_same_database(self, own: JournalListing) -> bool:
        reader = JournalReader(self._host.read_bodies_in(self._stored), self._host.reactor)
        with suppress(Corrupt):
            header, _ = await reader.read_entry(own.segments[max(own.segments)].key)
            return header.database == self._backup.database
        return True

    async def record_origin(self, state: SavedState) -> None:
        """Record that a state has all segments of the place, which may later be mounted as the server's own."""
        number = state.facts.journal_number if isinstance(state, ReadableBackup) else state.point.position.number
        if isinstance(state, ReadableBackup) or state.is_copy:
            with suppress(SoraError):
                if (newest := await find_newest_segment(self._copies)) and newest.position.number <= number:
                    await self._stored.put(newest.position.make_key(ORIGINS_PREFIX), b"")

    async def claim_place(self, store: PostgresStore) -> list[str]:
        """Make the restored database the owner. Returns a warning if that fails."""
        try:
            await claim_place(store, self._stored, self._copies)
        except SoraError as error:
            return [
                f"the destination cannot be written: {error}. Correct that, and run `sora-admin backup --new-place`"
            ]
        return []
