"""A child process as its parent sees it: requests to the child, messages from it, and its end."""

import contextlib
import itertools
import json
import os
import signal
import socket
from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol, ServerFactory
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.aio import Reactor
from sora.app.processes import process_channel
from sora.app.processes.supervisor import ChildFailed
from sora.core.errors import ConfigurationInvalid
from sora.core.processes.process_requests import RequestMessage
from sora.observe.meters import Snapshot
from sora.observe.metric_sums import decode_changes

FactHandler = Callable[["ChildProcess", bytes, bytes], None]
"""Gets a child, one of `process_channel.WORKER_FACTS`, and the content."""


class _ParentChannel(process_channel.ProcessChannel):
    """The parent's end of the channel to a child."""

    def __init__(self, child: ChildProcess) -> None:
        self._child = child
        self._is_full = False
        """Whether the channel is full because the child does not read."""
        self._has_missed_changes = False

    def connectionMade(self) -> None:
        transport: Any = self.transport
        transport.registerProducer(self, True)

    def send_changes(self, changes: bytes) -> None:
        """Send mailbox changes. A child that does not read is told later that it missed some, to save memory."""
        if self._is_full:
            self._has_missed_changes = True
        else:
            self.send_message(process_channel.CHANGED, changes)

    def pauseProducing(self) -> None:
        """Remember that the channel is full."""
        self._is_full = True

    def resumeProducing(self) -> None:
        """Remember that the channel has room, and tell the child if it missed changes."""
        missed, self._is_full, self._has_missed_changes = self._has_missed_changes, False, False
        if missed:
            self.send_message(process_channel.CHANGED)

    def stopProducing(self) -> None:
        """Ignore that the child is gone: `connectionLost` follows."""

    def handle_message(self, word: bytes, content: bytes) -> None:
        self._child.handle_message(word, content)

    def handle_close(self) -> None:
        self._child.handle_close()

    def abort(self) -> None:
        """Close the channel and drop unsent messages."""
        transport: Any = self.transport
        if transport is not None:
            transport.abortConnection()


class ChildProcess:
    """A child process; implements `supervisor.Child`."""

    log = Logger()

    def __init__(self, slot: str, *, on_fact: FactHandler, on_exit: Callable[[ChildProcess], None]) -> None:
        """`on_fact` gets what the other workers must know; `on_exit` is called when the process has ended."""
        self.slot = slot
        self.pid: int | None = None
        """The process ID, known once the process has started."""
        self.page_slot = 0
        """The child's slot in the change page, which names the mailboxes that it watches."""
        self.ready: aio.SharedResult[None] = aio.SharedResult()
        self.exit_reason: aio.SharedResult[str] = aio.SharedResult()
        self.last_metrics: Snapshot = {}
        """The latest metrics of the child."""
        self._on_fact = on_fact
        self._on_exit = on_exit
        self.channel = _ParentChannel(self)
        self._metrics_requests: list[Deferred[None]] = []
        self._pending_requests: dict[int, Deferred[dict[str, Any]]] = {}
        self._numbers = itertools.count()
        self._is_connected = True
        self._exit_description: str | None = None

    # ------------------------------------------------------------ called by the supervisor

    def drain(self) -> None:
        """Ask the child to finish its connections and end."""
        self.channel.send_message(process_channel.DRAIN)

    def kill(self) -> None:
        """Kill the child."""
        if self.exit_reason.is_done:
            return
        if self.pid is None:
            # The child ends as soon as it starts, because its channel is closed.
            self.channel.abort()
            return
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGKILL)

    # ------------------------------------------------------------ requests and messages

    def request_metrics(self) -> Deferred[None]:
        """Ask for the child's metrics; the result fires when they have arrived or the child is gone."""
        answered: Deferred[None] = Deferred(self._metrics_requests.remove)
        self._metrics_requests.append(answered)
        self.channel.send_message(process_channel.SCRAPE)
        if not self._is_connected:
            self._finish_metrics_requests()
        return answered

    def send_request(self, request: RequestMessage) -> Deferred[dict[str, Any]]:
        """Send a request of `sora-admin` to the child; fires with `answer` or `error`, or empty if the child ends."""
        number = next(self._numbers)
        outcome: Deferred[dict[str, Any]] = Deferred(lambda _: self._pending_requests.__delitem__(number))
        self._pending_requests[number] = outcome
        self.channel.send_message(process_channel.REQUEST, json.dumps({**request, "number": number}).encode())
        return outcome

    def handle_message(self, word: bytes, content: bytes) -> None:
        """Handle a message from the child."""
        if word == process_channel.STARTED:
            self.pid = int(content)
        elif word == process_channel.READY and not self.ready.is_done:
            self.ready.fire(None)
        elif word == process_channel.FAILED and not self.ready.is_done:
            self.ready.fail(Failure(ConfigurationInvalid(json.loads(content))))  # type: ignore[no-untyped-call]
        elif word == process_channel.METRICS:
            self.last_metrics |= decode_changes(content)
            self._finish_metrics_requests()
        elif word == process_channel.REQUEST:
            outcome = json.loads(content)
            waiting = self._pending_requests.pop(outcome["number"], None)
            if waiting is not None:
                waiting.callback(outcome)
        elif word in process_channel.WORKER_FACTS:
            self._on_fact(self, word, content)

    def _finish_metrics_requests(self) -> None:
        requests, self._metrics_requests = self._metrics_requests, []
        for waiting in requests:
            waiting.callback(None)

    # ------------------------------------------------------------ the end

    def handle_exit(self, fate: str) -> None:
        """Record that the process has ended, and how."""
        self._exit_description = fate
        self._check_ended()

    def handle_fork_server_loss(self, why: str) -> None:
        """Handle the loss of the fork server, which would have reported the exit; the channel's end does it then."""
        self.handle_exit(f"did not start, because its fork server {why}" if self.pid is None else "has ended")

    def handle_close(self) -> None:
        """Handle the end of the channel: all messages of the child have arrived."""
        self._is_connected = False
        self._finish_metrics_requests()
        requests, self._pending_requests = self._pending_requests, {}
        for waiting in requests.values():
            waiting.callback({})
        self._check_ended()

    def _check_ended(self) -> None:
        if self._exit_description is None or self._is_connected:
            return
        self._on_exit(self)
        if not self.ready.is_done:
            self.ready.fail(Failure(ChildFailed(f"it {self._exit_description}")))  # type: ignore[no-untyped-call]
        self.exit_reason.fire(self._exit_description)


def attach_socket(reactor: Reactor, ours: socket.socket, protocol: Protocol) -> None:
    """Let a reactor serve our end of a socket pair."""
    ours.setblocking(False)
    factory = ServerFactory()
    factory.noisy = False
    factory.buildProtocol = lambda _: protocol  # type: ignore[method-assign,assignment]
    reactor.adoptStreamConnection(ours.fileno(), socket.AF_UNIX, factory)
