"""Starts child processes for the parent through a fork server, which has already imported the program."""

import contextlib
import itertools
import socket
import subprocess
import sys
import typing
from collections.abc import Sequence
from typing import Final

import attrs
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.protocols.basic import LineOnlyReceiver
from twisted.python.failure import Failure

from sora import aio
from sora.aio import Reactor
from sora.app.processes import fork_server as fork_servers
from sora.app.processes import process_channel
from sora.app.processes.child_process import ChildProcess, attach_socket
from sora.app.processes.supervisor import START_TIMEOUT, ChildFailed, NotReady
from sora.config.model import Configuration
from sora.config.servers import USER_API

REACTOR_MODULE: Final = "twisted.internet.reactor"
JOBS_MODULES: Final = ("sora.app.wiring.background", "sora.app.wiring.api")
"""Modules that only the jobs process imports, after its start."""
_CANNOT_TAKE_OVER: Final = (
    "belongs to a version of sora that cannot take over from the running one: "
    "restart the whole server, for example with `systemctl restart sora`"
)
_LINE_MAX: Final = 65_536
"""Maximum length of an output line of a child, in octets; longer lines are cut."""


def list_child_modules(configuration: Configuration, only: str | None) -> list[str]:
    """Return the modules that workers import in addition to the common ones; proxies do without the mail store.

    The jobs process imports what only it needs after its start, so that clients need not wait for that.
    """
    if not configuration.uses_database(only):
        return []
    modules = ["sora.app.wiring.storage", "sora.app.wiring.servers"]
    if configuration.s3 is not None:
        modules.append("sora.storage.s3.client")
    if configuration.list_started_servers(USER_API):
        modules.append("sora.app.wiring.user_api")
    return modules


def start_first_fork_server(configuration: Configuration, only: str | None) -> fork_servers.ForkServerHandle | None:
    """Fork a fork server from this process; None if a reactor is already installed."""
    return (
        None
        if REACTOR_MODULE in sys.modules
        else fork_servers.start_fork_server(list_child_modules(configuration, only))
    )


class _ForkServerAnswers(LineOnlyReceiver):
    """The parent's end of the socket to a fork server."""

    delimiter = b"\n"

    def __init__(self, fork_server: _RunningForkServer) -> None:
        self._fork_server = fork_server

    def lineReceived(self, line: bytes) -> None:
        self._fork_server.handle_line(line)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._fork_server.handle_close()


class _ForkServerOutput(Protocol):
    """Passes on the output of a fork server and its children line by line, where nobody reads our standard error."""

    log = Logger()

    def __init__(self) -> None:
        self._partial_line = b""

    def dataReceived(self, data: bytes) -> None:
        *written, partial_line = (self._partial_line + data).split(b"\n")
        self._partial_line = partial_line[-_LINE_MAX:]
        for line in written:
            self.log.info("{line}", event="child-said", line=line.decode("utf-8", "replace"))


class _ForkServerProcess(typing.Protocol):
    """A process: `subprocess.Popen` or `ForkServerHandle`."""

    def kill(self) -> None: ...

    def wait(self) -> int: ...


class _RunningForkServer:
    """A running fork server as the parent sees it."""

    def __init__(self, reactor: Reactor, process: _ForkServerProcess, orders: socket.socket) -> None:
        """Listen to the fork server; `orders` is our end of the socket to it."""
        self.ready: aio.SharedResult[None] = aio.SharedResult()
        self.exit_reason: aio.SharedResult[str] = aio.SharedResult()
        self._children: dict[int, ChildProcess] = {}
        self._numbers = itertools.count()
        self._process = process
        self._orders = orders
        attach_socket(reactor, orders, _ForkServerAnswers(self))

    def fork_child(self, child: ChildProcess, descriptors: Sequence[int]) -> None:
        """Ask the fork server to start a child that gets these descriptors."""
        number = next(self._numbers)
        self._children[number] = child
        try:
            socket.send_fds(self._orders, [f"{number} {child.slot}".encode()], descriptors)
        except OSError:
            self._children.pop(number).handle_fork_server_loss("is gone")

    def retire(self) -> None:
        """Ask for no more children; the fork server ends after its last child."""
        with contextlib.suppress(OSError):
            self._orders.shutdown(socket.SHUT_WR)

    def kill(self) -> None:
        """Kill the fork server."""
        if not self.exit_reason.is_done:
            self._process.kill()

    def handle_line(self, line: bytes) -> None:
        """Handle a line of the fork server: it is ready, or a child has ended."""
        if line == fork_servers.READY:
            self.ready.fire(None)
            return
        number, status = map(int, line.split())
        self._children.pop(number).handle_exit(_describe_exit(status))

    def handle_close(self) -> None:
        """Handle the end of the socket, which the fork server closes only when it ends."""
        self._orders.close()
        status = self._process.wait()
        fate = _CANNOT_TAKE_OVER if status == fork_servers.HANDOVER_REFUSED else _describe_exit(status)
        for child in self._children.values():
            child.handle_fork_server_loss(fate)
        if not self.ready.is_done:
            self.ready.fail(Failure(ChildFailed(f"it {fate}")))  # type: ignore[no-untyped-call]
        self.exit_reason.fire(fate)


