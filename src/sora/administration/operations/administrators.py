"""Operations on administrators: accounts that may sign in to the admin page."""

from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller, refuse_team
from sora.administration.parameters import DOMAIN, OneAccount
from sora.core.errors import Impossible
from sora.rest.operation import NoParameters, OperationList, RequiredMembers, body
from sora.rest.value_kinds import BOOLEAN, AuditRule, ValueRole, list_of
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.administrators import AdministratorRow

OPERATIONS = OperationList()
DOMAINS_MAX: Final = 1_000


@attrs.frozen
class Administrators:
    """All administrators."""

    administrators: tuple[AdministratorRow, ...]


@OPERATIONS.add("GET", "/administrators", in_domain=False)
async def list_administrators(caller: AdministrationCaller, command: NoParameters) -> Administrators:
    """List the accounts that may sign in to the admin page, with their domains."""
    cells = caller.services.cells
    rows: list[AdministratorRow] = []
    for services in [caller.services] if cells is None else await cells.list_services(None):
        rows += await services.store.administrators.list_administrators()
    return Administrators(tuple(sorted(rows, key=lambda row: row.email)))


@attrs.frozen
class SetAdministrator(OneAccount):
    domains: tuple[str, ...] = body(
        list_of(DOMAIN, DOMAINS_MAX),
        "The domains that the account administers.",
        (),
        role=ValueRole.CLAIMED_DOMAIN,
        audit=AuditRule.VALUE_ONLY,
    )
    everything: bool = body(
        BOOLEAN, "The account administers all domains and the server.", False, audit=AuditRule.NAME_ONLY
    )
    AMONG = (RequiredMembers(("domains", "everything"), at_least_one=True, at_most_one=True),)


@OPERATIONS.add("PUT", "/administrators/{email}", in_domain=False, also_recorded_as=("administrators set",))
async def set_administrator(caller: AdministrationCaller, command: SetAdministrator) -> AdministratorRow:
    """Let an account administer some domains or everything, in place of its former rights."""
    row = await caller.find_account_to_open(command.email)
    refuse_team(row)
    if row.status is AccountStatus.DELETED:
        raise Impossible(f"{row.address} is deleted")
    domains = None if command.everything else tuple(sorted(set(command.domains)))
    await caller.services.store.administrators.set_rights(row.id, domains)
    return AdministratorRow(row.address, domains)


@OPERATIONS.add("DELETE", "/administrators/{email}", in_domain=False, also_recorded_as=("administrators remove",))
async def remove_administrator(caller: AdministrationCaller, command: OneAccount) -> None:
    """End the rights of an administrator at once. The account stays."""
    row = await caller.find_account(command.email)
    if not await caller.services.store.administrators.remove(row.id):
        raise Impossible(f"{row.address} is not an administrator")
