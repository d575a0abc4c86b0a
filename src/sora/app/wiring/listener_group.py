"""The listeners of one process: their sockets, certificates, connection limits and sign-in gates."""

import math
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.app.hostname import find_hostname
from sora.app.wiring.certificates import get_certificate_settings, load_certificates
from sora.auth.build import make_rules, update_authenticator
from sora.auth.login import Authenticator
from sora.auth.networks import LOOPBACK, Network
from sora.auth.plaintext_rule import permits_plaintext
from sora.auth.remote_connection_counts import RemoteConnectionCounts
from sora.auth.sign_in_gate import SignInGate
from sora.auth.throttle import ThrottleRules
from sora.config.model import Configuration
from sora.config.servers import SIGN_IN_TYPES, SINGLE_PROCESS_TYPES, ServerSection
from sora.core import limits
from sora.core.network.listening import TcpAddress
from sora.net.client_connection import ClientConnectionFactory
from sora.net.connection_limits import ConnectionLimits, TrustedProxies
from sora.net.listeners import ServerListener, start_listeners
from sora.net.timer_wheel import TimerWheel
from sora.net.tls import ServerCertificates

ServerKind = tuple[Callable[[ServerSection], Any], Callable[[Any], ClientConnectionFactory[Any]], list[Any]]
"""For a type of servers: a function that makes the services, a function that makes the connection factory, and the
factories.
"""


def make_listener(server: ServerSection, factory: Any, reactor: Reactor, **options: Any) -> ServerListener:
    """Return the listener of a server; `options` are those of `ServerListener` that its section does not set."""
    return ServerListener(
        factory,
        server.listen_address,
        reactor=reactor,
        server=server.name,
        backlog=server.listen_backlog,
        socket_mode=server.socket_mode,
        socket_group=server.socket_group,
        **options,
    )


