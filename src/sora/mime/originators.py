"""Reads who a message says it is from, strictly (RFC 5322 3.6.2, 3.6.6).

The parsers for display drop what they do not understand, and other programs may then read another address. Mail that
leaves is read here instead: a header is understood completely, or refused.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

import attrs

from sora.core import limits
from sora.core.errors import SoraError

_FIELD_NAMES: Final = ("from", "sender", "resent-from", "resent-sender")
_HEADER_END: Final = re.compile(rb"\n\r?\n")
_MALFORMED_LINE: Final = re.compile(rb"\n(?![!-9;-~]++[ \t]*+:|[ \t]|\r\n\Z|\Z)")
_ORIGINATOR_FIELD: Final = re.compile(
    rb"\n((?:resent-)?(?:from|sender))[ \t]*+:([^\n]*+(?:\n[ \t][^\n]*+)*+)", re.IGNORECASE
)
_FOLD: Final = re.compile(rb"\r?\n(?=[ \t]|\Z)|\r\Z")
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")

_ATOM: Final = rb'[^ \t()<>\[\]:;@\\,."]++'
_QUOTED: Final = rb'"(?:[^"\\]|\\.)*+"'
_HARMLESS: Final = rb'[^()<>\[\]:;@\\,"]'
_NESTED_COMMENT: Final = rb"\((?:%b|\((?:%b|\(%b*+\))*+\))*+\)" % (_HARMLESS, _HARMLESS, _HARMLESS)
"""Many programs end a comment at its first `)`. So one with inner comments must have nothing that makes an address."""
_SPACE: Final = rb"(?:[ \t]++|\((?:[^()\\]|\\.)*+\)|%b)*+" % _NESTED_COMMENT
"""Spaces and comments."""
_ADDRESS: Final = rb"(?:%b(?:\.%b)*+|%b)@%b(?:\.%b)*+" % (_ATOM, _ATOM, _QUOTED, _ATOM, _ATOM)
_MAILBOX: Final = re.compile(
    rb"%b(?:(?P<plain>%b)(?:[ \t]*+<(?P=plain)>)?|(?:(?:%b|%b|\.)%b)*+<[ \t]*+(?P<bracketed>%b)[ \t]*+>)"
    rb"%b(?P<comma>,|\Z)" % (_SPACE, _ADDRESS, _ATOM, _QUOTED, _SPACE, _ADDRESS, _SPACE)
)
"""Scripts and devices repeat the address as the name, without quotes. Either reading then gives the same address."""
_ENCODED_WORD: Final = re.compile(rb"=\?[^?]*+\?[bq]\?.*?(?:\?(?==)|\Z)", re.IGNORECASE)
"""Some programs let an encoded word without an end reach to the end of the field."""
_SELF_CONTAINED: Final = re.compile(rb'(?:[^"()<>\\]|\([^"()<>\\?]*+\)|"[^"()<>\\?]*+")*+')
"""Text that closes the quotes and comments that it opens, and no others."""


class OriginatorsInvalid(SoraError):
    """A header does not say unambiguously who the message is from. `field` is the field at fault, in lower case."""

    def __init__(self, text: str, field: str = "from") -> None:
        super().__init__(text)
        self.field = field


@attrs.frozen
class Originators:
    """The addresses that a header names as the origin of its message, as they are written."""

    authors: tuple[str, ...]
    """From."""
    sender: str
    """Sender, or From if there is none."""
    resenders: tuple[str, ...] = ()
    """Resent-From and Resent-Sender."""

    @property
    def addresses(self) -> frozenset[str]:
        """All addresses."""
        return frozenset((*self.authors, self.sender, *self.resenders))


def is_originator_field(name: str) -> bool:
    """Tell whether a field with this lower-case name says who a message is from."""
    return name in _FIELD_NAMES


def split_sent_header(content: bytes) -> tuple[bytes, int]:
    """Return the header of a message with CRLF after each line, and the number of octets that it replaces.

    Raises `OriginatorsInvalid` if programs could disagree about its lines.
    """
    found = _HEADER_END.search(content, 0, limits.SENT_HEADER_MAX)
    size = len(content) if found is None else found.end()
    if size > limits.SENT_HEADER_MAX:
        raise OriginatorsInvalid(f"the header has more than {limits.SENT_HEADER_MAX} octets")
    header = content[:size].replace(b"\r\n", b"\n")
    if b"\r" in header or b"\0" in header:
        raise OriginatorsInvalid("the header has a NUL, or a CR without an LF")
    header = header.replace(b"\n", b"\r\n")
    if header.startswith((b" ", b"\t")) or _MALFORMED_LINE.search(b"\n" + header):
        raise OriginatorsInvalid("a line of the header is not a field")
    return header, size


def read_originators(content: bytes) -> Originators:
    """Return the originators of a message or a header. Raises `OriginatorsInvalid`."""
    return parse_originator_fields(find_originator_fields(split_sent_header(content)[0]))


def find_originator_fields(header: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the lower-case name and the folded value of each originator field in a header."""
    for field in _ORIGINATOR_FIELD.finditer(b"\n" + header):
        yield field[1].decode().lower(), field[2]


def parse_originator_fields(fields: Iterable[tuple[str, bytes]]) -> Originators:
    """Return the originators in fields, given by lower-case name and folded value. Raises `OriginatorsInvalid`."""
    found: dict[str, list[list[str]]] = {name: [] for name in _FIELD_NAMES}
    size = 0
    for name, value in fields:
        size += len(value)
        if size > limits.ORIGINATOR_FIELDS_MAX:
            raise OriginatorsInvalid(f"From and Sender have more than {limits.ORIGINATOR_FIELDS_MAX} octets", name)
        found[name].append(_parse_mailboxes(name, value))
    if not found["from"]:
        raise OriginatorsInvalid("the message does not say whom it is from")
    for name in ("from", "sender"):
        if len(found[name]) > 1:
            raise OriginatorsInvalid(f"the message has several {name.title()} fields", name)
    [senders] = found["sender"] or found["from"]
    if len(senders) > 1:
        raise OriginatorsInvalid("a message from several people needs one Sender", "sender")
    resenders = [address for name in ("resent-from", "resent-sender") for field in found[name] for address in field]
    return Originators(tuple(found["from"][0]), senders[0], tuple(resenders))


def _has_syntax_in_encoded_word(value: bytes) -> bool:
    """Tell whether programs that take encoded words out first would find other quotes, comments or addresses."""
    return not all(map(_SELF_CONTAINED.fullmatch, _ENCODED_WORD.findall(value)))


def _parse_mailboxes(name: str, value: bytes) -> list[str]:
    """Return the addresses of a field that has nothing except mailboxes. Raises `OriginatorsInvalid`."""
    value = _FOLD.sub(b"", value)
    invalid = OriginatorsInvalid(f'{name.title()} is not written as `"Name" <local@domain>`', name)
    if _CONTROL.search(value) or _has_syntax_in_encoded_word(value):
        raise invalid
    addresses, position = [], 0
    while (mailbox := _MAILBOX.match(value, position)) is not None:
        address = mailbox["plain"] or mailbox["bracketed"]
        # Some programs decode encoded words in addresses, or end an address at its first `@`.
        if b"=?" in address or address.count(b"@") > 1:
            break
        try:
            addresses.append(address.decode())
        except UnicodeDecodeError:
            break
        if not mailbox["comma"]:
            return addresses
        position = mailbox.end()
    raise invalid
