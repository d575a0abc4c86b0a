"""The parent process of a server with workers: it prepares what they share, and starts, supervises and stops them."""

import contextlib
import json
import os
import random
from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.app.configuration_changes import SOCKET_SETTINGS, ConfigurationChanges, SettingEffect
from sora.app.control_requests import list_recent_warnings
from sora.app.monitoring import health
from sora.app.monitoring.process_metrics import read_process_metrics
from sora.app.processes import process_channel, process_limits
from sora.app.processes.child_process import ChildProcess
from sora.app.processes.child_starter import JOBS_MODULES, ChildStarter, list_child_modules
from sora.app.processes.connection_budget import count_needed_connections, fit_into_database
from sora.app.processes.feed_listener import SharedFeedListener
from sora.app.processes.fork_server import ForkServerHandle
from sora.app.processes.sockets import WorkerSockets
from sora.app.processes.supervisor import ChildSupervisor
from sora.app.server_service import ServerService
from sora.app.shared_state.saved_sign_ins import SavedSignIns
from sora.app.wiring.certificates import get_certificate_settings, load_certificates
from sora.app.wiring.closers import Closers, close_all
from sora.app.wiring.database import find_or_start_database
from sora.app.wiring.startup_retry import retry_while_starting
from sora.app.wiring.storage import open_for_parent
from sora.auth.shared_login_cache import compute_size
from sora.config.model import Configuration
from sora.config.servers import JOBS_PROCESS_TYPES, METRICS, SINGLE_PROCESS_TYPES
from sora.core.errors import SoraError
from sora.core.processes import process_requests as requests
from sora.core.processes.process_requests import NoDetails, ProcessRequest, RequestMessage
from sora.mail.searching import shared_search_cache
from sora.observe import metric_sums, metrics
from sora.observe.meters import Snapshot, set_total
from sora.storage.postgres.connection.change_page import ChangePage, create_memory, create_page
from sora.storage.postgres.connection.server_checks import count_available_connections
from sora.storage.postgres.connection.settings import DatabaseSettings

SCRAPE_TIMEOUT: Final = 1.0
"""Seconds to wait for a child's metrics; if it does not answer, its former metrics count."""
REQUEST_TIMEOUT: Final = 5.0
"""Seconds to wait for a child's answer to a request."""

ConfigurationReader = Callable[[], Configuration]


