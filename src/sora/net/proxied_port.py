"""A listening socket behind proxies: a connection starts when its PROXY header has arrived.

Exactly the octets of the header are removed from the socket. The transport reads the rest, TLS included, as if
there had been no header.
"""

import socket
from typing import Any, Final

from twisted.internet.interfaces import IDelayedCall, ILoggingContext, IReadDescriptor
from twisted.internet.protocol import Factory
from twisted.python.failure import Failure
from zope.interface import implementer

from sora.aio import Reactor
from sora.core import limits
from sora.core.network.origin import ForwardedOrigin
from sora.net.connection_limits import TrustedProxies
from sora.net.lean_port import LeanPort
from sora.protocols.wire import proxy_header

_PEEK_SIZE: Final = 1_024
"""Number of octets inspected at once."""


class ProxiedPort(LeanPort):
    """A port that tells each connection what its proxy reports about the client."""

    def __init__(
        self,
        listening: socket.socket,
        factory: Factory,
        *,
        reactor: Reactor,
        proxies: TrustedProxies,
        tls: Any = None,
    ) -> None:
        """Take over a listening socket as `LeanPort` does."""
        super().__init__(listening, factory, reactor=reactor, tls=tls)
        self._proxies = proxies
        self.pending_connections: set[PendingProxiedConnection] = set()
        """Connections whose header is incomplete."""
        address = listening.getsockname()
        self._log_name = f"port {address[1]}" if isinstance(address, tuple) else str(address)
        """The port's name in the log."""

    def connectionLost(self, reason: Failure) -> None:
        super().connectionLost(reason)
        for arrival in list(self.pending_connections):
            arrival.refuse("")

    def _handle_accepted(self, accepted: socket.socket, peer: Any) -> None:
        if not self._proxies.trusts(_find_host(peer)):
            if self._proxies.is_required:
                self.refuse(accepted, peer, "it needs a PROXY header, and trusted_networks names no proxy there")
            else:
                self.serve_connection(accepted, peer)
        elif len(self.pending_connections) >= limits.PROXY_HEADERS_WAITING_MAX:
            self.refuse(accepted, peer, "too many connections are waiting for their PROXY header")
        else:
            PendingProxiedConnection(self, accepted, peer, self._proxies, self._reactor).begin()

    def refuse(self, accepted: socket.socket, peer: Any, why: str) -> None:
        """Close a connection that has not started."""
        host = _find_host(peer) or "a unix socket"
        self.log.warn(
            "a connection from {peer} to {here} is closed: {why}",
            event="proxy-header-wrong",
            peer=host,
            here=self._log_name,
            why=why,
        )
        accepted.close()

    def serve_connection(
        self, accepted: socket.socket, peer: Any, origin: ForwardedOrigin | None = None, ahead: bytes = b""
    ) -> None:
        """Start a connection; `ahead` are octets that were read as a possible header, but are data."""
        if ahead and self._tls is not None:
            self.refuse(accepted, peer, "it begins neither with a PROXY header nor with TLS")
            return
        protocol = self._start_connection(accepted, peer, origin)
        if ahead and protocol is not None:
            protocol.dataReceived(ahead)


def _find_host(peer: Any) -> str:
    """Return the host of an address from `accept`; empty for a unix socket."""
    return str(peer[0]) if isinstance(peer, tuple) else ""


@implementer(IReadDescriptor, ILoggingContext)
class PendingProxiedConnection:
    """A connection of a proxy whose header has not arrived yet."""

    def __init__(
        self, port: ProxiedPort, accepted: socket.socket, peer: Any, proxies: TrustedProxies, reactor: Reactor
    ) -> None:
        self._port = port
        self._socket = accepted
        self._peer = peer
        self._proxies = proxies
        self._reactor = reactor
        self._reader = proxy_header.ProxyHeaderReader()
        self._timer: IDelayedCall | None = None

    def begin(self) -> None:
        """Start to read the header, which has usually arrived already."""
        self._socket.setblocking(False)
        self._port.pending_connections.add(self)
        self.doRead()
        if self in self._port.pending_connections:
            self._timer = self._reactor.callLater(self._proxies.timeout, self._handle_timeout)
            self._reactor.addReader(self)

    def doRead(self) -> None:
        """Read the header, and leave the following data in the socket."""
        try:
            seen = self._socket.recv(_PEEK_SIZE, socket.MSG_PEEK)
        except BlockingIOError:
            return
        except OSError:
            seen = b""
        if not seen:
            # The peer has closed: probably a check whether the port is open.
            self.refuse("")
            return
        try:
            read = self._reader.feed(seen)
        except proxy_header.ProxyHeaderMissing:
            self._handle_missing_header(seen)
        except proxy_header.ProxyHeaderMalformed as error:
            self.refuse(f"its PROXY header cannot be used: {error}")
        else:
            rest = b"" if read is None else read[1]
            self._socket.recv(len(seen) - len(rest))
            if proxy_header.has_signature(rest):
                self.refuse(
                    "it has two PROXY headers: of several proxies in a row each but the first must read the one it"
                    " gets (HAProxy: accept-proxy)"
                )
            elif read is not None:
                self._serve_connection(read[0])

    def refuse(self, why: str) -> None:
        """Close the connection; without a reason, nothing is logged."""
        self._stop_waiting()
        if why:
            self._port.refuse(self._socket, self._peer, why)
        else:
            self._socket.close()

    def fileno(self) -> int:
        """Return the descriptor, -1 when closed."""
        return self._socket.fileno()

    def logPrefix(self) -> str:
        """Return the prefix of the reactor's log lines about this connection."""
        return "PROXY header"

    def connectionLost(self, reason: Failure) -> None:
        """Close the connection; called by the reactor when it ends."""
        if self in self._port.pending_connections:
            self.refuse("")

    # ------------------------------------------------------------ inside

    def _stop_waiting(self) -> None:
        self._port.pending_connections.discard(self)
        if self._timer is not None:
            self._reactor.removeReader(self)
            if self._timer.active():
                self._timer.cancel()
            self._timer = None

    def _serve_connection(self, origin: ForwardedOrigin | None, ahead: bytes = b"") -> None:
        self._stop_waiting()
        try:
            self._port.serve_connection(self._socket, self._peer, origin, ahead)
        except OSError:
            # The peer has disconnected.
            self._socket.close()

    def _handle_missing_header(self, seen: bytes) -> None:
        """Handle a connection without a header; the octets in `seen` are still in the socket."""
        if self._proxies.is_required:
            self.refuse(
                "it begins without a PROXY header, and proxy_protocol is required here; let the proxy send one"
                " (HAProxy: send-proxy-v2), or set proxy_protocol to optional"
            )
        else:
            self._serve_connection(None, self._reader.received[: -len(seen)])

    def _handle_timeout(self) -> None:
        if self._proxies.is_required:
            self.refuse(
                f"no PROXY header has come within {self._proxies.timeout:g} seconds, and proxy_protocol is required"
                " here; let the proxy send one (HAProxy: send-proxy-v2)"
            )
        else:
            self._serve_connection(None, self._reader.received)
