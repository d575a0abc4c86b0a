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
from sora.recovery.restore.database_load import LoadPurpose
from sora.recovery.restore.saved_states import SavedState, Show, load_state
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.store import PostgresStore

_FORGET_DEPARTURES: Final = "DELETE FROM move_marks WHERE state IN ('paused', 'left')"


class NoTemporaryServer(BackupFailed):
    """This host cannot start a PostgreSQL server."""


@asynccontextmanager
async def open_scratch_store(
    source: SavedState | None, section: EmbeddedSection, reactor: Reactor, show: Show, *, with_moved: bool = False
) -> AsyncIterator[tuple[PostgresStore, DatabaseSettings]]:
    """Yield a temporary database with a saved state, or an empty one. The server is removed at the end of the context.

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
        try:
            connection = await server.start()
        except ConfigurationInvalid as error:
            raise NoTemporaryServer(f"a temporary PostgreSQL server is needed, and does not start: {error}") from None
        settings = DatabaseSettings(
            socket_dir=connection["socket_dir"], user=connection["user"], name=connection["dbname"]
        )
        if source is not None:
            await load_state(source, settings, reactor, show, LoadPurpose.READING)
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
