"""U4: a migration that is killed at any of its steps is continued by the next start, and only once.

The proxy interrupts each step by resetting the connection, which PostgreSQL cannot distinguish from a killed program.
One test confirms that with a real SIGKILL of a real server.
"""

from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora import aio
from sora.core.errors import SoraError
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema import migrate
from sora.storage.postgres.store import PostgresStore
from tests.faults.environment import ServerEnvironment
from tests.faults.faulty_proxy import HOST, Direction, FaultAction, FaultyProxy, PostgresFraming, ProxyFault
from tests.integration.database import PORT, server
from tests.support.long import long_test

VERSIONS = [delta.version for delta in migrate.load_deltas()]
RECORD = rb"INSERT INTO schema_version"
MIDWAY_STEPS = 5
"""The number of steps that are interrupted in the middle. All steps are interrupted before and after their commit."""


class MigrationTests(unittest.TestCase):
    """An empty database behind the proxy."""

    timeout = 120

    def setUp(self) -> None:
        self.name = server().create()
        self.addCleanup(server().drop, self.name)
        self.proxy = FaultyProxy(reactor, f"{server().directory}/.s.PGSQL.{PORT}", framing=PostgresFraming)
        self.proxy.start()
        self.addCleanup(self.proxy.stop)

    def make_proxied_settings(self) -> DatabaseSettings:
        """Return the settings for a connection through the proxy."""
        return server().settings(self.name, socket_dir=None, hosts=(HOST,), port=self.proxy.port)

    def read_applied_versions(self) -> list[int]:
        """Return the deltas that the database has."""
        if server().execute(self.name, "SELECT to_regclass('schema_version')") == [(None,)]:
            return []
        return [row[0] for row in server().execute(self.name, "SELECT version FROM schema_version ORDER BY 1")]

    async def interrupt_at(self, fault: ProxyFault) -> None:
        """Start a migration that the fault interrupts."""
        self.proxy.add_fault(fault)
        with self.assertRaises(SoraError):
            await migrate.migrate_database(self.make_proxied_settings(), reactor)
        self.assertTrue(fault.happened.is_done)
        self.proxy.clear_faults()

    # Covers U2 of docs/develop/test-cases.md.
    @long_test
    async def test_schema_migration_resumes_after_an_interruption_before_or_after_any_commit(self) -> None:
        for number, version in enumerate(VERSIONS):
            # Everything of the step is done, but it is not committed.
            await self.interrupt_at(ProxyFault(FaultAction.RESET, Direction.TO_SERVER, rb"^COMMIT"))
            self.assertEqual(self.read_applied_versions(), VERSIONS[:number], version)
            # The step is committed, but the response is lost.
            await self.interrupt_at(ProxyFault(FaultAction.RESET, Direction.TO_CLIENT, rb"^COMMIT"))
            self.assertEqual(self.read_applied_versions(), VERSIONS[: number + 1], version)
        # The functions come last.
        await self.interrupt_at(ProxyFault(FaultAction.RESET, Direction.TO_SERVER, rb"^COMMIT"))
        self.assertEqual(server().execute(self.name, "SELECT count(*) FROM schema_functions"), [(0,)])
        self.assertEqual(await migrate.migrate_database(self.make_proxied_settings(), reactor), [])
        await self.check_database()

    # Covers U2 of docs/develop/test-cases.md.
    @long_test
    async def test_schema_migration_repeats_a_step_that_was_interrupted_halfway(self) -> None:
        for number, version in enumerate(VERSIONS[:MIDWAY_STEPS]):
            await self.interrupt_at(ProxyFault(FaultAction.RESET, Direction.TO_CLIENT, RECORD))
            self.assertEqual(self.read_applied_versions(), VERSIONS[:number], version)
            await self.interrupt_at(ProxyFault(FaultAction.RESET, Direction.TO_SERVER, RECORD, skip=1))
            self.assertEqual(self.read_applied_versions(), VERSIONS[: number + 1], version)
        self.assertEqual(await migrate.migrate_database(self.make_proxied_settings(), reactor), VERSIONS[MIDWAY_STEPS:])
        await self.check_database()

    async def check_database(self) -> None:
        """Check that the migrated database is usable."""
        store = PostgresStore(server().settings(self.name), reactor)
        await store.start()
        try:
            self.assertEqual(await store.checks.find_contradictions(), [])
            self.assertIsNone(await store.accounts.find_login_account("anna@example.org"))
        finally:
            await store.stop()


@long_test
class KilledServerTests(unittest.TestCase):
    """A real server, killed while it migrates."""

    timeout = 120

    def setUp(self) -> Deferred[None]:
        self.environment = ServerEnvironment(reactor, workers=0)
        self.addCleanup(lambda: aio.start(self.environment.stop()))
        return aio.start(self.environment.prepare())

    # Covers U2 of docs/develop/test-cases.md.
    async def test_server_killed_during_a_schema_migration_completes_it_on_restart(self) -> None:
        assert self.environment.proxy is not None
        for skip in (2, 5):
            fault = self.environment.proxy.add_fault(
                ProxyFault(FaultAction.HOLD, Direction.TO_CLIENT, RECORD, skip=skip)
            )
            starting: Any = aio.start(self.environment.start_server())
            starting.addErrback(lambda _: None)
            await fault.happened.wait()
            await self.environment.kill_processes(self.environment.list_processes())
            self.environment.proxy.reset_connections()
            self.environment.proxy.clear_faults()
            await starting
        await self.environment.start_server()
        self.assertEqual(
            [row[0] for row in self.environment.execute_sql("SELECT version FROM schema_version ORDER BY 1")], VERSIONS
        )
        self.assertEqual(await self.environment.find_check_problems(), [])
