"""The process that `warm` forks programs from: `python -m tests.support.warm_process DESCRIPTOR`."""

import atexit
import contextlib
import gc
import json
import os
import pkgutil
import select
import signal
import socket
import sys
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final, NoReturn

from twisted.application.service import IServiceMaker
from twisted.plugin import getPlugins

import sora
from sora.app.processes import parsing_process
from tests.support.host_guard import PROGRAMS_VARIABLE, install_guard
from tests.support.programs import die_with_parent

PROGRAMS: Final = {
    "make-accounts": "tests.support.make_accounts:main",
    "own-postgres": "tests.integration.embedded.postgres_owner:main",
    "parse-messages": "tests.support.warm_process:serve_parsing_orders",
    "sora-admin": "sora.admin.cli:main",
    "twistd": "twisted.scripts.twistd:run",
}
ORDER_MAX: Final = 1 << 18
_exit_codes: list[object] = []


class ProgramTemplate:
    """Forks a program for each order of its clients, which are the workers of a test run."""

    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self._clients: list[socket.socket] = []
        self._children: dict[int, tuple[socket.socket, int]] = {}
        """The client of each program, and the pipe for its exit status, by process ID."""
        self._wakeup_reader, self._wakeup_writer = os.pipe()
        os.set_blocking(self._wakeup_writer, False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._wakeup_writer)

    def serve(self) -> Callable[[], Any] | None:
        """Return the function to run in a child, and None in the template when its last client is gone."""
        self._accept_client()
        while self._clients:
            ready, _, _ = select.select([self._wakeup_reader, self._listener, *self._clients], [], [])
            if self._wakeup_reader in ready:
                self._report_ended_children()
            if self._listener in ready:
                self._accept_client()
            for client in [client for client in self._clients if client in ready]:
                if (program := self._handle_order(client)) is not None:
                    return program
        return None

    def _accept_client(self) -> None:
        client, _ = self._listener.accept()
        self._clients.append(client)
        with contextlib.suppress(ConnectionError):
            client.send(b"+")

    def _report_ended_children(self) -> None:
        os.read(self._wakeup_reader, 4_096)
        for pid in list(self._children):
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                _, status_pipe = self._children.pop(pid)
                _write_number(status_pipe, os.waitstatus_to_exitcode(status))
                os.close(status_pipe)

    def _handle_order(self, client: socket.socket) -> Callable[[], Any] | None:
        """Fork for a client's order. Return the function to run in the child, and None in the template."""
        order = b""
        with contextlib.suppress(ConnectionError):
            order, descriptors, _, _ = socket.recv_fds(client, ORDER_MAX, 4)
        if not order:
            self._remove_client(client)
            return None
        *streams, status_pipe = descriptors
        pid = os.fork()
        self._children[pid] = client, status_pipe
        if not pid:
            self._close_in_child()
            return _prepare_child(json.loads(order), streams)
        _write_number(status_pipe, pid)
        for descriptor in streams:
            os.close(descriptor)
        return None

    def _remove_client(self, client: socket.socket) -> None:
        """End the programs of a client that is gone."""
        for pid, (owner, _) in self._children.items():
            if owner is client:
                os.kill(pid, signal.SIGTERM)
        self._clients.remove(client)
        client.close()

    def _close_in_child(self) -> None:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for connection in (self._listener, *self._clients):
            connection.close()
        for descriptor in (self._wakeup_reader, self._wakeup_writer, *(pipe for _, pipe in self._children.values())):
            os.close(descriptor)


def _write_number(pipe: int, number: int) -> None:
    with contextlib.suppress(BrokenPipeError):  # the reader is gone
        os.write(pipe, b"%d\n" % number)


def _prepare_child(order: dict[str, Any], streams: list[int]) -> Callable[[], Any]:
    """Apply the request's streams, directory, environment and arguments to this process."""
    os.setsid()
    die_with_parent()
    for number, descriptor in enumerate(streams):
        os.dup2(descriptor, number)
        os.close(descriptor)
    os.chdir(order["cwd"])
    os.environ.clear()
    os.environ.update(order["env"])
    sys.argv = order["command"]
    # Otherwise sora-admin would call itself a module of the tests.
    sys.modules["__main__"].__package__ = None
    sys.path[0] = str(Path(sys.executable).parent)
    gc.enable()
    module, _, function = PROGRAMS[sys.argv[0]].partition(":")
    run: Callable[[], Any] = getattr(import_module(module), function)
    return run


def serve_parsing_orders() -> NoReturn:
    """Run a parsing process whose channel is the standard input."""
    parsing_process.main(sys.stdin.fileno())


def _import_programs() -> None:
    """Import the programs and all that they need, except the reactor, which each process installs itself."""
    modules = [module.name for module in pkgutil.walk_packages(sora.__path__, "sora.")]
    if find_spec("ldap") is None:
        modules.remove("sora.directory.ldap_driver")
    for name in (*modules, "twisted.internet.default", *(place.partition(":")[0] for place in PROGRAMS.values())):
        import_module(name)
    list(getPlugins(IServiceMaker))
    assert "twisted.internet.reactor" not in sys.modules, "an import has installed a reactor"


def _run_program(program: Callable[[], Any]) -> NoReturn:
    """Run a program, which ends as usual, except that its objects are not destroyed one by one."""
    try:
        sys.exit(program())
    except SystemExit as ending:
        _exit_codes.append(ending.code)
        raise


def _skip_destruction() -> None:
    """End a program that has run its exit functions: destroying all modules would cost as much as a server's start."""
    if _exit_codes:
        for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__):
            if stream is not None:
                with contextlib.suppress(OSError, ValueError):  # closed by its reader or by the program
                    stream.flush()
        (code,) = _exit_codes
        # Python has printed a code that is a text.
        os._exit(code if isinstance(code, int) else int(code is not None))


if __name__ == "__main__":
    # Exit functions run in reverse order, and after the end of all threads.
    atexit.register(_skip_destruction)
    gc.disable()
    _import_programs()
    if PROGRAMS_VARIABLE in os.environ:
        install_guard()
    gc.collect()
    gc.freeze()
    _run_program(ProgramTemplate(socket.socket(fileno=int(sys.argv[1]))).serve() or sys.exit)
