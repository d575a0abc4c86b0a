"""Reads filters and sorts (RFC 8620 5.5): a filter becomes a flat program in postfix order, without recursion."""

import re
from collections.abc import Callable, Sequence
from enum import Enum
from typing import Any, Final

import attrs

from sora.core.language.text import fold_text, make_sort_text
from sora.core.limits import JMAP_FILTER_CONDITIONS_MAX, JMAP_FILTER_DEPTH_MAX, JMAP_FILTER_SIZE_MAX, JMAP_SORT_KEYS_MAX
from sora.core.search.ordering import make_collation_key
from sora.protocols.jmap.errors import MethodError, invalid_arguments

_DIGITS: Final = re.compile(r"[0-9]*+")


def _collate_number(text: str) -> tuple[bool, int, str]:
    """Return the key of the number that a text begins with; other texts are last (RFC 4790 9.1)."""
    match = _DIGITS.match(text)
    digits = match[0] if match else ""
    return not digits, len(digits.lstrip("0")), digits.lstrip("0")


_DEFAULT_COLLATION: Final = "i;unicode-casemap"
COLLATIONS: Final[dict[str, Callable[[str], Any]]] = {
    "i;ascii-numeric": _collate_number,
    "i;ascii-casemap": lambda text: text.encode("utf-8", "replace").upper(),
    # Decomposed, a letter with an accent stands with its plain letter and not behind "z" (RFC 5051 2).
    _DEFAULT_COLLATION: lambda text: make_collation_key(make_sort_text(fold_text(text))),
}
"""Functions that return the sort key of a text, by the names of their collations."""


class FilterOperator(Enum):
    """How the results before a step are combined."""

    AND = "AND"
    OR = "OR"
    NOT = "NOT"
    """None of them holds."""


@attrs.frozen
class Combination:
    """Combines the results of the `count` steps before it; AND of none is true."""

    operator: FilterOperator
    count: int


FilterProgram = tuple[Any, ...]
"""Conditions, and `Combination`s of what stands before them; it leaves exactly one result."""
ConditionReader = Callable[[str, Any], Any]
"""Takes the name and the value of a filter's property and returns a condition. Raises `ValueError` and `KeyError`."""


def parse_filter(value: Any, read_condition: ConditionReader) -> FilterProgram:
    """Return the program of a filter; without a filter everything matches. Raises `MethodError`."""
    if value is None:
        return (Combination(FilterOperator.AND, 0),)
    # Operators are written before their operands, and the program is reversed at the end.
    steps: list[Any] = []
    waiting: list[tuple[Any, int]] = [(value, 1)]
    size = 0
    while waiting:
        condition_or_operator, depth = waiting.pop()
        if not isinstance(condition_or_operator, dict):
            raise invalid_arguments("a filter is not an object", ["filter"])
        if depth > JMAP_FILTER_DEPTH_MAX:
            raise MethodError(
                "unsupportedFilter", f"operators are nested more than {JMAP_FILTER_DEPTH_MAX} levels deep"
            )
        if "operator" in condition_or_operator:
            combined = _read_operator(condition_or_operator)
            steps.append(Combination(combined, len(condition_or_operator["conditions"])))
            operands = condition_or_operator["conditions"][:JMAP_FILTER_CONDITIONS_MAX]
            waiting += [(condition, depth + 1) for condition in operands]
        else:
            size += sum(map(_measure_value, condition_or_operator.values()))
            if size > JMAP_FILTER_SIZE_MAX:
                raise MethodError("unsupportedFilter", f"the filter has more than {JMAP_FILTER_SIZE_MAX} characters")
            conditions = [
                _read_condition(name, condition_value, read_condition)
                for name, condition_value in condition_or_operator.items()
            ]
            steps += [
                *([] if len(conditions) == 1 else [Combination(FilterOperator.AND, len(conditions))]),
                *conditions,
            ]
        if len(steps) + len(waiting) > JMAP_FILTER_CONDITIONS_MAX:
            raise MethodError("unsupportedFilter", f"the filter has more than {JMAP_FILTER_CONDITIONS_MAX} conditions")
    return tuple(reversed(steps))


def _measure_value(value: Any) -> int:
    members = value if isinstance(value, list) else [value]
    return len(members) + sum(len(member) for member in members if isinstance(member, str))


def evaluate_filter(program: FilterProgram, value: Any) -> bool:
    """Tell whether a program of functions holds, each of which takes the value and tells whether it holds."""
    stack: list[bool] = []
    for step in program:
        if not isinstance(step, Combination):
            stack.append(step(value))
            continue
        operands = [stack.pop() for _ in range(step.count)]
        stack.append(all(operands) if step.operator is FilterOperator.AND else any(operands))
        if step.operator is FilterOperator.NOT:
            stack.append(not stack.pop())
    return stack.pop()


def _read_operator(value: dict[str, Any]) -> FilterOperator:
    try:
        operator = FilterOperator(value["operator"])
    except ValueError:
        raise invalid_arguments("the operator of a filter is not AND, OR or NOT", ["filter"]) from None
    if not isinstance(value.get("conditions"), list) or len(value) != 2:
        raise invalid_arguments(
            "a filter with an operator must have a list of conditions, and no other property", ["filter"]
        )
    return operator


def _read_condition(name: str, value: Any, read_condition: ConditionReader) -> Any:
    try:
        return read_condition(name, value)
    except KeyError:
        raise MethodError("unsupportedFilter", f"unknown filter condition {name[:100]}") from None
    except ValueError as error:
        raise invalid_arguments(f"filter/{name[:100]}: {error}", ["filter"]) from None


@attrs.frozen
class SortComparator:
    """One criterion of a sort; the first one has the most weight."""

    property: str
    is_ascending: bool = True
    keyword: str | None = None
    """In small letters, for the properties that ask for one."""
    collation: str = _DEFAULT_COLLATION

    def collate(self, text: str) -> Any:
        """Return the sort key of a text."""
        return COLLATIONS[self.collation](text)


def parse_sort(
    value: Any, properties: Sequence[str], keyword_properties: Sequence[str] = ()
) -> tuple[SortComparator, ...]:
    """Return the comparators of a sort by some of the properties named. Raises `MethodError`."""
    if value is None:
        return ()
    if not isinstance(value, list) or len(value) > JMAP_SORT_KEYS_MAX:
        raise invalid_arguments(f"sort is not a list of up to {JMAP_SORT_KEYS_MAX} comparators", ["sort"])
    comparators = []
    for comparator in value:
        if not isinstance(comparator, dict) or not isinstance(comparator.get("property"), str):
            raise invalid_arguments('each comparator in sort must be an object with the string "property"', ["sort"])
        name, is_ascending, collation = (
            comparator["property"],
            comparator.get("isAscending"),
            comparator.get("collation"),
        )
        if not isinstance(is_ascending, bool | None):
            raise invalid_arguments("isAscending must be true or false", ["sort"])
        if name not in properties and name not in keyword_properties:
            raise MethodError("unsupportedSort", f"sorting by {name[:100]} is not supported")
        if collation is not None and not (isinstance(collation, str) and collation in COLLATIONS):
            raise MethodError("unsupportedSort", f"unknown collation {str(collation)[:100]}")
        keyword = comparator.get("keyword")
        if name in keyword_properties and not isinstance(keyword, str):
            raise invalid_arguments(f"sorting by {name} needs a keyword", ["sort"])
        comparators.append(
            SortComparator(
                name,
                is_ascending is not False,
                keyword.lower() if isinstance(keyword, str) else None,
                collation or _DEFAULT_COLLATION,
            )
        )
    return tuple(comparators)
