"""Makes a backup: dumps the database, and then copies the objects to which the dump refers.

The server deletes an object at the earliest `cleanup.generation` after the last reference to it. If the copying takes
longer and objects are gone, the database is dumped again; only what the next dump still needs is really missing.
"""

import io
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final, TypeVar

import attrs
from twisted.internet.defer import Deferred

from sora import aio
from sora.aio import Reactor
from sora.core.errors import StorageFull
from sora.recovery.backup.database_dump import DumpReader, read_facts, read_history
from sora.recovery.backup.expiry import expire_backups
from sora.recovery.backup.inventory import (
    COPIES_AT_ONCE,
    MISSING,
    ContentDamage,
    DumpInventory,
    ObjectCopier,
    read_inventory,
)
from sora.recovery.backup.repository import Backup, BackupFailed, BackupRepository, list_all_objects, read_chunk
from sora.storage.held_lease import hold_lease
from sora.storage.interfaces.leases import LeaseLost, LeaseStore
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.connection.settings import DatabaseSettings

T = TypeVar("T")

_ATTEMPTS: Final = 3
_LEASE_SECONDS: Final = 60.0


@attrs.frozen(kw_only=True)
class BackupSource:
    """The database, the objects and the files to back up."""

    database: DatabaseSettings
    objects: ObjectStore
    """The object store without decryption: objects are copied as they are stored."""
    sealing_keys: Sequence[bytes] = attrs.field(default=(), repr=False)
    files: bytes | None = attrs.field(default=None, repr=False)
    """The configuration and the keys of the host, encoded."""
    missing_files: tuple[str, ...] = ()
    """Why some of these could not be read."""


@attrs.define
class BackupOutcome:
    """A backup that was stored, and what is wrong with it or with the server."""

    backup: Backup
    lost: list[ContentDamage]
    """Bodies that the backup lacks."""
    only_in_backup: list[ContentDamage]
    """Bodies that are missing or damaged on the server, and that the backup has from an earlier run."""
    deleted: int = 0
    """The number of older backups that were deleted."""
    warnings: list[str] = attrs.Factory(list)


