"""A child process of the server, forked by the fork server with a channel to its parent.

The child is a worker, which serves sockets that the parent has bound, or the jobs process. It ends when the parent
tells it to drain, on SIGTERM, or when the parent is gone.
"""

import json
import os
import signal
import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from twisted.internet.defer import CancelledError, Deferred, DeferredLock
from twisted.internet.protocol import Factory
from twisted.logger import Logger, globalLogBeginner

from sora import aio
from sora.aio import Reactor, SharedResult
from sora.app import control_requests
from sora.app.demo.settings import has_trial_settings, shorten_trial_log
from sora.app.hostname import find_hostname
from sora.app.monitoring.process_metrics import ProcessFigures
from sora.app.processes import memory_tuning, process_channel
from sora.app.processes.monotonic_clock import use_monotonic_clock
from sora.app.roles import ProcessPlan, ProcessRoles, RoleName
from sora.app.wiring.startup_retry import retry_while_starting
from sora.auth.throttle import ThrottleFact
from sora.config.model import Configuration
from sora.core.errors import ConfigurationInvalid, SoraError
from sora.core.processes import process_requests as requests
from sora.core.processes.process_requests import RequestMessage
from sora.embedded.orphaned import EmbeddedPostgresBond
from sora.net.turns import schedule_turns
from sora.observe import log as server_log
from sora.observe.meters import Snapshot
from sora.observe.metric_sums import encode_changes
from sora.observe.watchdog import ReactorWatchdog
from sora.storage.postgres.connection.change_page import ChangePage
from sora.storage.postgres.feed.forwarded_feed import ForwardedFeed

if TYPE_CHECKING:
    from sora.app.wiring.storage import OpenStorage
    from sora.mail.searching.shared_search_cache import SharedSearchCache

CLOSE_TIMEOUT: Final = 5.0
"""Seconds after the time limit of a drain in which the storage is closed; then the process exits in any case."""


