"""The protocol of Postfix's socketmap_table(5): netstrings `LENGTH:MAP KEY,`, each answered by a netstring.

Any chunking of the same octets gives the same events. An invalid or overlong netstring gives one event and ends the
parsing, because the next request cannot be found.
"""

import re
from typing import Final

import attrs

from sora.core import limits

_HEAD: Final = re.compile(rb"([0-9]{1,9}):")
_HEAD_MAX: Final = 10


@attrs.frozen
class SocketmapLookup:
    """The lookup of a key in a map."""

    map: str
    key: str


@attrs.frozen
class SocketmapFault:
    """An invalid request; the text is for the peer."""

    text: str


@attrs.frozen
class SocketmapStreamLost:
    """The next request cannot be found; the text is for the peer."""

    text: str


Event = SocketmapLookup | SocketmapFault | SocketmapStreamLost


class SocketmapFramer:
    """The framer of one connection, which keeps at most one request."""

    def __init__(self, *, request_max: int = limits.MTA_REQUEST_MAX) -> None:
        self._request_max = request_max
        self._buffer = bytearray()
        self._is_lost = False

    @property
    def held_octets(self) -> int:
        """Octets in memory."""
        return len(self._buffer)

    def feed(self, data: bytes) -> list[Event]:
        """Process octets, and return the events that they complete."""
        events: list[Event] = []
        if not self._is_lost:
            self._buffer += data
            while (event := self._read_request()) is not None:
                events.append(event)
        return events

    def _read_request(self) -> Event | None:
        buffer = self._buffer
        head = _HEAD.match(buffer)
        if head is None:
            if len(buffer) >= _HEAD_MAX or not re.match(rb"[0-9]*\Z", buffer):
                return self._lose_stream("a netstring is expected")
            return None
        size = int(head[1])
        if size > self._request_max:
            return self._lose_stream(f"the request has {size} bytes, but the limit is {self._request_max}")
        end = head.end() + size
        if len(buffer) <= end:
            return None
        if buffer[end] != ord(","):
            return self._lose_stream("the netstring does not end with a comma")
        request = bytes(buffer[head.end() : end])
        del buffer[: end + 1]
        return _parse_lookup(request)

    def _lose_stream(self, text: str) -> SocketmapStreamLost:
        self._is_lost = True
        self._buffer.clear()
        return SocketmapStreamLost(text)


def _parse_lookup(request: bytes) -> SocketmapLookup | SocketmapFault:
    try:
        name, blank, key = request.decode("utf-8").partition(" ")
    except UnicodeDecodeError:
        return SocketmapFault("the request is not valid UTF-8")
    return (
        SocketmapLookup(name, key)
        if blank
        else SocketmapFault("invalid request: expected the name of a map, a space and a key")
    )


def _encode_netstring(text: str) -> bytes:
    octets = text.encode("utf-8", "replace")
    return b"%d:%b," % (len(octets), octets)


def format_found(data: str) -> bytes:
    """Return the answer with the found value."""
    return _encode_netstring(f"OK {data}")


NOT_FOUND: Final = _encode_netstring("NOTFOUND ")


def format_temporary_error(reason: str) -> bytes:
    """Return the answer for a lookup that may be repeated later."""
    return _encode_netstring(f"TEMP {reason}")


def format_permanent_error(reason: str) -> bytes:
    """Return the answer for an invalid lookup."""
    return _encode_netstring(f"PERM {reason}")
