"""Tests of the PostgreSQL adapter: connections that die, hang, are cancelled, run out or stay in a transaction."""

import contextlib
import errno
import os
import signal
import socket
from typing import Any
from unittest import mock

import psycopg2
from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred, gatherResults
from twisted.internet.task import Clock
from twisted.internet.testing import MemoryReactorClock
from twisted.trial import unittest

from sora.aio import returns_deferred, sleep, start
from sora.core.errors import Busy, CommitUnknown, DatabaseUnavailable
from sora.storage.postgres.connection import connecting, pool
from sora.storage.postgres.connection.adapter import DatabaseConnection, Rows
from sora.storage.postgres.connection.binary import BinaryStatement
from sora.storage.postgres.connection.database_client import DatabaseClient, DatabaseTransaction
from sora.storage.postgres.connection.hosts import DatabaseAddress, resolve_host
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.connection.pool import ConnectionPool
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.connection.statement import SqlStatement
from tests.integration.database import DatabaseTests, server
from tests.support.waiting import poll_until

SERIALIZATION = "DO $$ BEGIN RAISE EXCEPTION USING ERRCODE = '40001'; END $$"
SLEEPERS = (
    "SELECT count(*) FROM pg_stat_activity"
    " WHERE datname = current_database() AND wait_event = 'PgSleep' AND state = 'active'"
)


def _resume_process(process: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, signal.SIGCONT)


