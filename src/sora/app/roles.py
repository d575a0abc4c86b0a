"""The roles of a process, and how they start, take changed settings and stop.

A worker has the role of listeners. The jobs process has the HTTP APIs and the jobs. A server with one process has all.
"""

import socket
from collections.abc import Awaitable, Callable, Collection, Mapping
from enum import Enum, auto
from importlib import import_module
from typing import TYPE_CHECKING, Any, Protocol

import attrs

from sora import aio
from sora.aio import Reactor
from sora.app import control_requests
from sora.app.monitoring import health
from sora.app.monitoring.process_metrics import ProcessFigures, read_process_metrics
from sora.app.processes import memory_tuning
from sora.app.wiring.proxy_listeners import FactReporter, ProxyListeners, ProxyOnlyServer
from sora.auth.throttle import FactListener
from sora.config.host_role import HostRole, find_host_role
from sora.config.model import Configuration
from sora.core.processes.process_requests import BEGIN_COMMAND, RequestMessage
from sora.observe.meters import Snapshot

if TYPE_CHECKING:
    # Proxies do not import the mail store, and workers do not import the jobs: that saves memory.
    from sora.app.settings_announcer import SettingsAnnouncer
    from sora.app.wiring.api import HttpApiServers
    from sora.app.wiring.background import BackgroundJobs
    from sora.app.wiring.server_services import ServerServices
    from sora.app.wiring.storage import OpenStorage
    from sora.mail.searching.shared_search_cache import SharedSearchCache


class RoleName(Enum):
    """The work that a process can be given."""

    LISTENERS = auto()
    """The mail servers, the proxies and the user API."""
    APIS = auto()
    """The HTTP API and the public pages."""
    JOBS = auto()
    """The background jobs."""


class ProcessRole(Protocol):
    """A part of a process that was built for a `RoleName`."""

    def start(self) -> Awaitable[None]:
        """Begin the work. Raises `ConfigurationInvalid`."""

    def apply_configuration(self, configuration: Configuration) -> None:
        """Apply the settings that take effect at once. Raises `ConfigurationInvalid`."""

    def stop(self) -> Awaitable[None]:
        """Let the running work finish within the time limit. The role may never have started."""


@attrs.frozen(kw_only=True)
class ProcessPlan:
    """The roles of a process, and the resources that it shares with other processes."""

    roles: Collection[RoleName]
    """Without a storage, a process runs its proxies instead."""
    only: str | None = None
    """The only type of servers to start."""
    sockets: Mapping[str, socket.socket] | None = None
    """The sockets that the parent has bound, by the names of servers. Servers without one are left out."""
    search_cache: SharedSearchCache | None = None
    on_sign_in: FactListener | None = None
    """Gets what the throttles of other processes must know."""
    sign_in_key: bytes | None = None
    """The key with which all throttles make the digests of failed passwords."""
    report_fact: FactReporter | None = None
    """Gets connection counts and changes of backends."""
    before_listening: Callable[[], None] | None = None
    """Is called when the roles are built, before they bind their sockets."""


