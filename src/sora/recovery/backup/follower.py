"""The job that keeps the place of the backups a few seconds behind the server.

Each round compares the listings of the two journals from the last segment that the place can restore, and copies what
is missing. So it needs no memory of its own, any node can run it, and it heals whatever has happened meanwhile. Nothing
else waits for it: an absent or full place delays no mail.
"""

from collections.abc import Callable, Sequence
from typing import Final, TypeVar

import attrs
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.aio import Reactor
from sora.core.errors import Busy, SoraError, StorageFull, Temporary
from sora.jobs.worker import BackgroundWorker
from sora.recovery.backup.copying import ObjectCopier
from sora.recovery.backup.journal_copy import JournalCopy
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.fence import give_sign_of_life
from sora.recovery.journal.keeper import INTERVAL_MAX, ROUNDS_IN_PERIOD
from sora.recovery.journal.listing import JournalListing, list_bases, list_journal
from sora.recovery.journal.names import BaseName, JournalPosition, SegmentName
from sora.recovery.journal.replay import JournalDamaged
from sora.recovery.states import Activity, find_state, is_allowed
from sora.storage.disk.object_store import DirectoryMissing
from sora.storage.held_lease import hold_lease
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.maintenance.backups import FollowingTarget
from sora.storage.postgres.store import PostgresStore

log = Logger()
Name = TypeVar("Name", BaseName, SegmentName)

_SURVEY_INTERVAL: Final = 3_600.0
"""Seconds after which the journals are compared from the newest base of the place."""
_BASE_AGE_MIN: Final = 86_400.0
"""A place that can restore the present state gets at most one further base in so many seconds."""
_SEGMENTS_AT_ONCE: Final = 16
_LEASE_SECONDS: Final = 10.0
_STOP_TIME_MAX: Final = 5.0
_OTHER_SERVER: Final = (
    "another server has copied its journal there. Give that one a place of its own, and then run `sora-admin backup`"
)


@attrs.frozen(kw_only=True)
class FollowedPlace:
    """The place of the backups, and what a node needs to copy there."""

    name: str
    get_repository: Callable[[], BackupRepository]
    """Returns the same repository each time. Raises `ConfigurationInvalid` if a secret is missing."""
    source: ObjectStore
    """The server's object store without decoding."""
    sealing_keys: Sequence[bytes] = attrs.field(repr=False)
    node: str


def _explain_failure(error: SoraError) -> str:
    """Return a reason that does not speak of the server's own directory of bodies."""
    if isinstance(error, StorageFull):
        return "no space is left"
    if isinstance(error, DirectoryMissing):
        return "a directory is empty or absent: mount its disk"
    return str(error)


