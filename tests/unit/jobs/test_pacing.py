"""Jobs whose work can wait give way to clients, and still go on."""

import os
from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.jobs.pacing import JobPacer, read_idle_seconds
from sora.jobs.worker import BackgroundWorker

ROUND = 0.05


class EndlessJob(BackgroundWorker):
    def __init__(self, clock: Clock, pacer: JobPacer, seconds: float) -> None:
        super().__init__("endless", clock=clock, interval=1.0)
        self.pacer = pacer
        self.seconds = seconds
        self.worked = 0.0

    async def step(self) -> bool:
        await aio.sleep(self._clock, self.seconds)
        self.worked += self.seconds
        return True


class JobPacerTests(unittest.SynchronousTestCase):
    def measure_share(
        self, *, idle: float | None, own: float = 0.0, seconds: int = 100, length: float = ROUND
    ) -> float:
        """Return the part of the time in which a job works, given the idle processors and the reactor's load."""
        clock = Clock()
        pacer = JobPacer(
            clock,
            read_idle=lambda: None if idle is None else idle * clock.seconds(),
            read_own=lambda: own * clock.seconds(),
        )
        job = EndlessJob(clock, pacer, length)
        job.startService()
        while (due := min(call.getTime() for call in clock.getDelayedCalls())) < seconds:
            clock.advance(due - clock.seconds())
        self.successResultOf(job.stopService())
        return job.worked / seconds

    def test_job_works_nearly_all_the_time_on_a_host_with_time_to_spare(self) -> None:
        for idle in (0.6, 7.0, None):
            self.assertGreater(self.measure_share(idle=idle), 0.8)

    def test_job_works_a_tenth_of_the_time_while_the_processors_are_busy(self) -> None:
        self.assertApproximates(self.measure_share(idle=0.4), 0.1, 0.01)

    def test_job_gives_way_to_the_clients_of_its_own_process_although_other_processors_are_idle(self) -> None:
        for idle in (3.0, None):
            self.assertApproximates(self.measure_share(idle=idle, own=0.9), 0.1, 0.01)

    def test_a_little_work_is_done_at_once_on_a_busy_host(self) -> None:
        self.assertGreaterEqual(self.measure_share(idle=0.0, seconds=1), 0.5)

    def test_round_that_hangs_is_followed_by_a_short_pause(self) -> None:
        self.assertGreater(self.measure_share(idle=0.0, length=20.0), 0.5)

    def test_idle_time_is_that_of_the_usable_processors(self) -> None:
        path, own = Path(self.mktemp()), min(os.sched_getaffinity(0))
        self.assertIsNone(read_idle_seconds(path))
        path.write_text(f"cpu  1 2 3 900 900 6 7\ncpu{own} 1 2 3 400 100 6 7\ncpu99999 1 2 3 500 800 6 7\nctxt 5\n")
        self.assertEqual(read_idle_seconds(path), 500 / os.sysconf("SC_CLK_TCK"))
