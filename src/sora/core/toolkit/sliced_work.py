"""Does work on long lists in slices, so that the worker can serve other clients in between."""

from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from itertools import islice
from typing import Any, Final

Pause = Callable[[], Awaitable[None]]
"""Gives other clients a turn."""
SpendWork = Callable[[int], Awaitable[None]]
"""Takes the steps of the work that follows. It pauses, or raises an error to end the work."""
SLICE_SIZE: Final = 8_192
"""Items of quick work between two pauses: a few milliseconds."""


async def skip_pause() -> None:
    """Stand for a `Pause` where there are no other clients."""


async def iterate_slices[T](items: Iterable[T], pause: Pause, size: int | None = None) -> AsyncIterator[list[T]]:
    """Yield items in lists, and pause after each full list. Slow work needs a `size` below `SLICE_SIZE`."""
    remaining, size = iter(items), size or SLICE_SIZE
    while batch := list(islice(remaining, size)):
        yield batch
        if len(batch) == size:
            await pause()


async def sort_in_slices[T](items: Iterable[T], key: Callable[[T], Any], pause: Pause) -> list[T]:
    """Return what `sorted` returns. A single sort of 100,000 messages would take more than 50 ms."""
    runs = [sorted(batch, key=key) async for batch in iterate_slices(items, pause)]
    while len(runs) > 1:
        unpaired = runs[-1:] if len(runs) % 2 else []
        runs = [await _merge(left, right, key, pause) for left, right in zip(runs[::2], runs[1::2], strict=False)]
        runs += unpaired
    return runs[0] if runs else []


async def _merge[T](left: list[T], right: list[T], key: Callable[[T], Any], pause: Pause) -> list[T]:
    """Merge two sorted lists; of equal items, those of `left` come first."""
    merged: list[T] = []
    left_start = right_start = 0
    while left_start < len(left) and right_start < len(right):
        # Take a slice of each list, and shorten the one that ends later to where the other ends.
        left_end, right_end = min(left_start + SLICE_SIZE, len(left)), min(right_start + SLICE_SIZE, len(right))
        last_left, last_right = key(left[left_end - 1]), key(right[right_end - 1])
        if last_left <= last_right:
            right_end = bisect_left(right, last_left, right_start, right_end, key=key)
        else:
            left_end = bisect_right(left, last_right, left_start, left_end, key=key)
        pair = left[left_start:left_end] + right[right_start:right_end]
        if left_start < left_end and right_start < right_end:
            pair.sort(key=key)
        merged += pair
        left_start, right_start = left_end, right_end
        await pause()
    merged += left[left_start:] + right[right_start:]
    return merged
