"""Loads a backup into a database, and into a temporary PostgreSQL server from which it can be read."""

import shutil
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import attrs

from sora import aio
from sora.aio import Reactor
from sora.config.storage import EmbeddedSection
from sora.embedded import home as homes
from sora.embedded.postgres import EmbeddedPostgres
from sora.recovery.backup.inventory import DumpInventory
from sora.recovery.backup.repository import Backup, BackupRepository
from sora.recovery.restore.database_load import DumpLoader
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.store import PostgresStore

Show = Callable[[str, int], None]
_FORGET_DEPARTURES: Final = "DELETE FROM move_marks WHERE state IN ('paused', 'left')"


@attrs.frozen
class ReadableBackup:
    """A backup whose dump was read and found whole."""

    repository: BackupRepository
    backup: Backup
    inventory: DumpInventory


async def load_backup(
    source: ReadableBackup, database: DatabaseSettings, reactor: Reactor, show: Show, *, keeps_numbers: bool = False
) -> None:
    """Replace the tables of a database by those of a backup. `finish_restore` returns the warnings.

    `keeps_numbers`: no client has seen later UIDs and modseqs of this copy, so none have to be skipped. Raises
    `BackupFailed`; the database is then unchanged.
    """
    pool = reactor.getThreadPool()
    loader = await aio.run_in_thread(reactor, pool, DumpLoader, database)
    size = 0
    try:
        await aio.run_in_thread(reactor, pool, loader.create_tables, source.inventory.version)
        for name in source.backup.dump:
            chunk = await source.repository.read_chunk(name)
            await aio.run_in_thread(reactor, pool, loader.write_chunk, chunk)
            size += len(chunk)
            show("octets of the database", size)
        await aio.run_in_thread(reactor, pool, loader.commit, source.backup.moment, keeps_numbers=keeps_numbers)
    finally:
        loader.close()


@asynccontextmanager
async def open_scratch_store(
    source: ReadableBackup, section: EmbeddedSection, reactor: Reactor, show: Show, *, with_moved: bool = False
) -> AsyncIterator[tuple[MailStore, DatabaseSettings]]:
    """Yield a temporary database with the content of a backup. The server is removed at the end of the context.

    `with_moved`: it also serves the accounts that had left for another cell, as they were then.
    """
    directory = Path(tempfile.mkdtemp(prefix="sora-restore-"))
    # The server may run as another user, who must be able to pass this directory. Its data is in a private directory
    # below.
    directory.chmod(0o755)
    server = EmbeddedPostgres(
        directory,
        reactor=reactor,
        binaries=section.binaries,
        prefer_system=section.prefer_system,
        account=section.account,
    )
    try:
        connection = await server.start()
        settings = DatabaseSettings(
            socket_dir=connection["socket_dir"], user=connection["user"], name=connection["dbname"]
        )
        await load_backup(source, settings, reactor, show, keeps_numbers=True)
        await migrate_database(settings, reactor)
        store = PostgresStore(settings, reactor)
        try:
            await store.start()
            if with_moved:
                await store.database.change(_FORGET_DEPARTURES, mailboxes=())
            yield store, settings
        finally:
            await store.stop()
    finally:
        await server.stop()
        home = homes.find_home(directory)
        for path in (home, directory):
            if path is not None:
                shutil.rmtree(path, ignore_errors=True)
