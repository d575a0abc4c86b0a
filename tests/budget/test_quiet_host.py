"""What the jobs of a quiet host leave out, and that they notice the next change at once."""

from unittest import mock

from twisted.internet import reactor

from sora import aio
from sora.recovery.backup.follower import BackupFollower
from sora.storage.postgres.connection import pool
from sora.storage.requester import Requester, RequestUrgency, start_for
from tests.integration.database import DatabaseTests, server
from tests.integration.recovery.following_case import FollowingCase
from tests.support.long import long_test

JOB = Requester(RequestUrgency.JOB, "upload")
CLIENT = Requester(RequestUrgency.CLIENT)


class JobConnectionTests(DatabaseTests):
    async def start_pool(self, *, patience: float) -> None:
        self.patch(pool, "JOB_PATIENCE", patience)
        self.pool = pool.ConnectionPool(server().settings(self.settings.name, min_connections=1), reactor)
        self.addCleanup(aio.returns_deferred(self.pool.stop))
        await self.pool.start()

    async def query_beside_busy_connection(self, *requesters: Requester) -> None:
        await self.pool.run(lambda _: aio.gather([start_for(one, self.pool.query, "SELECT 1") for one in requesters]))
        self.assertGreater(self.pool.counters.connected, 1)

    async def test_jobs_that_begin_together_share_a_connection(self) -> None:
        await self.start_pool(patience=600.0)
        with mock.patch.object(self.pool._opener, "start") as opening:
            await aio.gather([start_for(JOB, self.pool.query, "SELECT 1") for _ in range(5)])
        opening.assert_not_called()

    async def test_job_gets_a_further_connection_if_none_becomes_free(self) -> None:
        await self.start_pool(patience=0.001)
        await self.query_beside_busy_connection(JOB)

    async def test_client_behind_a_job_gets_a_further_connection_at_once(self) -> None:
        await self.start_pool(patience=600.0)
        await self.query_beside_busy_connection(JOB, CLIENT)


@long_test
class QuietJournalTests(FollowingCase):
    async def test_health_asks_the_object_store_only_if_no_idle_sign_of_life_counts(self) -> None:
        await self.write_journal()
        watch = self.make_watch()
        watch._period = 600.0
        for _ in range(3):
            self.sql("UPDATE journal_watch SET alive_at = now() - interval '1 hour'")
            await watch.step()
        with mock.patch.object(self.stored, "read_size", wraps=self.stored.read_size) as read_size:
            await watch.check_object_store()
            read_size.assert_not_called()
            await self.deliver("new")
            await watch.step()
            await watch.check_object_store()
            read_size.assert_called_with("health")

    async def test_resting_follower_takes_one_statement_and_copies_the_next_segment_at_once(self) -> None:
        job = BackupFollower(self.store, self.describe_place(), reactor=reactor, interval=5.0)
        job._period = 600.0
        await self.follow(job)
        for _ in range(3):
            job._next_period -= job._period
            await job.step()
        before = self.store.pool.counters.round_trips
        await job.step()
        self.assertEqual(self.store.pool.counters.round_trips - before, 1)
        await self.deliver("new")
        await self.write_journal()
        await job.step()
        self.assertTrue((await self.read_progress()).is_current)

    async def test_keeper_closes_its_connection_only_after_a_quiet_time(self) -> None:
        keeper = self.make_keeper()
        await self.write_journal()
        await self.deliver("new", is_uploaded=True)
        await keeper.step()
        with mock.patch.object(keeper._writer, "close", wraps=keeper._writer.close) as close:
            await keeper.step()
            close.assert_not_called()
            keeper._close_at = 0.0
            await keeper.step()
            close.assert_called_once()
