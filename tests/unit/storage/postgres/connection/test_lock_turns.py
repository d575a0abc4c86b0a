"""The queue of requests that wait for locks, against a database that only has locks."""

from collections import Counter
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, fail
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.aio import sleep, start
from sora.core.errors import DatabaseUnavailable
from sora.storage.postgres.connection.lock_turns import LockTurns
from sora.storage.postgres.connection.settings import DatabaseSettings


class LockTimeout(Exception):
    pgcode = "55P03"


class LockTurnTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock: Any = Clock()
        self.turns = LockTurns(DatabaseSettings(max_connections=2), self.clock)
        self.locked_until = {"a": 6.0}
        self.attempts = Counter[bool]()
        self.finished: list[int] = []
        self.is_database_down = False

    def lend(self, job: Any) -> Deferred[Any]:
        return fail(DatabaseUnavailable()) if self.is_database_down else job(None)

    def request(self, number: int, row: str = "a", *, takes: float = 0.0) -> Deferred[None]:
        async def attempt(_: object, has_turn: bool) -> None:
            self.attempts[has_turn] += 1
            gives_up_at = self.clock.seconds() + (10.0 if has_turn else 0.005)
            while self.locked_until[row] > self.clock.seconds():
                if self.clock.seconds() >= gives_up_at:
                    if has_turn:
                        self.turns.record_timeout()
                    raise LockTimeout
                await sleep(self.clock, min(self.locked_until[row], gives_up_at) - self.clock.seconds())
            self.locked_until[row] = self.clock.seconds() + takes
            await sleep(self.clock, takes)
            self.finished.append(number)

        return start(self.turns.run(self.lend, attempt))

    def run_until(self, seconds: float) -> None:
        while (times := [call.getTime() for call in self.clock.getDelayedCalls()]) and min(times) <= seconds:
            self.clock.advance(max(min(times) - self.clock.seconds(), 1e-9))
        self.clock.advance(max(seconds - self.clock.seconds(), 0))

    def test_waiting_requests_follow_each_other_in_order_as_soon_as_the_lock_ends(self) -> None:
        for number in range(12):
            self.request(number)
        self.run_until(5.9)
        self.assertEqual((self.finished, self.attempts[True]), ([], 1))
        self.run_until(6.001)
        self.assertEqual(self.finished, list(range(12)))
        self.assertEqual([self.turns.take(), self.turns.take()], [True, False])

    def test_new_request_gets_no_turn_before_one_that_waits(self) -> None:
        self.turns.take()
        self.request(0)
        self.run_until(1)
        self.turns.give_back()
        self.assertFalse(self.turns.take())

    def test_slow_requests_succeed_although_together_they_take_longer_than_the_lock_timeout(self) -> None:
        for number in range(50):
            self.request(number, takes=1.0)
        self.run_until(57)
        self.assertEqual(len(self.finished), 50)

    def test_requests_outlast_the_timeout_of_the_first_one(self) -> None:
        self.locked_until["a"] = 19.0
        first, *_ = [self.request(number) for number in range(12)]
        self.run_until(19.1)
        self.failureResultOf(first, LockTimeout)
        self.assertEqual(len(self.finished), 11)

    def test_requests_for_an_endless_lock_fail_after_three_timeouts_at_most(self) -> None:
        self.locked_until["a"] = 1e9
        requests = [self.request(number) for number in range(12)]
        self.run_until(30.1)
        for request in requests:
            self.failureResultOf(request, LockTimeout)

    def test_request_fails_in_the_end_even_if_no_turn_times_out(self) -> None:
        self.locked_until["a"] = 1e9
        self.turns.take()
        request = self.request(0)
        self.run_until(69)
        self.assertNoResult(request)
        self.run_until(71)
        self.failureResultOf(request, LockTimeout)

    def test_attempts_of_a_crowd_do_not_grow_with_it(self) -> None:
        for number in range(100):
            self.request(number)
        self.run_until(2)
        before = self.attempts[False]
        self.run_until(5.9)
        self.assertLess(self.attempts[False] - before, 4 * 50)

    def test_cancelled_request_passes_its_turn_on(self) -> None:
        self.turns.take()
        first, _ = self.request(0), self.request(1)
        self.run_until(3)
        self.turns.give_back()
        first.cancel()
        self.clock.advance(0)
        self.failureResultOf(first, CancelledError)
        self.assertEqual(self.attempts[True], 1)

    def test_all_waiting_requests_fail_when_the_database_is_lost(self) -> None:
        self.turns.take()
        requests = [self.request(number) for number in range(300)]
        self.run_until(0.006)
        self.is_database_down = True
        self.turns.give_back()
        self.clock.advance(0)
        for request in requests:
            self.failureResultOf(request, DatabaseUnavailable)
