"""Runs a property with few examples in `make test`, and with all in `make test-long`."""

import math
from collections.abc import Callable
from typing import Any, Final

from hypothesis import given, settings

from tests.support.long import long_test

SHORT_RUN_DIVISOR: Final = 8


class _PropertyTests:
    """Stands in a class for a property, and replaces itself with its short test and its long test."""

    def __init__(self, make_test: Callable[[int], Any], example_count: int) -> None:
        self._make_test = make_test
        self._example_count = example_count

    def __set_name__(self, owner: type, name: str) -> None:
        setattr(owner, name, self._make_test(math.ceil(self._example_count / SHORT_RUN_DIVISOR)))
        setattr(owner, f"{name}_with_all_examples", long_test(self._make_test(self._example_count)))


def check_property(example_count: int, /, *strategies: Any, **named_strategies: Any) -> Callable[[Any], Any]:
    """Decorate a test method as Hypothesis's `given` does. `example_count` is for the long test."""

    def decorate(method: Any) -> _PropertyTests:
        def make_test(count: int) -> Any:
            return settings(deadline=None, max_examples=count)(given(*strategies, **named_strategies)(method))

        return _PropertyTests(make_test, example_count)

    return decorate
