"""Background jobs: rounds, wakes, failures, stops."""

import random
from collections.abc import Callable
from types import SimpleNamespace

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.errors import DatabaseUnavailable
from sora.jobs.worker import BackgroundWorker, compute_backoff
from sora.storage.requester import Requester, RequestUrgency, get_requester, start_for


class CountingJob(BackgroundWorker):
    """Calls `act` each round and counts."""

    def __init__(self, clock: Clock) -> None:
        super().__init__("test", clock=clock, interval=10.0, backoff_base=4.0)
        self.rounds = 0
        self.act: Callable[[], object] = lambda: False

    async def step(self) -> bool:
        """Do what the test says."""
        self.rounds += 1
        result = self.act()
        return bool(await result if isinstance(result, Deferred) else result)


def make_failing_action(error: Exception) -> Callable[[], object]:
    def act() -> object:
        raise error

    return act


class WorkerTests(unittest.SynchronousTestCase):
    """A job on a clock."""

    def setUp(self) -> None:
        self.patch(random, "random", lambda: 1.0)
        self.clock = Clock()
        self.job = CountingJob(self.clock)

    def tearDown(self) -> None:
        self.successResultOf(self.job.stopService())
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def start_sleeping_job(self) -> Callable[[object], None]:
        """Return the job's listener of the change feed."""
        listeners = []
        self.job.work_feed = SimpleNamespace(subscribe_to_all=lambda listener, urgency: listeners.append(listener))
        self.job.startService()
        return listeners[0]

    def test_sleeping_job_looks_for_unannounced_work_once_a_minute(self) -> None:
        self.start_sleeping_job()
        self.clock.pump([10] * 18)
        self.assertEqual(self.job.rounds, 1 + 3)

    def test_changes_within_an_interval_start_one_round(self) -> None:
        announce = self.start_sleeping_job()
        for _ in range(10):
            announce(None)
            self.clock.advance(1)
        self.assertEqual(self.job.rounds, 2)
        self.clock.pump([10] * 5)
        self.assertEqual(self.job.rounds, 2)

    def test_change_during_a_round_starts_another_one(self) -> None:
        running: Deferred[bool] = Deferred()
        self.job.act = lambda: self.job.rounds == 1 and running
        self.start_sleeping_job()(None)
        running.callback(False)
        self.clock.advance(10)
        self.assertEqual(self.job.rounds, 2)

    def test_job_does_not_sleep_just_after_an_item_has_failed(self) -> None:
        self.job.guard.failed_at = 0.0
        self.start_sleeping_job()
        self.clock.pump([10] * 11)
        self.assertEqual(self.job.rounds, 1 + 6)

    def test_job_reads_objects_in_its_own_name_even_if_a_client_has_started_the_round(self) -> None:
        requesters: list[Requester] = []
        self.job.act = lambda: requesters.append(get_requester())
        start_for(Requester(RequestUrgency.CLIENT, 1), lambda: succeed(self.job.startService()))
        self.assertEqual(requesters, [Requester(RequestUrgency.JOB, "test")])

    def test_job_runs_at_start_and_then_at_its_interval(self) -> None:
        self.job.startService()
        self.assertEqual(self.job.rounds, 1)
        self.clock.advance(9.9)
        self.assertEqual(self.job.rounds, 1)
        self.clock.advance(0.2)
        self.assertEqual(self.job.rounds, 2)

    def test_background_job_runs_immediately_when_it_is_woken(self) -> None:
        self.job.startService()
        self.job.wake()
        self.assertEqual(self.job.rounds, 2)

    def test_background_job_reruns_only_once_if_it_is_woken_five_times_during_a_run(self) -> None:
        gate: Deferred[bool] = Deferred()
        self.job.act = lambda: gate
        self.job.startService()
        for _ in range(5):
            self.job.wake()
        self.assertEqual(self.job.rounds, 1)
        self.job.act = lambda: False
        gate.callback(False)
        self.clock.advance(0)
        self.assertEqual(self.job.rounds, 2)
        self.clock.advance(1)
        self.assertEqual(self.job.rounds, 2)

    def test_background_job_runs_again_immediately_if_work_remains(self) -> None:
        self.job.act = lambda: self.job.rounds < 3
        self.job.startService()
        self.clock.pump([0, 0, 0, 0])
        self.assertEqual(self.job.rounds, 3)

    def test_failing_job_is_retried_with_growing_delays_even_if_it_is_woken_early(self) -> None:
        self.job.act = make_failing_action(DatabaseUnavailable("away"))
        self.job.startService()
        for rounds, delay in ((1, 4.0), (2, 8.0), (3, 16.0)):
            self.assertEqual(self.job.rounds, rounds)
            self.job.wake()
            self.clock.advance(delay - 0.1)
            self.assertEqual(self.job.rounds, rounds)
            self.clock.advance(0.1)
        self.job.act = lambda: False
        self.clock.advance(32)
        rounds = self.job.rounds
        self.job.wake()
        self.assertEqual(self.job.rounds, rounds + 1)

    def test_background_job_logs_an_unexpected_exception_and_continues(self) -> None:
        self.job.act = make_failing_action(ZeroDivisionError())
        self.job.startService()
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        self.job.act = lambda: False
        self.clock.advance(4)
        self.assertEqual(self.job.rounds, 2)

    def test_stopping_a_job_cancels_its_current_run_and_waits_for_it(self) -> None:
        cancelled = []
        self.job.act = lambda: Deferred(cancelled.append)
        self.job.startService()
        self.successResultOf(self.job.stopService())
        self.assertEqual(len(cancelled), 1)
        self.job.wake()
        self.clock.advance(100)
        self.assertEqual(self.job.rounds, 1)

    def test_stopped_job_can_be_started_again(self) -> None:
        self.job.startService()
        self.successResultOf(self.job.stopService())
        self.job.startService()
        self.assertEqual(self.job.rounds, 2)


class BackoffTests(unittest.SynchronousTestCase):
    """`compute_backoff`."""

    def setUp(self) -> None:
        self.patch(random, "random", lambda: 1.0)

    def test_backoff_doubles_up_to_its_maximum(self) -> None:
        waits = [compute_backoff(attempts, 1.0, 10.0) for attempts in range(1, 7)]
        self.assertEqual(waits, [1, 2, 4, 8, 10, 10])

    def test_jitter_never_reduces_the_backoff_to_zero(self) -> None:
        self.patch(random, "random", lambda: 0.0)
        self.assertAlmostEqual(compute_backoff(3, 1.0, 10.0), 0.4)
        self.patch(random, "random", lambda: 0.5)
        self.assertAlmostEqual(compute_backoff(3, 1.0, 10.0), 2.2)

    def test_backoff_does_not_overflow_after_a_huge_number_of_attempts(self) -> None:
        self.assertEqual(compute_backoff(10**6, 1.0, 10.0), 10.0)
