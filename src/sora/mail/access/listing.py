"""Answers the question "who can get into this account, and where does its mail go?" for every interface.

The principle: whatever lets somebody in or lets mail out is an `AccessKind`, and has a reader here. No other code
gathers these things for people. The caller says what its viewer may see.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import urlsplit

import attrs

from sora.core.accounts.access_kinds import AccessKind, SecuringEffect
from sora.core.accounts.password_marker import is_marker
from sora.core.ids import AccountId
from sora.core.mailbox.rights import Rights, find_level, format_rights
from sora.core.toolkit.sliced_work import Pause, iterate_slices
from sora.mail.access.entries import MEMBER, AccessEntry, FolderAccess, make_entry
from sora.mail.filtering.running_scripts import ScriptInspector
from sora.storage.interfaces.accounts import AccountRow, CredentialKind
from sora.storage.interfaces.credentials import CredentialRow
from sora.storage.interfaces.forwards import ForwardSummary
from sora.storage.interfaces.mail_store import AccountTransaction
from sora.storage.interfaces.outbox import OutgoingReason
from sora.storage.interfaces.second_factors import FactorKind

WAITING_MAIL_MAX: Final = 1_000
"""Waiting messages that the list has at most."""
_SHARES_PER_TURN: Final = 2_000
RECOVERY_CODES: Final = "recovery"
"""The id of the entry for all recovery codes."""


async def _go_on() -> None:
    """Do not pause."""


@attrs.frozen(kw_only=True)
class AccessListing:
    """Reads the list of one account."""

    store: AccountTransaction
    account: AccountRow
    may_name: Callable[[AccountId, str], bool] = lambda *_: True
    """Tells whether the viewer may learn of another account, given its id and its primary address."""
    scripts: ScriptInspector = attrs.field(factory=ScriptInspector)
    connections: Sequence[AccessEntry] = ()
    """The open connections, which only the running processes know."""
    other_forwards: Sequence[ForwardSummary] = ()
    """The lists and forwards of other cells that name the account."""
    server_credentials: Sequence[AccessEntry] = ()
    """The entries for the API keys, masters, administrators and webhooks of all cells."""
    accepts_certificates: bool = False
    seen_per_user: bool = False
    pause: Pause = _go_on
    """Gives other clients a turn while thousands of shares are read."""
    now: datetime = attrs.field(factory=lambda: datetime.now(UTC))

    async def list_entries(self, kinds: Collection[AccessKind] = tuple(AccessKind)) -> list[AccessEntry]:
        """Return the entries of some kinds, in the order of `AccessKind`."""
        entries: list[AccessEntry] = []
        for read in dict.fromkeys(_READERS[kind] for kind in kinds):
            entries += [entry for entry in await read(self) if entry.kind in kinds]
        return sorted(entries, key=lambda entry: _POSITIONS[entry.kind])

    # ------------------------------------------------------------ ways in

    async def _list_valid_credentials(self) -> list[CredentialRow]:
        rows = await self.store.credentials.list_credentials(self.account.id)
        return [row for row in rows if row.expires_at is None or row.expires_at > self.now]

    async def _read_passwords(self) -> Iterable[AccessEntry]:
        store, account = self.store, self.account
        is_from_directory = is_marker(await store.credentials.find_main_hash(account.id) or "")
        is_main_on = not await store.single_sign_on.is_passwordless(account.address.rpartition("@")[2])
        entries, directory_use = [], None
        for row in await self._list_valid_credentials():
            is_main = row.kind is CredentialKind.MAIN
            if is_main and is_from_directory:
                directory_use = row.last_used
                continue
            entries.append(
                make_entry(
                    AccessKind.PASSWORD if is_main else AccessKind.APP_PASSWORD,
                    row.id,
                    name=row.name,
                    addresses=row.networks,
                    traits=row.protocols,
                    is_on=is_main_on or not is_main,
                    created_at=row.created_at,
                    last_used=row.last_used,
                    expires_at=row.expires_at,
                )
            )
        if is_from_directory or await store.access.is_linked_to_directory(account.id):
            traits = ("checks_password",) if is_from_directory else ()
            entries.append(make_entry(AccessKind.DIRECTORY_LINK, traits=traits, last_used=directory_use))
        return entries

    async def _read_second_factors(self) -> Iterable[AccessEntry]:
        factors = await self.store.second_factors.list_factors(self.account.id)
        by_id = {RECOVERY_CODES if one.kind is FactorKind.RECOVERY else one.id: one for one in factors}
        return [
            make_entry(
                AccessKind.SECOND_FACTOR,
                id,
                name=one.name,
                traits=(one.kind.value,),
                created_at=one.created_at,
                last_used=one.last_used,
            )
            for id, one in by_id.items()
        ]

    async def _read_provider_links(self) -> Iterable[AccessEntry]:
        links = {link.issuer: link.subject for link in await self.store.single_sign_on.list_links(self.account.id)}
        return [make_entry(AccessKind.PROVIDER_LINK, name=issuer, addresses=(user,)) for issuer, user in links.items()]

    async def _read_protocols(self) -> Iterable[AccessEntry]:
        return [make_entry(AccessKind.PROTOCOL, name=name, is_on=False) for name in self.account.protocols_off]

    async def _read_sign_ins(self) -> Iterable[AccessEntry]:
        valid = {None, *(row.id for row in await self._list_valid_credentials())}
        sessions = {
            one.id: make_entry(
                AccessKind.SESSION,
                one.id,
                name=one.client,
                addresses=(one.peer,) if one.peer else (),
                created_at=one.created_at,
                expires_at=one.expires_at,
            )
            for one in await self.store.sessions.list_sessions(self.account.id)
            if one.credential in valid
        }
        # The event stream of a session is no further way in.
        return [*sessions.values(), *(one for one in self.connections if one.id not in sessions)]

    async def _read_shares(self) -> Iterable[AccessEntry]:
        shares = await self.store.grants.list_shares(self.account.id)
        mailboxes = (await self.store.mailboxes.read_listing(self.account.id)).mailboxes if shares else ()
        folders, names = defaultdict[str, list[FolderAccess]](list), {box.id: box.name for box in mailboxes}
        given = ((box.name, one) for box in mailboxes for one in shares.get(box.id, ()) if not one.grant.negative)
        async for batch in iterate_slices(given, self.pause, _SHARES_PER_TURN):
            for name, one in batch:
                origin, is_opened = one.origin and names.get(one.origin), one.rights_at_return == ""
                folder = self._make_folder(name, one.grant.rights, origin=origin, ends_at_return=is_opened)
                folders[one.principal.identifier].append(folder)
        members = {one.name for one in await self._read_senders() if MEMBER in one.traits} if folders else ()
        return [
            make_entry(
                AccessKind.SHARE,
                name=name,
                folders=tuple(folders[name]),
                traits=(MEMBER,) if name in members else (),
                can_end=name not in members,
            )
            for name in sorted(folders)
        ]

    def _make_folder(self, name: str, rights: Rights, **fields: Any) -> FolderAccess:
        return FolderAccess(
            name, format_rights(rights), level=find_level(rights, seen_per_user=self.seen_per_user), **fields
        )

    async def _read_senders(self) -> Iterable[AccessEntry]:
        return [
            make_entry(AccessKind.SENDER, name=one.identifier, traits=(MEMBER,) if one.is_member else ())
            for one in await self.store.sending_rights.list_rights(self.account.id)
        ]

    async def _read_certificates(self) -> Iterable[AccessEntry]:
        return [make_entry(AccessKind.CERTIFICATE)] if self.accepts_certificates else []

    async def _read_server_credentials(self) -> Iterable[AccessEntry]:
        return self.server_credentials

    # ------------------------------------------------------------ what the account reaches

    async def _read_groups(self) -> Iterable[AccessEntry]:
        names = await self.store.grants.list_memberships(self.account.id)
        return [make_entry(AccessKind.GROUP, name=name) for name in names if self.may_name(self.account.id, name)]

    async def _read_lists(self) -> Iterable[AccessEntry]:
        return [
            make_entry(
                AccessKind.LIST,
                name=one.address,
                traits=("list" if one.is_list else "forward", *(["only_target"] if one.targets == 1 else [])),
            )
            for one in (*await self.store.accounts.list_forwards_to(self.account.permanent_id), *self.other_forwards)
            if self.may_name(one.account, one.address)
        ]

    async def _read_sending_rights(self) -> Iterable[AccessEntry]:
        rights = await self.store.sending_rights.list_received_rights(self.account.id)
        entries = {}
        for one in rights:
            if not self.may_name(one.owner, one.owner_address):
                continue
            entry = make_entry(AccessKind.TEAM if one.is_member else AccessKind.SEND_AS, name=one.owner_address)
            members = await self.store.sending_rights.list_active_senders(one.owner, members_only=True)
            is_alone = one.is_member and members == [self.account.address]
            entries[entry.kind, entry.id] = attrs.evolve(entry, traits=("only_target",)) if is_alone else entry
        return entries.values()

    async def _read_others_folders(self) -> Iterable[AccessEntry]:
        grants, folders = self.store.grants, defaultdict[tuple[str, AccountId], dict[str, FolderAccess]](dict)
        for seen in await grants.list_shared_mailboxes(self.account.id, counted=False):
            if format_rights(seen.rights):
                folder = self._make_folder(seen.row.name, seen.rights, is_direct=False)
                folders[seen.owner_address, seen.owner][seen.row.name] = folder
        for one in await grants.list_received_shares(self.account.id):
            if not one.grant.negative:
                folder = self._make_folder(one.mailbox, one.grant.rights)
                folders[one.owner_address, one.owner][one.mailbox] = folder
        return [
            make_entry(AccessKind.FOLDERS, name=address, folders=tuple(by_name[name] for name in sorted(by_name)))
            for (address, owner), by_name in sorted(folders.items())
            if self.may_name(owner, address)
        ]

    async def _read_administration(self) -> Iterable[AccessEntry]:
        rights = await self.store.administrators.find(self.account.id)
        return [] if rights is None else [make_entry(AccessKind.ADMINISTRATION, addresses=rights.domains or ("*",))]

    # ------------------------------------------------------------ ways out

    async def _read_forward(self) -> Iterable[AccessEntry]:
        forward = await self.store.accounts.find_forward(self.account.id)
        if forward is None:
            return []
        traits = {
            "list": forward.is_list,
            "keeps_copy": forward.keep_copy,
            "members_may_send": forward.members_may_send,
        }
        entry = make_entry(
            AccessKind.FORWARD,
            addresses=tuple(target.address for target in forward.targets),
            traits=tuple(name for name in traits if traits[name]),
        )
        # The members are all that a list consists of.
        return [attrs.evolve(entry, securing=SecuringEffect.REVIEW, can_end=False) if forward.is_list else entry]

    async def _read_automatic_reply(self) -> Iterable[AccessEntry]:
        reply = await self.store.vacations.find(self.account.id)
        if reply is None or not reply.enabled or (reply.ends_at is not None and reply.ends_at <= self.now):
            return []
        return [make_entry(AccessKind.AUTOMATIC_REPLY, starts_at=reply.starts_at, expires_at=reply.ends_at)]

    async def _read_identities(self) -> Iterable[AccessEntry]:
        entries = []
        for one in await self.store.identities.list_identities(self.account.id):
            name = one.address if one.owner is None or self.may_name(one.owner, one.address) else ""
            for field, pairs in (("reply_to", one.settings.reply_to), ("bcc", one.settings.bcc)):
                if addresses := tuple(address for _, address in pairs or ()):
                    id = f"{one.id}:{field}"
                    entries.append(make_entry(AccessKind.IDENTITY, id, name=name, addresses=addresses, traits=(field,)))
            if one.settings.text_signature or one.settings.html_signature:
                entries.append(make_entry(AccessKind.SIGNATURE, one.id, name=name))
        return entries

    async def _read_waiting_mail(self) -> Iterable[AccessEntry]:
        forward = await self.store.accounts.find_forward(self.account.id)
        lists_own = OutgoingReason.REDIRECT if forward is not None and forward.is_list else None
        return [
            make_entry(
                AccessKind.WAITING_MAIL,
                one.id,
                addresses=(one.recipient,),
                traits=(one.reason.value, *(["being_sent"] if one.is_being_sent else [])),
                is_on=not one.is_stopped,
                # The queue counts the age of a scheduled message from the time at which it is due.
                created_at=one.created_at if one.created_at <= self.now else None,
                starts_at=one.next_at,
                securing=SecuringEffect.STAYS if one.reason is lists_own else SecuringEffect.ENDS,
            )
            for one in await self.store.access.list_waiting_mail(self.account.id, limit=WAITING_MAIL_MAX)
        ]

    async def _read_pushes(self) -> Iterable[AccessEntry]:
        # The rest of the URL lets anybody send to the device.
        return [
            make_entry(AccessKind.PUSH, one.id, name=urlsplit(one.url).hostname or "", expires_at=one.expires_at)
            for one in await self.store.access.list_pushes(self.account.id)
        ]

    async def _read_scripts(self) -> Iterable[AccessEntry]:
        entries = []
        uses = await self.scripts.inspect_scripts(self.store, self.account.id)
        included = {name for use in uses if use.effects is not None for name in use.effects.includes}
        for use in uses:
            name, effects = use.row.name, use.effects
            reasons = {"active": use.row.active, "included": name in included, "run_by_server": use.is_named_by_server}
            entries.append(
                make_entry(
                    AccessKind.SCRIPT,
                    name=name,
                    addresses=() if effects is None else effects.recipients,
                    traits=(
                        *(one for one in reasons if reasons[one]),
                        *(() if effects is None else sorted(effects.kinds)),
                    ),
                    folders=tuple(FolderAccess(one.mailbox_name) for one in use.folders),
                    is_on=effects is not None,
                    created_at=use.row.changed_at,
                )
            )
        return [attrs.evolve(one, can_end=not (one.is_on and one.is_only_included)) for one in entries]


_POSITIONS: Final = {kind: position for position, kind in enumerate(AccessKind)}
_READERS: Final[dict[AccessKind, Callable[[AccessListing], Awaitable[Iterable[AccessEntry]]]]] = {
    AccessKind.PASSWORD: AccessListing._read_passwords,
    AccessKind.APP_PASSWORD: AccessListing._read_passwords,
    AccessKind.SECOND_FACTOR: AccessListing._read_second_factors,
    AccessKind.PROVIDER_LINK: AccessListing._read_provider_links,
    AccessKind.DIRECTORY_LINK: AccessListing._read_passwords,
    AccessKind.PROTOCOL: AccessListing._read_protocols,
    AccessKind.SESSION: AccessListing._read_sign_ins,
    AccessKind.CONNECTION: AccessListing._read_sign_ins,
    AccessKind.SHARE: AccessListing._read_shares,
    AccessKind.SENDER: AccessListing._read_senders,
    AccessKind.CERTIFICATE: AccessListing._read_certificates,
    AccessKind.MASTER: AccessListing._read_server_credentials,
    AccessKind.API_KEY: AccessListing._read_server_credentials,
    AccessKind.ADMINISTRATOR: AccessListing._read_server_credentials,
    AccessKind.CREDENTIAL: AccessListing._read_server_credentials,
    AccessKind.WEBHOOK: AccessListing._read_server_credentials,
    AccessKind.GROUP: AccessListing._read_groups,
    AccessKind.LIST: AccessListing._read_lists,
    AccessKind.TEAM: AccessListing._read_sending_rights,
    AccessKind.SEND_AS: AccessListing._read_sending_rights,
    AccessKind.FOLDERS: AccessListing._read_others_folders,
    AccessKind.ADMINISTRATION: AccessListing._read_administration,
    AccessKind.FORWARD: AccessListing._read_forward,
    AccessKind.AUTOMATIC_REPLY: AccessListing._read_automatic_reply,
    AccessKind.IDENTITY: AccessListing._read_identities,
    AccessKind.SIGNATURE: AccessListing._read_identities,
    AccessKind.WAITING_MAIL: AccessListing._read_waiting_mail,
    AccessKind.PUSH: AccessListing._read_pushes,
    AccessKind.SCRIPT: AccessListing._read_scripts,
}
