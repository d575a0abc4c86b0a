"""Puts results of earlier method calls into the arguments of later ones (RFC 8620 3.7)."""

import re
from collections.abc import Callable, Sequence
from typing import Any, Final

from sora.core.limits import JMAP_JSON_DEPTH_MAX
from sora.protocols.jmap.errors import MethodError, invalid_arguments
from sora.protocols.jmap.json_text import VALUE_SIZE, measure_json
from sora.protocols.jmap.requests import MethodCall

_INDEX: Final = re.compile(r"(?:0|[1-9][0-9]{0,8})\Z", re.ASCII)


class ReferenceResolver:
    """Resolves the references of one request.

    Calls that repeat earlier results could double the size of the response with each call, so all that a request
    refers to is bounded.
    """

    def __init__(self, calls: Sequence[MethodCall], size_max: int) -> None:
        """`size_max` bounds all values that are referenced or passed on the way, as `measure_json` counts them."""
        self._size_left = size_max
        self._wanted = {
            value["resultOf"]
            for call in calls
            for name, value in call.arguments.items()
            if name.startswith("#") and _is_reference(value)
        }
        self._responses: dict[str, MethodCall] = {}

    def add_response(self, response: MethodCall) -> None:
        """Keep the first response to a call if any call refers to it."""
        if response.call_id in self._wanted:
            self._responses.setdefault(response.call_id, response)

    def resolve(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments of a call with all references replaced. Raises `MethodError`."""
        if not any(name.startswith("#") for name in arguments):
            return arguments
        resolved: dict[str, Any] = {}
        for name, value in arguments.items():
            if not name.startswith("#"):
                resolved[name] = value
            elif name[1:] in arguments:
                raise invalid_arguments(f"{name[1:]} is given both as a value and as a reference", [name[1:]])
            else:
                resolved[name[1:]] = self._find_result(value)
        return resolved

    def _find_result(self, reference: Any) -> Any:
        if not _is_reference(reference):
            raise invalid_arguments("a reference needs resultOf, name and path")
        call = self._responses.get(reference["resultOf"])
        if call is None or call.name != reference["name"]:
            raise _invalid_reference(f"there is no response {reference['name']} to the call {reference['resultOf']}")
        value = evaluate_path(call.arguments, reference["path"], lambda count: self._spend(count * VALUE_SIZE))
        self._spend(measure_json(value, self._size_left))
        return value

    def _spend(self, size: int) -> None:
        self._size_left -= size
        if self._size_left < 0:
            raise MethodError(
                "requestTooLarge", "the results that the request refers to are too large together: split the request"
            )


def _is_reference(value: Any) -> bool:
    return isinstance(value, dict) and all(isinstance(value.get(name), str) for name in ("resultOf", "name", "path"))


def evaluate_path(value: Any, path: str, count_values: Callable[[int], None] = lambda _: None) -> Any:
    """Return what a JSON pointer leads to; `*` stands for all members of an array. Raises `MethodError`.

    `count_values` gets the number of values before they are visited.
    """
    if path and not path.startswith("/"):
        raise _invalid_reference("the path does not begin with a slash")
    if path.count("/") > 2 * JMAP_JSON_DEPTH_MAX:
        raise _invalid_reference(f"the path of the result reference has more than {2 * JMAP_JSON_DEPTH_MAX} levels")
    tokens = [token.replace("~1", "/").replace("~0", "~") for token in path.split("/")[1:]]
    values = [value]
    is_list = False
    for token in tokens:
        count_values(1 + len(values))
        next_values: list[Any] = []
        for member in values:
            if isinstance(member, list) and token == "*":  # noqa: S105  not a password
                next_values += member
            else:
                next_values.append(_member(member, token))
        if token == "*" and values and isinstance(values[0], list):  # noqa: S105
            is_list = True
        values = next_values
    if not is_list:
        return values[0]
    count_values(len(values))
    flat: list[Any] = []
    for member in values:
        # The members of arrays are added, not the arrays (RFC 8620 3.7).
        flat += member if isinstance(member, list) else [member]
    return flat


def _member(value: Any, token: str) -> Any:
    if isinstance(value, dict) and token in value:
        return value[token]
    if isinstance(value, list) and _INDEX.match(token) and int(token) < len(value):
        return value[int(token)]
    raise _invalid_reference(
        f"the path of the result reference does not match the result: {token[:100]!r} is not found"
    )


def _invalid_reference(description: str) -> MethodError:
    return MethodError("invalidResultReference", description)
