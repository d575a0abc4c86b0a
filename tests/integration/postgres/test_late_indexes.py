"""The indexes that are built while the servers of an upgraded database run."""

from typing import Any
from unittest import mock

from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred
from twisted.trial import unittest

from sora.aio import start
from sora.core.ids import MailboxId
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.schema import definitions, late_indexes, migrate
from sora.storage.postgres.schema.late_indexes import build_late_indexes
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import new_message
from tests.integration.database import migrated, server
from tests.support.long import long_test
from tests.support.waiting import poll_until

RELEASED = 130
ROWS = """
SET session_replication_role = replica;
INSERT INTO accounts (id) VALUES (1);
INSERT INTO mailboxes (id, account_id, name) VALUES (1, 1, 'INBOX');
INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, trace)
VALUES (2, 1, 1000, 1, 1, 1, now(), 1, 0, '');
INSERT INTO tombstones (mailbox_id, uid, modseq, account_id, body_id, email_id, thread_id, internal_date, save_date,
                        size, flags, trace, how, who_address, protocol, session)
VALUES (2, 2, 2, 1, 1000, 1, 1, now(), now(), 1, 0, '', 'expunge', '', '', '');
"""
INDEXES = """
SELECT pg_get_indexdef(indexrelid), indisvalid FROM pg_index
 WHERE indexrelid::regclass::text ~ '^(messages|tombstones)_body' ORDER BY 1
"""
BUILDS = "SELECT phase FROM pg_stat_progress_create_index WHERE datname = current_database()"
SESSIONS = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'CREATE INDEX%%'"


class LateIndexTests(unittest.TestCase):
    async def upgrade(self) -> None:
        """Migrate a database of the last release that has mail."""
        self.name = server().create()
        self.addCleanup(server().drop, self.name)
        self.settings, deltas = server().settings(self.name), migrate.load_deltas()
        with (
            mock.patch.object(migrate, "load_deltas", lambda: deltas[:RELEASED]),
            mock.patch.object(definitions, "load_functions", list),
        ):
            await migrate.migrate_database(self.settings, reactor)
        self.sql(ROWS)
        self.former_indexes = self.sql(INDEXES)
        await migrate.migrate_database(self.settings, reactor)
        self.store = PostgresStore(self.settings, reactor)
        await self.store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(self.store.stop()))

    def sql(self, text: str) -> list[tuple[Any, ...]]:
        return server().execute(self.name, text, ())

    async def start_held_build(self) -> tuple[Deferred[bool], Any]:
        """Return a build that cannot end, and the connection whose transaction it waits for."""
        holder = server().connect(self.name)
        self.addCleanup(holder.close)
        holder.cursor().execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        build = start(build_late_indexes(self.store.database))
        await poll_until(lambda: self.sql(BUILDS) == [("waiting for old snapshots",)])
        return build, holder

    async def assert_indexes_of_a_new_database(self) -> None:
        new = await migrated()
        self.addCleanup(server().drop, new.name)
        self.assertEqual(self.sql(INDEXES), server().execute(new.name, INDEXES))
        self.assertEqual([("," in text, is_valid) for text, is_valid in self.sql(INDEXES)], [(True, True)] * 2)

    @long_test
    async def test_nodes_start_and_store_mail_while_one_of_them_builds(self) -> None:
        await self.upgrade()
        self.assertEqual(self.sql(INDEXES), self.former_indexes)
        build, holder = await self.start_held_build()
        self.assertEqual(await migrate.migrate_database(self.settings, reactor), [])
        self.assertFalse(await build_late_indexes(self.store.database))
        (stored,) = await self.store.messages.insert([new_message(MailboxId(1))])
        self.assertEqual(self.sql("SELECT uid FROM messages WHERE mailbox_id = 1"), [(stored.uid,)])
        self.assertLess(set(self.former_indexes), set(self.sql(INDEXES)))
        holder.cursor().execute("COMMIT")
        self.assertTrue(await build)
        await self.assert_indexes_of_a_new_database()

    @long_test
    async def test_build_ends_with_its_server_and_the_next_one_replaces_its_leftover(self) -> None:
        await self.upgrade()
        build, holder = await self.start_held_build()
        build.cancel()
        await self.assertFailure(build, CancelledError)
        await poll_until(lambda: not self.sql(SESSIONS))
        holder.cursor().execute("COMMIT")
        self.assertEqual([is_valid for _, is_valid in set(self.sql(INDEXES)) - set(self.former_indexes)], [False])
        self.assertLess(set(self.former_indexes), set(self.sql(INDEXES)))
        self.assertTrue(await build_late_indexes(self.store.database))
        await self.assert_indexes_of_a_new_database()

    @long_test
    async def test_build_that_waits_for_another_program_is_stuck_until_that_ends(self) -> None:
        await self.upgrade()
        build, holder = await self.start_held_build()
        await poll_until(lambda: self.sql("SELECT FROM pg_locks WHERE waitstart IS NOT NULL"))
        self.patch(late_indexes, "BUILD_WAIT_MAX", 3_600.0)
        self.assertEqual(await self.store.stuck_items.summarize(), [])
        self.patch(late_indexes, "BUILD_WAIT_MAX", 0.0)
        (work,) = await self.store.stuck_items.summarize()
        self.assertRegex(work.describe(), f"^indexes: 1 stuck.* process {holder.info.backend_pid} ends")
        holder.cursor().execute("SET application_name = sora")
        self.assertEqual(await self.store.stuck_items.summarize(), [])
        holder.cursor().execute("RESET application_name; COMMIT")
        self.assertTrue(await build)
        self.assertEqual(await self.store.stuck_items.summarize(), [])

    async def test_timeout_of_the_database_for_transactions_does_not_apply_to_a_session(self) -> None:
        settings = await migrated()
        self.addCleanup(server().drop, settings.name)
        # The setting exists from PostgreSQL 17 on.
        exists = server().execute(settings.name, "SELECT FROM pg_settings WHERE name = 'transaction_timeout'")
        if exists:
            server().execute(settings.name, f"ALTER DATABASE {settings.name} SET transaction_timeout = '1min'")
        connection = await ConnectionOpener(settings, reactor).start()
        self.addCleanup(connection.close)
        rows = await connection.query("SELECT current_setting('transaction_timeout', true)")
        self.assertEqual(rows, [("0" if exists else None,)])

    @long_test
    async def test_former_index_is_dropped_if_only_that_was_left_to_do(self) -> None:
        await self.upgrade()
        self.sql("CREATE INDEX messages_body_mailbox ON messages (body_id, mailbox_id)")
        identity = self.sql("SELECT 'messages_body_mailbox'::regclass::oid")
        self.assertTrue(await build_late_indexes(self.store.database))
        self.assertEqual(self.sql("SELECT 'messages_body_mailbox'::regclass::oid"), identity)
        await self.assert_indexes_of_a_new_database()
