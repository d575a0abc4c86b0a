"""Drained backends: which backends get no new sessions, and closing their connections gradually.

The decisions are stored in the state directory, so that they outlast a restart.
"""

from pathlib import Path
from typing import Any, Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.app.shared_state.decision_file import DRAINED_FILE, OperatorDecisions
from sora.net.connection_limits import CloseReason
from sora.servers.proxy.pool import BackendPool
from sora.servers.proxy.proxy_connection import ProxyConnection

ENDED_PER_SECOND: Final = 10
"""Connections that each process closes in a second. Few at a time, because the clients reconnect at once."""


class BackendMaintenance:
    """The drained backends for all pools of one process."""

    log = Logger()

    def __init__(self, state: Path, reactor: Reactor) -> None:
        self._file = OperatorDecisions(state / DRAINED_FILE)
        self._reactor = reactor
        self._ending: Deferred[None] | None = None
        self.drained_backends: list[str] = self._file.read(list, [])
        """Names of backends that get no new sessions."""

    def update_pool(self, pool: BackendPool) -> None:
        """Mark the drained backends of a pool."""
        for backend in pool.all_backends:
            backend.is_draining = any(backend.is_called(name) for name in self.drained_backends)

    def set_drained(self, name: str, *, drained: bool) -> None:
        """Store whether a backend is drained. Raises `ValueError` if that cannot be written."""
        names = [backend for backend in self.drained_backends if backend != name and not backend.startswith(f"{name}:")]
        self.drained_backends = [*names, name] if drained else names
        self._file.write(self.drained_backends)

    def end_connections(self, connections: list[ProxyConnection[Any]]) -> None:
        """Close connections gradually, each between two responses."""
        if self._ending is not None:
            self._ending.cancel()
        self._ending = aio.start(self._end_gradually(connections))

    async def _end_gradually(self, connections: list[ProxyConnection[Any]]) -> None:
        try:
            for number, connection in enumerate(connections, start=1):
                connection.ending = CloseReason.STOPPING
                connection.stop()
                if not number % ENDED_PER_SECOND:
                    await aio.sleep(self._reactor, 1.0)
        except CancelledError:
            return

    def stop(self) -> None:
        """Stop closing connections."""
        if self._ending is not None:
            self._ending.cancel()
