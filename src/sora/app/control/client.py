"""Sends requests of `sora-admin` to the server that runs with a state directory (see `app/control/server`)."""

import contextlib
import errno
import json
import os
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from sora.core.errors import Temporary
from sora.core.processes.process_requests import HEALTH, NoDetails, ProcessRequest

SOCKET_NAME: Final = "control"
"""The name of the control socket in the state directory."""
_PATH_MAX: Final = 100
"""The length of a socket path in octets that every system accepts."""
ANSWER_TIMEOUT: Final = 15.0
"""Seconds to wait for the answer. The server waits five seconds for its processes."""
INTERNAL_ERROR: Final = "an internal error; it has been logged"
_HUNG_UP: Final = "the server hung up"
_FAULTS: Final = INTERNAL_ERROR, _HUNG_UP
"""Unlike a refusal, these errors leave open whether a request concerned the server."""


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


def send_control_request[D: Mapping[str, object], A](
    state: Path, request: ProcessRequest[D, A], details: D, *, timeout: float | None = ANSWER_TIMEOUT
) -> list[A]:
    """Send a request to the servers that run with a state directory, and return the answers of their processes.

    Raises `ServerNotRunning` if none runs or one does not answer, and `ControlRequestRefused` if all refuse.
    """
    request_line = json.dumps(request.make_message(details)).encode() + b"\n"
    replies: dict[Path, dict[str, Any]] = {}
    missed: list[str] = []
    for path in _list_sockets(state):
        try:
            replies[path] = _exchange_lines(path, request_line, timeout)
        except FileNotFoundError, ConnectionRefusedError:
            continue
        except PermissionError:
            missed.append(f"{path}: permission denied: run the command as root, or as the server's account")
        except OSError as error:
            missed.append(f"no server answers at {path}: {error.strerror or error}")
        if request.is_for_one_server:
            break
    if len(replies) > 1:
        missed += [f"{path}: {reply['error']}" for path, reply in replies.items() if reply.get("error") in _FAULTS]
    if missed:
        raise ServerNotRunning("; ".join(missed) + ("; the other servers of this host were reached" if replies else ""))
    if not replies:
        raise ServerNotRunning(f"the server is not running: nothing listens at {state / SOCKET_NAME}")
    # A plugin refuses what concerns only the others, such as a backend of another protocol.
    if all("error" in reply for reply in replies.values()):
        raise ControlRequestRefused(str(next(iter(replies.values()))["error"]))
    return [answer for reply in replies.values() for answer in reply.get("answers", ())]


def _list_sockets(state: Path) -> list[Path]:
    """Return the control socket of `twistd sora`, and those of the plugins that run one type of servers."""
    paths = [state / SOCKET_NAME]
    with contextlib.suppress(OSError):
        paths += sorted(state.glob(f"{SOCKET_NAME}-*"))
    return paths


def describe_dead_plugins(state: Path) -> list[str]:
    """Name the plugins that have died: one that stops removes its socket."""
    descriptions = []
    for path in _list_sockets(state)[1:]:
        # Requests report all other errors.
        with contextlib.suppress(OSError), _pin_socket_path(path) as pinned, socket.socket(socket.AF_UNIX) as line:
            line.settimeout(ANSWER_TIMEOUT)
            if line.connect_ex(pinned) == errno.ECONNREFUSED:
                name = path.name.removeprefix(f"{SOCKET_NAME}-")
                descriptions.append(f"the plugin for {name} has died: start it again, or remove {path}")
    return descriptions


def _exchange_lines(path: Path, request_line: bytes, timeout: float | None) -> Any:
    with _pin_socket_path(path) as pinned, socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as line:
        line.settimeout(timeout)
        line.connect(pinned)
        line.sendall(request_line)
        with line.makefile("rb") as answers:
            answer = answers.readline()
    return json.loads(answer) if answer.endswith(b"\n") else {"error": _HUNG_UP}


def find_server_problem(state: Path) -> str | None:
    """Return why the server does not serve, or cannot be asked; None if it serves."""
    try:
        problems = send_control_request(state, HEALTH, NoDetails())
    except (ServerNotRunning, ControlRequestRefused) as error:
        return str(error)
    return next(filter(None, problems), None)