class ChildServer:
    """Runs a child process from its orders to its end."""

    log = Logger()

    def __init__(
        self, reactor: Reactor, descriptors: Sequence[int] = (), *, fork_server: socket.socket | None = None
    ) -> None:
        """`descriptors` come from the parent; the orders refer to them by position.

        `fork_server` is the socket on which the fork server takes requests for parsing processes.
        """
        self._reactor = reactor
        self._fork_server = fork_server
        self._descriptors = descriptors
        self.channel = _ChildChannel(self)
        self._orders: process_channel.ChildOrders | None = None
        self.roles = ProcessRoles(reactor)
        self._postgres_bond: EmbeddedPostgresBond | None = None
        self._feed: ForwardedFeed | None = None
        self._figures = ProcessFigures("")
        self._sent_metrics: Snapshot = {}
        """The metrics that the parent knows."""
        self._metrics_lock = DeferredLock()
        self._new_configuration: Configuration | None = None
        """The last configuration that the parent has sent after the orders."""
        self._starting: Deferred[None] | None = None
        self._is_draining = False
        self._is_orphaned = False

    # ------------------------------------------------------------ messages

    def handle_message(self, word: bytes, content: bytes) -> None:
        """Handle a message from the parent."""
        if word == process_channel.ORDERS and self._orders is None:
            self._orders = process_channel.unpickle_content(content, process_channel.ChildOrders)
            starting = Deferred.fromCoroutine(self._start_and_report(self._orders))
            # Proxies start at once, without waiting for storage.
            self._starting = None if starting.called else starting
        elif word == process_channel.DRAIN:
            self.drain()
        elif word == process_channel.SETTINGS:
            self._apply_configuration(process_channel.unpickle_content(content, Configuration))
        elif word == process_channel.REQUEST:
            aio.start(self._answer_request(json.loads(content)))
        elif word == process_channel.REOPEN:
            server_log.reopen_file()
        elif word == process_channel.SCRAPE:
            aio.start(self._send_metrics())
        elif word in process_channel.WORKER_FACTS or word in process_channel.NODE_FACTS:
            self.roles.apply_fact(word, json.loads(content))
        elif word == process_channel.CHANGED and self._feed is not None:
            self._feed.receive_changes(content.decode())

    def handle_parent_loss(self) -> None:
        """End this process, because the parent is gone."""
        if not self._is_orphaned:
            self._is_orphaned = True
            if not self._is_draining:
                self.log.error("the parent process is gone; ending", event="parent-gone")
            self.drain()

    def _apply_configuration(self, configuration: Configuration) -> None:
        """Apply changed settings at once, or as soon as the servers are built."""
        self._new_configuration = configuration
        if self._starting is not None:
            return
        server_log.apply_settings(configuration.logging, find_hostname(configuration))
        try:
            self.roles.apply_configuration(configuration)
        except ConfigurationInvalid as error:
            self.log.error(
                "this process keeps its old settings: {error}", event="settings-kept", error="; ".join(error.complaints)
            )

    async def _answer_request(self, request: RequestMessage) -> None:
        """Run a request, and send its answer or its error under the request's number."""
        outcome: dict[str, Any] = {"number": request.pop("number")}
        try:
            content = json.dumps({**outcome, "answer": await self._run_request(request)})
        except (ValueError, SoraError) as error:
            content = json.dumps({**outcome, "error": str(error)})
        except Exception:  # noqa: BLE001  the boundary: nothing above it would answer the request
            if requests.WORKER_HEALTH.matches(request):
                self.log.failure("the health of this process could not be checked", event="health-unknown")
            else:
                self.log.failure("a request of sora-admin failed", event="errand-broke")
            content = json.dumps({**outcome, "error": "an internal error; it has been logged"})
        if len(content) > process_channel.CONTENT_MAX:
            content = json.dumps({**outcome, "error": "the answer is too long: ask for less at once"})
        self.channel.send_message(process_channel.REQUEST, content.encode())

    async def _run_request(self, request: RequestMessage) -> Any:
        if requests.WORKER_HEALTH.matches(request):
            return await self.roles.check_health()
        if requests.WORKER_IMPAIRMENT.matches(request):
            return await self.roles.find_impairment()
        if requests.RECENT_WARNINGS.matches(request):
            return control_requests.list_recent_warnings()
        if control_requests.is_for_operations(request):
            return await self.roles.run_operation(request)
        return self.roles.run_request(request)

    def _send_json(self, word: bytes, content: Any) -> None:
        self.channel.send_message(word, json.dumps(content).encode())

    def _send_sign_in(self, fact: ThrottleFact) -> None:
        """Report a sign-in to the other workers, so that all of them throttle attempts to guess passwords."""
        self._send_json(process_channel.SIGN_IN, fact.to_list())

    async def _send_metrics(self) -> None:
        async with self._metrics_lock:
            snapshot = await self.roles.read_metrics(self._figures)
            self.channel.send_message(process_channel.METRICS, encode_changes(self._sent_metrics, snapshot))
            self._sent_metrics = snapshot

    # ------------------------------------------------------------ starting

    async def _start_and_report(self, orders: process_channel.ChildOrders) -> None:
        try:
            await self._start_services(orders)
        except CancelledError:
            return
        except SoraError as error:
            self._report_failure(error.complaints if isinstance(error, ConfigurationInvalid) else [str(error)])
        except Exception as error:  # noqa: BLE001  the boundary: nothing above it would show the reason
            self.log.failure("child {slot} cannot start", event="child-broke", slot=orders.slot)
            self._report_failure([f"{type(error).__name__}: {error}"])
        else:
            self._starting = None
            self.channel.send_message(process_channel.READY)
            if self._new_configuration is not None:
                self._apply_configuration(self._new_configuration)

    async def _start_services(self, orders: process_channel.ChildOrders) -> None:
        server_log.apply_settings(orders.configuration.logging, find_hostname(orders.configuration))
        shorten_trial_log(orders.configuration)
        server_log.start_threads()
        server_log.log_settings.slot = orders.slot
        # The buffer has what the parent logged before the fork, and has printed itself.
        globalLogBeginner.beginLoggingTo([server_log.observer()], discardBuffer=True, redirectStandardIO=False)
        self._figures = ProcessFigures(orders.slot)
        if orders.state is not None:
            self._postgres_bond = EmbeddedPostgresBond(orders.state)
        if orders.database is not None:
            self.roles.storage = await self._open_storage(orders)
        await self.roles.start(orders.configuration, self._make_plan(orders))
        schedule_turns(self._reactor)
        ReactorWatchdog(self._reactor, logs_stacks=not has_trial_settings(orders.configuration)).startService()
        if orders.slot == process_channel.JOBS_SLOT:
            memory_tuning.return_large_blocks(min_size=memory_tuning.LARGE_BODY_MIN)
        memory_tuning.MemoryTrimmer(self._reactor).startService()

    async def _open_storage(self, orders: process_channel.ChildOrders) -> OpenStorage:
        # Proxies do not import the mail store: that saves memory.
        from sora.app.wiring.storage import open_storage

        change_page = None
        if orders.change_page is not None:
            change_page = ChangePage(self._descriptors[orders.change_page], slot=orders.page_slot)
            self._feed = ForwardedFeed(change_page)
        return await retry_while_starting(
            lambda: open_storage(
                orders.configuration,
                self._reactor,
                database=orders.database,
                change_page=change_page,
                forwarded_feed=self._feed,
                fork_server=self._fork_server,
            ),
            self._reactor,
            is_embedded=orders.state is not None,
        )

    def _make_plan(self, orders: process_channel.ChildOrders) -> ProcessPlan:
        sockets = {name: socket.socket(fileno=self._descriptors[index]) for name, index in orders.sockets.items()}
        if orders.slot == process_channel.JOBS_SLOT:
            roles = [RoleName.APIS, RoleName.JOBS] if sockets else [RoleName.JOBS]
        else:
            roles = [RoleName.LISTENERS]
        return ProcessPlan(
            roles=roles,
            sockets=sockets,
            search_cache=self._open_search_cache(orders),
            on_sign_in=self._send_sign_in,
            sign_in_key=orders.sign_in_key,
            report_fact=self._send_json,
        )

    def _open_search_cache(self, orders: process_channel.ChildOrders) -> SharedSearchCache | None:
        """Return the search cache that all workers of this database share."""
        if orders.search_cache is None or (settings := orders.database) is None:
            return None
        from sora.mail.searching import shared_search_cache

        database = settings.hosts, settings.port, settings.socket_dir, settings.name
        return shared_search_cache.open_shared_cache(self._descriptors[orders.search_cache], database=database)

    def _report_failure(self, complaints: list[str]) -> None:
        self._send_json(process_channel.FAILED, complaints)
        self._starting = None
        self.drain()

    # ------------------------------------------------------------ ending

    def drain(self) -> None:
        """Accept no more connections, finish the present ones, and end the process; later calls do nothing."""
        if self._is_draining:
            return
        self._is_draining = True
        limit = self._orders.configuration.process.shutdown_timeout if self._orders is not None else 0.0
        self._reactor.callLater(limit + CLOSE_TIMEOUT, self._exit_now)
        Deferred.fromCoroutine(self._stop_services()).addErrback(
            lambda failure: self.log.failure("stopping the server failed", failure, event="end-broke")
        ).addBoth(lambda _: self._reactor.stop())

    def _exit_now(self) -> None:
        server_log.finish_writing()
        os._exit(1)

    async def _stop_services(self) -> None:
        if self._starting is not None:
            starting, self._starting = self._starting, None
            starting.cancel()
            await starting
        await self.roles.stop()
        await self._send_metrics()
        await self.roles.close_storage()
        if self._postgres_bond is not None:
            if self._is_orphaned:
                await self._postgres_bond.stop_postgres_if_last(self._reactor)
            self._postgres_bond.release()
        await self.channel.close_after_sending()


