"""The servers of type metrics, which run in the process that knows the metrics of all others."""

from collections.abc import Awaitable, Callable
from typing import Any

from sora import aio
from sora.aio import Reactor
from sora.app.hostname import find_hostname
from sora.app.wiring.certificates import load_certificates
from sora.app.wiring.listener_group import make_listener
from sora.auth.networks import LOOPBACK
from sora.config.model import Configuration
from sora.config.servers import METRICS
from sora.net.listeners import ServerListener, start_listeners
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.metrics import CONNECTIONS_MAX, SERVER_LIMITS, MetricsResponder
from sora.servers.http.server import ApiFactory


class MetricsServers:
    """Serves metrics and health checks on the configured addresses."""

    def __init__(
        self,
        configuration: Configuration,
        render_metrics: Callable[[], Awaitable[bytes]],
        check_health: Callable[[], Awaitable[str]],
        reactor: Reactor,
        *,
        only: str | None = None,
        get_impairment: Callable[[], str] = str,
    ) -> None:
        """Build the servers; `start` opens their sockets.

        `check_health` returns why the server cannot serve, or nothing; `only` is a type of servers.
        """
        self.listeners: dict[str, ServerListener] = {}
        for server in configuration.list_started_servers(only):
            if server.type != METRICS:
                continue
            responder = MetricsResponder(
                lambda: aio.start(render_metrics()),
                lambda: aio.start(check_health()),
                clock=reactor,
                get_impairment=get_impairment,
                api_key=server.api_key.reveal() if server.api_key is not None else None,
            )
            connection_limits = HttpConnectionLimits(
                server.allowed_hosts or LOOPBACK,
                server.max_connections or CONNECTIONS_MAX,
                per_address_max=server.max_connections_per_ip,
            )
            factory: Any = ApiFactory(
                responder, reactor=reactor, connection_limits=connection_limits, bounds=SERVER_LIMITS
            )
            hostname = find_hostname(configuration, server)
            tls = load_certificates(configuration, server, hostname) if server.tls else None
            self.listeners[server.name] = make_listener(server, factory, reactor, tls=tls)

    def start(self) -> None:
        """Listen on all addresses. Raises `ConfigurationInvalid` if an address cannot be used."""
        start_listeners(self.listeners.values())

    async def stop(self) -> None:
        """Close the listening sockets."""
        for listener in self.listeners.values():
            if listener.running:
                await listener.stopService()
