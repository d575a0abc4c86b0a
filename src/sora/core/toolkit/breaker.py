"""A circuit breaker: stops requests to a server after repeated failures, then tries it again.

This must always hold: once the server works, the first read after the pause succeeds and ends the refusals, even if it
consists of several requests or takes long. A refusal keeps nothing in memory.
"""

from collections.abc import Callable
from enum import Enum
from typing import Final

from sora.core.errors import ObjectStoreUnavailable

TRIAL_WINDOW: Final = 0.05
"""Seconds in which further requests join a trial. One read can be several requests, and cancels all if one fails."""


class BreakerState(Enum):
    """Whether the circuit breaker lets requests through."""

    CLOSED = "closed"
    OPEN = "open"
    TRIAL = "trial"
    """Half open: the requests of one moment are in progress, and later ones are refused."""


class CircuitBreaker:
    """Refuses requests for a while after `failures_max` failures in a row. Times are in seconds."""

    def __init__(
        self,
        *,
        clock: Callable[[], float],
        failures_max: int,
        pause: float,
        pause_max: float,
    ) -> None:
        """`clock` returns seconds."""
        self._clock = clock
        self._failures_max = failures_max
        self._pause_first = pause
        self._pause_max = pause_max
        self._pause = pause
        self._failures = 0
        self._open_until = self._trial_began = 0.0
        self.state = BreakerState.CLOSED

    def enter(self) -> None:
        """Allow one request, or raise `ObjectStoreUnavailable`.

        After the request the caller must call `record_success`, `record_failure` or `record_abandoned`.
        """
        if self.state is BreakerState.CLOSED:
            return
        now = self._clock()
        if self.state is BreakerState.OPEN and now >= self._open_until:
            self.state, self._trial_began = BreakerState.TRIAL, now
        elif self.state is BreakerState.OPEN or now - self._trial_began > TRIAL_WINDOW:
            raise ObjectStoreUnavailable(
                "the object store has failed repeatedly, so requests to it are paused for a moment"
            )

    def record_success(self) -> None:
        """Record an answer that shows that the server works, even if it refused the request."""
        self._failures = 0
        if self.state is not BreakerState.CLOSED:
            self.state = BreakerState.CLOSED
            self._pause = self._pause_first

    def record_failure(self) -> None:
        """Record a missing answer, or an answer that shows that the server does not work."""
        self._failures += 1
        if self.state is BreakerState.TRIAL:
            self._pause = min(self._pause * 2, self._pause_max)
            self._open()
        elif self.state is BreakerState.CLOSED and self._failures >= self._failures_max:
            self._open()

    def record_outage(self) -> None:
        """Record proof that the server does not work, which opens the breaker without further failures."""
        self._failures = self._failures_max
        self.record_failure()

    def record_abandoned(self) -> None:
        """Record that the caller cancelled the request, which says nothing about the server."""
        if self.state is BreakerState.TRIAL:
            self.state = BreakerState.OPEN
            self._open_until = self._clock()

    def _open(self) -> None:
        self.state = BreakerState.OPEN
        self._open_until = self._clock() + self._pause
