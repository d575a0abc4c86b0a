"""Closes what a start has opened, in reverse order."""

from collections.abc import Awaitable, Callable
from typing import Any

from twisted.logger import Logger

log = Logger()

Closers = list[Callable[[], Awaitable[Any]]]
"""Functions that close what was opened, in the order of opening."""


async def close_all(closers: Closers) -> None:
    """Call all functions in reverse order, even if one fails."""
    while closers:
        try:
            await closers.pop()()
        except Exception:  # noqa: BLE001  a boundary: the other parts must be closed, too
            log.failure("a part of the storage cannot be closed", event="unclosed")
