"""IMAP commands that have no file of their own: the class of each, and `parse`, which reads its arguments.

`parse` raises `ImapSyntaxError` (BAD), `LimitReached` or `MailboxNameInvalid` (NO). Handlers in `servers/imap` run the
commands. Mailbox names are canonical (`protocols/imap/mailbox_name`).
"""

import re
from typing import Final, Self

import attrs

from sora.core import limits
from sora.core.errors import LimitReached
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.mailbox.names import SEPARATOR
from sora.core.mailbox.uidset import UidSet
from sora.core.toolkit.value import value
from sora.protocols.imap.tokens import MODSEQ_MAX, ArgumentCursor, ImapSyntaxError

JMAP_ACCESS: Final = b"JMAPACCESS"
"""The capability of a server whose messages are available over JMAP, too."""
_ID_FIELDS_MAX: Final = 30
"""RFC 2971 3.3."""
_SPECIAL_USES: Final = {
    use.lower(): use for use in ("\\All", "\\Archive", "\\Drafts", "\\Flagged", "\\Junk", "\\Sent", "\\Trash")
}
"""RFC 6154 2."""
_STORE_ITEM = re.compile(rb"([+-]?)FLAGS(\.SILENT)?\Z")
_CHANGES: Final = {b"": FlagChangeMode.REPLACE, b"+": FlagChangeMode.ADD, b"-": FlagChangeMode.REMOVE}


@value
class BareCommand:
    """A command without arguments."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        return cls()


@value
class MailboxCommand:
    """A command whose only argument is a mailbox name."""

    mailbox: str

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        return cls(cursor.read_mailbox())


# ------------------------------------------------------------ any state


class CapabilityCommand(BareCommand):
    """CAPABILITY (RFC 3501 6.1.1)."""


class NoopCommand(BareCommand):
    """NOOP (RFC 3501 6.1.2)."""


class LogoutCommand(BareCommand):
    """LOGOUT (RFC 3501 6.1.3)."""


@value
class IdCommand:
    """ID (RFC 2971); `fields` is None for NIL and for a bare ID."""

    fields: tuple[tuple[str, str | None], ...] | None

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        if cursor.at_end:
            return cls(None)
        if cursor.peek() != b"(":
            cursor.read_nstring()
            return cls(None)
        pairs = cursor.read_quoted_pairs()
        if len(pairs) > _ID_FIELDS_MAX:
            raise LimitReached(f"ID has more than {_ID_FIELDS_MAX} fields")
        if pairs:
            # The usual form, which proxies send before each sign-in.
            return cls(
                tuple([(key.decode("utf-8", "replace"), text.decode("utf-8", "replace")) for key, text in pairs])
            )
        fields: list[tuple[str, str | None]] = []
        for _ in cursor.iterate_list("ID fields", items_max=_ID_FIELDS_MAX):
            key = cursor.read_astring("a field name")
            cursor.skip_space()
            text = cursor.read_nstring() if cursor.peek() in (b'"', b"{") else _parse_unquoted_value(cursor)
            fields.append((key.decode("utf-8", "replace"), None if text is None else text.decode("utf-8", "replace")))
        return cls(tuple(fields))


def _parse_unquoted_value(cursor: ArgumentCursor) -> bytes | None:
    """Parse a value whose quotes the client has forgotten; return None for NIL."""
    word = cursor.read_astring("a value")
    return None if word.upper() == b"NIL" else word


@value
class LanguageCommand:
    """LANGUAGE (RFC 5255 3.2); `ranges` are in lower case, and empty to request the available languages."""

    ranges: tuple[str, ...]

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        ranges: list[str] = []
        while not cursor.at_end:
            if len(ranges) == limits.IMAP_LANGUAGES_MAX:
                raise LimitReached(f"LANGUAGE lists more than {limits.IMAP_LANGUAGES_MAX} languages")
            if ranges:
                cursor.skip_space()
            ranges.append(cursor.read_text("a language").lower())
        return cls(tuple(ranges))


# ------------------------------------------------------------ not authenticated


class StartTlsCommand(BareCommand):
    """STARTTLS (RFC 3501 6.2.1)."""


@value
class LoginCommand:
    """LOGIN (RFC 3501 6.2.3)."""

    user: str
    password: str = attrs.field(repr=False)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        words = cursor.read_two_words()
        if words is not None:
            return cls(*words)
        user = cursor.read_user_name()
        cursor.skip_space()
        return cls(user, cursor.read_text("the password"))


@value
class AuthenticateCommand:
    """AUTHENTICATE (RFC 3501 6.2.2); `initial` is the initial response as it came (RFC 4959), None if absent."""

    mechanism: str
    """Upper-cased."""
    initial: bytes | None = attrs.field(repr=False)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        mechanism = cursor.read_keyword("a mechanism").decode("ascii")
        if cursor.at_end:
            return cls(mechanism, None)
        cursor.skip_space()
        return cls(mechanism, cursor.read_astring("an initial response"))


# ------------------------------------------------------------ authenticated


@value
class EnableCommand:
    """ENABLE (RFC 5161); names upper-cased."""

    names: tuple[str, ...]

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        names = [cursor.read_keyword("a capability").decode("ascii")]
        while not cursor.at_end:
            if len(names) == limits.IMAP_LIST_ITEMS_MAX:
                raise LimitReached(f"ENABLE lists more than {limits.IMAP_LIST_ITEMS_MAX} capabilities")
            cursor.skip_space()
            names.append(cursor.read_keyword("a capability").decode("ascii"))
        return cls(tuple(names))


@value
class CompressCommand:
    """COMPRESS (RFC 4978); `mechanism` is in upper case."""

    mechanism: str

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        return cls(cursor.read_keyword("a mechanism").decode("ascii"))


class UnauthenticateCommand(BareCommand):
    """UNAUTHENTICATE (RFC 8437)."""


@value
class CreateCommand:
    """CREATE (RFC 3501 6.3.3); `special_use` as written with USE (RFC 6154), canonical spelling."""

    mailbox: str
    """Without the separator at its end."""
    special_use: tuple[str, ...] = ()
    written_name: str | None = None
    """As in `SelectCommand`."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        name, written = cursor.read_mailbox_as_written()
        if name.endswith(SEPARATOR) and len(name) > 1:
            # RFC 3501 6.3.3: the separator only announces that the client will create children.
            name = name[:-1]
        uses: list[str] = []
        if not cursor.at_end:
            cursor.skip_space()
            for _ in cursor.iterate_list("parameters", items_max=8):
                if cursor.read_keyword("a parameter") != b"USE" or uses:
                    raise ImapSyntaxError("unknown or repeated parameter of CREATE: only USE is supported")
                cursor.skip_space()
                uses.extend(_parse_special_use(cursor) for _ in cursor.iterate_list("special uses", items_max=16))
        return cls(name, tuple(dict.fromkeys(uses)), written)


