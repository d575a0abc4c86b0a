"""States whose data was made by another major version of PostgreSQL than the newest that is installed."""

from pathlib import Path

from twisted.internet import reactor
from twisted.trial import unittest

from sora.embedded import binaries as programs
from sora.embedded import status as cluster
from sora.embedded.postgres import EmbeddedAddress, EmbeddedPostgres
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema.migrate import migrate_database
from tests.integration.embedded.embedded_states import SKIP, StateTests, ask
from tests.support.needs import require


def installed() -> dict[int, Path]:
    """Return the installations by major version; older ones first."""
    found = [] if SKIP else list(programs._identify_binaries(programs._list_installed()))
    return {one.major: one.directory for one in sorted(found, key=lambda one: one.major)}


class VersionTests(StateTests):
    """A test with data of the oldest version of PostgreSQL that is installed."""

    def setUp(self) -> None:
        super().setUp()
        require("system PostgreSQL")
        versions = installed()
        if len(versions) < 2:
            raise unittest.SkipTest("needs two major versions of PostgreSQL")
        (self.older, self.old), *_, (self.newer, self.new) = versions.items()

    async def prepare_old_data(self) -> None:
        """Provide data of the old version with a schema, a setting and a role."""
        await self.create_state_once("old", self._made)
        self.assertEqual(cluster.read_major_version(self.data()), self.older)

    async def _made(self) -> None:
        server = self.server(binaries=self.old)
        at = await server.start()
        settings = DatabaseSettings(socket_dir=at["socket_dir"], user=at["user"], name=at["dbname"])
        await migrate_database(settings, reactor)
        ask(at, "CREATE TABLE kept AS SELECT 7 AS number")
        ask(at, "CREATE SEQUENCE counted; SELECT setval('counted', 41)")
        ask({**at, "user": "postgres"}, "ALTER SYSTEM SET work_mem = '5MB'")
        ask({**at, "user": "postgres"}, "CREATE ROLE onlooker LOGIN IN ROLE pg_read_all_stats")
        ask({**at, "user": "postgres"}, "GRANT onlooker TO sora WITH ADMIN OPTION")
        await server.stop()

    async def start_new_version(self, count: int = 42) -> EmbeddedPostgres:
        """Start the new version and assert that all data was carried over."""
        server = await self.start_and_check(binaries=self.new)
        at = EmbeddedAddress(socket_dir=str(self.state / "postgres" / "run"), user="sora", dbname="sora")
        seen = ask(at, "SELECT nextval('counted'), current_setting('work_mem'), current_setting('fsync')")
        self.assertEqual(seen, [(count, "5MB", "on")])
        self.assertEqual(ask(at, "SELECT count(*) FROM pg_roles WHERE rolname = 'onlooker'"), [(1,)])
        self.assertEqual(cluster.read_major_version(self.data()), self.newer)
        return server

    def list_leftovers(self) -> set[str]:
        """Return the names of leftover files beside the data directory."""
        names = {path.name for path in self.data().parent.iterdir()}
        return {name for name in names if not name.startswith("binaries-")} - {"data", "run"}
