"""The rules for annotations (RFC 5464): names of entries, rights and sizes.

Entry names are compared in lower case. `/private/` entries belong to the user that wrote them. `/shared/` entries of a
mailbox belong to all its users; those of the server come from the configuration.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from sora.core import limits
from sora.core.errors import NoSuchMailbox, NotPermitted, SoraError, SpecialUseTaken
from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.rights import Rights
from sora.mail.mailbox.event_recorder import MailboxEventRecorder
from sora.mail.mailbox.mailbox_rules import SPECIAL_USES
from sora.mail.mailbox.sharing import DENIED_TEXT, MISSING_TEXT, MailboxAccess, MailboxSharing
from sora.storage.interfaces.annotations import (
    PRIVATE_PREFIX,
    SHARED_PREFIX,
    AnnotationDepth,
    AnnotationStore,
    matches_entry,
)
from sora.storage.interfaces.deleted_mail import DELETED_MAIL_OWNER
from sora.storage.interfaces.mail_store import MailboxStore
from sora.storage.interfaces.mailbox_events import SCRIPT_ENTRY
from sora.storage.interfaces.model import Actor, MailboxRow

_ENTRY = re.compile(r"/(?:private|shared)(?:/[^\x00-\x1f\x7f-\U0010ffff*%/]+)*\Z")
_USER_RIGHTS: Final = frozenset("rswip")
"""A user with `l` and one of these rights may see a mailbox's annotations (RFC 5464 3.3)."""


SPECIAL_USE: Final = "/private/specialuse"
"""The entry with the special use of an own mailbox (RFC 6154 4)."""


class EntryInvalid(SoraError):
    """The text is not the name of an entry."""


class ValueTooLong(SoraError):
    """A value is longer than `limits.METADATA_VALUE_MAX`."""


def parse_entry_name(text: str) -> str:
    """Return the canonical name of an entry. Raises `EntryInvalid`."""
    name = text.lower()
    if len(name) > limits.METADATA_ENTRY_MAX or not name.isascii() or _ENTRY.match(name) is None:
        raise EntryInvalid(
            "invalid entry name: it must begin with /private/ or /shared/, "
            f"have at most {limits.METADATA_ENTRY_MAX} ASCII characters, and contain no * or %"
        )
    return name


