"""Runs calls that expect a state one after the other, in all processes, so that only one of them finds that state."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from sora import aio
from sora.core.errors import Temporary
from sora.protocols.jmap.errors import MethodError
from sora.servers.jmap.context import JmapContext, is_read_only

_LEASE_SECONDS: Final = 30
"""For how long a process that has died keeps the others waiting."""
_PAUSES: Final = (0.01, 0.02, 0.05, 0.1, 0.2, *(0.5,) * 10)
"""Seconds between the attempts to get the lease."""


@asynccontextmanager
async def guard_state(context: JmapContext, type_name: str, if_in_state: str | None) -> AsyncIterator[None]:
    """Give a call with `ifInState` the latest state, and keep other such calls waiting. Raises `MethodError`."""
    if if_in_state is None or (context.shared is not None and is_read_only(context.shared)):
        yield
        return
    leases, name = context.services.leases, f"jmap {type_name} {context.account}"
    for pause in _PAUSES:
        if (turn := await leases.acquire(name, "jmap", seconds=_LEASE_SECONDS)) is not None:
            break
        await aio.sleep(context.services.clock, pause)
    else:
        raise MethodError("serverUnavailable", "another call with ifInState is still running")
    try:
        context.forget_view()
        if type_name in ("Email", "Mailbox"):
            await context.reload_view()
        yield
    finally:
        # The lease also ends by itself.
        with suppress(Temporary):
            await leases.release(name, turn)
