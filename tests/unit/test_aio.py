"""Tests of detached coroutines, `start` and `timeout`."""

from contextvars import ContextVar
from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial import unittest

from sora.aio import DetachedCoroutine, pause, start, timeout

marker: ContextVar[str] = ContextVar("said", default="")


class RunningTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.seen: list[Any] = []
        self.awaited: Deferred[str] = Deferred()

    async def work(self) -> None:
        """Note what happens: wait for a call, then for a result, then for a call again."""
        marker.set("here")
        try:
            await pause()
            self.seen.append(marker.get())
            self.seen.append(await self.awaited)
            await pause()
        except (CancelledError, ValueError) as error:
            self.seen.append(type(error))
            await pause()
        self.seen.append("end")

    def start_paused(self) -> DetachedCoroutine:
        running = DetachedCoroutine(self.work())
        self.assertFalse(running.pausing)
        running.resume()
        self.assertTrue(running.pausing)
        return running

    def test_paused_coroutine_continues_when_resumed_or_when_the_awaited_deferred_fires(self) -> None:
        running = self.start_paused()
        running.resume()
        self.assertEqual((self.seen, running.pausing, marker.get()), (["here"], False, ""))
        self.awaited.callback("result")
        self.assertEqual((self.seen, running.pausing), (["here", "result"], True))
        running.resume()
        self.assertEqual((self.seen[2:], running.pausing), (["end"], False))
        running.cancel()

    def test_awaiting_a_failed_deferred_raises_its_exception(self) -> None:
        running = self.start_paused()
        running.resume()
        self.awaited.errback(Failure(ValueError()))  # type: ignore[no-untyped-call]
        self.assertEqual((self.seen[1:], running.pausing), ([ValueError], True))

    def test_cancelled_coroutine_can_catch_the_error_and_continue(self) -> None:
        paused, waiting = self.start_paused(), self.start_paused()
        paused.cancel()
        self.assertEqual(self.seen, [CancelledError])
        waiting.resume()
        waiting.cancel()
        self.assertEqual(self.seen, [CancelledError, "here", CancelledError])
        for running in (paused, waiting):
            self.assertTrue(running.pausing)
            running.resume()
        self.assertEqual(self.seen[3:], ["end", "end"])


class StartTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.answer: Deferred[int] = Deferred()

    async def double(self) -> int:
        """Return twice the answer, or 0 if cancelled."""
        marker.set("here")
        try:
            result = 2 * await self.answer
        except CancelledError:
            return 0
        self.assertEqual(marker.get(), "here")
        return result

    def test_context_variable_set_in_a_started_coroutine_is_not_visible_to_the_caller(self) -> None:
        async def more() -> int:
            return 1 + await start(self.double())

        waiting = start(more())
        self.assertNoResult(waiting)
        self.assertEqual(marker.get(), "")
        self.answer.callback(3)
        self.assertEqual(self.successResultOf(waiting), 7)

    def test_exception_in_a_started_coroutine_fails_its_deferred(self) -> None:
        waiting = start(self.double())
        self.answer.errback(ValueError())
        self.failureResultOf(waiting, ValueError)

    def test_coroutine_can_return_a_value_when_cancelled(self) -> None:
        waiting = start(self.double())
        waiting.cancel()
        self.assertEqual(self.successResultOf(waiting), 0)

    def test_timeout_on_a_deferred_is_raised_in_the_coroutine_that_awaits_it(self) -> None:
        clock = Clock()
        self.answer.addCallback(lambda result: result + 1)
        limited = timeout(start(self.double()), 1, clock, TimeoutError)
        self.answer.callback(1)
        self.assertEqual((self.successResultOf(limited), clock.getDelayedCalls()), (4, []))
        self.answer = Deferred()
        limited = timeout(self.answer, 1, clock, TimeoutError)
        waiting = start(self.double())
        clock.advance(1)
        self.failureResultOf(waiting, TimeoutError)
