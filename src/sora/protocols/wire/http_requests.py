"""Splits the octets of a client into HTTP/1.1 requests for a proxy (RFC 9112).

Any chunking of the same octets gives the same requests. A request whose end is ambiguous is refused (RFC 9112 11.2),
and ends the parsing. Contents are forwarded unchanged.

h11 is not strict enough for a proxy: it accepts Content-Length beside Transfer-Encoding, chunks in HTTP/1.0, folded
fields, and lines that end without CR.
"""

import re
from enum import Enum, auto
from typing import Final

import attrs

from sora.core.limits import FRAMED_EVENTS_MAX

HEAD_MAX: Final = 32_768
"""Octets of a request line with its fields."""
_ENDLESS: Final = 2**63
_CHUNK_LINE_MAX: Final = 4_096
_REQUEST: Final = re.compile(rb"[!-~]{1,32} [!-~]+ HTTP/1\.[01]\Z")
_FIELD: Final = re.compile(rb"([!#$%&'*+.^_`|~0-9A-Za-z-]+):([^\r\n\0]*)\Z")
_SIZE: Final = re.compile(rb"([0-9A-Fa-f]{1,15})(?:[ \t]*;[^\r\n\0]*)?\Z")
_LENGTH: Final = re.compile(rb"[0-9]{1,18}\Z")


@attrs.frozen
class HttpRequestHead:
    """The request line and the header fields."""

    line: bytes
    fields: tuple[tuple[bytes, bytes], ...]
    """Names as received, and values."""

    def find_values(self, name: bytes) -> list[bytes]:
        """Return the values of a field; `name` is in lower case."""
        return [value for field_name, value in self.fields if field_name.lower() == name]


@attrs.frozen
class HttpRequestContent:
    """Octets of a request's content, to be forwarded unchanged."""

    data: bytes


@attrs.frozen
class HttpRequestMalformed:
    """An invalid request, or one whose end is ambiguous."""

    status: int
    text: str


Event = HttpRequestHead | HttpRequestContent | HttpRequestMalformed


class _RequestState(Enum):
    HEAD = auto()
    SIZE = auto()
    CHUNK_END = auto()
    TRAILER = auto()
    WRONG = auto()


class HttpRequestReader:
    """Parses the requests of one connection; keeps at most one head."""

    __slots__ = ("_at", "_held", "_left", "_scanned", "_state")

    def __init__(self) -> None:
        self._held = b""
        self._at = 0
        """The position of the next octet in `_held`."""
        self._scanned = 0
        """Octets after it that were searched for the end of the head already."""
        self._left = 0
        """Octets of content to be forwarded before the next head or chunk line."""
        self._state = _RequestState.HEAD

    def start_tunnel(self) -> None:
        """Take everything from now on as content, because both sides have changed to another protocol."""
        self._left = _ENDLESS

    def feed(self, data: bytes) -> list[Event]:
        """Process octets, and return the events that they complete, up to `FRAMED_EVENTS_MAX`."""
        self._held = self._held + data if self._held else data
        events: list[Event] = []
        while self._at < len(self._held) and self._state is not _RequestState.WRONG and len(events) < FRAMED_EVENTS_MAX:
            if self._left:
                piece = self._held[self._at : self._at + self._left]
                self._at += len(piece)
                self._left -= len(piece)
                events.append(HttpRequestContent(piece))
            elif not (self._read_head(events) if self._state is _RequestState.HEAD else self._read_chunk_line(events)):
                break
        # After a wrong request nothing is read, so nothing is kept.
        self._held = b"" if self._state is _RequestState.WRONG else self._held[self._at :]
        self._at = 0
        return events

    def _refuse(self, events: list[Event], status: int, text: str) -> bool:
        events.append(HttpRequestMalformed(status, text))
        self._state, self._held = _RequestState.WRONG, b""
        return False

    def _read_head(self, events: list[Event]) -> bool:
        """Parse a head; return whether it was complete."""
        if self._held.startswith(b"\r\n", self._at):
            # Some clients send an extra CRLF after the content (RFC 9112 2.2).
            self._at += 2
            return True
        end = self._held.find(b"\r\n\r\n", self._at + self._scanned, self._at + HEAD_MAX + 4)
        self._scanned = max(len(self._held) - self._at - 3, 0) if end < 0 else 0
        if end < 0 and len(self._held) - self._at > HEAD_MAX:
            return self._refuse(events, 431, f"the request's header is larger than {HEAD_MAX} bytes")
        if end < 0:
            return False
        line, *rest = self._held[self._at : end].split(b"\r\n")
        self._at = end + 4
        fields = [_FIELD.match(match) for match in rest]
        if not _REQUEST.match(line) or not all(fields):
            return self._refuse(events, 400, "the request is not valid HTTP/1.1")
        head = HttpRequestHead(line, tuple((match[1], match[2].strip(b" \t")) for match in fields if match))
        lengths, codings = head.find_values(b"content-length"), head.find_values(b"transfer-encoding")
        if codings:
            if lengths or [match.lower() for match in codings] != [b"chunked"] or line.endswith(b"1.0"):
                return self._refuse(
                    events, 400, "Transfer-Encoding must be chunked, and is not allowed with Content-Length or HTTP/1.0"
                )
            self._state = _RequestState.SIZE
        elif lengths:
            if len(lengths) > 1 or not _LENGTH.match(lengths[0]):
                return self._refuse(events, 400, "Content-Length is invalid or repeated")
            self._left = int(lengths[0])
        events.append(head)
        return True

    def _read_chunk_line(self, events: list[Event]) -> bool:
        """Parse a line between chunks; return whether it was complete."""
        end = self._held.find(b"\r\n", self._at, self._at + _CHUNK_LINE_MAX + 2)
        if end < 0 and len(self._held) - self._at > _CHUNK_LINE_MAX:
            return self._refuse(events, 400, "a line of the chunked body is too long")
        if end < 0:
            return False
        line = self._held[self._at : end]
        self._at = end + 2
        if self._state is _RequestState.TRAILER:
            if line and not _FIELD.match(line):
                return self._refuse(events, 400, "the trailer of the chunked body is malformed")
            self._state = _RequestState.TRAILER if line else _RequestState.HEAD
        elif self._state is _RequestState.CHUNK_END:
            if line:
                return self._refuse(events, 400, "a chunk of the body is longer than its declared size")
            self._state = _RequestState.SIZE
        else:
            size = _SIZE.match(line)
            if size is None:
                return self._refuse(events, 400, "the size of a chunk of the body is malformed")
            self._left = int(size[1], 16)
            self._state = _RequestState.CHUNK_END if self._left else _RequestState.TRAILER
        events.append(HttpRequestContent(line + b"\r\n"))
        return True
