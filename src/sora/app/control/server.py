"""The control socket: `sora-admin` reaches a running server through a unix socket in the state directory.

Only the server's account and root can open the socket. A request is a line of JSON (`core/process_requests`), and
so is the answer: `{"answers": […]}` with one answer from each process that serves, or `{"error": "…"}`.
"""

import json
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from twisted.internet.interfaces import IListeningPort
from twisted.internet.protocol import Factory
from twisted.logger import Logger
from twisted.protocols.basic import LineOnlyReceiver

from sora import aio
from sora.aio import Reactor
from sora.app.control.client import INTERNAL_ERROR, SOCKET_NAME, shorten_socket_path
from sora.core.errors import ConfigurationInvalid, SoraError
from sora.core.network.listening import UnixAddress
from sora.net import listeners

LINE_MAX: Final = 8_388_608
"""Maximum length of a request, in octets. The largest have a filter script."""

RequestHandler = Callable[[dict[str, Any]], Awaitable[list[Any]]]


class ControlSocketServer:
    """Accepts requests on the control socket."""

    log = Logger()

    def __init__(
        self, state: Path, handle_request: RequestHandler, reactor: Reactor, *, only: str | None = None
    ) -> None:
        """`handle_request` returns the answers to a request; it raises `ValueError` or `SoraError` for a failure.

        `only` is the type of servers that a plugin such as `sora-imap-proxy` runs. Each has a socket of its own.
        """
        self.path = state / (SOCKET_NAME if only is None else f"{SOCKET_NAME}-{only}")
        self.handle_request = handle_request
        self._reactor = reactor
        self._port: IListeningPort | None = None

    def open(self) -> None:
        """Open the socket. If that fails, the server logs a warning and runs without it."""
        factory = Factory.forProtocol(_ControlRequest)
        factory.noisy = False
        factory.server = self  # type: ignore[attr-defined]
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with shorten_socket_path(self.path) as path:
                listening = listeners.bind_socket(UnixAddress(path), socket_mode=0o600)
        except (ConfigurationInvalid, OSError) as error:
            reason = "; ".join(error.complaints) if isinstance(error, ConfigurationInvalid) else error
            self.log.warn("sora-admin cannot reach this server: {why}", event="desk-closed", why=reason)
            return
        self._port = listeners.serve_socket(listening, factory, self._reactor)
        # The port has duplicated the descriptor.
        listening.close()

    async def close(self) -> None:
        """Close the socket."""
        port, self._port = self._port, None
        if port is not None:
            self.path.unlink(missing_ok=True)
            stopped = port.stopListening()
            if stopped is not None:
                await stopped


class _ControlRequest(LineOnlyReceiver):
    """One connection to the control socket, with one request."""

    delimiter = b"\n"
    MAX_LENGTH = LINE_MAX

    def makeConnection(self, transport: Any) -> None:
        self._server: ControlSocketServer = self.factory.server
        super().makeConnection(transport)  # type: ignore[no-untyped-call]

    def lineReceived(self, line: bytes) -> None:
        aio.start(self._answer_request(line))

    async def _answer_request(self, line: bytes) -> None:
        try:
            request = json.loads(line)
            if not isinstance(request, dict):
                raise ValueError("the request must be a JSON object")
            answer: dict[str, Any] = {"answers": await self._server.handle_request(request)}
        except (ValueError, SoraError) as error:
            answer = {"error": str(error)}
        except Exception:  # noqa: BLE001  the boundary: nothing above it would show the reason
            self._server.log.failure("a request of sora-admin failed", event="errand-broke")
            answer = {"error": INTERNAL_ERROR}
        if self.transport is not None:
            self.transport.write(json.dumps(answer).encode() + b"\n")
            self.transport.loseConnection()
