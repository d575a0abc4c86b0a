"""Breaks a cell again and again while mail arrives and an account moves: `python -m tests.cluster.faults`, as root.

Afterwards every acknowledged message must be there once, with its UID. Run it under `tests.contained`.
"""

import argparse
import contextlib
import itertools
import os
import random
import shutil
import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import psycopg2

from tests.cluster.cell import (
    HOST_NUMBERS,
    NODES,
    CellFailure,
    LocalCell,
    find_unused_first_port,
)
from tests.cluster.fault_kinds import FAULTS, FaultScene
from tests.cluster.mail_load import PASSWORD, AccountLoad
from tests.cluster.programs import list_missing_programs
from tests.cluster.second_cell import AccountMover, SecondCell
from tests.faults.network_hosts import NetworkHosts, can_create_hosts
from tests.support.webhook_sink import WebhookSink

STAYING, MOVING = "stays@example.org", "moves@example.org"
FAULT_SECONDS: Final = (4.0, 8.0)
_PROBE_PAUSE: Final = 0.1
_ADD_MAILBOXES: Final = """
SET session_replication_role = replica;
WITH made AS (INSERT INTO accounts (status) SELECT 'active' FROM generate_series(1, %s / 10) RETURNING id)
INSERT INTO mailboxes (account_id, name) SELECT id, 'Folder ' || n FROM made, generate_series(1, 10) AS n;
ANALYZE mailboxes, accounts
"""
report = partial(print, flush=True)


def draw_faults(draw: random.Random, names: Sequence[str]) -> Iterator[str]:
    """Yield the faults in rounds, each of which has all of them in another order."""
    while True:
        yield from draw.sample(names, len(names))


def find_longest_gap(times: Sequence[float], since: float) -> float:
    """Return the longest time between two successive moments, of which the later one is after `since`."""
    return max((later - earlier for earlier, later in itertools.pairwise(times) if later > since), default=0.0)


@contextlib.contextmanager
def probe_commits(cell: LocalCell) -> Iterator[list[float]]:
    """Commit directly on the primary all the time, and yield the moments of success: what Patroni alone achieves."""
    times = [time.monotonic()]
    stopping = threading.Event()

    def commit() -> None:
        while not stopping.wait(_PROBE_PAUSE):
            with contextlib.suppress(psycopg2.Error), contextlib.closing(cell.connect_to_primary()) as connection:
                while not stopping.is_set():
                    connection.cursor().execute("SELECT pg_logical_emit_message(true, 'probe', '')")
                    times.append(time.monotonic())
                    stopping.wait(_PROBE_PAUSE)

    threading.Thread(target=commit, daemon=True).start()
    try:
        yield times
    finally:
        stopping.set()


def run_fault(name: str, scene: FaultScene, load: AccountLoad) -> None:
    """Cause a fault, wait until the cell is whole again, and print the pause of deliveries."""
    cell, began = scene.cell, time.monotonic()
    with probe_commits(cell) if name == "switchover" else contextlib.nullcontext([]) as commit_times:
        FAULTS[name](scene)
        cell.wait_until(lambda: cell.is_replicated() and cell.is_serving(), f"the recovery from {name}")
        count = len(load.delivery_times)
        cell.wait_until(lambda: len(load.delivery_times) > count + 1, f"deliveries after {name}")
    direct = f", direct commits {find_longest_gap(commit_times, began):.1f} s" if commit_times else ""
    pause = find_longest_gap(load.delivery_times, began)
    report(f"{name:25} took {time.monotonic() - began:3.0f} s; deliveries paused {pause:4.1f} s{direct}")


