"""The lock of a state directory: one process holds it, and the system releases it when that process ends."""

import contextlib
import fcntl
import os
from collections.abc import Callable
from pathlib import Path
from typing import IO, Final

from sora.aio import Reactor, sleep
from sora.core.errors import ConfigurationInvalid
from sora.core.system.file_status import is_present
from sora.storage.disk.root_access import act_as_owner

LOCK_FILE: Final = "postgres.lock"
WAIT_MAX: Final = 70.0
"""Seconds to wait for a process that holds the lock for a short time: longer than PostgreSQL needs to stop."""
ENDING: Final = "ending"
"""Purpose: stops the PostgreSQL of a server that was killed."""
COMMAND: Final = "command"
"""Purpose: a `sora-admin` command that has started PostgreSQL for itself."""
_POLL_INTERVAL: Final = 0.05


class StateInUse(ConfigurationInvalid):
    """Another process serves the state directory."""


class StateLock:
    """The right to run the embedded PostgreSQL of a state directory."""

    def __init__(self, state: Path) -> None:
        """The state directory need not exist yet."""
        self._state = state
        self._file: IO[str] | None = None

    @property
    def is_held(self) -> bool:
        """Whether this process holds the lock."""
        return self._file is not None

    async def acquire(self, reactor: Reactor) -> None:
        """Take the lock; waits if it is held only for a short time. Raises `ConfigurationInvalid`, `OSError`."""
        deadline = reactor.seconds() + WAIT_MAX
        while not self.try_acquire():
            pid, doing = self._read_holder()
            if doing not in (ENDING, COMMAND) or reactor.seconds() >= deadline:
                raise StateInUse([f"process {pid} serves the state directory {self._state} already"])
            await sleep(reactor, _POLL_INTERVAL)

    async def acquire_or_find[T](self, reactor: Reactor, find_other: Callable[[], T | None]) -> T | None:
        """Take the lock, or return what `find_other` finds while another process has it. Raises as `acquire`."""
        deadline = reactor.seconds() + WAIT_MAX
        while not self.try_acquire(COMMAND):
            other = find_other()
            if other is not None:
                return other
            if reactor.seconds() >= deadline:
                pid = self._read_holder()[0]
                problem = f"process {pid} has the state directory {self._state} and does not serve commands"
                raise ConfigurationInvalid([f"{problem}; if it is in another container, run the command there"])
            await sleep(reactor, _POLL_INTERVAL)
        return None

    def _read_holder(self) -> tuple[str, str]:
        with act_as_owner(self._state):
            pid, _, purpose = (self._state / LOCK_FILE).read_text("ascii", "replace").strip().partition(" ")
        return pid, purpose

    def try_acquire(self, purpose: str = "") -> bool:
        """Take the lock if it is free; returns whether we have it. `purpose`: it is held only for a short time."""
        owner = open_lock_file(self._state / LOCK_FILE)
        try:
            fcntl.flock(owner, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            owner.close()
            return False
        # The process ID is only information for others: a full disk must not prevent the start.
        with contextlib.suppress(OSError):
            owner.truncate(0)
            owner.write(f"{os.getpid()} {purpose}".strip() + "\n")
            owner.flush()
        self._file = owner
        return True

    def release(self) -> None:
        """Release the lock; does nothing without it."""
        if self._file is not None:
            with contextlib.suppress(OSError):
                self._file.close()
            self._file = None


def _open_without_link(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOFOLLOW, 0o666)


def open_lock_file(path: Path) -> IO[str]:
    """Open a file to be locked. Root opens it as the directory's owner, so that the owner can lock it too."""
    with act_as_owner(path.parent):
        try:
            return open(path, "a+", encoding="ascii", opener=_open_without_link)
        except PermissionError as error:
            if not is_present(path):
                raise PermissionError(error.errno, error.strerror, str(path.parent)) from None
            # The file belongs to root, but the directory is ours: replace the file if no process holds it.
            with open(path, encoding="ascii") as former:
                try:
                    fcntl.flock(former, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    return open(path, encoding="ascii")
                path.unlink()
            return open_lock_file(path)
