"""Sends requests of `sora-admin` to the server that runs with a state directory (see `app/control/server`)."""

import contextlib
import json
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from sora.core.errors import Temporary
from sora.core.process_requests import HEALTH, A, D, NoDetails, ProcessRequest

SOCKET_NAME: Final = "control"
"""The name of the control socket in the state directory."""
_PATH_MAX: Final = 100
"""The length of a socket path in octets that every system accepts."""
ANSWER_TIMEOUT: Final = 15.0
"""Seconds to wait for the answer. The server waits five seconds for its processes."""


class ServerNotRunning(Temporary):
    """No server answers on the control socket."""

    code = "NotRunning"


class ControlRequestRefused(ValueError):
    """The server refuses a request."""


@contextlib.contextmanager
def shorten_socket_path(path: Path) -> Iterator[str]:
    """Yield a form of a socket's path that the system accepts, however long the path is."""
    if len(os.fsencode(path)) <= _PATH_MAX:
        yield str(path)
        return
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)


@contextlib.contextmanager
def _pin_socket_path(path: Path) -> Iterator[str]:
    """Yield the path to connect to. For root it is no link, by which the directory's owner could choose a socket."""
    if os.geteuid() != 0 or not os.path.isdir("/proc/self/fd"):
        with shorten_socket_path(path) as short:
            yield short
        return
    descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)


def send_control_request(
    state: Path, request: ProcessRequest[D, A], details: D, *, timeout: float | None = ANSWER_TIMEOUT
) -> list[A]:
    """Send a request to the running server, and return the answers of its processes.

    Raises `ServerNotRunning` and `ControlRequestRefused`.
    """
    request_line = json.dumps(request.make_message(details)).encode() + b"\n"
    try:
        with (
            _pin_socket_path(state / SOCKET_NAME) as path,
            socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as line,
        ):
            line.settimeout(timeout)
            line.connect(path)
            line.sendall(request_line)
            with line.makefile("rb") as answers:
                answer = json.loads(answers.readline() or b'{"error": "the server hung up"}')
    except PermissionError:
        raise ServerNotRunning(f"{state / SOCKET_NAME}: only the server's account and root may ask it") from None
    except OSError as error:
        if isinstance(error, FileNotFoundError | ConnectionRefusedError):
            raise ServerNotRunning(f"the server does not run: nothing listens at {state / SOCKET_NAME}") from None
        raise ServerNotRunning(f"no server answers at {state / SOCKET_NAME}: {error.strerror or error}") from None
    if "error" in answer:
        raise ControlRequestRefused(str(answer["error"]))
    process_answers: list[A] = answer["answers"]
    return process_answers


def find_server_problem(state: Path) -> str | None:
    """Return why the server does not serve, or cannot be asked; None if it serves."""
    try:
        [problem] = send_control_request(state, HEALTH, NoDetails())
    except (ServerNotRunning, ControlRequestRefused) as error:
        return str(error)
    return problem or None
