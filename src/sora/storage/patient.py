"""Lets long commands wait while an object store is throttling or away. The server never waits like this.

Only `StoreInterrupted` is waited for. Every other outcome, also a refusal, shows that the store is there.

| state    | a request                                        | the state ends                                   |
|----------|--------------------------------------------------|--------------------------------------------------|
| normal   | is sent at once                                  | when a request is interrupted                    |
| outage   | waits for its turn: one is sent after each pause | when such a request is answered, or at the limit |
| given up | fails at once with `StoreStaysAway`              | never                                            |
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from sora import aio
from sora.core.errors import ObjectStoreUnavailable, StoreInterrupted, StoreStaysAway
from sora.core.formats.units import format_duration
from sora.storage.interfaces.objects import ObjectStore

PAUSE_MIN: Final = 0.5
PAUSE_MAX: Final = 5.0
"""Seconds between two requests in an outage. The pause is half of the time that has passed, within these bounds."""
REMINDER_INTERVAL: Final = 60.0
"""Minimum seconds between two lines that say that the command waits."""
ONE_OBJECT_SHARE: Final = 0.1
"""The share of the limit for which a single object is awaited, if the store returns others."""
RESUMING_ADVICE: Final = "the same command continues where it stopped"


class OutageWaiter:
    """Repeats the interrupted requests to one store, and tells the operator about it. Times are in seconds."""

    def __init__(
        self,
        *,
        now: Callable[[], float],
        sleep: Callable[[float], Awaitable[None]],
        name: str,
        tell: Callable[[str], None],
        wait_max: float,
        first_wait_max: float = math.inf,
    ) -> None:
        """`name` is such as "the bucket mail". `first_wait_max` is the limit until the store has answered once."""
        self._now = now
        self._sleep = sleep
        self._name = name
        self._tell = tell
        self._wait_max = wait_max
        self._first_wait_max = min(first_wait_max, wait_max)
        self._has_answered = False
        self._is_turn_taken = False
        self._queue: deque[Deferred[None]] = deque()
        self._outage_began: float | None = None
        self._next_attempt = -math.inf
        self._told_at = -math.inf
        self._is_outage_told = False
        self._final_text: str | None = None

    async def send[T](
        self, request: Callable[[], Awaitable[T]], read_other: Callable[[], Awaitable[bool]] | None = None
    ) -> T:
        """Return the result of a request, which is repeated as often as needed. Raises its errors, `StoreStaysAway`.

        `read_other` tells whether another object can be read. If so, a request that keeps failing is given up alone.
        """
        first_failed, is_suspect = math.inf, False
        while True:
            has_turn, fails_alone = await self._wait_for_turn(), False
            try:
                while has_turn and (pause := self._next_attempt - self._now()) > 0:
                    await self._sleep(pause)
                # The other object comes first, because an open circuit breaker refuses requests during its trial.
                fails_alone = is_suspect and read_other is not None and await read_other()
                return await self._send_once(request, has_turn=has_turn)
            except StoreInterrupted as error:
                if fails_alone and not error.is_throttled:
                    self._end_outage()
                    text = f"{self._name} returns other objects, but not this one: {error}"
                    raise ObjectStoreUnavailable(text) from error
                # Before its first failure, the request may only have waited in the store's queue.
                first_failed = min(first_failed, self._now())
                is_suspect = not error.is_throttled and self._now() - first_failed >= self._wait_max * ONE_OBJECT_SHARE
                self._record_interruption(error, first_failed)
            finally:
                if has_turn:
                    self._pass_turn()

    async def _wait_for_turn(self) -> bool:
        """Return when a request may go on: True if it is the one that tries the store during an outage."""
        while self._final_text is None:
            if self._outage_began is None:
                return False
            if not self._is_turn_taken:
                self._is_turn_taken = True
                return True
            waiting: Deferred[None] = Deferred(self._queue.remove)
            self._queue.append(waiting)
            await waiting
        raise StoreStaysAway(self._final_text)

    def _pass_turn(self) -> None:
        """Wake the next waiting request, or all if the outage is over or given up."""
        self._is_turn_taken = False
        while self._queue and not self._is_turn_taken:
            self._queue.popleft().callback(None)

    async def _send_once[T](self, request: Callable[[], Awaitable[T]], *, has_turn: bool) -> T:
        try:
            result = await request()
        except ObjectStoreUnavailable as error:
            if has_turn and not isinstance(error, StoreInterrupted):
                self._end_outage()
            raise
        self._has_answered = True
        # A request that was sent before the outage says nothing about its end.
        if has_turn:
            self._end_outage()
        return result

    def _record_interruption(self, error: StoreInterrupted, first_failed: float) -> None:
        """Plan the next attempt, and say that the command waits. Raises `StoreStaysAway` at the limit."""
        now = self._now()
        self._has_answered |= error.has_answered
        if self._outage_began is None:
            self._outage_began = now
        # Answers to other requests, such as reads while writes fail, must not let one request wait for ever.
        waited = now - min(self._outage_began, first_failed)
        limit = self._wait_max if self._has_answered else self._first_wait_max
        if self._final_text is None and waited >= limit:
            trouble = f"has been unavailable for {waited:.0f} s" if self._has_answered else "has never answered"
            advice = "Nothing is lost" if self._has_answered else "Check its endpoint. Nothing is lost"
            reason = str(error).rstrip(".")
            self._final_text = f"{self._name} {trouble}: {reason}. {advice}: {RESUMING_ADVICE}"
        if self._final_text is not None:
            raise StoreStaysAway(self._final_text) from error
        pause = max(min(max(waited / 2, PAUSE_MIN), PAUSE_MAX), error.retry_after)
        self._next_attempt = max(self._next_attempt, now + min(pause, limit - waited))
        if now - self._told_at >= REMINDER_INTERVAL:
            since = f"still waiting after {waited:.0f} s" if self._is_outage_told else "waiting"
            self._tell(f"{since} for {self._name}, at most {format_duration(limit)}: {error}")
            self._told_at, self._is_outage_told = now, True

    def _end_outage(self) -> None:
        if self._is_outage_told:
            self._tell(f"{self._name} answers again, and the command goes on")
        self._outage_began, self._is_outage_told = None, False


class PatientObjectStore:
    """Implements `ObjectStore` around an undecoded one. Methods also raise `StoreStaysAway`.

    A request may take as long as `wait_max`, so callers must not set a timeout of their own.
    """

    def __init__(
        self,
        inner: ObjectStore,
        reactor: IReactorTime,
        *,
        name: str,
        tell: Callable[[str], None],
        wait_max: float,
        first_wait_max: float = math.inf,
    ) -> None:
        """The keywords are those of `OutageWaiter`."""
        self._inner = inner
        self._waiter = OutageWaiter(
            now=reactor.seconds,
            sleep=partial(aio.sleep, reactor),
            name=name,
            tell=tell,
            wait_max=wait_max,
            first_wait_max=first_wait_max,
        )
        self._last_read_key: str | None = None

    def put(self, key: str, data: bytes) -> Deferred[None]:
        return self._send(lambda: self._inner.put(key, data))

    def delete(self, keys: Iterable[str]) -> Deferred[None]:
        return self._send(partial(self._inner.delete, list(keys)))

    def list_keys(
        self, *, prefix: str = "", after: str = "", limit: int = 1000
    ) -> Deferred[list[tuple[str, int, float]]]:
        return self._send(lambda: self._inner.list_keys(prefix=prefix, after=after, limit=limit))

    def get(self, key: str) -> Deferred[bytes | None]:
        return self._read_object(key, lambda: self._inner.get(key))

    def get_range(self, key: str, start: int, length: int) -> Deferred[bytes | None]:
        return self._read_object(key, lambda: self._inner.get_range(key, start, length))

    def read_size(self, key: str) -> Deferred[int | None]:
        return self._read_object(key, lambda: self._inner.read_size(key))

    def read_label(self, key: str) -> Deferred[str | None]:
        return self._read_object(key, lambda: self._inner.read_label(key))

    @aio.returns_deferred
    async def _send[T](
        self, request: Callable[[], Awaitable[T]], read_other: Callable[[], Awaitable[bool]] | None = None
    ) -> T:
        return await self._waiter.send(request, read_other)

    @aio.returns_deferred
    async def _read_object[T](self, key: str, read: Callable[[], Awaitable[T | None]]) -> T | None:
        result = await self._send(read, partial(self._read_other, key))
        if result is not None:
            self._last_read_key = key
        return result

    async def _read_other(self, key: str) -> bool:
        """Tell whether the object that was read last, if it is not `key`, can still be read."""
        if self._last_read_key is None or self._last_read_key == key:
            return False
        try:
            return await self._inner.get_range(self._last_read_key, 0, 1) is not None
        except ObjectStoreUnavailable:
            return False
