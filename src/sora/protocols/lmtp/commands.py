"""Parses LMTP command lines.

Addresses are not validated here: the previous mail server has accepted the message, and a refusal because of the form
of an address would make it bounce. So non-ASCII addresses need no SMTPUTF8, which Postfix omits, and a sender may be
any text.

RFC 5321 4.1 (grammar), RFC 1870 (SIZE), RFC 6152 (8BITMIME), RFC 3030 (BINARYMIME), RFC 6531 (SMTPUTF8), RFC 3461
(DSN).
"""

import re
from enum import Enum
from functools import lru_cache
from typing import Final

import attrs

from sora.core import errors
from sora.core.addressing.delivery_parameters import RECIPIENT_REPORT_PARAMETERS, SENDER_REPORT_PARAMETERS
from sora.protocols.lmtp.framer import ContentFault

_PATH = re.compile(r'[ \t]*<((?>(?:[^"<>]|"(?>[^"\\]|\\.)*+")*))>(?:[ \t]+(.*))?\Z')
_ANY_PATH = re.compile(r"[ \t]*<(.*)>(?:[ \t]+(.*))?\Z", re.DOTALL)
"""For addresses with invalid quoting: the last `>` ends them."""
_LHLO_NAME = re.compile(r"[A-Za-z0-9._:/+=@\[\]-]{1,255}\Z")
_ROUTE = re.compile(r"\A@[^,:@]+(?>(?:,@[^,:@]+)*):")
_PARAMETER = re.compile(r"([A-Za-z0-9][A-Za-z0-9-]*)(?:=([^\s\x00-\x1f\x7f]+))?\Z")
_SIZE_DIGITS_MAX: Final = 20
_CACHED_LINES_MAX: Final = 1_024
"""Parsed lines that are cached, because the same senders and recipients recur."""
_CACHED_LINE_OCTETS_MAX: Final = 1_024
"""Octets up to which a line is cached."""


class BodyType(Enum):
    """The BODY parameter of MAIL."""

    SEVEN_BIT = "7BIT"
    EIGHT_BIT = "8BITMIME"
    BINARY = "BINARYMIME"


@attrs.frozen
class Lhlo:
    """LHLO and the peer's name."""

    name: str


@attrs.frozen
class Mail:
    """MAIL FROM; an empty `sender` is the null sender."""

    sender: str
    size: int = 0
    body: BodyType = BodyType.SEVEN_BIT
    utf8: bool = False
    dsn_parameters: str = ""
    """The parameters RET and ENVID (RFC 3461) as received."""


@attrs.frozen
class Rcpt:
    """RCPT TO, any source route removed."""

    address: str
    dsn_parameters: str = ""
    """The parameters NOTIFY and ORCPT (RFC 3461) as received."""


@attrs.frozen
class Xclient:
    """XCLIENT with the attributes of a proxy's client, which `wire.xclient` parses."""

    attributes: str


class PlainCommand(Enum):
    """Commands without relevant arguments."""

    DATA = "DATA"
    RSET = "RSET"
    NOOP = "NOOP"
    VRFY = "VRFY"
    HELP = "HELP"
    QUIT = "QUIT"
    STARTTLS = "STARTTLS"


Command = Lhlo | Mail | Rcpt | Xclient | PlainCommand


class LmtpCommandRefused(Exception):
    """The line is not a valid command; `reply` is the answer."""

    def __init__(self, code: int, enhanced: str, text: str) -> None:
        super().__init__(text)
        self.reply = reply(code, enhanced, text)


def parse_command(line: bytes) -> Command:
    """Parse a line without its CRLF. Raises `LmtpCommandRefused`."""
    return _parse_cached(line) if len(line) <= _CACHED_LINE_OCTETS_MAX else _parse_uncached(line)


