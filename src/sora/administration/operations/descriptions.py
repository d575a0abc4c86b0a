"""Operations that renew the descriptions of bodies that an earlier version of the parser has made."""

from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import ADDRESS
from sora.core.errors import BodyUnavailable
from sora.core.ids import AccountId, BodyId
from sora.rest.operation import OperationList, body, query
from sora.rest.value_kinds import integer

OPERATIONS = OperationList()

BODIES_PER_CALL: Final = 64
"""Bodies that one call describes."""
LEASE: Final = 120.0
"""Seconds for which the server's background job leaves this work to the caller."""
HOLDER: Final = "sora-admin"


@attrs.frozen
class OutdatedDescriptionCount:
    """The number of bodies with a description of an earlier version."""

    bodies: int


@attrs.frozen
class CountOutdated:
    account: str | None = query(ADDRESS, "Only messages of this account.", None)


@OPERATIONS.add("GET", "/describe", in_domain=False)
async def count_outdated(caller: AdministrationCaller, command: CountOutdated) -> OutdatedDescriptionCount:
    """Count descriptions of messages that were made by an earlier version."""
    from sora.mime.description import VERSION

    account = await _find_account_id(caller, command.account)
    return OutdatedDescriptionCount(await caller.services.store.descriptions.count_outdated(VERSION, account=account))


@attrs.frozen
class Unread:
    """A body that could not be read. It keeps its description."""

    id: int
    object_key: str
    reason: str


@attrs.frozen
class DescribedPart:
    """The result for one part."""

    described: int
    unread: tuple[Unread, ...]
    next_after: int | None


@attrs.frozen
class DescribePart:
    after: int = body(integer(), "The next_after of the previous part.", 0)
    account: str | None = body(ADDRESS, "Only messages of this account.", None)


@OPERATIONS.add("POST", "/describe", in_domain=False, also_recorded_as=("describe",))
async def describe_bodies(caller: AdministrationCaller, command: DescribePart) -> DescribedPart:
    """Renew some descriptions made by an earlier version. Use `next_after` for the next part, until it is null."""
    from sora.mail.texts.description_renewal import DescriptionRenewer
    from sora.mime.description import VERSION

    services = caller.services
    descriptions = services.store.descriptions
    account = await _find_account_id(caller, command.account)
    outdated = await descriptions.list_outdated(
        VERSION, after=BodyId(command.after), limit=BODIES_PER_CALL, account=account
    )
    if not outdated.bodies:
        return DescribedPart(0, (), outdated.upto)
    if account is None:
        # The background job of the server does not describe the same bodies meanwhile.
        await descriptions.take_turn(VERSION, HOLDER, lease=LEASE, done=BodyId(0), urgent=True)
    renewed = await DescriptionRenewer(descriptions, services.storage.bodies, background=services.run_parsing).renew(
        outdated.bodies
    )
    if renewed.is_storage_unavailable:
        raise BodyUnavailable(f"stored mail cannot be read: {renewed.failed[0][1]}")
    failed = tuple(Unread(ref.id, ref.object_key, str(error)) for ref, error in renewed.failed)
    return DescribedPart(renewed.done, failed, outdated.upto)


async def _find_account_id(caller: AdministrationCaller, address: str | None) -> AccountId | None:
    return None if address is None else (await caller.find_account(address)).id
