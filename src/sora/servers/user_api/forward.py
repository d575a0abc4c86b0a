"""Operations on the forward of the user's account."""

import attrs

from sora.rest.operation import NoParameters, OperationList, body
from sora.rest.value_kinds import BOOLEAN
from sora.self_service.caller import SignedInCaller
from sora.self_service.forward_targets import FORWARD_TARGETS
from sora.self_service.forwards import OwnForward, read_own_forward, store_own_forward

OPERATIONS = OperationList()


@OPERATIONS.add("GET", "/forward")
async def get_own_forward(user: SignedInCaller, command: NoParameters) -> OwnForward:
    """Show where mail is forwarded."""
    return await read_own_forward(user)


@attrs.frozen
class PutOwnForward:
    targets: tuple[str, ...] = body(FORWARD_TARGETS, "The addresses; none: mail is not forwarded.")
    keep_copy: bool = body(BOOLEAN, "Whether the account also keeps forwarded messages.", True)


@OPERATIONS.add("PUT", "/forward")
async def put_own_forward(user: SignedInCaller, command: PutOwnForward) -> OwnForward:
    """Set where mail is forwarded.

    Filters run first. Spam is not forwarded to other servers, and stays in the account.
    """
    return await store_own_forward(user, command.targets, keep_copy=command.keep_copy)
