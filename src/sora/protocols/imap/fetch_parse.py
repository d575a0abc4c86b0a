"""Parsers for the items and modifiers of FETCH.

RFC 3501 6.4.5 and 9, RFC 3516 4, RFC 7162 3.1.4, RFC 8970 6, RFC 9394 4. Results are cached, because clients repeat the
same items.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, Self

import attrs

from sora.core import limits
from sora.core.errors import LimitReached
from sora.core.mailbox.uidset import UidSet
from sora.core.toolkit.fast_enum import FastEnum
from sora.core.toolkit.value import value
from sora.mime.section import BodySectionSpec, SectionKind
from sora.protocols.imap import responses
from sora.protocols.imap.tokens import MODSEQ_MAX, ArgumentCursor, ImapSyntaxError


class FetchAttribute(FastEnum):
    """Items that need no section; the value is the name used in the answer."""

    UID = b"UID"
    FLAGS = b"FLAGS"
    INTERNALDATE = b"INTERNALDATE"
    SIZE = b"RFC822.SIZE"
    ENVELOPE = b"ENVELOPE"
    BODY = b"BODY"
    """The body structure without extension data."""
    BODYSTRUCTURE = b"BODYSTRUCTURE"
    MODSEQ = b"MODSEQ"
    EMAILID = b"EMAILID"
    THREADID = b"THREADID"
    SAVEDATE = b"SAVEDATE"
    PREVIEW = b"PREVIEW"


@value
class PartialRange:
    """`<first.count>`: at most `count` octets from octet `first` on."""

    first: int
    count: int


@value
class BodySection:
    """BODY[...], BODY.PEEK[...] and the RFC822 items, which name a section too."""

    section: BodySectionSpec
    partial: PartialRange | None = attrs.field(kw_only=True, default=None)
    sets_seen: bool = attrs.field(kw_only=True)
    name: bytes = attrs.field(kw_only=True)
    """The name of the item in the answer: `BODY[1.TEXT]<0>`, `RFC822.HEADER`."""


@value
class Binary:
    """BINARY[part] and BINARY.PEEK[part]: decoded octets (RFC 3516 4.2); the empty part is the message."""

    part: tuple[int, ...]
    partial: PartialRange | None = attrs.field(kw_only=True, default=None)
    sets_seen: bool = attrs.field(kw_only=True)
    name: bytes = attrs.field(kw_only=True)


@value
class BinarySize:
    """BINARY.SIZE[part]: decoded octets counted (RFC 3516 4.3)."""

    part: tuple[int, ...]
    name: bytes = attrs.field(kw_only=True)


@value
class MessageNumberRange:
    """PARTIAL of FETCH (RFC 9394 3.3): the messages from number `first` to number `last` of those named, both counted.

    Numbers begin at 1; `from_end`: from the highest UID downwards.
    """

    first: int
    last: int
    from_end: bool = False
    is_reversed: bool = False
    """Whether the client wrote the last number first; answers repeat the range as it wrote it (RFC 9394 4)."""

    def __str__(self) -> str:
        """Write the range as the client did."""
        sign = "-" if self.from_end else ""
        start, other = (self.last, self.first) if self.is_reversed else (self.first, self.last)
        return f"{sign}{start}:{sign}{other}"


@value
class FetchModifiers:
    """The modifiers of FETCH (RFC 4466 2.4)."""

    changed_since: int | None = None
    """RFC 7162 3.1.4.1."""
    vanished: bool = False
    """RFC 7162 3.2.6."""
    partial: MessageNumberRange | None = None


FetchItem = FetchAttribute | BodySection | Binary | BinarySize


_OCTETS_MAX: Final = 2**63 - 1
_CACHED_OCTETS_MAX: Final = 512
"""Octets of items up to which the parsed result is cached."""

_FAST: Final = (FetchAttribute.FLAGS, FetchAttribute.INTERNALDATE, FetchAttribute.SIZE)
_MACROS: Final[dict[bytes, tuple[FetchItem, ...]]] = {
    b"FAST": _FAST,
    b"ALL": (*_FAST, FetchAttribute.ENVELOPE),
    b"FULL": (*_FAST, FetchAttribute.ENVELOPE, FetchAttribute.BODY),
}
_ITEMS_BY_NAME: Final[dict[bytes, FetchItem]] = {
    **{attribute.value: attribute for attribute in FetchAttribute},
    b"RFC822": BodySection(BodySectionSpec((), SectionKind.ALL, ()), sets_seen=True, name=b"RFC822"),
    b"RFC822.HEADER": BodySection(BodySectionSpec((), SectionKind.HEADER, ()), sets_seen=False, name=b"RFC822.HEADER"),
    b"RFC822.TEXT": BodySection(BodySectionSpec((), SectionKind.TEXT, ()), sets_seen=True, name=b"RFC822.TEXT"),
}
_SECTION_ITEMS: Final = frozenset((b"BODY", b"BODY.PEEK", b"BINARY", b"BINARY.PEEK", b"BINARY.SIZE"))
_TEXT_KINDS: Final = {
    b"HEADER": SectionKind.HEADER,
    b"HEADER.FIELDS": SectionKind.HEADER_FIELDS,
    b"HEADER.FIELDS.NOT": SectionKind.HEADER_FIELDS_NOT,
    b"TEXT": SectionKind.TEXT,
    b"MIME": SectionKind.MIME,
}
_FIELD_NAME = re.compile(rb"[\x21-\x39\x3b-\x7e]+\Z")


ParsedFetch = tuple[tuple[FetchItem, ...], FetchModifiers]


def _parse_items_and_modifiers(cursor: ArgumentCursor) -> ParsedFetch:
    """Parse items, without duplicates, and modifiers. Raises `ImapSyntaxError`, `LimitReached`."""
    rest = cursor.read_rest(_CACHED_OCTETS_MAX)
    return _parse_arguments(cursor) if rest is None else _parse_cached(rest)


@lru_cache(maxsize=1024)
def _parse_cached(text: bytes) -> ParsedFetch:
    return _parse_arguments(ArgumentCursor((text,)))


def _parse_arguments(cursor: ArgumentCursor) -> ParsedFetch:
    items = _parse_items(cursor)
    read: dict[str, Any] = {}
    if not cursor.at_end:
        cursor.skip_space()
        for _ in cursor.iterate_list("modifiers", items_max=8):
            name = cursor.read_keyword("a modifier")
            field = _MODIFIERS.get(name)
            if field is None or field[0] in read:
                raise ImapSyntaxError(
                    "unknown or repeated FETCH modifier: only CHANGEDSINCE, VANISHED and PARTIAL are supported"
                )
            read[field[0]] = field[1](cursor)
    cursor.finish()
    return items, FetchModifiers(**read) if read else _NO_MODIFIERS


def _parse_changedsince(cursor: ArgumentCursor) -> int:
    cursor.skip_space()
    return cursor.read_number(MODSEQ_MAX)


def _parse_partial_modifier(cursor: ArgumentCursor) -> MessageNumberRange:
    cursor.skip_space()
    return parse_partial_range(cursor)


def parse_partial_range(cursor: ArgumentCursor) -> MessageNumberRange:
    """Parse a range of results (RFC 9394 4): `1:500`, or `-1:-100` from the end."""
    from_end = cursor.accept(b"-")
    start = cursor.read_number(minimum=1)
    cursor.expect(b":-" if from_end else b":")
    other = cursor.read_number(minimum=1)
    return MessageNumberRange(min(start, other), max(start, other), from_end, is_reversed=start > other)


_NO_MODIFIERS: Final = FetchModifiers()
_MODIFIERS: Final[dict[bytes, tuple[str, Callable[[ArgumentCursor], Any]]]] = {
    b"CHANGEDSINCE": ("changed_since", _parse_changedsince),
    b"PARTIAL": ("partial", _parse_partial_modifier),
    b"VANISHED": ("vanished", lambda _: True),
}
"""The field of `FetchModifiers` and the parser of each modifier."""


def parse_item_list(cursor: ArgumentCursor) -> tuple[FetchItem, ...]:
    """Parse the rest of a list of items after its opening parenthesis (RFC 5465 8)."""
    items = [_parse_item(cursor, cursor.read_item_name()) for _ in cursor.iterate_list("items", opened=True)]
    return tuple(dict.fromkeys(items))


def _parse_items(cursor: ArgumentCursor) -> tuple[FetchItem, ...]:
    if cursor.peek() == b"(":
        items = dict.fromkeys(_parse_item(cursor, cursor.read_item_name()) for _ in cursor.iterate_list("items"))
        if not items:
            raise ImapSyntaxError("the list of FETCH items is empty")
        return tuple(items)
    name = cursor.read_item_name()
    return _MACROS[name] if name in _MACROS else (_parse_item(cursor, name),)


def _parse_item(cursor: ArgumentCursor, name: bytes) -> FetchItem:
    if name in _SECTION_ITEMS and cursor.accept(b"["):
        return _parse_body_section(cursor, name) if name.startswith(b"BODY") else _parse_binary_section(cursor, name)
    item = _ITEMS_BY_NAME.get(name)
    if item is FetchAttribute.PREVIEW:
        # Previews are stored, so that LAZY (RFC 8970 4.1) makes no difference.
        cursor.accept(b" (LAZY)")
    if item is None:
        raise ImapSyntaxError(f"unknown FETCH item {name[:30].decode('ascii', 'replace')}")
    return item


def parse_section(text: bytes) -> BodySectionSpec:
    """Parse the text between the brackets of a section (RFC 3501 9). Raises `ImapSyntaxError`, `LimitReached`."""
    cursor = ArgumentCursor((text + b"]",))
    section = _parse_body_section(cursor, b"BODY.PEEK").section
    cursor.finish()
    return section


def _parse_body_section(cursor: ArgumentCursor, name: bytes) -> BodySection:
    part = _parse_part(cursor)
    kind = SectionKind.ALL
    names: tuple[bytes, ...] = ()
    words = b".".join(b"%d" % number for number in part)
    if cursor.peek() != b"]":
        word = cursor.read_section_word()
        if word not in _TEXT_KINDS or (word == b"MIME" and not part):
            raise ImapSyntaxError(
                "invalid BODY section: expected HEADER, HEADER.FIELDS, HEADER.FIELDS.NOT, TEXT or, "
                "after a part number, MIME"
            )
        kind = _TEXT_KINDS[word]
        words += b"." + word if part else word
        if kind in (SectionKind.HEADER_FIELDS, SectionKind.HEADER_FIELDS_NOT):
            cursor.skip_space()
            names = tuple(_parse_field_name(cursor) for _ in cursor.iterate_list("header field names"))
            if not names:
                raise ImapSyntaxError("the list of header field names is empty")
            words += b" (%b)" % b" ".join(map(responses.encode_astring, names))
    cursor.expect(b"]")
    partial = _parse_partial(cursor)
    return BodySection(
        BodySectionSpec(part, kind, names),
        partial=partial,
        sets_seen=name == b"BODY",
        name=_make_answer_name(b"BODY", words, partial),
    )


def _parse_binary_section(cursor: ArgumentCursor, name: bytes) -> Binary | BinarySize:
    part = _parse_part(cursor)
    cursor.expect(b"]")
    words = b".".join(b"%d" % number for number in part)
    if name == b"BINARY.SIZE":
        return BinarySize(part, name=_make_answer_name(name, words, None))
    partial = _parse_partial(cursor)
    return Binary(part, partial=partial, sets_seen=name == b"BINARY", name=_make_answer_name(b"BINARY", words, partial))


def _make_answer_name(word: bytes, section: bytes, partial: PartialRange | None) -> bytes:
    origin = b"" if partial is None else b"<%d>" % partial.first
    return b"%b[%b]%b" % (word, section, origin)


def _parse_part(cursor: ArgumentCursor) -> tuple[int, ...]:
    """Parse part numbers, including the dot before a following word."""
    numbers: list[int] = []
    while cursor.peek().isdigit():
        if len(numbers) == limits.MIME_DEPTH_MAX:
            raise LimitReached(f"a part number has more than {limits.MIME_DEPTH_MAX} levels")
        numbers.append(cursor.read_number(minimum=1))
        if not cursor.accept(b"."):
            if cursor.peek() != b"]":
                raise ImapSyntaxError("malformed part number")
            break
        if cursor.peek() == b"]":
            raise ImapSyntaxError("a part number ends in a dot")
    return tuple(numbers)


def _parse_field_name(cursor: ArgumentCursor) -> bytes:
    name = cursor.read_astring("a header field name")
    if not _FIELD_NAME.match(name):
        raise ImapSyntaxError("malformed header field name")
    return name


def _parse_partial(cursor: ArgumentCursor) -> PartialRange | None:
    if not cursor.accept(b"<"):
        return None
    first = cursor.read_number(_OCTETS_MAX)
    cursor.expect(b".")
    count = cursor.read_number(_OCTETS_MAX, minimum=1)
    cursor.expect(b">")
    return PartialRange(first, count)


@attrs.define
class FetchCommand:
    """FETCH and UID FETCH (RFC 3501 6.4.5); UID is among the items of every UID FETCH."""

    numbers: UidSet
    items: tuple[FetchItem, ...]
    by_uid: bool = attrs.field(kw_only=True)
    uid_implied: bool = attrs.field(kw_only=True, default=False)
    """Whether the client did not ask for UID itself."""
    modifiers: FetchModifiers = attrs.field(kw_only=True, default=FetchModifiers())

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        by_uid = cursor.by_uid
        numbers = cursor.read_sequence_set()
        cursor.skip_space()
        items, modifiers = _parse_items_and_modifiers(cursor)
        if not by_uid and (modifiers.partial is not None or modifiers.vanished):
            raise ImapSyntaxError("PARTIAL and VANISHED are only allowed with UID FETCH")
        if modifiers.vanished and modifiers.changed_since is None:
            raise ImapSyntaxError("VANISHED is only allowed together with CHANGEDSINCE")
        implied = by_uid and FetchAttribute.UID not in items
        if implied:
            items = (FetchAttribute.UID, *items)
        if modifiers.changed_since is not None and FetchAttribute.MODSEQ not in items:
            # CHANGEDSINCE implies MODSEQ (RFC 7162 3.1.4.1).
            items = (*items, FetchAttribute.MODSEQ)
        return cls(numbers, items, by_uid=by_uid, uid_implied=implied, modifiers=modifiers)

    def of(self, numbers: UidSet) -> FetchCommand:
        """Return the same command for other messages."""
        return FetchCommand(
            numbers, self.items, by_uid=self.by_uid, uid_implied=self.uid_implied, modifiers=self.modifiers
        )
