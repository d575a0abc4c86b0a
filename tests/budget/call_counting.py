"""Counts the function calls of a piece of work."""

import sys
from collections.abc import Callable
from typing import Any, Final

from tests.support.blocking_store import BlockingPool

TOLERANCE: Final = 1.15


def count_calls(work: Callable[[], object]) -> int:
    """Return how many functions are called by `work`. The database connections of a `BlockingStore` do not count."""
    calls, waiting_frame = 0, None

    def count(frame: Any, event: str, argument: Any) -> None:
        nonlocal calls, waiting_frame
        if waiting_frame is not None:
            if frame is waiting_frame and event == "return":
                waiting_frame = None
        elif event in ("call", "c_call"):
            calls += 1
            if frame.f_code is BlockingPool.query.__code__:
                waiting_frame = frame

    before = sys.getprofile()
    sys.setprofile(count)
    try:
        work()
    finally:
        sys.setprofile(before)
    return calls
