"""The two jobs of the journal. `JournalKeeper` writes it; `WriterWatch` runs on every node, and guards the fence."""

import secrets
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.aio import Reactor
from sora.core.errors import Busy, Corrupt, ObjectStoreUnavailable, SoraError
from sora.core.events import EVERYONE_FEED_ID
from sora.jobs.worker import BackgroundWorker
from sora.observe import metrics
from sora.recovery.journal import fence as fences
from sora.recovery.journal.fence import JournalFence
from sora.recovery.journal.listing import expire_journal, list_journal
from sora.recovery.journal.names import JournalPosition
from sora.recovery.journal.writer import JournalWriter
from sora.recovery.states import LAG_MAX, Activity, DatabaseState, explain_state, find_state, is_allowed
from sora.storage.held_lease import hold_lease
from sora.storage.interfaces.journal import JournalRecord
from sora.storage.postgres.maintenance.journal import UnmergedState
from sora.storage.postgres.store import PostgresStore

log = Logger()

INTERVAL_MAX: Final = 5.0
"""Seconds between two segments. With the time to store one, the journal is at most ten seconds behind."""
KEEP_MIN: Final = 86_400.0
"""Seconds for which points stay at least, however short `cleanup.grace_period` is."""
_ROUNDS_IN_PERIOD: Final = 4
"""An idle writer gives a sign of life in every fourth round."""
_BASE_AGE_MIN: Final = 3_600.0
_BASE_LEASE_SECONDS: Final = 20.0
_CLEANUP_INTERVAL: Final = 3_600.0
_NOTES_MAX: Final = 1_000_000
"""About 100 MB. More are replaced by a new base, so that an outage of the object store cannot fill the database."""
_STOP_TIME_MAX: Final = 3.0
_BARRIER_LOOKS: Final = 30
_LOST_SEGMENTS_MAX: Final = 100


