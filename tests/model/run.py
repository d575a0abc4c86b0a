"""Compares the server in memory with the model for a long time: `python -m tests.model.run --minutes 30 --seed 1`.

`--game N` repeats the sequence of actions that a failure names.
"""

import argparse
import itertools
import random
import sys
import time

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from tests.model.actions import ACTIONS, FREQUENT_ACTIONS, Action, run_actions
from tests.model.comparison import ModelComparison
from tests.model.servers import MemoryServer

ACTION_COUNT = 300


def draw_actions(seed: int, number: int, count: int = ACTION_COUNT) -> list[Action]:
    """Return a sequence of actions, which is always the same for the same numbers."""
    drawn = random.Random(f"{seed}/{number}")  # noqa: S311  the sequence must be reproducible
    names = [*FREQUENT_ACTIONS * 3, *ACTIONS]
    return [(drawn.choice(names), drawn.randrange(3), drawn.randrange(256), drawn.randrange(256)) for _ in range(count)]


async def run_in_memory(actions: list[Action]) -> None:
    """Run actions on a new server with transports in memory. Raises `ModelMismatch`."""
    server = MemoryServer()
    await server.set_up()
    comparison = ModelComparison(server)
    await comparison.start()
    await run_actions(comparison, actions)


def main() -> None:
    """Run sequences until the time is over or a sequence fails."""
    parser = argparse.ArgumentParser(prog="python -m tests.model.run", description=(__doc__ or "").partition(":")[0])
    parser.add_argument("--minutes", type=float, default=1.0, help="default: %(default)s")
    parser.add_argument("--seed", type=int, default=1, help="default: %(default)s")
    parser.add_argument("--game", type=int, metavar="N", help="run only this sequence")
    options = parser.parse_args()
    deadline, count = time.monotonic() + options.minutes * 60, 0
    for number in itertools.count() if options.game is None else [options.game]:
        if options.game is None and time.monotonic() > deadline:
            break
        # The store blocks, so the Deferred has a result at once.
        results: list[object] = []
        Deferred.fromCoroutine(run_in_memory(draw_actions(options.seed, number))).addBoth(results.append)
        if isinstance(results[0], Failure):
            sys.exit(f"sequence {number} of seed {options.seed}:\n{results[0].value}")
        count += 1
    sys.stdout.write(f"{count} sequences of {ACTION_COUNT} actions with seed {options.seed} agree with the model\n")


if __name__ == "__main__":
    main()
