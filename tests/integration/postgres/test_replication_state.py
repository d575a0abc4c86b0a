"""Tests that the state of replication is read from a real primary and its standby."""

import attrs
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.storage.interfaces.replication import ReplicationState, StandbyState
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.pool import ConnectionPool
from sora.storage.postgres.maintenance.replication import PostgresReplication
from tests.faults.standby import start_pair
from tests.integration.serving import in_thread
from tests.support.long import long_test


class ReplicationStateTests(unittest.TestCase):
    timeout = 120

    async def read_state(self, *hosts: str, user: str = "sora") -> ReplicationState:
        settings = attrs.evolve(self.primary.settings("postgres"), socket_dir=None, hosts=hosts, user=user)
        pool = ConnectionPool(settings, reactor)
        if len(hosts) == 1:
            await pool.start()
            self.addCleanup(lambda: Deferred.fromCoroutine(pool.stop()))
        replication = PostgresReplication(DatabaseClient(pool), settings, reactor)
        replication._settings = settings  # with the longer timeout, for busy machines
        return await replication.read_state()

    @long_test
    async def test_replication_status_is_correct_before_and_after_a_standby_is_promoted(self) -> None:
        self.primary, standby = await in_thread(start_pair)
        self.addCleanup(self.primary.stop)
        self.addCleanup(standby.stop)
        first, second = str(self.primary.directory), str(standby.directory)

        state = await self.read_state(first, second, f"{first}/", f"{first}/missing")
        self.assertEqual(
            [(host.is_primary, host.timeline) for host in state.hosts], [(True, 1), (False, 1), (False, 0)]
        )
        self.assertEqual([one.is_synchronous for one in state.hosts[0].standbys], [True])
        self.assertIsNotNone(state.hosts[0].standbys[0].lag_octets)
        self.assertEqual([one.kind for one in state.find_problems()], ["weak_setting", "no_spare", "host_away"])

        self.primary.execute("postgres", "CREATE ROLE unprivileged LOGIN")
        state = await self.read_state(first, user="unprivileged")
        self.assertEqual(state.hosts[0].standbys, (StandbyState("walreceiver"),))

        await in_thread(standby.promote)
        state = await self.read_state(first, second)
        self.assertTrue(state.describe().startswith(f"primary {second} on timeline 2"), state)
        self.assertIn("second_primary", [one.kind for one in state.find_problems()])
