"""Starts and stops `twistd sora` with a test's own configuration. `lab.Lab` adds a configuration and accounts."""

import contextlib
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from tests.support.programs import BIN, die_with_parent, wait_until_listening
from tests.support.warm import Program, Started

TWISTD: Final = ("twistd", "--nodaemon", "--pidfile=")
TWISTD_WITH_LOGGER: Final = (*TWISTD, "--logger", "sora.observe.log.observer")
STOP_TIMEOUT: Final = 150.0


def start_sora(
    config: Path,
    log: Path,
    *options: str,
    ports: Iterable[int] = (),
    command: Sequence[str] = (*TWISTD, "sora"),
    output: Path | None = None,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    launch: Callable[..., Started] = Program,
) -> Started:
    """Start a server, and return its process when the `ports` answer. If one does not, the server is stopped.

    The standard output goes to `output`, or else to the log. `launch` is `warm.Program` or `launch_cold`.
    """
    with log.open("ab") as stderr, (output or log).open("ab") as stdout:
        process = launch(*command, "--config", str(config), *options, stdout=stdout, stderr=stderr, cwd=cwd, env=env)
    try:
        for port in ports:
            wait_until_listening(port, process, log)
    except BaseException:
        stop_sora(process)
        raise
    return process


def launch_cold(
    program: str, *words: str, prefix: Sequence[str] = (), prepare: Callable[[], None] = die_with_parent, **options: Any
) -> Started:
    """Start a program that imports everything itself, behind a `prefix` such as `ip netns exec`.

    `prepare` runs in the child, and must take no lock.
    """
    command = [*prefix, str(BIN / program), *words]
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True, preexec_fn=prepare, **options)  # noqa: PLW1509


def stop_sora(process: Started) -> int:
    """Stop a server as a supervisor does, and return its exit status. One that does not end is killed."""
    process.terminate()
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(STOP_TIMEOUT)
    process.kill()
    return process.wait()
