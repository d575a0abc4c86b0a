"""Runs a test command and removes all that it leaves behind: `python -m tests.contained COMMAND ...`.

All temporary files are in one directory, which the command and its processes get as `TMPDIR`. When this process has
ended for any reason, a watcher process cleans up: it ends all processes of the run, which have the directory in their
environment or work there, unmounts what is mounted there, and deletes the directory. If the watcher was killed as well,
the next run cleans up: the lock of the directory is free then.

Unless `TMPDIR` is set, the directory is in memory if there is room, because tests create and delete many databases.
"""

import contextlib
import ctypes
import fcntl
import math
import os
import shutil
import signal
import stat
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

_PR_SET_PDEATHSIG: Final = 1
COMMAND_END_TIMEOUT: Final = int(os.environ.get("SORA_END_TIMEOUT", "1"))
"""Seconds that the command of an interrupted run has to end. Trial would first wait for the tests that are running."""
TERMINATION_SECONDS: Final = 1.5
"""Seconds in which the remaining processes get SIGTERM. After that they get SIGKILL."""
PROCESSES_TIMEOUT: Final = 30.0
"""Seconds after which the watcher ignores processes that do not end."""
DELETION_THREADS: Final = 32
"""Files that are deleted at once. On disks that discard freed blocks, each deletion waits for the disk."""
DELETION_TIMEOUT: Final = 1.5
"""Seconds in which the files of an interrupted run are deleted. The next run deletes the others."""
LOG_FOLDER: Final = "trial"
"""The folder for trial's files in the directory of the run."""
FAILED_LOGS: Final = Path("_trial_temp_failed")
"""The folder in the checkout that gets the logs of a failed run."""
MEMORY_FOLDER: Final = Path("/dev/shm")
MEMORY_NEEDED: Final = 3 << 30
"""Octets that must be free in `MEMORY_FOLDER`: `make test` uses a third of that on two processors."""
PARENT_LENGTH_MAX: Final = 20
"""Bytes in the path of the folder for runs. The path of a socket far below it has at most 107."""
DIRECTORY_PREFIX: Final = "sora-run-"
NAMESPACE_PREFIX: Final = "netns-"
"""The prefix of files in the directory that name the network namespaces of the run."""


def main(command: list[str]) -> int:
    """Run a command and return its exit status. `{logs}` in its arguments stands for trial's folder."""
    make_handles_sigint = _handles_sigint(os.getppid())
    parent = choose_parent_folder()
    clean_up_killed_runs(parent)
    directory, lock = make_locked_directory(parent)
    # Root starts some servers as other users.
    directory.chmod(0o1777)
    os.umask(0o022)
    outcome_reader, outcome_writer = os.pipe()
    watcher = subprocess.Popen(
        [sys.executable, "-m", "tests.contained", "--watch", str(directory)],
        stdin=outcome_reader,
        pass_fds=[lock],
        start_new_session=True,
        cwd=Path(__file__).parents[1],
    )
    os.close(outcome_reader)
    if sys.platform == "linux":
        # The run also ends when its parent process is killed.
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    environment = {**os.environ, "TMPDIR": str(directory)}
    command = [word.replace("{logs}", str(directory / LOG_FOLDER)) for word in command]
    interruptions: list[int] = []
    processes: list[subprocess.Popen[bytes]] = []

    def interrupt(number: int, _: object) -> None:
        interruptions.append(number)
        for process in processes:
            if number != signal.SIGINT:  # which a terminal sends to the command as well
                process.send_signal(number)
        signal.alarm(COMMAND_END_TIMEOUT)

    def kill(*_: object) -> None:
        for process in processes:
            process.kill()

    signal.signal(signal.SIGALRM, kill)
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, interrupt)
    with subprocess.Popen(command, env=environment) as process:
        processes.append(process)
        if interruptions:
            process.terminate()
        while (status := _wait_briefly(process)) is None:
            # If only make gets SIGINT, it removes its handler and waits for this process.
            if make_handles_sigint and not interruptions and not _handles_sigint(os.getppid()):
                interrupt(signal.SIGTERM, None)
    os.write(outcome_writer, b"interrupted" if interruptions else b"failed" if status else b"succeeded")
    os.close(outcome_writer)
    watcher.wait()
    return status if status >= 0 else 128 - status


def make_locked_directory(parent: Path) -> tuple[Path, int]:
    """Return a new directory and its lock. Another starting run may remove one that is not locked yet."""
    while True:
        directory = Path(tempfile.mkdtemp(prefix=DIRECTORY_PREFIX, dir=parent))
        with contextlib.suppress(FileNotFoundError):
            lock = os.open(directory, os.O_RDONLY)
            fcntl.flock(lock, fcntl.LOCK_EX)
            if directory.exists():
                return directory, lock
            os.close(lock)


