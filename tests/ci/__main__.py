"""Runs stages of the continuous integration, until a step fails. docs/develop/tests.md describes them."""

import argparse
import os
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path
from typing import Final

from tests.changes import count_commits
from tests.ci.stages import GUIDE_PACKAGES, StageRunner
from tests.ci.steps import StepFailed, StepRunner
from tests.durations import parse_part

USUAL_STAGES: Final = ("check", "bare", "shipped", "long")
"""The stages of a run without arguments, with the cheapest first."""
ROTATING_PARTS: Final = 4
"""Such a run takes one of so many parts of `long`, and the next commit takes the next one."""


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/run", description=__doc__)
    stages = (*USUAL_STAGES, "changed", "oldest", *GUIDE_PACKAGES)
    usual = f"by default {', '.join(USUAL_STAGES[:-1])}, and one of {ROTATING_PARTS} parts of long"
    parser.add_argument("stage", nargs="?", choices=stages, help=usual)
    parser.add_argument("part", nargs="?", type=parse_part, metavar="K/N", help="for `long`: one of N equal parts")
    parser.add_argument("--base", default="", metavar="COMMIT", help="for `changed`: where the change starts")
    parser.add_argument("--debian", metavar="RELEASE", help="by default bookworm, or this machine if none can be made")
    options = parser.parse_args(arguments)
    if options.part and options.stage != "long":
        parser.error("only the stage `long` has parts")
    return options


def main(arguments: list[str]) -> int:
    """Run the chosen stages, and return the exit status."""
    options, steps = parse_options(arguments), StepRunner()
    part = "{}/{}".format(*options.part or (1, 1))
    if not options.stage:
        part = f"{count_commits() % ROTATING_PARTS + 1}/{ROTATING_PARTS}"
        steps.remarks.append(f"This commit's part of the long tests is `long {part}`. `.ci/run long` runs all parts.")
    with tempfile.TemporaryDirectory(prefix="sora-ci-", dir=os.environ.get("TMPDIR", "/var/tmp")) as folder:
        runner = StageRunner(steps, Path(folder), options.debian)
        stages = {
            "check": runner.run_check,
            "changed": partial(runner.run_changed, options.base),
            "bare": runner.run_bare,
            "shipped": runner.run_shipped,
            "long": partial(runner.run_long, part),
            "oldest": runner.run_oldest,
            **{name: partial(runner.run_guides, name) for name in GUIDE_PACKAGES},
        }
        try:
            for name in [options.stage] if options.stage else USUAL_STAGES:
                stages[name]()
        except StepFailed as failure:
            steps.remarks.append(f"The stage `{name}` failed in this step: {failure}")
            return 1
        finally:
            steps.print_summary()
    return 0


if __name__ == "__main__":
    # An exception lets the running step end, and removes the Debian.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    sys.exit(main(sys.argv[1:]))
