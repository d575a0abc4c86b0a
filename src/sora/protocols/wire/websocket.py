"""The server's side of a WebSocket (RFC 6455) after the handshake: octets in, text messages out, and back.

wsproto reads and writes the frames. This module joins fragments into messages, limits their size, answers pings, and
ends the connection after a violation of the protocol.
"""

from base64 import b64decode, b64encode
from collections import deque
from hashlib import sha1
from typing import Final

import attrs
from wsproto.connection import SERVER, Connection, ConnectionState
from wsproto.events import BytesMessage, CloseConnection, Event, Ping, TextMessage
from wsproto.frame_protocol import CloseReason

VERSION: Final = "13"
_KEY_OCTETS: Final = 16
_OUTPUT_SIZE: Final = 262_144
"""Octets above which no further frame is joined to one piece of output."""
_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class InvalidKey(ValueError):
    """The Sec-WebSocket-Key of a handshake is not 16 octets in base64."""


def make_accept_value(key: str) -> bytes:
    """Return the Sec-WebSocket-Accept for a client's Sec-WebSocket-Key (RFC 6455 4.2.2). Raises `InvalidKey`."""
    try:
        if len(b64decode(key, validate=True)) != _KEY_OCTETS:
            raise ValueError
    except ValueError:
        raise InvalidKey("Sec-WebSocket-Key is not 16 bytes in base64") from None
    return b64encode(sha1(key.encode() + _GUID, usedforsecurity=False).digest())


@attrs.frozen
class ReceivedText:
    """A complete message."""

    text: str | None
    """None: the message had more than the maximum size."""


class WebSocketFrames:
    """The frames of one connection."""

    def __init__(self, message_max: int) -> None:
        """`message_max`: maximum characters of a message."""
        self._message_max = message_max
        self._connection = Connection(SERVER)
        self._parts: list[str] = []
        self._size = 0
        self._output: deque[bytes] = deque()
        self.waiting_octets = 0
        """Octets that `take_output` has not returned yet."""

    @property
    def is_open(self) -> bool:
        """Whether neither side has closed the connection."""
        return self._connection.state is ConnectionState.OPEN

    @property
    def held_characters(self) -> int:
        """Characters of the incomplete message."""
        return min(self._size, self._message_max)

    def feed(self, data: bytes) -> list[ReceivedText]:
        """Process octets of the client, and return the messages that they complete."""
        if not self.is_open:
            return []
        self._connection.receive_data(data)
        received = []
        for event in self._connection.events():
            match event:
                case TextMessage():
                    self._add_part(event.data)
                    if event.message_finished:
                        received.append(self._finish_message())
                case BytesMessage():
                    self.close(CloseReason.UNSUPPORTED_DATA, "only text messages are supported")
                case Ping():
                    self._send(event.response())
                case CloseConnection():
                    # After an invalid frame, the event has the reason for closing.
                    self._send(event.response())
            if not self.is_open:
                break
        return received

    def _add_part(self, text: str) -> None:
        self._size += len(text)
        if self._size > self._message_max:
            self._parts.clear()
        elif text:
            self._parts.append(text)

    def _finish_message(self) -> ReceivedText:
        text = "".join(self._parts) if self._size <= self._message_max else None
        self._parts.clear()
        self._size = 0
        return ReceivedText(text)

    def send_text(self, text: str, *, is_last: bool = True) -> None:
        """Send a message, or one of its fragments."""
        self._send(TextMessage(text, message_finished=is_last))

    def ping(self) -> None:
        """Ask the client for a sign of life."""
        self._send(Ping())

    def close(self, code: int, reason: str = "") -> None:
        """Tell the client why the connection ends (RFC 6455 7.4.1)."""
        self._send(CloseConnection(code, reason))

    def _send(self, event: Event) -> None:
        if self.is_open or (
            isinstance(event, CloseConnection) and self._connection.state is ConnectionState.REMOTE_CLOSING
        ):
            self._output.append(bytes(self._connection.send(event)))
            self.waiting_octets += len(self._output[-1])

    def take_output(self) -> bytes:
        """Return the next octets for the client; empty if there are none."""
        pieces, size = [], 0
        while self._output and size < _OUTPUT_SIZE:
            pieces.append(self._output.popleft())
            size += len(pieces[-1])
        self.waiting_octets -= size
        return b"".join(pieces)
