"""The hashing pool bounds what runs and what waits."""

import threading

from twisted.internet import defer, reactor
from twisted.internet.task import Clock, deferLater
from twisted.trial import unittest

from sora.auth import hashing_pool as pools
from sora.auth.build import make_authenticator
from sora.auth.hashing_pool import (
    PAUSE_FACTOR,
    PAUSE_MAX,
    HashingPool,
    HashingPriority,
    HashingRequester,
)
from sora.config.auth import AuthSection
from sora.core.errors import Busy
from sora.protocols.sasl.passwords import hash_password
from tests.support.blocking_store import BlockingStore

ANY_REQUESTER = HashingRequester()


class PoolTests(unittest.TestCase):
    """Real threads."""

    async def make_busy_pool(
        self, queue_max: int, *turns: HashingRequester
    ) -> tuple[HashingPool, threading.Event, list[str]]:
        """Return a pool whose threads block until the event is set, the event, and a list for finished jobs."""
        pool = HashingPool(reactor, threads=1, queue_max=queue_max)
        pool.start()
        gate, done = threading.Event(), []
        self.addCleanup(pool.stop)
        self.addCleanup(gate.set)
        for turn in turns:
            running = threading.Event()

            def work(running: threading.Event = running) -> None:
                running.set()
                gate.wait(60)

            pool.run(turn, work)
            await defer.ensureDeferred(self._wait_for_event(running))
        return pool, gate, done

    async def test_password_hashing_pool_refuses_jobs_if_it_is_full_or_stopped(self) -> None:
        pool, gate, done = await self.make_busy_pool(2, ANY_REQUESTER)
        waiting = [pool.run(ANY_REQUESTER, done.append, "x"), pool.run(ANY_REQUESTER, done.append, "y")]
        self.failureResultOf(pool.run(ANY_REQUESTER, done.append, "z"), Busy)
        self.assertFalse(pool.has_room(ANY_REQUESTER))
        self.assertEqual(pool.job_count, 3)
        gate.set()
        pool.stop()
        for one in waiting:
            self.failureResultOf(one, Busy)
        self.failureResultOf(pool.run(ANY_REQUESTER, done.append, "z"), Busy)
        self.assertEqual(done, [])

    async def test_job_without_a_client_is_dropped_unless_it_is_one_of_several_guesses(self) -> None:
        pool, gate, done = await self.make_busy_pool(100, ANY_REQUESTER)
        left = pool.run(HashingRequester(is_wanted=lambda: False), done.append, "left")
        guess = pool.run(HashingRequester(is_wanted=lambda: False, is_guess=lambda: True), done.append, "guess")
        gate.set()
        await guess
        self.failureResultOf(left, Busy)
        self.assertEqual(done, ["guess"])

    async def test_password_hashing_queue_is_ordered_by_priority_then_round_robin(self) -> None:
        pool, gate, done = await self.make_busy_pool(100, ANY_REQUESTER)
        waits = [pool.run(HashingRequester("a"), done.append, f"a{number}") for number in range(3)]
        waits += [pool.run(HashingRequester("b"), done.append, f"b{number}") for number in range(2)]
        waits.append(pool.run(HashingRequester("a", lambda: HashingPriority.FIRST), done.append, "home"))
        gate.set()
        await defer.gatherResults(waits)
        self.assertEqual(done, ["home", "a0", "b0", "a1", "b1", "a2"])

    async def test_password_hashing_queue_lets_a_new_network_overtake_networks_with_a_backlog(self) -> None:
        pool, gate, done = await self.make_busy_pool(100, ANY_REQUESTER)
        waits = [pool.run(HashingRequester(f"n{number % 10}"), done.append, "old") for number in range(50)]
        waits[10].addCallback(lambda _: pool.run(HashingRequester("new"), done.append, "new"))
        gate.set()
        await defer.gatherResults(waits)
        self.assertLess(done.index("new"), 14)

    async def test_password_hashing_pool_still_serves_other_networks_when_one_network_floods_it(self) -> None:
        pool, gate, done = await self.make_busy_pool(10, ANY_REQUESTER)
        taken = [pool.run(HashingRequester("greedy"), done.append, "greedy") for _ in range(12)]
        self.assertEqual([one.called for one in taken], [False] * 10 + [True] * 2)
        for one in taken[10:]:
            self.failureResultOf(one, Busy)
        modest = pool.run(HashingRequester("modest"), done.append, "modest")
        gate.set()
        await modest
        self.assertEqual(done, ["greedy", "modest"])
        await defer.gatherResults(taken[:10])

    async def test_low_priority_password_hashing_job_does_not_delay_other_jobs(self) -> None:
        # Without the pause, the low-priority thread is free in the next reactor turn, even on a busy machine.
        self.patch(pools, "PAUSE_FACTOR", 0.0)
        last, ranks = HashingRequester("bad", lambda: HashingPriority.LAST), [HashingPriority.NEXT]
        pool, gate, done = await self.make_busy_pool(10, ANY_REQUESTER, last)
        found_out = pool.run(HashingRequester("found out", lambda: ranks[0]), done.append, "found out")
        gone = pool.run(HashingRequester("bad", lambda: HashingPriority.LAST, lambda: False), done.append, "gone")
        ranks[0] = HashingPriority.LAST
        good = pool.run(HashingRequester("good"), done.append, "good")
        self.assertEqual(pool.job_count, 5)
        gate.set()
        await good
        await found_out
        self.assertEqual(sorted(done), ["found out", "good"])
        await self.assertFailure(gone, Busy)
        await deferLater(reactor, 0)  # type: ignore[arg-type]
        self.assertEqual(pool.job_count, 0)

    async def test_low_priority_hashing_jobs_pause_while_normal_jobs_run(self) -> None:
        clock = Clock()
        clock.callFromThread = reactor.callFromThread  # type: ignore[attr-defined]
        pool = HashingPool(clock, threads=1)
        pool.start()
        self.addCleanup(pool.stop)
        last, done = HashingRequester("bad", lambda: HashingPriority.LAST), []
        first = pool.run(last, threading.Event().wait, 0.01)
        second = pool.run(last, done.append, "second")
        await first
        (pause,) = clock.getDelayedCalls()
        self.assertGreaterEqual(pause.getTime(), 0.01 * PAUSE_FACTOR)
        await pool.run(HashingRequester("good"), done.append, "good")
        self.assertEqual(done, ["good"])
        clock.advance(PAUSE_MAX)
        await second
        self.assertEqual(done, ["good", "second"])

    async def _wait_for_event(self, event: threading.Event) -> None:
        from twisted.internet.threads import deferToThread

        await deferToThread(event.wait, 5)

    async def test_login_succeeds_with_the_real_thread_pool_for_password_hashing(self) -> None:
        store = BlockingStore(reactor)  # type: ignore[arg-type]
        await store.accounts.create("a@example.org", hash_password("pw", cost=4), ())
        configured = make_authenticator(AuthSection(bcrypt_cost=10), store.accounts, reactor)
        configured.start()
        self.addCleanup(lambda: defer.ensureDeferred(configured.stop()))
        user = await configured.sign_in("a@example.org", "pw", mechanism="LOGIN", protocol="imap", peer="")
        self.assertEqual(user.address, "a@example.org")

    def test_stopping_a_password_hashing_pool_that_never_started_is_harmless(self) -> None:
        pool = HashingPool(reactor)
        pool.stop()
        self.failureResultOf(pool.run(ANY_REQUESTER, int), Busy)
