"""The two kinds of saved states, a backup and a point of the journal, and how either is loaded into a database."""

import math
from collections.abc import AsyncIterator, Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Self

import attrs

from sora import aio
from sora.aio import Reactor
from sora.recovery.backup.inventory import DumpFacts
from sora.recovery.backup.repository import Backup, BackupRepository
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.content import JournalBlock, JournalHeader
from sora.recovery.journal.listing import JournalListing, JournalPoint
from sora.recovery.journal.names import JournalPosition
from sora.recovery.journal.replay import JournalDamaged, JournalReader
from sora.recovery.journal.secret_keys import find_secret_key, list_operator_keys
from sora.recovery.restore.account_rows import AccountRows
from sora.recovery.restore.database_load import DumpLoader, LoadPurpose
from sora.recovery.restore.host import RestoreHost
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema.migrate import load_deltas
from sora.storage.seal import SealingKeyMissing

Show = Callable[[str, int], None]


class JournalIncomplete(BackupFailed):
    """The object store lacks an object that a point of the journal needs."""

    gap = ""
    """The object that is missing or damaged, without advice."""
    damaged_keys: Sequence[str] = ()


class JournalTooNew(BackupFailed):
    """A newer version of sora has written a point of the journal."""


@attrs.frozen
class ReadableBackup:
    """A backup whose dump was read and found whole."""

    repository: BackupRepository
    backup: Backup
    facts: DumpFacts

    @property
    def moment(self) -> datetime:
        """It has all changes that were acknowledged before."""
        return self.backup.moment

    @property
    def version(self) -> int:
        """The version of its schema."""
        return self.facts.version

    @property
    def cell(self) -> str:
        """The name of the cell that the database is; empty if it is none."""
        return self.facts.cell

    @property
    def database(self) -> str:
        """The random name of the database."""
        return self.facts.database

    async def iterate_steps(self, loader: DumpLoader) -> AsyncIterator[tuple[Callable[[], None], int]]:
        """Yield the blocking calls that load the rows, each with its octets."""
        async for chunk in self.repository.iterate_chunks(self.backup.dump):
            yield partial(loader.write_chunk, chunk), len(chunk)

    async def iterate_scans(self, rows: AccountRows) -> AsyncIterator[Callable[[], None]]:
        """Yield the blocking calls that find the rows of some accounts."""
        async for chunk in self.repository.iterate_chunks(self.backup.dump):
            yield partial(rows.scan_chunk, chunk)


