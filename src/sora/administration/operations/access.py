"""Operations on the list of an account's access: show it, end its entries, and secure the account."""

# ruff: noqa: RUF009  the calls declare attrs fields

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import attrs

from sora.administration.account_status import change_status, refuse_own_account
from sora.administration.caller import AdministrationCaller
from sora.administration.cells import list_domain_services, list_visible_services
from sora.administration.parameters import DOMAIN, OneAccount, page_size
from sora.administration.server_credentials import (
    ServerCredential,
    end_credential,
    list_credential_entries,
    list_server_credentials,
)
from sora.core.accounts.access_kinds import SERVER_KINDS, AccessKind
from sora.core.accounts.account_states import AccountState
from sora.core.addressing.address import format_names
from sora.core.errors import Impossible, Temporary
from sora.core.processes.process_requests import CONNECTIONS_KICK, ConnectionFilter
from sora.mail.access.connections import OpenConnections, find_open_connections
from sora.mail.access.entries import MEMBER, UNKNOWN_MAKER, AccessEntry, select_entries
from sora.rest.operation import OperationList, body, query
from sora.rest.problem import RequestProblem
from sora.rest.value_kinds import DATE_TIME, AuditRule, choice, list_of, text
from sora.storage.interfaces.accounts import AccountChangeScope, AccountRow, AccountStatus
from sora.storage.interfaces.forwards import ForwardSummary

if TYPE_CHECKING:
    from sora.mail.access.ending import SecuredWays
    from sora.mail.access.listing import AccessListing
    from sora.storage.interfaces.mail_store import AccountTransaction

OPERATIONS = OperationList()
_RECORDED_ENTRIES_MAX: Final = 50
_ENTRY_ID: Final = text(0, 2_000, audit=AuditRule.VALUE)
_ENTRY_IDS: Final = list_of(_ENTRY_ID, 1_000)
RUNNING_REQUESTS_TIME: Final = 2.0
"""Seconds until securing looks a second time.

A user's own changes need no such look, because they check the sign-in in their transaction (`current_sign_in`). These
have no such check: the redirect of a running delivery, and an administrator's change in another cell.
"""


def _make_listing(
    caller: AdministrationCaller,
    store: AccountTransaction,
    row: AccountRow,
    connections: OpenConnections,
    credentials: Sequence[ServerCredential] = (),
) -> AccessListing:
    from sora.mail.access.listing import AccessListing

    return AccessListing(
        store=store,
        account=row,
        may_name=caller.may_open,
        scripts=caller.services.scripts.inspector,
        connections=connections.entries,
        server_credentials=list_credential_entries(caller, row, credentials),
        seen_per_user=caller.services.has_seen_per_user,
        now=caller.current_time,
        pause=caller.services.pause,
        accepts_certificates=caller.services.configured.features.get("client_certificates", False),
    )


def _list_visible_kinds(caller: AdministrationCaller) -> list[AccessKind]:
    return [kind for kind in AccessKind if caller.is_provider or kind not in SERVER_KINDS]


async def _find_connections(caller: AdministrationCaller, row: AccountRow) -> OpenConnections:
    has_cluster = caller.services.configured.features.get("cluster", False)
    ask = caller.services.ask_processes
    return await find_open_connections(ask, row.address, row.permanent_id, has_cluster=has_cluster, with_masters=True)


async def _list_other_forwards(caller: AdministrationCaller, row: AccountRow) -> list[ForwardSummary]:
    """Return the forwards of other cells that name an account. Their closed accounts are unknown here."""
    try:
        return [
            forward
            for services in await list_visible_services(caller)
            if services.store is not caller.services.store
            for forward in await services.store.accounts.list_forwards_to(row.permanent_id)
            if forward.is_list or caller.is_provider
        ]
    except Temporary:
        caller.notices.add("a cell does not answer, so the lists of other cells are left out")
        return []