class ProcessRoles:
    """The storage and the roles of this process. Its owner calls `start`, and at last `stop` and `close_storage`."""

    def __init__(self, reactor: Reactor) -> None:
        self._reactor = reactor
        self.storage: OpenStorage | None = None
        self.servers: ProxyListeners | None = None
        self.apis: HttpApiServers | None = None
        self.jobs: BackgroundJobs | None = None
        self._announcer: SettingsAnnouncer | None = None
        self._configuration: Configuration | None = None
        self._services: ServerServices | None = None
        self._is_stopping = False

    def _list_roles(self) -> list[ProcessRole]:
        """Return the roles in the order in which they start, take settings and stop: clients come first."""
        return [role for role in (self.servers, self.apis, self.jobs, self._announcer) if role is not None]

    async def start(self, configuration: Configuration, plan: ProcessPlan) -> None:
        """Build and start the roles, on `storage` if the owner has set it. Raises `SoraError`."""
        self._configuration = configuration
        if self.storage is None:
            self.servers = ProxyOnlyServer(
                configuration,
                self._reactor,
                only=plan.only,
                sockets=plan.sockets,
                on_sign_in=plan.on_sign_in,
                sign_in_key=plan.sign_in_key,
            )
        else:
            self._build_roles(configuration, self.storage, plan)
        if self.servers is not None and plan.report_fact is not None:
            self.servers.report_facts(plan.report_fact)
        if plan.before_listening is not None:
            plan.before_listening()
        for role in self._list_roles():
            await role.start()
        memory_tuning.freeze_objects()

    def _build_roles(self, configuration: Configuration, storage: OpenStorage, plan: ProcessPlan) -> None:
        from sora.app.wiring.server_services import ServerServices

        services = self._services = ServerServices(
            configuration,
            storage,
            self._reactor,
            search_cache=plan.search_cache,
            wake_uploader=self._wake_uploader,
        )
        if RoleName.JOBS in plan.roles:
            from sora.app.wiring.background import BackgroundJobs

            self.jobs = BackgroundJobs(services, has_mail=configuration.uses_mail_storage(plan.only))
        # A node without these two jobs may have only workers. An embedded database has no other nodes.
        speaks_for_node = self.jobs is not None or not (configuration.uploader.enabled or configuration.cleanup.enabled)
        if configuration.uses_mail_storage(plan.only):
            storage.start_cache_expiry(with_texts=speaks_for_node)
        if speaks_for_node and configuration.database is not None and configuration.uses_mail_storage(plan.only):
            from sora.app.settings_announcer import SettingsAnnouncer

            self._announcer = SettingsAnnouncer(storage.store.node_settings, configuration, self._reactor)
        if RoleName.LISTENERS in plan.roles:
            from sora.app.wiring.servers import MailListeners

            self.servers = MailListeners(
                services,
                only=plan.only,
                sockets=plan.sockets,
                on_sign_in=plan.on_sign_in,
                sign_in_key=plan.sign_in_key,
            )
        if RoleName.APIS in plan.roles:
            from sora.app.wiring.api import HttpApiServers

            self.apis = HttpApiServers(services, configuration, only=plan.only, sockets=plan.sockets)

    def _wake_uploader(self) -> None:
        if self.jobs is not None:
            self.jobs.wake_uploader()

    def apply_configuration(self, configuration: Configuration) -> None:
        """Apply the settings that take effect at once. Raises `ConfigurationInvalid`."""
        for role in self._list_roles():
            role.apply_configuration(configuration)
        self._configuration = configuration

    async def stop(self) -> None:
        """Stop the roles, and let their running work finish. The storage stays open."""
        self._is_stopping = True
        for role in self._list_roles():
            await role.stop()
        if self._services is not None:
            await self._services.stop()

    async def close_storage(self) -> None:
        """Close the storage, if it is open."""
        storage, self.storage = self.storage, None
        if storage is not None:
            await storage.close()

    # ------------------------------------------------------------ what other processes ask

    async def run_operation(self, request: RequestMessage) -> Any:
        """Run an operation of the HTTP API for `sora-admin`. Raises `ValueError` and `SoraError`."""
        if BEGIN_COMMAND.matches(request) and self._configuration is not None:
            # During a rolling restart, the parent has the new settings before this process is replaced.
            control_requests.require_same_server(BEGIN_COMMAND.read_details(request), self._configuration)
            if find_host_role(self._configuration) is not HostRole.STORE:
                raise ValueError("this node runs only proxies, and cannot run administration commands")
        return await (self.apis or await self._add_apis()).run_operation(request)

    async def _add_apis(self) -> HttpApiServers:
        """Start the API without listeners. A process that offers none over HTTP needs it from the first command on."""
        if self._services is not None:
            # The import would block the reactor for a fifth of a second.
            await aio.run_in_own_thread(self._reactor, import_module, "sora.app.wiring.api")
        if self._services is None or self._configuration is None or self._is_stopping:
            raise ValueError("this server cannot run administration commands")
        if self.apis is None:
            from sora.app.wiring.api import HttpApiServers

            self.apis = HttpApiServers(self._services, self._configuration, sockets={})
            await self.apis.start()
        return self.apis

    def run_request(self, request: RequestMessage) -> Any:
        """Run a request about the listeners; the result is None if there are none. Raises `ValueError`."""
        return None if self.servers is None else control_requests.run_request(self.servers, request)

    def apply_fact(self, kind: bytes, fact: Any) -> None:
        """Apply what another process or node has reported. Raises `ValueError`."""
        if self.servers is not None:
            self.servers.apply_fact(kind, fact)

    async def check_health(self) -> str:
        """Return why this process cannot serve, or an empty text."""
        if self.storage is not None:
            problem = await health.check_database(self.storage.store.database, self._reactor)
            if problem or self.storage.configuration.uses_mail_storage():
                return problem
        return health.NO_WORKER_SERVES if self.servers is None else self.servers.check_backends()

    async def find_impairment(self) -> str:
        """Return why this process can do only a part of its work, or an empty text."""
        if self.storage is not None and self.storage.configuration.uses_mail_storage():
            return await health.check_object_store(self.storage.objects, self._reactor)
        return "" if self.servers is None else self.servers.check_each_proxy()

    async def read_metrics(self, figures: ProcessFigures) -> Snapshot:
        """Return the metrics of this process."""
        return await read_process_metrics(self._reactor, figures, self.storage, self.servers)
