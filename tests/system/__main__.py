"""Runs the test of the whole system: `make system SEEDS='1 2' ARGS='--steps 300'`."""

import argparse
import itertools
import sys
import time
from pathlib import Path

from tests.support import warm
from tests.system.clock import restart_with_movable_clock
from tests.system.installation import PORT_COUNT
from tests.system.run import ESSENTIAL_STEPS, FIRST_STEPS, SeededRun, choose_step
from tests.system.steps.table import STEPS
from tests.system.world import World


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.system", description="Run the test of the whole system.")
    parser.add_argument("seeds", type=int, nargs="+", help="odd seeds have two cells")
    parser.add_argument("--steps", type=int, default=300, help="steps of each seed (default: %(default)s)")
    parser.add_argument("--only", metavar="N,N", help="run only the steps with these numbers")
    parser.add_argument("--shrink", type=float, default=10, metavar="MINUTES", help="default: %(default)s")
    parser.add_argument("--keep-going", action="store_true", help="after a finding, go on with a new installation")
    parser.add_argument("--checkout", type=Path, help="test the sora of another checkout, which has its own .venv")
    parser.add_argument("--port", type=int, help=f"the first of {PORT_COUNT} ports (default: any free ones)")
    parser.add_argument("--verbose", action="store_true", help="print commands, times, steps not taken, and logs")
    parser.add_argument("--without-bucket", action="store_true", help="keep the objects in a directory")
    options = parser.parse_args()
    if options.without_bucket and any(seed % 2 for seed in options.seeds):
        parser.error("--without-bucket needs even seeds, which have one cell")
    return options


def _run_seed(seed: int, options: argparse.Namespace) -> bool:
    """Run a seed, and return whether it has found nothing."""
    run = SeededRun(seed, options.port, print if options.verbose else lambda _: None, not options.without_bucket)
    numbers = map(int, options.only.split(",")) if options.only else itertools.count(1)
    began, taken, finding_count = time.monotonic(), 0, 0
    World.reported, untaken = set(), set(STEPS)
    while True:
        outcome = run.run(numbers, None if options.only else options.steps - taken)
        taken += len(outcome.commands)
        untaken -= {choose_step(seed, number) for number in outcome.commands}
        run.echo(", ".join(f"{name} {seconds:.0f} s" for name, seconds in outcome.seconds.most_common(12)))
        if not outcome.finding:
            break
        finding_count += 1
        print(f"seed {seed}, after {taken} steps: {outcome.finding}")
        print(run.describe(run.shrink(outcome, 0 if options.only else options.shrink * 60), options.checkout))
        if not options.keep_going or options.only or not outcome.commands or taken >= options.steps:
            break
        World.reported |= {outcome.kind, outcome.failed_step} - ESSENTIAL_STEPS
        numbers = itertools.chain(
            range(1, len(FIRST_STEPS) + 1), itertools.count(max(*outcome.commands, len(FIRST_STEPS)) + 1)
        )
    run.echo(f"not taken: {', '.join(sorted(untaken))}")
    print(f"seed {seed}: {taken} steps in {time.monotonic() - began:.0f} s, {finding_count} findings")
    return not finding_count


def main() -> int:
    options = _parse_options()
    restart_with_movable_clock()
    sys.stdout.reconfigure(line_buffering=True)
    warm.use_own_template(options.checkout / ".venv/bin/python" if options.checkout else Path(sys.executable))
    results = [_run_seed(seed, options) for seed in options.seeds]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
