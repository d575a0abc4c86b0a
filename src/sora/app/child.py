"""A child process of the server, forked by `template` with a channel to its parent.

The child is a worker, which serves sockets that the parent has bound, or the jobs process. It ends when the parent
tells it to drain, on SIGTERM, or when the parent is gone.
"""

import json
import os
import signal
import socket
from collections.abc import Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from twisted.internet.defer import CancelledError, Deferred, DeferredLock
from twisted.internet.protocol import Factory
from twisted.logger import Logger, globalLogBeginner

from sora import aio
from sora.aio import Reactor, SharedResult
from sora.app import control_requests
from sora.app.control.client import COMMAND_KEY, OPERATION_COMMANDS
from sora.app.hostname import find_hostname
from sora.app.monitoring import health
from sora.app.monitoring.process_metrics import ProcessFigures, read_process_metrics
from sora.app.processes import memory_tuning, process_channel
from sora.app.processes.monotonic_clock import use_monotonic_clock
from sora.app.wiring.proxy_listeners import ProxyListeners, ProxyOnlyServer
from sora.app.wiring.startup_retry import retry_while_starting
from sora.auth.throttle import ThrottleFact
from sora.config.model import Configuration
from sora.core.errors import ConfigurationInvalid, SoraError
from sora.embedded.orphaned import EmbeddedPostgresBond
from sora.observe import log as server_log
from sora.observe.meters import Snapshot
from sora.observe.metric_sums import encode_changes
from sora.observe.watchdog import ReactorWatchdog
from sora.storage.postgres.connection.change_page import ChangePage
from sora.storage.postgres.feed.forwarded_feed import ForwardedFeed

