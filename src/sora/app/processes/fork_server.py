"""The fork server: the process from which children are forked.

It has imported what children need. It forks a child when its parent asks for one, and a parsing process when a child
asks for one. It has no reactor, no threads, and no files except standard ones and its sockets, so that children inherit
nothing by mistake. It ends when its parent wants no more children and the last child is gone.

The first fork server is forked from the parent before that has started anything, and imports the modules that only
children need while the parent starts the database. The next ones are started as
`python -m sora.app.processes.fork_server HANDOVER_VERSION DESCRIPTOR MODULE ... -- TRIED_MODULE ...`.
"""

import contextlib
import gc
import os
import select
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Final, NoReturn

import attrs

from sora.app.processes.memory_tuning import collect_young_garbage
from sora.app.processes.process_name import set_process_name

HANDOVER_VERSION: Final = "handover-14"
"""Names what a parent and its children must agree on: pickled classes, names of modules, messages, and the schema.

A fork server refuses a parent with another version, so an upgrade that changes it needs a full restart.
The schema counts because only a starting parent migrates the database.
"""
HANDOVER_REFUSED: Final = 78
"""The exit status of that refusal. All versions must keep it, this module's name, and the first argument."""
READY: Final = b"ready"
"""The line that reports the end of the imports. Later lines have the number and the exit status of an ended child."""
ORDER_MAX: Final = 1_024
DESCRIPTORS_MAX: Final = 253
"""The most descriptors that Linux passes in one message."""
PYTHON_COMMAND: Final = (sys.executable, "-I" if sys.flags.isolated else "-P")
"""Starts a Python that imports nothing from the current directory, and ignores PYTHONPATH if this one does."""
CHILD_MODULE: Final = "sora.app.child"
PARSER_MODULE: Final = "sora.app.processes.parsing_process"
REACTOR_CLASSES: Final = "twisted.internet.default"
"""The module with the platform's reactor. It installs none, because each process needs its own."""
TRIED_MODULES_FOLLOW: Final = "--"
_STDERR: Final = 2
_IGNORED_SIGNALS: Final = ("SIGTERM", "SIGINT", "SIGHUP", "SIGUSR1", "SIGUSR2")
"""Signals that are sent to all processes of a server; the parent decides when this process ends."""


class ForkServer:
    """Forks a child for each order, and reports the end of each child."""

    def __init__(self, parent: socket.socket) -> None:
        self._parent = parent
        self._parser_orders, self._parser_requests = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        """The socket on which requests for parsing processes arrive, and the end that children send to."""
        self._children: dict[int, bytes] = {}
        """The numbers that the parent gave to children, by process ID; parsing processes have none."""
        self._wakeup_reader, self._wakeup_writer = os.pipe()
        os.set_blocking(self._wakeup_writer, False)
        # Python writes to the wakeup descriptor only for signals with a Python handler.
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._wakeup_writer, warn_on_full_buffer=False)

    def run(self) -> None:
        """Fork children until the parent closes its socket, and wait for the last child."""
        self._send_line(READY)
        is_parent_open = True
        while is_parent_open or self._children:
            watched = [
                self._wakeup_reader,
                self._parser_orders.fileno(),
                *([self._parent.fileno()] if is_parent_open else []),
            ]
            ready, _, _ = select.select(watched, [], [])
            if self._wakeup_reader in ready:
                os.read(self._wakeup_reader, 4_096)
                self._reap_children()
            if self._parser_orders.fileno() in ready:
                self._start_parser()
            if self._parent.fileno() in ready:
                is_parent_open = self._fork_child()

    def _send_line(self, line: bytes) -> None:
        # The parent may be gone.
        with contextlib.suppress(OSError):
            self._parent.sendall(line + b"\n")

    def _reap_children(self) -> None:
        for pid in list(self._children):
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended and (number := self._children.pop(pid)):
                self._send_line(b"%b %d" % (number, os.waitstatus_to_exitcode(status)))

    def _fork_child(self) -> bool:
        """Fork one child; returns whether the parent may want more."""
        order = b""
        # The connection is reset if the parent ended before it read all lines.
        with contextlib.suppress(ConnectionResetError):
            # The kernel ends a message at descriptors, so that one call reads exactly one order.
            order, descriptors, _, _ = socket.recv_fds(self._parent, ORDER_MAX, DESCRIPTORS_MAX)
        if not order:
            return False
        number, slot = order.split()
        try:
            pid = os.fork()
        except OSError as error:  # no memory, or too many processes: the parent tries again later
            os.write(_STDERR, f"sora: no process for {slot.decode()}: {error.strerror}\n".encode())
            self._send_line(number + b" 1")
        else:
            if not pid:
                self._run_child(slot.decode(), descriptors)
            self._children[pid] = number
        for descriptor in descriptors:
            os.close(descriptor)
        return True

    def _start_parser(self) -> None:
        """Fork a parsing process for the child that has sent one end of a channel."""
        _, descriptors, _, _ = socket.recv_fds(self._parser_orders, ORDER_MAX, 1)
        try:
            pid = os.fork()
        except OSError:  # the child notices that its channel is closed
            pass
        else:
            if not pid:
                self._run_forked(self._run_parser, descriptors)
            self._children[pid] = b""
        for descriptor in descriptors:
            os.close(descriptor)

    def _run_parser(self, descriptors: list[int]) -> None:
        self._parser_requests.close()
        import_module(PARSER_MODULE).serve_orders(socket.socket(fileno=descriptors[0]))

    def _run_child(self, slot: str, descriptors: list[int]) -> NoReturn:
        """Run a child until its end."""

        def work(descriptors: list[int]) -> None:
            set_process_name(f"sora worker {slot}" if slot.isdigit() else f"sora {slot}")
            import_module(CHILD_MODULE).main(descriptors, self._parser_requests)

        self._run_forked(work, descriptors)

    def _run_forked(self, work: Callable[[list[int]], None], descriptors: list[int]) -> NoReturn:
        """Run another program in the forked process, and exit with its status."""
        status = 1
        try:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            self._parent.close()
            self._parser_orders.close()
            os.close(self._wakeup_reader)
            os.close(self._wakeup_writer)
            work(descriptors)
            status = 0
        except BaseException:  # noqa: BLE001  the boundary: nothing of the template's may go on here
            traceback.print_exc()
        finally:
            for stream in (sys.stdout, sys.stderr):
                stream.flush()
            # Skip the interpreter's cleanup: touching the inherited objects would cost memory and time.
            os._exit(status)


