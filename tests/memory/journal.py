"""What a database in memory knows about its journal: whatever a test sets."""

from typing import Any

import attrs
from twisted.internet.defer import Deferred, succeed

from sora.storage.interfaces.journal import JournalRecord


@attrs.define
class MemoryJournal:
    """Implements `JournalStore`."""

    record: JournalRecord = attrs.Factory(JournalRecord)
    lag: float = 0.0
    awaited: list[str] = attrs.Factory(list)

    def read_record(self) -> "Deferred[JournalRecord]":
        return succeed(self.record)

    def list_disabled_triggers(self) -> "Deferred[list[str]]":
        return succeed([])

    def measure_lag(self) -> "Deferred[float]":
        return succeed(self.lag)

    def list_unmerged_sources(self) -> "Deferred[list[str]]":
        return succeed([])

    def read_catalogue_state(self) -> "Deferred[dict[str, Any]]":
        return succeed({"name": ""})

    def list_awaited_addresses(self, *, limit: int) -> "Deferred[list[str]]":
        return succeed(self.awaited[:limit])

    def forget_declined_states(self) -> "Deferred[None]":
        return succeed(None)
