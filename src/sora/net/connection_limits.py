"""Connection limits: from which networks clients may connect to a server, and how many connections there may be."""

import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from enum import Enum
from functools import partial

import attrs

from sora.auth.networks import Network, find_peer_network, parse_ip
from sora.auth.sign_in_gate import SignInGate
from sora.core import limits
from sora.net.timer_wheel import TimerWheel
from sora.net.tls import ServerCertificates
from sora.observe import metrics
from sora.observe.server_metrics import ServerMetrics


@attrs.define(kw_only=True)
class TrustedProxies:
    """Which proxies a server trusts, and whether it serves other clients."""

    networks: Sequence[Network]
    """The networks of proxies. A proxy on a unix socket needs only the right to open it."""
    is_required: bool = True
    """Whether connections without a PROXY header are refused."""
    timeout: float = 5.0
    """Seconds until the header must have arrived."""

    def trusts(self, peer: str) -> bool:
        """Return whether a peer may send a PROXY header; `peer` is an IP address, empty for a unix socket."""
        ip = parse_ip(peer)
        return not peer if ip is None else any(ip in network for network in self.networks)


class CloseReason(Enum):
    """Why a server closes or refuses a connection; each protocol formats it in its own way."""

    STRANGER = "connections from your IP address are not allowed"
    CROWDED = "too many connections"
    CROWDED_ADDRESS = "too many connections from your address"
    GUESSING = "too many sign-ins failed from your address, try again later"
    IDLE = "idle for too long"
    SLOW = "your input arrives too slowly"
    OVERLONG = "a command took too long"
    LONG = "the connection has reached its maximum duration, please reconnect"
    ERRORS = "too many errors"
    STOPPING = "the server is stopping, please reconnect"
    MOVED = "your mail is on another server now, please reconnect"
    ENDED = "your password or access has changed, or an administrator has ended your connections"
    EXPIRED = "your sign-in has expired, please sign in again"
    BROKEN = "an internal error; it has been logged"


@attrs.define(eq=False, kw_only=True)
class ConnectionLimits:
    """The connection limits and timeouts of one server, and its present numbers of connections."""

    protocol: str
    """The protocol in small letters, for logs and metrics: `imap`."""
    name: str = ""
    """The server's name, for metrics."""
    hostname: str = ""
    wheel: TimerWheel
    idle_timeout: float
    """Seconds of silence until a connection is closed."""
    auth_idle_timeout: float = limits.UNAUTHENTICATED_TIME_MAX
    """Seconds until a client must have signed in, on servers with sign-in."""
    command_timeout: float = math.inf
    """Seconds that a command of a signed-in client may take, as long as the client reads the response."""
    absolute_session_timeout: float = limits.SESSION_TIME_MAX
    """Maximum duration of a connection in seconds."""
    min_bytes_per_minute: int = limits.OCTETS_PER_MINUTE_MIN
    """Minimum rate at which a client must send the rest of a command or message; 0: no minimum."""
    gate: SignInGate | None = None
    """The sign-in gate; None: the server has no sign-in."""
    allowed_networks: Sequence[Network] = ()
    """Networks that may connect, in addition to unix sockets; empty: all networks."""
    max_connections: int
    max_connections_per_ip: int | None = None
    """Limit for each IPv4 address or IPv6 /64; None: no limit."""
    certificates: ServerCertificates | None = None
    """The certificates for STARTTLS; None: STARTTLS is not offered."""
    tls_handshake_timeout: float = limits.TLS_HANDSHAKE_TIME_MAX
    """Seconds until the TLS handshake must be finished."""
    certificate_fields: Sequence[str] = ()
    """The fields of client certificates that name the account; empty: no sign-in by certificate."""
    trusted_networks: Sequence[Network] = ()
    """Networks of proxies that may name their client by a command."""
    proxies: TrustedProxies | None = None
    """Proxies whose PROXY headers are accepted; None: no proxy's."""
    get_readiness_note: Callable[[], str] = str
    """Returns the end of a greeting, which tells proxies if this node is not ready."""
    connection_count: int = attrs.field(default=0, init=False)
    """The number of present connections."""
    _connections_by_network: defaultdict[str, int] = attrs.field(factory=partial(defaultdict, int), init=False)
    """The number of present connections by address or /64."""
    server_metrics: ServerMetrics = attrs.field(init=False)
    """The metrics of this server."""

    def __attrs_post_init__(self) -> None:
        self.server_metrics = ServerMetrics(self.protocol, self.name, self.hostname)

    def adopt(self, other: ConnectionLimits) -> None:
        """Take the settings of another object; they apply to present connections too."""
        for field in attrs.fields(ConnectionLimits):
            if field.init and field.name != "gate":
                setattr(self, field.name, getattr(other, field.name))
        if self.gate is not None and other.gate is not None:
            self.gate.adopt(other.gate)

    def admit(self, peer: str) -> CloseReason | None:
        """Count a new connection, or return why it is refused; `peer` is an IP address, or empty for a unix socket."""
        refusal = self._find_refusal(peer)
        if refusal is not None:
            metrics.CONNECTIONS_REFUSED.labels(self.protocol).inc()
            return refusal
        served = self.server_metrics
        served.accepted_by_protocol.inc()
        served.accepted_by_server.inc()
        served.open_connections.inc()
        self.connection_count += 1
        self._connections_by_network[find_peer_network(peer)] += 1
        return None

    def change_address(self, peer: str, client: str) -> CloseReason | None:
        """Count a connection under another address, or return why that is refused."""
        before, now = find_peer_network(peer), find_peer_network(client)
        if before == now:
            return None
        limit = self.max_connections_per_ip
        if limit is not None and self._connections_by_network.get(now, 0) >= limit:
            metrics.CONNECTIONS_REFUSED.labels(self.protocol).inc()
            return CloseReason.CROWDED_ADDRESS
        self._connections_by_network[now] += 1
        self._release_address(before)
        return None

    def release(self, peer: str) -> None:
        """Remove a connection from the counts."""
        self.connection_count -= 1
        self.server_metrics.open_connections.dec()
        self._release_address(find_peer_network(peer))

    def _release_address(self, where: str) -> None:
        self._connections_by_network[where] -= 1
        if not self._connections_by_network[where]:
            del self._connections_by_network[where]

    def _find_refusal(self, peer: str) -> CloseReason | None:
        ip = parse_ip(peer)
        if self.allowed_networks and ip is not None and not any(ip in network for network in self.allowed_networks):
            return CloseReason.STRANGER
        if self.connection_count >= self.max_connections:
            return CloseReason.CROWDED
        limit = self.max_connections_per_ip
        if limit is not None and peer and self._connections_by_network.get(find_peer_network(peer), 0) >= limit:
            return CloseReason.CROWDED_ADDRESS
        if self.gate is not None and self.gate.is_blocked(peer):
            return CloseReason.GUESSING
        return None
