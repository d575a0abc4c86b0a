"""Shortens the main loop of Twisted's epoll reactor, through the reactor's private parts.

Twisted handles each event inside a logging context and finds out its type afterwards. `install` replaces the method
that waits for events by a function that calls `doRead` or `doWrite` directly. It repeats that until another call is
due, timed or from a thread. Calls in `after_turn` (`aio.call_after_turn`) run when all events of a turn have been
handled. Errors and lost connections are still handled by Twisted's code. A reactor without the expected private parts
is left unchanged. ADR 6 says what this saves.
"""

import math
import select
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from twisted.internet.interfaces import (
    IReactorFDSet,
)
from twisted.logger import Logger
from twisted.python import log

EVENTS_PER_POLL: Final = 256
"""Maximum events of one poll. Twisted would allocate room for as many events as there are connections, each time."""
BATCH_TIME_MAX: Final = 0.01
"""Seconds after which the reactor checks timers and threads again, however many connections have input."""
CLOCK_CHECK_EVERY: Final = 8
"""Number of events between two looks at the clock."""
_CALL_LISTS: Final = ("_newTimedCalls", "_pendingTimedCalls", "threadCallQueue")
_WAIT_MAX: Final = 3_600.0
"""Seconds. The poller does not accept a wait of months."""
_RETURN_NOW: Final = -2.0


_log = Logger()


def prepare_reactor(reactor: Any, *, lean: bool) -> bool:
    """Install the lean loop if wanted and possible, and log the result; returns whether lean transports can be used."""
    if not lean:
        _log.info("transport: Twisted's own", event="transport-stock")
        return False
    if not IReactorFDSet.providedBy(reactor):
        _log.warn(
            "transport: Twisted's own, because {reactor} watches no descriptors",
            event="transport-unfit",
            reactor=type(reactor).__name__,
        )
        return False
    if install(reactor):
        _log.info("transport: lean, on a lean reactor", event="transport")
    else:
        _log.warn(
            "transport: lean, on Twisted's {reactor} as it is", event="transport-half", reactor=type(reactor).__name__
        )
    return True


def install(reactor: Any) -> bool:
    """Replace the loop of a reactor once; returns False if the reactor is not the supported one."""
    if not is_supported(reactor):
        return False
    if "doIteration" not in vars(reactor):
        reactor.after_turn = []
        reactor.doIteration = _make_iteration(reactor)
    return True


def is_supported(reactor: Any) -> bool:
    """Return whether this is Twisted's epoll reactor with the expected private parts."""
    try:
        from twisted.internet.epollreactor import EPollReactor
    except ImportError:
        return False
    return (
        type(reactor) is EPollReactor
        and EPollReactor.doIteration is EPollReactor.doPoll
        and isinstance(getattr(reactor, "_selectables", None), dict)
        and isinstance(getattr(reactor, "_poller", None), select.epoll)
        and all(callable(getattr(reactor, name, None)) for name in ("_doReadOrWrite", "_disconnectSelectable"))
        and all(isinstance(getattr(reactor, name, None), list) for name in _CALL_LISTS)
        and isinstance(getattr(reactor, "_justStopped", None), bool)
    )


def _make_iteration(reactor: Any) -> Callable[[float | None], None]:
    selectables = reactor._selectables
    other = reactor._doReadOrWrite
    disconnect = reactor._disconnectSelectable
    readable, writable = select.EPOLLIN, select.EPOLLOUT
    after_turn = reactor.after_turn

    def iterate(timeout: float | None) -> None:
        wait = timeout
        while wait is not _RETURN_NOW:
            # Look up the poller each time, because a watchdog may replace it.
            events = reactor._poller.poll(0 if after_turn else -1 if wait is None else wait, EVENTS_PER_POLL)
            ends = monotonic() + BATCH_TIME_MAX if len(events) > CLOCK_CHECK_EVERY else math.inf
            for number, (descriptor, event) in enumerate(events):
                if not number % CLOCK_CHECK_EVERY and ends < math.inf and monotonic() >= ends:
                    # The kernel reports the remaining events again, after those that it has not reported yet.
                    timeout = 0
                    break
                selectable = selectables.get(descriptor)
                if selectable is None:
                    continue
                try:
                    if event == readable:
                        reason = selectable.doRead()
                    elif event == writable:
                        reason = selectable.doWrite()
                    else:
                        _call_guarded(other, selectable, descriptor, event)
                        continue
                except BaseException as error:  # noqa: BLE001  the boundary: as Twisted's reactors do
                    log.err()  # type: ignore[no-untyped-call]
                    reason = error
                if reason:
                    _call_guarded(disconnect, selectable, reason, event == readable)
            if after_turn:
                # Calls that are added meanwhile run after the next turn.
                calls = after_turn[:]
                after_turn.clear()
                for call in calls:
                    _call_guarded(call)
            wait = _find_next_wait(reactor) if events and timeout != 0 else _RETURN_NOW

    return iterate


def _find_next_wait(reactor: Any) -> float | None:
    """Return how long to wait for events, None for no limit, or `_RETURN_NOW` if other calls are due."""
    if reactor._newTimedCalls or reactor.threadCallQueue or reactor._justStopped or not reactor.running:
        return _RETURN_NOW
    if not reactor._pendingTimedCalls:
        return None
    wait: float = reactor._pendingTimedCalls[0].time - reactor.seconds()
    return wait if 0 < wait < _WAIT_MAX else _RETURN_NOW


def _call_guarded(what: Callable[..., object], *arguments: object) -> None:
    """Call a function, and log its errors, so that the reactor continues."""
    try:
        what(*arguments)
    except KeyboardInterrupt:
        raise
    except BaseException:  # noqa: BLE001  the boundary: as Twisted's reactors do
        log.err()  # type: ignore[no-untyped-call]
