"""A clock for the processor time of a test's own work."""

import gc
import time
from typing import Any

_collections = {"began": 0.0, "total": 0.0}


def _count_collection(phase: str, _: dict[str, Any]) -> None:
    if phase == "start":
        _collections["began"] = time.thread_time()
    else:
        _collections["total"] += time.thread_time() - _collections["began"]


def read_cpu_time() -> float:
    """Return this thread's processor seconds without garbage collections, whose length depends on earlier tests."""
    if _count_collection not in gc.callbacks:
        gc.callbacks.append(_count_collection)
    return time.thread_time() - _collections["total"]