if TYPE_CHECKING:
    from sora.app.processes.parsing_pool import ParsingPool
    from sora.app.wiring.api import HttpApiServers
    from sora.app.wiring.background import BackgroundJobs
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
        self._storage: OpenStorage | None = None
        self._servers: ProxyListeners | None = None
        self._background: BackgroundJobs | None = None
        self._apis: HttpApiServers | None = None
        self._parsing: ParsingPool | None = None
        self._postgres_bond: EmbeddedPostgresBond | None = None
        self._feed: ForwardedFeed | None = None
        self._figures = ProcessFigures("")
        self._sent_metrics: Snapshot = {}
        self._metrics_lock = DeferredLock()
        """The names of the metrics that the parent knows."""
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
            self._answer_request(json.loads(content))
        elif word == process_channel.REOPEN:
            server_log.reopen_file()
        elif word == process_channel.SCRAPE:
            aio.start(self._send_metrics())
        elif word in process_channel.WORKER_FACTS and self._servers is not None:
            self._servers.apply_fact(word, json.loads(content))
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
        for served in (self._servers, self._apis, self._background):
            try:
                if served is not None:
                    served.apply_configuration(configuration)
            except ConfigurationInvalid as error:
                self.log.error(
                    "this process keeps its old settings: {error}",
                    event="settings-kept",
                    error="; ".join(error.complaints),
                )

    def _answer_request(self, request: dict[str, Any]) -> None:
        """Run a request of `sora-admin`, and send the result under the request's number."""
        outcome: dict[str, Any] = {"number": request.pop("number")}
        if request[COMMAND_KEY] == health.WORKER_HEALTH_COMMAND:
            aio.start(self._send_health(outcome)).addErrback(
                lambda failure: self.log.failure(
                    "the health of this process could not be checked", failure, event="health-unknown"
                )
            )
            return
        if request[COMMAND_KEY] == control_requests.TROUBLE_COMMAND:
            self._send_json(process_channel.REQUEST, {**outcome, "answer": control_requests.list_recent_warnings()})
            return
        if request[COMMAND_KEY] in OPERATION_COMMANDS:
            aio.start(self._send_operation_answer(request, outcome))
            return
        try:
            outcome["answer"] = None if self._servers is None else control_requests.run_request(self._servers, request)
        except ValueError as error:
            outcome["error"] = str(error)
        self._send_json(process_channel.REQUEST, outcome)

    async def _send_health(self, outcome: dict[str, Any]) -> None:
        """Tell the parent why this process cannot serve; an empty answer means that it can."""
        answer = await health.check_process(self._storage, self._servers, self._reactor)
        self._send_json(process_channel.REQUEST, {**outcome, "answer": answer})

    async def _send_operation_answer(self, request: dict[str, Any], outcome: dict[str, Any]) -> None:
        """Run an operation of the HTTP API for `sora-admin`, and send its result."""
        try:
            if self._apis is None:
                # The import would block the reactor for a fifth of a second.
                await aio.run_in_own_thread(self._reactor, import_module, "sora.app.wiring.api")
            answer = await self._ensure_apis({}).run_operation(request)
        except (ValueError, SoraError) as error:
            self._send_json(process_channel.REQUEST, {**outcome, "error": str(error)})
        except Exception:  # noqa: BLE001  the boundary: nothing above it would answer the request
            self.log.failure("a request of sora-admin failed", event="errand-broke")
            self._send_json(process_channel.REQUEST, {**outcome, "error": "an internal error; it has been logged"})
        else:
            content = json.dumps({**outcome, "answer": answer}).encode()
            if len(content) > process_channel.CONTENT_MAX:
                content = json.dumps({**outcome, "error": "the answer is too long: ask for less at once"}).encode()
            self.channel.send_message(process_channel.REQUEST, content)

    def _ensure_apis(self, sockets: dict[str, socket.socket]) -> "HttpApiServers":
        """Return the HTTP API of the jobs process, started if necessary. Raises `ValueError` if it cannot be started.

        A server that does not offer the API over HTTP needs it only from the first command of `sora-admin` on.
        """
        if self._apis is None:
            from sora.app.wiring.api import HttpApiServers

            if self._orders is None or self._storage is None or self._parsing is None or self._is_draining:
                raise ValueError("this process runs no operations")
            configuration = self._new_configuration or self._orders.configuration
            self._apis = HttpApiServers(
                configuration, self._storage, self._reactor, sockets=sockets, parsing=self._parsing
            )
            self._apis.start()
        return self._apis

    def _send_json(self, word: bytes, content: Any) -> None:
        self.channel.send_message(word, json.dumps(content).encode())

    def _send_sign_in(self, fact: ThrottleFact) -> None:
        """Report a sign-in to the other workers, so that all of them throttle attempts to guess passwords."""
        self._send_json(process_channel.SIGN_IN, fact.to_list())

    async def _send_metrics(self) -> None:
        async with self._metrics_lock:
            snapshot = await read_process_metrics(self._reactor, self._figures, self._storage, self._servers)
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
        server_log.start_threads()
        server_log.log_settings.slot = orders.slot
        globalLogBeginner.beginLoggingTo([server_log.observer()], redirectStandardIO=False)
        self._figures = ProcessFigures(orders.slot)
        if orders.state is not None:
            self._postgres_bond = EmbeddedPostgresBond(orders.state)
        sockets = {name: socket.socket(fileno=self._descriptors[index]) for name, index in orders.sockets.items()}
        if orders.database is not None:
            # Proxies do not import the mail store: that saves memory.
            from sora.app.wiring.storage import open_storage

            change_page = None
            if orders.change_page is not None:
                change_page = ChangePage(self._descriptors[orders.change_page], slot=orders.page_slot)
                self._feed = ForwardedFeed(change_page)
            self._storage = await retry_while_starting(
                lambda: open_storage(
                    orders.configuration,
                    self._reactor,
                    database=orders.database,
                    change_page=change_page,
                    forwarded_feed=self._feed,
                ),
                self._reactor,
                is_embedded=orders.state is not None,
            )
        if self._storage is None:
            self._servers = ProxyOnlyServer(
                orders.configuration,
                self._reactor,
                sockets=sockets,
                on_sign_in=self._send_sign_in,
                sign_in_key=orders.sign_in_key,
            )
        elif orders.slot == process_channel.JOBS_SLOT:
            from sora.app.wiring.background import BackgroundJobs

            parsing = self._parsing = self._make_parsing_pool(orders)
            self._background = BackgroundJobs(orders.configuration, self._storage, self._reactor, parsing=parsing)
            if sockets:
                self._ensure_apis(sockets)
            self._background.start(mail=orders.configuration.uses_mail_storage())
        else:
            from sora.app.wiring.servers import MailListeners

            self._parsing = self._make_parsing_pool(orders)
            self._servers = MailListeners(
                orders.configuration,
                self._storage,
                self._reactor,
                sockets=sockets,
                parsing_pool=self._parsing,
                search_cache=self._open_search_cache(orders),
                delivery_octets_max=orders.octets,
                on_sign_in=self._send_sign_in,
                sign_in_key=orders.sign_in_key,
            )
        if self._servers is not None:
            self._servers.report_facts(self._send_json)
            await self._servers.start()
        memory_tuning.freeze_objects()
        ReactorWatchdog(self._reactor).startService()
        memory_tuning.MemoryTrimmer(self._reactor).startService()

    def _make_parsing_pool(self, orders: process_channel.ChildOrders) -> "ParsingPool":
        from sora.app.processes.parsing_pool import ParsingPool

        return ParsingPool(self._reactor, orders.configuration.parsing, fork_server=self._fork_server)

    def _open_search_cache(self, orders: process_channel.ChildOrders) -> "SharedSearchCache | None":
        """Return the search cache that all workers of this database share."""
        from sora.mail.searching import shared_search_cache

        if orders.search_cache is None or (settings := orders.database) is None:
            return None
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
        if self._servers is not None:
            await self._servers.stop()
        if self._apis is not None:
            await self._apis.stop()
        if self._background is not None:
            await self._background.stop()
        if self._parsing is not None:
            self._parsing.stop()
        await self._send_metrics()
        if self._storage is not None:
            storage, self._storage = self._storage, None
            await storage.close()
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
