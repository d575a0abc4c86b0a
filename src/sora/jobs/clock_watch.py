"""Watches the clock for jumps, and repairs what they leave behind. `storage/interfaces/clock.py` has the rule."""

from datetime import datetime
from typing import Final

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora.jobs.worker import BackgroundWorker
from sora.storage.interfaces.clock import DatabaseClock

_INTERVAL: Final = 20.0
REPAIR_INTERVAL: Final = 3_600.0
"""Seconds between two repairs without a known jump: a clock may have jumped and returned between two rounds."""

log = Logger()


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
        if not state.is_trusted and state.jumped_from != self._logged_jump:
            self._logged_jump = state.jumped_from
            self._repair_at = self._clock.seconds()
            log.warn("{what}", event="clock-jumped", what=state.describe_doubt())
        if self._clock.seconds() >= self._repair_at:
            await self._database_clock.repair_times()
            self._repair_at = self._clock.seconds() + REPAIR_INTERVAL
        return False