def _parse_uncached(line: bytes) -> Command:
    text = _decode_line(line)
    verb, _, rest = text.partition(" ")
    verb = verb.upper()
    if verb == "MAIL":
        return _parse_mail(rest)
    if verb == "RCPT":
        return _parse_rcpt(rest)
    if verb == "LHLO":
        return _parse_lhlo(rest)
    if verb == "XCLIENT":
        return Xclient(rest)
    if verb in ("HELO", "EHLO"):
        raise LmtpCommandRefused(500, "5.5.1", "this is an LMTP server: use LHLO instead of HELO or EHLO")
    if verb in ("DATA", "RSET", "QUIT", "STARTTLS"):
        if rest.strip():
            raise LmtpCommandRefused(501, "5.5.4", f"{verb} takes no parameters")
        return PlainCommand(verb)
    if verb in ("NOOP", "VRFY", "HELP"):
        return PlainCommand(verb)
    raise LmtpCommandRefused(500, "5.5.1", "unknown command")


_parse_cached = lru_cache(_CACHED_LINES_MAX)(_parse_uncached)


def _decode_line(line: bytes) -> str:
    """Decode a line as UTF-8, or as Latin-1, in which old programs write addresses."""
    try:
        return line.decode("utf-8")
    except UnicodeDecodeError:
        return line.decode("latin-1")


def _parse_lhlo(rest: str) -> Lhlo:
    name = rest.strip()
    if not _LHLO_NAME.match(name):
        raise LmtpCommandRefused(501, "5.5.4", "LHLO needs the name of your host")
    return Lhlo(name)


def _parse_path(rest: str, keyword: str) -> tuple[str, str]:
    """Return (mailbox without source route, parameters)."""
    if rest[: len(keyword)].upper() != keyword:
        raise LmtpCommandRefused(501, "5.5.4", f"expected {keyword}<address>")
    match = _PATH.match(rest, len(keyword)) or _ANY_PATH.match(rest, len(keyword))
    if match is None:
        raise LmtpCommandRefused(501, "5.5.4", f"expected {keyword}<address>")
    mailbox = match[1]
    if mailbox.startswith("@"):
        mailbox = _ROUTE.sub("", mailbox, count=1)
    return mailbox, match[2] or ""


def _parse_parameters(text: str) -> dict[str, str | None]:
    parameters: dict[str, str | None] = {}
    for word in text.split(" "):
        if not word:
            continue
        match = _PARAMETER.match(word)
        if match is None or match[1].upper() in parameters:
            raise LmtpCommandRefused(501, "5.5.4", "malformed or repeated parameter")
        parameters[match[1].upper()] = match[2]
    return parameters


def _parse_mail(rest: str) -> Mail:
    sender, tail = _parse_path(rest, "FROM:")
    parameters = _parse_parameters(tail)
    size_text = parameters.pop("SIZE", "0")
    if size_text is None or not (size_text.isascii() and size_text.isdigit()) or len(size_text) > _SIZE_DIGITS_MAX:
        raise LmtpCommandRefused(501, "5.5.4", "SIZE needs a number")
    try:
        body = BodyType((parameters.pop("BODY", "7BIT") or "").upper())
    except ValueError:
        raise LmtpCommandRefused(501, "5.5.4", "BODY must be 7BIT, 8BITMIME or BINARYMIME") from None
    utf8 = "SMTPUTF8" in parameters
    if parameters.pop("SMTPUTF8", None) is not None:
        raise LmtpCommandRefused(501, "5.5.4", "SMTPUTF8 takes no value")
    notify = _take_dsn_parameters(parameters, SENDER_REPORT_PARAMETERS)
    if parameters:
        raise LmtpCommandRefused(555, "5.5.4", "unknown MAIL parameter")
    return Mail(sender, int(size_text), body, utf8, notify)


def _parse_rcpt(rest: str) -> Rcpt:
    address, tail = _parse_path(rest, "TO:")
    parameters = _parse_parameters(tail)
    notify = _take_dsn_parameters(parameters, RECIPIENT_REPORT_PARAMETERS)
    if parameters:
        raise LmtpCommandRefused(555, "5.5.4", "unknown RCPT parameter")
    if not address:
        raise LmtpCommandRefused(553, "5.1.3", "the recipient address is empty")
    return Rcpt(address, notify)


