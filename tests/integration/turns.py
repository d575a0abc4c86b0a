"""Measures the work in reactor turns, which other connections wait for."""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from twisted.internet import reactor

from tests.cost.cpu_time import read_cpu_time
from tests.cost.work import IS_BENCHMARK, LineCounter


class TurnMeter:
    """Wraps the reactor's poller from `start` to `stop`."""

    def __init__(self) -> None:
        self.inner: Any = None
        self.longest = 0.0
        """Lines of sora in the longest turn since `take`; in a benchmark, seconds of CPU time."""
        self._since: float | None = None
        self._read_work: Callable[[], float] = read_cpu_time
        self._counting = ExitStack()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    def start(self) -> None:
        """Begin to measure."""
        if not IS_BENCHMARK:
            counter = self._counting.enter_context(LineCounter())
            self._read_work = lambda: counter.lines
        self.inner = reactor._poller  # type: ignore[attr-defined]
        reactor._poller = self  # type: ignore[attr-defined]

    def stop(self) -> None:
        """Restore the original poller."""
        self._counting.close()
        reactor._poller = self.inner  # type: ignore[attr-defined]

    def poll(self, *arguments: Any) -> Any:
        """Poll, and measure what has been done since the last one."""
        if self._since is not None:
            self.longest = max(self.longest, self._read_work() - self._since)
        result = self.inner.poll(*arguments)
        self._since = self._read_work()
        return result

    def take(self) -> float:
        """Return the longest turn so far and begin anew."""
        longest, self.longest = self.longest, 0.0
        return longest
