"""The credentials of the server as entries of an account's access: API keys, masters, administrators and webhooks.

A credential *reaches* the accounts of its domains. It *goes back* to the administrator who made it or last changed it,
also with an API key of theirs. Only the provider may see and end credentials.
"""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Literal, assert_never

import attrs

from sora.administration.caller import AdministrationCaller, ApiServices
from sora.administration.cells import ask_reachable_cells, list_domain_services
from sora.core.accounts.access_kinds import AccessKind
from sora.mail.access.entries import UNKNOWN_MAKER, AccessEntry, make_entry
from sora.rest.problem import RequestProblem
from sora.storage.interfaces.accounts import AccountRow

_Kind = Literal[AccessKind.API_KEY, AccessKind.MASTER, AccessKind.ADMINISTRATOR, AccessKind.WEBHOOK]


@attrs.frozen
class ServerCredential:
    """A credential in one of the cells."""

    kind: _Kind
    entry: AccessEntry
    """As an account that it reaches shows it."""
    domains: Sequence[str]
    """Empty: all."""
    services: ApiServices

    @property
    def id(self) -> str:
        """The id of its entry of the kind `credential`."""
        return f"{self.kind.value}:{self.entry.name}"


async def list_server_credentials(caller: AdministrationCaller) -> list[ServerCredential]:
    """Return the credentials of all cells that answer, without expired keys."""

    async def read_cell(services: ApiServices) -> list[ServerCredential]:
        def make(kind: _Kind, name: str, domains: Sequence[str], **fields: Any) -> ServerCredential:
            return ServerCredential(kind, make_entry(kind, name=name, **fields), domains, services)

        store = services.store
        credentials = [
            make(
                AccessKind.API_KEY,
                one.name,
                [one.domain] if one.domain else [],
                traits=(one.access.value,),
                created_at=one.created_at,
                last_used=one.last_used,
                expires_at=one.expires_at,
                made_by=one.made_by,
            )
            for one in await store.api_keys.list_keys()
            if one.expires_at is None or one.expires_at > caller.current_time
        ]
        for master in await store.masters.list_masters():
            fields = {"addresses": master.networks, "traits": master.protocols, "created_at": master.created_at}
            credentials.append(make(AccessKind.MASTER, master.name, master.domains, made_by=master.made_by, **fields))
        for person in await store.administrators.list_administrators():
            authors = {"made_by": person.made_by, "changed_by": person.changed_by}
            credentials.append(make(AccessKind.ADMINISTRATOR, person.email, person.domains or (), **authors))
        for hook in await store.webhooks.list_receivers():
            authors = {"made_by": hook.made_by, "changed_by": hook.changed_by}
            # The events of a paused one wait, and are sent later.
            traits = (*hook.types, *["paused"] * hook.is_paused)
            credentials.append(
                make(AccessKind.WEBHOOK, hook.name, hook.domains, traits=traits, is_on=bool(hook.types), **authors)
            )
        return credentials

    return await ask_reachable_cells(caller, read_cell, "keys, masters, administrators and webhooks")


def list_credential_entries(
    caller: AdministrationCaller, row: AccountRow, credentials: Sequence[ServerCredential]
) -> list[AccessEntry]:
    """Return the entries for the credentials that reach an account, and for those that go back to it.

    An administrator may also have made those whose maker is unknown.
    """
    others = [one for one in credentials if one.id != f"{AccessKind.ADMINISTRATOR.value}:{row.address}"]
    is_administrator = len(others) < len(credentials)
    entries = []
    for one in others:
        is_here = one.services.store is caller.services.store or one.kind in (
            AccessKind.API_KEY,
            AccessKind.ADMINISTRATOR,
        )
        if is_here and (not one.domains or row.address.rpartition("@")[2] in one.domains):
            entries.append(one.entry)
        is_own, maker = one.entry.is_made_since(row.permanent_id), one.entry.made_by
        if is_own or (is_administrator and (maker is None or not maker.name)):
            kind, traits = AccessKind.CREDENTIAL, (one.kind.value, *[UNKNOWN_MAKER] * (not is_own))
            rules: dict[str, Any] = {
                "direction": kind.rules.direction,
                "securing": kind.rules.securing,
                "can_end": True,
            }
            domains = tuple(one.domains) or ("*",)
            entries.append(
                attrs.evolve(one.entry, kind=kind, id=one.id, traits=traits, addresses=domains, is_on=True, **rules)
            )
    return entries


async def end_credential(caller: AdministrationCaller, credential: ServerCredential) -> None:
    """Revoke or remove a credential. Raises as `refuse_lockout`."""
    store, name = credential.services.store, credential.entry.name
    match credential.kind:
        case AccessKind.API_KEY:
            await store.api_keys.revoke(name)
        case AccessKind.MASTER:
            await store.masters.remove(name)
        case AccessKind.WEBHOOK:
            await store.webhooks.remove_receiver(name)
        case AccessKind.ADMINISTRATOR:
            await refuse_lockout(caller, name)
            await store.administrators.remove((await store.accounts.read_account(name)).id)
            caller.notices.add(f"see what goes back to {name} in turn: `sora-admin accounts access {name}`")
        case _:
            assert_never(credential.kind)


async def refuse_lockout(caller: AdministrationCaller, address: str) -> None:
    """Raise `RequestProblem` if the caller has this address, and no other administrator of everything signs in."""
    if caller.person is None or caller.person.email != address:
        return
    for services in await list_domain_services(caller, None):
        others = await services.store.administrators.list_signing_in()
        if any(other.domains is None and other.email != address for other in others):
            return
    text = f"{address} is the only administrator of everything who can sign in: name another one first"
    raise RequestProblem(HTTPStatus.CONFLICT, text, code="LastAdministrator")