class AdapterTests(DatabaseTests):
    """One pool on one database."""

    pool_max = 2

    @property
    def database(self) -> DatabaseClient:
        return self.store.database

    @property
    def pool(self) -> ConnectionPool:
        return self.store.pool

    def kill(self, pattern: str = "%") -> None:
        """End the store's pooled server processes, as an administrator would."""
        self.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database()"
            " AND application_name = 'sora' AND query NOT LIKE 'LISTEN%%' AND query LIKE %s"
            " AND pid <> pg_backend_pid()",
            (pattern,),
        )

    async def test_health_check_that_loses_its_connection_gets_a_temporary_error(self) -> None:
        pool_query = self.store.pool.query
        self.patch(self.store.pool, "query", lambda _: pool_query("SELECT pg_terminate_backend(pg_backend_pid())"))
        with self.assertRaises(DatabaseUnavailable):
            await self.store.pool.check_server()

    async def test_database_pool_drops_a_connection_to_an_unresponsive_server(self) -> None:
        self.patch(pool, "_CHECK_INTERVAL", 0.05)
        self.patch(pool, "_TRUSTED_TIME", 3_600.0)
        store = await self.open(max_connections=1, silence_max=3_600.0)
        for statement in ("read", "change"):
            rows = await store.database.fetch("SELECT pg_backend_pid()")
            os.kill(rows[0][0], signal.SIGSTOP)
            self.addCleanup(_resume_process, rows[0][0])
            (connection,) = store.pool.connections
            if statement == "read":
                asking = start(store.database.fetch("SELECT pg_backend_pid()"))
            else:
                asking = start(store.database.change("DELETE FROM bodies"))
            await poll_until(lambda connection=connection: connection.is_busy)
            connection.asked_at -= 3_600.0
            if statement == "read":
                # Reading is tried again, on another connection.
                self.assertNotEqual(await asking, rows)
            else:
                with self.assertRaises(CommitUnknown):
                    await asking
        self.assertEqual(store.pool.counters.lost, 2)

    async def test_database_is_reported_unavailable_if_it_hangs_up_during_connect(self) -> None:
        # libpq has closed its descriptor between its last poll and the reactor's next turn.
        with (
            mock.patch(
                "sora.storage.postgres.connection.adapter.os.dup",
                side_effect=OSError(errno.EBADF, "Bad file descriptor"),
            ),
            self.assertRaisesRegex(DatabaseUnavailable, "hung up"),
        ):
            await ConnectionOpener(self.settings, reactor).open()

    async def test_sql_error_is_raised_and_the_connection_stays_usable(self) -> None:
        with self.assertRaises(psycopg2.errors.DivisionByZero):
            await self.database.fetch("SELECT 1 / 0")
        self.assertEqual(await self.database.fetch("SELECT 1"), [(1,)])
        self.assertEqual(self.pool.counters.lost, 0)

    async def test_sql_parameter_with_a_nul_raises_an_error_and_the_connection_stays_usable(self) -> None:
        with self.assertRaises(ValueError):
            await self.database.fetch("SELECT %(x)s", {"x": "a\0b"})
        self.assertEqual((await self.database.fetch("SELECT 1"), self.pool.in_use_count), ([(1,)], 0))

    async def test_eight_megabyte_sql_parameter_comes_back_from_postgresql_unchanged(self) -> None:
        data = os.urandom(8 << 20)
        rows = await self.database.fetch("SELECT %(data)s::bytea", {"data": psycopg2.Binary(data)})
        self.assertEqual(bytes(rows[0][0]), data)

    async def test_database_pool_silently_replaces_an_idle_connection_that_was_killed(self) -> None:
        await self.database.fetch("SELECT 1")
        self.kill()
        self.assertEqual(await self.database.fetch("SELECT 2"), [(2,)])
        await poll_until(lambda: self.pool.counters.lost >= 1)

    async def test_database_read_is_retried_if_its_connection_is_killed(self) -> None:
        database = (await self.open(max_connections=1)).database
        [(first,)] = await database.fetch("SELECT pg_backend_pid()")
        slow_at_first = "SELECT 3 FROM pg_sleep(CASE pg_backend_pid() WHEN %(first)s THEN 30 ELSE 0 END)"
        reading = start(database.fetch(slow_at_first, {"first": first}))
        await poll_until(lambda: self.sql(SLEEPERS)[0][0] > 0)
        self.kill("%pg_sleep%")
        self.assertEqual(await reading, [(3,)])

    # Covers D5 of docs/develop/test-cases.md.
    async def test_database_write_is_not_retried_if_its_connection_dies(self) -> None:
        changing = start(self.database.change("SELECT 3 FROM pg_sleep(30)"))
        await poll_until(lambda: self.sql(SLEEPERS)[0][0] > 0)
        trips = self.pool.counters.round_trips
        self.kill("%pg_sleep%")
        with self.assertRaises(CommitUnknown):
            await changing
        self.assertEqual(self.pool.counters.round_trips, trips)

    # Covers D6 of docs/develop/test-cases.md.
    async def test_cancelled_query_stops_in_postgresql_and_the_connection_stays_usable(self) -> None:
        await self.database.fetch("SELECT 1")
        waiting = start(self.database.fetch("SELECT pg_sleep(30)"))
        await poll_until(lambda: self.sql(SLEEPERS)[0][0] > 0)
        waiting.cancel()
        with self.assertRaises(CancelledError):
            await waiting
        await poll_until(lambda: self.pool.in_use_count == 0)
        self.assertEqual(self.sql(SLEEPERS), [(0,)])
        self.assertEqual((self.pool.counters.cancelled, self.pool.counters.lost), (1, 0))
        self.assertEqual(await self.database.fetch("SELECT 1"), [(1,)])

    # Covers D6 of docs/develop/test-cases.md.
    async def test_database_pool_rolls_back_an_open_transaction_before_reuse(self) -> None:
        with self.assertRaises(psycopg2.errors.DivisionByZero):
            await self.pool.run(lambda c: c.query("BEGIN; CREATE TABLE t (x int); SELECT 1 / 0"))
        await self.pool.run(lambda c: c.query("BEGIN; CREATE TABLE t (x int)"))
        await poll_until(lambda: self.pool.in_use_count == 0)
        self.assertEqual(self.pool.counters.rolled_back, 2)
        self.assertEqual(self.sql("SELECT to_regclass('t')"), [(None,)])
        self.assertEqual(
            self.sql("SELECT count(*) FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'"), [(0,)]
        )

    # Covers D6 of docs/develop/test-cases.md.
    async def test_database_pool_reuses_a_connection_after_rolling_back_its_open_transaction(self) -> None:
        store = await self.open(max_connections=1)
        await store.pool.run(lambda c: c.query("BEGIN"))
        self.assertEqual(await store.database.fetch("SELECT 1"), [(1,)])
        self.assertEqual((store.pool.counters.rolled_back, store.pool.counters.connected), (1, 1))

    # Covers D6 of docs/develop/test-cases.md.
    async def test_cancelled_transaction_is_rolled_back(self) -> None:
        async def body(transaction: DatabaseTransaction) -> None:
            await transaction.fetch("CREATE TABLE t (x int)")
            await transaction.fetch("SELECT pg_sleep(30)")

        working = self.database.transact(body)
        await poll_until(lambda: self.sql(SLEEPERS)[0][0] > 0)
        working.cancel()
        with self.assertRaises(CancelledError):
            await working
        await poll_until(lambda: self.pool.in_use_count == 0)
        self.assertEqual(self.sql("SELECT to_regclass('t')"), [(None,)])

    async def test_database_pool_raises_a_busy_error_if_no_connection_becomes_free_in_time(self) -> None:
        store = await self.open(max_connections=1, pool_wait_max=0.1)
        holding = start(store.database.fetch("SELECT pg_sleep(30)"))
        with self.assertRaises(Busy):
            await store.database.fetch("SELECT 1")
        holding.cancel()
        with self.assertRaises(CancelledError):
            await holding
        await poll_until(lambda: store.pool.in_use_count == 0)
        self.assertEqual(await store.database.fetch("SELECT 1"), [(1,)])

    async def test_database_pool_raises_a_busy_error_at_once_if_its_wait_queue_is_full(self) -> None:
        store = await self.open(max_connections=1, pool_queue_max=1)
        first, second = (start(store.database.fetch("SELECT pg_sleep(0.1)")) for _ in range(2))
        with self.assertRaises(Busy):
            await store.database.fetch("SELECT 1")
        await gatherResults([first, second])

    async def test_database_pool_serves_waiting_queries_in_order_and_skips_cancelled_ones(self) -> None:
        store = await self.open(max_connections=1)
        order: list[int] = []
        waits = [start(store.database.fetch("SELECT 1")).addCallback(lambda _, n=n: order.append(n)) for n in range(5)]
        waits[2].addErrback(lambda failure: failure.trap(CancelledError))
        waits[2].cancel()
        await gatherResults(waits)
        self.assertEqual(order, [0, 1, 3, 4])

    async def test_database_pool_opens_no_more_connections_than_its_limit(self) -> None:
        await gatherResults([start(self.database.fetch("SELECT pg_sleep(0.01)")) for _ in range(20)])
        self.assertLessEqual(len(self.pool.connections), 2)
        self.assertEqual(self.pool.in_use_count, 0)

    async def test_dead_database_connections_leak_no_file_descriptor_or_event_loop_registration(self) -> None:
        await gatherResults([start(self.database.fetch("SELECT pg_sleep(0.02)")) for _ in range(2)])
        # A connection that is killed while it opens makes the pool pause, and refuse requests meanwhile.
        await poll_until(lambda: len(self.pool.connections) == 2)
        before = len(os.listdir("/proc/self/fd"))
        for _ in range(3):
            killed = set(self.pool.connections)
            self.kill()
            await self.database.fetch("SELECT 1")
            await poll_until(lambda killed=killed: self.pool.connections and killed.isdisjoint(self.pool.connections))
        await poll_until(lambda: self.pool.counters.lost >= 3 and len(os.listdir("/proc/self/fd")) <= before)
        watched = [one for one in reactor.getReaders() if isinstance(one, DatabaseConnection)]
        self.assertEqual([one for one in watched if not one.is_alive], [])

    async def test_sql_statement_is_prepared_only_once_per_connection(self) -> None:
        store = await self.open(max_connections=1)
        statement = SqlStatement("SELECT %(x)s::integer + %(x)s::integer, '%%'")
        for number in (1, 2):
            self.assertEqual(await store.database.fetch(statement, {"x": number}), [(2 * number, "%")])
        names = await store.database.fetch("SELECT name FROM pg_prepared_statements")
        self.assertEqual(names, [(statement.name,)])
        self.assertEqual(store.pool.counters.round_trips, 3)

    async def test_sql_statement_is_prepared_again_after_deallocate(self) -> None:
        store = await self.open(max_connections=1)
        statement = SqlStatement("SELECT %(x)s::integer")
        await store.database.fetch(statement, {"x": 1})
        await store.database.fetch("DEALLOCATE ALL")
        self.assertEqual(await store.database.change(statement, {"x": 2}), [(2,)])
        self.assertEqual(await store.database.fetch(statement, {"x": 3}), [(3,)])

    async def test_sql_statement_is_prepared_again_after_a_column_changes_its_type(self) -> None:
        """0A000 says "cached plan must not change result type" in the server's own language."""
        store = await self.open(max_connections=1)
        self.sql("CREATE TABLE changing (x integer)")
        self.addCleanup(self.sql, "DROP TABLE changing")
        statement, binary = (
            SqlStatement("SELECT * FROM changing"),
            BinaryStatement("SELECT x::text, c.* FROM changing AS c"),
        )

        async def within(transaction: DatabaseTransaction) -> Rows:
            return await transaction.fetch(statement)

        for type_, value in (("text", "a"), ("bytea", "b"), ("varchar", "c")):
            await store.database.fetch(statement)
            await store.database.fetch(binary)
            self.sql(f"ALTER TABLE changing ALTER x TYPE {type_} USING x::text::{type_}")
            self.sql("TRUNCATE changing; INSERT INTO changing VALUES (%s)", (value,))
            self.assertEqual(len(await store.database.fetch(binary)), 1)
            self.assertEqual(len(await store.database.transact(within)), 1)
            before = store.pool.counters.round_trips
            await store.database.fetch(statement)
            await store.database.fetch(statement)
            self.assertEqual(store.pool.counters.round_trips, before + 2, "they are prepared anew")

    async def test_database_client_raises_the_original_psycopg2_error_for_unsupported_sql(self) -> None:
        impossible = "SELECT count(*) FROM mailboxes FOR UPDATE"
        for statement in (impossible, SqlStatement(impossible)):
            with self.assertRaises(psycopg2.errors.FeatureNotSupported):
                await self.database.fetch(statement)

    async def test_transaction_is_run_again_after_a_serialization_failure(self) -> None:
        runs = []

        async def body(transaction: DatabaseTransaction) -> int:
            runs.append(1)
            await transaction.fetch("CREATE TABLE IF NOT EXISTS t (x int)")
            if len(runs) < 3:
                await transaction.fetch(SERIALIZATION)
            return len(runs)

        self.assertEqual(await self.database.transact(body), 3)
        self.sql("DROP TABLE t")

    # Covers D5 of docs/develop/test-cases.md.
    async def test_transaction_has_an_unknown_outcome_if_its_connection_dies_during_commit(self) -> None:
        async def body(transaction: DatabaseTransaction) -> None:
            await transaction.fetch("CREATE TEMPORARY TABLE t (x int PRIMARY KEY DEFERRABLE INITIALLY DEFERRED)")
            await transaction.fetch(
                "CREATE FUNCTION pg_temp.slow() RETURNS trigger LANGUAGE plpgsql AS"
                " 'BEGIN PERFORM pg_sleep(30); RETURN NULL; END'"
            )
            await transaction.fetch(
                "CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON t DEFERRABLE INITIALLY DEFERRED"
                " FOR EACH ROW EXECUTE FUNCTION pg_temp.slow()"
            )
            await transaction.fetch("INSERT INTO t VALUES (1)")

        working = self.database.transact(body)
        await poll_until(lambda: self.sql("SELECT 1 FROM pg_stat_activity WHERE query = 'COMMIT' AND state = 'active'"))
        self.kill("COMMIT")
        with self.assertRaises(CommitUnknown):
            await working

    async def test_sql_statement_timeout_raises_a_busy_error(self) -> None:
        store = await self.open(query_timeout=0.1, silence_max=60.0)
        with self.assertRaises(Busy):
            await store.database.fetch("SELECT pg_sleep(30)")

    async def test_queries_work_again_after_a_postgresql_restart(self) -> None:
        server().halt()
        try:
            for _ in range(3):
                with self.assertRaises(DatabaseUnavailable):
                    await self.database.fetch("SELECT 1")
        finally:
            server().start()
        answered = False
        while not answered:
            try:
                answered = await self.database.fetch("SELECT 1") == [(1,)]
            except DatabaseUnavailable:
                await sleep(reactor, 0.02)
        await poll_until(lambda: self.store.feed.is_connected)
        self.flushLoggedErrors(DatabaseUnavailable)