def run_faults(cell: LocalCell, network: NetworkHosts, options: argparse.Namespace) -> list[str]:
    """Run the whole test on a cell that has not started yet, and return the problems."""
    with contextlib.ExitStack() as stack:
        second = None if options.one_cell else stack.enter_context(contextlib.closing(SecondCell(cell)))
        cell.start(report, before_nodes=None if second is None else second.start)
        for address in (STAYING, MOVING):
            cell.run_admin("accounts", "create", "--email", address, "--password-stdin", stdin=PASSWORD)
        if options.mailboxes:
            with contextlib.closing(cell.connect_to_primary("postgres")) as connection:
                connection.cursor().execute(_ADD_MAILBOXES, (options.mailboxes,))
                connection.cursor().execute("CHECKPOINT")
        hosts = (NODES[0], *(() if second is None else (second.node,)))
        receiver = stack.enter_context(WebhookSink(cell.addresses["client"]))
        for host in hosts:
            cell.run_admin("webhooks", "add", "all", receiver.url, host=host)
        loads = [AccountLoad(cell, address, options.seed) for address in (STAYING, MOVING)]
        movers = [] if second is None else [AccountMover(cell, MOVING, report)]
        for client in (*loads, *movers):
            client.start()
        cell.wait_until(lambda: all(len(load.delivery_times) > 5 for load in loads), "the first deliveries")
        draw, deadline = random.Random(options.seed), time.monotonic() + 60 * options.minutes
        for name in itertools.islice(draw_faults(draw, options.fault or list(FAULTS)), options.count):
            run_fault(name, FaultScene(cell, network, draw.uniform(*FAULT_SECONDS), draw.choice(NODES)), loads[0])
            if time.monotonic() > deadline:
                break
        problems = [problem for mover in movers for problem in mover.finish()]
        for load in loads:
            load.stop()
            problems += load.check_inbox(receiver)
            record = load.record
            report(f"{load.address}: {len(record.acknowledged)} acknowledged, {len(record.uids)} seen with their UIDs")
        report(f"{len(receiver.list_data())} events of deliveries, in {len(receiver.requests)} requests")
        # The mailboxes that SQL has added are not complete.
        for host in () if options.mailboxes else hosts:
            try:
                cell.run_admin("check", host=host)
            except CellFailure as error:
                problems.append(f"{host}: {error}")
        return problems


def parse_options() -> argparse.Namespace:
    """Return the options of the command line."""
    parser = argparse.ArgumentParser(prog="python -m tests.cluster.faults", description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="draws the faults, their lengths and the messages")
    parser.add_argument("--minutes", type=float, default=15, help="no fault begins after this time")
    parser.add_argument("--count", type=int, help="end after so many faults")
    parser.add_argument("--fault", action="append", choices=FAULTS, help="only this fault (repeatable)")
    parser.add_argument("--mailboxes", type=int, default=0, help="add so many empty mailboxes first")
    parser.add_argument("--one-cell", action="store_true", help="no second cell, and no moves")
    parser.add_argument("--logs", type=Path, help="a folder that gets the logs of all programs")
    return parser.parse_args()


def main() -> str | None:
    """Run the test, and return its problems."""
    options = parse_options()
    missing = list_missing_programs()
    if not (shutil.which("ip") and shutil.which("nft") and can_create_hosts()):
        missing.append("network namespaces are missing: apt-get install iproute2 nftables, and run this as root")
    if missing:
        return "\n".join(missing)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.closing(NetworkHosts(f"sora{os.getpid()}cell", len(HOST_NUMBERS))) as network:
        network.enter(HOST_NUMBERS["client"])
        cell = LocalCell(find_unused_first_port(), network)
        try:
            problems = run_faults(cell, network, options)
        except CellFailure as error:
            problems = [str(error)]
        finally:
            if options.logs is not None:
                options.logs.mkdir(parents=True, exist_ok=True)
                for log in cell.directory.glob("*/*.log"):
                    shutil.copyfile(log, options.logs / f"{log.parent.name}-{log.name}")
            cell.stop()
    report(f"seed {options.seed}: {len(problems)} problems")
    return "\n".join(problems) or None


if __name__ == "__main__":
    sys.exit(main())
