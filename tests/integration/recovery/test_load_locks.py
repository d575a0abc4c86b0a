"""Tests of replacing the tables while a running server uses them."""

from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from typing import Any

from twisted.trial import unittest

from sora.recovery.errors import BackupFailed
from sora.recovery.restore import database_load
from tests.integration.database import server
from tests.support.waiting import wait_until

WAITING = """
SELECT FROM pg_locks JOIN pg_database AS d ON d.oid = database
 WHERE datname = current_database() AND relation = %s::regclass AND NOT granted
"""


class LoadLockTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.name = server().create()
        self.addCleanup(server().drop, self.name)
        server().execute(self.name, "CREATE TABLE first (); CREATE TABLE second (); CREATE TABLE third ()")
        server().execute(self.name, f"ALTER DATABASE {self.name} SET deadlock_timeout = '10ms'")
        self.threads = self.enterContext(ThreadPoolExecutor())
        self.loader = database_load.DumpLoader(server().settings(self.name), None, keeps_later_accounts=False)
        self.addCleanup(self.loader.close)

    def begin_reading(self, table: str) -> Any:
        """Return the cursor of a transaction that has read a table, and does not give way in a deadlock."""
        cursor = self.enterContext(closing(server().connect(self.name))).cursor()
        cursor.execute(f"SET deadlock_timeout = '1h'; BEGIN; TABLE {table}")
        return cursor

    def wait_for_lock_request(self, table: str) -> None:
        wait_until(lambda: server().execute(self.name, WAITING, [table]), f"a request for {table}")

    def load_into_deadlock(self) -> Future[None]:
        delaying, crossing = self.begin_reading("second"), self.begin_reading("third")
        loading = self.threads.submit(self.loader.create_tables, 1)
        self.wait_for_lock_request("second")
        reading = self.threads.submit(crossing.execute, "TABLE first; COMMIT")
        self.wait_for_lock_request("first")
        delaying.execute("COMMIT")
        reading.result(60)
        return loading

    def assert_tables_replaced(self, loading: Future[None]) -> None:
        loading.result(60)
        found = self.loader._read_row("SELECT to_regclass('third')::text, to_regclass('accounts')::text")
        self.assertEqual(found, (None, "accounts"))

    def test_load_begins_again_after_a_deadlock(self) -> None:
        self.assert_tables_replaced(self.load_into_deadlock())

    def test_deadlock_in_the_last_attempt_is_reported_and_changes_nothing(self) -> None:
        self.patch(database_load, "_DROP_ATTEMPTS", 1)
        error = self.assertRaises(BackupFailed, self.load_into_deadlock().result, 60)
        self.assertIn("stays as it was: deadlock detected", str(error))
        self.assertEqual(server().execute(self.name, "SELECT count(*) FROM first"), [(0,)])

    def test_load_waits_for_a_reader(self) -> None:
        reader = self.begin_reading("second")
        loading = self.threads.submit(self.loader.create_tables, 1)
        self.wait_for_lock_request("second")
        reader.execute("COMMIT")
        self.assert_tables_replaced(loading)

    def load_while_account_is_created(self, end: str) -> Future[None]:
        server().execute(self.name, "CREATE TABLE accounts (id bigint)")
        creating = self.begin_reading("first")
        creating.execute("INSERT INTO accounts VALUES (1)")
        loading = self.threads.submit(self.loader.create_tables, 1, must_be_empty=True)
        self.wait_for_lock_request("accounts")
        creating.execute(end)
        return loading

    def test_account_that_is_created_before_the_lock_is_not_dropped(self) -> None:
        error = self.assertRaises(BackupFailed, self.load_while_account_is_created("COMMIT").result, 60)
        self.assertIn("an account was created in the database meanwhile", str(error))
        self.loader.close()
        self.assertEqual(server().execute(self.name, "TABLE accounts"), [(1,)])

    def test_account_whose_creation_fails_does_not_stop_the_load(self) -> None:
        self.assert_tables_replaced(self.load_while_account_is_created("ROLLBACK"))

    def test_failure_has_the_hint_of_postgresql(self) -> None:
        self.patch(database_load, "_DROP_ALL", "DO $$ BEGIN RAISE 'no memory' USING HINT = 'Raise a setting.'; END $$")
        error = self.assertRaises(BackupFailed, self.loader.create_tables, 1)
        self.assertIn("no memory. Raise a setting.", str(error))
