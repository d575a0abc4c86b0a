"""A connection pooler in session mode works; one in transaction mode is refused at startup."""

from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred

from sora.aio import sleep, start
from sora.core.errors import ConfigurationInvalid
from sora.core.processes.events import FeedLost
from sora.storage.postgres.connection import pooling, server_checks
from sora.storage.postgres.connection.binary import BinaryStatement
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.connection.server_checks import count_available_connections, examine_server
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.store import PostgresStore
from tests.integration.database import PORT, DatabaseTests, server
from tests.integration.postgres.pooler import Mode, Pooler

IN_FORCE = """
SELECT current_setting('statement_timeout'), current_setting('lock_timeout'), current_setting('jit'),
       current_setting('timezone')
"""
WANTED = ("7s", "3s", "off", "UTC")
LIMITS = {"query_timeout": 7.0, "lock_timeout": 3.0}


class PoolerTests(DatabaseTests):
    """The test's database, by way of a pooler."""

    async def start_pooler(self, mode: Mode, **how: Any) -> DatabaseSettings:
        """Start a pooler and return how to reach the database through it."""
        self.pooler = Pooler(server().directory / f".s.PGSQL.{PORT}", mode, **how)
        await self.pooler.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(self.pooler.stop()))
        return server().settings(
            self.settings.name, socket_dir=None, hosts=("127.0.0.1",), port=self.pooler.port, **LIMITS
        )

    async def store_behind(self, mode: Mode) -> PostgresStore:
        store = PostgresStore(await self.start_pooler(mode), reactor)
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        return store

    async def test_startup_check_accepts_a_database_pooler_in_session_mode(self) -> None:
        settings = await self.start_pooler(Mode.SESSION)
        self.assertGreater((await examine_server(settings, reactor, unsafe=True)).free_connections, 50)
        self.assertEqual(await migrate_database(settings, reactor), [])
        self.assertEqual(self.pooler.refused, [])

    async def test_startup_check_detects_how_many_connections_the_database_pooler_allows(self) -> None:
        settings = await self.start_pooler(Mode.SESSION, size=4)
        examined = await examine_server(settings, reactor, unsafe=True)
        opened: list[Any] = []
        open_connection = ConnectionOpener.open

        async def open_and_record(opener: ConnectionOpener) -> Any:
            opened.append(connection := await open_connection(opener))
            return connection

        async def wait_for_connections(*_: Any) -> None:
            """The count ends after a quiet second, which a slow PostgreSQL must not cause."""
            await sleep(reactor, 0.01)
            while len(opened) < available:
                await sleep(reactor, 0.01)

        self.patch(ConnectionOpener, "open", open_and_record)
        self.patch(server_checks, "sleep", wait_for_connections)
        for wanted, available in ((3, 3), (9, 4)):
            while self.pooler.sessions:
                await sleep(reactor, 0.01)
            opened.clear()
            self.assertEqual(await count_available_connections(wanted, examined, settings, reactor), available)
        direct = await examine_server(self.settings, reactor, unsafe=True)
        self.assertEqual(await count_available_connections(9, direct, self.settings, reactor), direct.free_connections)

    async def test_sql_timeouts_stay_in_force_behind_a_connection_pooler(self) -> None:
        store = await self.store_behind(Mode.SESSION)
        for _ in range(2):
            self.assertEqual(await store.database.fetch(IN_FORCE), [WANTED])
            # Prepared and, the second time, past psycopg2.
            for _ in range(2):
                rows = await store.database.fetch(BinaryStatement("SELECT current_setting('statement_timeout')"))
                self.assertEqual(rows, [("7s",)])
            (process,) = (await store.database.fetch("SELECT pg_backend_pid()"))[0]
            self.sql("SELECT pg_terminate_backend(%s, 5000)", (process,))
        self.assertGreater(store.pool.counters.lost, 0)

    async def test_new_database_connection_is_set_up_with_only_two_sql_statements(self) -> None:
        store = await self.store_behind(Mode.SESSION)
        self.assertEqual({connection.statement_count for connection in store.pool.connections}, {2})

    async def test_sql_statement_can_be_cancelled_through_a_database_pooler(self) -> None:
        store = await self.store_behind(Mode.SESSION)
        waiting = start(store.database.fetch("SELECT pg_sleep(30)"))
        sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        while self.sql(sleeping) != [(1,)]:
            await sleep(reactor, 0.01)
        waiting.cancel()
        with self.assertRaises(CancelledError):
            await waiting
        while store.pool.in_use_count:
            await sleep(reactor, 0.01)
        self.assertEqual((self.sql(sleeping), store.pool.counters.lost), ([(0,)], 0))

    async def test_change_feed_resumes_after_it_reconnects_through_a_connection_pooler(self) -> None:
        store = await self.store_behind(Mode.SESSION)
        heard: list[Any] = []
        store.feed.subscribe_to_all(heard.append)
        self.sql("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE query LIKE '%LISTEN %sora'")
        while heard != [FeedLost(), FeedLost()]:
            await sleep(reactor, 0.01)
        self.sql("NOTIFY sora, '7:9'")
        while len(heard) < 3:
            await sleep(reactor, 0.01)
        self.assertEqual((heard[2].mailbox, heard[2].modseq), (7, 9))

    async def assert_refused(self, settings: DatabaseSettings) -> None:
        with self.assertRaises(ConfigurationInvalid) as caught:
            await examine_server(settings, reactor, unsafe=True)
        (complaint,) = caught.exception.complaints
        self.assertIn(f"127.0.0.1, port {settings.port}, is a connection pooler in transaction mode", complaint)
        self.assertEqual(self.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"), [(0,)])

    async def test_startup_check_refuses_a_database_pooler_in_transaction_mode(self) -> None:
        await self.assert_refused(await self.start_pooler(Mode.TRANSACTION))

    async def test_startup_check_refuses_a_round_robin_database_pooler(self) -> None:
        settings = await self.start_pooler(Mode.TRANSACTION, in_turn=True)
        busy = [await ConnectionOpener(settings, reactor).start() for _ in range(2)]
        for word in ("BEGIN", "COMMIT"):
            for connection in busy:
                await connection.query(word)
        for connection in busy:
            connection.close()
        self.assertEqual(len(self.pooler.sessions), 2)
        await self.assert_refused(settings)

    async def test_startup_check_refuses_a_database_pooler_that_drops_notifications(self) -> None:
        self.patch(pooling, "_WHO", "SELECT 1")
        self.patch(pooling, "HEARD_WITHIN", 0.1)
        await self.assert_refused(await self.start_pooler(Mode.TRANSACTION))
