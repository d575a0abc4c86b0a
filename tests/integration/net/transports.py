"""A server's end of a connection over a transport that a test chooses, a reactor turned by hand, and plain clients."""

# ruff: noqa: N815  Twisted's names

import contextlib
import socket
import ssl
from collections.abc import Callable
from pathlib import Path
from time import monotonic
from typing import Any

from twisted.internet.epollreactor import EPollReactor
from twisted.internet.error import ConnectionDone
from twisted.internet.protocol import Factory, Protocol
from twisted.python.failure import Failure

from sora.core.network.listening import TcpAddress
from sora.core.network.origin import ForwardedOrigin
from sora.net.connection_limits import TrustedProxies
from sora.net.listeners import bind_socket, serve_socket
from sora.net.tls import ServerCertificates, ensure_self_signed

PATIENCE = 60.0
"""Timeout in seconds; only a failing test waits this long."""
LARGE_SIZE = 3_000_000
"""More bytes than the sockets' buffers hold when both are set to SMALL."""
SMALL = 16_384


DONE = Failure(ConnectionDone())  # type: ignore[no-untyped-call]


class Recorder(Protocol):
    """Records its transport's calls; tests set `on_data` and the other hooks."""

    transport: Any

    def __init__(self) -> None:
        self.received = b""
        self.calls: list[str] = []
        self.reason: Failure | None = None
        self.origin: ForwardedOrigin | None = None
        self.on_made: Callable[[Recorder], None] | None = None
        self.on_data: Callable[[Recorder, bytes], None] | None = None
        self.on_resumed: Callable[[Recorder], None] | None = None
        self.on_lost: Callable[[], None] | None = None

    def introduce(self, origin: ForwardedOrigin) -> None:
        """Record the origin from a PROXY header."""
        self.origin = origin

    def connectionMade(self) -> None:
        self.calls.append("made")
        if self.on_made is not None:
            self.on_made(self)

    def dataReceived(self, data: bytes) -> None:
        self.received += data
        if self.on_data is not None:
            self.on_data(self, data)

    def connectionLost(self, reason: Failure = DONE) -> None:
        self.calls.append("lost")
        self.reason = reason
        if self.on_lost is not None:
            self.on_lost()

    def pauseProducing(self) -> None:
        self.calls.append("pause")

    def resumeProducing(self) -> None:
        self.calls.append("resume")
        if self.on_resumed is not None:
            self.on_resumed(self)

    def stopProducing(self) -> None:
        self.calls.append("stop")


def make_stepped_reactor() -> EPollReactor:
    """Return a private reactor that the test steps by hand."""
    return EPollReactor()


def discard(reactor: Any) -> None:
    """Close what a reactor holds."""
    for selectable in reactor.removeAll():
        with contextlib.suppress(Exception):
            selectable.connectionLost(Failure(ConnectionDone()))
    reactor.waker.connectionLost(None)
    reactor._poller.close()


class SteppedReactorCase:
    """A port and its reactor; `secure` says whether it has TLS, `proxies` who sends PROXY headers."""

    secure: bool
    proxies: TrustedProxies | None = None
    assertEqual: Any
    assertTrue: Any
    assertIn: Any
    fail: Any
    mktemp: Any
    patch: Any
    addCleanup: Any
    flushLoggedErrors: Any
    assertIsInstance: Any

    def setUp(self) -> None:
        self.reactor: Any = make_stepped_reactor()
        self.addCleanup(discard, self.reactor)
        directory = Path(self.mktemp())
        directory.mkdir()
        self.certificates = self.make_certificates(directory)
        self.server = Recorder()
        self.more: list[Recorder] = []
        self.factory = Factory()
        self.factory.noisy = False
        waiting = [self.server]

        def build(addr: object) -> Recorder:
            self.more.append(waiting.pop() if waiting else Recorder())
            return self.more[-1]

        self.factory.buildProtocol = build  # type: ignore[method-assign,assignment]
        self.listening = bind_socket(TcpAddress("127.0.0.1", 0))
        self.addCleanup(self.listening.close)
        self.listening.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SMALL)
        tls = self.certificates if self.secure else None
        self.port = serve_socket(self.listening, self.factory, self.reactor, tls=tls, proxies=self.proxies)

    def make_certificates(self, directory: Path) -> ServerCertificates:
        """Return the certificates for TLS ports."""
        return ServerCertificates(*ensure_self_signed(directory, "h"))

    # ------------------------------------------------------------ turning the reactor

    def turn(self, times: int = 1) -> None:
        for _ in range(times):
            self.reactor.runUntilCurrent()
            self.reactor.doIteration(0)

    def until(self, true: Callable[[], object]) -> None:
        """Turn the reactor until something is true."""
        end = monotonic() + PATIENCE
        while not true():
            if monotonic() > end:
                self.fail("it did not happen")
            self.reactor.runUntilCurrent()
            self.reactor.doIteration(0.002)

    def connect(self) -> Any:
        """Return a client's socket, connected and, if it is to be, in TLS; it never blocks."""
        plain = socket.socket()
        self.addCleanup(plain.close)
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SMALL)
        plain.connect(self.listening.getsockname())
        plain.setblocking(False)
        client = self.handshake(plain) if self.secure else plain
        self.until(lambda: "made" in self.server.calls)
        return client

    def handshake(self, plain: socket.socket, **options: Any) -> Any:
        """Begin TLS on a client's socket."""
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        for name, value in options.items():
            setattr(context, name, value)
        client = context.wrap_socket(plain, do_handshake_on_connect=False, server_hostname="mail.example.org")
        self.addCleanup(client.close)

        def done() -> bool:
            try:
                client.do_handshake()
            except ssl.SSLWantReadError:
                return False
            return True

        self.until(done)
        return client

    def read_available(self, client: Any) -> bytes | None:
        """Read the available data, or return None if there is none yet."""
        try:
            return bytes(client.recv(65_536))
        except BlockingIOError, ssl.SSLWantReadError:
            return None

    def read(self, client: Any, size: int) -> bytes:
        """Read at least `size` bytes."""
        got = bytearray()

        def enough() -> bool:
            piece = self.read_available(client)
            if piece == b"":
                self.fail(f"the connection ended after {len(got)} octets")
            got.extend(piece or b"")
            return len(got) >= size

        self.until(enough)
        return bytes(got)

    def read_to_end(self, client: Any) -> bytes:
        """Read until the server closes."""
        got = bytearray()

        def ended() -> bool:
            piece = self.read_available(client)
            got.extend(piece or b"")
            return piece == b""

        self.until(ended)
        return bytes(got)

    def leave(self, client: Any) -> None:
        """Close a client's end cleanly."""
        if self.secure:
            with contextlib.suppress(OSError):
                client.unwrap()
        client.close()

    def wait_for_close(self) -> Any:
        """Wait for the end of the connection and return why it ended."""
        self.until(lambda: self.server.reason is not None)
        return self.server.reason.type  # type: ignore[union-attr]
