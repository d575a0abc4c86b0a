"""Limits on work that are the same on every machine: they count the lines of sora that run.

Lines do not show the work inside of regular expressions and codecs. So each limit also has a CPU time, which applies
instead when `python -m tests.cost` runs the tests as benchmarks.
"""

import contextlib
import os
import sys
import tracemalloc
from collections.abc import Iterator
from types import FrameType
from typing import Any, Final, Self

import sora
from tests.cost.cpu_time import read_cpu_time

BENCHMARK_VARIABLE: Final = "SORA_TEST_BENCHMARK"
IS_BENCHMARK: Final = os.environ.get(BENCHMARK_VARIABLE) == "yes"
_SOURCE: Final = sora.__path__[0] + os.sep
_COPY_MIN: Final = 500
"""Octets from which on an allocation counts. Smaller ones cost no more than their line."""


class LineCounter:
    """Counts the lines that this thread runs within a `with` block, in the files whose paths begin with `source`."""

    def __init__(self, source: str = _SOURCE) -> None:
        self.lines = 0
        self._source = source

    def __enter__(self) -> Self:
        self._outer_trace = sys.gettrace()
        sys.settrace(self._enter_frame)
        return self

    def __exit__(self, *_: object) -> None:
        sys.settrace(self._outer_trace)

    def _enter_frame(self, frame: FrameType, event: str, argument: object) -> Any:
        return self._count_event if frame.f_code.co_filename.startswith(self._source) else None

    def _count_event(self, frame: FrameType, event: str, argument: object) -> Any:
        if event == "line":
            self.lines += 1
        return frame.f_trace


class CopyCounter(LineCounter):
    """Also counts the octets that the lines allocate, which shows a loop that copies the rest of its input."""

    octets = 0
    _held = 0

    def __enter__(self) -> Self:
        tracemalloc.start()
        return super().__enter__()

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        tracemalloc.stop()

    def _count_event(self, frame: FrameType, event: str, argument: object) -> Any:
        held, peak = tracemalloc.get_traced_memory()
        if peak - self._held >= _COPY_MIN:
            self.octets += peak - self._held
        self._held = held
        tracemalloc.reset_peak()
        return super()._count_event(frame, event, argument)


@contextlib.contextmanager
def limit_work(case: object = "the work", *, lines: int, seconds: float) -> Iterator[None]:
    """Fail if the block runs more lines of sora; in a benchmark, if it takes more seconds of CPU time."""
    if IS_BENCHMARK:
        began = read_cpu_time()
        yield
        taken = read_cpu_time() - began
        assert taken < seconds, f"{case!r} took {taken:.2f} s of CPU time, and the limit is {seconds} s"
    else:
        with LineCounter() as counter:
            yield
        assert counter.lines <= lines, f"{case!r} ran {counter.lines:,} lines, and the limit is {lines:,}"
