"""The base of tests that make and restore backups."""

import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import attrs
from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora.config.load import parse_configuration
from sora.config.model import Configuration
from sora.recovery.backup.create import BackupRun, BackupSource
from sora.recovery.backup.repository import Backup, BackupRepository
from sora.recovery.restore import temporary_database
from sora.recovery.restore.from_backup import BackupCheckResult, BackupRestoreResult, RestoreRun
from sora.recovery.restore.plan import RestoreWishes
from sora.recovery.restore.state_choice import ChosenBackup, choose_backup
from sora.recovery.restore.whole_database import DatabaseRestore
from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.interfaces.model import FetchWant, NewMailbox
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests, server
from tests.integration.recovery.installation import ScratchDatabase, run_in_host

ANN = "ann@example.org"
KEY = "07" * 32
CONFIGURATION = """
[database]
hosts = ["{hosts}"]
user = "sora"
name = "{name}"
allow_unsafe = true
[storage]
objects = "{objects}"
"""
END_CONNECTIONS = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = %s"


def make_directory(case: Any) -> Path:
    """Return a directory that PostgreSQL can enter and that is removed after the test."""
    directory = Path(tempfile.mkdtemp(prefix="sora-test-backup-"))
    directory.chmod(0o755)
    case.addCleanup(shutil.rmtree, directory)
    return directory


class BackupCase(DatabaseTests):
    """An external PostgreSQL, a directory of objects, and an encrypted directory of backups."""

    timeout = 300
    sealing_keys: Sequence[bytes] = ()

    async def _set_up(self) -> None:
        await super()._set_up()
        self.directory = make_directory(self)
        self.objects = self.open_directory("live")
        self.account = await self.store.accounts.create(ANN, "hash", [NewMailbox("INBOX")])
        self.inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id

    def open_directory(self, name: str) -> DirectoryObjectStore:
        objects = DirectoryObjectStore(self.directory / name, reactor=reactor)
        self.addCleanup(objects.close)
        return objects

    async def open_repository(self) -> BackupRepository:
        repository = BackupRepository(self.open_directory("backup"), reactor, key=bytes.fromhex(KEY))
        await repository.open(create=True)
        return repository

    def make_run(self, repository: BackupRepository, **options: Any) -> BackupRun:
        source = BackupSource(database=self.settings, objects=self.objects, sealing_keys=self.sealing_keys)
        return BackupRun(source, repository, reactor, lambda *_: None, **options)

    async def back_up(self, repository: BackupRepository) -> Backup:
        outcome = await self.make_run(repository).run()
        self.assertEqual((outcome.lost, outcome.only_in_backup), ([], []))
        return outcome.backup

    async def add_messages(self, *mails: bytes) -> list[str]:
        """Store messages whose bodies are objects at once; returns their keys."""
        news = [new_message(self.inbox, raw) for raw in mails]
        for new in news:
            await self.objects.put(new.body.object_key, new.body.data or b"")
            new.body = attrs.evolve(new.body, data=None)
        await self.store.messages.insert(news)
        return [new.body.object_key for new in news]

    def configure(self, name: str) -> Configuration:
        """Return the configuration of another server, with a database and a directory of its own."""
        values = {"hosts": server().directory, "name": name}
        return parse_configuration(CONFIGURATION.format(objects=self.directory / "restored", **values))

    def create_database(self) -> str:
        """Create an empty database."""
        name = server().create()
        self.addCleanup(server().drop, name)
        return name

    async def copy_database(self) -> str:
        """Stop the store and copy its database, for a restore to replace. That is much quicker than a first restore."""
        await self.store.stop()
        server().execute("postgres", END_CONNECTIONS, (self.settings.name,))
        name = server().create(self.settings.name)
        self.addCleanup(server().drop, name)
        return name

    async def run_restore(self, chosen: ChosenBackup, name: str, **chosen_wishes: bool) -> BackupRestoreResult:
        """Set a database back to the moment of a backup."""
        self.patch(temporary_database, "EmbeddedPostgres", ScratchDatabase)
        wishes = RestoreWishes(at=chosen.source.moment, with_later_mail=False, **chosen_wishes)
        return await run_in_host(
            self.configure(name), lambda host, _: DatabaseRestore(host, chosen, wishes).restore_everything()
        )

    async def check_backup(self, repository: BackupRepository) -> BackupCheckResult:
        chosen = await choose_backup(repository, None)
        return await run_in_host(self.configure("unused"), lambda host, _: RestoreRun(host, chosen).check())

    async def restore(
        self, repository: BackupRepository, backup: Backup, name: str, *, replace: bool = False
    ) -> PostgresStore:
        """Restore a backup into a database, and return a store on it."""
        chosen = await choose_backup(repository, None)
        chosen = attrs.evolve(chosen, source=attrs.evolve(chosen.source, backup=backup))
        result = await self.run_restore(chosen, name, replace=replace)
        self.assertEqual(result.losses, [])
        return await self.open_store(name)

    async def open_store(self, name: str) -> PostgresStore:
        """Return a store on another database."""
        store = PostgresStore(attrs.evolve(self.settings, name=name), reactor)
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        await store.start()
        return store

    async def read(self, store: PostgresStore) -> dict[int, Any]:
        """Return what clients see of the messages in INBOX, by UID."""
        opened = await store.mailboxes.open(self.account, "INBOX", claim_recent=False)
        columns = opened.columns
        rows = await store.messages.fetch(opened.mailbox.id, columns.uids, FetchWant.BODY_REF | FetchWant.INTERNAL_DATE)
        return {
            row.uid: (row.internal_date, row.ref and row.ref.hash, flags, modseq, columns.keywords.get(row.uid))
            for row, flags, modseq in zip(rows, columns.flags, columns.modseqs, strict=True)
        }
