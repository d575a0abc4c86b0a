"""Runs the steps of the continuous integration, and adds up their results."""

import re
import subprocess
import time
from collections import Counter
from collections.abc import Sequence
from typing import Final

STEP_TIME_MAX: Final = "120m"


class StepFailed(Exception):
    """A step has failed, so that no later one runs. The argument is its title."""


class StepRunner:
    """Runs one step after the other, and adds up their results."""

    def __init__(self) -> None:
        self.remarks: list[str] = []
        self._counts: Counter[str] = Counter()

    def run_step(self, title: str, command: Sequence[str]) -> None:
        """Run a command, and pass its output on. Raises `StepFailed`."""
        print(f"\n### {title}", flush=True)
        start, limited = time.monotonic(), ["timeout", "--foreground", "--kill-after=1m", STEP_TIME_MAX, *command]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(limited, errors="replace", **streams) as process:
            try:
                for line in process.stdout:
                    print(line, end="", flush=True)
                    if line.startswith("failed: "):
                        self.remarks.append(line.rstrip())
                    if line.startswith(("PASSED (", "FAILED (")):
                        self._counts.update({name: int(count) for name, count in re.findall(r"(\w+)=(\d+)", line)})
                process.wait()
            finally:
                process.terminate()
        print(f"### {'failed' if process.returncode else 'passed'} after {time.monotonic() - start:.0f} s", flush=True)
        if process.returncode:
            raise StepFailed(title)

    def print_summary(self) -> None:
        """Print the remarks, the failed tests, and the sum of trial's closing lines."""
        print(*self.remarks, sep="\n")
        counts = self._counts
        passed, failed = counts["successes"] + counts["expectedFailures"], counts["failures"] + counts["errors"]
        print(f"{passed} passed, {failed} failed, {counts['skips']} skipped")