class OpeningTests(DatabaseTests):
    """Finding a server."""

    async def rows(self, **changed: Any) -> Any:
        settings = server().settings(self.settings.name, **changed)
        pool = ConnectionPool(settings, reactor)
        try:
            await pool.start()
            return await pool.query("SELECT 1")
        finally:
            await pool.stop()

    async def test_database_client_tries_the_next_host_if_one_does_not_answer(self) -> None:
        directory = str(server().directory)
        self.assertEqual(await self.rows(socket_dir=None, hosts=("/nowhere", directory)), [(1,)])

    async def test_pool_without_a_minimum_connects_again_after_a_failed_attempt(self) -> None:
        self.patch(pool, "_BACKOFF_FIRST", 0.001)
        spare = ConnectionPool(server().settings(self.settings.name, min_connections=0), reactor)
        self.addCleanup(returns_deferred(spare.stop))
        with mock.patch.object(ConnectionOpener, "open", side_effect=DatabaseUnavailable("away")):
            await spare.start(required=False)
        while spare._retry_call.active():
            await sleep(reactor, 0.001)
        self.assertEqual(await spare.query("SELECT 1"), [(1,)])

    def test_pool_tries_to_connect_every_three_seconds_however_long_an_outage_lasts(self) -> None:
        clock = Clock()
        spare = ConnectionPool(self.settings, clock)
        self.addCleanup(returns_deferred(spare.stop))
        with mock.patch.object(ConnectionOpener, "open", side_effect=DatabaseUnavailable("away")) as opening:
            self.successResultOf(spare.start(required=False))
            for _ in range(20):
                opening.reset_mock()
                clock.advance(3)
                self.assertTrue(opening.called)

    async def test_database_client_detects_a_read_only_server(self) -> None:
        self.sql(f"ALTER DATABASE {self.settings.name} SET default_transaction_read_only = on")
        self.addCleanup(server().execute, "postgres", f"ALTER DATABASE {self.settings.name} RESET ALL")
        opened = await ConnectionOpener(self.settings, reactor).open()
        self.addCleanup(opened.close)
        self.assertFalse(opened.is_writable)
        self.assertEqual(await self.rows(), [(1,)])

    def test_database_socket_is_removed_from_the_event_loop_before_libpq_closes_it(self) -> None:
        memory = MemoryReactorClock()
        connection, watched = DatabaseConnection(memory), []

        def refuse() -> None:
            watched.extend([*memory.getReaders(), *memory.getWriters()])
            raise psycopg2.OperationalError("Connection refused")

        connection._connection, connection._pollingD = mock.Mock(poll=refuse, closed=0), Deferred()
        memory.addWriter(connection)
        # A refused connection is reported as readable and writable at once.
        connection.doRead()
        self.assertEqual((watched, connection._pollingD), ([], None))

    async def test_database_client_connects_even_if_it_cannot_query_the_postgresql_timeline(self) -> None:
        self.patch(connecting, "_ROLE_AND_TIMELINE", "SELECT pg_missing_function()")
        self.assertEqual(await self.rows(connect_timeout=11.0), [(1,)])

    async def test_connecting_to_a_database_host_that_never_answers_times_out(self) -> None:
        with socket.socket() as silent:
            silent.bind(("127.0.0.1", 0))
            silent.listen()
            before = len(reactor.getReaders())
            with self.assertRaisesRegex(DatabaseUnavailable, "in time"):
                await self.rows(
                    socket_dir=None, hosts=("127.0.0.1",), port=silent.getsockname()[1], connect_timeout=0.1
                )
            self.assertEqual(len(reactor.getReaders()), before)

    async def test_database_pool_can_be_stopped_while_it_handles_a_connection_failure(self) -> None:
        pool = ConnectionPool(server().settings(self.settings.name, socket_dir=None, hosts=("/nowhere",)), reactor)
        opening: list[Deferred[Any]] = []
        self.patch(pool, "_running", True)
        self.patch(pool._opener, "start", lambda: opening.append(Deferred()) or opening[-1])
        stopped: list[tuple[object, object]] = []
        asked = pool.query("SELECT 1")
        asked.addErrback(lambda refused: stopped.append((refused.type, start(pool.stop()))))
        while opening:
            opening.pop().errback(DatabaseUnavailable("gone"))
        self.assertEqual([kind for kind, _ in stopped], [DatabaseUnavailable])

    async def test_caller_that_is_refused_can_cancel_another_waiting_query(self) -> None:
        pool = ConnectionPool(server().settings(self.settings.name, socket_dir=None, hosts=("/nowhere",)), reactor)
        self.patch(pool, "_running", True)
        self.patch(pool._opener, "start", Deferred)
        first, second, third = (pool.query("SELECT 1") for _ in range(3))
        first.addErrback(lambda _: second.cancel())
        await pool.stop()
        await first
        for query, error in ((second, CancelledError), (third, DatabaseUnavailable)):
            with self.assertRaises(error):
                await query

    async def test_connecting_to_a_missing_database_fails_with_a_clear_error(self) -> None:
        with self.assertRaisesRegex(DatabaseUnavailable, "does not exist"):
            await ConnectionPool(server().settings("nobody_made_this"), reactor).start()