class BackupFollower(BackgroundWorker):
    """Copies each segment with its bodies, and a base when the place needs one."""

    def __init__(self, store: PostgresStore, place: FollowedPlace, *, reactor: Reactor, interval: float) -> None:
        super().__init__("backup", clock=reactor, interval=min(interval, INTERVAL_MAX), backoff_max=INTERVAL_MAX)
        self._store = store
        self._place = place
        self._reactor = reactor
        self._period = self._interval * ROUNDS_IN_PERIOD
        self._next_sign_of_life = 0.0
        self._next_survey = 0.0
        self._is_confirmed = False
        """Whether the place is known to have backups of this database."""
        self._base: Deferred[None] | None = None
        self._damaged_keys: set[str] = set()

    async def step(self) -> bool:
        """Run one round, and record how it has ended."""
        record = await self._store.journal.read_record()
        if not (is_allowed(find_state(record), Activity.WRITE_JOURNAL) and record.has_base):
            return False
        if (target := await self._store.backups.read_target(self._place.name)) is None:
            return False
        is_expected = self._is_confirmed or target.backed_up_at is not None
        if not is_expected and self._clock.seconds() < self._next_survey:
            return False
        try:
            await self._follow(target)
        except SoraError as error:
            # A backup that lacks a body is not recorded, so the place is tried now and then without a record.
            self._next_survey = 0.0 if is_expected else self._clock.seconds() + _SURVEY_INTERVAL
            self._is_confirmed = False
            problem = _explain_failure(error)
            if is_expected and await self._store.backups.record_round(
                self._place.name, self._place.node, problem=problem
            ):
                raise Temporary(f"nothing can be copied to {self._place.name}: {problem}") from None
        return False

    async def _follow(self, target: FollowingTarget) -> None:
        now, place = self._clock.seconds(), self._place
        is_survey = now >= self._next_survey or target.copied_position is None
        is_current = target.copied_position == target.position and not is_survey
        if is_current and now < self._next_sign_of_life:
            await self._store.backups.record_round(place.name, place.node, reached=target)
            return
        repository = await self._open_place()
        async with hold_lease(self._store.leases, "backup copy", seconds=_LEASE_SECONDS, clock=self._clock) as lease:
            if lease is None:
                return
            copy = await self._make_copy(repository)
            is_whole = is_current or await self._copy_journal(copy, repository.objects, target, is_survey=is_survey)
            if now >= self._next_sign_of_life:
                await give_sign_of_life(repository.objects, self._period)
                # Rounds are never quite on time.
                self._next_sign_of_life = now + self._period - self._interval / 2
            reached = target if is_whole else None
            await self._store.backups.record_round(place.name, place.node, reached=reached, lacking=copy.lacking_count)
        if is_survey:
            self._next_survey = now + _SURVEY_INTERVAL

    async def _open_place(self) -> BackupRepository:
        """Return the repository. Raises `BackupFailed` if its disk is not mounted, or it is another database's."""
        repository = self._place.get_repository()
        await repository.open()
        if not self._is_confirmed:
            backups = (await repository.list_backups()).backups
            if not backups or backups[-1].database not in ("", await self._store.journal.read_database_name()):
                raise BackupFailed("the last backup there is not of this database: run `sora-admin backup`")
            self._is_confirmed = True
        return repository

    async def _make_copy(self, repository: BackupRepository) -> JournalCopy:
        copier = ObjectCopier(await self._store.accounts.read_salt_key(), self._place.sealing_keys, self._reactor)
        return JournalCopy(self._place.source, repository, copier, self._store.checks, self._reactor)

    async def _copy_journal(
        self, copy: JournalCopy, copies: ObjectStore, target: FollowingTarget, *, is_survey: bool
    ) -> bool:
        """Copy the missing segments, and return whether the place can then restore the target."""
        source, wanted = self._place.source, JournalPosition.parse(target.position)
        if is_survey:
            bases = await list_bases(copies) or await list_bases(source)
            first = min(max(bases, default=wanted), wanted)
        else:
            first = JournalPosition.parse(target.copied_position or "")
        present, offered = [
            await list_journal(one, first=first.number, with_bases=is_survey) for one in (copies, source)
        ]
        if await self._avoid_other_journal(present, offered, target):
            return False
        missing = [
            one for key, one in sorted(offered.segments.items()) if key not in present.segments and key <= wanted
        ]
        for start in range(0, len(missing), _SEGMENTS_AT_ONCE):
            copied = await self._copy_entries(copy, missing[start : start + _SEGMENTS_AT_ONCE])
            present.segments.update((segment.position, segment) for segment in copied)
        if not is_survey:
            was_there = all(one.position != first for one in missing)
            if not (is_whole := was_there and any(one.position == first for one in present.iterate_back(wanted))):
                self.wake()
            return is_whole
        point, newest = present.find_point(wanted), offered.find_point(wanted)
        if newest is None or newest.base.position in present.bases:
            return point is not None
        if point is None:
            await self._copy_entries(copy, [newest.base])
            self.wake()
        elif self._base is None and newest.base.moment >= point.base.moment + _BASE_AGE_MIN:
            # A large base takes long, and the segments must not wait for one that only shortens a restore.
            self._base = aio.start(self._copy_further_base(attrs.evolve(copy), newest.base))
            self._base.addBoth(self._finish_base)
        return point is not None

    async def _avoid_other_journal(
        self, present: JournalListing, offered: JournalListing, target: FollowingTarget
    ) -> bool:
        """Return True if the place's newest segment is another database's, whose numbers this one must skip first.

        Raises `BackupFailed` if that database has run since this one was restored or backed up.
        """
        head, start = present.head, JournalPosition.parse(target.timeline)
        lowest = max(start, min(offered.segments, default=start))
        if head is None or head.position in offered.segments or head.position.number < lowest.number:
            return False
        if head.moment > max(target.began_at, target.backed_up_at or target.began_at).timestamp():
            raise BackupFailed(_OTHER_SERVER)
        await self._store.journal.skip_numbers(head.position.number)
        return True

    async def _copy_entries(self, copy: JournalCopy, names: list[Name]) -> list[Name]:
        """Copy those of some bases or segments that are not damaged, and return them."""
        while names := [one for one in names if one.key not in self._damaged_keys]:
            try:
                await copy.copy_entries([one.key for one in names])
                break
            except JournalDamaged as error:
                self._damaged_keys.add(error.key)
                log.error("the journal is damaged, and gets a new base: {why}", event="journal-damaged", why=error)
                await self._store.journal.forget_base()
        return names

    async def _copy_further_base(self, copy: JournalCopy, base: BaseName) -> None:
        async with hold_lease(self._store.leases, "backup base", seconds=_LEASE_SECONDS, clock=self._clock) as lease:
            if lease is not None:
                await self._copy_entries(copy, [base])

    def _finish_base(self, result: Failure | None) -> None:
        self._base = None
        if result is not None:
            self._log_failure(result)

    def stopService(self) -> "Deferred[None]":
        """Copy the last segment, and say that the server has stopped, so that a restore need not wait."""
        return aio.start(self._run_last_round(super().stopService()))

    async def _run_last_round(self, stopped: "Deferred[None]") -> None:
        async def finish() -> None:
            await self.step()
            if self._next_sign_of_life:
                await give_sign_of_life((await self._open_place()).objects, 0.0)

        await stopped
        try:
            await aio.timeout(aio.start(finish()), _STOP_TIME_MAX, self._clock, lambda: Busy("the stop cannot wait"))
        except SoraError as error:
            log.warn("the place of the backups may lack the last changes: {why}", event="backup-behind", why=error)
        finally:
            if self._base is not None:
                self._base.cancel()
