"""Runs calls that expect a state one after the other, in all processes, so that only one of them finds that state."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from sora import aio
from sora.protocols.jmap.errors import MethodError
from sora.servers.jmap.calls.context import JmapContext, is_read_only
from sora.storage.held_lease import hold_lease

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
    services, name = context.services, f"jmap {type_name} {context.account}"
    for pause in _PAUSES:
        async with hold_lease(
            services.leases, name, holder="jmap", seconds=_LEASE_SECONDS, clock=services.clock
        ) as lease:
            if lease is not None:
                context.forget_view()
                if type_name in ("Email", "Mailbox"):
                    await context.reload_view()
                yield
                return
        await aio.sleep(services.clock, pause)
    raise MethodError("serverUnavailable", "another call with ifInState is still running: try again")
