"""Watches the clock for jumps, and repairs what they leave behind. `storage/interfaces/clock.py` has the rule."""

from datetime import datetime
from typing import Final

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora.core.system.kernel_clock import read_confirmed_time
from sora.jobs.worker import BackgroundWorker
from sora.storage.interfaces.clock import ClockState, DatabaseClock

_INTERVAL: Final = 20.0
_DIFFERENCE_MAX: Final = 300.0
"""Seconds by which the database may differ from a time server that confirms it."""
REPAIR_INTERVAL: Final = 3_600.0
"""Seconds between two repairs without a known jump: a clock may have jumped and returned between two rounds."""

log = Logger()


def _is_confirmed(state: ClockState) -> bool:
    """The database may be on another host than the clock that the time server corrects."""
    confirmed = read_confirmed_time()
    return confirmed is not None and abs(confirmed - state.now.timestamp()) <= _DIFFERENCE_MAX


class ClockWatcher(BackgroundWorker):
    """Observes the database's clock regularly."""

    def __init__(self, database_clock: DatabaseClock, *, clock: IReactorTime) -> None:
        super().__init__("clock", clock=clock, interval=_INTERVAL)
        self._database_clock = database_clock
        self._logged_jump: datetime | None = None
        self._repair_at = clock.seconds() + REPAIR_INTERVAL

    async def step(self) -> bool:
        """Observe the clock once."""
        state = await self._database_clock.observe()
        if not state.is_trusted and _is_confirmed(state):
            await self._database_clock.end_doubt()
        elif not state.is_trusted and state.jumped_from != self._logged_jump:
            self._logged_jump = state.jumped_from
            self._repair_at = self._clock.seconds()
            log.warn("{what}", event="clock-jumped", what=state.describe_doubt())
        if self._clock.seconds() >= self._repair_at:
            await self._database_clock.repair_times()
            self._repair_at = self._clock.seconds() + REPAIR_INTERVAL
        return False
