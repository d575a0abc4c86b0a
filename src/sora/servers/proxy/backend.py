"""A backend behind a proxy: its address, its capabilities and whether it answers."""

import math
from functools import lru_cache
from hashlib import blake2b
from typing import Final

import attrs

FAILURES_MAX: Final = 3
"""Number of failures in a row after which a backend counts as away; a single one may be a restart."""
SLOW_START: Final = 30.0
"""Seconds over which a backend that was away gets its users back, one after the other."""
_HASH_RANGE: Final = float(1 << 64)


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
    returned_at: float = -math.inf
    """When the backend came back after being away."""
    is_draining: bool = False
    """Whether the backend gets no new sessions."""
    connections: int = 0
    """Number of open connections, health checks included."""
    addresses: list[str] = attrs.field(factory=list)
    """The addresses of the host name, the one that answered last first; an IP address has only itself."""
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

    def record_success(self, now: float) -> bool:
        """Record that the backend answers; returns whether it was away."""
        was_unavailable = self.is_unavailable
        if was_unavailable:
            self.returned_at = now
        self.failures, self.last_problem = 0, ""
        return was_unavailable

    def compute_rank(self, user: str) -> float:
        """Return the rank of this backend for a user, whose home has the highest rank (rendezvous hashing).

        When a backend comes or goes, only its own users move, and they are spread by weight.
        """
        fraction = (_hash_text(f"{user}\0{self.hash_key}") + 1) / (_HASH_RANGE + 1)
        return -self.weight / math.log(fraction)

    def accepts_user(self, user: str, now: float) -> bool:
        """Return whether a user may be sent to this backend now."""
        if self.is_unavailable or self.is_draining:
            return False
        since = now - self.returned_at
        return since >= SLOW_START or _hash_text(user) / _HASH_RANGE < since / SLOW_START


@lru_cache
def find_capability_names(capabilities: tuple[bytes, ...]) -> frozenset[bytes]:
    """Return the names of capabilities in capitals without values: `SIZE` for `size 1000`."""
    return frozenset(capability.upper().partition(b" ")[0] for capability in capabilities)


def _hash_text(text: str) -> int:
    return int.from_bytes(blake2b(text.encode("utf-8", "replace"), digest_size=8).digest())
