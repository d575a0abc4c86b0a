"""The HTTP API and the public pages, served by the jobs process so that they do not delay mail clients."""

import socket
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from twisted.logger import Logger
from twisted.python.threadpool import ThreadPool

from sora import aio
from sora.administration.caller import ApiServices
from sora.administration.operations.table import OPERATIONS
from sora.app.control.client import ControlRequestRefused, send_control_request
from sora.app.hostname import find_hostname
from sora.app.wiring.appearance import make_appearance
from sora.app.wiring.autoconfig import make_autoconfig
from sora.app.wiring.certificates import get_certificate_settings, load_certificates
from sora.app.wiring.listener_group import make_listener
from sora.app.wiring.operation_requests import OperationRequests
from sora.app.wiring.operations import add_cells, make_api_services
from sora.app.wiring.server_services import ServerServices
from sora.auth.api_key import EXAMPLE_KEY_WARNING, is_example_key
from sora.auth.networks import LOOPBACK
from sora.config.letsencrypt import TLS
from sora.config.model import Configuration
from sora.config.servers import AUTOCONFIG, CHALLENGES, JOBS_PROCESS_TYPES, ServerSection
from sora.core.errors import Impossible
from sora.core.processes.process_requests import OperationOutcome, ProcessRequest, RequestMessage
from sora.net.listeners import ServerListener, start_listeners
from sora.net.tls import ServerCertificates
from sora.recovery.states import Activity
from sora.servers.acme.http_challenges import AcmeChallengeResponder
from sora.servers.acme.tls_alpn_challenges import ValidationFactory
from sora.servers.admin_api.calls import ApiCallerLookup, ApiCallHandler
from sora.servers.dashboard.people import AdminPagePeople, AdminPageSessions
from sora.servers.dashboard.responder import DashboardResponder
from sora.servers.http.autoconfig import SERVER_LIMITS, AutoconfigResponder
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.server import CONNECTIONS_MAX, ApiFactory, HttpServerLimits, RequestHandler

if TYPE_CHECKING:
    from sora.app.wiring.admin_sign_in import AdminPageAuthentication
    from sora.servers.http.browser_sign_in import BrowserSignIn
    from sora.storage.interfaces.mail_store import MailStore

THREADS_MAX: Final = 2
"""Threads that hash passwords, which must not block requests to the other processes."""
PUBLIC_TYPES: Final = frozenset({AUTOCONFIG, CHALLENGES})
"""Server types that answer without authentication."""