class ParentServer(ServerService):
    """A server with several processes as a Twisted service; `ready` fires when all children serve."""

    log = Logger()
    process_name = "parent"
    has_children = True

    def __init__(
        self,
        configuration: Configuration,
        *,
        only: str | None = None,
        reactor: Reactor | None = None,
        read_configuration: ConfigurationReader | None = None,
        forward_output: bool = False,
        fork_server: ForkServerHandle | None = None,
    ) -> None:
        """`only` is a type of servers; `read_configuration` reads the configuration again.

        `forward_output`: the output of children goes to our log, because nobody reads our standard error.
        `fork_server`: the process from which the first children are forked.
        """
        super().__init__(configuration, only=only, reactor=reactor, read_configuration=read_configuration)
        self._child_starter = ChildStarter(
            self._reactor,
            list_child_modules(configuration, only),
            forward_output=forward_output,
            first_fork_server=fork_server,
        )
        self._plan_processes(configuration.process.worker_count)
        self._closers: Closers = []
        self._database_settings: DatabaseSettings | None = None
        self._connections_max: int | None = None
        """The number of connections that PostgreSQL allows, if that is less than configured."""
        self._processes: set[ChildProcess] = set()
        self._metrics_of_ended: Snapshot = {}
        """The metrics of children that have ended."""
        self._sign_in_key = self.nodes.sign_in_key
        self._change_page: int | None = None
        """The descriptor of the change page."""
        self._search_cache: int | None = None
        """The descriptor of the search cache."""
        self._saved_sign_ins: SavedSignIns | None = None
        self._feed_listener: SharedFeedListener | None = None

    def _plan_processes(self, workers: int) -> None:
        """Prepare sockets and a supervisor for a number of workers, which cannot change after the start."""
        configuration = self.configuration
        self._worker_count = workers
        started = configuration.list_started_servers(self.only)
        self.sockets = WorkerSockets([server for server in started if server.type not in SINGLE_PROCESS_TYPES], workers)
        self._api_sockets = WorkerSockets([server for server in started if server.type in JOBS_PROCESS_TYPES], 1)
        slots = [str(number) for number in range(workers)]
        jobs = configuration.uploader.enabled or configuration.cleanup.enabled or self._api_sockets
        if (jobs and configuration.uses_mail_storage(self.only)) or configuration.active_letsencrypt is not None:
            slots.append(process_channel.JOBS_SLOT)
        limit = configuration.process.shutdown_timeout
        self.supervisor = ChildSupervisor(slots, self._start_child, clock=self._reactor, drain_timeout=limit)

    # ------------------------------------------------------------ starting

    async def open(self) -> None:
        """Start the database if necessary, then the children, then the metrics servers."""
        configuration = self.configuration
        if self.extra_server is not None and self.extra_server not in configuration.servers:
            self._plan_processes(self._worker_count)
        self._child_starter.ensure_fork_server()
        if configuration.uses_database(self.only):
            await self._open_database(configuration)
        self._prepare_for_workers()
        self.release_extra_port()
        self.sockets.bind()
        self._api_sockets.bind()
        # Clients need not wait for the jobs.
        await self.supervisor.start(last=process_channel.JOBS_SLOT)
        for name, address in (self.sockets.addresses | self._api_sockets.addresses).items():
            self.log.info("listening on {address} ({server})", event="listening", address=address, server=name)
        self.serve_metrics()

    def print_demo_commands(self) -> None:
        """Print the commands to try, with the addresses of the workers."""
        from sora.app.demo import account

        account.print_demo_commands(self.configuration, self.sockets)

    async def _open_database(self, configuration: Configuration) -> None:
        settings = await find_or_start_database(
            configuration,
            self._reactor,
            self._closers,
            serving=True,
            on_embedded=lambda server: setattr(self, "embedded", server),
        )
        room = await retry_while_starting(
            lambda: self._prepare_database(settings), self._reactor, is_embedded=configuration.database is None
        )
        fitted = fit_into_database(self._worker_count, settings.max_connections, room)
        if fitted.remark is not None:
            self.log.warn("{remark}", event="remark", remark=fitted.remark)
            self._plan_processes(fitted.workers)
            self._connections_max = fitted.connections
        self._database_settings = process_limits.limit_pool(settings, fitted.connections)
        self._change_page = create_page(
            compute_size(configuration.auth.cache_size), watchers=2 * len(self.supervisor.slots) + 2
        )
        page = ChangePage(self._change_page)
        self._saved_sign_ins = SavedSignIns(configuration.auth, page)
        self._search_cache = create_memory(shared_search_cache.MEMORY_SIZE)
        listener = self._feed_listener = SharedFeedListener(
            self._reactor, page, shared_search_cache.open_shared_cache(self._search_cache)
        )
        await retry_while_starting(
            lambda: listener.start(settings), self._reactor, is_embedded=configuration.database is None
        )

    async def _prepare_database(self, settings: DatabaseSettings) -> int:
        """Bring the database up to date, and return how many connections it allows."""
        brief: Closers = []
        try:
            store, examined = await open_for_parent(self.configuration, settings, self._reactor, brief)
            if self.with_demo_account:
                from sora.app.demo.account import create_demo_accounts

                await create_demo_accounts(self.configuration, store)
        finally:
            await close_all(brief)
        return await count_available_connections(
            count_needed_connections(self._worker_count, settings.max_connections), examined, settings, self._reactor
        )

    def _prepare_for_workers(self) -> None:
        """Do what would otherwise be repeated in every worker."""
        configuration = self.configuration
        for server in configuration.list_started_servers(self.only):
            if server.tls:
                # Creates a self-signed certificate if necessary, and reports an invalid one before workers start.
                load_certificates(configuration, server, self.hostname)
        if configuration.local_cache.is_used:
            with contextlib.suppress(OSError):
                process_limits.remove_unused_caches(
                    process_limits.find_cache_directory(configuration), self._worker_count
                )

    def _start_child(self, slot: str) -> ChildProcess:
        database = self._database_settings
        jobs = slot == process_channel.JOBS_SLOT
        configuration = (
            process_limits.make_jobs_configuration(self.configuration)
            if jobs
            else process_limits.make_worker_configuration(self.configuration, int(slot), self._worker_count)
        )
        if database is not None:
            most = (
                process_limits.POOL_MIN
                if jobs
                else process_limits.divide_limit(
                    database.max_connections, self._worker_count, least=process_limits.POOL_MIN
                )
            )
            database = process_limits.limit_pool(database, most)
        child = ChildProcess(
            slot,
            on_fact=self._handle_fact,
            on_exit=self._handle_child_exit,
        )
        if self._feed_listener is not None:
            child.page_slot = self._feed_listener.add_process(child.channel.send_changes)
        orders = process_channel.ChildOrders(
            slot=slot,
            configuration=configuration,
            database=database,
            sockets={},
            sign_in_key=self._sign_in_key,
            state=self.configuration.embedded.state if database and self.configuration.database is None else None,
            page_slot=child.page_slot,
        )
        self._processes.add(child)
        if not jobs:
            aio.start(self._send_shared_state(child))
        sockets = self._api_sockets.get_worker_sockets(0) if jobs else self.sockets.get_worker_sockets(int(slot))
        return self._child_starter.start_child(
            child, orders, sockets, change_page=self._change_page, search_cache=None if jobs else self._search_cache
        )

    # ------------------------------------------------------------ while it runs

    async def _send_shared_state(self, child: ChildProcess) -> None:
        """Tell a worker that has just started what the others know about sign-ins and connections."""
        try:
            await child.ready.wait()
        except SoraError:
            return  # the supervisor reports the failure
        self.forward_fact(process_channel.READINESS, self.readiness.announced.format_note())
        for source, counts in self.nodes.connection_tally.list_other_counts(_name_process(child)):
            child.channel.send_message(process_channel.CONNECTIONS, json.dumps([source, counts]).encode())
        for other in list(self._processes):
            if other is child or other.slot == process_channel.JOBS_SLOT or not other.ready.is_done:
                continue
            if known := await self._ask_child(other, requests.EXPORT_THROTTLE, NoDetails()):
                await self._ask_child(child, requests.IMPORT_THROTTLE, requests.ThrottleHandOver(told=known))
                return

    def _handle_fact(self, child: ChildProcess, kind: bytes, content: bytes) -> None:
        """Report a fact of a worker to the other workers and nodes."""
        fact = json.loads(content)
        if kind != process_channel.CONNECTIONS:  # the tally forwards connection counts
            self.forward_fact(kind, fact, _name_process(child))
        self.nodes.publish_process_fact(_name_process(child), kind, fact)

    def forward_fact(self, kind: bytes, fact: Any, source: str | None = None) -> None:
        """Let all workers except `source` apply a fact."""
        content = json.dumps(fact).encode()
        for child in self._processes:
            if _name_process(child) != source and child.slot != process_channel.JOBS_SLOT:
                child.channel.send_message(kind, content)

    def _handle_child_exit(self, child: ChildProcess) -> None:
        if self._feed_listener is not None and child in self._processes:
            self._feed_listener.remove_process(child.page_slot)
        self._processes.discard(child)
        self.nodes.connection_tally.remove_process(_name_process(child))
        self._metrics_of_ended = metric_sums.add_snapshots(
            [self._metrics_of_ended, metric_sums.select_lasting(child.last_metrics, metrics.REGISTRY)], metrics.REGISTRY
        )

    def apply_changes(self, changes: ConfigurationChanges) -> None:
        """Send the workers the settings that take effect at once."""
        configuration = changes.configuration
        for server in configuration.list_started_servers(self.only):
            served = server.tls or server.tls_use_starttls
            if served and get_certificate_settings(configuration, server.name) != get_certificate_settings(
                self.configuration, server.name
            ):
                # Report an invalid certificate here, before any worker gets it.
                load_certificates(configuration, server, self.hostname)
        for child in self._processes:
            child_configuration = (
                process_limits.make_jobs_configuration(configuration)
                if child.slot == process_channel.JOBS_SLOT
                else process_limits.make_worker_configuration(configuration, int(child.slot), self._worker_count)
            )
            child.channel.send_message(process_channel.SETTINGS, process_channel.pickle_content(child_configuration))

    @aio.returns_deferred
    async def restart_children(self, wanted: Configuration) -> None:
        """Replace all children, one after the other, by children with a new configuration."""
        self.configuration = merge_for_rolling_restart(self.configuration, wanted)
        if self._database_settings is not None and self.configuration.database is not None:
            settings = await find_or_start_database(self.configuration, self._reactor, [], serving=True)
            self._database_settings = process_limits.limit_pool(
                settings, min(settings.max_connections, self._connections_max or settings.max_connections)
            )
            if self._feed_listener is not None:
                await self._feed_listener.start(settings)
        self.supervisor.drain_timeout = self.configuration.process.shutdown_timeout
        self.log.info("replacing all child processes", event="rolling")
        if (
            await self._child_starter.replace_fork_server(
                list_child_modules(self.configuration, self.only),
                JOBS_MODULES if process_channel.JOBS_SLOT in self.supervisor.slots else (),
            )
            and await self.supervisor.restart_children()
        ):
            self.log.info("all child processes were replaced", event="rolled")

    async def run_in_processes(self, request: RequestMessage) -> list[Any]:
        """Run a request in all workers, and return their answers; None for a worker that does not answer in time."""
        workers = [
            child for child in self._processes if child.slot != process_channel.JOBS_SLOT and child.ready.is_done
        ]
        outcomes = await aio.gather([aio.start(self._request_outcome(child, request)) for child in workers])
        for outcome in outcomes:
            if "error" in outcome:
                raise ValueError(outcome["error"])
        return [outcome.get("answer") for outcome in outcomes]

    async def run_operation(self, request: RequestMessage) -> Any:
        """Run an operation for `sora-admin` in the jobs process, without a time limit."""
        for child in self._processes:
            if child.slot == process_channel.JOBS_SLOT and child.ready.is_done:
                outcome = await child.send_request(request)
                if "answer" in outcome:
                    return outcome["answer"]
                raise ValueError(outcome.get("error", "the process ended before it answered"))
        raise ValueError("no process of this server can run administration commands")

    async def collect_recent_warnings(self) -> list[Any]:
        """Return the recent warnings and errors of each process."""
        asking = [aio.start(self._ask_child(child, requests.RECENT_WARNINGS, NoDetails())) for child in self._processes]
        return [list_recent_warnings(), *(answer for answer in await aio.gather(asking) if answer is not None)]

    async def _ask_child[D: Mapping[str, object], A](
        self, child: ChildProcess, request: ProcessRequest[D, A], details: D, limit: float = REQUEST_TIMEOUT
    ) -> A | None:
        """Return the answer of a child; None if it gives none in time."""
        return (await self._request_outcome(child, request.make_message(details), limit)).get("answer")

    async def _request_outcome(
        self, child: ChildProcess, request: RequestMessage, limit: float = REQUEST_TIMEOUT
    ) -> dict[str, Any]:
        try:
            return await aio.timeout(child.send_request(request), limit, self._reactor, TimeoutError)
        except TimeoutError:
            return {}

    async def check_health(self) -> str:
        """Return why the server cannot serve, or an empty text if at least one worker can."""
        return await self._ask_best_worker(requests.WORKER_HEALTH)

    async def find_impairment(self) -> str:
        """Return why all workers can do only a part of their work, or an empty text."""
        return await self._ask_best_worker(requests.WORKER_IMPAIRMENT)

    async def _ask_best_worker(self, check: ProcessRequest[NoDetails, str]) -> str:
        serving = self.supervisor.children.values()
        workers = [
            child
            for child in self._processes
            if child.slot != process_channel.JOBS_SLOT and child.ready.is_done and child in serving
        ]
        # One healthy worker is enough, and each check costs a database query.
        if workers and not await self._check_worker(random.choice(workers), check, health.FIRST_WORKER_TIMEOUT):  # noqa: S311
            return ""
        return await health.find_best_health([aio.start(self._check_worker(worker, check)) for worker in workers])

    async def _check_worker(
        self, worker: ChildProcess, check: ProcessRequest[NoDetails, str], limit: float = health.WORKER_TIMEOUT
    ) -> str:
        problem = await self._ask_child(worker, check, NoDetails(), limit)
        return health.NO_WORKER_ANSWERS if problem is None else problem

    async def scrape_children(self) -> None:
        """Ask all children for their metrics, and count those that do not answer."""
        answers = await aio.gather([aio.start(self._scrape_child(child)) for child in list(self._processes)])
        metrics.CHILDREN_SILENT.set(answers.count(False))

    async def read_metrics(self) -> Snapshot:
        """Return the sum of the metrics of all processes."""
        metrics.CHILDREN.set(self.supervisor.alive_count)
        metrics.CHILDREN_WANTED.set(len(self.supervisor.slots))
        for slot in self.supervisor.slots.values():
            set_total(metrics.CHILD_STARTS.labels(slot.name), slot.start_count)
        own = await read_process_metrics(self._reactor, self._figures)
        living = [child.last_metrics for child in self._processes]
        return metric_sums.add_snapshots([own, self._metrics_of_ended, *living], metrics.REGISTRY)

    async def _scrape_child(self, child: ChildProcess) -> bool:
        """Ask a child for its metrics; returns whether it answered."""
        try:
            await aio.timeout(child.request_metrics(), SCRAPE_TIMEOUT, self._reactor, TimeoutError)
        except TimeoutError:
            return False
        return True

    # ------------------------------------------------------------ the end

    async def close(self) -> None:
        """Close the sockets, drain the children, and stop the database."""
        self.sockets.close()
        self._api_sockets.close()
        await self.supervisor.stop()
        await self._child_starter.close()
        if self._saved_sign_ins is not None:
            self._saved_sign_ins.save()
        if self._feed_listener is not None:
            await self._feed_listener.stop()
        await close_all(self._closers)
        for descriptor in (self._change_page, self._search_cache):
            if descriptor is not None:
                os.close(descriptor)
        self._change_page = self._search_cache = None

    def stop_now(self) -> None:
        """Kill the children, and let PostgreSQL shut down by itself, because this process exits now."""
        self._child_starter.kill_fork_servers()
        self.supervisor.kill()
        super().stop_now()

    def handle_sighup(self) -> None:
        """Handle SIGHUP: apply changed settings, by a rolling restart if some need it."""
        self.reopen_logs()
        changes = self.reload_configuration()
        if changes is not None and changes.changed_settings[SettingEffect.NEW_CHILDREN]:
            self._start_rolling_restart(changes.new_configuration)

    def reopen_logs(self) -> None:
        """Handle SIGUSR1: reopen the log files in all processes."""
        super().reopen_logs()
        for child in self._processes:
            child.channel.send_message(process_channel.REOPEN)

    def handle_sigusr2(self) -> None:
        """Handle SIGUSR2: start a rolling restart."""
        changes = self.reload_configuration()
        if changes is not None:
            self._start_rolling_restart(changes.new_configuration)

    def _start_rolling_restart(self, wanted: Configuration) -> None:
        self.restart_children(wanted).addErrback(
            lambda failure: self.log.failure("the rolling restart failed", failure, event="restart-broke")
        )


def _name_process(child: ChildProcess) -> str:
    """Return the name under which a process reports connections; a slot may have two processes."""
    return f"process {child.pid}"


def merge_for_rolling_restart(present: Configuration, wanted: Configuration) -> Configuration:
    """Return the new configuration without the settings that only a restart of the server changes."""
    if (wanted.database is None) != (present.database is None):
        wanted = attrs.evolve(wanted, database=present.database)
    servers = dict(present.servers)
    for name, old in present.servers.items():
        new = wanted.servers.get(name)
        if new is not None and METRICS not in (old.type, new.type):
            servers[name] = attrs.evolve(new, **{setting: getattr(old, setting) for setting in SOCKET_SETTINGS})
    process = attrs.evolve(wanted.process, workers=present.process.workers)
    merged = attrs.evolve(wanted, process=process, embedded=present.embedded, servers=servers)
    return merged if merged == wanted else attrs.evolve(merged, digest="")