def choose_parent_folder() -> Path:
    """Return the folder in which a run gets its directory. Tests must be able to execute programs there."""
    if "TMPDIR" not in os.environ and os.access(MEMORY_FOLDER, os.W_OK):
        system = os.statvfs(MEMORY_FOLDER)
        if system.f_bavail * system.f_frsize >= MEMORY_NEEDED and not system.f_flag & os.ST_NOEXEC:
            return MEMORY_FOLDER
    folder = Path(tempfile.gettempdir())
    is_closed = os.geteuid() == 0 and not all(one.stat().st_mode & stat.S_IXOTH for one in (folder, *folder.parents))
    is_within_run = DIRECTORY_PREFIX in str(folder)
    if is_within_run or not (is_closed or len(bytes(folder)) > PARENT_LENGTH_MAX):
        return folder
    reason = "closed to the account of PostgreSQL" if is_closed else "too long for the paths of sockets"
    sys.stderr.write(f"The tests use /tmp, because {folder} is {reason}.\n")
    return Path("/tmp")


def _wait_briefly(process: "subprocess.Popen[bytes]") -> int | None:
    """Return the exit status of a process if it ends within half a second, otherwise None."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        return process.wait(0.5)
    return None


def _handles_sigint(pid: int) -> bool:
    """Return whether a process has a handler for SIGINT."""
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("SigCgt:"):
                return bool(int(line.split()[1], 16) >> (signal.SIGINT - 1) & 1)
    return False


def watch_run(directory: Path) -> None:
    """Read the outcome of a run from standard input, which ends with the run, and clean up."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    outcome = sys.stdin.buffer.read()
    end_processes(directory)
    if outcome == b"failed" and (directory / LOG_FOLDER).is_dir():
        shutil.rmtree(FAILED_LOGS, ignore_errors=True)
        for log in filter(Path.is_file, (directory / LOG_FOLDER).rglob("*.log")):
            copy = FAILED_LOGS / log.relative_to(directory / LOG_FOLDER)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(log, copy)
        sys.stderr.write(f"the logs are in {FAILED_LOGS.absolute()}\n")
    remove_directory(directory, DELETION_TIMEOUT if outcome == b"interrupted" else math.inf)


def clean_up_killed_runs(parent: Path) -> None:
    """Clean up after runs that were killed together with their watchers."""
    for directory in parent.glob(f"{DIRECTORY_PREFIX}*"):
        with contextlib.suppress(OSError):  # the run is active or of another user, or its directory was just removed
            lock = os.open(directory, os.O_RDONLY)
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                end_processes(directory)
                remove_directory(directory)
            finally:
                os.close(lock)


def remove_directory(directory: Path, timeout: float = math.inf) -> None:
    """Delete the directory of a run, its network namespaces and its mounts; stop after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    for file in directory.glob(f"{NAMESPACE_PREFIX}*"):
        namespace = file.name.removeprefix(NAMESPACE_PREFIX)
        subprocess.run(["ip", "netns", "delete", namespace], capture_output=True, check=False)
    if sys.platform == "linux":
        mount_points = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
        for mount_point in reversed(mount_points):
            if Path(mount_point).is_relative_to(directory):
                subprocess.run(["umount", "-l", mount_point], capture_output=True, check=False)
    files = [os.path.join(folder, name) for folder, _, names in os.walk(directory) for name in names]
    with ThreadPoolExecutor(DELETION_THREADS) as pool:
        list(pool.map(partial(_delete_file, deadline), files))
    if time.monotonic() < deadline:
        shutil.rmtree(directory, ignore_errors=True)


def _delete_file(deadline: float, path: str) -> None:
    """Delete a file, unless the deadline has passed."""
    if time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            os.unlink(path)


def end_processes(directory: Path) -> None:
    """End all processes of a run."""
    start = time.monotonic()
    while (pids := find_processes(directory)) and time.monotonic() < start + PROCESSES_TIMEOUT:
        number = signal.SIGTERM if time.monotonic() < start + TERMINATION_SECONDS else signal.SIGKILL
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        time.sleep(0.2)


def find_processes(directory: Path) -> list[int]:
    """Return the processes of a run, except this one. They have its directory in their environment, or work there."""
    entry = b"\0TMPDIR=" + os.fsencode(directory)
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            environment = b"\0" + (process / "environ").read_bytes() + b"\0"
            has_directory = entry + b"\0" in environment or entry + b"/" in environment
            if has_directory or Path(os.readlink(process / "cwd")).is_relative_to(directory):
                pids.append(int(process.name))
    return [pid for pid in pids if pid != os.getpid()]


if __name__ == "__main__":
    if sys.argv[1] == "--watch":
        watch_run(Path(sys.argv[2]))
    else:
        sys.exit(main(sys.argv[1:]))
