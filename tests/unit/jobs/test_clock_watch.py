"""Tests of the rule that a clock which jumps is not trusted for a day."""

from datetime import timedelta
from functools import partial
from types import SimpleNamespace
from typing import Any

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.config.storage import CleanupSection
from sora.jobs import clock_watch, worker
from sora.jobs.clock_watch import REPAIR_INTERVAL, ClockWatcher
from sora.jobs.collect import Collector
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.clock import ClockState
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects

HOUR = 3_600
DAY = 24 * HOUR
YEAR = 365 * DAY


class ClockJumpTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.wall = Clock()
        self.wall.advance(50 * YEAR)
        self.monotonic = Clock()
        self.store: Any = BlockingStore(self.wall)
        database = self.store.database
        with_monotonic = SimpleNamespace(
            fetch=database.fetch, change=database.change, pool=SimpleNamespace(reactor=self.monotonic)
        )
        self.patch(self.store.database_clock, "_database", with_monotonic)
        self.patch(worker, "datetime", SimpleNamespace(now=lambda _: self.read_state().now))
        self.patch(clock_watch, "read_confirmed_time", lambda: None)
        self.watcher = ClockWatcher(self.store.database_clock, clock=self.monotonic)
        self.run_for(0)

    def read_state(self) -> ClockState:
        return self.successResultOf(self.store.database_clock.read_state())

    def run_for(self, seconds: float) -> None:
        self.wall.advance(seconds)
        self.monotonic.advance(seconds)
        self.successResultOf(aio.start(self.watcher.step()))

    def jump(self, seconds: float) -> None:
        self.wall.advance(seconds)
        self.run_for(1)

    def run_for_hours(self, hours: int) -> None:
        for _ in range(hours * 6):
            self.run_for(600)

    def delete_account(self) -> None:
        account = self.successResultOf(self.store.accounts.create("bob@example.org", "hash", []))
        self.successResultOf(self.store.accounts.set_status(account, AccountStatus.DELETED))

    def survives_cleanup(self) -> bool:
        collector = Collector(self.store.bodies, MemoryObjects(self.wall), clock=self.wall, settings=CleanupSection())
        collector.database_clock = self.store.database_clock
        self.successResultOf(aio.start(collector.step()))
        return bool(self.successResultOf(self.store.database.fetch("SELECT FROM accounts WHERE id > 0")))

    def test_cleanup_that_is_the_first_to_see_a_jump_waits_for_a_day_of_running_time(self) -> None:
        self.delete_account()
        self.wall.advance(YEAR)
        self.assertTrue(self.survives_cleanup())
        self.run_for_hours(23)
        self.assertTrue(self.survives_cleanup())
        self.assertIn("another 1.0 hours", self.read_state().describe_doubt())
        self.run_for_hours(1)
        self.assertFalse(self.survives_cleanup())

    def test_account_deleted_while_the_clock_was_behind_gets_its_whole_grace_period(self) -> None:
        self.jump(-YEAR)
        self.delete_account()
        self.jump(YEAR)
        self.run_for_hours(25)
        self.run_for(12 * DAY)
        self.assertTrue(self.survives_cleanup())
        self.run_for(DAY)
        self.assertFalse(self.survives_cleanup())

    def test_time_server_ends_the_doubt_only_if_it_agrees_with_the_database(self) -> None:
        self.delete_account()
        self.patch(clock_watch, "read_confirmed_time", lambda: self.wall.seconds() - YEAR)
        self.jump(YEAR)
        self.assertTrue(self.survives_cleanup())
        self.patch(clock_watch, "read_confirmed_time", self.wall.seconds)
        self.run_for(20)
        self.assertFalse(self.survives_cleanup())

    def test_time_server_that_corrects_a_slow_clock_shortens_no_grace_period(self) -> None:
        self.jump(-YEAR)
        self.delete_account()
        self.patch(clock_watch, "read_confirmed_time", self.wall.seconds)
        self.jump(YEAR)
        self.assertTrue(self.read_state().is_trusted)
        self.assertTrue(self.survives_cleanup())

    def test_host_that_sleeps_every_night_purges_deleted_accounts(self) -> None:
        self.delete_account()
        for _ in range(15):
            self.run_for(10 * HOUR)
            self.jump(14 * HOUR)
        self.assertFalse(self.survives_cleanup())

    def test_small_corrections_and_long_outages_of_the_database_are_no_jumps(self) -> None:
        self.jump(HOUR)
        self.jump(-HOUR)
        self.run_for(5 * DAY)
        self.assertTrue(self.read_state().is_trusted)

    def test_start_allows_two_days_since_the_last_record(self) -> None:
        for is_trusted in (True, True, False):
            self.wall.advance(DAY)
            self.assertEqual(self.read_state().is_trusted, is_trusted)

    def test_lease_taken_while_the_clock_was_ahead_ends_with_the_correction(self) -> None:
        take = partial(self.store.leases.acquire, "job", "", seconds=60)
        self.jump(DAY)
        self.successResultOf(take())
        self.jump(-DAY)
        self.assertEqual([self.successResultOf(take()) for _ in range(2)], [2, None])

    def test_pause_from_an_unnoticed_jump_ends_within_an_hour_and_an_ordinary_one_stays(self) -> None:
        pauses = {"wrong": YEAR, "ordinary": 7 * DAY}
        for name, seconds in pauses.items():
            self.successResultOf(self.store.leases.acquire(name, "", seconds=seconds))
        self.run_for(REPAIR_INTERVAL)
        turns = [self.successResultOf(self.store.leases.acquire(name, "", seconds=1)) for name in pauses]
        self.assertEqual(turns, [2, None])

    def test_host_whose_clock_differs_from_that_of_the_database_is_not_trusted(self) -> None:
        state = self.read_state()
        self.assertEqual(state.describe_doubt(state.now + timedelta(minutes=5)), "")
        self.assertIn("differ", state.describe_doubt(state.now + timedelta(days=1)))
