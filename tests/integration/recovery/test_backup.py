"""Tests of backups made while mail arrives, and of restoring them."""

import shutil
import time
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import attrs
from twisted.internet import reactor
from twisted.internet.defer import fail
from twisted.trial import unittest

from sora import aio
from sora.admin.backup.backup_location import open_place
from sora.app.wiring.closers import Closers, close_all
from sora.config.load import parse_configuration
from sora.config.location import HOST_FILE
from sora.config.storage import UploaderSection
from sora.core.errors import Busy, ObjectStoreUnavailable
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.jobs.packing import BodyPacker
from sora.jobs.upload import Uploader
from sora.recovery.backup import create
from sora.recovery.backup import repository as repository_module
from sora.recovery.backup.database_dump import DumpReader
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.database import connect_to_database
from sora.recovery.errors import BackupFailed
from sora.recovery.restore import survey
from sora.recovery.restore.state_choice import choose_backup
from sora.storage.interfaces.model import FlagChange, NewMailbox
from sora.storage.packing import PackingObjectStore
from sora.storage.postgres.schema import migrate
from tests.contract.mail import message, new_message
from tests.integration.database import server
from tests.integration.recovery.backup_case import ANN, KEY, BackupCase, make_directory
from tests.integration.s3 import fake_s3
from tests.support import warm
from tests.support.long import long_test
from tests.support.prepared import make_state

SCHEMA = """
SELECT pg_get_indexdef(indexrelid) || indisvalid FROM pg_index JOIN pg_class AS c ON c.oid = indrelid
 WHERE relnamespace = 'public'::regnamespace AND NOT relispartition
UNION SELECT conname || pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'f'
UNION SELECT pg_get_triggerdef(oid) || tgenabled::text FROM pg_trigger WHERE NOT tgisinternal ORDER BY 1
"""
NUMBERS = """
SELECT {0}(uid), {0}(modseq), {0}(email_id), (SELECT max(id) FROM accounts), (SELECT max(uid_validity) FROM mailboxes)
  FROM messages
"""
BUCKET = """
[backup.s3]
endpoint = "{endpoint}"
disable_tls = true
path_style = true
region = "{s3.REGION}"
access_key = "{s3.ACCESS}"
secret_key = "{s3.SECRET}"
"""


