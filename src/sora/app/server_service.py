"""The base of both kinds of server: asynchronous start and stop, signals, reload and the control socket."""

import socket
from abc import abstractmethod
from collections.abc import Callable
from typing import Any

from twisted.application.service import MultiService
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import ILogObserver, Logger, LogLevel
from twisted.python.components import Componentized

from sora import aio
from sora.aio import Reactor, get_reactor, returns_deferred
from sora.app.configuration_changes import ConfigurationChanges, compare_configurations
from sora.app.control.server import ControlSocketServer
from sora.app.control_requests import (
    is_for_operations,
    list_recent_warnings,
    require_admin_request,
    require_same_server,
)
from sora.app.hostname import find_hostname
from sora.app.monitoring import health
from sora.app.monitoring.history import FigureHistory
from sora.app.monitoring.metrics_servers import MetricsServers
from sora.app.monitoring.process_metrics import DiskFigures, ProcessFigures, run_scrape_step
from sora.app.monitoring.readiness_watch import ReadinessWatch, may_have_twins
from sora.app.ports import explain_taken_port, omit_server, reserve_port, suggest_port
from sora.app.processes import process_channel
from sora.app.shared_state.nodes import ClusterNodes
from sora.app.wiring.certificates import CertificateExpiryMetrics
from sora.config.model import Configuration
from sora.config.servers import HTTP_API
from sora.core.errors import ConfigurationInvalid, SoraError
from sora.core.processes import process_requests as requests
from sora.core.processes.process_requests import RequestMessage
from sora.core.processes.readiness import NodeState, Readiness
from sora.embedded.postgres import EmbeddedPostgres
from sora.observe import log as server_log
from sora.observe import metric_sums, metrics
from sora.observe.meters import Snapshot


