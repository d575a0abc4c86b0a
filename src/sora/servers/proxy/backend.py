"""A backend behind a proxy: its address, its capabilities and its state.

| state | the proxy has seen | its sessions, if another backend is better |
|---|---|---|
| serves | a greeting | stay |
| degraded, unready | a greeting that says so (`core/readiness`) | are closed between two commands |
| unready | no way to send it passwords, or only temporary errors for several users | stay |
| away | refused connections, as from a server that stops or is full | stay |
| away | no answer on any connection | are closed |

New sessions go to the backends in the best state.
"""

import math
from collections.abc import Sequence
from enum import IntEnum
from functools import lru_cache
from hashlib import blake2b
from typing import Final, Protocol

import attrs

from sora.core.processes.readiness import READY, NodeState, Readiness

FAILURES_MAX: Final = 3
"""Number of failures in a row after which a backend counts as away; a single one may be a restart."""
SLOW_START: Final = 30.0
"""Seconds over which a backend that was away gets its users back, one after the other."""
REFUSING_TIME: Final = 30.0
"""Seconds after its last temporary error until a backend gets users again, which shows whether it has recovered."""
NO_PASSWORDS_TEXT: Final = "it accepts no passwords from us: set remote_tls, or let it trust this host"
_HASH_RANGE: Final = float(1 << 64)


class BackendState(IntEnum):
    """The state of a backend, the best first. `backends list` prints the names."""

    SERVES = 0
    DEGRADED = 1
    UNREADY = 2
    AWAY = 3


class BackendSession(Protocol):
    """A connection to a backend."""

    candidates: Sequence[Backend]
    """All backends that have the mail of its user."""

    def give_up(self, *, is_lasting: bool) -> None:
        """Close the connection as far as the backend's state demands it."""


@attrs.define(eq=False, kw_only=True)
class Backend:
    """A backend and its present state."""

    host: str
    port: int
    hash_key: str
    """The key for distributing users: the host, so that all protocols of a user reach the same machine."""
    weight: float = 1.0
    failures: int = 0
    """Number of failed connections in a row."""
    last_problem: str = ""
    """The reason of the latest failure."""
    is_silent: bool = False
    """Whether no connection got any data during the latest check. One late answer to a client does not show that."""
    heard_at: float = -math.inf
    """When any connection last received data."""
    signed_in_at: float = -math.inf
    """When it last accepted a sign-in."""
    readiness: Readiness = READY
    """What the latest greeting said."""
    takes_passwords: bool = True
    refusals: int = 0
    """The number of temporary errors since a user was last served, without immediate repetitions for one user."""
    refused_user: str = ""
    refused_at: float = -math.inf
    state: BackendState = BackendState.SERVES
    changed_at: float = -math.inf
    """When the state last changed."""
    sessions: set[BackendSession] = attrs.field(factory=set)
    returned_at: float = -math.inf
    """When the state last became better."""
    is_draining: bool = False
    """Whether the backend gets no new sessions."""
    connections: int = 0
    """Number of open connections, health checks included."""
    addresses: list[str] = attrs.field(factory=list)
    """The addresses of the host name, those that have failed at the end; an IP address has only itself."""
    resolved_at: float = -math.inf
    accepts_xclient: bool = False
    """Whether the backend accepts XCLIENT, as its greeting says."""
    capabilities: tuple[bytes, ...] | None = None
    """The capabilities before the sign-in, as the backend writes them; None: they are not known yet."""

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def is_called(self, name: str) -> bool:
        """Return whether a name, `host` or `host:port`, means this backend."""
        return name.lower() in (self.host, str(self))

    @property
    def is_unavailable(self) -> bool:
        """Whether the backend counts as away."""
        return self.failures >= FAILURES_MAX

    def record_failure(self, why: str, *, proven: bool = False) -> None:
        """Count a failed connection; `proven`: another attempt would not help."""
        self.failures = max(self.failures + 1, FAILURES_MAX if proven else 0)
        self.last_problem = why

    def record_success(self) -> None:
        """Record that the backend greets."""
        self.failures = 0
        self.last_problem = ""
        self.is_silent = False

    def record_readiness(self, readiness: Readiness) -> None:
        """Record what the backend says about itself. A change explains or outdates its temporary errors."""
        if readiness.state is not self.readiness.state:
            self.refusals = 0
        self.readiness = readiness

    def record_refusal(self, user: str, now: float) -> None:
        """Count a temporary error. The trouble of a single account says nothing about the backend."""
        if user != self.refused_user or not self.refusals:
            self.refusals += 1
        self.refused_user = user
        self.refused_at = now

    def update_state(self, now: float) -> bool:
        """Derive the state from what was recorded, and return whether it has changed."""
        is_refusing = self.refusals >= FAILURES_MAX and now - self.refused_at < REFUSING_TIME
        if self.is_unavailable:
            state = BackendState.AWAY
        elif self.readiness.state is NodeState.UNREADY or is_refusing or not self.takes_passwords:
            state = BackendState.UNREADY
        else:
            state = BackendState.SERVES if self.readiness.state is NodeState.READY else BackendState.DEGRADED
        if state is self.state:
            return False
        if state < self.state:
            self.returned_at = now
        self.state = state
        self.changed_at = now
        return True

    @property
    def trouble(self) -> str:
        """Why the backend does not serve, or has last failed."""
        if self.last_problem or self.state is BackendState.SERVES:
            return self.last_problem
        if not self.takes_passwords:
            return NO_PASSWORDS_TEXT
        return self.readiness.reason or "it answers several users with temporary errors"

    def find_outranked_since(self, candidates: Sequence[Backend]) -> float:
        """Return since when one of the candidates has been in a better state; infinite if none is."""
        better = [other.changed_at for other in candidates if other.state < self.state and not other.is_draining]
        return max(self.changed_at, min(better, default=math.inf))

    def compute_rank(self, user: str) -> float:
        """Return the rank of this backend for a user, whose home has the highest rank (rendezvous hashing).

        When a backend comes or goes, only its own users move, and they are spread by weight.
        """
        fraction = (_hash_text(f"{user}\0{self.hash_key}") + 1) / (_HASH_RANGE + 1)
        return -self.weight / math.log(fraction)

    def accepts_user(self, user: str, now: float) -> bool:
        """Return whether it is a user's turn to come back after the backend has recovered."""
        since = now - self.returned_at
        return since >= SLOW_START or _hash_text(user) / _HASH_RANGE < since / SLOW_START


@lru_cache
def find_capability_names(capabilities: tuple[bytes, ...]) -> frozenset[bytes]:
    """Return the names of capabilities in capitals without values: `SIZE` for `size 1000`."""
    return frozenset(capability.upper().partition(b" ")[0] for capability in capabilities)


def _hash_text(text: str) -> int:
    return int.from_bytes(blake2b(text.encode("utf-8", "replace"), digest_size=8).digest())
