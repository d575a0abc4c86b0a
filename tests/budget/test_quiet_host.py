"""What the jobs of a quiet host leave out, and that they notice the next change at once."""

import math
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

    async def test_oldest_connection_is_used_again_after_a_further_one_was_needed(self) -> None:
        await self.start_pool(patience=600.0)
        first = await self.pool.query("SELECT pg_backend_pid()")
        await self.query_beside_busy_connection(CLIENT)
        for _ in range(2):
            self.pool._idle.reverse()
            self.assertEqual(await self.pool.query("SELECT pg_backend_pid()"), first)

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

    async def test_follower_sleeps_only_while_the_place_has_everything(self) -> None:
        job = BackupFollower(self.store, self.describe_place(), reactor=reactor, interval=5.0)
        job._period = 600.0
        await self.follow(job)
        self.assertGreater(job.choose_pause(), 60.0)
        await self.deliver("new")
        await self.write_journal()
        await self.store.leases.acquire("backup copy", "another node", seconds=600.0)
        await job.step()
        self.assertEqual(job.choose_pause(), 5.0)

    async def test_watch_sleeps_only_on_the_node_that_has_claimed_the_period(self) -> None:
        await self.write_journal()
        watches = [self.make_watch(self.make_keeper()) for _ in range(2)]
        for watch in watches * 2:
            watch._period = 600.0
            await watch.step()
        await self.store.journal.request_sign_of_life()
        for watch in watches:
            await watch.step()
        self.assertEqual([watch.choose_pause() > 60.0 for watch in watches], [True, False])
        await self.store.journal.request_sign_of_life()
        with mock.patch.object(watches[0], "wake") as wake:
            await watches[0]._keeper.step()
        wake.assert_called_once()

    async def test_idle_keeper_takes_one_statement_and_reports_the_segment_of_another_node(self) -> None:
        await self.write_journal()
        keeper = self.make_keeper()
        await keeper.step()
        keeper._next_base_check, keeper.on_segment = math.inf, mock.Mock()
        await self.deliver("new")
        await self.write_journal()
        before = self.store.pool.counters.round_trips
        await keeper.step()
        await keeper.step()
        self.assertEqual((self.store.pool.counters.round_trips - before, keeper.on_segment.call_count), (2, 1))

    async def test_keeper_keeps_its_connection_until_the_database_ends_it(self) -> None:
        await self.write_journal()
        keeper, backends = self.make_keeper(), []
        for number in range(3):
            await self.deliver(f"number {number}")
            await keeper.step()
            await keeper.step()
            backends.append(keeper._writer._segment_reader._connection.get_backend_pid())
            if number == 1:
                self.sql("SELECT pg_terminate_backend(%s, 60000)", (backends[1],))
        self.assertEqual([pid == backends[0] for pid in backends], [True, True, False])
        self.assertFalse(await self.store.journal.has_notes())

    async def test_bookkeeping_starts_no_segment_unless_more_changes_with_it(self) -> None:
        await self.deliver("new", is_uploaded=True)
        self.sql("INSERT INTO domain_quotas (domain) VALUES ('example.org') ON CONFLICT DO NOTHING")
        self.sql("INSERT INTO waiting_texts (body_id) SELECT id FROM bodies ON CONFLICT DO NOTHING")
        for bookkeeping, more in (
            ("mailboxes SET recent_from = recent_from + 1, recent = 0", "highest_modseq = highest_modseq + 1"),
            ("domain_quotas SET storage = storage + 1", "storage_max = 5"),
            ("waiting_texts SET due_at = now()", "has_failed = true"),
        ):
            await self.write_journal()
            self.sql(f"UPDATE {bookkeeping}")
            self.assertFalse((await self.store.journal.read_backlog()).has_notes, bookkeeping)
            self.assertTrue(await self.store.journal.has_notes(with_minor=True), bookkeeping)
            self.sql(f"UPDATE {bookkeeping}, {more}")
            self.assertTrue((await self.store.journal.read_backlog()).has_notes, more)