@attrs.frozen
class AccountAccess:
    """Who can get into an account, what it reaches, and where its mail goes."""

    email: str
    state: AccountState
    """Unless the account is active, no way in works now."""
    entries: tuple[AccessEntry, ...]
    has_all_connections: bool
    """Whether all nodes and all their processes have named their connections."""
    permanent_id: str
    """The account, as the authors of credentials name it."""


@OPERATIONS.add("GET", "/accounts/{email}/access")
async def list_access(caller: AdministrationCaller, command: OneAccount) -> AccountAccess:
    """List the ways into an account, what it reaches, and the ways by which its mail leaves.

    Of waiting mail it has the first 1,000 messages. Only the provider sees the credentials of the server: API keys,
    masters, administrators, webhooks and client certificates.
    """
    row = await caller.find_account(command.email)
    connections = await _find_connections(caller, row)
    credentials = await list_server_credentials(caller) if caller.is_provider else ()
    listing = _make_listing(caller, caller.services.store, row, connections, credentials)
    listing = attrs.evolve(listing, other_forwards=await _list_other_forwards(caller, row))
    entries = await listing.list_entries(_list_visible_kinds(caller))
    return AccountAccess(row.address, row.state, tuple(entries), connections.is_complete, row.permanent_id)


@attrs.frozen
class EndAccess(OneAccount):
    kind: AccessKind = body(choice(AccessKind), "The entry's kind.")
    id: str = body(_ENTRY_ID, "The entry's id; empty for a kind with only one.", "")
    ids: tuple[str, ...] = body(_ENTRY_IDS, "The ids of several entries of that kind.", ())


@OPERATIONS.add("POST", "/accounts/{email}/access/end", also_recorded_as=("accounts end-access",))
async def end_access(caller: AdministrationCaller, command: EndAccess) -> AccessEntry:
    """End entries of the list that have `can_end`, and return the first as it was. No text is deleted.

    The entry `sender` of a team's member ends the whole membership. Of several `ids`, those that the list no longer has
    are named in a notice, and the others end.
    """
    from sora.mail.access.ending import end_entry

    ids = list(dict.fromkeys(filter(None, (command.id, *command.ids)))) or [""]
    row = await caller.find_account_to_open(command.email)
    connections = await _find_connections(caller, row)
    credentials = await list_server_credentials(caller) if caller.is_provider and command.kind in SERVER_KINDS else ()

    async def end(store: AccountTransaction) -> list[AccessEntry]:
        listing = _make_listing(caller, store, row, connections, credentials)
        listed = await listing.list_entries({command.kind}.intersection(_list_visible_kinds(caller)))
        by_id = {entry.id: entry for entry in reversed(listed)}
        entries = [by_id[id] for id in ids if id in by_id]
        if not entries:
            raise RequestProblem(HTTPStatus.NOT_FOUND, f"{row.address} has no such entry: list its access again")
        for entry in entries:
            if entry.kind is AccessKind.PASSWORD and entry.is_on:
                refuse_own_account(caller, row)
            if entry.kind not in (AccessKind.CONNECTION, AccessKind.CREDENTIAL):
                await end_entry(listing, entry)
        return entries

    ended = await caller.services.store.change_accounts(end, AccountChangeScope(account=row.id))
    for entry in ended:
        await _finish_ending(caller, row, entry, credentials)
    _mention_missing(caller, row, ids, ended)
    return ended[0]


async def _finish_ending(
    caller: AdministrationCaller, row: AccountRow, ended: AccessEntry, credentials: Sequence[ServerCredential]
) -> None:
    """End an entry that the account's transaction does not reach, and say what else has ended with an entry."""
    if ended.kind is AccessKind.CONNECTION:
        await caller.services.ask_processes(CONNECTIONS_KICK, ConnectionFilter(name=ended.name, session=ended.id))
        caller.notices.add("its client can connect again while its password is valid")
    elif ended.kind is AccessKind.CREDENTIAL:
        for credential in credentials:
            if credential.id == ended.id:
                await end_credential(caller, credential)
    elif ended.kind is AccessKind.SENDER and MEMBER in ended.traits:
        caller.notices.add(f"{ended.name} is no longer a member of {row.address}, and has lost its folders too")
    elif ended.kind is AccessKind.SCRIPT and ended.is_on:
        caller.notices.add("all rules of this script are off, also any blocked senders in it")