def _parse_special_use(cursor: ArgumentCursor) -> str:
    cursor.expect(b"\\")
    use = "\\" + cursor.read_atom("a special use").decode("ascii")
    return _SPECIAL_USES.get(use.lower(), use)


@value
class DeleteCommand:
    """DELETE (RFC 3501 6.3.4)."""

    mailbox: str
    written_name: str | None = None
    """As in `SelectCommand`."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        return cls(*cursor.read_mailbox_as_written())


@value
class RenameCommand:
    """RENAME (RFC 3501 6.3.5)."""

    old: str
    new: str
    written_name: str | None = None
    """The old name as the client wrote it, if either was not written canonically."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        old, old_written = cursor.read_mailbox_as_written()
        cursor.skip_space()
        new, new_written = cursor.read_mailbox_as_written()
        return cls(old, new, None if old_written is None and new_written is None else old_written or old)


class SubscribeCommand(MailboxCommand):
    """SUBSCRIBE (RFC 3501 6.3.6)."""


class UnsubscribeCommand(MailboxCommand):
    """UNSUBSCRIBE (RFC 3501 6.3.7)."""


class NamespaceCommand(BareCommand):
    """NAMESPACE (RFC 2342)."""


class IdleCommand(BareCommand):
    """IDLE (RFC 2177)."""


class GetJmapAccessCommand(BareCommand):
    """GETJMAPACCESS (RFC 9698)."""


# ------------------------------------------------------------ selected


class CheckCommand(BareCommand):
    """CHECK (RFC 3501 6.4.1)."""


class CloseCommand(BareCommand):
    """CLOSE (RFC 3501 6.4.2)."""


class UnselectCommand(BareCommand):
    """UNSELECT (RFC 3691)."""


@value
class ExpungeCommand:
    """EXPUNGE, or UID EXPUNGE (RFC 4315 2.1) of `uids`."""

    uids: UidSet | None = None

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        return cls(cursor.read_sequence_set() if cursor.by_uid else None)


@attrs.define
class StoreCommand:
    """STORE and UID STORE (RFC 3501 6.4.6, RFC 7162 3.1.3)."""

    numbers: UidSet
    change: FlagChangeMode
    flags: int = attrs.field(kw_only=True)
    keywords: tuple[str, ...] = attrs.field(kw_only=True)
    silent: bool = attrs.field(kw_only=True)
    unchanged_since: int | None = attrs.field(kw_only=True, default=None)
    by_uid: bool = attrs.field(kw_only=True)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        numbers = cursor.read_sequence_set()
        cursor.skip_space()
        unchanged_since = None
        if cursor.peek() == b"(":
            for _ in cursor.iterate_list("modifiers", items_max=8):
                if cursor.read_keyword("a modifier") != b"UNCHANGEDSINCE" or unchanged_since is not None:
                    raise ImapSyntaxError("unknown or repeated STORE modifier: only UNCHANGEDSINCE is supported")
                cursor.skip_space()
                unchanged_since = cursor.read_number(MODSEQ_MAX)
            cursor.skip_space()
        item = _STORE_ITEM.match(cursor.read_keyword("FLAGS"))
        if item is None:
            raise ImapSyntaxError("expected FLAGS, +FLAGS or -FLAGS, with or without .SILENT")
        cursor.skip_space()
        bits, keywords = cursor.read_flags()
        return cls(
            numbers,
            _CHANGES[item[1]],
            flags=bits,
            keywords=keywords,
            silent=item[2] is not None,
            unchanged_since=unchanged_since,
            by_uid=cursor.by_uid,
        )

    def of(self, numbers: UidSet) -> StoreCommand:
        """Return the same command for other messages."""
        return StoreCommand(
            numbers,
            self.change,
            flags=self.flags,
            keywords=self.keywords,
            silent=self.silent,
            unchanged_since=self.unchanged_since,
            by_uid=self.by_uid,
        )


@value
class CopyCommand:
    """COPY and UID COPY (RFC 3501 6.4.7)."""

    numbers: UidSet
    mailbox: str
    by_uid: bool = attrs.field(kw_only=True)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        numbers = cursor.read_sequence_set()
        cursor.skip_space()
        return cls(numbers, cursor.read_mailbox(), by_uid=cursor.by_uid)


class MoveCommand(CopyCommand):
    """MOVE and UID MOVE (RFC 6851)."""
