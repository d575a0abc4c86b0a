"""Keeps some figures of the last day, sampled every half minute, for the dashboard."""

import math
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Final

import attrs
from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from sora import aio
from sora.aio import Reactor
from sora.core.processes.process_requests import HistoryLines
from sora.observe.meters import Snapshot

SAMPLE_INTERVAL: Final = 30.0
"""Seconds between two samples."""
SAMPLES_MAX: Final = 2_880
"""Number of samples kept: one day."""
POINTS_MAX: Final = 240
"""Maximum number of points in a line: a screen shows no more."""
SLOW_QUANTILE: Final = 0.95
"""The quantile that is reported as the duration of commands and statements."""


@attrs.frozen
class _FigureSample:
    """The figures at one moment."""

    time: float
    gauges: Mapping[str, float]
    counters: Mapping[str, float]
    """Totals since the start."""
    histograms: Mapping[str, Mapping[float, float]]
    """For each upper bound of a bucket, how many durations since the start were at most that long."""


def _sum_values(snapshot: Snapshot, name: str, *wanted: str) -> float:
    """Return the sum of a metric's values, or only of those with a label that has one of the wanted values."""
    return sum(
        value
        for series, value in snapshot.items()
        if series.name == name and (not wanted or any(label in wanted for _, label in series.labels))
    )


def _sum_buckets(snapshot: Snapshot, name: str) -> dict[float, float]:
    """Return the buckets of a histogram over all its labels, by upper bound."""
    buckets: dict[float, float] = defaultdict(float)
    for series, value in snapshot.items():
        if series.family == name and series.name.endswith("_bucket"):
            buckets[float(dict(series.labels)["le"])] += value
    return buckets


def take_sample(snapshot: Snapshot, now: float) -> _FigureSample:
    """Return the figures to keep from all metrics."""
    failed = ("refused", "throttled", "deferred")
    return _FigureSample(
        now,
        gauges={
            "connections": _sum_values(snapshot, "sora_connections"),
            "uploads": _sum_values(snapshot, "sora_staged_bodies"),
            "outgoing": _sum_values(snapshot, "sora_relay_queue", "pending", "processing"),
            "blocked": _sum_values(snapshot, "sora_auth_rate_limiter_blocked_ips"),
        },
        counters={
            "delivered": _sum_values(snapshot, "sora_deliveries_total", "stored", "duplicate", "taken"),
            "undelivered": _sum_values(snapshot, "sora_deliveries_total", *failed),
            "signed_in": _sum_values(snapshot, "sora_logins_total", "ok"),
            "refused": _sum_values(snapshot, "sora_logins_total", *failed),
        },
        histograms={
            "commands": _sum_buckets(snapshot, "sora_command_duration_seconds"),
            "statements": _sum_buckets(snapshot, "sora_db_query_duration_seconds"),
        },
    )


def _estimate_slow_time(before: Mapping[float, float], now: Mapping[float, float]) -> float | None:
    """Return the duration in milliseconds that most events stayed below; None without events."""
    counts = {bound: count - before.get(bound, 0.0) for bound, count in sorted(now.items())}
    target_count, low_count, low = SLOW_QUANTILE * counts.pop(math.inf, 0.0), 0.0, 0.0
    if target_count <= 0:
        return None
    for high, count in counts.items():
        if count >= target_count:
            return round(1_000 * (low + (high - low) * (target_count - low_count) / (count - low_count)), 2)
        low_count, low = count, high
    return 1_000 * low


class FigureHistory:
    """Samples figures regularly and returns them as lines for charts."""

    def __init__(self, read_metrics: Callable[[], Awaitable[Snapshot]], clock: Reactor) -> None:
        """`read_metrics` returns all metrics of the server."""
        self._read_metrics = read_metrics
        self._clock = clock
        self._samples: deque[_FigureSample] = deque(maxlen=SAMPLES_MAX)
        self._sampling: Deferred[None] | None = None

    def start(self) -> None:
        """Start sampling."""
        self._sampling = aio.start(self._take_samples())
        self._sampling.addErrback(_ignore_cancelled)

    def stop(self) -> None:
        """Stop sampling."""
        if self._sampling is not None:
            self._sampling.cancel()
            self._sampling = None

    async def _take_samples(self) -> None:
        while True:
            self._samples.append(take_sample(await self._read_metrics(), self._clock.seconds()))
            await aio.sleep(self._clock, SAMPLE_INTERVAL)

    def make_lines(self, seconds: float) -> HistoryLines:
        """Return the last `seconds` as lines of at most `POINTS_MAX` points, and the age of each point in seconds.

        Totals become rates per minute; durations become the quantile in milliseconds.
        """
        now = self._clock.seconds()
        samples = [sample for sample in self._samples if now - sample.time <= seconds]
        step = max(1, -(-len(samples) // POINTS_MAX))
        points = samples[::-1][::step][::-1]
        lines: dict[str, list[float | None]] = {}
        for before, sample in _pair_with_previous(points):
            for name, value in sample.gauges.items():
                lines.setdefault(name, []).append(value)
            minutes = 0.0 if before is None else (sample.time - before.time) / 60
            for name, value in sample.counters.items():
                grown = None if before is None else round(max(0.0, value - before.counters[name]) / minutes, 2)
                lines.setdefault(name, []).append(grown)
            for name, spread in sample.histograms.items():
                slow = None if before is None else _estimate_slow_time(before.histograms[name], spread)
                lines.setdefault(name, []).append(slow)
        return {"ages": [round(now - sample.time, 1) for sample in points], "lines": lines}


def _ignore_cancelled(failure: Failure) -> None:
    failure.trap(CancelledError)  # type: ignore[no-untyped-call]


def _pair_with_previous(samples: Sequence[_FigureSample]) -> Iterator[tuple[_FigureSample | None, _FigureSample]]:
    before = None
    for sample in samples:
        yield before, sample
        before = sample