class JournalKeeper(BackgroundWorker):
    """Stores a segment in each round that finds changes, and a base when one is due."""

    def __init__(
        self, store: PostgresStore, writer: JournalWriter, *, reactor: Reactor, interval: float, keep: float
    ) -> None:
        """A base is replaced after `keep` seconds at the latest."""
        # Operators' alerts know the job by the name of its predecessor.
        super().__init__("catalogue", clock=reactor, interval=min(interval, INTERVAL_MAX), backoff_max=INTERVAL_MAX)
        self._store = store
        self._writer = writer
        self._keep = keep
        self._base: Deferred[None] | None = None
        self._base_failures = 0
        self._next_base_check = 0.0
        self._has_written = False

    async def step(self) -> bool:
        """Store what is due. The first round also finds out whether a migration needs a new timeline."""
        journal = self._store.journal
        record = await journal.read_record()
        if not is_allowed(find_state(record), Activity.WRITE_JOURNAL):
            return False
        if self._has_written and record.position is not None and not await journal.has_notes():
            self._writer.close()
        else:
            if self._has_written and await journal.has_staged_bodies():
                # The uploader takes a short burst of mail meanwhile, so that its bodies are not stored twice.
                await aio.sleep(self._clock, max(self._interval - await journal.measure_lag(), 0.0))
            # Another node does the same work. The lag shows if none succeeds.
            with suppress(Busy):
                await self._writer.write_segment()
                self._has_written = True
            record = await journal.read_record()
        is_urgent = not record.has_base and not self._base_failures
        if self._base is None and (is_urgent or self._clock.seconds() >= self._next_base_check):
            self._next_base_check = self._clock.seconds() + self._interval * 12 * 2 ** min(self._base_failures, 6)
            if await journal.is_base_due(age_min=_BASE_AGE_MIN, age_max=self._keep):
                self._base = aio.start(self._write_base())
                self._base.addBoth(self._finish_base)
        return False

    async def _write_base(self) -> None:
        leases = self._store.leases
        async with hold_lease(leases, "journal base", seconds=_BASE_LEASE_SECONDS, clock=self._clock) as lease:
            if lease is not None and await self._store.journal.is_base_due(age_min=_BASE_AGE_MIN, age_max=self._keep):
                storing = await self._writer.begin_base()
                if storing is not None:
                    await storing
                    self._base_failures = 0
                    log.info("the journal has a new base", event="journal-base")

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
            if (
                is_allowed(find_state(await journal.read_record()), Activity.WRITE_JOURNAL)
                and await journal.has_notes()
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


class WriterWatch(BackgroundWorker):
    """Compares the database with the journal, gives the writer's sign of life, and deletes what has expired."""

    def __init__(
        self,
        fence: JournalFence,
        keeper: JournalKeeper | None,
        *,
        reactor: Reactor,
        interval: float,
        keep: float,
        remove_labels: Callable[[], Awaitable[None]],
    ) -> None:
        """`keeper` is None on a node that does not write the journal. Points stay for `keep` seconds.

        `remove_labels` deletes the labels that earlier releases have written beside a directory of objects.
        """
        super().__init__("writer_watch", clock=reactor, interval=min(interval, INTERVAL_MAX), backoff_max=INTERVAL_MAX)
        self._fence = fence
        self._journal = fence.store.journal
        self._objects = fence.objects
        self._keeper = keeper
        self._remove_labels = remove_labels
        self._reactor = reactor
        self._keep = keep
        self._period = self._interval * _ROUNDS_IN_PERIOD
        self._next_cleanup = reactor.seconds() + self._period
        self._reported_text: str | None = None
        self._writer_copy: str | None = None
        """The copy of the database that this process has last known as the writer."""
        self._examined_position: str | None = None
        """The position from which the database was found unable to go on by itself."""

    def subscribe_to_feed(self) -> Callable[[], None]:
        """Hear of a new connection to the database, which may lead to another copy of it."""
        return self._fence.store.feed.subscribe(EVERYONE_FEED_ID, lambda _: self.wake())

    async def step(self) -> bool:
        """Run one round. The writer asks the object store only when its sign of life is due."""
        record = await self._journal.read_record()
        await self._watch_lag(record)
        is_writer = is_allowed(find_state(record), Activity.WRITE_JOURNAL)
        self._writer_copy = record.copy_name if is_writer else self._writer_copy
        # Rounds are never quite on time.
        early = self._period - self._interval / 2
        if is_writer and not await self._journal.claim_sign_of_life(early, writes_journal=self._keeper is not None):
            return False
        record = await self._fence.check()
        self._report_state(record)
        if record.hold is not None and not record.is_unfinished:
            return await self._continue_after_fail_over(record)
        if is_allowed(find_state(record), Activity.WRITE_JOURNAL):
            try:
                await fences.give_sign_of_life(self._objects, self._period)
                await self._clean_up(record)
            except ObjectStoreUnavailable:
                if self._fence.needs_journal:
                    # Only a job whose rounds fail one after the other counts as stuck.
                    await self._journal.request_sign_of_life()
                    raise
        return False

    async def _watch_lag(self, record: JournalRecord) -> None:
        is_written = (self._keeper is not None or record.is_attended) and not record.is_rehearsal
        lag = await self._journal.measure_lag()
        metrics.JOURNAL_LAG.set(lag if is_written else 0)
        metrics.WAITING_FOR_OPERATOR.set(find_state(record) is DatabaseState.WAITING)
        # The notes of a database that waits show which mail only it has.
        if lag <= LAG_MAX or find_state(record) is DatabaseState.WAITING:
            return
        if await self._journal.discard_notes(above=_NOTES_MAX if is_written else 0) and is_written:
            log.warn("too many changes wait for the journal, which will begin again with a base", event="uncatalogued")

    def _report_state(self, record: JournalRecord) -> None:
        state, text = find_state(record), explain_state(record)
        if text != self._reported_text and state is DatabaseState.WAITING:
            log.error("the database waits for the operator: {why}", event="database-set-back", why=text)
        if text != self._reported_text and state is DatabaseState.REHEARSAL:
            log.warn(
                "this server is a rehearsal, and the mail that it takes is not kept", event="database-is-rehearsal"
            )
        self._reported_text = text

    async def _continue_after_fail_over(self, record: JournalRecord) -> bool:
        """Take the journal over if the database lacks only a few segments with mail, and no other one is in use.

        An asynchronous standby can lack the last segment of its primary. Mail should not stop for that.
        """
        lost = await self._list_lost_segments(record)
        # If the writer was exchanged under this very process, the signs of life are its own.
        has_failed_over = self._writer_copy not in (None, record.copy_name)
        if not lost:
            return False
        if not has_failed_over and await self._has_rival():
            self._examined_position = record.position
            return False
        async with hold_lease(self._fence.store.leases, "restore", seconds=self._period, clock=self._clock) as lease:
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
        from sora.recovery.journal.replay import JournalReader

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

    async def _clean_up(self, record: JournalRecord) -> None:
        """Delete expired points and, once the journal can replace it, the catalogue of the release before."""
        is_abandoned = self._keeper is None and not record.is_attended
        if self._clock.seconds() < self._next_cleanup or not (record.has_base or is_abandoned):
            return
        from sora.recovery.catalogue.remains import list_catalogue_names, remove_catalogues

        self._next_cleanup = self._clock.seconds() + _CLEANUP_INTERVAL
        sources = await self._journal.list_unmerged_sources()
        kept = [JournalPosition.parse(source) for source in sources if source[0].isdigit()]
        listing = await list_journal(self._objects)
        if not is_abandoned and listing.find_point(JournalPosition.parse(record.position or "")) is None:
            log.error("the journal has lost a base or a segment, and gets a new base", event="journal-broken")
            await self._journal.forget_base()
            return
        before = time.time() - self._keep
        await expire_journal(self._objects, listing, before=before, kept=kept, is_abandoned=is_abandoned)
        # A database without mail may be waiting for `import-s3`.
        if len(kept) == len(sources) and not is_abandoned and await self._journal.has_had_mail():
            own, names = await self._journal.read_database_name(), await list_catalogue_names(self._objects)
            await remove_catalogues(self._objects, [name for name in names if name == own])
            if set(names) <= {own}:
                await self._remove_labels()

    async def permit_deletion(self) -> bool:
        """Return True once a segment has all changes so far, and if the database may then delete objects."""
        record = await self._journal.read_record()
        if find_state(record) is DatabaseState.REHEARSAL:
            # Its object store deletes only what the rehearsal has stored itself.
            return True
        if not is_allowed(find_state(record), Activity.DELETE_OBJECTS):
            return False
        if (self._keeper is not None or record.is_attended) and not await self._wait_for_segment():
            return False
        return is_allowed(find_state(await self._fence.check()), Activity.DELETE_OBJECTS)

    async def _wait_for_segment(self) -> bool:
        barrier = f"barrier {secrets.token_hex(8)}"
        await self._journal.add_barrier(barrier)
        for look in range(_BARRIER_LOOKS):
            if not await self._journal.has_barrier(barrier) and (await self._journal.read_record()).has_base:
                return True
            if self._keeper is not None:
                self._keeper.wake()
            await aio.sleep(self._clock, min(0.05 * 2**look, 1.0))
        return False

    def stopService(self) -> "Deferred[None]":
        """Say that the writer has stopped, so that a restore need not wait. Any other node contradicts that at once."""
        return aio.start(self._give_last_sign(super().stopService()))

    async def _give_last_sign(self, stopped: "Deferred[None]") -> None:
        async def give() -> None:
            if is_allowed(find_state(await self._fence.check()), Activity.WRITE_JOURNAL):
                await fences.give_sign_of_life(self._objects, 0.0)
                await self._journal.request_sign_of_life()

        await stopped
        with suppress(SoraError):
            await aio.timeout(aio.start(give()), 1.0, self._clock, lambda: Busy("the stop cannot wait longer"))