class ServerService(MultiService):
    """A server as a Twisted service.

    Starting is asynchronous: `ready` fires when every listener is bound. If the start fails, the reason is logged and
    `ready` fails with it; `stopService` then closes what was opened.
    """

    log = Logger()
    process_name = "server"
    """The name of this process in its metrics."""
    has_children = False
    """Whether there are child processes, which a rolling restart can replace."""
    metrics_servers: MetricsServers | None = None

    def __init__(
        self,
        configuration: Configuration,
        *,
        only: str | None = None,
        reactor: Reactor | None = None,
        read_configuration: Callable[[], Configuration] | None = None,
    ) -> None:
        """`only` is a type of servers; `read_configuration` reads the configuration again."""
        super().__init__()  # type: ignore[no-untyped-call]
        self.log_observer: ILogObserver | None = None
        """Writes the log of twistd; None: twistd's own observer does."""
        self.configuration = configuration
        self._read_configuration = read_configuration or (lambda: configuration)
        self.only = only
        self.ready: Deferred[None] = Deferred()
        self.with_demo_account = False
        """Whether to create the demonstration account and print commands to try."""
        self.extra_server: str | None = None
        """The name of a server that nobody has asked for, and that is left out if its port is taken."""
        self._reserved_port: socket.socket | None = None
        self.embedded: EmbeddedPostgres | None = None
        """The embedded PostgreSQL, if this server has started it."""
        self._reactor = reactor = reactor or get_reactor()
        self._starting: Deferred[None] | None = None
        self.nodes = ClusterNodes(
            configuration,
            self._reactor,
            run_in_processes=self.run_in_processes,
            forward_fact=self.forward_fact,
        )
        self._figures = ProcessFigures(self.process_name)
        self._disk_figures = DiskFigures(configuration)
        self._certificate_expiry = CertificateExpiryMetrics()
        self.history = FigureHistory(self.collect_metrics, self._reactor)
        self.control_server = ControlSocketServer(
            configuration.embedded.state, self.handle_request, self._reactor, only=only
        )
        self.readiness = ReadinessWatch(
            reactor,
            find_outage=self.check_health,
            find_impairment=self.find_impairment,
            announce=self._announce_readiness,
        )

    @abstractmethod
    async def open(self) -> None:
        """Start all parts of the server, from the storage up."""

    @abstractmethod
    async def close(self) -> None:
        """Stop all parts that were started, from the listeners down."""

    @abstractmethod
    def print_demo_commands(self) -> None:
        """Print the commands to try with the demonstration account."""

    async def handle_request(self, request: RequestMessage) -> list[Any]:
        """Run a request of `sora-admin` or the HTTP API. Raises `ValueError` and `SoraError`."""
        if requests.HEALTH.matches(request):
            return [await self._find_probe_failure()]
        if requests.IMPAIRMENT.matches(request):
            return [self._get_impairment()]
        if requests.ASK_OTHER_NODES.matches(request):
            return [await self.nodes.ask_other_nodes(requests.ASK_OTHER_NODES.read_details(request)["request"])]
        if requests.HISTORY.matches(request):
            return [self.history.make_lines(float(requests.HISTORY.read_details(request)["seconds"]))]
        if requests.RECENT_WARNINGS.matches(request):
            return await self.collect_recent_warnings()
        if requests.BEGIN_COMMAND.matches(request):
            require_same_server(requests.BEGIN_COMMAND.read_details(request), self.configuration)
        if is_for_operations(request):
            return [await self.run_operation(request)]
        if requests.CLUSTER_STATUS.matches(request):
            return [self.nodes.describe_status()]
        if requests.CLUSTER_MEMBERS.matches(request):
            return [self.nodes.list_members()]
        if requests.CLUSTER_LEAVE.matches(request):
            self.nodes.leave_cluster()
            return [None]
        require_admin_request(request)
        answers = await self.run_in_processes(request)
        self.nodes.publish_request(request)
        return answers

    @abstractmethod
    async def run_operation(self, request: RequestMessage) -> Any:
        """Run a request that `is_for_operations` where the HTTP API runs. Raises `ValueError` and `SoraError`."""

    @abstractmethod
    async def check_health(self) -> str:
        """Return why the server cannot serve, or an empty text."""

    @abstractmethod
    async def find_impairment(self) -> str:
        """Return why the server can do only a part of its work, or an empty text."""

    def _get_impairment(self) -> str:
        readiness = self.readiness.announced
        return readiness.reason if readiness.state is NodeState.DEGRADED else ""

    async def _find_probe_failure(self) -> str:
        """Return why a load balancer should send no clients, or an empty text."""
        readiness = await self.readiness.check_now()
        return readiness.reason if readiness.state is NodeState.UNREADY or self.nodes.has_ready_twin else ""

    def _announce_readiness(self, readiness: Readiness) -> None:
        self.forward_fact(process_channel.READINESS, readiness.format_note())
        self.nodes.publish_readiness(readiness)

    def _watch_readiness(self) -> None:
        if may_have_twins(self.configuration):
            self.readiness.start()

    async def collect_metrics(self) -> Snapshot:
        """Return the metrics of all processes."""
        trouble = aio.start(health.wait_for_health(aio.start(self._find_probe_failure()), self._reactor))
        await self.scrape_children()
        metrics.READY.set(int(not await trouble))
        self._disk_figures.update_metrics()
        self._certificate_expiry.update_metrics(self.configuration)
        return await self.read_metrics()

    async def scrape_children(self) -> None:
        """Ask the child processes for their metrics."""

    @abstractmethod
    async def read_metrics(self) -> Snapshot:
        """Return the metrics of this process, together with those that the children have reported."""

    def serve_metrics(self) -> None:
        """Start the metrics servers. Raises `ConfigurationInvalid`."""
        self.metrics_servers = MetricsServers(
            self.configuration,
            self._render_metrics,
            self._find_probe_failure,
            self._reactor,
            only=self.only,
            get_impairment=self._get_impairment,
        )
        self.metrics_servers.start()

    async def _render_metrics(self) -> bytes:
        snapshot = await self.collect_metrics()
        return await run_scrape_step(self._reactor, lambda: metric_sums.render_metrics(snapshot, metrics.REGISTRY))

    async def collect_recent_warnings(self) -> list[Any]:
        """Return the recent warnings and errors of each process."""
        return [list_recent_warnings()]

    @abstractmethod
    async def run_in_processes(self, request: RequestMessage) -> list[Any]:
        """Run a request of `sora-admin` in each serving process, and return the answers. Raises `ValueError`."""

    @abstractmethod
    def forward_fact(self, kind: bytes, fact: Any, source: str | None = None) -> None:
        """Let all serving processes except `source` apply a fact of a process or of another node."""

    @abstractmethod
    def apply_changes(self, changes: ConfigurationChanges) -> None:
        """Apply the changed settings that take effect at once. Raises `ConfigurationInvalid`."""

    def handle_sighup(self) -> None:
        """Handle SIGHUP: read the configuration again, and apply what needs no closed connections."""
        # Reopen the logs first, so that log rotation works even with an invalid configuration.
        self.reopen_logs()
        self.reload_configuration()

    def reopen_logs(self) -> None:
        """Handle SIGUSR1: reopen log files that were moved away."""
        server_log.reopen_file()

    def handle_sigusr2(self) -> None:
        """Handle SIGUSR2: replace the child processes, if there are any."""
        self.log.info("there are no child processes to be replaced", event="no-children")

    def reload_configuration(self) -> ConfigurationChanges | None:
        """Read the configuration again, apply the changes and return them; None if it has errors, which are logged."""
        try:
            new_configuration = self._read_configuration()
            changes = compare_configurations(self.configuration, new_configuration, has_children=self.has_children)
            server_log.apply_settings(changes.configuration.logging, self.hostname)
            self.apply_changes(changes)
        except (ConfigurationInvalid, OSError) as error:
            for complaint in error.complaints if isinstance(error, ConfigurationInvalid) else [f"logging: {error}"]:
                self.log.error(
                    "the present configuration stays in force: {complaint}",
                    event="configuration-refused",
                    complaint=complaint,
                )
            server_log.apply_settings(self.configuration.logging, self.hostname)
            return None
        self.configuration = changes.configuration
        if self.running and self.ready.called:
            self._watch_readiness()
        # This message must also appear in a log that shows only warnings.
        level = LogLevel.info if server_log.log_settings.level <= LogLevel.info else LogLevel.warn
        self.log.emit(
            level, "the configuration was read again; {changes}", event="configuration-read", changes=str(changes)
        )
        return changes

    def stop_now(self) -> None:
        """Request the shutdown of the embedded PostgreSQL without waiting, because this process exits now."""
        if self.embedded is not None:
            self.embedded.request_stop()

    @property
    def hostname(self) -> str:
        """The name of this host."""
        return find_hostname(self.configuration)

    def setServiceParent(self, parent: Any) -> None:
        """Join twistd's application, and give it our log observer before it starts anything."""
        if self.log_observer is not None and isinstance(parent, Componentized):
            parent.setComponent(ILogObserver, self.log_observer)  # type: ignore[no-untyped-call]
        super().setServiceParent(parent)  # type: ignore[no-untyped-call]

    def startService(self) -> None:
        super().startService()  # type: ignore[no-untyped-call]
        # twistd has forked by now, and threads would not survive a fork.
        server_log.start_threads()
        self._starting = Deferred.fromCoroutine(self._start())

    @returns_deferred
    async def stopService(self) -> None:
        """Stop taking connections, let what is in flight end, close the storage."""
        if self._starting is not None:
            starting, self._starting = self._starting, None
            starting.cancel()
            await starting
        if self.running:
            await MultiService.stopService(self)  # type: ignore[no-untyped-call]
        self.release_extra_port()
        self.history.stop()
        self.readiness.stop()
        await self.control_server.close()
        await self.nodes.stop()
        if self.metrics_servers is not None:
            await self.metrics_servers.stop()
        await self.close()
        self.log.info("stopped", event="stopped")

    def _reserve_extra_port(self, name: str) -> None:
        """Keep the port of the extra server while the database starts, or else leave that server out."""
        try:
            self._reserved_port = reserve_port(self.configuration, name)
        except ConfigurationInvalid as error:
            other = suggest_port(self.configuration, name)
            self.log.warn(
                "starting without {server}: {reason}; to use another port: {remedy}",
                event="server-omitted",
                server=name,
                reason=error.complaints[0],
                remedy=f"make run PORTS={other}" if self.with_demo_account else f"start with --ports {other}",
            )
            self.configuration = omit_server(self.configuration, name)
            read = self._read_configuration
            self._read_configuration = lambda: omit_server(read(), name)

    def release_extra_port(self) -> None:
        """Release the port of the extra server. Call this directly before the listeners are bound."""
        if self._reserved_port is not None:
            self._reserved_port.close()

    async def _start(self) -> None:
        try:
            if self.extra_server is not None:
                self._reserve_extra_port(self.extra_server)
            await self.open()
            # Join the cluster only now, because the facts of other nodes need processes that apply them.
            self.nodes.start()
        except CancelledError:
            return
        except (SoraError, OSError) as error:
            complaints = error.complaints if isinstance(error, ConfigurationInvalid) else [str(error)]
            for complaint in complaints:
                complaint = explain_taken_port(complaint, self.configuration, with_demo_account=self.with_demo_account)
                self.log.error("cannot start: {complaint}", event="start-failed", complaint=complaint)
            self.ready.errback(error)
        except Exception as error:  # noqa: BLE001  the boundary: nothing above it would show the reason
            self.log.failure("cannot start", event="start-broke")
            self.ready.errback(error)
        else:
            self.control_server.open()
            self._watch_readiness()
            if self.configuration.list_started_servers(HTTP_API):
                self.history.start()
            self.ready.callback(None)
            if self.with_demo_account:
                # Last, because people and scripts take these lines as the sign that everything answers.
                self.print_demo_commands()
            if self.embedded is not None:
                aio.start(self.embedded.remove_former_versions()).addErrback(
                    lambda failure: self.log.failure(
                        "the data of former PostgreSQL versions cannot be removed", failure, event="former-stays"
                    )
                )
