"""Tunes the memory of a process: fewer garbage collections, and free memory goes back to the system."""

import ctypes
import gc
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from twisted.application.service import Service
from twisted.internet.interfaces import IDelayedCall

from sora.aio import Reactor

YOUNG_OBJECTS_MAX: Final = 10_000
"""Number of new objects that starts a collection. Nearly all are gone by then. With Python's 700, a few commands start
one, which costs 5 % of a sign-in.
"""
TRIM_INTERVAL: Final = 20.0
"""Seconds between two returns of free memory, which take about a millisecond."""
LARGE_BODY_MIN: Final = 4_194_304
"""Octets from which the jobs process returns a block at once. Reusing smaller ones saves page faults."""
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8
_USUAL_THRESHOLD: Final = gc.get_threshold()


@contextmanager
def collect_young_garbage() -> Iterator[None]:
    """Collect only recent garbage while the program is imported.

    Full collections would take a tenth of the time. Without any, the garbage of imports would leave gaps of 6 MB
    between the objects that stay.
    """
    gc.set_threshold(YOUNG_OBJECTS_MAX, 1_000_000)
    try:
        yield
    finally:
        gc.set_threshold(*_USUAL_THRESHOLD)


def freeze_objects() -> None:
    """Exclude all present objects from collections; call it once, when everything is built.

    A full collection blocks the reactor: 25 ms for the modules of a child alone, 60 ms for a server with one process.
    `unfreeze_objects` undoes it.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS_MAX, *_USUAL_THRESHOLD[1:])


def unfreeze_objects() -> None:
    """Include all objects in collections again, before they are dropped."""
    gc.unfreeze()
    gc.set_threshold(*_USUAL_THRESHOLD)


def return_large_blocks(min_size: int = 131_072) -> None:
    """Let glibc return each large block at once, for a process that passes many bodies or a whole database on.

    By default it raises that threshold with each such block, and the heap of each thread then keeps them (mallopt(3)).
    """
    if (set_option := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        set_option(_M_ARENA_MAX, 1)
        set_option(_M_MMAP_THRESHOLD, min_size)
        set_option(_M_TRIM_THRESHOLD, min_size)


class MemoryTrimmer(Service):
    """Regularly returns free memory to the system: glibc keeps what large messages and searches have used."""

    def __init__(self, reactor: Reactor) -> None:
        self._reactor = reactor
        self._library = ctypes.CDLL(None)
        self._trim = getattr(self._library, "malloc_trim", None)
        """None: the C library has no such function."""
        self._call: IDelayedCall | None = None

    def startService(self) -> None:
        """Schedule the first return."""
        super().startService()  # type: ignore[no-untyped-call]
        if self._trim is not None:
            # All threads share one heap. The end of a thread's own heap is never returned: 4 MB after one text pack.
            self._library.mallopt(_M_ARENA_MAX, 1)
            self._call = self._reactor.callLater(TRIM_INTERVAL, self._return_memory)

    def stopService(self) -> None:
        """Return no more memory."""
        super().stopService()  # type: ignore[no-untyped-call]
        if self._call is not None:
            self._call.cancel()
            self._call = None

    def _return_memory(self) -> None:
        if self._trim is not None:
            self._trim(0)
        self._call = self._reactor.callLater(TRIM_INTERVAL, self._return_memory)
