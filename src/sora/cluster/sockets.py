"""Sends and receives octets between nodes by ZeroMQ, within Twisted's reactor.

A node has one socket for incoming messages, and one for each node to which it sends. ZeroMQ's own encryption excludes
peers without the cluster's key: they can neither read nor send messages.

ZeroMQ's descriptor reports a change only once, so the socket must be checked again after every operation on it.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import zmq
from twisted.internet.interfaces import IDelayedCall, IReadDescriptor
from twisted.python.failure import Failure
from zmq.utils import z85
from zmq.utils.monitor import parse_monitor_message
from zope.interface import implementer

from sora.aio import Reactor
from sora.cluster.seal import derive_key

MESSAGE_MAX: Final = 262_144
"""Maximum length of a message, in octets."""
_CUT_AT: Final = 2 * MESSAGE_MAX
"""Length of a message that closes its connection, in octets."""
WAITING_MAX: Final = 200
"""Number of messages that wait for one node; further ones are dropped."""
MESSAGES_PER_TURN: Final = 100
"""Number of messages that are received before the reactor has a turn."""
CONNECTION: Final = {
    zmq.LINGER: 0,
    zmq.SNDHWM: WAITING_MAX,
    zmq.IMMEDIATE: 1,
    zmq.CONNECT_TIMEOUT: 2_000,
    zmq.RECONNECT_IVL: 100,
    zmq.RECONNECT_IVL_MAX: 2_000,
    zmq.HEARTBEAT_IVL: 2_000,
    zmq.HEARTBEAT_TIMEOUT: 5_000,
}
"""Socket options: no messages are kept for a node that is away, and lost connections are soon restored; milliseconds.
"""


def make_endpoint(address: str) -> str:
    """Return ZeroMQ's name for an address such as `192.0.2.1:7946` or `[2001:db8::1]:7946`."""
    return f"tcp://{address}"


def _make_key_pair(key: bytes) -> tuple[bytes, bytes]:
    """Return the key pair that ZeroMQ derives from a cluster's key; the public key is as secret as the private one."""
    secret = z85.encode(derive_key(key, b"door"))
    return zmq.curve_public(secret), secret


@implementer(IReadDescriptor)
class _WatchedSocket:
    """A socket whose messages are received as they arrive."""

    def __init__(self, reactor: Reactor, socket: Any, on_message: Callable[[list[bytes]], None]) -> None:
        self._reactor = reactor
        self._socket = socket
        self._on_message = on_message
        self._descriptor = socket.getsockopt(zmq.FD)
        self._read_call: IDelayedCall | None = None
        reactor.addReader(self)
        self._schedule_read()

    def fileno(self) -> int:
        return int(self._descriptor)

    def logPrefix(self) -> str:
        return "cluster"

    def connectionLost(self, reason: Failure) -> None:
        self.close()

    def _schedule_read(self) -> None:
        if self._read_call is None:
            self._read_call = self._reactor.callLater(0, self._read_again)

    def _read_again(self) -> None:
        self._read_call = None
        self.doRead()

    def doRead(self) -> None:
        """Receive the waiting messages."""
        for _ in range(MESSAGES_PER_TURN):
            if self._socket.closed or not self._socket.getsockopt(zmq.EVENTS) & zmq.POLLIN:
                return
            self._on_message(self._socket.recv_multipart(zmq.NOBLOCK))
        self._schedule_read()

    def close(self) -> None:
        """Close the socket."""
        if self._read_call is not None:
            self._read_call.cancel()
            self._read_call = None
        if not self._socket.closed:
            self._reactor.removeReader(self)
            self._socket.close(0)


class ClusterSockets:
    """All sockets of one node."""

    def __init__(
        self,
        reactor: Reactor,
        keys: Sequence[bytes],
        on_message: Callable[[bytes], None],
        on_refused: Callable[[], None],
    ) -> None:
        """`on_message` gets each message; `on_refused` is called for connections without the key.

        Messages are sent with the first of `keys`.
        """
        self._reactor = reactor
        self._key_pairs = [_make_key_pair(key) for key in keys]
        self._on_message = on_message
        self._on_refused = on_refused
        self._context = zmq.Context()
        self._connections: dict[str, list[Any]] = {}
        self._watched: list[_WatchedSocket] = []

    def bind(self, address: str) -> None:
        """Receive messages on an address from now on. Raises `OSError`."""
        socket = self._context.socket(zmq.ROUTER)
        socket.setsockopt(zmq.LINGER, 0)
        socket.setsockopt(zmq.RCVHWM, WAITING_MAX)
        socket.setsockopt(zmq.MAXMSGSIZE, _CUT_AT)
        socket.setsockopt(zmq.IPV6, int(address.startswith("[")))
        socket.setsockopt(zmq.CURVE_SERVER, 1)
        socket.curve_publickey, socket.curve_secretkey = self._key_pairs[0]
        strangers = socket.get_monitor_socket(zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL | zmq.EVENT_HANDSHAKE_FAILED_AUTH)
        try:
            socket.bind(make_endpoint(address))
        except zmq.ZMQError as error:
            socket.disable_monitor()
            for open_socket in (socket, strangers):
                open_socket.close(0)
            raise OSError(error.errno, str(error)) from None
        self._watched = [
            _WatchedSocket(
                self._reactor, socket, lambda parts: self._on_message(parts[-1] if len(parts) == 2 else b"")
            ),
            _WatchedSocket(self._reactor, strangers, self._handle_failed_handshake),
        ]

    def _handle_failed_handshake(self, parts: list[bytes]) -> None:
        if parse_monitor_message(parts)["event"] != zmq.EVENT_MONITOR_STOPPED:
            self._on_refused()

    def send(self, address: str, message: bytes) -> bool:
        """Send a message to a node; returns whether there is a connection with room for it."""
        lines = self._connections.get(address)
        if lines is None:
            attempts = (self._connect(address, public) for public, _ in self._key_pairs)
            lines = self._connections[address] = [line for line in attempts if line is not None]
        for line in lines:
            try:
                line.send(message, zmq.NOBLOCK)
            except zmq.Again:
                continue
            return True
        return False

    def _connect(self, address: str, server_key: bytes) -> Any | None:
        """Return a new connection, which is established in the background; None if the address is invalid."""
        line = self._context.socket(zmq.DEALER)
        for option, value in CONNECTION.items():
            line.setsockopt(option, value)
        line.setsockopt(zmq.IPV6, int(address.startswith("[")))
        line.curve_publickey, line.curve_secretkey = zmq.curve_keypair()
        line.curve_serverkey = server_key
        try:
            line.connect(make_endpoint(address))
        except zmq.ZMQError:
            line.close(0)
            return None
        return line

    def close_others(self, addresses: set[str]) -> None:
        """Close the connections to all other addresses."""
        for address in self._connections.keys() - addresses:
            for line in self._connections.pop(address):
                line.close(0)

    def close(self, linger: int = 0) -> None:
        """Close all connections; waiting messages have `linger` milliseconds to leave, in ZeroMQ's own thread."""
        for watched in self._watched:
            watched.close()
        for lines in self._connections.values():
            for line in lines:
                line.close(linger)
        self._connections.clear()
        self._context.term()
