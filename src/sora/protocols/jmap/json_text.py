"""Measures JSON values, and writes them in pieces, so that no step takes long however large a value is."""

import json
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Final

from sora.core.limits import JMAP_SHOWN_VALUES_MAX
from sora.protocols.jmap.requests import measure_members

VALUE_SIZE: Final = 32
"""The size of each value beside its characters: small values take far more memory and time than octets."""
PIECE_SIZE: Final = 262_144
"""The size of a value that is written in one step."""
_BATCH: Final = 64
"""Members of a large array or object that are written together if they are small."""
_CONTAINERS: Final = (dict, list, tuple)
_encode: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), check_circular=False).encode


def measure_json(value: Any, size_max: int) -> int:
    """Return the characters of a value plus `VALUE_SIZE` for each member; it stops as soon as that is too much."""
    size, waiting = VALUE_SIZE, [value]
    while waiting and size <= size_max:
        item = waiting.pop()
        if isinstance(item, str):
            size += len(item)
        elif isinstance(item, int):
            if (bits := item.bit_length()) >= 64:
                # A number can have thousands of digits, and the time to write them grows with their square.
                size += (bits // 64) ** 2 * 8
        elif isinstance(item, _CONTAINERS):
            size += VALUE_SIZE * len(item)
            if size > size_max:
                break
            if isinstance(item, dict):
                size += sum(map(len, item))
                waiting += item.values()
            else:
                waiting += item
    return size


def show_within(data: bytes, size_max: int, show: Callable[..., Any], *arguments: Any) -> tuple[Any, int]:
    """Return `show(data, *arguments)` and its size. A result that is too large is None, and has more than `size_max`.

    It runs in a parsing process, which so keeps a result that is too large from the worker.
    """
    result = show(data, *arguments)
    size = measure_json(result, size_max)
    if (
        size > VALUE_SIZE * JMAP_SHOWN_VALUES_MAX
        and measure_members(result, JMAP_SHOWN_VALUES_MAX) > JMAP_SHOWN_VALUES_MAX
    ):
        size = size_max + 1
    return result if size <= size_max else None, size


def write_json_pieces(value: Any) -> Iterator[bytes]:
    """Yield the JSON text of a value in UTF-8. Each piece takes a few milliseconds at most, and may be empty."""
    levels = [_split_value(value)]
    while levels:
        step = next(levels[-1], None)
        if step is None:
            levels.pop()
        elif isinstance(step, str):
            yield step.encode("utf-8", "replace")
        else:
            levels.append(step)


def join_pieces(pieces: Iterable[bytes]) -> deque[bytes]:
    """Return the same octets without small pieces, except for the last one."""
    joined: deque[bytes] = deque()
    small: list[bytes] = []
    size = 0
    for piece in pieces:
        small.append(piece)
        size += len(piece)
        if size >= PIECE_SIZE:
            joined.append(b"".join(small))
            small, size = [], 0
    if size:
        joined.append(b"".join(small))
    return joined


def _is_small(value: Any) -> bool:
    return measure_json(value, PIECE_SIZE) <= PIECE_SIZE


def _split_value(value: Any) -> Iterator[Any]:
    """Yield the text of a value, and for each large member an iterator of this kind."""
    if _is_small(value):
        yield _encode(value)
    elif isinstance(value, str):
        yield '"'
        for at in range(0, len(value), PIECE_SIZE):
            yield _encode(value[at : at + PIECE_SIZE])[1:-1]
        yield '"'
    else:
        is_object = isinstance(value, dict)
        members = iter(value.items() if is_object else value)
        separator = "{" if is_object else "["
        while batch := list(islice(members, _BATCH)):
            if _is_small(batch):
                yield separator + _encode(dict(batch) if is_object else batch)[1:-1]
                separator = ","
                continue
            for member in batch:
                yield separator
                separator = ","
                if is_object:
                    yield _split_value(member[0])
                    yield ":"
                yield _split_value(member[1] if is_object else member)
        yield "}" if is_object else "]"
