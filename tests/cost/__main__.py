"""Searches for inputs that cost more than their size allows: `python -m tests.cost --minutes 60 --seed 1 [NAME ...]`.

Every function that takes octets from outside, and every regular expression, gets texts of repeated fragments. The
output names each function whose cost grows faster than its input, with the simplest case that was found.

A search of everything first runs the benchmarks: the tests of known costly inputs, with their limits on CPU time.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time

from tests.cost import confinement
from tests.cost.grammar import ROOT
from tests.cost.search import CostSearch
from tests.cost.work import BENCHMARK_VARIABLE


def print_line(text: object) -> None:
    """Print a line at once."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def list_benchmarks() -> list[str]:
    """Return the names of the test modules that measure CPU time in a benchmark."""
    return [
        ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for path in sorted((ROOT / "tests").rglob("test_*.py"))
        if re.search(r"(?m)^from tests\.cost\.(growth|work) import ", path.read_text())
    ]


def run_benchmarks() -> bool:
    """Run these modules one after the other, with their long tests; return whether all pass."""
    with tempfile.TemporaryDirectory() as folder:
        trial = [sys.executable, "-m", "twisted.trial", "--reporter=text", f"--temp-directory={folder}/trial"]
        command = [sys.executable, "-m", "tests.contained", *trial, *list_benchmarks()]
        environment = {**os.environ, BENCHMARK_VARIABLE: "yes"}
        return subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode == 0


def main(arguments: list[str]) -> int:
    """Search for some time; return 1 if there are findings or functions that the search cannot call."""
    parser = argparse.ArgumentParser(prog="python -m tests.cost", description=(__doc__ or "").partition(":")[0])
    parser.add_argument("--minutes", type=float, default=10.0, help="duration (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=0, help="end after so many cases of each function")
    parser.add_argument("--seed", type=int, default=1, help="default: %(default)s")
    parser.add_argument(
        "names", nargs="*", help="beginnings of names (default: all): sora.mime sora.protocols.imap.framer"
    )
    parser.add_argument("--benchmarks", action="store_true", help="run only the benchmarks")
    options = parser.parse_args(arguments)
    if options.benchmarks:
        return 0 if run_benchmarks() else 1
    is_too_slow = not options.names and not run_benchmarks()
    confinement.install()
    search = CostSearch(options.seed, tuple(options.names))
    print_line(f"{len(search.subjects)} functions and expressions")
    for problem in search.problems:
        print_line(problem)
    deadline = time.monotonic() + options.minutes * 60
    for finding in search.run(deadline, options.rounds):
        print_line(finding)
    print_line(f"{search.case_count:,} cases in {search.round_count} rounds, {time.process_time():.0f} s of CPU time")
    if not options.rounds:
        for description in search.describe_most_expensive():
            print_line(description)
    return 1 if is_too_slow or search.findings or search.problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
