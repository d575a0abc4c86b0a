"""The commands SETACL, DELETEACL, GETACL, LISTRIGHTS and MYRIGHTS (RFC 4314 3), their parsers and answers.

Also NAMESPACE for shared mailboxes (RFC 2342), and PERMANENTFLAGS by rights (RFC 4314 5.1.1).
"""

from collections.abc import Iterable, Sequence
from typing import Final, Self

import attrs

from sora.core.mailbox import rights
from sora.core.mailbox.rights import Rights, RightsEdit
from sora.protocols.imap import responses
from sora.protocols.imap.commands import MailboxCommand
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError

CAPABILITIES: Final = frozenset((b"ACL", b"RIGHTS=KXTE", b"LIST-MYRIGHTS"))
"""In upper case; hidden where mailboxes cannot be shared."""
IDENTIFIER_MAX: Final = 600
"""Octets of an identifier: an address (`core.address.ADDRESS_MAX`) with its prefixes."""
_RIGHTS_MAX: Final = 64
"""Letters in one list of rights, repetitions included."""


@attrs.frozen
class SetAclCommand:
    """SETACL (RFC 4314 3.1)."""

    mailbox: str
    identifier: str
    """Without its minus."""
    edit: RightsEdit
    rights: Rights
    negative: bool = False

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        mailbox = cursor.read_mailbox()
        cursor.skip_space()
        identifier = _parse_identifier(cursor)
        cursor.skip_space()
        edit, edited_rights = _parse_rights(cursor)
        return cls(mailbox, identifier.removeprefix("-"), edit, edited_rights, identifier.startswith("-"))


@attrs.frozen
class DeleteAclCommand:
    """DELETEACL (RFC 4314 3.2)."""

    mailbox: str
    identifier: str
    negative: bool = False

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        mailbox = cursor.read_mailbox()
        cursor.skip_space()
        identifier = _parse_identifier(cursor)
        return cls(mailbox, identifier.removeprefix("-"), identifier.startswith("-"))


class GetAclCommand(MailboxCommand):
    """GETACL (RFC 4314 3.3)."""


@attrs.frozen
class ListRightsCommand:
    """LISTRIGHTS (RFC 4314 3.4)."""

    mailbox: str
    identifier: str
    """As the client wrote it."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        mailbox = cursor.read_mailbox()
        cursor.skip_space()
        return cls(mailbox, _parse_identifier(cursor))


class MyRightsCommand(MailboxCommand):
    """MYRIGHTS (RFC 4314 3.5)."""


def _parse_identifier(cursor: ArgumentCursor) -> str:
    text = cursor.read_text("an identifier")
    if not text.removeprefix("-") or len(text.encode()) > IDENTIFIER_MAX:
        raise ImapSyntaxError(f"the identifier is empty or longer than {IDENTIFIER_MAX} bytes")
    if not text.isprintable():
        raise ImapSyntaxError("the identifier contains control characters")
    return text


def _parse_rights(cursor: ArgumentCursor) -> tuple[RightsEdit, Rights]:
    text = cursor.read_text("rights")
    edit = RightsEdit(text[0]) if text[:1] in ("+", "-") else RightsEdit.REPLACE
    letters = text.removeprefix(edit.value)
    if len(letters) > _RIGHTS_MAX:
        raise ImapSyntaxError(f"the list of rights has more than {_RIGHTS_MAX} letters")
    try:
        return edit, rights.parse_rights(letters)
    except ValueError as error:
        raise ImapSyntaxError(str(error)) from None


# ------------------------------------------------------------ answers


def format_acl(mailbox: bytes, entries: Iterable[tuple[str, Rights]]) -> bytes:
    """Return ACL (RFC 4314 3.6); `mailbox` is encoded already, and negative identifiers begin with a minus."""
    words = [mailbox]
    for identifier, entry_rights in entries:
        words += [_encode_text(identifier), _encode_text(rights.format_client_rights(entry_rights))]
    return b"* ACL %b\r\n" % b" ".join(words)


def format_listrights(mailbox: bytes, identifier: str, *, owner: bool) -> bytes:
    """Return LISTRIGHTS (RFC 4314 3.7): an owner has all rights; others can be granted each right separately."""
    words = (
        [rights.format_client_rights(rights.ALL_RIGHTS)]
        if owner
        else ["", *rights.format_client_rights(rights.ALL_RIGHTS)]
    )
    return b"* LISTRIGHTS %b\r\n" % b" ".join([mailbox, _encode_text(identifier), *map(_encode_text, words)])


def format_myrights(mailbox: bytes, user_rights: Rights) -> bytes:
    """Write MYRIGHTS (RFC 4314 3.8)."""
    return b"* MYRIGHTS %b %b\r\n" % (mailbox, _encode_text(rights.format_client_rights(user_rights)))


def _encode_text(text: str) -> bytes:
    return responses.encode_astring(text.encode()) if text else b'""'


def format_namespace(others: Sequence[str], shared: Sequence[str], *, utf8: bool = False) -> bytes:
    """Return NAMESPACE (RFC 2342 5): the user's own without a prefix, and the prefixes of the other two."""
    lists = [
        b"(%b)" % b"".join(b'(%b "/")' % responses.encode_mailbox(prefix, utf8=utf8) for prefix in prefixes)
        if prefixes
        else b"NIL"
        for prefixes in (("",), others, shared)
    ]
    return b"* NAMESPACE %b\r\n" % b" ".join(lists)


def format_permanentflags(keywords: Sequence[str], user_rights: Rights, *, settable: bool, has_room: bool) -> bytes:
    """Return PERMANENTFLAGS with the flags that the rights allow to set (RFC 4314 5.1.1)."""
    bits = rights.get_settable_flags(user_rights)
    if not settable or bits == rights.get_settable_flags(rights.ALL_RIGHTS) or not bits:
        return responses.permanent_flags(keywords, settable=settable and bool(bits), has_room=has_room)
    words = responses.format_flags(bits, keywords if "w" in user_rights else ())
    new = b" \\*" if has_room and "w" in user_rights else b""
    return responses.untagged_ok("flags permitted", code=b"PERMANENTFLAGS (%b%b)" % (words, new))