def _mention_missing(
    caller: AdministrationCaller, row: AccountRow, ids: Iterable[str], found: Sequence[AccessEntry]
) -> None:
    known = {entry.id for entry in found}
    if missing := [id for id in ids if id not in known]:
        caller.notices.add(f"not ended, because the list of {row.address} lacks it: {format_names(missing)}")


@attrs.frozen
class SecuredAccount:
    """What securing an account has done. The account is suspended now."""

    email: str
    ended: tuple[AccessEntry, ...]
    to_review: tuple[AccessEntry, ...]
    """What stays, although a thief may have made it."""
    stopped_mail: int
    """The number of stopped messages. They stay in the queue until each is retried or deleted."""
    credentials_left: int = 0
    """The API keys, masters, administrators and webhooks that go back to the account, and still work. For the provider,
    `to_review` has them."""


@attrs.frozen
class SecureAccount(OneAccount):
    made_since: datetime | None = body(
        DATE_TIME, "Also end the credentials of the server that the account has made or changed since then.", None
    )
    credentials: tuple[str, ...] = body(_ENTRY_IDS, "Also end the entries of the kind `credential` with these ids.", ())


@OPERATIONS.add("POST", "/accounts/{email}/secure", also_recorded_as=("accounts secure",))
async def secure_account(caller: AdministrationCaller, command: SecureAccount) -> SecuredAccount:
    """Suspend an account, and end each entry of its access whose `securing` is `ends`: all of that, or nothing.

    No text is deleted. Scripts and the automatic reply are switched off, and waiting mail is stopped. The answer takes
    two seconds, because it also stops what running deliveries still redirect. API keys, masters, administrators and
    webhooks that go back to the account end only by `credentials` or `made_since`, and only for the provider.
    """
    from sora import aio
    from sora.mail.access.ending import end_ways_of_thief

    row = await caller.find_account(command.email, personal=True)
    if row.status is AccountStatus.DELETED:
        raise Impossible(f"{row.address} is deleted: restore it first").with_cause(
            "deletedAccount", address=row.address
        )
    refuse_own_account(caller, row)
    connections = await _find_connections(caller, row)

    async def secure(store: AccountTransaction) -> SecuredWays:
        listing = _make_listing(caller, store, row, connections)
        entries = await listing.list_entries(_list_visible_kinds(caller))
        await change_status(caller, store.accounts, row, AccountStatus.SUSPENDED)
        return await end_ways_of_thief(listing, entries)

    async def end_late_ways(store: AccountTransaction) -> SecuredWays:
        listing = _make_listing(caller, store, row, OpenConnections((), is_complete=False))
        return await end_ways_of_thief(listing, await listing.list_entries(_list_visible_kinds(caller)))

    def is_recent(credential: ServerCredential) -> bool:
        return command.made_since is not None and credential.entry.is_made_since(row.permanent_id, command.made_since)

    scope = AccountChangeScope(account=row.id)
    first = await caller.services.store.change_accounts(secure, scope)
    _record_ended(caller, first.ended)
    named = list[AccessEntry]()
    if command.credentials:
        # Before the pause, in which a thief's key could activate the account again.
        named, kept = await _end_credentials(caller, row, lambda one: one.id in command.credentials)
        _mention_missing(caller, row, command.credentials, (*named, *kept) if caller.is_provider else ())
    await aio.sleep(caller.services.clock, RUNNING_REQUESTS_TIME)
    late = await caller.services.store.change_accounts(end_late_ways, scope)
    _record_ended(caller, late.ended)
    revoked, left = await _end_credentials(caller, row, is_recent)
    ended = tuple({(one.kind, one.id): one for one in (*first.ended, *named, *late.ended, *revoked)}.values())
    if select_entries(ended, AccessKind.SCRIPT):
        caller.notices.add("all scripts are off, also the owner's own filters and blocked senders")
    if any("being_sent" in entry.traits for entry in ended):
        caller.notices.add("mail that was just being handed to the relay may have left")
    to_review = (*(left if caller.is_provider else ()), *late.to_review)
    count = sum(UNKNOWN_MAKER not in one.traits for one in left)
    return SecuredAccount(row.address, ended, to_review, first.stopped_mail + late.stopped_mail, count)