@attrs.frozen
class ForkServerHandle:
    """A fork server that was forked from this process; the methods are named as in `subprocess.Popen`."""

    pid: int
    orders: socket.socket
    """The parent's end."""

    def kill(self) -> None:
        """Kill the fork server."""
        os.kill(self.pid, signal.SIGKILL)

    def wait(self) -> int:
        """Wait for the end; returns the exit status, or the negative number of a signal."""
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


def start_fork_server(modules: Sequence[str]) -> ForkServerHandle:
    """Fork a fork server, which imports modules. The process must have neither threads nor an imported reactor."""
    gc.freeze()
    ours, theirs = socket.socketpair()
    pid = os.fork()
    if not pid:
        ours.close()
        run_fork_server(theirs, modules)
    theirs.close()
    return ForkServerHandle(pid, ours)


def run_fork_server(parent: socket.socket, modules: Sequence[str], tried: Sequence[str] = ()) -> NoReturn:
    """Run a fork server until its end; the modules `tried` are imported only to find out whether that is possible."""
    status = 1
    try:
        for name in _IGNORED_SIGNALS:
            signal.signal(getattr(signal, name), signal.SIG_IGN)
        set_process_name("sora template")
        parent.set_inheritable(False)
        _close_inherited_files()
        with collect_young_garbage():
            for module in (REACTOR_CLASSES, CHILD_MODULE, *modules):
                import_module(module)
            _try_modules(tried)
        gc.collect()
        gc.freeze()
        ForkServer(parent).run()
        status = 0
    except BaseException:  # noqa: BLE001  the boundary: what we were forked from must not go on here
        traceback.print_exc()
    finally:
        os._exit(status)


def _try_modules(modules: Sequence[str]) -> None:
    """Import modules in a process of their own, so that they take no memory here. Raises `ImportError`."""
    if not modules:
        return
    pid = os.fork()
    if not pid:
        status = 1
        try:
            for module in modules:
                import_module(module)
            status = 0
        except BaseException:  # noqa: BLE001  the boundary: the exit status is the result
            traceback.print_exc()
        finally:
            os._exit(status)
    if os.waitpid(pid, 0)[1]:
        raise ImportError(f"{' or '.join(modules)} cannot be imported")


def _close_inherited_files() -> None:
    """Close descriptors that the program which started the server left open; Python's own are not inheritable."""
    for name in os.listdir("/dev/fd"):
        # The list contains the descriptor of the directory itself, which is closed by now.
        with contextlib.suppress(OSError):
            if int(name) > _STDERR and os.get_inheritable(int(name)):
                os.close(int(name))


if __name__ == "__main__":
    if sys.argv[1] != HANDOVER_VERSION:
        sys.exit(HANDOVER_REFUSED)
    _end = sys.argv.index(TRIED_MODULES_FOLLOW)
    run_fork_server(socket.socket(fileno=int(sys.argv[2])), sys.argv[3:_end], sys.argv[_end + 1 :])
