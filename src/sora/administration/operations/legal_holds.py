"""Operations that put accounts on legal hold."""

from datetime import datetime

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import OneAccount
from sora.rest.operation import OperationList, body
from sora.rest.value_kinds import AuditRule, text

OPERATIONS = OperationList()


@attrs.frozen
class Hold:
    """The reason for a hold and its start; null: the account is not on hold."""

    since: datetime | None
    reason: str | None


@attrs.frozen
class SetHold(OneAccount):
    reason: str = body(text(1, 1_000), "The reason, which others see who look at the account.", audit=AuditRule.VALUE)


# Administrators of a single domain must not learn which accounts are on hold.
@OPERATIONS.add("GET", "/accounts/{email}/hold", in_domain=False)
async def get_hold(caller: AdministrationCaller, command: OneAccount) -> Hold:
    """Show whether an account is on legal hold."""
    row = await caller.find_account(command.email)
    return Hold(row.held_since, row.held_for)


@OPERATIONS.add("PUT", "/accounts/{email}/hold", in_domain=False, also_recorded_as=("accounts hold",))
async def set_hold(caller: AdministrationCaller, command: SetHold) -> Hold:
    """Put an account on legal hold: nothing of it is deleted for good."""
    row = await caller.find_account(command.email)
    await caller.services.store.recoveries.set_hold(row.id, command.reason)
    return await get_hold(caller, OneAccount(email=command.email))


@OPERATIONS.add("DELETE", "/accounts/{email}/hold", in_domain=False, also_recorded_as=("accounts unhold",))
async def end_hold(caller: AdministrationCaller, command: OneAccount) -> None:
    """End a legal hold. Data whose grace period has ended is removed at the next clean-up."""
    row = await caller.find_account(command.email)
    await caller.services.store.recoveries.set_hold(row.id, None)
