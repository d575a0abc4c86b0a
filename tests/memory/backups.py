"""The record of backups in memory."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta

from sora.storage.interfaces.backups import BackupRecord, FollowingProgress
from tests.memory.state import returns_fired_deferred


class MemoryBackups:
    """`Backups` in memory."""

    def __init__(self, seconds: Callable[[], float]) -> None:
        self._seconds = seconds
        self._records: list[BackupRecord] = []
        self.progress: FollowingProgress | None = None

    @returns_fired_deferred
    def read_progress(self) -> FollowingProgress | None:
        return self.progress

    @returns_fired_deferred
    def record(self, backup: BackupRecord) -> None:
        self._records.append(backup)

    @returns_fired_deferred
    def last(self) -> BackupRecord | None:
        limit = datetime.fromtimestamp(self._seconds(), UTC) + timedelta(days=1)
        return max((one for one in self._records if one.moment < limit), key=lambda record: record.moment, default=None)
