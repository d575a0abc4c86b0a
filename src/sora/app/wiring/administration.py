"""Opens the database and the object store that a `sora-admin` command works on.

A command uses the embedded PostgreSQL of the running server, or starts it for as long as the command runs. A state
directory in which no server has stored anything is refused, and nothing is created there.
"""

import math
from collections.abc import Awaitable, Callable, Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import attrs

from sora.app.processes.connection_budget import count_needed_connections, fit_into_database
from sora.app.wiring.state_directory import NothingKept
from sora.app.wiring.storage import (
    CellStores,
    Closers,
    check_and_migrate,
    close_all,
    find_or_start_database,
    make_reader_settings,
    make_text_reader,
    open_cell_stores,
    open_database,
    open_objects,
)
from sora.config.location import has_state
from sora.config.model import Configuration
from sora.config.storage import EmbeddedSection
from sora.core.errors import ConfigurationInvalid
from sora.core.ids import MailboxId
from sora.mail.body_reader import CachedBodyReader
from sora.mail.text_reader import TextReader
from sora.storage.interfaces.objects import PackStore
from sora.storage.interfaces.schema import SchemaStatus
from sora.storage.interfaces.texts import MappedTexts
from sora.storage.postgres.connection.server_checks import (
    ServerProperties,
    count_available_connections,
    examine_read_endpoint,
)
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.mail.replica import READ_TABLES
from sora.storage.postgres.schema.migrate import read_schema_status
from sora.storage.postgres.store import PostgresStore
from sora.storage.text_packs import TextSection, TextTable

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred

    from sora.aio import Reactor

T = TypeVar("T")


@attrs.define
class AdministrationStorage:
    """A server's open database and its object store, which is opened on first use."""

    store: PostgresStore
    _configuration: Configuration
    _reactor: "Reactor"
    _closers: Closers
    _settings: DatabaseSettings
    _examined: ServerProperties
    _objects: PackStore | None = None
    _bodies: CachedBodyReader | None = None
    _texts: TextReader | None = None
    cells: CellStores | None = None
    """As in `OpenStorage`."""

    def add_closer(self, close: Callable[[], Awaitable[Any]]) -> None:
        """Call a function before the storage is closed."""
        self._closers.append(close)

    @property
    def objects(self) -> PackStore:
        """Return the object store. Raises `ConfigurationInvalid` if secrets are missing or no server has used it."""
        if self._objects is None:
            configuration = self._configuration
            configuration.require_references("s3", "storage")
            if configuration.s3 is None and configuration.storage.objects is None:
                _require_state(configuration.embedded.state)
            self._objects = open_objects(configuration, self._reactor, self._closers, store=self.store)
        return self._objects

    @property
    def bodies(self) -> CachedBodyReader:
        """Return a reader for bodies in PostgreSQL and in the object store; raises as `objects` does."""
        if self._bodies is None:
            self._bodies = CachedBodyReader(self.store.bodies, self.objects, None, clock=self._reactor, memory_max=0)
        return self._bodies

    def map_texts(
        self,
        mailbox: MailboxId,
        uids: Sequence[int],
        sections: Collection[TextSection],
        *functions: Callable[[TextTable, int], T],
        deadline: float = math.inf,
        with_stored: bool = False,
    ) -> "Deferred[MappedTexts[T]]":
        """Do the same as `TextSource.map_texts`; the first call opens the object store."""
        if self._texts is None:
            self._texts = make_text_reader(self.store, self.objects, self.bodies, None, self._reactor, self._closers)
        return self._texts.map_texts(mailbox, uids, sections, *functions, deadline=deadline, with_stored=with_stored)

    @property
    def database(self) -> DatabaseSettings:
        """Return how to reach the database."""
        return self._settings

    async def try_abort(self, key: str) -> None:
        """Begin a multipart upload and abort it, if the object store has such uploads."""
        if self._configuration.s3 is not None:
            from sora.storage.s3.client import S3ObjectStore

            bucket = S3ObjectStore(self._configuration.s3, self._reactor)
            self._closers.append(bucket.close)
            await bucket.try_abort(key)

    async def list_remarks(self) -> list[str]:
        """Return advice about the database, and what a start of the server would find missing in it."""
        remarks = list(self._examined.remarks)
        workers = self._configuration.process.worker_count
        most = self._settings.max_connections
        room = await count_available_connections(
            count_needed_connections(workers, most), self._examined, self._settings, self._reactor
        )
        # Count the connections of this host's servers and our own as free: a start of the server would have them.
        room += self._examined.own_connections + (
            len(self.store.pool.connections) + 1 if self._examined.is_pooled else 0
        )
        try:
            remarks.append(fit_into_database(workers, most, room).remark or "")
        except ConfigurationInvalid as error:
            remarks.append(str(error).removeprefix("database: "))
        reading = make_reader_settings(self._configuration)
        if reading is not None:
            lacking = await examine_read_endpoint(reading, self._reactor, READ_TABLES)
            remarks.append(f"the read endpoint will not be used: {lacking}" if lacking is not None else "")
        return [text for text in remarks if text]

    async def close(self) -> None:
        """Close the database and the object store."""
        if self._bodies is not None:
            self._bodies.close()
        await close_all(self._closers)


async def open_for_administration(configuration: Configuration, reactor: "Reactor") -> AdministrationStorage:
    """Bring the schema of a configuration's database up to date, and return the open database.

    Raises `ConfigurationInvalid` (what to change) and `DatabaseUnavailable`.
    """
    configuration.require_references("database")
    if configuration.database is None:
        _require_state(configuration.embedded.state)
    closers: Closers = []
    try:
        settings = await find_or_start_database(configuration, reactor, closers, serving=False)
        # Commands of administrators have no time limit.
        settings = attrs.evolve(settings, silence_max=math.inf)
        examined = await check_and_migrate(configuration, settings, reactor)
        cells = None if configuration.cells is None else await open_cell_stores(configuration, reactor, closers)
        store = await open_database(configuration, settings, reactor, closers, cells=cells)
    except BaseException:
        await close_all(closers)
        raise
    storage = AdministrationStorage(store, configuration, reactor, closers, settings, examined, cells=cells)
    store.policy.texts.source = storage
    return storage


async def inspect_schema(configuration: Configuration, reactor: "Reactor", *, apply: bool) -> SchemaStatus:
    """Return the schema version of a configuration's database; with `apply`, bring the schema up to date first.

    Raises as `open_for_administration`.
    """
    configuration.require_references("database")
    if configuration.database is None:
        _require_state(configuration.embedded.state)
    closers: Closers = []
    try:
        settings = await find_or_start_database(configuration, reactor, closers, serving=False)
        if apply:
            await check_and_migrate(configuration, settings, reactor)
        return await read_schema_status(settings, reactor)
    finally:
        await close_all(closers)


def _require_state(state: Path) -> None:
    """Raise an error unless a server has stored something in a state directory."""
    try:
        held = has_state(state)
    except OSError as error:
        raise ConfigurationInvalid([f"state directory {state}: {error.strerror}"]) from None
    if not held:
        default_state = Path.cwd() / EmbeddedSection().state
        hint = (
            f"; there is a state directory in {default_state}"
            if default_state != state and has_state(default_state)
            else ""
        )
        raise NothingKept(
            [
                f"no server has stored anything in {state}: start the server once, or name its configuration "
                f"(--config) or its state directory (--state, or embedded.state in the configuration){hint}"
            ]
        )
