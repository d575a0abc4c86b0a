"""Holds a lease while some work runs: acquires it, extends it in the background, and releases it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from twisted.internet.defer import CancelledError, DeferredLock
from twisted.internet.interfaces import IReactorTime

from sora import aio
from sora.core.errors import SoraError
from sora.storage.interfaces.leases import LeaseLost, LeaseStore

_EXTENSIONS_IN_TERM: Final = 3
"""So one extension may fail, and the next still comes in time."""
_RECENT_SHARE: Final = 0.1
"""The part of its term for which `confirm_if_old` trusts a lease."""
RELEASE_TIMEOUT: Final = 2.0
"""Seconds that cancelled work waits for the release, so that a silent database does not hold up a stop."""


class HeldLease:
    """A lease of this process. Work calls `confirm` before a step that no two holders may take."""

    def __init__(
        self,
        leases: LeaseStore,
        name: str,
        holder: str,
        seconds: float,
        clock: IReactorTime,
        *,
        turn: int,
        resumes: bool,
    ) -> None:
        self.turn = turn
        """The number that the storage asks for in writes under this lease."""
        self._leases = leases
        self._name = name
        self._holder = holder
        self._seconds = seconds
        self._clock = clock
        self._resumes = resumes
        self._confirmed_at = clock.seconds()
        self._lock = DeferredLock()

    async def confirm(self) -> None:
        """Extend the lease now. Raises `LeaseLost`, and the errors of the database."""
        async with self._lock:
            began = self._clock.seconds()
            try:
                await self._leases.extend(self._name, self.turn, seconds=self._seconds)
            except LeaseLost:
                if not (self._resumes and await self._acquire_next_turn()):
                    raise
            self._confirmed_at = began

    async def confirm_if_old(self) -> None:
        """Do as `confirm`, unless that has just happened. This is for work with many short steps."""
        if self._clock.seconds() - self._confirmed_at > self._seconds * _RECENT_SHARE:
            await self.confirm()

    async def _acquire_next_turn(self) -> bool:
        """Acquire the lease again after it has expired; return False if another process has had it meanwhile."""
        turn = await self._leases.acquire(self._name, self._holder, seconds=self._seconds)
        if turn == self.turn + 1:
            self.turn += 1
            return True
        if turn is not None:
            await self._leases.release(self._name, turn)
        return False


@asynccontextmanager
async def hold_lease(
    leases: LeaseStore, name: str, *, holder: str = "", seconds: float, clock: IReactorTime, resumes: bool = False
) -> AsyncIterator[HeldLease | None]:
    """Hold a lease while the context lasts; yield None if another process has it.

    `seconds`: for how long a holder that has died keeps the others waiting. `resumes`: a lease that has expired, after
    a pause or a jump of the clock, still counts as held if no other process has had it.
    """
    turn = await leases.acquire(name, holder, seconds=seconds)
    if turn is None:
        yield None
        return
    lease = HeldLease(leases, name, holder, seconds, clock, turn=turn, resumes=resumes)
    extending = aio.start(_keep_extending(lease, seconds / _EXTENSIONS_IN_TERM, clock))
    is_cancelled = False
    try:
        yield lease
    except CancelledError:
        is_cancelled = True
        raise
    finally:
        extending.cancel()
        # The lease also ends by itself.
        with suppress(SoraError, TimeoutError):
            release = leases.release(name, lease.turn)
            await (aio.timeout(release, RELEASE_TIMEOUT, clock, TimeoutError) if is_cancelled else release)


async def _keep_extending(lease: HeldLease, interval: float, clock: IReactorTime) -> None:
    """Extend a lease until cancelled. The work notices a loss with its next `confirm`."""
    with suppress(CancelledError):
        while True:
            await aio.sleep(clock, interval)
            with suppress(SoraError):
                await lease.confirm()
