"""Runs third-party programs with their own home directory and a timeout, and reports their output on failure."""

import ctypes
import errno
import itertools
import os
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.contained import DIRECTORY_PREFIX
from tests.support.host_guard import FIRST_TEST_PORT, PROGRAMS_VARIABLE

BIN = Path(sys.executable).parent
CHECKOUT = Path(__file__).parents[2]
TIMEOUT = 60.0
START_TIMEOUT = 60.0
PORTS = range(FIRST_TEST_PORT, 32_000)
_SHUFFLED_PORTS = itertools.cycle(secrets.SystemRandom().sample(PORTS, len(PORTS)))
"""No port is handed out twice in a test, even if nothing listens on the earlier ones yet."""
_PAUSE = 0.02
_PR_SET_PDEATHSIG = 1


class ProgramFailed(AssertionError):
    """A program ended with a status that the test did not expect."""


def environment(home: Path | None = None) -> dict[str, str]:
    """Return our environment with the C locale and another home directory."""
    kept = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("LC_", "LANG", "PG", "PYTHON", "SSL_CERT_FILE", "XDG_"))
    }
    kept["LC_ALL"] = "C.UTF-8"
    if PROGRAMS_VARIABLE not in kept:
        kept["PATH"] = os.pathsep.join((kept.get("PATH", os.defpath), "/usr/sbin", "/sbin"))
    if home is not None:
        kept["HOME"] = str(home)
    return kept


def run(
    *command: str,
    home: Path | None = None,
    stdin: str = "",
    timeout: float = TIMEOUT,
    expect: int | None = 0,
) -> "subprocess.CompletedProcess[str]":
    """Run a program to its end. Raises `ProgramFailed` with its output unless it ends with `expect` (None: any)."""
    done = subprocess.run(
        command,
        input=stdin.encode(),
        capture_output=True,
        timeout=timeout,
        env=environment(home),
        cwd=home or CHECKOUT,
        check=False,
    )
    stdout, stderr = (output.decode("utf-8", "replace") for output in (done.stdout, done.stderr))
    if expect is not None and done.returncode != expect:
        raise ProgramFailed(f"{command[0]} ended with status {done.returncode}:\n{stdout}\n{stderr}")
    return subprocess.CompletedProcess(command, done.returncode, stdout, stderr)


def free_ports(count: int, host: str = "127.0.0.1") -> list[int]:
    """Return unused ports of a loopback address.

    They are drawn at random from below the ephemeral range, so that parallel test runs are unlikely to collide.
    """
    found: list[int] = []
    while len(found) < count:
        port = next(_SHUFFLED_PORTS)
        if not _reserve_port(port):
            continue
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            try:
                probe.bind((host, port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                found.append(port)
    return found


def _reserve_port(port: int) -> bool:
    """Tell whether no other process of this test run has drawn a port, which its server may not have opened yet."""
    folder = Path(tempfile.gettempdir())
    if folder.name.startswith(DIRECTORY_PREFIX):
        try:
            (folder / f"port-{port}").touch(exist_ok=False)
        except FileExistsError:
            return False
    return True


def wait_until_listening(port: int, process: "subprocess.Popen[Any]", log: Path, limit: float = START_TIMEOUT) -> None:
    """Wait until a port answers. Raises `RuntimeError` with the log if the process ends or time is up."""
    deadline = time.monotonic() + limit
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
            return
        except OSError:
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"port {port} does not answer:\n{log.read_text('utf-8', 'replace')}") from None
            time.sleep(_PAUSE)


def die_with_parent() -> None:
    """Ask Linux to terminate this child if the test process is killed."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
