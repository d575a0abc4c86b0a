"""P1, P8: a standby is promoted while the former primary still runs, is frozen, or comes back."""

import os
import signal
from pathlib import Path
from typing import Any

import attrs
from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora import aio
from sora.app.monitoring import health
from sora.core.errors import CommitUnknown, DatabaseUnavailable
from sora.storage.postgres.connection import primary_watch
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.connection.pool import ConnectionPool
from sora.storage.postgres.connection.settings import DatabaseSettings
from tests.faults.database_fault_case import DatabaseFaultCase
from tests.faults.standby import start_pair
from tests.integration.database import Server
from tests.integration.serving import in_thread, message
from tests.support.long import long_test

WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
CHANGE = "UPDATE accounts SET created_at = now()"


class SplitBrainTests(DatabaseFaultCase):
    """A primary with a synchronous standby; `[database].hosts` names both."""

    timeout = 120

    async def _set_up(self) -> None:
        self.primary, self.standby = await in_thread(start_pair)
        self.addCleanup(self.primary.stop)
        self.addCleanup(self.standby.stop)
        await self.set_up_on(self.primary)

    def text(self, *tables: str, state: Any = None) -> str:
        hosts = f'hosts = ["{self.primary.directory}", "{self.standby.directory}"]'
        return super().text(*tables, state=state).replace(f'hosts = ["127.0.0.1"]\nport = {self.proxy.port}', hosts)

    def make_settings(self, *servers: Server, **changed: Any) -> DatabaseSettings:
        hosts = tuple(str(server.directory) for server in servers)
        return attrs.evolve(self.settings, socket_dir=None, hosts=hosts, **changed)

    async def open_client(self, *servers: Server, **changed: Any) -> DatabaseClient:
        pool = ConnectionPool(self.make_settings(*servers, **changed), reactor)
        await pool.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(pool.stop()))
        return DatabaseClient(pool)

    def name_standby(self, name: str) -> None:
        self.primary.execute("postgres", f"ALTER SYSTEM SET synchronous_standby_names = '{name}'")
        self.primary.execute("postgres", "SELECT pg_reload_conf()")

    async def wait_for_waiting_commit(self) -> None:
        while not self.primary.execute("postgres", WAITING)[0][0]:
            await self.pause(0.02)

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    async def test_delivery_gets_451_if_the_database_fails_over_during_the_commit(self) -> None:
        await self.start_server()
        self.assertEqual(await self.deliver(message("before")), 250)
        await in_thread(self.standby.halt)
        delivery = aio.start(self.deliver(message("during")))
        await self.wait_for_waiting_commit()
        (self.standby.directory / "data/postgresql.auto.conf").write_text("")
        await in_thread(self.standby.start)
        await in_thread(self.standby.promote)
        self.assertEqual(await delivery, 451)
        await self.wait_for_delivery(message("during"))
        self.assertEqual(await self.read_uids(), [1, 500_002])
        self.assertEqual(self.standby.execute(self.settings.name, "SELECT count(*) FROM messages"), [(2,)])
        self.assertIn(": 2}", (self.state / "database-timeline").read_text())

    # Covers P8 of docs/develop/test-cases.md.
    @long_test
    async def test_write_to_a_frozen_primary_database_fails_once_the_standby_is_promoted(self) -> None:
        database = await self.open_client(self.primary, self.standby)
        postmaster = int((self.primary.directory / "data/postmaster.pid").read_text().split()[0])
        for process in (postmaster, *(connection.backend for connection in database.pool.connections)):
            os.kill(process, signal.SIGSTOP)
            self.addCleanup(os.kill, process, signal.SIGCONT)
        change = aio.start(database.change(CHANGE))
        await in_thread(self.standby.promote)
        await self.assertFailure(change, CommitUnknown)
        self.assertEqual(await database.change(f"{CHANGE} RETURNING 1"), [(1,)])

    @long_test
    async def test_timeline_of_a_promoted_server_is_recorded_only_when_it_can_acknowledge(self) -> None:
        record = self.state / "database-timeline"
        await in_thread(self.standby.promote)
        self.standby.execute("postgres", "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
        self.standby.execute("postgres", "SELECT pg_reload_conf()")
        while self.standby.execute("postgres", "SHOW synchronous_standby_names") != [("absent",)]:
            await self.pause(0.02)
        both = await self.open_client(self.standby, self.primary, timeline_file=str(record))
        self.assertEqual({Path(one.address.host) for one in both.pool.connections}, {self.primary.directory})
        alone = await self.open_client(self.standby, timeline_file=str(record))
        self.assertEqual(await alone.fetch("SELECT 1"), [(1,)])
        with self.assertRaisesRegex(DatabaseUnavailable, "no synchronous standby since its promotion"):
            await alone.change(CHANGE)
        self.assertIn(": 1}", record.read_text())
        self.standby.execute("postgres", "ALTER SYSTEM SET synchronous_standby_names = ''")
        self.standby.execute("postgres", "SELECT pg_reload_conf()")
        while ": 2}" not in record.read_text():
            await self.pause(0.02)

    # Covers P8 of docs/develop/test-cases.md.
    @long_test
    async def test_timed_out_commit_leaves_no_lock_in_postgresql(self) -> None:
        database = await self.open_client(self.primary, silence_max=0.2)
        await in_thread(self.standby.halt)
        for _ in range(2):
            await self.assertFailure(aio.start(database.change(CHANGE)), CommitUnknown)
            while self.primary.execute("postgres", WAITING)[0][0]:
                await self.pause(0.02)
        self.assertEqual(await database.fetch("SELECT 1 FROM pg_locks WHERE locktype = 'transactionid'"), [])

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    async def test_restarted_server_still_refuses_the_old_primary_database_after_a_failover(self) -> None:
        record = self.state / "database-timeline"
        settings = self.make_settings(self.primary, self.standby, timeline_file=str(record))
        await in_thread(self.standby.promote)
        connection = await ConnectionOpener(settings, reactor).open()
        connection.close()
        self.assertEqual(Path(connection.address.host), self.standby.directory)
        await in_thread(self.standby.halt)
        self.patch(primary_watch, "_watches", {})
        with self.assertRaisesRegex(DatabaseUnavailable, "it is on timeline 1, but timeline 2 was in use"):
            await ConnectionOpener(settings, reactor).open()
        record.unlink()
        (await ConnectionOpener(settings, reactor).open()).close()

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    async def test_waiting_commit_has_an_unknown_outcome_if_a_failover_disables_synchronous_replication(self) -> None:
        """The node cannot reach the new primary, and the fail-over tool is about to demote the former one."""
        database = await self.open_client(self.primary)
        await in_thread(self.standby.promote)
        statement = aio.start(database.change(CHANGE))
        await self.wait_for_waiting_commit()
        transaction = database.transact(lambda transaction: transaction.fetch("UPDATE mailboxes SET name = name"))
        self.assertEqual(await health.check_database(database, reactor), health.NO_STANDBY_CONFIRMS)
        self.name_standby("")
        await self.assertFailure(statement, CommitUnknown)
        await self.assertFailure(transaction, CommitUnknown)
