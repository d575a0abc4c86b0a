"""Runs a test command, and pauses its processes at random moments: `python -m tests.pauses SEED COMMAND ...`.

A busy machine does the same to a newcomer's first run. A test that fails here assumes that something is quick, or that
two things happen in an order which nothing enforces. The seed decides the moments, lengths and kinds of the pauses.
Which test meets them depends on the machine, so a seed does not repeat a failure exactly.

It runs within `tests.contained`, whose directory tells which processes belong to the run.
"""

import contextlib
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from typing import Final, NamedTuple

from tests.contained import DIRECTORY_PREFIX, find_processes

PAUSE_SECONDS: Final = (0.05, 1.5)
"""The shortest and the longest pause."""
GAP_SECONDS: Final = (0.0, 0.5)
"""The shortest and the longest time between two pauses."""


class ProcessStatus(NamedTuple):
    """The facts of `/proc/PID/status` that decide about a pause."""

    parent: int
    is_postgres: bool
    is_stopped: bool
    has_pending_stop: bool


def read_status(pid: int) -> ProcessStatus | None:
    """Return the status of a process, or None if it has ended."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text(errors="replace").splitlines()
    except OSError:
        return None
    fields = dict(line.split(":\t", 1) for line in lines if ":\t" in line)
    return ProcessStatus(
        parent=int(fields["PPid"]),
        is_postgres=fields["Name"] == "postgres",
        is_stopped=fields["State"].startswith("T"),
        has_pending_stop=bool(int(fields["ShdPnd"], 16) >> (signal.SIGSTOP - 1) & 1),
    )


def choose_processes(running: dict[int, ProcessStatus], chance: random.Random) -> list[int]:
    """Return one process, a process with all that it has started, or all of PostgreSQL.

    PostgreSQL has many idle processes, so the single ones are chosen among the others.
    """
    kind, position = chance.choice(("one", "one", "family", "family", "postgres")), chance.random()
    others = sorted(pid for pid, status in running.items() if not status.is_postgres)
    if kind == "postgres" or not others:
        return [pid for pid, status in running.items() if status.is_postgres]
    chosen = [others[int(position * len(others))]]
    if kind == "family":
        children = defaultdict(list)
        for pid, status in running.items():
            children[status.parent].append(pid)
        for pid in chosen:
            chosen += children[pid]
    return chosen


def pause_processes(pids: list[int], seconds: float) -> None:
    """Stop processes for a time. One that a test stops meanwhile stays stopped, until the test continues it."""
    try:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)
        time.sleep(seconds)
    finally:
        for pid in pids:
            if (status := read_status(pid)) and not (status.is_stopped and status.has_pending_stop):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)


def main(seed: str, *command: str) -> int:
    """Run a command with pauses, and return its exit status."""
    directory = Path(tempfile.gettempdir())
    if not directory.name.startswith(DIRECTORY_PREFIX):
        sys.exit("tests.pauses must run within tests.contained: use `make test-pauses`")
    chance, count = random.Random(seed), 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    process = subprocess.Popen(command)
    while process.poll() is None:
        time.sleep(chance.uniform(*GAP_SECONDS))
        statuses = {pid: read_status(pid) for pid in find_processes(directory)}
        running = {pid: status for pid, status in statuses.items() if status and not status.is_stopped}
        pause_processes(choose_processes(running, chance), chance.uniform(*PAUSE_SECONDS))
        count += 1
    sys.stdout.write(f"{count} pauses with the seed {seed}\n")
    return process.returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
