"""Loads a saved state into a temporary PostgreSQL server, from which it can be read."""

import shutil
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from sora.aio import Reactor
from sora.config.storage import EmbeddedSection
from sora.core.errors import ConfigurationInvalid
from sora.embedded import home as homes
from sora.embedded.postgres import EmbeddedPostgres
from sora.recovery.errors import BackupFailed
from sora.recovery.restore.account_rows import AccountRows
from sora.recovery.restore.database_load import LoadPurpose
from sora.recovery.restore.saved_states import SavedState, Show, load_state
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.store import PostgresStore

_FORGET_DEPARTURES: Final = "DELETE FROM move_marks WHERE state IN ('paused', 'left')"


class NoTemporaryServer(BackupFailed):
    """This host cannot start a PostgreSQL server."""


@asynccontextmanager
async def run_scratch_server(section: EmbeddedSection, reactor: Reactor) -> AsyncIterator[DatabaseSettings]:
    """Yield the empty database of a server that is removed at the end of the context. Raises `NoTemporaryServer`."""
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
        try:
            connection = await server.start()
        except ConfigurationInvalid as error:
            raise NoTemporaryServer(f"a temporary PostgreSQL server is needed, and does not start: {error}") from None
        yield DatabaseSettings(socket_dir=connection["socket_dir"], user=connection["user"], name=connection["dbname"])
    finally:
        await server.stop()
        home = homes.find_home(directory)
        for path in (home, directory):
            if path is not None:
                shutil.rmtree(path, ignore_errors=True)


@asynccontextmanager
async def open_scratch_store(
    source: SavedState | None,
    section: EmbeddedSection,
    reactor: Reactor,
    show: Show,
    *,
    only: AccountRows | None = None,
) -> AsyncIterator[tuple[PostgresStore, DatabaseSettings]]:
    """Yield a temporary database with a saved state, or one with empty tables.

    `only`: it has only the mail of these accounts, and serves them even if they had left for another cell.
    """
    async with run_scratch_server(section, reactor) as settings:
        if source is not None:
            await load_state(source, settings, reactor, show, LoadPurpose.READING, only=only)
        await migrate_database(settings, reactor)
        store = PostgresStore(settings, reactor)
        try:
            await store.start()
            if only is not None:
                await store.database.change(_FORGET_DEPARTURES, mailboxes=())
            yield store, settings
        finally:
            await store.stop()
