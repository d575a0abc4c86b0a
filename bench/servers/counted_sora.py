"""sora and its PostgreSQL under callgrind, with later work that runs in a fixed order.

Counting slows the server down about fifty times, but not its timers. Left alone, it would store a varying number of
journal segments and text packs, and close and reopen connections to the database.
"""

import contextlib
import os
import shlex
import signal
import subprocess
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path

import toml

from bench.callgrind import Callgrind
from bench.processes import ProcessTree
from bench.servers.server import ServerUnavailable
from bench.servers.sora import SoraServer, wait_for_work
from bench.servers.sora_database import SoraDatabase

GROUPS = ("worker", "jobs", "parent", "PostgreSQL")
TIMEOUT = 600.0
_DATABASE_SETTINGS = {"max_conn_idle_time": "1h", "connect_timeout": "1m", "query_timeout": "1h", "max_connections": 2}
"""The same connections serve from start to end, because a new one must plan each statement again."""
_LEASE_SECONDS = 3_600

Counts = dict[str, float]
"""Instructions, by the group of processes."""


class CountedSoraServer(SoraServer):
    """sora with one worker, which can be restarted under callgrind."""

    start_timeout = TIMEOUT

    def __init__(self, directory: Path, settings: str, checkout: Path | None) -> None:
        super().__init__(directory, settings, 1, checkout)
        self._callgrind = Callgrind(directory / "callgrind")
        self._postgres: subprocess.Popen[bytes] | None = None
        self._database: SoraDatabase
        self._groups: dict[int, str] = {}
        """The group of each process that was ever seen."""

    def restart_under_callgrind(self) -> None:
        """Restart without autovacuum, which would come at random moments."""
        self.settle()
        settings = tomllib.loads(self._settings)
        with self.open_database() as database:
            database.execute("ALTER SYSTEM SET autovacuum = off")
            database.execute("VACUUM ANALYZE")
            settings.setdefault("database", {}).update(_DATABASE_SETTINGS, hosts=[database.socket_directory])
        self._settings = toml.dumps(settings)
        self.stop()
        self.launcher = self._callgrind.make_launcher()
        last_command = next(self.state.rglob("postmaster.opts"))
        command = [*self.launcher, *shlex.split(last_command.read_text("utf-8"))]
        self._postgres = subprocess.Popen(  # noqa: S603  our own arguments
            command, user=last_command.owner(), group=last_command.group(), cwd="/", stderr=subprocess.DEVNULL
        )
        while not last_command.with_suffix(".pid").exists() and self._postgres.poll() is None:
            time.sleep(0.1)
        self.start()
        self._database = SoraDatabase(self.state)

    def stop(self) -> None:
        """End the server and its PostgreSQL."""
        super().stop()
        if self._postgres is not None:
            self._postgres.send_signal(signal.SIGQUIT)
            self._postgres.wait()

    def start_counting(self) -> None:
        """Count the instructions of all processes from now on."""
        self._callgrind.start_counting(self._list_processes())

    def collect_counts(self) -> Counts:
        """Return the instructions since the last call. Processes that were never seen are those of PostgreSQL."""
        counts = dict.fromkeys(GROUPS, 0.0)
        for pid, count in self._callgrind.collect_counts(self._list_processes()).items():
            if pid != self._database.backend_pid:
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

    @contextlib.contextmanager
    def run_burst(self) -> Iterator[None]:
        """Pause the jobs while a client works. Then wait for the upload, a segment, the text pack and its segment."""
        self._database.take_lease("text-packs", _LEASE_SECONDS)
        with self._gather_segment():
            with self.pause_process("sora jobs"):
                yield
            wait_for_work(self._database.count_staged_bodies, "uploads")
        with self._gather_segment():
            # A burst has enough texts for a pack, so they are due at once.
            self._database.take_lease("text-packs", 0)
            wait_for_work(self._database.count_waiting_texts, "text packs")

    @contextlib.contextmanager
    def _gather_segment(self) -> Iterator[None]:
        """Let all changes of a block go into one segment."""
        self._database.take_lease("journal", _LEASE_SECONDS)
        yield
        if self._database.take_lease("journal", 0):
            wait_for_work(self._database.count_journal_notes, "journal segment")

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
