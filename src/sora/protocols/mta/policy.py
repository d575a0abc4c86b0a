"""Postfix's policy delegation protocol (SMTPD_POLICY_README): lines `NAME=VALUE`, ended by an empty line.

Any chunking of the same octets gives the same events. An overlong request gives one event and ends the parsing.
"""

import re
from collections.abc import Mapping

import attrs

from sora.core import limits

_END = re.compile(rb"(?<![^\n])\r?\n")
"""An empty line."""


@attrs.frozen
class PolicyRequest:
    """A request; of attributes with the same name, the first counts."""

    attributes: Mapping[str, str]

    @property
    def recipient(self) -> str:
        """The recipient; empty before RCPT, and after it if there are several."""
        return self.attributes.get("recipient", "")

    @property
    def size(self) -> int:
        """The size of the message in octets; 0 if unknown."""
        text = self.attributes.get("size", "")
        return int(text) if re.match(r"[0-9]{1,15}\Z", text, re.A) else 0


@attrs.frozen
class PolicyRequestTooLong:
    """A request over the limit."""


Event = PolicyRequest | PolicyRequestTooLong


class PolicyFramer:
    """The framer of one connection, which keeps at most one request."""

    def __init__(self, *, request_max: int = limits.MTA_REQUEST_MAX) -> None:
        self._request_max = request_max
        self._buffer = b""
        self._scanned = 0
        """Octets of the buffer that were searched for the end already."""
        self._is_lost = False

    @property
    def held_octets(self) -> int:
        """Octets in memory."""
        return len(self._buffer)

    def feed(self, data: bytes) -> list[Event]:
        """Process octets, and return the requests that they complete, up to `FRAMED_EVENTS_MAX`."""
        events: list[Event] = []
        if self._is_lost:
            return events
        buffer = self._buffer + data
        start = 0
        while (end := _END.search(buffer, start + self._scanned, start + self._request_max + 2)) is not None:
            events.append(_parse_request(buffer[start : end.start()].removesuffix(b"\n")))
            start, self._scanned = end.end(), 0
            if len(events) == limits.FRAMED_EVENTS_MAX:
                self._buffer = buffer[start:]
                return events
        self._buffer = buffer[start:]
        if len(self._buffer) >= self._request_max + 2:
            self._is_lost, self._buffer = True, b""
            events.append(PolicyRequestTooLong())
        self._scanned = max(len(self._buffer) - 1, 0)
        return events


def _parse_request(lines: bytes) -> PolicyRequest:
    attributes: dict[str, str] = {}
    for line in lines.split(b"\n"):
        name, _, value = line.removesuffix(b"\r").partition(b"=")
        attributes.setdefault(_decode_text(name), _decode_text(value))
    return PolicyRequest(attributes)


def _decode_text(octets: bytes) -> str:
    """Decode text of a client as UTF-8, or else as Latin-1."""
    try:
        return octets.decode("utf-8")
    except UnicodeDecodeError:
        return octets.decode("latin-1")


def format_action(what: str) -> bytes:
    """Return an answer with an action of access(5)."""
    clean = "".join(character if " " <= character <= "~" else "?" for character in what)
    return f"action={clean}\n\n".encode("ascii")
