"""The budget of one JMAP request: what all its method calls together may read, compute, store and answer.

Each cost is counted before it arises. Long work pauses, so that other connections continue.
"""

from collections.abc import AsyncIterator, Callable, Iterable
from typing import Final

import attrs
from twisted.internet.defer import DeferredLock, DeferredSemaphore
from twisted.internet.interfaces import IReactorTime

from sora import aio
from sora.core.errors import LimitReached
from sora.core.limits import TURN_TIME_MAX
from sora.core.toolkit.sliced_work import iterate_slices
from sora.protocols.jmap.limits import JmapLimits
from sora.storage.transfers.budget import get_claim

SMALL_ANSWER_MAX: Final = 1_000_000
"""Octets of an answer that always has room in memory."""
SMALL_READING_MAX: Final = 8_000_000
"""Octets that a request reads without waiting for other requests."""
LARGE_READERS_MAX: Final = 2
"""Requests of an account that read more than that at the same time."""


class BudgetUsedUp(LimitReached):
    """A request has used up one of its limits. The same call or object may work in a request of its own."""


class Allowance:
    """The remainder of one limit of a request."""

    def __init__(self, limit: int, what: str, setting: str) -> None:
        """`what` is the refusal's verb and unit, with `{}` for the limit; `setting` is the limit's name."""
        self.left = self._limit = limit
        self._what = what
        self._setting = setting

    def spend(self, amount: int) -> None:
        """Count a cost. Raises `BudgetUsedUp`, and counts nothing then."""
        if amount > max(0, self.left):
            allowance_text = self._what.format(self._limit)
            raise BudgetUsedUp(
                f"the request is too costly: it may {allowance_text} at most ({self._setting}); ask for less at a time"
            )
        self.left -= amount


class AnswerAllowance(Allowance):
    """The room left for the answer. A large answer also needs room in the memory that all requests share."""

    def __init__(self, limit: int, hold_memory: Callable[[int, int], None]) -> None:
        """`hold_memory` takes the octets that were held, and those to hold now. It raises `Busy`."""
        super().__init__(limit, "be answered with {} bytes", "max_size_response")
        self._hold_memory = hold_memory
        self._held = 0

    def spend(self, amount: int) -> None:
        """Count octets. Raises `BudgetUsedUp` and `Busy`."""
        super().spend(amount)
        used = self._limit - self.left
        if used > max(self._held, SMALL_ANSWER_MAX):
            self._hold_memory(self._held, used)
            self._held = used

    def reset(self, used: int) -> None:
        """Count `used` octets instead of all that was counted, and release the memory beyond them."""
        self.left = self._limit - used
        if used < self._held:
            self._hold_memory(self._held, used)
            self._held = used


@attrs.frozen
class AccountTurns:
    """The queues that the running requests of one account share."""

    working: DeferredLock = attrs.Factory(DeferredLock)
    """Only one paused request continues in each turn of the reactor."""
    reading: DeferredSemaphore = attrs.Factory(lambda: DeferredSemaphore(LARGE_READERS_MAX))
    """Only a few requests have large messages or blobs in memory."""


class RequestBudget:
    """The limits of one request, and its pauses."""

    def __init__(
        self, limits: JmapLimits, clock: IReactorTime, turns: AccountTurns, hold_memory: Callable[[int, int], None]
    ) -> None:
        """`hold_memory` is as for `AnswerAllowance`. The budget must be closed when the request ends."""
        self._reading = Allowance(limits.max_size_read, "read {} bytes of messages and blobs", "max_size_read")
        self.storing = Allowance(limits.max_size_stored, "store {} bytes", "max_size_stored")
        self.answer = AnswerAllowance(limits.max_size_response, hold_memory)
        self._work = Allowance(limits.max_steps_in_request, "take {} steps", "max_steps_in_request")
        self._clock = clock
        self._turns = turns
        self._read_octets = 0
        self._is_large_reader = False
        self._resumed_at = clock.seconds()

    async def pause(self) -> None:
        """Let other connections continue if this request has not done so for some milliseconds."""
        if self._clock.seconds() - self._resumed_at > TURN_TIME_MAX:
            async with self._turns.working:
                await aio.sleep(self._clock, 0)
            self._resumed_at = self._clock.seconds()

    async def spend_reading(self, octets: int) -> None:
        """Count octets that are read next; for many, wait until there is room. Raises `BudgetUsedUp`."""
        self._reading.spend(octets)
        self._read_octets += octets
        if self._read_octets > SMALL_READING_MAX and not self._is_large_reader:
            if not self._turns.reading.tokens and (claim := get_claim()) is not None:
                # The other readers may be waiting for this memory.
                claim.release()
            await self._turns.reading.acquire()
            self._is_large_reader = True
        await self.pause()

    def close(self) -> None:
        """Let the account's next large reader continue."""
        if self._is_large_reader:
            self._is_large_reader = False
            self._turns.reading.release()

    async def spend_work(self, steps: int) -> None:
        """Count work that follows, and pause. A step is about one look at one message. Raises `BudgetUsedUp`."""
        self._work.spend(steps)
        await self.pause()

    async def iterate[T](self, items: Iterable[T], steps: int = 0) -> AsyncIterator[T]:
        """Yield items with pauses, and count `steps` for each. Without steps it never raises `BudgetUsedUp`."""
        for item in items:
            await self.spend_work(steps)
            yield item

    def iterate_batches[T](self, items: Iterable[T], size: int | None = None) -> AsyncIterator[list[T]]:
        """Yield items in lists, with pauses: for work on all messages, which takes less time than `iterate`."""
        return iterate_slices(items, self.pause, size)