class _Resolver:
    """A name resolver that knows one name."""

    def __init__(self, addresses: dict[str, list[str]]) -> None:
        self.addresses = addresses
        self.nameResolver = self

    def resolveHostName(self, receiver: Any, host: str) -> None:  # noqa: N802
        receiver.resolutionBegan(None)
        for address in self.addresses.get(host, []):
            receiver.addressResolved(type("Address", (), {"host": address}))
        receiver.resolutionComplete()


class HostResolutionTests(unittest.SynchronousTestCase):
    """Names are resolved by Twisted, never by libpq."""

    @returns_deferred
    async def resolved(self, host: str) -> list[DatabaseAddress]:
        return await resolve_host(host, _Resolver({"db.example.org": ["192.0.2.1", "2001:db8::1"]}))

    def test_database_client_resolves_a_host_name_to_all_its_ip_addresses(self) -> None:
        self.assertEqual(
            self.successResultOf(self.resolved("db.example.org")),
            [("db.example.org", "192.0.2.1"), ("db.example.org", "2001:db8::1")],
        )

    def test_database_host_needs_no_dns_lookup_if_it_is_a_socket_path_or_an_ip_address(self) -> None:
        self.assertEqual(self.successResultOf(self.resolved("/run/postgresql")), [("/run/postgresql", None)])
        self.assertEqual(self.successResultOf(self.resolved("192.0.2.7")), [("192.0.2.7", "192.0.2.7")])

    def test_database_is_reported_unavailable_if_its_host_name_cannot_be_resolved(self) -> None:
        self.failureResultOf(self.resolved("unknown.example.org"), DatabaseUnavailable)

    def test_repr_of_the_database_settings_hides_the_password(self) -> None:
        self.assertNotIn("secret", repr(DatabaseSettings(password="secret")))
