"""The rule for a wrong clock: a clock that jumps is not trusted for a day of running time.

The clock is the database's. It has jumped if it differs from the last recorded time by `JUMP_MIN` more than the
monotonic clock explains. A server that starts does not know how long it was off, and allows `DOWNTIME_MAX`.

While the clock is not trusted, sora serves on, but deletes and gives up nothing because of its age, and holds back the
scheduled mail whose time the jump has skipped. Sign-ins and keys still expire, which is the safe side for them.
"""

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, Protocol

import attrs

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred

JUMP_MIN: Final = 5_400.0
"""Seconds. A confusion of summer and winter time stays below it."""
DOWNTIME_MAX: Final = 2 * 86_400.0
DOUBT_TIME: Final = 86_400.0


@attrs.frozen
class ClockState:
    """The database's time, and the latest jump of its clock."""

    now: datetime
    doubt_left: float
    """Seconds of running time until the clock is trusted again."""
    jumped_from: datetime | None
    jumped_to: datetime | None

    @property
    def is_trusted(self) -> bool:
        """Whether things may expire."""
        return self.doubt_left <= 0

    def describe_doubt(self, host_time: datetime | None = None) -> str:
        """Return why the clock is not trusted, or that of a host which differs from it; empty if both are."""
        if host_time is not None and abs((host_time - self.now).total_seconds()) > JUMP_MIN:
            return "the clocks of this host and of the database differ by hours, so this node lets nothing expire"
        if self.is_trusted or self.jumped_from is None or self.jumped_to is None:
            return ""
        return (
            f"the clock has jumped from {self.jumped_from.astimezone(UTC):%Y-%m-%d %H:%M} to "
            f"{self.jumped_to.astimezone(UTC):%Y-%m-%d %H:%M} UTC, or the server was off that long; "
            f"nothing expires for another {self.doubt_left / 3_600:.1f} hours"
        )


class DatabaseClock(Protocol):
    """Notices jumps of the database's clock."""

    def read_state(self) -> "Deferred[ClockState]":
        """Return the state as a server that starts now would find it, and record nothing."""

    def observe(self) -> "Deferred[ClockState]":
        """Compare the clock with this process's monotonic one, and record the result. Ask before each expiry."""

    def repair_times(self) -> "Deferred[None]":
        """Make retries due that a wrong clock has put off, and date anew what was deleted while it was behind."""
