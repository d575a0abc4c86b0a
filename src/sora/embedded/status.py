"""Reads the state of a PostgreSQL from its files and /proc: its version, its processes and their progress."""

import contextlib
import os
import signal
from pathlib import Path
from typing import Final

import attrs

from sora.storage.disk.root_access import act_in, find_last_owner

PORT: Final = 5432
"""The port in the name of the socket that sora uses; servers that run for a conversion use other ports."""
_PROC: Final = Path("/proc")
_STAT_MAX: Final = 4_096
"""Octets that are enough for the status line of a process."""
_WORKING_TITLES: Final = (b"postgres: startup", b"postgres: checkpointer")
"""The titles of the processes that recover and that write to disk."""


@attrs.frozen
class PostmasterLock:
    """The content of `postmaster.pid`."""

    pid: int
    port: int
    socket_dir: str
    status: str

    @property
    def is_ready(self) -> bool:
        """Whether the server has reported that it accepts connections at a unix socket."""
        return self.status == "ready" and bool(self.socket_dir)


@attrs.frozen
class PostgresProcess:
    """A PostgreSQL process; `ticks` is its processor time."""

    pid: int
    state: str
    ticks: int


def read_major_version(data: Path) -> int | None:
    """Return the major version that made a data directory, or None if there is none."""
    try:
        with act_in(data):
            return int((data / "PG_VERSION").read_text("ascii").strip())
    except (FileNotFoundError, ValueError):
        return None


def read_lock(data: Path) -> PostmasterLock | None:
    """Read `postmaster.pid`: process, directory, start, port, socket directory, address, memory, status."""
    try:
        with act_in(data):
            lines = (data / "postmaster.pid").read_text("utf-8", "replace").splitlines()
        pid, port = int(lines[0]), int(lines[3])
    except (OSError, IndexError, ValueError):
        return None
    socket_dir = lines[4].strip() if len(lines) > 4 else ""
    # libpq would take anything else for the names of hosts.
    if not socket_dir.startswith("/") or "," in socket_dir:
        socket_dir = ""
    return PostmasterLock(pid, port, socket_dir, lines[7].strip() if len(lines) > 7 else "starting")


def find_processes(data: Path) -> list[PostgresProcess]:
    """Return the PostgreSQL processes that work in a data directory."""
    if not (_PROC / "self" / "stat").exists():
        lock = read_lock(data)
        return [PostgresProcess(lock.pid, "?", 0)] if lock is not None and process_exists(lock.pid) else []
    if not data.exists():
        return []
    return [process for process in _find_by_program("postgres") if _works_in(process.pid, data)]


def find_initdb_processes(home: Path) -> list[int]:
    """Return the initdb processes that were started in a directory."""
    return (
        [process.pid for process in _find_by_program("initdb") if _works_in(process.pid, home)]
        if _PROC.is_dir()
        else []
    )


def _find_by_program(name: str) -> list[PostgresProcess]:
    """Return the running processes of a program."""
    processes = (_read_process(int(entry), name) for entry in os.listdir(_PROC) if entry.isdigit())
    return [process for process in processes if process is not None]


def _read_process(pid: int, name: str) -> PostgresProcess | None:
    """Return a process if it runs a program of this name, else None."""
    # Each start and stop reads this file of all processes several times, and file objects would triple the time.
    try:
        descriptor = os.open(f"{_PROC}/{pid}/stat", os.O_RDONLY)
        try:
            line = os.read(descriptor, _STAT_MAX)
        finally:
            os.close(descriptor)
    except OSError:
        return None
    called, _, rest = line.decode("utf-8", "replace").partition("(")[2].rpartition(") ")
    if called != name:
        return None
    fields = rest.split()
    return PostgresProcess(pid, fields[0], int(fields[11]) + int(fields[12])) if fields[0] != "Z" else None


def _works_in(pid: int, directory: Path) -> bool:
    try:
        status = directory.stat()
        if not os.path.samestat((_PROC / str(pid) / "cwd").stat(), status):
            return False
    except OSError:
        return False
    # A link must not make root signal the PostgreSQL of another account.
    owner = find_last_owner(directory)
    return owner is None or owner.uid == status.st_uid


def is_server_of(pid: int, data: Path) -> bool:
    """Return whether a process is a PostgreSQL that works in a data directory, without searching all processes."""
    return bool(read_process_state(pid)) and (not (_PROC / "self" / "stat").exists() or _works_in(pid, data))


def find_postmaster(data: Path) -> PostmasterLock | None:
    """Return the lock of the server that runs on a data directory, or None."""
    lock = read_lock(data)
    return lock if lock is not None and is_server_of(lock.pid, data) else None


def find_single_user_process(data: Path) -> int | None:
    """Return the process that works in a data directory without a server (`postgres --single`), or None."""
    lock = read_lock(data)
    return -lock.pid if lock is not None and lock.pid < 0 and is_server_of(-lock.pid, data) else None


def process_exists(pid: int) -> bool:
    """Return whether a process with this ID exists, of any account."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True


def read_process_state(pid: int) -> str:
    """Return the state letter of a PostgreSQL process from /proc, or an empty string if it has ended."""
    if not (_PROC / "self" / "stat").exists():
        return "?" if process_exists(pid) else ""
    process = _read_process(pid, "postgres")
    return process.state if process is not None else ""


def find_by_title(data: Path, titles: tuple[bytes, ...] = _WORKING_TITLES) -> list[PostgresProcess]:
    """Return the processes whose title begins with one of these texts."""
    processes = []
    for process in find_processes(data):
        with contextlib.suppress(OSError):
            if (_PROC / str(process.pid) / "cmdline").read_bytes().startswith(titles):
                processes.append(process)
    return processes


def is_recovering(data: Path) -> bool:
    """Return whether a server is recovering from a crash."""
    return bool(find_by_title(data, _WORKING_TITLES[:1]))


def resume_stopped_processes(data: Path) -> list[int]:
    """Continue the processes that a signal has stopped, and return their IDs."""
    stopped = [process.pid for process in find_processes(data) if process.state == "T"]
    for pid in stopped:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGCONT)
    return stopped


class PostgresProgress:
    """Detects whether a server that recovers or shuts down makes progress."""

    def __init__(self, data: Path) -> None:
        """Take the first measurement."""
        self._data = data
        self._former_ticks: dict[int, int] = {}

    def has_progressed(self) -> bool:
        """Return whether a process has used the processor or waited for a disk since the last call."""
        before, now = self._former_ticks, find_by_title(self._data)
        self._former_ticks = {process.pid: process.ticks for process in now}
        return any(process.state == "D" or before.get(process.pid) != process.ticks for process in now)
