"""Checks the backends of a pool regularly, finds their capabilities, and frees the clients of one that fails."""

from contextlib import suppress
from typing import Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.core.network.origin import ForwardedOrigin
from sora.core.processes.readiness import READY
from sora.servers.proxy.backend import Backend
from sora.servers.proxy.backend_connection import (
    SILENT_TEXT,
    BackendUnavailable,
)
from sora.servers.proxy.pool import BackendPool

RETRY_INTERVAL: Final = 2.0
"""Seconds between two checks of a backend that has failed."""
SILENCE_MAX: Final = 5.0
"""Seconds that a check waits. If other connections get data in the second half, the backend is only busy."""
RELEASE_DELAY: Final = 8.0
"""Seconds for which another backend must have been better until signed-in clients are disconnected.

Nodes notice the beginning and the end of a common fault at slightly different times.
"""
RELEASE_INTERVAL: Final = 0.5
RELEASES_PER_TURN: Final = 100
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
        self._extra_checks: dict[Backend, Deferred[None]] = {}
        self._first_result: aio.SharedResult[None] = aio.SharedResult()
        self._first_timer: IDelayedCall | None = None
        self._unchecked_count = len(pool.all_backends)

    def start(self) -> None:
        """Start to check all backends regularly."""
        self._checks = [aio.start(self._check_repeatedly(backend)) for backend in self._pool.all_backends]
        self._checks.append(aio.start(self._release_repeatedly()))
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
        for check in (*checks, *self._extra_checks.values()):
            check.cancel()

    def wait_for_first(self) -> Deferred[None]:
        """Fire when one backend has answered, all have been tried, or it takes too long."""
        return self._first_result.wait()

    async def _check_repeatedly(self, backend: Backend) -> None:
        first = True
        try:
            while True:
                if first or self._interval or backend.trouble:
                    await self._check_backend(backend)
                if first:
                    first = False
                    self._unchecked_count -= 1
                if self._pool.capabilities is not None or not self._unchecked_count:
                    self._announce_first()
                await aio.sleep(
                    self._reactor, RETRY_INTERVAL if backend.trouble or not self._interval else self._interval
                )
        except CancelledError:
            return
        except Exception:  # noqa: BLE001  the boundary: what arrives here is a bug
            self.log.failure("the checks of {backend} have stopped", event="backend-unwatched", backend=str(backend))

    def recheck_backend(self, backend: Backend) -> None:
        """Check a backend at once, because another process or node has news."""
        last_check = self._extra_checks.get(backend)
        if self._checks and (last_check is None or last_check.called):
            self._extra_checks[backend] = aio.start(self._check_once(backend))

    async def _check_once(self, backend: Backend) -> None:
        with suppress(CancelledError):
            await self._check_backend(backend)

    async def _check_backend(self, backend: Backend) -> None:
        """Read a backend's greeting, and record the result."""
        connecting = aio.start(self._pool.connect_backend(backend, HEALTH_CHECK_ORIGIN, reads_capabilities=True))
        try:
            link = await aio.timeout(connecting, SILENCE_MAX, self._reactor, _make_silence_error)
        except BackendUnavailable as error:
            is_busy = error.proven and self._reactor.seconds() - backend.heard_at < SILENCE_MAX / 2
            backend.is_silent = error.proven and not is_busy
            if not is_busy:
                self._pool.record_failure(backend, error)
        else:
            link.close()

    async def _release_repeatedly(self) -> None:
        with suppress(CancelledError):
            while True:
                await aio.sleep(self._reactor, RELEASE_INTERVAL)
                for backend in self._pool.all_backends:
                    await self._release_sessions(backend)

    async def _release_sessions(self, backend: Backend) -> None:
        """End the sessions on a backend that hangs or says that it is not ready, if their users have a better one."""
        if not backend.is_silent and backend.readiness == READY:
            return
        for number, session in enumerate(list(backend.sessions), 1):
            duration = self._reactor.seconds() - backend.find_outranked_since(session.candidates)
            if duration >= 0 and session in backend.sessions:
                session.give_up(is_lasting=duration >= RELEASE_DELAY)
            if number % RELEASES_PER_TURN == 0:
                await aio.sleep(self._reactor, 0)


def _make_silence_error() -> BackendUnavailable:
    return BackendUnavailable(SILENT_TEXT, proven=True)
