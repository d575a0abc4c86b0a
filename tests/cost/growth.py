"""Measures how the cost of a call grows with its input: CPU time for the search, counted work for tests."""

import functools
import gc
import sys
import time
from collections.abc import Callable
from typing import Any, Final

import attrs

from tests.cost.choices import RecordedChoices
from tests.cost.confinement import AccessForbidden, CallTimeout, confine
from tests.cost.hostile_text import HostileText
from tests.cost.work import IS_BENCHMARK, CopyCounter

SIZE: Final = 1_500
"""Characters of the smallest text."""
FACTOR: Final = 4
"""The ratio between the sizes of two texts."""
_GROWTH_MAX: Final = 8.0
"""The permitted ratio between the costs of two texts: 4 is linear, 16 is quadratic."""
_SUSPICIOUS_GROWTH: Final = 6.0
"""The ratio from which on a case is measured again."""
_NEGLIGIBLE_SECONDS: Final = 0.0003
"""The cost of the second size below which a case is not measured again: quadratic work needs more."""
_SECONDS_MAX: Final = 1.0
"""The CPU time of one call."""
_EXPENSIVE_SECONDS: Final = 0.05
"""The cost from which on one measurement is enough, because other programs disturb it little."""
_REPETITIONS: Final = 4
_COUNTED_SIZE: Final = 600
"""Characters of the smaller text if the work is counted."""
_NEGLIGIBLE_OCTETS: Final = 100_000
"""Room for buffers that grow in steps."""


@attrs.frozen
class PreparedCall:
    """A call with its arguments."""

    run: Callable[[], Any]
    descriptions: tuple[str, ...]
    """The texts in its arguments, for people."""
    is_incremental: bool = False
    """Whether the input comes in pieces, so that a worker can serve others in between."""


PrepareCall = Callable[[RecordedChoices, int], PreparedCall]
"""Makes a call with texts of a size."""


@attrs.frozen
class Growth:
    """The cost of a case at several sizes."""

    sizes: tuple[int, ...]
    seconds: tuple[float, ...]

    def __str__(self) -> str:
        costs = zip(self.sizes, self.seconds, strict=True)
        return ", ".join(f"{size:,}: {seconds * 1000:.1f} ms" for size, seconds in costs)


def measure_seconds(prepare: PrepareCall, numbers: list[float], size: int, seconds_max: float = _SECONDS_MAX) -> float:
    """Return the CPU time of one call without the preparation; infinity if it takes longer than `seconds_max`."""
    with confine(seconds_max * 2):
        try:
            call = prepare(RecordedChoices(numbers), size)
        except CallTimeout:
            # The functions that make the arguments are measured separately.
            return 0.0
        except Exception:  # noqa: BLE001
            return 0.0
    clear_caches()
    gc.disable()
    start = time.thread_time()
    try:
        with confine(seconds_max):
            call.run()
    except CallTimeout:
        return float("inf")
    except AccessForbidden:
        return 0.0
    except Exception:  # noqa: BLE001
        # The function may refuse its input. The cost until then counts.
        return time.thread_time() - start
    finally:
        gc.enable()
    return time.thread_time() - start


def find_growth(prepare: PrepareCall, numbers: list[float], seconds: float | None = None) -> Growth | None:
    """Return the costs of a case if they grow faster than the input, at each step and in each repetition.

    A limit in the function may end the growth. So cheap cases are also measured at a larger size. `seconds` is as in
    `seems_superlinear`.
    """
    if not seems_superlinear(prepare, numbers, seconds):
        return None
    sizes: tuple[int, ...] = (SIZE, SIZE * FACTOR, SIZE * FACTOR**2)
    costs = [float("inf")] * len(sizes)
    for _ in range(_REPETITIONS):
        for index, size in enumerate(sizes):
            if costs[index] == float("inf") or costs[index] < _EXPENSIVE_SECONDS:
                costs[index] = min(costs[index], measure_seconds(prepare, numbers, size))
            if costs[index] == float("inf"):
                # A call that does not end is a finding without further measurements.
                return Growth(sizes[: index + 1], tuple(costs[: index + 1]))
        if costs[1] < _SUSPICIOUS_GROWTH * costs[0] or costs[2] < _GROWTH_MAX * costs[1]:
            return None
    if costs[-1] < _EXPENSIVE_SECONDS or prepare(RecordedChoices(numbers), 1).is_incremental:
        sizes += (sizes[-1] * FACTOR,)
        costs.append(min(measure_seconds(prepare, numbers, sizes[-1]) for _ in range(_REPETITIONS)))
        if costs[-1] < _SUSPICIOUS_GROWTH * costs[-2]:
            return None
    return Growth(sizes, tuple(costs))


def count_growth(function: Callable[[str], Any], text: HostileText, **options: str) -> str | None:
    """Describe a function's lines or copied octets if they grow faster than a text. `options` are the counter's."""
    small, large = CopyCounter(**options), CopyCounter(**options)
    # The first call may import modules and compile expressions.
    function(text.of_size(_COUNTED_SIZE // 2))
    for counter, size in ((small, _COUNTED_SIZE), (large, _COUNTED_SIZE * FACTOR)):
        argument = text.of_size(size)
        clear_caches()
        with counter:
            function(argument)
    if large.lines > _GROWTH_MAX * small.lines:
        return f"{small.lines:,} lines grow to {large.lines:,}"
    # Each search of an expression allocates a kilobyte, which would hide the copies behind a larger ratio.
    if large.octets > (FACTOR + 1) * small.octets + _NEGLIGIBLE_OCTETS:
        return f"{small.octets:,} copied octets grow to {large.octets:,}"
    return None


def measure_growth(function: Callable[[str], Any], text: HostileText) -> Growth | str | None:
    """Return the costs of a function if they grow faster than a text, otherwise None.

    This is for unit tests: it counts the work, and measures CPU time only in a benchmark (`work.py`).
    """
    if not IS_BENCHMARK:
        return count_growth(function, text)

    def prepare(_: RecordedChoices, size: int) -> PreparedCall:
        argument = text.of_size(size)
        return PreparedCall(lambda: function(argument), ())

    return find_growth(prepare, [])


def seems_superlinear(prepare: PrepareCall, numbers: list[float], seconds: float | None = None) -> bool:
    """Return whether the costs at two sizes suggest that they grow faster than the input.

    `seconds` is the cost at the second size, if it was measured already.
    """
    if seconds is None:
        seconds = measure_seconds(prepare, numbers, SIZE * FACTOR)
    return seconds > _NEGLIGIBLE_SECONDS and seconds > _SUSPICIOUS_GROWTH * measure_seconds(prepare, numbers, SIZE)


@functools.cache
def _find_caches() -> tuple[Any, ...]:
    """Return all functions of sora with a `functools.cache`."""
    caches = {
        id(value): value
        for name, module in list(sys.modules.items())
        if name.startswith("sora.")
        for value in vars(module).values()
        if hasattr(value, "cache_clear")
    }
    return tuple(caches.values())


def clear_caches() -> None:
    """Empty the caches of sora's functions, so that each measurement has the full cost."""
    for cache in _find_caches():
        cache.cache_clear()
