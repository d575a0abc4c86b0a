"""The job that writes the journal."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.aio import Reactor
from sora.core.errors import Busy, SoraError
from sora.jobs.worker import QUIET_TIME, BackgroundWorker
from sora.recovery.database import pin_primary
from sora.recovery.journal.snapshots import shrink_notes
from sora.recovery.journal.writer import JournalWriter
from sora.recovery.states import Activity, find_state, is_allowed
from sora.storage.held_lease import hold_lease
from sora.storage.postgres.store import PostgresStore

log = Logger()

INTERVAL_MAX: Final = 5.0
"""Seconds between two segments. With the time to store one, the journal is at most ten seconds behind."""
ROUNDS_IN_PERIOD: Final = 4
"""A busy writer gives a sign of life in every fourth round."""
_BASE_AGE_MIN: Final = 3_600.0
_BASE_LEASE_SECONDS: Final = 20.0
_NOTES_SIZE_MAX: Final = 4_194_304
_STOP_TIME_MAX: Final = 3.0


class JournalKeeper(BackgroundWorker):
    """Stores a segment in each round that finds changes, and a base when one is due."""

    def __init__(
        self, store: PostgresStore, writer: JournalWriter, *, reactor: Reactor, interval: float, keep: float
    ) -> None:
        """A base is replaced after `keep` seconds at the latest."""
        # Operators' alerts know the job by the name of its predecessor.
        super().__init__("catalogue", clock=reactor, interval=min(interval, INTERVAL_MAX), backoff_max=INTERVAL_MAX)
        self.on_segment: Callable[[], None] = lambda: None
        """Called after a segment or a base was stored."""
        self._store = store
        self._reactor = reactor
        self._writer = writer
        self._keep = keep
        self._base: Deferred[None] | None = None
        """The work that runs beside the segments: a base, or else the shrinking of the notes."""
        self._base_failures = 0
        self._next_base_check = 0.0
        self._has_written = False
        self._close_at = 0.0
        """When an idle writer closes its connection. Opening one costs more than a small segment."""
        self._copy_name = ""

    async def step(self) -> bool:
        """Store what is due. The first round also finds out whether a migration needs a new timeline."""
        journal = self._store.journal
        record = await journal.read_record()
        if record.copy_name != self._copy_name:
            # The connection may lead to a former primary, which need not answer.
            self._writer.close()
            self._copy_name = record.copy_name
        if not is_allowed(find_state(record), Activity.WRITE_JOURNAL):
            return False
        if record.has_later_schema:
            # `WriterWatch` reports that.
            return False
        if self._has_written and record.position is not None and not await journal.has_notes():
            if self._clock.seconds() >= self._close_at:
                self._writer.close()
        else:
            if self._has_written and await journal.has_staged_bodies():
                # The uploader takes a short burst of mail meanwhile, so that its bodies are not stored twice.
                await aio.sleep(self._clock, max(self._interval - await journal.measure_lag(), 0.0))
            # Another node does the same work. The lag shows if none succeeds.
            with suppress(Busy):
                await self._writer.write_segment()
                self._has_written = True
                self._close_at = self._clock.seconds() + QUIET_TIME
                self.on_segment()
            record = await journal.read_record()
        is_urgent = not record.has_base and not self._base_failures
        if self._base is None and (is_urgent or self._clock.seconds() >= self._next_base_check):
            self._next_base_check = self._clock.seconds() + self._interval * 12 * 2 ** min(self._base_failures, 6)
            if await journal.is_base_due(age_min=_BASE_AGE_MIN, age_max=self._keep):
                self._base = aio.start(self._write_base())
                self._base.addBoth(self._finish_base)
            elif await journal.measure_notes() > _NOTES_SIZE_MAX:
                self._base = aio.start(self._shrink_notes())
                self._base.addBoth(self._finish_base)
        return False

    async def _shrink_notes(self) -> None:
        """Give back the pages that an outage has left empty, because each segment reads them all."""
        settings = await pin_primary(self._store.pool.settings, self._reactor)
        await aio.run_in_own_thread(self._reactor, shrink_notes, settings)

    async def _write_base(self) -> None:
        leases = self._store.leases
        async with hold_lease(leases, "journal base", seconds=_BASE_LEASE_SECONDS, clock=self._clock) as lease:
            if lease is not None and await self._store.journal.is_base_due(age_min=_BASE_AGE_MIN, age_max=self._keep):
                storing = await self._writer.begin_base()
                if storing is not None:
                    await storing
                    self._base_failures = 0
                    log.info("the journal has a new base", event="journal-base")
                    self.on_segment()

    def _finish_base(self, result: Failure | None) -> None:
        self._base = None
        if result is None or result.check(CancelledError, Busy):  # type: ignore[no-untyped-call]
            return
        self._base_failures += 1
        self._log_failure(result)

    def stopService(self) -> "Deferred[None]":
        """Store the last changes, so that a planned stop loses nothing even if the database does not return."""
        return aio.start(self._write_last_segment(super().stopService()))

    async def _write_last_segment(self, stopped: "Deferred[None]") -> None:
        async def write() -> None:
            journal = self._store.journal
            if is_allowed(find_state(await journal.read_record()), Activity.WRITE_JOURNAL) and await journal.has_notes(
                with_minor=True
            ):
                await self._writer.write_segment(is_last=True)
            if self._base is not None:
                await self._base

        await stopped
        try:
            await aio.timeout(
                aio.start(write()), _STOP_TIME_MAX, self._clock, lambda: Busy("the stop cannot wait longer")
            )
        except SoraError as error:
            log.warn("the journal lacks the last changes: {why}", event="catalogue-behind", why=error)
        finally:
            if self._base is not None:
                self._base.cancel()
            self._writer.close()
