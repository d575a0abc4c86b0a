"""What a leaving has ended for good, for its summary and its audit record."""

from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs

from sora.core.accounts.access_kinds import AccessDirection, AccessKind
from sora.core.addressing.address import format_names
from sora.core.ids import AccountId
from sora.mail.access.entries import select_entries
from sora.mail.access.listing import AccessListing
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.audit_trail import AuditEvent, RecordedOperation
from sora.storage.interfaces.mail_store import AccountTransaction

_PERSONAL_KINDS: Final = (
    AccessKind.APP_PASSWORD,
    AccessKind.FORWARD,
    AccessKind.SCRIPT,
    *(kind for kind in AccessKind if kind.rules.direction is AccessDirection.REACH),
)


@attrs.frozen
class FolderRight:
    """The rights of a person in a folder of another account."""

    owner: str
    mailbox: str
    rights: str


@attrs.frozen(kw_only=True)
class PersonalRights:
    """What a person has and can lose by leaving. The fields have the names of the audit record's values."""

    app_passwords: tuple[int, ...] = ()
    """Their ids."""
    forwarded_to: tuple[str, ...] = ()
    filters: tuple[str, ...] = ()
    """The names of scripts. A leaving turns off and renames those that send mail on."""
    lists: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    teams: tuple[str, ...] = ()
    sent_as: tuple[str, ...] = ()
    """The other accounts as which the person may send, except teams."""
    folders: tuple[FolderRight, ...] = ()
    """Rights in the folders of others, except those of teams."""
    administered: tuple[str, ...] = ()
    """The domains of an administrator; `*`: everything."""

    def subtract(self, kept: PersonalRights) -> PersonalRights:
        """Return what is here and not in `kept`."""
        others = {name: set(values) for name, values in attrs.asdict(kept, recurse=False).items()}
        return PersonalRights(
            **{name: tuple(one for one in getattr(self, name) if one not in others[name]) for name in others}
        )

    def describe(self) -> str:
        """Return an enumeration for people; an empty text if there is nothing."""
        named = {
            "the forward to": self.forwarded_to,
            "the filter": self.filters,
            "membership of": (*self.lists, *self.groups, *self.teams),
            "sending as": self.sent_as,
            "rights in folders of": tuple(dict.fromkeys(one.owner for one in self.folders)),
            "administration of": tuple("everything" if one == "*" else one for one in self.administered),
        }
        parts = [f"app passwords ({len(self.app_passwords)})"] if self.app_passwords else []
        parts += [f"{text} {format_names(names)}" for text, names in named.items() if names]
        return "; ".join(parts)

    def make_event(self, leaving: AuditEvent, successor: str | None = None) -> AuditEvent:
        """Return the record that these rights have ended by `leaving`. `successor` has got the places in the lists."""
        values: dict[str, Any] = {name: list(value) for name, value in attrs.asdict(self).items() if value}
        if successor is not None and self.lists:
            values["successor"] = successor
        operation = RecordedOperation("end_rights", values, leaving.status)
        return attrs.evolve(leaving, action="end rights", detail=self.describe(), operations=[operation])


async def track_ended_rights(
    store: AccountTransaction,
    row: AccountRow,
    change: Callable[[], Awaitable[None]],
    *,
    may_name: Callable[[AccountId, str], bool] = lambda *_: True,
) -> PersonalRights:
    """Run a change, and return what a person has lost by it. `may_name` says which other accounts may appear."""
    before = await _read_rights(store, row, may_name)
    await change()
    return before.subtract(await _read_rights(store, row, may_name))


async def _read_rights(
    store: AccountTransaction, row: AccountRow, may_name: Callable[[AccountId, str], bool]
) -> PersonalRights:
    entries = await AccessListing(store=store, account=row, may_name=may_name).list_entries(_PERSONAL_KINDS)

    def list_names(kind: AccessKind) -> tuple[str, ...]:
        return tuple(entry.name for entry in select_entries(entries, kind))

    def list_addresses(kind: AccessKind) -> tuple[str, ...]:
        return tuple(address for entry in select_entries(entries, kind) for address in entry.addresses)

    teams = list_names(AccessKind.TEAM)
    return PersonalRights(
        app_passwords=tuple(int(entry.id) for entry in select_entries(entries, AccessKind.APP_PASSWORD)),
        forwarded_to=list_addresses(AccessKind.FORWARD),
        filters=list_names(AccessKind.SCRIPT),
        lists=list_names(AccessKind.LIST),
        groups=list_names(AccessKind.GROUP),
        teams=teams,
        sent_as=list_names(AccessKind.SEND_AS),
        folders=tuple(
            FolderRight(entry.name, folder.name, folder.rights)
            for entry in select_entries(entries, AccessKind.FOLDERS)
            if entry.name not in teams
            for folder in entry.folders
            if folder.is_direct
        ),
        administered=list_addresses(AccessKind.ADMINISTRATION),
    )
