"""`python -m bench --instructions`: the instructions of everyday operations, with their later work.

Counting slows the server down about fifty times, but not its timers. So the jobs process is paused while the client
works, and then finds all changes at once, as after a burst at full speed. What idling costs is subtracted.
"""

import argparse
import contextlib
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

from bench.callgrind import Callgrind
from bench.driver import ConnectionScripts, LoadDriver
from bench.measurement import BenchmarkSizes, Measurement
from bench.messages import make_message
from bench.processes import ProcessTree
from bench.report import format_table, print_line
from bench.scripts import make_append, make_command, make_delivery, make_phone_session
from bench.servers.server import ServerUnavailable, make_address
from bench.servers.sora import SoraServer
from bench.workloads.deliveries import SMALL, message_numbers

_GROUPS = ("worker", "jobs", "parent", "PostgreSQL")
_READER, _RECIPIENT = 1, 2
_INBOX_SIZE = 200
_FIRST_RUN_COUNT = 20
"""Operations that are not counted, because they fill caches and prepare statements."""
_QUIET_SECONDS = 12
"""Time for the last rounds of the jobs."""
_IDLE_SECONDS = 20
_TIMEOUT = 600.0

Counts = dict[str, float]
"""Instructions, by the group of processes."""


def _make_stores(measurement: Measurement, count: int) -> ConnectionScripts:
    (connection,) = measurement.open_imap(first_user=_READER, mailbox="INBOX")
    commands = (f"STORE {n // 2 % _INBOX_SIZE + 1} {'+-'[n % 2]}FLAGS (\\Flagged)" for n in range(count))
    return connection, [[make_command(command)] for command in commands]


def _make_appends(measurement: Measurement, count: int) -> ConnectionScripts:
    (connection,) = measurement.open_imap(first_user=_RECIPIENT)
    return connection, [[make_append("Archive", make_message(next(message_numbers), SMALL))] for _ in range(count)]


def _make_deliveries(measurement: Measurement, count: int) -> ConnectionScripts:
    (connection,) = measurement.open_lmtp(1)
    messages = (make_message(next(message_numbers), SMALL) for _ in range(count))
    return connection, [make_delivery(message, make_address(_RECIPIENT)) for message in messages]


def _make_phone_sessions(measurement: Measurement, count: int) -> ConnectionScripts:
    connection = measurement.add_connection(measurement.server.imap, reconnects=True)
    chance = Random(count)  # noqa: S311  no secret
    return connection, [make_phone_session(make_address(_READER), _INBOX_SIZE, chance) for _ in range(count)]


_OPERATIONS: dict[str, tuple[Callable[[Measurement, int], ConnectionScripts], int]] = {
    "store": (_make_stores, 600),
    "append": (_make_appends, 250),
    "deliver": (_make_deliveries, 250),
    "phone": (_make_phone_sessions, 150),
}
"""The function that makes the scripts of an operation, and how many are counted."""


class CountedSoraServer(SoraServer):
    """sora with one worker, which can be restarted under callgrind."""

    start_timeout = _TIMEOUT

    def __init__(self, directory: Path, settings: str, checkout: Path | None) -> None:
        super().__init__(directory, settings, 1, checkout)
        self._callgrind = Callgrind(directory / "callgrind")
        self._postgres: subprocess.Popen[bytes] | None = None
        self._groups: dict[int, str] = {}
        """The group of each process that was ever seen."""

    def restart_under_callgrind(self) -> None:
        """Restart without autovacuum, which would come at random moments."""
        with self.open_database() as database:
            database.execute("ALTER SYSTEM SET autovacuum = off")
            database.execute("VACUUM ANALYZE")
        self.stop()
        self.launcher = self._callgrind.make_launcher("twistd")
        # sora adopts a PostgreSQL that runs already.
        last_command = next(self.state.rglob("postmaster.opts"))
        command = [*self._callgrind.make_launcher("postgres"), *shlex.split(last_command.read_text("utf-8"))]
        self._postgres = subprocess.Popen(  # noqa: S603  our own arguments
            command, user=last_command.owner(), group=last_command.group(), cwd="/", stderr=subprocess.DEVNULL
        )
        while not last_command.with_suffix(".pid").exists() and self._postgres.poll() is None:
            time.sleep(0.1)
        self.start()

    def stop(self) -> None:
        """End the server and its PostgreSQL."""
        super().stop()
        if self._postgres is not None:
            self._postgres.send_signal(signal.SIGQUIT)
            self._postgres.wait()

    @contextlib.contextmanager
    def count_instructions(self) -> Iterator[None]:
        """Count the instructions of all processes."""
        # Valgrind 3.19 cannot deliver the SIGCHLD for a paused child to the fork server, and ends it.
        with self.pause_process("sora template"):
            self._callgrind.start_counting(self._list_processes())
            yield

    def collect_counts(self) -> Counts:
        """Return the instructions since the last call. Processes that were never seen are those of PostgreSQL."""
        counts = dict.fromkeys(_GROUPS, 0.0)
        for pid, count in self._callgrind.collect_counts(self._list_processes()).items():
            counts[self._groups.get(pid, "PostgreSQL")] += count
        if not all(counts.values()):
            raise ServerUnavailable(f"a process has ended: {(self.directory / 'output.log').read_text()[-4000:]}")
        return counts

    @contextlib.contextmanager
    def pause_process(self, name: str) -> Iterator[None]:
        """Keep one of sora's processes from running."""
        pid = next(pid for pid in self.processes.list_pids() if Path(f"/proc/{pid}/comm").read_text().strip() == name)
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    def finish_later_work(self) -> None:
        """Wait for the uploads, the text packs and the journal."""
        time.sleep(_QUIET_SECONDS)
        self.settle()
        time.sleep(_QUIET_SECONDS)

    def _list_processes(self) -> dict[int, str]:
        assert self._postgres is not None  # noqa: S101  for the type
        running = dict.fromkeys(ProcessTree(self._postgres.pid, {}, "").list_pids(), "PostgreSQL")
        for pid in self.processes.list_pids():
            with contextlib.suppress(OSError):
                if group := find_group(Path(f"/proc/{pid}/cmdline").read_bytes()):
                    running[pid] = group
        self._groups |= running
        return running


