"""Operations on second factors: those of an account, and whether a domain requires one."""

from datetime import datetime

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.operations.quotas import ClaimedDomain, OneDomain
from sora.administration.parameters import OneAccount
from sora.rest.operation import OperationList, body
from sora.rest.value_kinds import BOOLEAN
from sora.storage.interfaces.second_factors import FactorKind

OPERATIONS = OperationList()


@attrs.frozen
class ListedFactor:
    """An authenticator app (`totp`) or a passkey."""

    kind: FactorKind
    name: str
    created_at: datetime
    last_used: datetime | None


@attrs.frozen
class AccountFactors:
    """The second factors of an account, its unused recovery codes, and whether its domain requires a factor."""

    factors: tuple[ListedFactor, ...]
    recovery_codes: int
    required: bool


@OPERATIONS.add("GET", "/accounts/{email}/second-factors")
async def list_second_factors(caller: AdministrationCaller, command: OneAccount) -> AccountFactors:
    """List the second factors."""
    account, store = await caller.find_account(command.email), caller.services.store.second_factors
    rows = await store.list_factors(account.id)
    factors = tuple(
        ListedFactor(row.kind, row.name, row.created_at, row.last_used)
        for row in rows
        if row.kind is not FactorKind.RECOVERY
    )
    is_required = await store.is_required(account.address.rpartition("@")[2])
    return AccountFactors(factors, len(rows) - len(factors), is_required)


@OPERATIONS.add("DELETE", "/accounts/{email}/second-factors", also_recorded_as=("second-factor reset",))
async def reset_second_factors(caller: AdministrationCaller, command: OneAccount) -> None:
    """Remove all second factors and recovery codes, and end all sign-ins. App passwords stay."""
    account = await caller.find_account_to_open(command.email)
    await caller.services.store.second_factors.reset_factors(account.id)


@attrs.frozen
class FactorRequirement:
    """Whether the accounts of a domain must have a second factor."""

    domain: str
    required: bool


@OPERATIONS.add("GET", "/domains/{domain}/second-factor")
async def get_factor_requirement(caller: AdministrationCaller, command: OneDomain) -> FactorRequirement:
    """Tell whether a domain requires a second factor."""
    return FactorRequirement(command.domain, await caller.services.store.second_factors.is_required(command.domain))


@attrs.frozen
class RequireFactor(ClaimedDomain):
    required: bool = body(BOOLEAN, "Whether each account of the domain must have a second factor.")


@OPERATIONS.add("PUT", "/domains/{domain}/second-factor", also_recorded_as=("second-factor require",))
async def set_factor_requirement(caller: AdministrationCaller, command: RequireFactor) -> FactorRequirement:
    """Require a second factor in a domain, or stop doing so. Main passwords then open only the pages."""
    cells = caller.services.cells
    others = [] if cells is None else await cells.list_services(command.domain)
    for services in (caller.services, *others):
        await services.store.second_factors.set_required(command.domain, is_required=command.required)
    return FactorRequirement(command.domain, command.required)