async def _end_credentials(
    caller: AdministrationCaller, row: AccountRow, is_due: Callable[[ServerCredential], bool]
) -> tuple[list[AccessEntry], list[AccessEntry]]:
    """End some of the credentials that go back to an account. Returns their entries, and those that are left."""
    credentials = await list_server_credentials(caller)
    before = select_entries(list_credential_entries(caller, row, credentials), AccessKind.CREDENTIAL)
    ended = set[str]()
    for credential in credentials if caller.is_provider else ():
        try:
            if is_due(credential) and any(one.id == credential.id for one in before):
                await end_credential(caller, credential)
                ended.add(credential.id)
        except RequestProblem as refusal:
            caller.notices.add(refusal.detail)
    revoked = [one for one in before if one.id in ended]
    _record_ended(caller, revoked)
    return revoked, [one for one in before if one.id not in ended]


def _record_ended(caller: AdministrationCaller, entries: Sequence[AccessEntry]) -> None:
    if detail := "; ".join(entry.describe() for entry in entries[:_RECORDED_ENTRIES_MAX]):
        caller.further_records.append(
            lambda call: attrs.evolve(call, action="end access", detail=detail, operations=[])
        )


@attrs.frozen
class SendingScript:
    """A script that runs, and can redirect mail or notify of it."""

    email: str
    name: str
    recipients: tuple[str, ...]
    """As the script has them, perhaps with variables."""
    forbidden: tuple[str, ...]
    """Those of them that get nothing, because the domain forbids forwards outside the organisation."""


@attrs.frozen
class SendingScripts:
    """A page of scripts."""

    scripts: tuple[SendingScript, ...]
    next_after: str | None


@attrs.frozen
class ListSendingScripts:
    domain: str | None = query(DOMAIN, "Only the accounts of this domain.", None)
    after: str = query(text(0, 600), "The next_after of the previous page.", "")
    limit: int = page_size()


@OPERATIONS.add("GET", "/sending-scripts", is_routed=False)
async def list_sending_scripts(caller: AdministrationCaller, command: ListSendingScripts) -> SendingScripts:
    """List the users' scripts that pass mail on, by the address of their account. A page can be empty."""
    from sora.mail.filtering.redirects import select_forbidden
    from sora.sieve.script_effects import SENDS

    domain, owners = command.domain or caller.key.domain, []
    for services in await list_domain_services(caller, domain):
        found = await services.store.access.list_script_owners(
            domain=domain, after=command.after, limit=command.limit + 1
        )
        owners += [(address, account, services.store) for account, address in found]
    owners.sort(key=lambda owner: owner[0])
    page, closed = owners[: command.limit], set(caller.closed_accounts.values())
    scripts = [
        SendingScript(
            address,
            use.row.name,
            use.effects.recipients,
            tuple(await select_forbidden(store.mail_rules, account, use.effects.fixed_recipients)),
        )
        for address, account, store in page
        if address not in closed
        for use in await caller.services.scripts.inspector.inspect_scripts(store, account)
        if use.effects is not None and SENDS in use.effects.kinds
    ]
    return SendingScripts(tuple(scripts), page[-1][0] if len(owners) > len(page) else None)
