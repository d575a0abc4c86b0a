"""A request that waits for a lock in PostgreSQL takes no connection from the other requests of its process.

The rule is the same for statements and for transactions, and needs no knowledge of the rows that they lock:

* Only a request with a *turn* waits in PostgreSQL for as long as `lock_timeout` allows. There are turns for half of the
  pool's connections. So an ordinary request has one, and runs as it is.
* A request without a turn runs too, but gives up a lock almost at once. It is rolled back, and waits in the process's
  queue. The oldest request of the queue gets the next turn. The others try again now and then, because their locks may
  be free long before those for which the turns wait.
* A request that holds a connection never waits in this queue, because PostgreSQL could not see that deadlock. It takes
  a turn only if one is free. One turn covers all locks of a request, so there is no order of turns.
* A request leaves the queue with an error only after it could have waited both for a connection and in PostgreSQL.
"""

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from itertools import islice
from typing import Any, Final

from twisted.internet.defer import Deferred

from sora.aio import Reactor, sleep, start
from sora.observe.storage_metrics import MAILBOX_BUSY
from sora.storage.postgres.connection.adapter import DatabaseConnection
from sora.storage.postgres.connection.failures import is_lock_timeout
from sora.storage.postgres.connection.settings import DatabaseSettings

BEGIN_WITHOUT_TURN: Final = "BEGIN; SET LOCAL lock_timeout = '5ms'"
COMMIT_WITHOUT_TURN: Final = "SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL lock_timeout = {milliseconds}; COMMIT"
"""Deferred triggers lock mailboxes too. The commit itself waits as usual, because all that notify share one lock."""
_PAUSE_MAX: Final = 0.5
"""Seconds between two attempts. Until then, each pause is as long as the request has waited."""
_WAITERS_PER_PAUSE: Final = 25
"""So many requests in the queue prolong the pauses by once their length. All attempts then need half a connection."""

type Attempt[T] = Callable[[DatabaseConnection, bool], Awaitable[T]]
"""Runs a request on a connection, with a turn or without."""


class _LockWaiter:
    """A request, which may have to wait in the queue."""

    has_turn = False
    pause: Deferred[None] | None = None


class LockTurns:
    """The turns of one pool, and the queue for them."""

    def __init__(self, settings: DatabaseSettings, reactor: Reactor) -> None:
        self._settings = settings
        self._reactor = reactor
        self._free_count = max(settings.max_connections // 2, 1)
        self._queue: dict[_LockWaiter, None] = {}
        self._timed_out_at = 0.0

    def take(self) -> bool:
        """Take a turn that no waiting request needs; False if there is none."""
        if self._free_count <= len(self._queue):
            return False
        self._free_count -= 1
        return True

    def give_back(self) -> None:
        """End a turn."""
        self._free_count += 1
        if self._queue:
            self._wake_oldest()

    def record_timeout(self) -> None:
        """Note that a request has failed because it was not granted a lock."""
        MAILBOX_BUSY.inc()
        self._timed_out_at = self._reactor.seconds()

    async def run[T](
        self, lend: Callable[[Callable[[DatabaseConnection], Deferred[T]]], Deferred[Any]], attempt: Attempt[T]
    ) -> T:
        """Return the result of a request's first attempt that gets its locks. `lend` is `ConnectionPool.run`."""
        waiter, began_at = _LockWaiter(), self._reactor.seconds()
        # A request that has to wait for a connection starts in a callback, which knows no sign-in.
        context = copy_context()
        try:
            while True:
                try:
                    result: T = await lend(lambda one: context.run(start, self._try(waiter, attempt, one)))
                except Exception as error:
                    if waiter.has_turn or not is_lock_timeout(error) or self._has_waited_enough(began_at):
                        raise
                else:
                    return result
                await self._pause(waiter, self._reactor.seconds() - began_at)
        finally:
            if waiter in self._queue:
                del self._queue[waiter]
                self._wake_oldest()

    async def _try[T](self, waiter: _LockWaiter, attempt: Attempt[T], connection: DatabaseConnection) -> T:
        if self._is_next(waiter):
            del self._queue[waiter]
            self._free_count -= 1
        elif not self.take():
            return await attempt(connection, False)
        waiter.has_turn = True
        try:
            return await attempt(connection, True)
        finally:
            self.give_back()

    def _is_next(self, waiter: _LockWaiter) -> bool:
        return waiter in islice(self._queue, self._free_count)

    def _has_waited_enough(self, began_at: float) -> bool:
        """Tell whether a request should fail. While no other one does, the queue is only slow, and gets more time."""
        settings = self._settings
        limit = settings.lock_timeout if self._timed_out_at > began_at else settings.query_timeout
        return bool(self._reactor.seconds() - began_at > settings.pool_wait_max + limit)

    async def _pause(self, waiter: _LockWaiter, waited: float) -> None:
        """Wait for a turn, or for the next attempt without one."""
        self._queue[waiter] = None
        if not self._is_next(waiter):
            seconds = min(max(waited, 0.0), _PAUSE_MAX) * (1 + len(self._queue) / _WAITERS_PER_PAUSE)
            waiter.pause = Deferred()
            await waiter.pause.addTimeout(seconds, self._reactor, onTimeoutCancel=lambda _, __: None)
        # Otherwise requests that fail at once would wake each other in ever deeper calls.
        await sleep(self._reactor, 0)

    def _wake_oldest(self) -> None:
        for waiter in list(islice(self._queue, self._free_count)):
            if waiter.pause is not None and not waiter.pause.called:
                waiter.pause.callback(None)