class MetadataUseCases:
    """Reads and writes annotations for users. Raises the errors of the store."""

    def __init__(
        self,
        annotations: AnnotationStore,
        mailboxes: MailboxStore,
        sharing: MailboxSharing,
        *,
        server: Mapping[str, str] | None = None,
        event_recorder: MailboxEventRecorder | None = None,
    ) -> None:
        """`mailboxes` must not include shared ones; `server` has the server's shared entries by name.

        `event_recorder` is told when another event script is set for a mailbox.
        """
        self._event_recorder = event_recorder
        self._annotations = annotations
        self._mailboxes = mailboxes
        self._sharing = sharing
        self._server = {name: value.encode() for name, value in (server or {}).items() if value}

    async def _find_access(self, account: AccountId, name: str) -> MailboxAccess:
        """Find a mailbox whose annotations the user may see. Raises `NoSuchMailbox` for all others."""
        if not self._sharing.is_foreign(name):
            row = await self._mailboxes.find(account, name)
            access = await self._sharing.find_access(account, name)
            return MailboxAccess(row.id, access.owner, access.name, access.rights)
        access = await self._sharing.find_access(account, name)
        if not _may_see_annotations(access.rights):
            raise NoSuchMailbox(MISSING_TEXT)
        return access

    async def read(
        self, account: AccountId, mailbox: str, entries: Sequence[str], depth: AnnotationDepth
    ) -> dict[str, bytes]:
        """Return entries of a mailbox, or of the server if `mailbox` is empty, by name. Raises `NoSuchMailbox`."""
        if mailbox:
            access = await self._find_access(account, mailbox)
            values = await self._annotations.read(access.mailbox, account, entries, depth)
            if not self._sharing.is_foreign(mailbox) and _asks_for_special_use(entries, depth):
                values = _add_special_use(values, await self._mailboxes.find(account, mailbox))
            return values
        values = await self._annotations.read(None, account, entries, depth)
        for entry, value in self._server.items():
            if any(matches_entry(entry, name, depth) for name in entries):
                values[entry] = value
        return dict(sorted(values.items()))

    async def read_many(
        self,
        account: AccountId,
        rows: Sequence[MailboxRow],
        entries: Sequence[str],
        depth: AnnotationDepth = AnnotationDepth.NOTHING,
    ) -> dict[MailboxId, dict[str, bytes]]:
        """Return the entries of those mailboxes whose annotations the user may see. Raises `LimitReached`."""
        mailboxes = [row.id for row in rows if _may_see_annotations(row.rights)]
        values_by_mailbox = await self._annotations.read_many(mailboxes, account, entries, depth)
        if _asks_for_special_use(entries, depth):
            own = [row for row in rows if row.special_use is not None and not self._sharing.is_foreign(row.name)]
            values_by_mailbox = values_by_mailbox | {
                row.id: _add_special_use(values_by_mailbox.get(row.id, {}), row) for row in own
            }
        return values_by_mailbox

    async def write(
        self, account: AccountId, mailbox: str, values: Mapping[str, bytes | None], *, by: Actor | None = None
    ) -> None:
        """Set entries of a mailbox, or of the server if `mailbox` is empty, all or none.

        Raises `NoSuchMailbox`, `NotPermitted`, `ValueTooLong`, `TooManyAnnotations`, `EntryInvalid`, and
        `SpecialUseTaken` if a special use cannot be given.
        """
        if any(entry + "/" in (PRIVATE_PREFIX, SHARED_PREFIX) for entry in values):
            raise EntryInvalid("the name of an entry is missing after its prefix")
        if any(value is not None and len(value) > limits.METADATA_VALUE_MAX for value in values.values()):
            raise ValueTooLong(f"the value has more than {limits.METADATA_VALUE_MAX} bytes")
        shared = any(entry.startswith(SHARED_PREFIX) for entry in values)
        if not mailbox:
            if shared:
                raise NotPermitted("shared entries of the server are set by its administrators")
            await self._annotations.write(None, account, values)
            return
        access = await self._find_access(account, mailbox)
        if access.owner == DELETED_MAIL_OWNER:
            raise NotPermitted(DENIED_TEXT)
        if SPECIAL_USE in values:
            if len(values) > 1 or self._sharing.is_foreign(mailbox):
                raise NotPermitted(
                    "the special use must be set in a command of its own, and only on your own mailboxes"
                )
            await self._mailboxes.set_special_use(access.mailbox, _parse_special_use(values[SPECIAL_USE]))
            return
        if shared and "w" not in access.rights:
            raise NotPermitted(DENIED_TEXT)
        if SCRIPT_ENTRY in values and "a" not in access.rights:
            raise NotPermitted("setting a script needs the right a, because scripts act for the mailbox's owner")
        await self._annotations.write(access.mailbox, account, values, by=by)
        if SCRIPT_ENTRY in values and self._event_recorder is not None:
            await self._event_recorder.reload_mailbox(access.mailbox)


def _may_see_annotations(rights: Rights) -> bool:
    return "l" in rights and bool(rights & _USER_RIGHTS)


def _asks_for_special_use(entries: Sequence[str], depth: AnnotationDepth) -> bool:
    return any(matches_entry(SPECIAL_USE, name, depth) for name in entries)


def _add_special_use(found: Mapping[str, bytes], row: MailboxRow) -> dict[str, bytes]:
    if row.special_use is None:
        return dict(found)
    return dict(sorted({**found, SPECIAL_USE: row.special_use.encode("ascii")}.items()))


def _parse_special_use(value: bytes | None) -> str | None:
    """Parse the special use for a mailbox. Raises `SpecialUseTaken` for one that sora does not support."""
    requested_use = (value or b"").decode("ascii", "replace").strip().lower()
    if not requested_use:
        return None
    for use in SPECIAL_USES:
        if use.lower() == requested_use:
            return use
    raise SpecialUseTaken("this special use is not supported")
