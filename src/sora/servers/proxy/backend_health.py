"""Checks the backends of a pool regularly, and finds the capabilities that the proxy offers."""

from typing import Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.core.origin import ForwardedOrigin
from sora.servers.proxy.backend import Backend
from sora.servers.proxy.backend_connection import (
    BackendUnavailable,
)
from sora.servers.proxy.pool import BackendPool

RETRY_INTERVAL: Final = 2.0
"""Seconds between two checks of a backend that has failed."""
FIRST_ANSWER_TIMEOUT: Final = 2.0
"""Seconds that clients wait at most for the first check, which finds the capabilities to offer."""
HEALTH_CHECK_ORIGIN: Final = ForwardedOrigin()
"""The origin for health checks, which have no client."""


class BackendHealth:
    """Checks each backend of a pool, from `start` to `stop`."""

    log = Logger()

    def __init__(self, pool: BackendPool, reactor: Reactor, *, interval: float) -> None:
        """`interval` is in seconds; 0: check once for the capabilities, and after failures until recovery."""
        self._pool = pool
        self._reactor = reactor
        self._interval = interval
        self._checks: list[Deferred[None]] = []
        self._first_result: aio.SharedResult[None] = aio.SharedResult()
        self._first_timer: IDelayedCall | None = None
        self._unchecked_count = len(pool.all_backends)

    def start(self) -> None:
        """Start to check all backends regularly."""
        self._checks = [aio.start(self._check_repeatedly(backend)) for backend in self._pool.all_backends]
        if not self._first_result.is_done:
            self._first_timer = self._reactor.callLater(FIRST_ANSWER_TIMEOUT, self._announce_first)

    def _announce_first(self) -> None:
        if not self._first_result.is_done:
            self._first_result.fire(None)

    def stop(self) -> None:
        """Stop all checks."""
        if self._first_timer is not None and self._first_timer.active():
            self._first_timer.cancel()
        checks, self._checks = self._checks, []
        for check in checks:
            check.cancel()

    def wait_for_first(self) -> "Deferred[None]":
        """Fire when one backend has answered, all have been tried, or it takes too long."""
        return self._first_result.wait()

    async def _check_repeatedly(self, backend: Backend) -> None:
        first = True
        try:
            while True:
                if first or self._interval or backend.failures:
                    await self.check_backend(backend)
                if first:
                    first = False
                    self._unchecked_count -= 1
                if self._pool.capabilities is not None or not self._unchecked_count:
                    self._announce_first()
                await aio.sleep(
                    self._reactor, RETRY_INTERVAL if backend.failures or not self._interval else self._interval
                )
        except CancelledError:
            return
        except Exception:  # noqa: BLE001  the boundary: what arrives here is a bug
            self.log.failure("the checks of {backend} have stopped", event="backend-unwatched", backend=str(backend))

    async def check_backend(self, backend: Backend) -> None:
        """Read a backend's greeting, and record whether it answers."""
        try:
            link = await self._pool.connect_backend(backend, HEALTH_CHECK_ORIGIN, reads_capabilities=True)
        except BackendUnavailable as error:
            self._pool.record_failure(backend, error)
        else:
            link.close()
