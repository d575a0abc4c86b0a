"""The entries of an account's list of access, as every interface shows them."""

from collections.abc import Iterable
from datetime import datetime
from typing import Any, Final

import attrs

from sora.core.accounts.access_kinds import AccessDirection, AccessKind, SecuringEffect
from sora.core.addressing.address import format_names
from sora.core.mailbox.rights import ShareLevel
from sora.storage.interfaces.authors import CredentialAuthor

MEMBER: Final = "member"
"""The trait of both entries of a team's member: its shares, and its right to send."""
UNKNOWN_MAKER: Final = "unknown_maker"
"""The trait of a credential that is older than the record of its maker."""


@attrs.frozen
class FolderAccess:
    """A folder of an entry, with the rights in it."""

    name: str
    rights: str = ""
    is_direct: bool = True
    """False: the account has the rights by a group, or because everybody has them."""
    ends_at_return: bool = False
    """Whether a leaving has opened the folder, so that the return of its owner closes it again."""
    level: ShareLevel | None = None
    """The word that gives these rights, if there is one."""
    origin: str | None = None
    """The folder from whose share these rights were copied, and with which they end."""


@attrs.frozen(kw_only=True)
class AccessEntry:
    """One way into an account or out of it, or one thing that it reaches. It has no personal text and no secret."""

    kind: AccessKind
    direction: AccessDirection
    id: str
    """Unique among the account's entries of this kind."""
    name: str = ""
    """The name of the password, client or script, or the address of the other party."""
    addresses: tuple[str, ...] = ()
    """The recipients, the client's IP addresses, or the domains of an administrator (`*`: everything)."""
    traits: tuple[str, ...] = ()
    """Words that describe it, such as protocols, or what a script can do."""
    folders: tuple[FolderAccess, ...] = ()
    is_on: bool = True
    """False: it is kept, but has no effect now."""
    created_at: datetime | None = None
    """For a script: its last change. Null wherever a time is not known."""
    last_used: datetime | None = None
    starts_at: datetime | None = None
    """When an automatic reply begins, or a message is due."""
    expires_at: datetime | None = None
    made_by: CredentialAuthor | None = None
    """Of an API key, a master, an administrator or a webhook, if it is known."""
    changed_by: CredentialAuthor | None = None
    securing: SecuringEffect
    can_end: bool
    """Whether it can be ended as an entry of this list. The others are not the account's alone."""

    @property
    def is_ended_by_securing(self) -> bool:
        """Whether securing the account changes the entry. A domain can turn a main password on again."""
        return self.securing is SecuringEffect.ENDS and (self.is_on or self.kind is AccessKind.PASSWORD)

    @property
    def is_only_included(self) -> bool:
        """Whether it is a script that runs only if another one includes it."""
        return self.kind is AccessKind.SCRIPT and not (self.folders or {"active", "run_by_server"} & set(self.traits))

    def is_made_since(self, permanent_id: str, since: datetime | None = None) -> bool:
        """Tell whether an account has made or last changed a credential, at some time or later."""
        authors = [one for one in (self.made_by, self.changed_by) if one and one.permanent_id == permanent_id]
        return any(since is None or one.at >= since for one in authors)

    def describe(self) -> str:
        """Return the entry in a few words, for a summary or the audit log."""
        addresses = f"({format_names(self.addresses)})" if self.addresses else ""
        title = self.traits[0].replace("_", " ") if self.kind is AccessKind.CREDENTIAL else self.kind.rules.title
        if self.kind is AccessKind.SENDER and MEMBER in self.traits:
            title = "membership of"
        return " ".join(filter(None, (title, self.name, addresses)))


def make_entry(kind: AccessKind, id: object = None, **fields: Any) -> AccessEntry:
    """Return an entry with the rules of its kind. Without an `id`, its name is the id."""
    rules = kind.rules
    defaults: dict[str, Any] = {"securing": rules.securing, "can_end": not rules.ended_by}
    id = fields.get("name", "") if id is None else id
    return AccessEntry(kind=kind, direction=rules.direction, id=str(id), **defaults | fields)


def select_entries(entries: Iterable[AccessEntry], *kinds: AccessKind) -> list[AccessEntry]:
    """Return the entries of some kinds."""
    return [entry for entry in entries if entry.kind in kinds]
