"""The commands GETMETADATA and SETMETADATA (RFC 5464, RFC 9590), their parsers and answers."""

from collections.abc import Iterable, Mapping
from typing import Final, Self

import attrs

from sora.protocols.imap import responses
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError

ENTRIES_MAX: Final = 100
"""Entries named by one command."""
_SIZE_MAX: Final = 2**32 - 1
DEPTHS: Final = ("0", "1", "infinity")


@attrs.frozen
class GetMetadataCommand:
    """GETMETADATA (RFC 5464 4.2); an empty `mailbox` means the annotations of the server."""

    mailbox: str
    entries: tuple[str, ...]
    depth: str = "0"
    max_size: int | None = None

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        options: dict[str, int | str] = {}
        if cursor.accept(b"("):
            options = _parse_options(cursor)
            cursor.skip_space()
        mailbox = cursor.read_mailbox()
        cursor.skip_space()
        # Options may also follow the mailbox, as in the examples of RFC 5464 4.2.
        if not options and cursor.accept(b"("):
            if cursor.peek() in (b"/", b'"', b"{"):
                entries = [_parse_entry(cursor) for _ in cursor.iterate_list("entries", ENTRIES_MAX, opened=True)]
                return cls(mailbox, tuple(entries))
            options = _parse_options(cursor)
            cursor.skip_space()
        depth, size_max = options.get("DEPTH", "0"), options.get("MAXSIZE")
        return cls(mailbox, parse_entries(cursor), str(depth), None if size_max is None else int(size_max))


@attrs.frozen
class SetMetadataCommand:
    """SETMETADATA (RFC 5464 4.3); None removes an entry."""

    mailbox: str
    values: tuple[tuple[str, bytes | None], ...] = attrs.field(repr=False)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        mailbox = cursor.read_mailbox()
        cursor.skip_space()
        values: list[tuple[str, bytes | None]] = []
        for _ in cursor.iterate_list("entries with values", items_max=ENTRIES_MAX):
            entry = _parse_entry(cursor)
            cursor.skip_space()
            values.append(
                (entry, cursor.read_literal8()[0] if cursor.peek() in (b"~", b"{") else cursor.read_nstring("a value"))
            )
        if not values:
            raise ImapSyntaxError("the list of entries is empty")
        return cls(mailbox, tuple(values))


def _parse_entry(cursor: ArgumentCursor) -> str:
    text = cursor.read_text("an entry")
    if any(wildcard in text for wildcard in "*%"):
        raise ImapSyntaxError("an entry's name must not contain * or %")
    return text


def parse_entries(cursor: ArgumentCursor) -> tuple[str, ...]:
    """Parse one entry, or several in parentheses."""
    if cursor.peek() != b"(":
        return (_parse_entry(cursor),)
    entries = tuple(_parse_entry(cursor) for _ in cursor.iterate_list("entries", items_max=ENTRIES_MAX))
    if not entries:
        raise ImapSyntaxError("the list of entries is empty")
    return entries


def _parse_options(cursor: ArgumentCursor) -> dict[str, int | str]:
    """Parse the options of GETMETADATA after their opening parenthesis."""
    options: dict[str, int | str] = {}
    while True:
        name = cursor.read_keyword("an option").decode("ascii")
        if name in options or name not in ("DEPTH", "MAXSIZE"):
            raise ImapSyntaxError("unknown or repeated option of GETMETADATA: only DEPTH and MAXSIZE are supported")
        cursor.skip_space()
        if name == "MAXSIZE":
            options[name] = cursor.read_number(_SIZE_MAX)
        else:
            depth = cursor.read_atom("a depth").decode("ascii").lower()
            if depth not in DEPTHS:
                raise ImapSyntaxError("DEPTH must be 0, 1 or infinity")
            options[name] = depth
        if cursor.accept(b")"):
            return options
        cursor.skip_space()


def format_metadata(mailbox: bytes, values: Mapping[str, bytes | None] | Iterable[tuple[str, bytes | None]]) -> bytes:
    """Return METADATA with values (RFC 5464 4.4.1); `mailbox` is encoded already."""
    pairs = values.items() if isinstance(values, Mapping) else values
    words = []
    for entry, value in pairs:
        words += [responses.encode_astring(entry.encode()), _encode_value(value)]
    return b"* METADATA %b (%b)\r\n" % (mailbox, b" ".join(words))


def format_changed_entries(mailbox: bytes, entries: Iterable[str]) -> bytes:
    """Return METADATA without values, for changed entries (RFC 5464 4.4.2)."""
    return b"* METADATA %b %b\r\n" % (mailbox, b" ".join(responses.encode_astring(entry.encode()) for entry in entries))


def _encode_value(value: bytes | None) -> bytes:
    if value is not None and b"\0" in value:
        return b"~{%d}\r\n%b" % (len(value), value)
    return responses.encode_nstring(value)