class _ChildChannel(process_channel.ProcessChannel):
    """The child's end of the channel to its parent."""

    def __init__(self, child: ChildServer) -> None:
        self._child = child
        self._close_event: SharedResult[None] = SharedResult()

    def connectionMade(self) -> None:
        self.send_message(process_channel.STARTED, str(os.getpid()).encode())

    def handle_message(self, word: bytes, content: bytes) -> None:
        self._child.handle_message(word, content)

    def handle_close(self) -> None:
        self._close_event.fire(None)
        self._child.handle_parent_loss()

    async def close_after_sending(self) -> None:
        """Close the channel once all messages have been sent."""
        if not self._close_event.is_done and self.transport is not None:
            self.transport.loseConnection()
            await self._close_event.wait()


def main(descriptors: list[int], fork_server: socket.socket | None = None) -> None:
    """Run a child process until its end. The first descriptor is its channel; `fork_server` is as for `ChildServer`."""
    reactor = aio.get_reactor()
    use_monotonic_clock(reactor)
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    line, *others = descriptors
    child = ChildServer(reactor, others, fork_server=fork_server)
    signal.signal(signal.SIGTERM, lambda *_: reactor.callFromThread(child.drain))
    # A terminal sends these signals to all processes of the group; the parent decides when children end.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    # The parent forwards this request; a signal to all processes means the same.
    signal.signal(signal.SIGUSR1, lambda *_: reactor.callFromThread(server_log.reopen_file))
    channel = Factory()
    channel.noisy = False
    channel.buildProtocol = lambda _: child.channel  # type: ignore[method-assign,assignment]
    os.set_blocking(line, False)
    reactor.callWhenRunning(reactor.adoptStreamConnection, line, socket.AF_UNIX, channel)
    reactor.callWhenRunning(os.close, line)
    reactor.run(installSignalHandlers=False)  # type: ignore[call-arg]
    server_log.finish_writing()
