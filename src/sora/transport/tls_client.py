"""Connects to other servers by TLS in the reactor, with a context from `core/network/tls_context.py`."""

import socket
import ssl
from functools import cache
from pathlib import Path
from typing import Any

import attrs
from twisted.internet.error import ConnectError
from twisted.internet.interfaces import IStreamClientEndpoint
from twisted.internet.protocol import Factory, Protocol
from zope.interface import implementer

from sora.aio import Reactor, returns_deferred
from sora.core.network.tls_context import make_client_context
from sora.transport.lean_transport import LeanConnection, LeanTlsConnection, wrap_server_socket


@cache
def _make_system_context() -> ssl.SSLContext:
    """Loading the system's authorities takes some 10 ms and 1 MB, so a process does that once, when it needs them."""
    return make_client_context()


def make_own_context(*, verify: bool = True, ca_file: Path | bytes | None = None) -> ssl.SSLContext | None:
    """Return the context for these settings; None if the shared one will do. Raises `ConfigurationInvalid`."""
    return None if verify and ca_file is None else make_client_context(verify=verify, ca_file=ca_file)


class TlsClient:
    """The client side of TLS with one host; transports accept it in place of `ServerCertificates`."""

    def __init__(self, host: str, context: ssl.SSLContext | None = None) -> None:
        """Without a `context`, the system's authorities are trusted."""
        # Certificates name a host without the final dot of DNS.
        self._host = host.removesuffix(".")
        self._context = context or _make_system_context()

    def ssl_context(self) -> Any:
        """Return the object that wraps a socket."""
        return self

    def wrap_socket(self, plain: socket.socket, *, server_side: bool, **options: Any) -> ssl.SSLSocket:
        """Return a TLS socket for the client side, whatever `server_side` says."""
        return self._context.wrap_socket(plain, server_side=False, server_hostname=self._host, **options)


def start_transport(connected: socket.socket, peer: Any, protocol: Any, reactor: Reactor) -> None:
    """Give a client's connected socket to a protocol. A TLS socket begins its handshake."""
    if isinstance(connected, ssl.SSLSocket):
        transport = LeanTlsConnection(connected, peer, protocol, reactor)
        transport.begin()
        transport.speak_first()
    else:
        LeanConnection(connected, peer, protocol, reactor).begin()


class SingleProtocolFactory(Factory):
    """Connects one protocol. That of Twisted's `connectProtocol` logs two lines for each connection."""

    noisy = False

    def __init__(self, protocol: Protocol) -> None:
        self._protocol = protocol

    def buildProtocol(self, addr: Any) -> Protocol:
        return self._protocol


@implementer(IStreamClientEndpoint)
@attrs.frozen
class LeanEndpoint:
    """Lets one of Twisted's endpoints connect, and gives its socket to a lean transport."""

    _endpoint: Any
    _reactor: Reactor
    _tls_client: TlsClient | None
    """None: begin without TLS."""

    @returns_deferred
    async def connect(self, protocolFactory: Any) -> Any:  # noqa: N803  Twisted's name
        """Connect a protocol."""
        former = (await self._endpoint.connect(SingleProtocolFactory(Protocol()))).transport
        former.stopReading()
        plain, protocol = former.getHandle(), protocolFactory.buildProtocol(former.getPeer())
        try:
            peer = plain.getpeername()
            # A lean transport sends each write at once, and a second one would wait 40 ms for a delayed ACK.
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connected = plain if self._tls_client is None else wrap_server_socket(plain, self._tls_client.ssl_context())
        except OSError as error:
            plain.close()
            raise ConnectError(error.errno, str(error)) from None  # type: ignore[no-untyped-call]
        start_transport(connected, peer, protocol, self._reactor)
        return protocol
