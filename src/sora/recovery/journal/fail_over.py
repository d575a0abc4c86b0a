"""The one case in which a database that is behind the journal goes on without the operator.

An asynchronous standby can lack the last segments of its primary. Mail should not stop for that, if these have changed
no account, address, password or right.
"""

from typing import Final

from twisted.logger import Logger

from sora.aio import Reactor
from sora.core.errors import Corrupt
from sora.recovery.journal import fence as fences
from sora.recovery.journal.fence import JournalFence
from sora.recovery.journal.listing import list_journal
from sora.recovery.journal.names import JournalPosition
from sora.recovery.journal.replay import JournalReader
from sora.storage.held_lease import hold_lease
from sora.storage.interfaces.journal import JournalRecord
from sora.storage.postgres.maintenance.journal import UnmergedState

log = Logger()

_LOST_SEGMENTS_MAX: Final = 100
_LEASE_SECONDS: Final = 20.0


class FailOver:
    """Decides for one process. Methods raise the errors of both stores."""

    def __init__(self, fence: JournalFence, reactor: Reactor) -> None:
        self.writer_copy: str | None = None
        """The copy of the database that this process has last known as the writer."""
        self._fence = fence
        self._journal = fence.store.journal
        self._objects = fence.objects
        self._reactor = reactor
        self._examined_position: str | None = None
        """The position from which the database was found unable to go on by itself."""

    async def continue_if_harmless(self, record: JournalRecord) -> bool:
        """Take the journal over if the database lacks only a few segments with mail, and no other one is in use."""
        lost = await self._list_lost_segments(record)
        # If the writer was exchanged under this very process, the signs of life are its own.
        has_failed_over = self.writer_copy not in (None, record.copy_name)
        if not lost:
            return False
        if not has_failed_over and await self._has_rival():
            self._examined_position = record.position
            return False
        async with hold_lease(
            self._fence.store.leases, "restore", seconds=_LEASE_SECONDS, clock=self._reactor
        ) as lease:
            if lease is None or await self._journal.read_record() != record:
                return False
            known = await self._journal.read_known_uids(is_recorded=False)
            await self._journal.save_unmerged_state(UnmergedState(str(lost[0]), known, is_reviewed=True))
            await self._journal.begin_epoch()
            await self._journal.take_over(lost[0].number)
        log.warn(
            "the database lacks {count} segments, but no change of an account, address or right, and goes on:"
            " `sora-admin import-s3` brings in their mail",
            event="address-reviewed",
            count=len(lost),
        )
        return True

    async def _has_rival(self) -> bool:
        """Return whether another database is or was in use. A restart of its server must not let this one take over."""
        if await self._journal.has_seen_rival():
            return True
        if is_alive := await fences.is_writer_alive(self._objects, self._reactor, lambda _: None):
            await self._journal.record_rival()
        return is_alive

    async def _list_lost_segments(self, record: JournalRecord) -> list[JournalPosition]:
        """Return the segments that the database lacks, newest first; none unless it lacks only a little mail."""
        if record.position is None or record.position == self._examined_position:
            return []
        listing, reader = await list_journal(self._objects), JournalReader(self._objects, self._reactor)
        lost: list[JournalPosition] = []
        for segment in listing.iterate_back(listing.head.position) if listing.head else ():
            if str(segment.position) in (record.position, *record.attempts):
                return lost
            if segment.after is None or len(lost) == _LOST_SEGMENTS_MAX:
                break
            try:
                changes = (await reader.read_entry(segment.key))[0].access_changes
            except Corrupt as error:
                log.error("the journal cannot be read: {why}", event="records-unreadable", why=error)
                break
            if changes is None or not await self._journal.has_all_notes(changes):
                break
            lost.append(segment.position)
        self._examined_position = record.position
        return []
