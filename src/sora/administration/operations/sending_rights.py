"""Operations on the right to send as another account."""

from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import ADDRESS_PATTERN, OneAccount, make_address_parser
from sora.administration.teams import (
    change_senders,
    check_new_senders,
    find_owner,
)
from sora.core.limits import ACL_ENTRIES_MAX
from sora.rest.operation import OperationList, path
from sora.rest.value_kinds import AuditRule, list_of, text, without_length
from sora.storage.interfaces.grants import ANYONE, parse_identifier

OPERATIONS = OperationList()


def parse_sender(value: str) -> str:
    """Return the canonical form of an account's address or of `$group@domain`. Raises `ValueError`."""
    identifier = make_address_parser(parse_identifier)(value)
    if identifier == ANYONE:
        raise ValueError("must be an account or a group, not `anyone`")
    return identifier


SENDER: Final = without_length(
    text(
        3,
        600,
        check=parse_sender,
        pattern=ADDRESS_PATTERN.replace("^", "^\\$?", 1),
        examples=["bob@example.org", "$sales@example.org"],
        audit=AuditRule.VALUE,
    )
)
SENDERS: Final = list_of(SENDER, ACL_ENTRIES_MAX)


@attrs.frozen
class PermittedSender:
    """An account or a group that may send as another account."""

    identifier: str
    is_member: bool
    """Whether it has the right as a member of a team."""


@attrs.frozen
class PermittedSenders:
    """Those who may send as an account."""

    email: str
    senders: tuple[PermittedSender, ...]
    people: tuple[str, ...]
    """The active accounts that have the right, themselves or through a group."""


@OPERATIONS.add("GET", "/accounts/{email}/senders")
async def list_senders(caller: AdministrationCaller, command: OneAccount) -> PermittedSenders:
    """List the people and groups that may send as an account."""
    row, store = await caller.find_account(command.email), caller.services.store
    rights = await store.sending_rights.list_rights(row.id)
    senders = tuple(PermittedSender(right.identifier, right.is_member) for right in rights)
    return PermittedSenders(row.address, senders, tuple(await store.sending_rights.list_active_senders(row.id)))


@attrs.frozen
class OneSender(OneAccount):
    identifier: str = path(SENDER, "An account or a group of the same organisation.")


@OPERATIONS.add(
    "PUT", "/accounts/{email}/senders/{identifier}", also_recorded_as=("send-as grant", "update profile: added_senders")
)
async def grant_sending(caller: AdministrationCaller, command: OneSender) -> PermittedSenders:
    """Let a person or a group send from all addresses of an account. They get none of its mail."""
    row = await find_owner(caller, command.email)
    await check_new_senders(caller, [command.identifier])
    await change_senders(caller.services.store.sending_rights, row, [command.identifier], (), as_members=False)
    return await list_senders(caller, command)


@OPERATIONS.add(
    "DELETE",
    "/accounts/{email}/senders/{identifier}",
    also_recorded_as=("send-as revoke", "update profile: removed_senders"),
)
async def revoke_sending(caller: AdministrationCaller, command: OneSender) -> PermittedSenders:
    """End the right to send as an account. Scheduled mail in its name is not sent either."""
    row = await caller.find_account(command.email)
    await change_senders(caller.services.store.sending_rights, row, (), [command.identifier], as_members=False)
    return await list_senders(caller, command)
