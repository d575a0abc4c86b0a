"""Point-in-time recovery of PostgreSQL while the bucket keeps its later state (P3, D14)."""

import secrets
import shutil
import subprocess
import tempfile
from pathlib import Path

import boto3
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.config.storage import CleanupSection
from sora.jobs.collect import Collector
from sora.recovery.storage_check import StorageCheck
from sora.storage.interfaces.model import Actor, NewMailbox
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.store import PostgresStore
from sora.storage.s3.client import S3ObjectStore
from tests.contract.mail import message, new_message
from tests.integration.database import PORT, UNPRIVILEGED, Server
from tests.integration.s3 import s3_server
from tests.support.findings import iterate_findings
from tests.support.long import long_test

TWO_DAYS = 2 * 86_400


class RecoveredServer(Server):
    """A server that starts from a base backup and replays the archive up to a point in time."""

    def __init__(self, backup: Path, archive: Path, moment: str) -> None:
        self._backup = backup
        super().__init__(
            restore_command=f"cp {archive}/%f %p",
            recovery_target_time=moment,
            recovery_target_action="promote",
            # Refuse connections until the recovery target is reached.
            hot_standby="off",
        )

    def _initialise(self) -> None:
        data = self.directory / "data"
        shutil.copytree(self._backup, data)
        (data / "recovery.signal").touch()
        if self._root:
            for path in (data, *data.rglob("*")):
                shutil.chown(path, UNPRIVILEGED, UNPRIVILEGED)


class PointInTimeTests(unittest.TestCase):
    """The operator's procedure after the wrong table was dropped."""

    async def _open(self, server: Server, name: str) -> PostgresStore:
        settings = server.settings(name)
        await migrate_database(settings, reactor)
        store = PostgresStore(settings, reactor)
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        return store

    async def _bucket(self) -> S3ObjectStore:
        """Make a bucket with versions."""
        server = s3_server.server()
        settings = server.settings(f"mail-{secrets.token_hex(4)}")
        await s3_server.make_bucket(settings)
        self.versions = boto3.resource(
            "s3",
            endpoint_url=settings.endpoint,
            region_name="us-east-1",
            aws_access_key_id="x",
            aws_secret_access_key="x",
        ).Bucket(settings.bucket)
        self.versions.Versioning().enable()
        objects = S3ObjectStore(settings, reactor)
        self.addCleanup(objects.close)
        return objects

    async def _upload(self, store: PostgresStore, objects: S3ObjectStore) -> None:
        for ref in await store.checks.list_bodies(after=0, limit=100):  # type: ignore[arg-type]
            staged = await store.bodies.read_staged([ref.id])
            if ref.id in staged:
                await objects.put(ref.object_key, staged[ref.id])
                await store.checks.record_body_state(ref.id, stored=True)

    async def _check(self, store: PostgresStore, objects: S3ObjectStore) -> list[tuple[str, str]]:
        clock = Clock()
        clock.advance(reactor.seconds() + TWO_DAYS)  # type: ignore[attr-defined]
        check = StorageCheck(store.checks, objects, now=clock.seconds, contents=True)
        return [
            (finding.kind, finding.where.rpartition("(")[2].rstrip(")")) async for finding in iterate_findings(check)
        ]

    # Covers D14 of docs/develop/test-cases.md.
    @long_test
    async def test_s3_versioning_can_bring_back_a_deleted_body_after_a_point_in_time_recovery(self) -> None:
        directory = Path(tempfile.mkdtemp(prefix="sora-test-archive-"))
        self.addCleanup(shutil.rmtree, directory)
        directory.chmod(0o777)
        archive = directory / "archive"
        archive.mkdir(mode=0o777)
        archive.chmod(0o777)
        live = Server(
            wal_level="replica", archive_mode="on", archive_command=f"cp %p {archive}/%f", max_wal_senders="2"
        )
        self.addCleanup(live.stop)
        name = live.create()
        store, objects = await self._open(live, name), await self._bucket()
        account = await store.accounts.create("a@example.org", "hash", [NewMailbox("INBOX")])
        inbox = (await store.mailboxes.find(account, "INBOX")).id
        dump = [
            str(live._bin / "pg_basebackup"),
            "-D",
            str(directory / "base"),
            "-X",
            "none",
            "-c",
            "fast",
            "--no-sync",
        ]
        where = ["-h", str(live.directory), "-p", str(PORT), "-U", "sora", "--no-manifest"]
        subprocess.run([*dump, *where], check=True, cwd="/", capture_output=True, **live._as())

        kept, deleted = await store.messages.insert([new_message(inbox, message(text)) for text in ("kept", "deleted")])
        await self._upload(store, objects)
        ((moment,),) = live.execute("postgres", "SELECT clock_timestamp()::text")
        before = [ref.object_key for ref in await store.checks.list_bodies(after=0, limit=9)]  # type: ignore[arg-type]

        await store.messages.remove(inbox, [deleted.uid], Actor(account, "a@example.org", "imap", "1"))
        collector = Collector(
            store.bodies, objects, clock=Clock(), settings=CleanupSection(grace_period=0.0, generation=0.0)
        )
        while not await collector.step():
            pass
        await store.messages.insert([new_message(inbox, message("late"))])
        await self._upload(store, objects)
        (late,) = {key for key, _, _ in await objects.list_keys()} - set(before)
        await store.stop()
        live.execute("postgres", "SELECT pg_switch_wal()")
        # The server archives its remaining WAL at shutdown.
        live.halt()

        back = RecoveredServer(directory / "base", archive, moment)
        self.addCleanup(back.stop)
        again = await self._open(back, name)
        opened = await again.mailboxes.open(account, "INBOX", claim_recent=False)
        self.assertEqual(list(opened.columns.uids), [kept.uid, deleted.uid])
        missing = before[1]
        self.assertEqual(
            sorted(await self._check(again, objects)), [("object-missing", missing), ("object-orphan", late)]
        )
        for version in self.versions.object_versions.filter(Prefix=missing):
            if version.size is None:
                # This version is a delete marker.
                version.delete()
        self.assertEqual(await self._check(again, objects), [("object-orphan", late)])