def _describe_exit(status: int) -> str:
    return f"was ended by signal {-status}" if status < 0 else f"ended with status {status}"


class ChildStarter:
    """Starts children from one fork server until that is replaced."""

    log = Logger()

    def __init__(
        self,
        reactor: Reactor,
        modules: Sequence[str],
        *,
        forward_output: bool = False,
        first_fork_server: fork_servers.ForkServerHandle | None = None,
    ) -> None:
        """`ensure_fork_server` or the first child starts the fork server, unless `first_fork_server` is given.

        `forward_output`: the output of children goes to our log, because nobody reads our standard error.
        """
        self._first_fork_server = first_fork_server
        self._reactor = reactor
        self._modules = modules
        self._forwards_output = forward_output
        self._fork_server: _RunningForkServer | None = None
        self._fork_servers: set[_RunningForkServer] = set()
        self._is_closing = False

    def ensure_fork_server(self) -> _RunningForkServer:
        """Return the fork server, started if necessary. It imports the program while the caller does other work."""
        if self._fork_server is None:
            first, self._first_fork_server = self._first_fork_server, None
            self._fork_server = (
                self._start_fork_server() if first is None else self._follow_fork_server(first, first.orders)
            )
        return self._fork_server

    def _start_fork_server(self, tried: Sequence[str] = ()) -> _RunningForkServer:
        with contextlib.ExitStack() as passed:
            output = None
            if self._forwards_output:
                output_reader, written = map(passed.enter_context, socket.socketpair())
                attach_socket(self._reactor, output_reader, _ForkServerOutput())
                output = written.fileno()
            ours, theirs = socket.socketpair()
            passed.enter_context(theirs)
            process = subprocess.Popen(  # noqa: S603  ourselves
                [
                    *(*fork_servers.PYTHON_COMMAND, "-m", fork_servers.__name__, fork_servers.HANDOVER_VERSION),
                    *(str(theirs.fileno()), *self._modules, fork_servers.TRIED_MODULES_FOLLOW, *tried),
                ],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=[theirs.fileno()],
            )
        return self._follow_fork_server(process, ours)

    def _follow_fork_server(self, process: _ForkServerProcess, orders: socket.socket) -> _RunningForkServer:
        fork_server = _RunningForkServer(self._reactor, process, orders)
        self._fork_servers.add(fork_server)
        fork_server.exit_reason.wait().addCallback(self._handle_fork_server_exit, fork_server)
        return fork_server

    def _handle_fork_server_exit(self, why: str, fork_server: _RunningForkServer) -> None:
        self._fork_servers.discard(fork_server)
        if fork_server is self._fork_server:
            self._fork_server = None
            if not self._is_closing:
                self.log.error("the fork server {why}; the next child starts another", event="template-died", why=why)

    def start_child(
        self,
        child: ChildProcess,
        orders: process_channel.ChildOrders,
        sockets: dict[str, socket.socket],
        *,
        change_page: int | None,
        search_cache: int | None,
    ) -> ChildProcess:
        """Start a child with its sockets and the descriptors of shared memory, and send it its orders."""
        present = self.ensure_fork_server()
        orders = attrs.evolve(orders, sockets={name: index for index, name in enumerate(sockets)})
        passed = [each_socket.fileno() for each_socket in sockets.values()]

        def add_descriptor(descriptor: int | None) -> int | None:
            if descriptor is None:
                return None
            passed.append(descriptor)
            return len(passed) - 1

        orders = attrs.evolve(
            orders, change_page=add_descriptor(change_page), search_cache=add_descriptor(search_cache)
        )
        ours, theirs = socket.socketpair()
        with ours, theirs:
            attach_socket(self._reactor, ours, child.channel)
            present.fork_child(child, [theirs.fileno(), *passed])
        child.channel.send_message(process_channel.ORDERS, process_channel.pickle_content(orders))
        return child

    async def replace_fork_server(self, modules: Sequence[str], tried: Sequence[str] = ()) -> bool:
        """Start a new fork server with the program as it is installed now, and use it for the next children.

        Returns whether the program could be loaded, with the modules `tried`, which some children import later. If not,
        the present fork server stays.
        """
        self._modules = modules
        fork_server = self._start_fork_server(tried)
        try:
            await aio.timeout(
                fork_server.ready.wait(), START_TIMEOUT, self._reactor, lambda: NotReady("it was not ready in time")
            )
        except ChildFailed as error:
            fork_server.kill()
            if not self._is_closing:
                self.log.error(
                    "the new fork server failed, the restart is cancelled: {error}", event="no-template", error=error
                )
            return False
        before, self._fork_server = self._fork_server, fork_server
        if before is not None:
            before.retire()
        return True

    def kill_fork_servers(self) -> None:
        """Kill all fork servers; their children continue."""
        self._is_closing = True
        for fork_server in self._fork_servers:
            fork_server.kill()

    async def close(self) -> None:
        """End the fork servers that have no children any more."""
        self.kill_fork_servers()
        await aio.gather([fork_server.exit_reason.wait() for fork_server in list(self._fork_servers)])
