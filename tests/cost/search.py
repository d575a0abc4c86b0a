"""The search: draws cases for all functions and expressions in turn, and varies the most expensive cases of each."""

import time
from collections.abc import Iterator
from random import Random
from typing import Final

import attrs

from tests.cost.choices import RecordedChoices, mutate_numbers
from tests.cost.confinement import confine
from tests.cost.entry_points import PACKAGES, EntryPoint, find_entry_points
from tests.cost.exceptions import LIMITED_INPUTS
from tests.cost.expressions import Expression, find_expressions
from tests.cost.growth import FACTOR, SIZE, Growth, find_growth, measure_seconds, seems_superlinear

Subject = EntryPoint | Expression
_MEGABYTE: Final = 1_000_000
_MEGABYTE_SECONDS_MAX: Final = 30.0
_KEPT_CASES: Final = 3
"""The most expensive cases of each subject that are kept and varied."""
_SIMPLIFICATIONS: Final = 60
"""The number of attempts to simplify a finding."""
_SIMPLIFICATION_SECONDS: Final = 3.0
"""The CPU time for these attempts."""
_MEASURED_COUNT: Final = 60
"""The number of subjects that are measured with a megabyte at the end."""
_DESCRIBED_COUNT: Final = 15


@attrs.frozen
class CostFinding:
    """A case whose cost grows faster than its input."""

    subject: Subject
    numbers: list[float]
    """The recorded choices that reproduce the case."""
    growth: Growth

    def __str__(self) -> str:
        return f"{self.subject.name}: {self.growth}\n    {_describe_case(self.subject, self.numbers)}"


@attrs.define
class CostSearch:
    """A search of all subjects whose names begin with one of `names`."""

    seed: int
    names: tuple[str, ...] = ()
    subjects: list[Subject] = attrs.field(init=False)
    problems: list[str] = attrs.field(init=False)
    """Messages about functions that the search cannot call and that `exceptions.py` does not name."""
    findings: list[CostFinding] = attrs.field(factory=list)
    case_count: int = 0
    round_count: int = 0
    _expensive_cases: dict[str, list[tuple[float, list[float]]]] = attrs.field(factory=dict)
    """Seconds and choices of the most expensive cases, by subject."""

    def __attrs_post_init__(self) -> None:
        packages = {name.split(".")[1] for name in self.names if "." in name} or set(PACKAGES)
        functions, self.problems = find_entry_points(sorted(packages))
        subjects: list[Subject] = [*find_expressions(sorted(packages)), *functions]
        limited = tuple(LIMITED_INPUTS)
        self.subjects = [
            subject
            for subject in subjects
            if subject.name.startswith(self.names or "") and not subject.name.startswith(limited)
        ]

    def run(self, deadline: float, rounds: int = 0) -> Iterator[CostFinding]:
        """Search until a time of `time.monotonic`, or for some rounds. Each subject has at most one finding."""
        remaining = list(self.subjects)
        while remaining and (not rounds or self.round_count < rounds):
            self.round_count += 1
            for subject in list(remaining):
                if time.monotonic() > deadline:
                    return
                if (finding := self._try_case(subject)) is not None:
                    remaining.remove(subject)
                    self.findings.append(finding)
                    yield finding

    def _try_case(self, subject: Subject) -> CostFinding | None:
        """Draw a case, or vary an expensive one; return a finding if its cost grows too fast."""
        self.case_count += 1
        random = Random(f"{self.seed} {self.round_count} {subject.name}")
        cases = self._expensive_cases.setdefault(subject.name, [])
        recorded = mutate_numbers(random.choice(cases)[1], random) if cases and random.random() < 0.5 else []
        choices = RecordedChoices(recorded, random)
        with confine(1.0):
            try:
                subject.prepare(choices, 1)
            except Exception:  # noqa: BLE001
                return None
        numbers = choices.used_numbers
        seconds = measure_seconds(subject.prepare, numbers, SIZE * FACTOR)
        if len(cases) < _KEPT_CASES or seconds > cases[-1][0]:
            cases.append((seconds, numbers))
            cases.sort(key=lambda case: case[0], reverse=True)
            del cases[_KEPT_CASES:]
        growth = find_growth(subject.prepare, numbers, seconds)
        return None if growth is None else self._simplify(CostFinding(subject, numbers, growth), random)

    def _simplify(self, finding: CostFinding, random: Random) -> CostFinding:
        """Return the finding with the simplest option for each choice that does not matter."""
        deadline = time.thread_time() + _SIMPLIFICATION_SECONDS
        for _ in range(_SIMPLIFICATIONS):
            if time.thread_time() > deadline:
                break
            numbers = list(finding.numbers)
            index = random.randrange(len(numbers))
            if numbers[index] == 0.0:
                continue
            numbers[index] = 0.0
            if seems_superlinear(finding.subject.prepare, numbers):
                finding = attrs.evolve(finding, numbers=numbers)
        growth = find_growth(finding.subject.prepare, finding.numbers)
        return finding if growth is None else attrs.evolve(finding, growth=growth)

    def describe_most_expensive(self) -> list[str]:
        """Return a line for each of the most expensive subjects without a finding, with the cost of one megabyte."""
        with_finding = {finding.subject.name for finding in self.findings}
        cases = [
            (seconds, subject, numbers)
            for subject in self.subjects
            if subject.name not in with_finding
            for seconds, numbers in self._expensive_cases.get(subject.name, [])[:1]
            if not subject.prepare(RecordedChoices(numbers), 1).is_incremental
        ]
        cases.sort(key=lambda case: case[0], reverse=True)
        costs = [
            (measure_seconds(subject.prepare, numbers, _MEGABYTE, _MEGABYTE_SECONDS_MAX), subject, numbers)
            for _, subject, numbers in cases[:_MEASURED_COUNT]
        ]
        costs.sort(key=lambda cost: cost[0], reverse=True)
        return [
            f"{seconds:6.2f} s for 1 MB  {subject.name}  {_describe_case(subject, numbers)}"
            for seconds, subject, numbers in costs[:_DESCRIBED_COUNT]
        ]


def _describe_case(subject: Subject, numbers: list[float]) -> str:
    with confine(1.0):
        return "; ".join(subject.prepare(RecordedChoices(numbers), 1).descriptions)