class BackupTests(BackupCase):
    """Backups of a server that runs."""

    # Covers P1 of docs/develop/test-cases.md.
    async def test_backup_contains_all_mail_that_was_acknowledged_before_it_started(self) -> None:
        packer = BodyPacker(self.store.bodies, PackingObjectStore(self.objects))
        uploader = Uploader(
            self.store.bodies,
            self.objects,
            clock=reactor,
            settings=UploaderSection(wake_interval=0.01),
            feed=self.store.feed,
            failed_uploads=self.store.uploads,
            packer=packer,
        )  # type: ignore[arg-type]
        uploader.startService()
        acknowledged: dict[int, float] = {}
        ended = False

        async def deliver() -> None:
            mails = [message(f"number {len(acknowledged)}.{part}", text="x" * 900 * part) for part in range(7)]
            for stored in await self.store.messages.insert([new_message(self.inbox, raw) for raw in mails]):
                acknowledged[stored.uid] = time.time()  # type: ignore[union-attr]

        async def keep_delivering() -> None:
            while not ended:
                await deliver()
                # At full speed, copying and comparing the mail would take most of the test's time.
                await aio.sleep(reactor, 0.02)

        await deliver()
        await deliver()
        repository = await self.open_repository()
        await self.back_up(repository)
        delivering = aio.start(keep_delivering())
        await self.store.messages.store_flags(self.inbox, [FlagChange((2, 5), FlagChangeMode.ADD, SEEN, ("kept",))])
        backup = await self.back_up(repository)
        ended = True
        await delivering
        await uploader.stopService()

        restored = await self.restore(repository, backup, self.create_database())
        expected = {uid for uid, at in acknowledged.items() if at < backup.moment.timestamp()}
        live, found = await self.read(self.store), await self.read(restored)
        self.assertGreater(len(expected), 7)
        self.assertLessEqual(expected, found.keys())
        self.assertEqual(found, {uid: live[uid] for uid in found})
        self.assertEqual((await self.check_backup(repository)).findings, [])
        # Clients know the UIDs of what came later.
        [later] = await restored.messages.insert([new_message(self.inbox)])
        self.assertGreater(later.uid, max(acknowledged))  # type: ignore[union-attr]

    @long_test
    async def test_restore_keeps_privileges_granted_to_other_postgresql_roles(self) -> None:
        repository = await self.open_repository()
        await self.back_up(repository)
        chosen, name = await choose_backup(repository, None), await self.copy_database()
        server().execute(name, "GRANT SELECT ON messages, bodies TO pg_monitor")
        server().execute(name, "GRANT USAGE ON uid_validities TO PUBLIC")
        rights = (
            "SELECT relname::text, relacl::text FROM pg_class WHERE relname IN ('messages', 'bodies', 'uid_validities')"
        )
        before = sorted(server().execute(name, rights))
        server().execute(name, "CREATE TABLE added (); ALTER TABLE added OWNER TO sora; GRANT ALL ON added TO PUBLIC")
        await self.run_restore(chosen, name, replace=True)
        self.assertEqual(sorted(server().execute(name, rights)), before)

    @long_test
    async def test_restoring_a_backup_twice_never_reuses_uids_or_modseqs(self) -> None:
        repository, name = await self.open_repository(), self.create_database()
        backup = await self.back_up(repository)
        earlier = attrs.evolve(backup, moment=backup.moment - timedelta(days=30))
        seen: list[tuple[int, ...]] = []
        # The same database twice, and then another host a month later.
        for chosen, target in ((backup, name), (backup, name), (earlier, self.create_database())):
            store = await self.restore(repository, chosen, target, replace=True)
            await store.messages.insert([new_message(self.inbox) for _ in range(300)])
            await store.accounts.create("bob@example.org", "hash", [NewMailbox("INBOX")])
            await store.stop()
            seen += [server().execute(target, NUMBERS.format(end))[0] for end in ("min", "max")]
        for last, first in zip(seen[1::2], seen[2::2], strict=False):
            self.assertTrue(all(old < new for old, new in zip(last, first, strict=True)), (last, first))

    @long_test
    async def test_restore_warns_if_it_makes_a_former_password_or_api_key_valid_again(self) -> None:
        server().execute(
            self.settings.name,
            "INSERT INTO sessions SELECT 's', account_id, id, '', '', now(), now() + '1 day' FROM secrets;"
            "INSERT INTO api_keys (name, hash, access) VALUES ('panel', 'x', 'read')",
        )
        repository = await self.open_repository()
        await self.back_up(repository)
        chosen, name = await choose_backup(repository, None), await self.copy_database()
        self.assertEqual((await self.run_restore(chosen, name, replace=True)).warnings, [])
        self.assertEqual(server().execute(name, "SELECT id FROM sessions"), [])
        generations = "SELECT max(sign_in_generation) FROM accounts"
        self.assertGreater(server().execute(name, generations), server().execute(self.settings.name, generations))
        server().execute(
            name,
            "UPDATE secrets SET hash = 'other'; UPDATE accounts SET status = 'suspended'; DELETE FROM api_keys;"
            "INSERT INTO holds SELECT id, now(), '' FROM accounts",
        )
        self.assertEqual(
            (await self.run_restore(chosen, name, replace=True)).warnings,
            [
                f"as before again in accounts: {ANN} (status: active)",
                "in api keys again: panel",
                f"as before again in passwords: {ANN}",
            ],
        )
        self.assertEqual(server().execute(name, "SELECT count(*) FROM holds"), [(1,)])

    @long_test
    async def test_database_restore_keeps_the_tables_of_other_sql_schemas(self) -> None:
        repository = await self.open_repository()
        await self.back_up(repository)
        chosen, name = await choose_backup(repository, None), await self.copy_database()
        server().execute(name, "CREATE TABLE notes AS SELECT 1 AS id; ALTER TABLE notes OWNER TO sora")
        with self.assertRaisesRegex(BackupFailed, "move notes to another schema"):
            await self.run_restore(chosen, name, replace=True)
        server().execute(name, "CREATE SCHEMA own; ALTER TABLE notes SET SCHEMA own")
        server().execute(name, "CREATE VIEW own.users AS SELECT address FROM addresses")
        result = await self.run_restore(chosen, name, replace=True)
        self.assertEqual(result.warnings, ["the view own.users was dropped with its tables: create it again"])
        self.assertEqual(server().execute(name, "SELECT id FROM own.notes"), [(1,)])

    @long_test
    async def test_columns_that_the_operator_added_do_not_prevent_a_restore(self) -> None:
        await self.add_messages(message("kept"))
        for table, column, kind in (("accounts", "note", "text DEFAULT 'a'"), ("messages", '"My Tags"', "int[]")):
            server().execute(self.settings.name, f"ALTER TABLE {table} ADD {column} {kind}")
            self.addCleanup(server().execute, self.settings.name, f"ALTER TABLE {table} DROP {column}")
        repository, name = await self.open_repository(), self.create_database()
        await self.back_up(repository)
        result = await self.run_restore(await choose_backup(repository, None), name)
        left_out = [warning.partition(" is not ")[0] for warning in result.warnings]
        self.assertEqual(left_out, ["accounts.note", "messages.My Tags"])
        self.assertEqual(server().execute(name, "SELECT count(*) FROM messages"), [(1,)])
        added = "SELECT attname FROM pg_attribute WHERE attname = 'My Tags'"
        self.assertEqual(server().execute(name, added), [])

    @long_test
    async def test_old_partitions_of_the_delivery_log_are_not_dropped_during_a_backup(self) -> None:
        old = "deliveries_20010101"
        server().execute(
            self.settings.name,
            f"CREATE TABLE {old} PARTITION OF deliveries FOR VALUES FROM ('2001-01-01') TO ('2001-01-02');"
            f"ALTER TABLE {old} OWNER TO sora",
        )
        with closing(connect_to_database(self.settings)) as dump:
            dump.cursor().execute("LOCK TABLE deliveries IN ACCESS SHARE MODE")
            self.assertEqual(await self.store.deliveries.expire_deliveries(86_400), [])
        self.assertEqual(await self.store.deliveries.expire_deliveries(86_400), [old])

    async def test_schema_migration_during_a_backup_fails_and_says_that_a_backup_is_running(self) -> None:
        deltas = migrate.load_deltas()
        later = attrs.evolve(deltas[-1], version=deltas[-1].version + 1, sql="ALTER TABLE messages ADD added integer")
        self.patch(migrate, "load_deltas", lambda: [*deltas, later])
        self.patch(migrate, "_LOCK_TRIES", 1)
        self.patch(migrate, "_LOCK_WAIT", "1ms")
        with closing(connect_to_database(self.settings)) as dump, self.assertRaisesRegex(Busy, "while a backup"):
            dump.cursor().execute("LOCK TABLE messages IN ACCESS SHARE MODE")
            await migrate.migrate_database(self.settings, reactor)

    @long_test
    async def test_restore_needs_the_replace_option_to_overwrite_a_database_that_has_accounts(self) -> None:
        repository = await self.open_repository()
        backup = await self.back_up(repository)
        name = await self.copy_database()
        restored = await self.open_store(name)
        await restored.messages.insert([new_message(self.inbox)])
        with (
            mock.patch.object(survey, "_UNUSED_CHECKS", 2),
            self.assertRaisesRegex(BackupFailed, "stop every sora server"),
        ):
            await self.restore(repository, backup, name, replace=True)
        await restored.stop()
        with self.assertRaisesRegex(BackupFailed, "has 1 accounts: --replace"):
            await self.restore(repository, backup, name)
        survived = await self.run_restore(await choose_backup(repository, None), name, may_survive=True)
        self.assertIn("stays", survived.warnings[0])
        broken = attrs.evolve(backup, dump=(*backup.dump, "00" * 32))
        with self.assertRaisesRegex(BackupFailed, "is missing"):
            await self.restore(repository, broken, name, replace=True)
        self.assertEqual(server().execute(name, "SELECT count(*) FROM messages"), [(1,)])
        restored = await self.restore(repository, backup, name, replace=True)
        self.assertEqual(await self.read(restored), {})
        self.assertEqual(await restored.checks.find_contradictions(), [])


