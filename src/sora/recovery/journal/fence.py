"""Keeps the rule that an object store has one writer: the database that has stored the newest segment.

Not every S3 can refuse a write on a condition, so the fence only lists. A database looks for segments after its own
last one before it stores a segment, after it has done so, and before it deletes anything. Of two databases that store
at the same time, at least one sees the other.
"""

from contextlib import suppress

import attrs

from sora.core.errors import ObjectStoreUnavailable, Temporary
from sora.recovery.journal.comparison import (
    STORE_HAS_LOST_SEGMENTS,
    compare_with_store,
    find_first_number,
    is_own_segment,
)
from sora.recovery.journal.listing import list_segment_page
from sora.recovery.journal.names import JournalPosition, SegmentName
from sora.recovery.states import DatabaseState, find_state
from sora.storage.interfaces.holds import JournalHold
from sora.storage.interfaces.journal import JournalRecord
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.store import PostgresStore
from sora.storage.requester import CHECK_REQUESTER, start_for


@attrs.frozen
class JournalFence:
    """The fence of one database. Methods raise the errors of both stores."""

    store: PostgresStore
    objects: ObjectStore
    needs_journal: bool = True
    """False if the operator vouches for the database whenever the object store cannot."""

    async def check(
        self, *, stored: JournalPosition | None = None, earlier: JournalRecord | None = None
    ) -> JournalRecord:
        """Compare the database with the journal, record the result, and return the record.

        `stored` is a segment that the caller has just stored. If it is not listed, the object store is unavailable.
        `earlier` is a record that the caller has just read. The comparison reads it again after the listing.
        """
        journal = self.store.journal
        record = earlier or await journal.read_record()
        if record.is_rehearsal or record.is_unfinished:
            return record
        try:
            record, hold = await start_for(CHECK_REQUESTER, self._find_hold, record, stored)
        except ObjectStoreUnavailable:
            if self.needs_journal:
                raise
            hold = record.hold
        if hold != record.hold or not record.is_checked:
            # A read-only database is compared again after each new connection.
            with suppress(Temporary):
                await journal.record_check(record, hold)
        return attrs.evolve(record, hold=hold, is_checked=True)

    async def check_if_needed(self) -> JournalRecord:
        """Return the record, after a comparison if the database is unchecked."""
        record = await self.store.journal.read_record()
        return await self.check() if find_state(record) is DatabaseState.UNCHECKED else record

    async def list_stored_attempts(self, record: JournalRecord) -> list[str]:
        """Return the unconfirmed segments that the object store has. Forgotten ones would count as another writer's."""
        listed = await list_segment_page(self.objects, find_first_number(record)) if record.attempts else []
        return sorted({str(segment.position) for segment in listed}.intersection(record.attempts))

    async def _find_hold(
        self, earlier: JournalRecord, stored: JournalPosition | None
    ) -> tuple[JournalRecord, JournalHold | None]:
        """Return the newest record, and why the database must wait."""
        record, result = await compare_with_store(self.store, self.objects, earlier, stored=stored)
        if result != STORE_HAS_LOST_SEGMENTS:
            return record, result.hold
        await self.store.journal.take_over(find_first_number(record))
        return await self.store.journal.read_record(), None

    async def count_later_segments(self, record: JournalRecord, head: SegmentName | None) -> int | None:
        """Return how far the newest segment is ahead of the database, or behind it; None if another has written it."""
        if head is None or not await is_own_segment(self.store, self.objects, head):
            return None
        return head.position.number - (0 if record.position is None else find_first_number(record))
