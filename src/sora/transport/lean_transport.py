"""A lean transport for TCP and TLS, which writes at once; replaces Twisted's server transports.

Twisted's transport buffers each write and sends it in a later turn of the reactor. This one sends first, and buffers
only what the socket does not accept. It uses only the reactor's `IReactorFDSet` methods, so it runs on any reactor with
file descriptors. `docs/design/fast-paths.md` describes its contract. TLS uses the standard library's `ssl` on the
non-blocking socket, without memory buffers.

Differences from Twisted's transports: reading is paused lazily (the descriptor leaves the reactor only if data arrives
meanwhile). A closing connection with a paused producer closes as soon as all data is written. Pull producers are not
supported. Half-closing works only without TLS. A peer's FIN ends the connection unless the protocol provides
`IHalfCloseableProtocol`.
"""

# ruff: noqa: N802  Twisted's names

import contextlib
import socket
import struct
from collections.abc import Iterable
from errno import ENOBUFS
from functools import lru_cache
from ssl import (
    PROTOCOL_TLS_SERVER,
    MemoryBIO,
    SSLContext,
    SSLError,
    SSLSocket,
    SSLWantReadError,
    SSLWantWriteError,
    SSLZeroReturnError,
)
from typing import Any, Final

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.internet.error import ConnectionAborted, ConnectionDone, ConnectionLost
from twisted.internet.interfaces import (
    IAddress,
    IConsumer,
    IHalfCloseableProtocol,
    IHandshakeListener,
    ILoggingContext,
    IPushProducer,
    IReadWriteDescriptor,
    ISystemHandle,
    ITransport,
)
from twisted.internet.main import CONNECTION_DONE, CONNECTION_LOST
from twisted.internet.protocol import Protocol
from twisted.python.failure import Failure
from zope.interface import implementer

from sora.aio import Reactor
from sora.protocols.wire.client_hello import HELLO_MAX

READ_SIZE: Final = 65_536
"""Maximum octets of one read, as in Twisted."""
SEND_SIZE: Final = 131_072
"""Maximum octets of one send. At least a TLS record, which must be offered again as a whole."""
WRITE_BUFFER_MAX: Final = 65_536
"""Number of unsent octets above which the producer is paused."""
TLS_RECORD_MAX: Final = 16_384
"""Maximum content of a TLS record (RFC 8446 5.1)."""
PEEKS_MAX: Final = 20
"""Attempts to read the whole ClientHello before the handshake."""
PEEK_INTERVAL: Final = 0.02
"""Seconds between two attempts."""
TLS_BULK_MIN: Final = 1_024
"""Octets from which a record is probably followed by others. Senders choose the size: Go begins with some 1,200."""
_TLS_HEADER_SIZE: Final = 5
_TLS_TAG_SIZE: Final = 16
"""Octets that encryption adds to a record at least."""
_TLS_ALERT_MAX: Final = 96
"""Octets of an encrypted alert, such as close_notify, unless it is padded."""
_IDLE_CONTEXT: Final = SSLContext(PROTOCOL_TLS_SERVER)
CACHED_ADDRESSES_MAX: Final = 256
"""Number of cached address objects. A new connection needs its address several times."""

_CLOSED_FAILURE: Final = Failure(ConnectionDone())  # type: ignore[no-untyped-call]
_LOST_FAILURE: Final = Failure(ConnectionLost())  # type: ignore[no-untyped-call]
_NO_PROTOCOL: Final = Protocol()
"""Replaces the protocol of an ended connection."""
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
"""The SO_LINGER value with which close() sends a reset."""
_WOULD_BLOCK: Final = (BlockingIOError, SSLWantWriteError, SSLWantReadError)


@lru_cache(CACHED_ADDRESSES_MAX)
def make_address(family: int, name: Any) -> IAddress:
    """Return Twisted's address object for a result of `getsockname` or `accept`."""
    if family == socket.AF_UNIX:
        return UNIXAddress(name or None)
    if family == socket.AF_INET6:
        host, port = name[:2]
        if len(name) > 3 and name[3]:
            # The scope of a link-local address belongs to the host; Python returns it in the fourth element.
            host = socket.getnameinfo(name, socket.NI_NUMERICHOST | socket.NI_NUMERICSERV)[0]
        return IPv6Address("TCP", host, port)
    return IPv4Address("TCP", *name)


