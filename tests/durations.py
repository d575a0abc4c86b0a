"""The recorded durations of test modules. They decide which tests start first, and how a run is divided into parts."""

import argparse
import json
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

DURATIONS_FILE: Final = Path(__file__).with_suffix(".json")
RECORDED_SECONDS_MIN: Final = 2.0
UNRECORDED_SECONDS: Final = 0.5
"""The assumed duration of a module that is quicker than `RECORDED_SECONDS_MIN`, or new."""


def parse_part(text: str) -> tuple[int, int]:
    """Return both numbers of an argument such as `2/4`."""
    number, _, count = text.partition("/")
    if not (number.isdecimal() and count.isdecimal() and 1 <= int(number) <= int(count)):
        raise argparse.ArgumentTypeError(f"{text} is not a part such as 2/4")
    return int(number), int(count)


class ModuleDurations:
    """The seconds that the `short` or the `long` tests of each module take."""

    def __init__(self, kind: str, file: Path = DURATIONS_FILE) -> None:
        self._file = file
        self._kinds = json.loads(file.read_text())
        self._seconds: dict[str, int] = self._kinds[kind]

    def _get_seconds(self, module: str) -> float:
        return self._seconds.get(module, UNRECORDED_SECONDS)

    def order_modules(self, modules: Iterable[str]) -> list[str]:
        """Return modules with the longest first. Those of a package stay together, because they share servers."""
        packages: dict[str, list[str]] = {}
        for module in sorted(set(modules), key=lambda module: (-self._get_seconds(module), module)):
            packages.setdefault(module.rpartition(".")[0], []).append(module)
        return [module for members in packages.values() for module in members]

    def divide_modules(self, modules: Iterable[str], count: int) -> list[list[str]]:
        """Return `count` parts that take about equally long."""
        parts: list[list[str]] = [[] for _ in range(count)]
        for module in self.order_modules(modules):
            min(parts, key=lambda part: sum(map(self._get_seconds, part))).append(module)
        return parts

    def record_run(self, seconds_by_test: Mapping[str, float]) -> None:
        """Replace the durations with those of a whole run."""
        sums: Counter[str] = Counter()
        for test, seconds in seconds_by_test.items():
            sums[test.rsplit(".", 2)[0]] += seconds
        self._seconds.clear()
        self._seconds.update({module: round(total) for module, total in sums.items() if total >= RECORDED_SECONDS_MIN})
        self._file.write_text(json.dumps(self._kinds, indent=1, sort_keys=True) + "\n")