@attrs.define
class JournalState:
    """A point of the journal. If one of its objects turns out to be damaged, it becomes another point."""

    _reader: JournalReader
    _listing: JournalListing
    _wanted: JournalPosition
    _until: float
    _accepts_earlier: Callable[[JournalPoint], bool]
    """Tells whether an earlier point may take its place."""
    _salt_keys: Sequence[bytes] = attrs.field(repr=False)
    _operator_keys: Sequence[bytes] = attrs.field(repr=False)
    point: JournalPoint = attrs.field(init=False)
    header: JournalHeader = attrs.field(init=False)
    _secret_key: bytes | None = attrs.field(init=False, repr=False)
    damages: list[str] = attrs.Factory(list)
    damaged_keys: list[str] = attrs.Factory(list)
    is_copy: bool = attrs.field(default=False, init=False)
    """Whether it is in the place of the backups, and not in the object store."""

    @classmethod
    async def open(
        cls,
        host: RestoreHost,
        objects: ObjectStore,
        listing: JournalListing,
        position: JournalPosition,
        *,
        salt_keys: Sequence[bytes],
        until: float = float("inf"),
        accepts_earlier: bool = False,
        is_useful: Callable[[JournalPoint], bool] = lambda _: True,
        gives_up_sealed: bool = False,
    ) -> Self:
        """Return the point at a position. Raises `BackupFailed`, `SealingKeyMissing` and `ObjectStoreUnavailable`.

        `salt_keys` are secrets of databases that may have written it. `accepts_earlier`: take the last whole point
        before it, instead of raising `JournalIncomplete`, if it `is_useful`.
        """
        reader, operator_keys = (
            JournalReader(objects, host.reactor, gives_up_sealed=gives_up_sealed),
            list_operator_keys(host.configuration),
        )
        # Damaged objects leave only this copy of the listing. The next timeline must still begin after them.
        listing = JournalListing(dict(listing.segments), dict(listing.bases))
        state = cls(
            reader,
            listing,
            position,
            until,
            is_useful if accepts_earlier else lambda _: False,
            salt_keys,
            operator_keys,
        )
        await state.choose_point()
        if host.configuration.storage.sealing.enabled and not (state.has_secrets or accepts_earlier):
            raise JournalIncomplete(
                "no sealing key opens the key that proves the journal genuine. Either sealing was off when it was"
                " written, or somebody else has written it"
            )
        return state

    @property
    def moment(self) -> datetime:
        """It has all changes that were acknowledged before."""
        return datetime.fromtimestamp(self.point.moment, UTC)

    @property
    def version(self) -> int:
        """The version of its schema."""
        return self.header.version

    @property
    def cell(self) -> str:
        """The name of the cell that the database is; empty if it is none."""
        return self.header.cell

    @property
    def database(self) -> str:
        """The random name of the database."""
        return self.header.database

    @property
    def has_secrets(self) -> bool:
        """Whether passwords and other secrets return."""
        return self._secret_key is not None

    def list_losses(self) -> list[str]:
        """Return a line if this is an earlier point than the wanted one."""
        if self.point.position == self._wanted:
            return []
        return [f"{self._describe_gap()}, so all changes after {format_moment(self.point.moment)} are lost"]

    async def choose_point(self, damage: JournalDamaged | None = None) -> None:
        """Find the point, without a damaged object. An older base leads to the same point as a damaged one."""
        while True:
            if damage is not None:
                self.damages.append(str(damage))
                self.damaged_keys.append(damage.key)
                self._listing.forget_object(damage.key)
            self.point = self._find_point()
            try:
                self.header, _ = await self._reader.read_entry(self.point.base.key)
                break
            except JournalDamaged as error:
                damage = error
            except SealingKeyMissing as error:
                raise SealingKeyMissing(f"{error}: the journal needs that key in `storage.sealing.keys`") from None
        if self.version > load_deltas()[-1].version:
            raise JournalTooNew("the journal was written by a newer version of sora, and only that one can read it")
        self._secret_key = await find_secret_key(
            self._reader.objects, self.header.secret_key, salt_keys=self._salt_keys, operator_keys=self._operator_keys
        )

    def _find_point(self) -> JournalPoint:
        if (point := self._listing.find_point(self._wanted, until=self._until)) is not None:
            return point
        earlier = self._listing.find_last_point(until=self._until, up_to=self._wanted)
        if earlier is not None and self._accepts_earlier(earlier):
            return earlier
        rest = (
            "no moment can be restored from it"
            if earlier is None
            else f"the last moment that can be restored is {format_moment(earlier.moment)}"
        )
        error = JournalIncomplete(f"{self._describe_gap()}; {rest}. If the object store is being copied, wait for that")
        error.gap, error.damaged_keys = self._describe_gap(), self.damaged_keys
        raise error

    def _describe_gap(self) -> str:
        if self.damages:
            return "; ".join(self.damages)
        *_, last = [None, *self._listing.iterate_back(self._wanted)]
        if last is not None and last.after is None:
            return f"the journal lacks a base of the timeline that began at {format_moment(last.moment)}"
        return f"the journal lacks the segment {self._wanted if last is None else last.after}"

    async def iterate_steps(self, loader: DumpLoader) -> AsyncIterator[tuple[Callable[[], None], int]]:
        """Yield the blocking calls that load the rows, each with its octets. Raises `JournalDamaged`."""
        yield partial(loader.begin_replay, self.header, self._secret_key), 0
        async for header, blocks in self._iterate_entries():
            yield partial(loader.write_blocks, header, blocks), sum(len(block.data) for block in blocks)
        yield partial(loader.finish_replay, self.point), 0

    async def iterate_scans(self, rows: AccountRows) -> AsyncIterator[Callable[[], None]]:
        """Yield the blocking calls that find the rows of some accounts. Raises `JournalDamaged`."""
        async for _, blocks in self._iterate_entries():
            yield partial(rows.scan_blocks, self.header.columns, blocks)

    async def verify_objects(self) -> None:
        """Read all objects of the point. Raises as `open`."""
        while True:
            try:
                async for _ in self._iterate_entries():
                    pass
                return
            except JournalDamaged as error:
                await self.choose_point(error)

    def _iterate_entries(self) -> AsyncIterator[tuple[JournalHeader, list[JournalBlock]]]:
        reader = attrs.evolve(self._reader, secret_key=self._secret_key)
        return reader.iterate_entries([self.point.base.key, *(one.key for one in self.point.segments)])


SavedState = ReadableBackup | JournalState


def format_moment(seconds: float) -> str:
    """Return the first whole second in UTC that is not before a moment, as `--at` takes it."""
    return f"{datetime.fromtimestamp(math.ceil(seconds), UTC):%Y-%m-%dT%H:%M:%S}"


async def _find_account_rows(source: SavedState, rows: AccountRows, reactor: Reactor) -> None:
    while True:
        rows.begin_scan()
        async for scan in source.iterate_scans(rows):
            await aio.run_in_thread(reactor, reactor.getThreadPool(), scan)
        if rows.is_complete:
            return


async def load_state(
    source: SavedState,
    database: DatabaseSettings,
    reactor: Reactor,
    show: Show,
    purpose: LoadPurpose,
    *,
    only: AccountRows | None = None,
    keeps_later_accounts: bool = True,
    must_be_empty: bool = False,
) -> list[str]:
    """Replace the tables of a database by those of a saved state. Raises `BackupFailed`; it is then unchanged.

    A dry run returns the warnings, which other runs keep in the database. For the options, see `DumpLoader`.
    """
    pool = reactor.getThreadPool()
    open_loader = partial(DumpLoader, database, only, keeps_later_accounts=keeps_later_accounts)
    while True:
        loader = await aio.run_in_thread(reactor, pool, open_loader)
        size = 0
        try:
            if only is not None:
                await _find_account_rows(source, only, reactor)
            await aio.run_in_thread(
                reactor, pool, partial(loader.create_tables, source.version, must_be_empty=must_be_empty)
            )
            async for step, octets in source.iterate_steps(loader):
                await aio.run_in_thread(reactor, pool, step)
                size += octets
                show("octets of the database", size)
            if purpose is LoadPurpose.DRY_RUN:
                return await aio.run_in_thread(reactor, pool, loader.preview_warnings)
            await aio.run_in_thread(reactor, pool, loader.commit, source.moment, purpose)
            return []
        except JournalDamaged as error:
            if not isinstance(source, JournalState):
                raise
            await source.choose_point(error)
        finally:
            loader.close()