class HostileDumpTests(BackupCase):
    """Dumps with more than rows."""

    @long_test
    async def test_restore_does_not_execute_sql_statements_found_in_a_dump(self) -> None:
        await self.add_messages(message("one"))
        repository = await self.open_repository()
        backup = await self.back_up(repository)
        mark = self.directory / "mark"
        self.directory.chmod(0o777)
        statements = (
            f"\\! touch {mark}\nCOPY accounts FROM PROGRAM 'touch {mark}';\nCREATE TABLE planted ();\n"  # noqa: S608
            "SELECT pg_catalog.setval('bodies_id_seq', 1, true); DELETE FROM messages;\n"
            'COPY "switches FROM stdin; DELETE FROM messages; --" (name) FROM stdin;\nx\n\\.\n'
            "COPY pg_catalog.pg_class (relname) FROM stdin;\nx\n\\.\n"
        )
        hostile = attrs.evolve(backup, dump=(*backup.dump, await repository.write_chunk(statements.encode())))
        name = self.create_database()
        restored = await self.restore(repository, hostile, name)
        self.assertFalse(mark.exists())
        self.assertEqual(server().execute(name, "SELECT to_regclass('planted')"), [(None,)])
        self.assertEqual(await self.read(restored), await self.read(self.store))
        self.assertEqual(server().execute(name, SCHEMA), server().execute(self.settings.name, SCHEMA))

    async def test_backup_stops_the_database_dump_if_writing_to_the_repository_fails(self) -> None:
        await self.store.messages.insert([new_message(self.inbox, message("a", text="x" * 60_000)) for _ in range(3)])
        readers: list[Any] = []
        self.patch(create, "DumpReader", lambda settings: readers.append(DumpReader(settings)) or readers[-1])
        self.patch(repository_module, "CHUNK_MAX", 1)
        repository = await self.open_repository()
        self.patch(repository, "write_chunk", lambda *_: fail(ObjectStoreUnavailable("away")))
        with self.assertRaises(ObjectStoreUnavailable):
            await self.back_up(repository)
        self.assertFalse(readers[0]._thread.is_alive())
        self.assertTrue(readers[0]._connection.closed)

    def test_backup_fails_if_the_database_dump_ends_early(self) -> None:
        self.patch(DumpReader, "_write_dump", lambda _, file: (file.write(b"a\n"), 1 / 0))
        reader = DumpReader(self.settings)
        self.addCleanup(reader.stop)
        self.assertRaises(BackupFailed, reader.read)


