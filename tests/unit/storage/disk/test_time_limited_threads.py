"""A disk that hangs fails its calls, and one that is only slow does not."""

from queue import Queue
from threading import Event
from typing import Any

from twisted.internet.testing import MemoryReactorClock
from twisted.trial import unittest

from sora.storage.disk import file_threads


class TimeLimitTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.results: Queue[Any] = Queue()
        self.clock: Any = MemoryReactorClock()
        self.clock.callFromThread = lambda *call: self.results.put(call)
        self.clock.removeSystemEventTrigger = lambda _: None
        self.threads = file_threads.TimeLimitedThreads(self.clock, 1, None, 30.0, TimeoutError)
        self.disk, has_begun = Event(), Event()
        self.addCleanup(self.threads.stop)
        self.addCleanup(self.disk.set)
        self.first = self.threads.run(lambda: has_begun.set() or self.disk.wait())
        has_begun.wait()

    def finish_calls(self, count: int) -> None:
        self.disk.set()
        for _ in range(count):
            function, result = self.results.get(timeout=60)
            function(result)

    def test_calls_fail_until_the_disk_answers_again_and_queued_ones_never_run(self) -> None:
        written: list[str] = []
        queued = self.threads.run(written.append, "queued")
        self.clock.pump([15, 15])
        for call in (self.first, queued, self.threads.run(written.append, "refused")):
            self.failureResultOf(call, TimeoutError)
        self.finish_calls(2)
        self.threads.run(written.append, "later")
        self.finish_calls(1)
        self.assertEqual((written, self.clock.getDelayedCalls()), (["later"], []))

    def test_each_answer_gives_the_other_calls_their_full_time(self) -> None:
        second = self.threads.run(int)
        for _ in range(2):
            self.clock.pump([15, 14])
            self.finish_calls(1)
        self.assertEqual(self.successResultOf(second), 0)

    def test_suspended_process_does_not_blame_the_disk(self) -> None:
        self.clock.advance(3_600)
        self.assertNoResult(self.first)

    def test_stop_does_not_wait_for_a_disk_that_hangs(self) -> None:
        self.patch(file_threads, "_STOP_TIME_MAX", 0.0)
        self.assertEqual([thread.daemon for thread in self.threads._pool.threads], [True])
        self.threads.stop()
        self.assertNoResult(self.first)
