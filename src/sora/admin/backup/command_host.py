"""Lends a restore the stores of a configuration, the processes that parse mail, and the terminal."""

import math
import os
import pwd
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import attrs
from twisted.internet.defer import Deferred, maybeDeferred

from sora.admin.backup.backup_location import check_mail_directory
from sora.admin.migration.bulk_command import RunProgress
from sora.admin.terminal import print_note
from sora.aio import Reactor
from sora.app.wiring.backups import open_followed_place
from sora.app.wiring.closers import Closers, close_all
from sora.app.wiring.database import check_and_migrate, find_or_start_database
from sora.app.wiring.objects import mark_state, open_stored_objects, read_bodies_in
from sora.app.wiring.storage import CellStores, OpenStorage, open_database
from sora.config.host_resources import count_usable_processors
from sora.config.location import has_state
from sora.config.model import Configuration
from sora.config.storage import EmbeddedSection
from sora.core.ids import PermanentId
from sora.core.system.file_status import is_present
from sora.embedded.lock import StateInUse
from sora.host.setup.unit import ACCOUNT
from sora.mail.account_report import AccountReport
from sora.mail.storing.described_body import DescribedBody
from sora.migration.bulk_run import THREAD_COUNT, make_bulk_appender
from sora.migration.mail_files.reading import examine_all
from sora.migration.reading_processes import ReadingProcesses
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.errors import BackupFailed
from sora.recovery.import_report import RebuildSite
from sora.storage.disk.file_threads import FileThreads
from sora.storage.disk.root_access import open_folder_safely
from sora.storage.interfaces.objects import ObjectStore, PackStore
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.store import PostgresStore

_PARSED_IN_THREADS_MAX = 200
"""Messages after which starting processes pays."""


def make_state_directory(section: EmbeddedSection) -> None:
    """Create the state directory for the server's account if root runs the command. Files in it get the same owner.

    The directory gets the owner of the one above it. If that is root, it gets the account that is configured for
    PostgreSQL, or the one that quickstart creates for the server. Raises `BackupFailed`, also for a link of
    another account.
    """
    state = section.state
    if os.geteuid() != 0 or has_state(state):
        return
    if is_present(state) and state.stat().st_uid != 0:
        return
    try:
        with open_folder_safely(state, create=True) as folder:
            above = state.parent.stat()
            uid, gid = above.st_uid, above.st_gid
            if uid == 0:
                with suppress(KeyError):
                    account = pwd.getpwnam(section.account or ACCOUNT)
                    uid, gid = account.pw_uid, account.pw_gid
            os.chown(".", uid, gid, dir_fd=folder)
    except OSError as error:
        raise BackupFailed(f"the state directory cannot be made: {error.filename}: {error.strerror}") from None