@implementer(ITransport, ISystemHandle, IConsumer, IPushProducer, IReadWriteDescriptor, ILoggingContext)
class LeanConnection:
    """An accepted connection.

    `connected`, `disconnecting` and `producer` have the same meaning as in Twisted's transports.
    """

    __slots__ = (
        "_aborted",
        "_handshaking",
        "_head",
        "_later",
        "_listening",
        "_offset",
        "_paused",
        "_peeked",
        "_peer",
        "_producer_paused",
        "_reading",
        "_silent",
        "_size",
        "_socket",
        "_tail",
        "_upgrade",
        "_writing",
        "connected",
        "disconnecting",
        "producer",
        "protocol",
        "reactor",
    )

    def __init__(self, accepted: socket.socket, peer: Any, protocol: Protocol, reactor: Reactor) -> None:
        """Take over a connected socket; `peer` is the address from `accept`. `begin` starts to read."""
        accepted.setblocking(False)
        self._socket: socket.socket | None = accepted
        self._peer = peer
        self.protocol = protocol
        self.reactor = reactor
        self.connected = True
        self.disconnecting = False
        self.producer: IPushProducer | None = None
        self._producer_paused = False
        self._head: bytes = b""
        self._offset = 0
        """How much of `_head` was sent."""
        self._tail: list[bytes] | None = None
        self._size = 0
        """Number of unsent octets."""
        self._reading = self._writing = self._paused = self._aborted = False
        self._handshaking = False
        """Whether a TLS handshake is running or about to start: no data can be sent or received."""
        self._upgrade: SSLContext | None = None
        """The context for TLS, while earlier output is still being sent unencrypted."""
        self._later: list[bytes] | None = None
        """Output written after `startTLS`, to be sent encrypted."""
        self._peeked = 0
        """How often the protocol was shown the ClientHello."""
        self._silent = False
        """Whether to shut down the sending side after the remaining output."""
        self._listening = False
        """Whether the protocol is handling received data."""

    def begin(self) -> None:
        """Start to read, and tell the protocol that it is connected."""
        self._reading = True
        self.reactor.addReader(self)
        self.protocol.makeConnection(self)  # type: ignore[no-untyped-call]

    # ------------------------------------------------------------ what a protocol calls

    def write(self, data: bytes) -> None:
        """Send as much as the socket accepts now, and the rest later."""
        if type(data) is not bytes:
            raise TypeError(f"octets are written, not {type(data).__name__}")
        open_socket, size = self._socket, len(data)
        # A producer that learns of the connection's end may still write. The reactor must not get that socket again.
        if open_socket is None or not self.connected or self._aborted or not size:
            return
        if self._later is not None:
            self._later.append(data)
            return
        if not (self._size or self._handshaking):
            try:
                sent = open_socket.send(data if size <= SEND_SIZE else memoryview(data)[:SEND_SIZE])
            except OSError:
                # The socket is full or broken. The reactor notices that in the next turn, outside of the protocol's
                # call.
                clear_tls_errors()
                sent = 0
            if sent == size:
                return
            if sent > 0:
                data = data[sent:]
        self._queue_data(data)

    def writeSequence(self, iovec: Iterable[bytes]) -> None:
        """Write several pieces as one."""
        self.write(b"".join(iovec))

    def loseConnection(self) -> None:
        """Close after all output was sent, and read nothing more. Never calls the protocol immediately."""
        if self.connected and not self.disconnecting:
            self.disconnecting = True
            if not (self._size or self._listening):
                self.reactor.callLater(0, self._finish)

    def loseWriteConnection(self) -> None:
        """Shut down the sending side after all output was sent; has no effect in TLS."""
        self._silent = True
        if not self._size:
            self._shut_down_writing()

    def abortConnection(self) -> None:
        """Drop unsent output and reset the connection."""
        if self.connected and not self._aborted:
            self._aborted = True
            self._stop_reading()
            self._stop_writing()
            self.reactor.callLater(0, self.connectionLost, Failure(ConnectionAborted()))  # type: ignore[no-untyped-call]

    def startTLS(self, certificates: Any) -> None:
        """Start TLS as the server, with the context of a `ServerCertificates`.

        Output written before is sent unencrypted, output written afterwards encrypted. Octets that the peer sent after
        STARTTLS count only as the start of a handshake. The protocol must discard those that it still holds (RFC 3501
        6.2.1, CVE-2011-0411).
        """
        if self._socket is None or self._aborted:
            return
        if isinstance(self, LeanTlsConnection) or self._handshaking:
            raise RuntimeError("TLS is in use already")
        self._handshaking = True
        self._upgrade = certificates.ssl_context()
        self._later = []
        if not self._size:
            self._switch_to_tls()

    def getPeer(self) -> IAddress:
        """Return the peer's address."""
        if isinstance(self._peer, tuple):
            return make_address(socket.AF_INET6 if len(self._peer) > 2 else socket.AF_INET, self._peer)
        return make_address(socket.AF_UNIX, self._peer)

    def getHost(self) -> IAddress:
        """Return our own address. Raises `OSError` when the connection is gone."""
        open_socket = self._get_socket()
        return make_address(open_socket.family, open_socket.getsockname())

    def getHandle(self) -> socket.socket:
        """Return the socket. Raises `OSError` when the connection is gone."""
        return self._get_socket()

    def registerProducer(self, producer: Any, streaming: bool) -> None:
        """Register a streaming producer, which is paused while too much output waits."""
        if self.producer is not None or not streaming:
            raise RuntimeError(f"{producer!r}: one streaming producer at a time")
        if self.connected:
            self.producer = producer
            self._producer_paused = False
        else:
            producer.stopProducing()

    def unregisterProducer(self) -> None:
        """Forget the producer."""
        self.producer = None

    def pauseProducing(self) -> None:
        """Deliver no data until `resumeProducing`; the reactor is told only if data arrives meanwhile."""
        self._paused = True

    def resumeProducing(self) -> None:
        """Deliver received data again."""
        self._paused = False
        if not self._reading and self.connected and not self.disconnecting and not self._aborted:
            self._reading = True
            self.reactor.addReader(self)

    def stopProducing(self) -> None:
        """Close, as `IPushProducer` asks."""
        self.loseConnection()

    # ------------------------------------------------------------ what the reactor calls

    def fileno(self) -> int:
        """Return the descriptor, or -1 when the connection is gone."""
        return -1 if self._socket is None else self._socket.fileno()

    def logPrefix(self) -> str:
        """Return the prefix of the reactor's log lines about this connection."""
        return type(self.protocol).__name__

    def doRead(self) -> Any:
        """Read once, and deliver the data; returns why the connection ended, or None."""
        open_socket = self._socket
        if self._paused or self.disconnecting or self._aborted or self._handshaking or open_socket is None:
            self._stop_reading()
            return None
        try:
            data = open_socket.recv(READ_SIZE)
        except BlockingIOError:
            return None
        except OSError:
            return CONNECTION_LOST
        if not data:
            return self._handle_end_of_input()
        self._deliver(data)
        return None

    def doWrite(self) -> Any:
        """Send waiting output; returns why the connection ended, or None."""
        if self._socket is None or self._aborted:
            return None
        if self._size:
            sent = self._transmit(self._head if not self._offset else memoryview(self._head)[self._offset :])
            if sent < 0:
                return CONNECTION_LOST
            self._offset += sent
            self._size -= sent
            if self._offset == len(self._head):
                self._head = b"".join(self._tail) if self._tail else b""
                self._tail = None
                self._offset = 0
            if self._size:
                return None
        return self._handle_all_sent()

    def connectionLost(self, reason: Failure) -> None:
        """Close the socket and tell the protocol; called by the reactor, does nothing a second time."""
        closing_socket = self._socket
        if closing_socket is None:
            return
        self.connected = False
        self._stop_reading()
        self._stop_writing()
        if self.producer is not None:
            producer, self.producer = self.producer, None
            producer.stopProducing()
        self._socket = None
        self._head, self._tail, self._size, self._upgrade, self._later = b"", None, 0, None, None
        self._close(closing_socket)
        # The protocol refers to its transport; dropping this reference avoids a cycle that only the garbage collector
        # would free.
        protocol, self.protocol = self.protocol, _NO_PROTOCOL
        protocol.connectionLost(reason)

    # ------------------------------------------------------------ inside

    def _get_socket(self) -> socket.socket:
        if self._socket is None:
            raise OSError("the connection is closed")
        return self._socket

    def _stop_if_idle(self) -> bool:
        """Stop watching the socket if nothing may be read now; returns whether that is so."""
        if self._paused or self.disconnecting or self._aborted or self._handshaking or self._socket is None:
            self._stop_reading()
            return True
        return False

    def _deliver(self, data: bytes) -> None:
        """Give data to the protocol, and close at once if it then asks for that."""
        self._listening = True
        self.protocol.dataReceived(data)
        self._listening = False
        if self.disconnecting:
            self._finish()

    def _handle_end_of_input(self) -> Any:
        """Handle the end of the peer's data: close, unless the protocol supports half-closed connections."""
        if not IHalfCloseableProtocol.providedBy(self.protocol):
            return CONNECTION_DONE
        self._stop_reading()
        self.protocol.readConnectionLost()
        return None

    def _transmit(self, data: bytes | memoryview) -> int:
        """Offer data to the socket; returns how much it accepted, -1 if the connection is broken."""
        assert self._socket is not None  # noqa: S101  for the type checker: callers have looked
        try:
            return self._socket.send(data if len(data) <= SEND_SIZE else memoryview(data)[:SEND_SIZE])
        except _WOULD_BLOCK:
            return 0
        except OSError as error:
            return 0 if error.errno == ENOBUFS else -1

    def _queue_data(self, data: bytes) -> None:
        if not self._size:
            self._head, self._offset = data, 0
        elif self._tail is None:
            self._tail = [data]
        else:
            self._tail.append(data)
        self._size += len(data)
        if not self._handshaking:
            self._start_writing()
        if self._size > WRITE_BUFFER_MAX and self.producer is not None and not self._producer_paused:
            self._producer_paused = True
            self.producer.pauseProducing()

    def _handle_all_sent(self) -> Any:
        """Handle that all output was sent: start TLS, resume the producer, or close."""
        self._stop_writing()
        if self._upgrade is not None:
            self._switch_to_tls()
            return None
        if self.producer is not None and self._producer_paused:
            self._producer_paused = False
            self.producer.resumeProducing()
        if self._silent and not self._size:
            self._shut_down_writing()
        return CONNECTION_DONE if self.disconnecting and not self._size else None

    def _shut_down_writing(self) -> None:
        if self._socket is not None and not isinstance(self._socket, SSLSocket):
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_WR)

    def _finish(self) -> None:
        if not self._size and not self._aborted:
            self.connectionLost(_CLOSED_FAILURE)

    def _switch_to_tls(self) -> None:
        """Change the class to `LeanTlsConnection`, and write the output that was held back for TLS."""
        context, later, plain = self._upgrade, self._later, self._get_socket()
        assert context is not None and later is not None  # noqa: S101  startTLS has set them
        # Wrapping replaces the socket object for the same descriptor, so the reactor must register the new one.
        self._stop_reading()
        self._stop_writing()
        self.__class__ = LeanTlsConnection
        self._upgrade = self._later = None
        try:
            self._socket = wrap_server_socket(plain, context)
        except OSError:
            self._socket = plain
            self.reactor.callLater(0, self.connectionLost, _LOST_FAILURE)
            return
        self._reading = True
        self.reactor.addReader(self)
        for data in later:
            self.write(data)

    def _close(self, gone: socket.socket) -> None:
        if self._aborted:
            with contextlib.suppress(OSError):
                gone.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        gone.close()

    def _start_writing(self) -> None:
        if not self._writing:
            self._writing = True
            self.reactor.addWriter(self)

    def _stop_writing(self) -> None:
        if self._writing:
            self._writing = False
            self.reactor.removeWriter(self)

    def _stop_reading(self) -> None:
        if self._reading:
            self._reading = False
            self.reactor.removeReader(self)