class HttpApiServers:
    """The role of a process that serves the HTTP APIs and the automatic setup of mail clients."""

    log = Logger()

    def __init__(
        self,
        services: ServerServices,
        configuration: Configuration,
        *,
        only: str | None = None,
        sockets: Mapping[str, socket.socket] | None = None,
    ) -> None:
        """Build the servers of the present `configuration`. The other arguments are described in `ProcessPlan`."""
        self._services = services
        self._configuration = configuration
        self._store = services.store
        self._reactor = services.reactor
        self._threads = ThreadPool(0, THREADS_MAX, name="api")
        self._run_in_thread = partial(aio.run_in_thread, self._reactor, self._threads)
        self._factories: dict[str, ApiFactory] = {}
        self._certificates: dict[str, ServerCertificates] = {}
        self._operation_requests: OperationRequests | None = None
        self._authentication: AdminPageAuthentication | None = None
        self.listeners: dict[str, ServerListener] = {}
        for server in configuration.list_started_servers(only):
            if server.type in JOBS_PROCESS_TYPES and (sockets is None or server.name in sockets):
                self.listeners[server.name] = self._make_listener(
                    server, None if sockets is None else sockets[server.name]
                )

    async def run_operation(self, request: RequestMessage) -> OperationOutcome | int | None:
        """Run an operation for `sora-admin` (see `OperationRequests`). Raises `SoraError` and `ValueError`."""
        if self._operation_requests is None:
            self._operation_requests = OperationRequests(self._make_services(find_hostname(self._configuration)))
        return await self._operation_requests.run(request)

    def _make_services(self, hostname: str) -> ApiServices:
        process = self._services
        services = make_api_services(
            self._configuration,
            process.storage,
            self._reactor,
            load_services=lambda: process,
            run_in_thread=self._run_in_thread,
            run_parsing=process.parsing.run_by_size,
            ask_processes=self._ask_processes,
            hostname=hostname,
        )
        services = add_cells(services, self._configuration, process.storage, self._reactor, lambda: process)
        # Read the server's scripts now, so that a start or a reload reports their mistakes.
        _ = services.scripts, services.deliverer
        return services

    def _make_call_handler(self, server: ServerSection, people: AdminPageSessions) -> ApiCallHandler:
        configuration, reactor = self._configuration, self._reactor
        services = self._make_services(find_hostname(configuration, server))
        gate, configured_key = self._services.storage.gate, None if server.api_key is None else server.api_key.reveal()
        if is_example_key(configured_key or ""):
            self.log.warn("{remark}", event="remark", remark=f"servers.{server.name}.api_key {EXAMPLE_KEY_WARNING}")
        may_sign_in = None if gate is None else partial(gate.allows, Activity.SIGN_IN)
        cells = self._services.cell_queries
        find_key = None if cells is None else cells.find_api_key
        return ApiCallHandler(
            OPERATIONS,
            ApiCallerLookup(self._store.api_keys, configured_key, reactor, may_sign_in, find_key),
            services,
            audit_kept=server.audit_kept,
            message_max=configuration.limits.message_max,
            people=people,
        )

    def _make_admin_handler(self, server: ServerSection) -> RequestHandler:
        people = self._make_admin_sessions(server)
        appearance = make_appearance(self._configuration.appearance)
        return DashboardResponder(self._make_call_handler(server, people), people, appearance)

    def _make_admin_sessions(self, server: ServerSection) -> AdminPageSessions:
        def make_people(store: MailStore) -> AdminPagePeople:
            return AdminPagePeople(store.administrators, partial(self._make_sign_in, server, store))

        if (cells := self._services.cell_queries) is None:
            return make_people(self._store)
        from sora.app.cells.admin_sessions import AllCellsAdminSessions
        from sora.app.wiring.admin_sign_in import COOKIE

        return AllCellsAdminSessions(cells, COOKIE, make_people)

    def _make_sign_in(self, server: ServerSection, store: MailStore, people: AdminPagePeople) -> BrowserSignIn:
        from sora.app.wiring.admin_sign_in import AdminPageAuthentication

        if self._authentication is None:
            self._authentication = AdminPageAuthentication(
                self._configuration,
                self._services.storage,
                self._reactor,
                self._run_in_thread,
                self._services.cell_queries,
            )
        return self._authentication.make_sign_in(self._configuration, server, store, people)

    async def _ask_processes[D: Mapping[str, object], A](self, request: ProcessRequest[D, A], details: D) -> list[A]:
        """Send a request to all processes through the parent, because other processes serve mail."""
        try:
            state = self._configuration.embedded.state
            return await aio.run_in_thread(self._reactor, self._threads, send_control_request, state, request, details)
        except ControlRequestRefused as error:
            raise Impossible(str(error)) from None

    def _make_autoconfig(self, configuration: Configuration, server: ServerSection) -> AutoconfigResponder:
        return make_autoconfig(configuration, server, self._services.address_lookup.has_domain, self._reactor)

    def _make_public_handler(self, configuration: Configuration, server: ServerSection) -> RequestHandler:
        """Return the handler of a server that answers without authentication."""
        others = self._make_autoconfig(configuration, server) if server.type == AUTOCONFIG else None
        section = configuration.active_letsencrypt
        if section is None and others is not None:
            return others
        names = () if section is None else section.names
        return AcmeChallengeResponder(self._store.certificates.find_answer, hosts=names, fallback=others)

    def _make_connection_limits(self, server: ServerSection) -> HttpConnectionLimits:
        # Mail clients and certificate authorities connect from any address.
        allowed = None if server.type in PUBLIC_TYPES else server.allowed_hosts or LOOPBACK
        most = server.max_connections or CONNECTIONS_MAX
        return HttpConnectionLimits(allowed, most, per_address_max=server.max_connections_per_ip)

    def _make_server_limits(self, server: ServerSection) -> HttpServerLimits:
        return (
            SERVER_LIMITS
            if server.type in PUBLIC_TYPES
            else HttpServerLimits(min_upload_per_minute=server.min_upload_per_minute)
        )

    def _make_listener(self, server: ServerSection, listening: socket.socket | None) -> ServerListener:
        section = self._configuration.active_letsencrypt
        if server.type == CHALLENGES and section is not None and section.challenge == TLS:
            proving: Any = ValidationFactory(self._store.certificates.list_answers, self._reactor)
            return make_listener(server, proving, self._reactor, listening=listening)
        public = server.type in PUBLIC_TYPES
        answering = (
            self._make_public_handler(self._configuration, server) if public else self._make_admin_handler(server)
        )
        factory = self._factories[server.name] = ApiFactory(
            answering,
            reactor=self._reactor,
            connection_limits=self._make_connection_limits(server),
            bounds=self._make_server_limits(server),
            message_memory=self._services.message_memory,
        )
        if server.tls:
            hostname = find_hostname(self._configuration, server)
            self._certificates[server.name] = load_certificates(self._configuration, server, hostname)
        tls = self._certificates.get(server.name)
        return make_listener(server, factory, self._reactor, tls=tls, drain=factory.drain, listening=listening)

    def apply_configuration(self, configuration: Configuration) -> None:
        """Apply changed settings. Raises `ConfigurationInvalid`, and then nothing has changed."""
        fresh = {
            name: load_certificates(configuration, server, find_hostname(self._configuration, server))
            for name, server in configuration.servers.items()
            if name in self._certificates
            and get_certificate_settings(configuration, name) != get_certificate_settings(self._configuration, name)
        }
        handlers = {
            name: self._make_public_handler(configuration, configuration.servers[name])
            for name in self._factories
            if configuration.servers[name].type in PUBLIC_TYPES
        }
        for name, certificates in self._certificates.items():
            if name in fresh:
                certificates.adopt(fresh[name])
            else:
                certificates.reload()
        self._configuration, self._operation_requests = configuration, None
        for name, factory in self._factories.items():
            server = configuration.servers[name]
            answering = handlers[name] if name in handlers else self._make_admin_handler(server)
            factory.adopt(answering, self._make_connection_limits(server), self._make_server_limits(server))

    async def start(self) -> None:
        """Listen on all addresses. Raises `ConfigurationInvalid` if an address cannot be used."""
        self._threads.start()
        start_listeners(self.listeners.values())

    async def stop(self) -> None:
        """Close the listening sockets, and finish requests in progress within the time limit."""
        limit = self._configuration.process.shutdown_timeout
        for listener in self.listeners.values():
            if listener.running:
                try:
                    await aio.timeout(listener.stopService(), limit, self._reactor, TimeoutError)
                except TimeoutError:
                    continue
        if self._authentication is not None:
            await self._authentication.stop()
        if self._threads.started:
            self._threads.stop()
