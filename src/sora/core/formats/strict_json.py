"""Parses the JSON of clients without the liberties that Python's parser takes."""

import json
from collections.abc import Callable, Sequence
from typing import Any


def parse_strict_json(text: str | bytes, *, parse_float: Callable[[str], float] | None = None) -> Any:
    """Return the value of a JSON text. Raises `ValueError`, also for NaN and for two members of one name."""
    return json.loads(text, object_pairs_hook=_read_object, parse_constant=_refuse_constant, parse_float=parse_float)


def _read_object(pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        raise ValueError("an object has two members of the same name")
    return members


def _refuse_constant(text: str) -> Any:
    raise ValueError(f"{text} is not a number")
