"""Dovecot's authentication protocol, by which Postfix and Exim check passwords: lines of fields separated by tabs.

Any chunking of the same octets gives the same events. Octets after \\x01 are escaped. An invalid or overlong line ends
the parsing, because the peer uses another protocol.
"""

import re
from collections.abc import Iterable
from typing import Final

import attrs

from sora.core import limits

MAJOR: Final = 1
_MINOR: Final = 2
_ID: Final = re.compile(rb"[0-9]{1,10}\Z")
_ESCAPED: Final = re.compile(rb"\x01(.)", re.S)
_UNESCAPED_OCTETS: Final = {b"0": b"\0", b"1": b"\x01", b"t": b"\t", b"r": b"\r", b"n": b"\n"}
_ESCAPES: Final = str.maketrans({"\0": "\x010", "\x01": "\x011", "\t": "\x01t", "\r": "\x01r", "\n": "\x01n"})
_PROPERTIES: Final = {"PLAIN": "\tplaintext", "LOGIN": "\tplaintext", "SCRAM-SHA-256": "\tmutual-auth"}
"""Properties of mechanisms, by which mail servers can be configured to offer or hide them."""


@attrs.frozen
class AuthBegin:
    """AUTH: a client begins to sign in."""

    id: int
    mechanism: str
    initial: bytes | None = attrs.field(default=None, repr=False)
    """The initial response, in base64."""
    peer: str | None = None
    """The address of the client; None if unknown."""
    secured: bool = False
    """Whether the connection of the client is private."""


@attrs.frozen
class AuthContinue:
    """CONT: the response to a challenge, in base64."""

    id: int
    response: bytes = attrs.field(repr=False)


@attrs.frozen
class AuthCancel:
    """CANCEL: the client gives up."""

    id: int


@attrs.frozen
class AuthNotice:
    """A line that needs no answer."""


@attrs.frozen
class AuthStreamLost:
    """The parsing has ended; the reason is for the log."""

    reason: str


Event = AuthBegin | AuthContinue | AuthCancel | AuthNotice | AuthStreamLost


class DovecotAuthFramer:
    """The framer of one connection, which keeps at most one line."""

    def __init__(self, *, line_max: int = limits.MTA_REQUEST_MAX) -> None:
        self._line_max = line_max
        self._rest = b""
        self._is_lost = False

    @property
    def held_octets(self) -> int:
        """Octets in memory."""
        return len(self._rest)

    def feed(self, data: bytes) -> list[Event]:
        """Process octets, and return the events of their lines."""
        if self._is_lost:
            return []
        *lines, self._rest = (self._rest + data).split(b"\n")
        events: list[Event] = []
        for line in [*lines, self._rest] if len(self._rest) > self._line_max else lines:
            event = (
                AuthStreamLost("a line is too long")
                if len(line) > self._line_max
                else _parse_line(line.removesuffix(b"\r"))
            )
            events.append(event)
            if isinstance(event, AuthStreamLost):
                self._is_lost, self._rest = True, b""
                break
        return events


def _parse_line(line: bytes) -> Event:
    command, *fields = line.split(b"\t")
    if command == b"VERSION":
        return (
            AuthNotice()
            if fields[:1] == [b"%d" % MAJOR]
            else AuthStreamLost("it speaks another version of the protocol")
        )
    if command not in (b"AUTH", b"CONT", b"CANCEL"):
        # Later versions have further commands, which an older server must ignore.
        return AuthNotice() if re.match(rb"[A-Z-]+\Z", command) else AuthStreamLost("a line is not a valid command")
    if not fields or _ID.match(fields[0]) is None:
        return AuthStreamLost("a request has no valid id")
    id = int(fields[0])
    if command == b"CANCEL":
        return AuthCancel(id)
    if len(fields) < 2:
        return AuthStreamLost("a request lacks a field")
    return AuthContinue(id, fields[1]) if command == b"CONT" else _parse_auth(id, fields[1], fields[2:])


def _parse_auth(id: int, mechanism: bytes, fields: Iterable[bytes]) -> AuthBegin:
    parameters: dict[bytes, bytes] = {}
    for field in fields:
        name, _, value = field.partition(b"=")
        parameters[name] = _ESCAPED.sub(lambda match: _UNESCAPED_OCTETS.get(match[1], match[1]), value)
        if name == b"resp":
            # `resp` is the last field; anything after it may be injected by the client.
            break
    peer = parameters.get(b"rip")
    return AuthBegin(
        id,
        mechanism.decode("ascii", "replace").upper(),
        # Exim sends an empty field without an initial response; an empty response is "=".
        initial=parameters.get(b"resp") or None,
        peer=None if peer is None else peer.decode("ascii", "replace"),
        secured=b"secured" in parameters,
    )


def format_greeting(mechanisms: Iterable[str], *, server: int, connection: int, cookie: str) -> bytes:
    """Return the greeting. Mechanisms come first, because Postfix takes a greeting without them for another socket."""
    lines = [f"VERSION\t{MAJOR}\t{_MINOR}"]
    lines += [f"MECH\t{name}{_PROPERTIES.get(name, '')}" for name in mechanisms]
    lines += [f"SPID\t{server}", f"CUID\t{connection}", f"COOKIE\t{cookie}", "DONE", ""]
    return "\n".join(lines).encode()


def format_challenge(id: int, data: bytes) -> bytes:
    """Return a challenge, which is in base64."""
    return b"CONT\t%d\t%b\n" % (id, data)


def format_accepted(id: int, user: str) -> bytes:
    """Return the result of a successful sign-in."""
    return f"OK\t{id}\tuser={user.translate(_ESCAPES)}\n".encode()


def format_refused(id: int, reason: str) -> bytes:
    """Return the result of a failed sign-in; the client sees the reason."""
    return f"FAIL\t{id}\treason={reason.translate(_ESCAPES)}\n".encode()
