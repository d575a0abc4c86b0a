"""Draws the steps of a seed, runs them with their checks, and shrinks a run that fails."""

import contextlib
import itertools
import pkgutil
import random
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from importlib import import_module
from pathlib import Path

import attrs

from tests.support.blocking_clients import BrokenPromise, eventually
from tests.system import checks, journal, steps
from tests.system.installation import Installation, SystemSettings
from tests.system.steps.table import STEPS
from tests.system.world import NotPossible, World

STEP_MODULES = [import_module(module.name) for module in pkgutil.iter_modules(steps.__path__, f"{steps.__name__}.")]
CHECK_EVERY = 5
FIRST_STEPS = ("create_account",) * 4 + ("hire_person",) * 3 + ("set_list",)
ESSENTIAL_STEPS = frozenset({"create_account", "deliver_letter"})
_HOURS_MAX = 14
"""The model counts whole days, so the hours that steps let pass must never add up to one."""


def choose_step(seed: int, number: int) -> str:
    """Return the name of a step. Each seed has favourite steps and lacks others, so rare combinations occur."""
    if number <= len(FIRST_STEPS):
        return FIRST_STEPS[number - 1]

    def draw_time(name: str) -> float:
        liking = 1 if name in ESSENTIAL_STEPS else random.Random(f"{seed}/{name}").choice((0.001, 1, 1, 1, 3))
        return random.Random(f"{seed}/{number}/{name}").expovariate(STEPS[name].weight * liking)

    # The step whose time comes first wins. So a new kind of step leaves most steps of a seed as they were.
    return min(STEPS, key=draw_time)


@attrs.define
class RunOutcome:
    """The steps that a run has taken, each with its commands, and what it has found."""

    commands: dict[int, list[str]] = attrs.field(factory=dict)
    finding: str = ""
    failed_step: str = ""
    """The name of the step that has found it; empty for a check."""
    seconds: Counter[str] = attrs.field(factory=Counter)

    @property
    def kind(self) -> str:
        return self.finding.partition(":")[0]


@attrs.frozen
class SeededRun:
    """Runs steps of one seed, each time on a new installation."""

    seed: int
    first_port: int | None = None
    echo: Callable[[str], None] = lambda _: None
    has_bucket: bool = True

    @property
    def settings(self) -> SystemSettings:
        return attrs.evolve(SystemSettings.draw(self.seed), has_bucket=self.has_bucket)

    def run(self, numbers: Iterable[int], count: int | None = None) -> RunOutcome:
        """Run the steps with these numbers, until `count` of them were possible or a promise is broken."""
        outcome, installation = RunOutcome(), Installation(self.settings, self.first_port)

        def record(command: str) -> None:
            outcome.commands.setdefault(world.number, []).append(command)
            self.echo(f"{world.number:5} {command}")

        world = World(installation, self.seed, record)
        with contextlib.ExitStack() as stack:
            stack.callback(installation.stop)
            stack.enter_context(world.connections)
            try:
                installation.start()
                checks.check_webhooks(world)
                for _ in itertools.islice(self._take_steps(world, numbers, outcome), count):
                    pass
                _run_checks(world, outcome, None, is_complete=True)
                _check_journals(installation, outcome)
            except BrokenPromise as error:
                outcome.finding = str(error)
            except Exception as error:  # noqa: BLE001  also an answer of an unknown form is a finding
                outcome.finding = f"{type(error).__name__} in {choose_step(self.seed, world.number)}: "
                outcome.finding += traceback.format_exc(-4)
            if outcome.finding:
                for cell in installation.settings.cells:
                    self.echo(f"the log of {cell} ends with:\n{installation.read_log(cell)[-6_000:]}")
        return outcome

    def _take_steps(self, world: World, numbers: Iterable[int], outcome: RunOutcome) -> Iterator[None]:
        for number in numbers:
            name, began = choose_step(self.seed, number), time.monotonic()
            if name in World.reported or (STEPS[name].needs_bucket and not self.has_bucket):
                continue
            if STEPS[name].is_drastic:
                # Copies that are still on their way would make the outcome of the step uncertain.
                eventually(lambda: checks.check_relay(world))
                checks.check_webhooks(world)
            world.begin_step(number)
            if world.hours > _HOURS_MAX:
                STEPS["pass_days"].run(world)
            outcome.failed_step = name
            with contextlib.suppress(NotPossible):
                STEPS[name].run(world)
            outcome.failed_step = ""
            outcome.seconds[name] += time.monotonic() - began
            if number in outcome.commands:
                if STEPS[name].is_drastic or len(outcome.commands) % CHECK_EVERY == 0:
                    is_drastic = STEPS[name].is_drastic
                    _run_checks(world, outcome, 4 if is_drastic else 1, is_complete=is_drastic)
                yield

    def shrink(self, outcome: RunOutcome, seconds: float) -> RunOutcome:
        """Return a run with fewer steps and the same kind of finding."""
        deadline, best = time.monotonic() + seconds, outcome

        def try_steps(numbers: list[int]) -> list[int] | None:
            nonlocal best
            if time.monotonic() > deadline or (shorter := self.run(numbers)).kind != outcome.kind:
                return None
            best = shorter
            return list(shorter.commands)

        shrink_steps(list(outcome.commands), try_steps)
        return best

    def describe(self, outcome: RunOutcome, checkout: Path | None) -> str:
        """Return the finding, its steps as commands, and the command that repeats them."""
        lines = [f"seed {self.seed}: {self.settings}"]
        for number, commands in outcome.commands.items():
            lines += [f"# {number}: {choose_step(self.seed, number)}", *commands]
        only = ",".join(map(str, outcome.commands)) + (f" --checkout {checkout}" if checkout else "")
        only += "" if self.has_bucket else " --without-bucket"
        return "\n".join(
            [*lines, f"FOUND {outcome.finding}", f"again: make system SEEDS={self.seed} ARGS='--only {only}'"]
        )


def shrink_steps(numbers: list[int], try_steps: Callable[[list[int]], list[int] | None]) -> list[int]:
    """Leave out ever smaller parts. `try_steps` returns the steps that it needed to fail; None if it did not fail."""
    size = len(numbers)
    while size > 1:
        size, end = (min(size, len(numbers)) + 1) // 2, len(numbers) - 1
        while end > 0:
            start = max(end - size, 0)
            numbers = try_steps(numbers[:start] + numbers[end:]) or numbers
            end = min(start, len(numbers) - 1)
    return numbers


def _check_journals(installation: Installation, outcome: RunOutcome) -> None:
    began = time.monotonic()
    for cell in installation.settings.cells:
        installation.stop_node(cell, kills=True)
    for cell in installation.settings.cells:
        journal.check_replay(installation, cell)
    outcome.seconds["last replay"] += time.monotonic() - began


def _run_checks(world: World, outcome: RunOutcome, client_count: int | None, *, is_complete: bool) -> None:
    began = time.monotonic()
    checks.run_checks(world, client_count, is_complete=is_complete)
    outcome.seconds["all checks" if is_complete else "checks"] += time.monotonic() - began