class ListenerGroup:
    """The base of a process's servers. Subclasses add the protocols."""

    log = Logger()
    authenticator: Authenticator

    def __init__(
        self, configuration: Configuration, reactor: Reactor, *, sockets: Mapping[str, socket.socket] | None = None
    ) -> None:
        """`sockets` are bound by the parent, by the names of servers; servers without a socket are then left out."""
        self.configuration = configuration
        self.started_at = time.monotonic()
        self._reactor = reactor
        self._sockets = sockets
        self._certificates_by_server: dict[str, ServerCertificates] = {}
        self._proxies_by_server: dict[str, TrustedProxies] = {}
        self.hostname = find_hostname(configuration)
        self.remote_counts = RemoteConnectionCounts()
        self.readiness_note = ""
        """The end of all greetings; see `Readiness.format_note`."""
        self.timer_wheel = TimerWheel(reactor)
        self.listeners: dict[str, ServerListener] = {}
        self.server_kinds: dict[str, ServerKind] = {}
        """By server type."""
        self._factories: dict[str, ClientConnectionFactory[Any]] = {}

    def build_listeners(self, only: str | None) -> None:
        """Build all servers of this process, or those of one type; `start` opens their sockets."""
        for server in self.configuration.list_started_servers(only):
            if server.type not in SINGLE_PROCESS_TYPES and (self._sockets is None or server.name in self._sockets):
                factory = self.make_factory(server)
                self.listeners[server.name] = self._make_listener(server, factory, factory.drain)

    def make_factory(self, server: ServerSection) -> Any:
        """Return the connection factory of a server."""
        services, make, same = self.server_kinds[server.type]
        factory = self._factories[server.name] = make(services(server))
        same.append(factory)
        return factory

    def find_factories(self, *types: str) -> Iterator[ClientConnectionFactory[Any]]:
        """Yield the factories of servers of some types; without types, of all servers with sign-in."""
        for type in types or SIGN_IN_TYPES:
            if type in self.server_kinds:
                yield from self.server_kinds[type][2]

    def apply_configuration(self, configuration: Configuration) -> None:
        """Apply the changed settings that take effect at once (`configuration_changes`); no connection is closed.

        Raises `ConfigurationInvalid` if a certificate cannot be used; then nothing has changed.
        """
        fresh = {
            name: load_certificates(configuration, configuration.servers[name], self.hostname)
            for name in self._certificates_by_server
            if get_certificate_settings(configuration, name) != get_certificate_settings(self.configuration, name)
        }
        for name, certificates in self._certificates_by_server.items():
            if name in fresh:
                certificates.adopt(fresh[name])
        self.configuration = configuration
        self.reload_certificates()
        update_authenticator(self.authenticator, configuration.auth, self._list_throttle_rules())
        for name, factory in self._factories.items():
            server = configuration.servers[name]
            factory.adopt(self.server_kinds[server.type][0](server))

    def _list_throttle_rules(self) -> list[ThrottleRules]:
        """Return the throttle rules of each server."""
        return [self._make_throttle_rules(server) for server in self.configuration.list_started_servers()]

    def _make_throttle_rules(self, server: ServerSection) -> ThrottleRules:
        configuration = self.configuration
        return make_rules(configuration.auth, server.auth_rate_limit, proxies=configuration.trusted_networks(server))

    def find_plain_address(self, type: str) -> TcpAddress | None:
        """Return the TCP address without TLS of the first started server of a type, or None."""
        for server in self.configuration.list_started_servers(type):
            listener = self.listeners.get(server.name)
            if listener is not None and not server.tls and isinstance(listener.bound_address, TcpAddress):
                return listener.bound_address
        return None

    async def start(self) -> None:
        """Listen on all addresses. Raises `ConfigurationInvalid` if an address cannot be used."""
        self.authenticator.start()
        start_listeners(self.listeners.values())

    async def stop(self) -> None:
        """Stop listening, and let the sessions finish within the time limit."""
        deadline = self._reactor.seconds() + self.configuration.process.shutdown_timeout
        stopping = [listener.stopService() for listener in self.listeners.values() if listener.running]
        for wait in stopping:
            try:
                await aio.timeout(wait, max(0.0, deadline - self._reactor.seconds()), self._reactor, TimeoutError)
            except TimeoutError:
                self.log.warn("some sessions did not end in time", event="conversations-unended")
        self.timer_wheel.stop()
        await self.authenticator.stop()

    def _make_plaintext_check(self, server: ServerSection) -> Callable[[bool, str], bool]:
        configuration = self.configuration
        return partial(
            permits_plaintext,
            insecure_auth=configuration.insecure_auth(server),
            trusted_networks=configuration.auth.trusted_networks,
        )

    def _make_mta_limits(self, server: ServerSection) -> ConnectionLimits:
        """Return the connection limits of a server for other mail servers."""
        networks = server.allowed_hosts or LOOPBACK
        return self._make_connection_limits(server, idle_timeout=limits.MTA_IDLE_TIME_MAX, networks=networks)

    def _make_connection_limits(
        self, server: ServerSection, *, idle_timeout: float, networks: Sequence[Network] = (), signs_in: bool = False
    ) -> ConnectionLimits:
        """Return the connection limits of a server; `signs_in`: with a sign-in gate."""
        configuration = self.configuration
        gate = SignInGate(
            self.authenticator,
            server.type.removesuffix("_proxy"),
            self._make_plaintext_check(server),
            max_connections_per_user=server.max_connections_per_user,
            max_connections_per_user_per_ip=server.max_connections_per_user_per_ip,
            rules=self._make_throttle_rules(server),
            server=server.counting_name,
            remote_counts=self.remote_counts,
            for_all_cells=verifies_for_others(server),
        )
        return ConnectionLimits(
            protocol=server.type,
            name=server.name,
            hostname=server.hostname or self.hostname,
            wheel=self.timer_wheel,
            idle_timeout=idle_timeout,
            auth_idle_timeout=server.auth_idle_timeout,
            # An IMAP command that takes too long is cancelled, and the connection stays.
            command_timeout=server.command_timeout if server.type in ("pop3", "managesieve") else math.inf,
            absolute_session_timeout=server.absolute_session_timeout,
            min_bytes_per_minute=server.min_bytes_per_minute,
            gate=gate if signs_in else None,
            allowed_networks=networks,
            max_connections=configuration.max_connections(server),
            max_connections_per_ip=server.max_connections_per_ip,
            certificates=self._find_certificates(server) if server.tls_use_starttls else None,
            tls_handshake_timeout=server.tls_handshake_timeout,
            certificate_fields=configuration.auth.certificate_fields if signs_in and server.tls_verify != "off" else (),
            trusted_networks=configuration.trusted_networks(server),
            proxies=self._find_trusted_proxies(server),
            get_readiness_note=lambda: self.readiness_note,
        )

    def _find_trusted_proxies(self, server: ServerSection) -> TrustedProxies | None:
        """Return the peers whose PROXY headers a server accepts; None: it accepts none."""
        if server.proxy_protocol == "off":
            return None
        proxies = self._proxies_by_server.get(server.name)
        if proxies is None:
            proxies = self._proxies_by_server[server.name] = TrustedProxies(networks=())
        # The listening port keeps this object, so it is changed in place.
        proxies.networks = self.configuration.trusted_networks(server)
        proxies.is_required = server.proxy_protocol == "required"
        proxies.timeout = server.proxy_protocol_timeout
        return proxies

    def _make_listener(self, server: ServerSection, factory: Any, drain: Any) -> ServerListener:
        return make_listener(
            server,
            factory,
            self._reactor,
            tls=self._find_certificates(server) if server.tls else None,
            drain=drain,
            listening=self._sockets[server.name] if self._sockets is not None else None,
            proxies=self._find_trusted_proxies(server),
        )

    def _find_certificates(self, server: ServerSection) -> ServerCertificates:
        certificates = self._certificates_by_server.get(server.name)
        if certificates is None:
            certificates = self._certificates_by_server[server.name] = load_certificates(
                self.configuration, server, self.hostname
            )
        return certificates

    def reload_certificates(self) -> None:
        """Read changed certificate files now instead of at the next connection."""
        for own in self._certificates_by_server.values():
            for certificates in (own, *own.other_certificates):
                certificates.reload()


def verifies_for_others(server: ServerSection) -> bool:
    """Tell whether a server verifies the passwords of accounts without serving their mail itself."""
    return server.type == "dovecot_auth" or server.master_sasl_username is not None
