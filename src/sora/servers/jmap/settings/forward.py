"""The forward of the user's account: Forward/read and Forward/change."""

from typing import Final

import attrs

from sora.core.errors import AddressInvalid, Impossible, LimitReached
from sora.core.limits import FORWARD_TARGETS_CEILING
from sora.mail.delivery.forwards import parse_target
from sora.protocols.jmap.arguments import argument, read_boolean, read_id, read_strings
from sora.protocols.jmap.errors import invalid_arguments
from sora.self_service.forwards import OwnForward, read_own_forward, store_own_forward
from sora.servers.jmap.calls.context import ACCOUNT, JmapContext, JmapMethod
from sora.servers.jmap.object_types import JsonObject


@attrs.frozen
class ReadForward:
    """The arguments of Forward/read."""

    account_id: str = argument(read_id)


@attrs.frozen
class ChangeForward(ReadForward):
    """The arguments of Forward/change."""

    targets: tuple[str, ...] = argument(read_strings)
    keep_copy: bool = argument(read_boolean)


def _show_forward(context: JmapContext, forward: OwnForward) -> JsonObject:
    values = {"targets": list(forward.targets), "keepCopy": forward.keep_copy, "permitted": forward.permitted}
    limit = {} if forward.only_to_domains is None else {"onlyToDomains": list(forward.only_to_domains)}
    return {"accountId": context.account_id, **values, **limit}


def _parse_targets(texts: tuple[str, ...]) -> list[str]:
    if len(texts) > FORWARD_TARGETS_CEILING:
        raise invalid_arguments(f"the forward has more than {FORWARD_TARGETS_CEILING} targets", ["targets"])
    targets = []
    for text in texts:
        try:
            targets.append(parse_target(text))
        except AddressInvalid as error:
            raise invalid_arguments(f"{text[:300]}: {error}", ["targets"]) from None
    return targets


async def read_forward(context: JmapContext, command: ReadForward) -> JsonObject:
    """Answer Forward/read."""
    return _show_forward(context, await read_own_forward(context.user))


async def change_forward(context: JmapContext, command: ChangeForward) -> JsonObject:
    """Answer Forward/change."""
    try:
        forward = await store_own_forward(context.user, _parse_targets(command.targets), keep_copy=command.keep_copy)
    except (Impossible, LimitReached) as error:
        raise invalid_arguments(str(error), ["targets"]) from None
    return _show_forward(context, forward)


METHODS: Final = (
    JmapMethod(name="Forward/read", capability=ACCOUNT, command=ReadForward, handler=read_forward),
    JmapMethod(name="Forward/change", capability=ACCOUNT, command=ChangeForward, handler=change_forward),
)
