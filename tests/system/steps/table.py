"""The table of steps, which the decorator `step` fills."""

from collections.abc import Callable

import attrs

from tests.system.world import World

StepFunction = Callable[[World], None]


@attrs.frozen
class StepKind:
    """A step, how often it is drawn, and whether the larger checks follow it at once."""

    run: StepFunction
    weight: float
    is_drastic: bool
    needs_bucket: bool


STEPS: dict[str, StepKind] = {}


def step(
    weight: float, *, is_drastic: bool = False, needs_bucket: bool = False
) -> Callable[[StepFunction], StepFunction]:
    """Add a function to the steps."""

    def register(function: StepFunction) -> StepFunction:
        STEPS[function.__name__] = StepKind(function, weight, is_drastic, needs_bucket)
        return function

    return register