class BucketTests(BackupCase):
    """Backups in a bucket."""

    async def open_repository(self) -> BackupRepository:
        s3_server = fake_s3.Server(reactor)
        self.addCleanup(s3_server.stop)
        configuration = parse_configuration(BUCKET.format(endpoint=s3_server.endpoint, s3=fake_s3))
        closers: Closers = []
        self.addCleanup(close_all, closers)
        repository = open_place(configuration, "s3://mail/mx", reactor, closers)
        await repository.open(create=True)
        return repository

    @long_test
    async def test_second_backup_writes_little_new_data_but_is_enough_to_restore_all_mail(self) -> None:
        repository = await self.open_repository()
        mails = [message(f"number {number}", text="x" * 70_000) for number in range(10)]
        keys = await self.add_messages(*mails)
        await self.back_up(repository)
        first = repository.written
        backup = await self.back_up(repository)
        self.assertGreater(first, 700_000)
        self.assertLess(repository.written - first, first / 4)
        restored = await self.restore(repository, backup, self.create_database())
        self.assertEqual(await self.read(restored), await self.read(self.store))
        found = [await self.open_directory("restored").get(key) for key in keys]
        self.assertEqual(found, mails)


class BackupCommandTests(unittest.TestCase):
    """The commands, with the embedded PostgreSQL."""

    @long_test
    def test_lost_state_directory_is_restored_by_one_command(self) -> None:
        directory = make_directory(self)
        state, config = directory / "state", directory / "sora.toml"
        make_state(state)
        config.write_text(f'[embedded]\nstate = "{state}"\n[backup]\nkey = "{KEY}"\n')

        def run(*words: str) -> str:
            return warm.run("sora-admin", "--config", str(config), *words).stdout

        run("accounts", "create", "--email", ANN, "--no-password")
        self.assertIn("is complete", run("backup", "--to", str(directory / "backup")))
        (directory / "backup").rename(directory / "moved")
        refused = warm.run("sora-admin", "--config", str(config), "backup", "--to", f"{directory}/backup/", expect=1)
        self.assertIn("had backups and is empty now", refused.stderr)
        (directory / "moved").rename(directory / "backup")
        shutil.rmtree(state)
        self.assertIn("is restored", run("restore", "--from", str(directory / "backup")))
        self.assertIn(ANN, run("accounts", "list"))
        (directory / "key").write_text(KEY)
        words = ("--from", str(directory / "backup"), "--key-file", str(directory / "key"), "--state", str(state))
        warm.run("sora-admin", "restore", *words, "--files", str(directory / "files"))
        self.assertEqual((directory / "files" / config.relative_to("/")).read_text(), config.read_text())
        self.check_mistakes(directory)

    def check_mistakes(self, directory: Path) -> None:
        """Try to restore from wrong paths, and on a host without a configuration."""
        restore = ("sora-admin", "restore", "--key-file", "key", "--from")
        for wrong in (".", "backup/objects"):
            refused = warm.run(*restore, wrong, "--list", cwd=directory, expect=1)
            self.assertIn(f"there are backups in {directory / 'backup'}:", refused.stderr)
        if not HOST_FILE.exists():
            self.assertIn("--new-host", warm.run(*restore, "backup", cwd=directory, expect=1).stderr)
            self.assertFalse((directory / "var").exists())