class CommandHost:
    """Implements `recovery.restore.host.RestoreHost`. What it opens stays open until the `closers` are called."""

    def __init__(
        self,
        configuration: Configuration,
        reactor: Reactor,
        closers: Closers,
        show: Callable[[str, int], None],
        *,
        jobs: int = 4,
        progress: bool | None = None,
        on_report: Callable[[AccountReport], None] = lambda _: None,
        clear_line: Callable[[], None] = lambda: None,
    ) -> None:
        """`jobs` is the number of accounts at the same time; for `progress` see `RunProgress`.

        `clear_line` removes what `show` has printed.
        """
        self.configuration = configuration
        self.reactor = reactor
        self.cells: CellStores | None = None
        """The other cells, once the command has opened its database as one of them."""
        self._closers = closers
        self._show = show
        self._clear_line = clear_line
        self._jobs = jobs
        self._on_report = on_report
        self._progress = RunProgress(reactor, shown=progress)
        self._threads = FileThreads(reactor, THREAD_COUNT, "restore")
        self._processes = ReadingProcesses(reactor, count_usable_processors())
        self._parsed_count = 0
        self._buckets: dict[bool, ObjectStore] = {}
        """The open bucket, by whether it is that of a rehearsal. All steps share it, and so wait together."""
        closers += [partial(maybeDeferred, self._threads.stop), partial(maybeDeferred, self._processes.stop)]

    def show(self, step: str, done: int) -> None:
        self._show(step, done)

    def tell(self, text: str) -> None:
        self._clear_line()
        print_note(text)

    def check_mail_directory(self, *, had_objects: bool) -> list[str]:
        return check_mail_directory(self.configuration, had_objects=had_objects)

    async def start_database(self) -> DatabaseSettings:
        configuration = self.configuration
        configuration.require_references("database")
        if configuration.database is None or configuration.s3 is None:
            make_state_directory(configuration.embedded)
        try:
            settings = await find_or_start_database(configuration, self.reactor, self._closers, serving=True)
        except StateInUse as error:
            raise StateInUse([f"{error}: stop the server first, with `systemctl stop sora`"]) from None
        mark_state(configuration)
        return settings

    def open_stored_objects(self, *, is_rehearsal: bool = False) -> ObjectStore:
        self.configuration.require_references("s3", "storage")
        if is_rehearsal:
            make_state_directory(self.configuration.embedded)
        stored = self._buckets.get(is_rehearsal) or open_stored_objects(
            self.configuration, self.reactor, self._closers, is_rehearsal=is_rehearsal, on_outage=self.tell
        )
        if self.configuration.s3 is not None:
            self._buckets[is_rehearsal] = stored
        return stored

    def open_followed_place(self) -> BackupRepository | None:
        place = self.configuration.followed_place
        return None if place is None else open_followed_place(self.configuration, place, self.reactor, self._closers)

    def make_storage_site(self, storage: OpenStorage) -> RebuildSite:
        """Return the site of the configured storage, whose bucket waits through outages."""
        if self.configuration.s3 is None:
            return self.make_site(storage.store, storage.objects)
        stored = self.open_stored_objects(is_rehearsal=bool(storage.store.journal.is_rehearsal))
        return self.make_site(storage.store, self.read_bodies_in(stored))

    def read_bodies_in(self, stored: ObjectStore) -> PackStore:
        return read_bodies_in(stored, self.configuration, self.reactor)

    @asynccontextmanager
    async def open_store(self, database: DatabaseSettings) -> AsyncIterator[PostgresStore]:
        closers: Closers = []
        settings = attrs.evolve(database, silence_max=math.inf)
        # Accounts come from the saved state, so the user directory must create none.
        configuration = attrs.evolve(self.configuration, directory=None)
        try:
            await check_and_migrate(configuration, settings, self.reactor)
            store, _ = await open_database(configuration, settings, self.reactor, closers)
            yield store
        finally:
            await close_all(closers)

    def make_site(self, store: PostgresStore, objects: PackStore) -> RebuildSite:
        return RebuildSite(
            store=store,
            objects=objects,
            appender=make_bulk_appender(self.configuration, store, objects, self._threads),
            reactor=self.reactor,
            describe=self._describe_messages,
            jobs=self._jobs,
            progress=self._progress,
            on_report=self._on_report,
            show=self._show,
        )

    def _describe_messages(self, messages: Sequence[bytes]) -> Deferred[list[DescribedBody]]:
        self._parsed_count += len(messages)
        return (self._threads if self._parsed_count <= _PARSED_IN_THREADS_MAX else self._processes).run(
            examine_all, messages
        )

    async def find_other_cell(self, store: PostgresStore, account: PermanentId) -> RebuildSite | None:
        if self.cells is None or store.cell is None:
            return None
        location = (await self.cells.router.directory.locate_accounts([account])).get(account)
        if location is None or location.cell == store.cell.name or location.is_lost:
            return None
        other = await self.cells.open_cell(location.cell)
        other.on_outage = self.tell
        return self.make_site(other.store, other.objects)
