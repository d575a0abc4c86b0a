"""APPEND and REPLACE, with the URLs of CATENATE.

RFC 3501 6.3.11, RFC 3502 (several messages), RFC 3516 (`~{n}`), RFC 4469 (CATENATE), RFC 6855 4 (UTF8), RFC 8508.
"""

import re
from datetime import datetime
from typing import Final, Self
from urllib.parse import unquote_to_bytes

import attrs

from sora.core.errors import LimitReached, SoraError
from sora.core.ids import UID_MAX
from sora.core.limits import IMAP_LITERAL_COUNT_MAX
from sora.core.mailbox import names
from sora.core.mailbox.uidset import STAR
from sora.core.toolkit.value import value
from sora.mime.section import BodySectionSpec
from sora.protocols.imap import fetch_parse, mailbox_name
from sora.protocols.imap.fetch_parse import PartialRange
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError


@value
class MessageUrl:
    """A part that CATENATE takes from a stored message: an IMAP URL as the client wrote it (RFC 4469 3)."""

    text: bytes


@value
class AppendedText:
    """One message of APPEND or REPLACE (RFC 4466, append-message): the parts of its octets, and its attributes."""

    parts: tuple[bytes | MessageUrl, ...] = attrs.field(repr=False)
    flags: int = attrs.field(kw_only=True, default=0)
    keywords: tuple[str, ...] = attrs.field(kw_only=True, default=())
    internal_date: datetime | None = attrs.field(kw_only=True, default=None)
    utf8: bool = attrs.field(kw_only=True, default=False)
    """Whether any part used UTF8 (RFC 6855 4)."""


@value
class AppendCommand:
    """APPEND (RFC 3501 6.3.11) of one message or several (RFC 3502)."""

    mailbox: str
    messages: tuple[AppendedText, ...]
    written_name: str | None = None
    """As in `SelectCommand`."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        mailbox, written = cursor.read_mailbox_as_written()
        messages: list[AppendedText] = []
        while not (messages and cursor.at_end):
            if len(messages) == IMAP_LITERAL_COUNT_MAX:
                raise LimitReached(f"the command appends more than {IMAP_LITERAL_COUNT_MAX} messages")
            cursor.skip_space()
            messages.append(_parse_message(cursor))
        return cls(mailbox, tuple(messages), written)


@value
class ReplaceCommand:
    """REPLACE and UID REPLACE (RFC 8508): `message` replaces the message with a number or UID; `STAR` is the last."""

    number: int
    mailbox: str
    message: AppendedText = attrs.field(kw_only=True)
    by_uid: bool = attrs.field(kw_only=True)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        # A seq-number, also of UID REPLACE: `*` is the last message (RFC 8508 5).
        number = STAR if cursor.accept(b"*") else cursor.read_number(minimum=1)
        cursor.skip_space()
        mailbox = cursor.read_mailbox()
        cursor.skip_space()
        return cls(number, mailbox, message=_parse_message(cursor), by_uid=cursor.by_uid)


def _parse_message(cursor: ArgumentCursor) -> AppendedText:
    bits = 0
    keywords: tuple[str, ...] = ()
    internal_date = None
    if cursor.peek() == b"(":
        bits, keywords = cursor.read_flag_list()
        cursor.skip_space()
    if cursor.peek() == b'"':
        internal_date = cursor.read_date_time()
        cursor.skip_space()
    parts, utf8 = _parse_data(cursor)
    return AppendedText(parts, flags=bits, keywords=keywords, internal_date=internal_date, utf8=utf8)


def _parse_data(cursor: ArgumentCursor) -> tuple[tuple[bytes | MessageUrl, ...], bool]:
    """Parse append-data (RFC 4466 2.5): return the parts of a message, and whether UTF8 was used."""
    if cursor.accept(b"CATENATE "):
        parts: list[bytes | MessageUrl] = []
        utf8 = False
        for _ in cursor.iterate_list("parts"):
            if cursor.accept(b"URL "):
                parts.append(MessageUrl(cursor.read_astring("a URL")))
                continue
            if _parse_utf8_literal(cursor, parts):
                utf8 = True
                continue
            cursor.expect(b"TEXT ")
            parts.append(cursor.read_literal8()[0])
        if not parts:
            raise ImapSyntaxError("CATENATE has no parts")
        return tuple(parts), utf8
    utf8_parts: list[bytes | MessageUrl] = []
    if _parse_utf8_literal(cursor, utf8_parts):
        return tuple(utf8_parts), True
    return (cursor.read_literal8()[0],), False


def _parse_utf8_literal(cursor: ArgumentCursor, parts: list[bytes | MessageUrl]) -> bool:
    """Parse a utf8-literal (RFC 6855 4) and add it to `parts`; return False if there is none."""
    if not cursor.accept(b"UTF8 ("):
        return False
    data, binary = cursor.read_literal8()
    if not binary:
        raise ImapSyntaxError("UTF8 must be followed by a literal8, which begins with ~")
    cursor.expect(b")")
    parts.append(data)
    return True


_URL = re.compile(
    rb"/(?P<mailbox>[^;?/#][^;?#]*?)(?:;UIDVALIDITY=(?P<validity>[1-9][0-9]{0,9}))?"
    rb"/;UID=(?P<uid>[1-9][0-9]{0,9})"
    rb"(?:/;SECTION=(?P<section>[^;?/#]+))?"
    rb"(?:/;PARTIAL=(?P<first>[0-9]{1,18})(?:\.(?P<count>[1-9][0-9]{0,17}))?)?\Z",
    re.IGNORECASE,
)
_BROKEN = re.compile(rb"%(?![0-9A-Fa-f]{2})")
_TO_THE_END: Final = 2**63 - 1


@attrs.frozen
class MessageUrlTarget:
    """A message, or a section of it."""

    mailbox: str
    """Canonical."""
    uid_validity: int | None
    uid: int
    section: BodySectionSpec
    partial: PartialRange | None


def parse_message_url(text: bytes) -> MessageUrlTarget | None:
    """Parse a URL; return None if it is invalid or does not name a message of this account."""
    match = _URL.match(text)
    if match is None or _BROKEN.search(text) or int(match["uid"]) > UID_MAX:
        return None
    try:
        name = mailbox_name.decode(unquote_to_bytes(match["mailbox"]), utf8=True)
        section = (
            BodySectionSpec()
            if match["section"] is None
            else fetch_parse.parse_section(unquote_to_bytes(match["section"]))
        )
    except SoraError:
        return None
    partial = None
    if match["first"] is not None:
        partial = PartialRange(int(match["first"]), int(match["count"] or _TO_THE_END))
    return MessageUrlTarget(
        mailbox=names.capitalize_inbox(name),
        uid_validity=int(match["validity"]) if match["validity"] else None,
        uid=int(match["uid"]),
        section=section,
        partial=partial,
    )