class BackupRun:
    """Makes one backup. `show` is called with the name of the step and the number of copied objects or octets."""

    def __init__(
        self,
        source: BackupSource,
        repository: BackupRepository,
        reactor: Reactor,
        show: Callable[[str, int], None],
        *,
        keep: float | None = None,
        verify_days: int = 1,
    ) -> None:
        """`keep` is in seconds; None keeps all backups. Each reused object is read on one of `verify_days` days."""
        self._source = source
        self._repository = repository
        self._reactor = reactor
        self._show = show
        self._keep = keep
        self._verify_days = verify_days
        self._verified: dict[str, int] = {}
        """The sizes of the objects that are right in the repository."""

    async def run(self) -> BackupOutcome:
        """Make the backup, and delete old ones if nothing is wrong. Raises `BackupFailed` and the stores' errors."""
        await self._check_database()
        deleted = 0
        try:
            outcome = await self._make_backup()
        except StorageFull:
            if self._keep is None:
                raise
            now = (await self._run(read_facts, self._source.database)).now
            deleted = (await expire_backups(self._repository, now, self._keep)).backups
            self._verified.clear()
            outcome = await self._make_backup()
        outcome.deleted = deleted
        if self._keep is not None and not (outcome.lost or outcome.only_in_backup or self._source.missing_files):
            expired = await expire_backups(self._repository, outcome.backup.moment, self._keep)
            outcome.deleted += expired.backups
            outcome.warnings += expired.warnings
        return outcome

    async def _check_database(self) -> None:
        """Raise `BackupFailed` if the latest backup in the place is of another database."""
        own = (await self._run(read_history, self._source.database)).database
        for backup in reversed((await self._repository.list_backups()).backups):
            try:
                database = backup.database or (await read_inventory(self._repository, backup)).database
            except BackupFailed:
                continue
            if database != own:
                raise BackupFailed(
                    f"this place has the backups of another database, the last one {backup.name}: if this server "
                    "replaces that one, run `sora-admin restore` first; otherwise choose another place"
                )
            return

    async def _make_backup(self) -> BackupOutcome:
        listing = await self._repository.list_backups()
        await self._repository.repair_descriptions(listing.backups)
        names = {backup.name for backup in listing.backups} | {backup.name for backup in listing.unreadable}
        known_missing_keys: set[str] = set()
        for _ in range(_ATTEMPTS):
            backup, inventory = await self._dump_database(names)
            losses, only_in_backup = await self._copy_objects(inventory, backup.moment.toordinal())
            missing_keys = {damage.content.key for damage in (*losses, *only_in_backup) if damage.kind == MISSING}
            if missing_keys <= known_missing_keys:
                break
            known_missing_keys |= missing_keys
        files = self._source.files
        backup = attrs.evolve(
            backup,
            object_list=await self._write_object_list(inventory),
            objects=len(inventory.objects),
            size=backup.size + sum(self._verified.get(key, 0) for key in inventory.objects),
            files=None if files is None else await self._repository.write_chunk(files),
            lost=len(losses),
            missing_files=self._source.missing_files,
        )
        copied = [key for key in inventory.objects if self._verified.get(key)]
        await self._check_present(backup, copied)
        await self._repository.add_backup(backup)
        warnings = [f"backup {one.name} cannot be used: {one.reason}" for one in listing.unreadable]
        warnings += [
            f"backup {one.name} is dated after this one: check the clock of the database's host"
            for one in listing.backups
            if one.moment > backup.moment
        ]
        return BackupOutcome(backup, losses, only_in_backup, warnings=warnings)

    async def _check_present(self, backup: Backup, objects: list[str]) -> None:
        if absent := await self._repository.count_absent(backup.chunks, objects):
            raise BackupFailed(
                f"{absent:,} files of this backup were deleted while it ran: does another host use the place?"
            )

    def _run(self, function: Callable[..., T], *arguments: Any) -> "Deferred[T]":
        return aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), function, *arguments)

    # ------------------------------------------------------------ the database

    async def _dump_database(self, used_names: set[str]) -> tuple[Backup, DumpInventory]:
        """Store a dump of the database; returns a backup without objects, and what the dump refers to."""
        while True:
            facts = await self._run(read_facts, self._source.database)
            backup = Backup(
                moment=facts.now, schema=facts.schema, needs_version=0, dump=(), object_list=(), objects=0, size=0
            )
            # Backups are named by their second, and none may replace another.
            if backup.name not in used_names:
                break
            await aio.sleep(self._reactor, 1 - facts.now.microsecond / 1e6)
        reader = await self._run(DumpReader, self._source.database)
        chunks, size = [], 0
        try:
            while chunk := await self._run(reader.read):
                chunks.append(await self._repository.write_chunk(chunk))
                size += len(chunk)
                self._show("octets of the database", size)
        finally:
            reader.stop()
        backup = attrs.evolve(backup, dump=tuple(chunks), size=size)
        try:
            # Reading the stored dump as a restore does shows that it is usable.
            inventory = await read_inventory(self._repository, backup, is_strict=True)
        except BackupFailed:
            await self._check_present(backup, [])
            raise
        return attrs.evolve(backup, needs_version=inventory.needs_version, database=inventory.database), inventory

    # ------------------------------------------------------------ objects

    async def _copy_objects(
        self, inventory: DumpInventory, day: int
    ) -> tuple[list[ContentDamage], list[ContentDamage]]:
        """Bring the objects of a dump into the repository; returns what it lacks, and what only the server lacks."""
        copier = ObjectCopier(inventory, self._source.sealing_keys, self._reactor)
        source, target = self._source.objects, self._repository.objects
        listed = {key: size async for key, size in list_all_objects(source) if key in inventory.objects}
        if self._verify_days > 1:
            async for key, size in list_all_objects(target):
                if listed.get(key) == size and (zlib.crc32(key.encode()) + day) % self._verify_days:
                    self._verified[key] = size
        losses: list[ContentDamage] = []
        only_in_backup: list[ContentDamage] = []

        async def copy(key: str) -> None:
            damages: list[ContentDamage] = []
            if key not in self._verified:
                copied = await copier.copy_object(key, source, target)
                damages = [damage for damage in copied.damages if damage.content.is_required]
                losses.extend(damages)
                if not damages:
                    self._verified[key] = len(copied.data or b"")
                self._show("objects", len(self._verified))
            if not damages and listed.get(key) != self._verified[key]:
                on_server = await copier.read_object(source, key)
                only_in_backup.extend(damage for damage in on_server.damages if damage.content.is_required)

        await aio.run_for_each(list(inventory.objects), copy, concurrency=COPIES_AT_ONCE)
        return losses, only_in_backup

    async def _write_object_list(self, inventory: DumpInventory) -> tuple[str, ...]:
        lines = io.BytesIO("".join(f"{key}\n" for key in sorted(inventory.objects)).encode())
        return tuple(
            [await self._repository.write_chunk(chunk) for chunk in iter(lambda: read_chunk(lines.readline), b"")]
        )


@asynccontextmanager
async def run_alone(
    leases: LeaseStore, clock: Reactor, job: str = "backup"
) -> AsyncIterator[Callable[[], Awaitable[None]]]:
    """Hold this database's lease for a job while the context lasts. Raises `BackupFailed` if it is taken.

    Yields a function that extends the lease, and raises `BackupFailed` if another run has had it meanwhile.
    """
    holder = f"sora-admin {job}"
    async with hold_lease(leases, job, holder=holder, seconds=_LEASE_SECONDS, clock=clock, resumes=True) as lease:
        if lease is None:
            raise BackupFailed(f"another {job} of this database is running, or was ended by force in the last minute")

        async def confirm() -> None:
            try:
                await lease.confirm()
            except LeaseLost:
                raise BackupFailed(f"another {job} began while this one was held up: run it again") from None

        yield confirm
