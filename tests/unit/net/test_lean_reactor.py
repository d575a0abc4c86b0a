"""Tests of the lean reactor: the Twisted internals that it needs, event dispatch and errors in protocols."""

import contextlib
import select
from typing import Any

from twisted.internet.epollreactor import EPollReactor
from twisted.internet.error import ConnectionDone, ConnectionLost
from twisted.internet.main import CONNECTION_DONE, CONNECTION_LOST
from twisted.internet.pollreactor import PollReactor
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from sora.aio import call_after_turn
from sora.net import lean_reactor


class Poller:
    """Returns the given events from the first poll."""

    def __init__(self, *events: tuple[int, int]) -> None:
        self.events = list(events)
        self.asked: list[tuple[float, int]] = []

    def poll(self, timeout: float, most: int) -> list[tuple[int, int]]:
        self.asked.append((timeout, most))
        events, self.events = self.events, []
        return events


class Selectable:
    """Returns or raises `does` when it is read or written, and records why it was closed."""

    def __init__(self, does: Any = None) -> None:
        self.does = does
        self.calls: list[str] = []
        self.reason: Any = None

    def fileno(self) -> int:
        return 7

    def doRead(self) -> Any:
        self.calls.append("read")
        return self._do()

    def doWrite(self) -> Any:
        self.calls.append("write")
        return self._do()

    def _do(self) -> Any:
        if isinstance(self.does, type):
            raise self.does
        return self.does

    def connectionLost(self, reason: Failure) -> None:
        self.calls.append("lost")
        self.reason = reason.type


def uninstall(reactor: Any) -> None:
    """Restore the reactor's own loop."""
    vars(reactor).pop("doIteration", None)


class ReactorTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.reactor: Any = EPollReactor()
        self.addCleanup(self.discard, self.reactor, self.reactor._poller)

    def discard(self, reactor: Any, poller: Any) -> None:
        reactor.waker.connectionLost(None)
        with contextlib.suppress(AttributeError):
            poller.close()

    def turn(self, *events: tuple[int, int], **selectables: Selectable) -> Poller:
        """Have the lean reactor find events on descriptors 7 and 8."""
        poller = self.reactor._poller = Poller(*events)
        self.patch(select, "epoll", Poller)
        self.assertTrue(lean_reactor.install(self.reactor))
        self.reactor.removeReader = self.reactor.removeWriter = lambda selectable: None
        for name, selectable in selectables.items():
            self.reactor._selectables[int(name[1:])] = selectable
            # The reactor's own waker may have that very descriptor.
            self.reactor._reads.discard(int(name[1:]))
        self.reactor.doIteration(0.5)
        return poller

    def test_optimized_event_loop_supports_the_installed_twisted_version(self) -> None:
        self.assertTrue(lean_reactor.is_supported(self.reactor))
        self.assertTrue(lean_reactor.install(self.reactor))
        own = self.reactor.doIteration
        self.assertTrue(lean_reactor.install(self.reactor))
        self.assertIs(self.reactor.doIteration, own)
        uninstall(self.reactor)
        self.assertEqual(self.reactor.doIteration, self.reactor.doPoll)

    def test_event_loop_stops_handling_a_batch_of_events_at_its_time_limit(self) -> None:
        times = iter(range(100))
        self.patch(lean_reactor, "monotonic", lambda: next(times) * lean_reactor.BATCH_TIME_MAX / 2)
        talkative = Selectable()
        self.turn(*[(7, select.EPOLLIN)] * 50, _7=talkative)
        self.assertEqual(len(talkative.calls), lean_reactor.CLOCK_CHECK_EVERY)

    def test_optimized_event_loop_is_installed_only_on_the_unmodified_epoll_reactor(self) -> None:
        class Other(EPollReactor):  # type: ignore[misc]
            """A subclass, which may behave differently."""

        for reactor in (Other(), PollReactor()):  # type: ignore[no-untyped-call]
            self.addCleanup(self.discard, reactor, reactor._poller)
            self.assertFalse(lean_reactor.install(reactor))
            self.assertNotIn("doIteration", vars(reactor))
            self.assertTrue(lean_reactor.prepare_reactor(reactor, lean=True))

    def test_optimized_event_loop_is_not_installed_if_twisted_internals_have_changed(self) -> None:
        for name in ("_selectables", "_poller"):
            reactor: Any = EPollReactor()
            self.addCleanup(self.discard, reactor, reactor._poller)
            setattr(reactor, name, None)
            self.assertFalse(lean_reactor.install(reactor))
        self.patch(EPollReactor, "doIteration", lambda reactor, delay: None)
        self.assertFalse(lean_reactor.install(self.reactor))

    def test_lean_transport_is_used_only_if_it_is_enabled_and_the_reactor_supports_it(self) -> None:
        self.assertFalse(lean_reactor.prepare_reactor(Clock(), lean=True))
        self.assertFalse(lean_reactor.prepare_reactor(self.reactor, lean=False))
        self.assertNotIn("doIteration", vars(self.reactor))
        self.assertTrue(lean_reactor.prepare_reactor(self.reactor, lean=True))
        self.assertIn("doIteration", vars(self.reactor))

    def test_reactor_calls_the_matching_handler_for_each_epoll_event(self) -> None:
        reads, writes = Selectable(), Selectable()
        poller = self.turn((7, select.EPOLLIN), (8, select.EPOLLOUT), (9, select.EPOLLIN), _7=reads, _8=writes)
        self.assertEqual((reads.calls, writes.calls), (["read"], ["write"]))
        self.assertEqual(poller.asked, [(0.5, lean_reactor.EVENTS_PER_POLL)])
        both = Selectable()
        uninstall(self.reactor)
        self.turn((7, select.EPOLLIN | select.EPOLLOUT), _7=both)
        self.assertEqual(both.calls, ["read", "write"])

    def test_reactor_runs_a_postponed_call_only_after_handling_all_ready_sockets(self) -> None:
        self.reactor.running = True
        done: list[str] = []

        def first() -> None:
            done.append("first")
            call_after_turn(self.reactor, lambda: done.append("second"))

        one = Selectable(lambda: call_after_turn(self.reactor, first))
        other = Selectable(lambda: done.append("read"))
        for selectable in (one, other):
            selectable.does, selectable.doRead = None, selectable.does
        poller = self.turn((7, select.EPOLLIN), (8, select.EPOLLIN), _7=one, _8=other)
        self.assertEqual(done, ["read", "first", "second"])
        # The poll before the second call did not block.
        self.assertEqual([wait for wait, _ in poller.asked], [0.5, 0])

    def test_reactor_poll_without_a_timeout_blocks_indefinitely(self) -> None:
        poller = self.turn()
        self.reactor.doIteration(None)
        self.assertEqual(poller.asked[-1], (-1, lean_reactor.EVENTS_PER_POLL))

    def test_reactor_leaves_the_epoll_loop_when_a_callback_is_scheduled_or_shutdown_begins(self) -> None:
        self.reactor.running = True
        self.assertEqual([wait for wait, _ in self.turn((7, select.EPOLLIN), _7=Selectable()).asked], [0.5, -1])
        for does in (
            lambda: self.reactor.callLater(0, int),
            lambda: self.reactor.threadCallQueue.append((int, (), {})),
            lambda: setattr(self.reactor, "_justStopped", True),
            lambda: setattr(self.reactor, "running", False),
        ):
            one = Selectable()
            self.patch(one, "_do", does)
            uninstall(self.reactor)
            self.assertEqual(len(self.turn((7, select.EPOLLIN), _7=one).asked), 1)
            self.reactor._newTimedCalls, self.reactor.threadCallQueue = [], []
            self.reactor._justStopped, self.reactor.running = False, True

    def test_reactor_polls_only_until_its_next_timer_is_due(self) -> None:
        self.reactor.running = True
        self.patch(self.reactor, "seconds", lambda: 100.0)
        for delay, waits in ((5.0, [0.5, 5.0]), (0.0, [0.5]), (1e9, [0.5])):
            self.reactor.callLater(delay, int)
            self.reactor._insertNewDelayedCalls()
            uninstall(self.reactor)
            self.assertEqual([wait for wait, _ in self.turn((7, select.EPOLLIN), _7=Selectable()).asked], waits)
            self.reactor._pendingTimedCalls.clear()

    def test_reactor_passes_the_disconnect_reason_to_the_connection(self) -> None:
        for event, does, reason in (
            (select.EPOLLIN, CONNECTION_DONE, ConnectionDone),
            (select.EPOLLIN, CONNECTION_LOST, ConnectionLost),
            (select.EPOLLOUT, CONNECTION_LOST, ConnectionLost),
            (select.EPOLLHUP | select.EPOLLERR, None, ConnectionLost),
        ):
            one = Selectable(does)
            uninstall(self.reactor)
            self.turn((7, event), _7=one)
            self.assertEqual((one.calls[-1], one.reason), ("lost", reason))

    def test_reactor_logs_an_exception_from_one_connection_and_keeps_serving_the_others(self) -> None:
        for event in (select.EPOLLIN, select.EPOLLOUT):
            for error in (ValueError, SystemExit):
                bad, good = Selectable(error), Selectable()
                uninstall(self.reactor)
                self.turn((7, event), (8, event), _7=bad, _8=good)
                self.assertEqual((bad.reason, len(good.calls)), (error, 1))
                self.assertEqual(len(self.flushLoggedErrors(error)), 1)

    def test_reactor_logs_the_exception_and_continues_if_a_connectionlost_callback_raises(self) -> None:
        class Bad(Selectable):
            def connectionLost(self, reason: Failure) -> None:
                raise ValueError("a bug")

        for event, does in ((select.EPOLLIN, CONNECTION_DONE), (select.EPOLLHUP, None)):
            good = Selectable()
            uninstall(self.reactor)
            self.turn((7, event), (8, select.EPOLLIN), _7=Bad(does), _8=good)
            self.assertEqual((len(self.flushLoggedErrors(ValueError)), good.calls), (1, ["read"]))