def _take_dsn_parameters(parameters: dict[str, str | None], known: dict[str, re.Pattern[str]]) -> str:
    """Remove the parameters about notifications, and return them as one text."""
    words = []
    for name, pattern in known.items():
        if name in parameters:
            value = parameters.pop(name) or ""
            if not pattern.match(value):
                raise LmtpCommandRefused(501, "5.5.4", f"malformed {name}")
            words.append(f"{name}={value}")
    return " ".join(words)


REPLY_TEXT_MAX: Final = 400
"""Characters of a reply's text (RFC 5321 4.5.3.1.5 allows 512 octets a line)."""

INTERNAL_ERROR_CODES: Final = (451, "4.3.0")

CODES: Final[dict[type[errors.SoraError], tuple[int, str]]] = {
    errors.NoSuchAccount: (550, "5.1.1"),
    errors.AddressInvalid: (553, "5.1.3"),
    errors.MessageTooLarge: (552, "5.3.4"),
    errors.NotPermitted: (550, "5.7.1"),
    errors.Rejected: (550, "5.7.1"),
    errors.ListWithoutMembers: (550, "5.2.1"),
    errors.OverQuota: (452, "4.2.2"),
    errors.OverQuotaForGood: (552, "5.2.2"),
    errors.StorageFull: (452, "4.3.1"),
    errors.LimitReached: (452, "4.2.0"),
    errors.UidsExhausted: (451, "4.2.0"),
    errors.NoSuchMailbox: (451, "4.2.0"),
    errors.Busy: (451, "4.3.2"),
    errors.DatabaseUnavailable: (451, "4.3.0"),
    errors.CommitUnknown: (451, "4.3.0"),
    errors.ObjectStoreUnavailable: (451, "4.3.0"),
    errors.Temporary: (451, "4.3.0"),
}

FAULT_REPLIES: Final[dict[ContentFault, tuple[int, str, str]]] = {
    ContentFault.TOO_LARGE: (552, "5.3.4", "message too large"),
}

CLOSE_CODES: Final = {
    "STRANGER": (554, "5.7.1"),
    "CROWDED_ADDRESS": (421, "4.7.0"),
    "GUESSING": (421, "4.7.0"),
    "IDLE": (421, "4.4.2"),
    "SLOW": (421, "4.4.2"),
    "ERRORS": (421, "4.7.0"),
    "EXPIRED": (421, "4.7.0"),
    "BROKEN": (421, "4.3.0"),
}
"""Codes by the names of `net.connection_limits.CloseReason`; all others have 421 4.3.2."""
_CLOSE_TEXTS: Final = {
    "STRANGER": "your IP address is not allowed to deliver mail here",
    "STOPPING": "shutting down",
    "BROKEN": "internal error",
}


def format_close_reason(name: str, text: str) -> bytes:
    """Return the reply with the reason why the connection ends."""
    return reply(*CLOSE_CODES.get(name, (421, "4.3.2")), _CLOSE_TEXTS.get(name, text))


def find_codes(error: BaseException) -> tuple[int, str]:
    """Return (reply code, enhanced code) for an error; bugs and errors without an entry are temporary."""
    for kind in type(error).__mro__:
        code = CODES.get(kind)
        if code is not None:
            return code
    return INTERNAL_ERROR_CODES


def reply(code: int, enhanced: str, text: str) -> bytes:
    """Return a one-line reply, in which control and non-ASCII characters become question marks."""
    text = text[:REPLY_TEXT_MAX]
    clean = text if text.isascii() and text.isprintable() else "".join(c if " " <= c <= "~" else "?" for c in text)
    return f"{code} {enhanced} {clean}\r\n".encode("ascii") if enhanced else f"{code} {clean}\r\n".encode("ascii")


def format_error_reply(error: BaseException) -> bytes:
    """Return the reply for an error; only the text of a `SoraError` is shown."""
    code, enhanced = find_codes(error)
    text = str(error) if isinstance(error, errors.SoraError) else ""
    if isinstance(error, errors.ObjectStoreUnavailable):
        # The reason can name internal hosts, and Postfix may pass the reply on to the sender.
        text = "the object store is unavailable, try again later"
    return reply(code, enhanced, text or "internal error, try again later")


def format_fault_reply(fault: ContentFault) -> bytes:
    """Return the reply for a message that was not kept."""
    return reply(*FAULT_REPLIES[fault])