def find_group(command_line: bytes) -> str | None:
    """Return the group of one of sora's processes; None for the fork server and parsers, which have no work here."""
    program, _, role = command_line.partition(b" ")
    if program != b"sora":
        return "parent" if b"--nodaemon" in command_line else None
    return next((group for group in ("worker", "jobs") if role.startswith(group.encode())), None)


def _warm_up(server: CountedSoraServer, names: list[str]) -> Measurement:
    """Fill an inbox, restart the server under callgrind, and run each operation a few times."""
    measurement = Measurement(server, BenchmarkSizes(), LoadDriver())
    measurement.driver.answer_timeout = _TIMEOUT
    measurement.fill_inboxes([_READER], _INBOX_SIZE)
    measurement.close_connections()
    server.restart_under_callgrind()
    for name in names:
        measurement.prepare([_OPERATIONS[name][0](measurement, _FIRST_RUN_COUNT)])
    measurement.close_connections()
    server.finish_later_work()
    return measurement


def _count_idling(server: CountedSoraServer) -> Counts:
    """Return the instructions of an idle second: the least of three samples, because a late job can fall into one."""
    samples = []
    server.collect_counts()
    for _ in range(3):
        start = time.monotonic()
        time.sleep(_IDLE_SECONDS)
        samples.append((server.collect_counts(), time.monotonic() - start))
    return {group: min(counts[group] / seconds for counts, seconds in samples) for group in _GROUPS}


def _count_operations(server: CountedSoraServer, measurement: Measurement, names: list[str]) -> dict[str, Counts]:
    """Return the instructions of one operation of each kind."""
    results = {}
    for name in names:
        print_line(f"counting {name}")
        make_scripts, count = _OPERATIONS[name]
        scripts = make_scripts(measurement, count)
        server.collect_counts()
        start = time.monotonic()
        with server.pause_process("sora jobs"):
            measurement.prepare([scripts])
        server.finish_later_work()
        results[name] = server.collect_counts(), time.monotonic() - start
        measurement.close_connections()
    idling = _count_idling(server)
    return {
        name: {group: max(0.0, counts[group] - idling[group] * seconds) / _OPERATIONS[name][1] for group in _GROUPS}
        for name, (counts, seconds) in results.items()
    }


def run_instruction_count(options: argparse.Namespace) -> int:
    """Print the thousands of instructions of each operation."""
    names = options.only or list(_OPERATIONS)
    if unknown := [name for name in names if name not in _OPERATIONS]:
        raise SystemExit(f"unknown operation {unknown[0]}; choose from {', '.join(_OPERATIONS)}")
    if shutil.which("valgrind") is None:
        raise SystemExit("--instructions needs Valgrind: apt-get install valgrind")
    settings = options.settings.read_text("utf-8") if options.settings is not None else ""
    with tempfile.TemporaryDirectory(prefix="mail-bench-", ignore_cleanup_errors=True) as directory:
        server = CountedSoraServer(Path(directory), settings, options.checkout)
        try:
            server.set_up()
            measurement = _warm_up(server, names)
            with server.count_instructions():
                results = _count_operations(server, measurement, names)
        finally:
            server.stop()
    rows = [
        [name, *(f"{count / 1000:,.0f}" for count in (*counts.values(), sum(counts.values())))]
        for name, counts in results.items()
    ]
    headings = ["thousand instructions", *_GROUPS, "all"]
    sys.stdout.write(format_table(headings, rows, range(1, len(headings))) + "\n")
    if options.json is not None:
        options.json.write_text(json.dumps(results, indent=1) + "\n", "utf-8")
    return 0