def clear_tls_errors() -> None:
    """Empty this thread's queue of OpenSSL's errors. Call it after a TLS socket has failed.

    Python 3.14 and 3.15 leave a broken pipe there, and report it for the next socket that only has to wait. `ssl` has
    no function for this, but it empties the queue whenever it makes a connection's object.
    """
    _IDLE_CONTEXT.wrap_bio(MemoryBIO(), MemoryBIO(), server_side=True)


def wrap_server_socket(plain: socket.socket, context: SSLContext) -> SSLSocket:
    """Wrap a connected socket for TLS as the server. Raises `OSError` if the socket is no longer connected."""
    try:
        return context.wrap_socket(plain, server_side=True, do_handshake_on_connect=False, suppress_ragged_eofs=False)
    except ValueError as error:
        raise OSError(str(error)) from error


class LeanTlsConnection(LeanConnection):
    """A TLS connection; `startTLS` turns a `LeanConnection` into one by changing its class."""

    __slots__ = ()

    def __init__(self, accepted: socket.socket, peer: Any, protocol: Protocol, reactor: Reactor) -> None:
        """Take over a socket from `wrap_server_socket`; the handshake starts with the first data from the peer."""
        super().__init__(accepted, peer, protocol, reactor)
        self._handshaking = True

    def speak_first(self) -> None:
        """Start the handshake as a client."""
        self._start_writing()

    @property
    def tls_version(self) -> str:
        """The version after the handshake, such as `1.3`."""
        return (self._socket.version() or "").removeprefix("TLSv") if isinstance(self._socket, SSLSocket) else ""

    def getPeerCertificate(self) -> bytes | None:
        """Return the peer's certificate in DER, if it was requested and sent."""
        return self._socket.getpeercert(binary_form=True) if isinstance(self._socket, SSLSocket) else None

    def doRead(self) -> Any:
        """Continue the handshake, or deliver at most `READ_SIZE` octets in one piece, as a read without TLS does."""
        if self._handshaking:
            return self._continue_handshake()
        if self._stop_if_idle():
            return None
        records: list[bytes] = []
        reason = self._read_records(records)
        if records:
            self._deliver(b"".join(records))
        return reason

    def _read_records(self, records: list[bytes]) -> Any:
        """Add the content of one turn's records to a list; returns why the connection ended, or None."""
        open_socket, allowed = self._get_socket(), READ_SIZE
        try:
            # OpenSSL reads exactly one record, and returns all of it: no data stays where epoll cannot see it.
            while data := open_socket.recv(READ_SIZE):
                records.append(data)
                allowed -= len(data)
                if len(data) < TLS_BULK_MIN or not allowed:
                    return None
                size = int.from_bytes(socket.socket.recv(open_socket, _TLS_HEADER_SIZE, socket.MSG_PEEK)[3:])
                # The end of the connection waits for a later turn, because the protocol may pause for this data.
                if size <= _TLS_ALERT_MAX or min(size - _TLS_TAG_SIZE, TLS_RECORD_MAX) > allowed:
                    return None
        except SSLWantReadError, BlockingIOError:
            return None
        except SSLWantWriteError:
            self._start_writing()
            return None
        except SSLZeroReturnError:
            return CONNECTION_DONE
        except OSError:
            return CONNECTION_LOST
        return CONNECTION_DONE

    def doWrite(self) -> Any:
        """Continue the handshake, or send waiting output."""
        if self._handshaking:
            return self._continue_handshake()
        if not self._size:
            # A read needs to write, for a change of keys.
            self._stop_writing()
            return self.doRead()
        return super().doWrite()

    def _continue_handshake(self) -> Any:
        if self._socket is None or self._aborted:
            return None
        if self.disconnecting and not self._size:
            return CONNECTION_DONE
        self._stop_writing()
        if (
            self._peeked < PEEKS_MAX
            and getattr(self.protocol, "wants_client_hello", False)
            and not self._show_client_hello()
        ):
            return None
        try:
            self._socket.do_handshake()  # type: ignore[attr-defined]
        except SSLWantReadError:
            return None
        except SSLWantWriteError:
            self._start_writing()
            return None
        except SSLError as error:
            return error
        except OSError:
            return CONNECTION_LOST
        self._handshaking = False
        if IHandshakeListener.providedBy(self.protocol):
            self.protocol.handshakeCompleted()
        if not self._size:
            return None
        reason = super().doWrite()
        if self._size and reason is None:
            self._start_writing()
        return reason

    def _show_client_hello(self) -> bool:
        """Show the protocol the ClientHello without removing it from the socket; returns whether to continue."""
        assert self._socket is not None  # noqa: S101  for the type checker: the caller has looked
        try:
            # Use the plain socket's `recv`, because that of a TLS socket does not support MSG_PEEK.
            seen = socket.socket.recv(self._socket, HELLO_MAX, socket.MSG_PEEK)
        except OSError:
            return True
        self._peeked += 1
        protocol: Any = self.protocol
        if not seen or protocol.read_client_hello(seen):
            self._peeked = PEEKS_MAX
        elif self._peeked < PEEKS_MAX:
            # The rest is on its way. The data that is already there would make the reactor call again at once.
            self._stop_reading()
            self.reactor.callLater(PEEK_INTERVAL, self._peek_again)
            return False
        else:
            protocol.read_client_hello(b"")
        return True

    def _peek_again(self) -> None:
        if self._socket is not None and not self._aborted and not self._reading:
            self._reading = True
            self.reactor.addReader(self)

    def _close(self, gone: socket.socket) -> None:
        if not self._aborted and not self._handshaking:
            # Send close_notify without waiting for the peer's (RFC 8446 6.1).
            with contextlib.suppress(OSError, ValueError):
                gone.unwrap()  # type: ignore[attr-defined]
        clear_tls_errors()
        super()._close(gone)
