"""Reads the state of a PostgreSQL from its files and /proc: its version, its processes and their progress."""

import contextlib
import os
import signal
import socket
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import attrs

from sora.core.system.file_status import is_folder, is_present
from sora.storage.disk.root_access import FileOwner, act_as, act_in, find_last_owner

PORT: Final = 5432
"""The port in the name of the socket that sora uses; servers that run for a conversion use other ports."""
_PROC: Final = Path("/proc")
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
    except FileNotFoundError, ValueError:
        return None


def read_lock(data: Path) -> PostmasterLock | None:
    """Read `postmaster.pid`: process, directory, start, port, socket directory, address, memory, status."""
    try:
        with act_in(data):
            lines = (data / "postmaster.pid").read_text("utf-8", "replace").splitlines()
        pid, port = int(lines[0]), int(lines[3])
    except OSError, IndexError, ValueError:
        return None
    socket_dir = lines[4].strip() if len(lines) > 4 else ""
    # libpq would take anything else for the names of hosts.
    if not socket_dir.startswith("/") or "," in socket_dir:
        socket_dir = ""
    return PostmasterLock(pid, port, socket_dir, lines[7].strip() if len(lines) > 7 else "starting")


def is_listening(socket_dir: Path) -> bool:
    """Return whether a server has its socket in a directory, even if its processes cannot be seen from here."""
    with contextlib.suppress(OSError), act_in(socket_dir.parent), socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        probe.connect(str(socket_dir / f".s.PGSQL.{PORT}"))
        return "," not in str(socket_dir)
    return False


def find_processes(data: Path) -> list[PostgresProcess]:
    """Return the PostgreSQL processes that work in a data directory."""
    if not is_present(_PROC / "self" / "stat"):
        lock = read_lock(data)
        return [PostgresProcess(lock.pid, "?", 0)] if lock is not None and process_exists(lock.pid) else []
    return _find_by_program("postgres", data)


def find_initdb_processes(home: Path) -> list[int]:
    """Return the initdb processes that were started in a directory."""
    return [process.pid for process in _find_by_program("initdb", home)] if is_folder(_PROC) else []


def _find_by_program(name: str, directory: Path) -> list[PostgresProcess]:
    """Return the running processes of a program that work in a directory."""
    pids = (int(entry) for entry in os.listdir(_PROC) if entry.isdigit())
    processes = (_read_process(pid, name) for pid in _select_working_in(pids, directory))
    return [process for process in processes if process is not None]


def _read_process(pid: int, name: str) -> PostgresProcess | None:
    """Return a process if it runs a program of this name, else None."""
    try:
        line = (_PROC / str(pid) / "stat").read_bytes()
    except OSError:
        return None
    called, _, rest = line.decode("utf-8", "replace").partition("(")[2].rpartition(") ")
    if called != name:
        return None
    fields = rest.split()
    return PostgresProcess(pid, fields[0], int(fields[11]) + int(fields[12])) if fields[0] != "Z" else None


def _select_working_in(pids: Iterable[int], directory: Path) -> list[int]:
    """Return those of some processes whose working directory is the given one."""
    try:
        status = directory.stat()
    except OSError:
        return []
    # A link must not make root signal the PostgreSQL of another account.
    owner = find_last_owner(directory)
    if owner is not None and owner.uid != status.st_uid:
        return []
    working = []
    for pid in pids:
        with contextlib.suppress(OSError):
            if os.path.samestat(_stat_working_directory(pid, owner), status):
                working.append(pid)
    return working


def _stat_working_directory(pid: int, owner: FileOwner | None) -> os.stat_result:
    # Each start and stop asks this of all processes several times, and `Path` would triple the time.
    link = f"{_PROC}/{pid}/cwd"
    try:
        return os.stat(link)
    except PermissionError:
        if owner is None:
            raise
    # In a container, root lacks CAP_SYS_PTRACE, and sees this only with the rights of the process's account.
    with act_as(owner):
        return os.stat(link)


def is_server_of(pid: int, data: Path) -> bool:
    """Return whether a process is a PostgreSQL that works in a data directory, without searching all processes."""
    if not read_process_state(pid):
        return False
    return not is_present(_PROC / "self" / "stat") or bool(_select_working_in([pid], data))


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
    if not is_present(_PROC / "self" / "stat"):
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
