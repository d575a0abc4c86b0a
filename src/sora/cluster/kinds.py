"""The kinds of cluster facts: how many a node may publish, and how long they are valid."""

import math
from typing import Final

import attrs


@attrs.frozen(kw_only=True)
class FactKind:
    """One kind of facts."""

    name: str
    count_max: int
    """Maximum number of facts from one node; the oldest ones are dropped."""
    life: float = math.inf
    """Seconds until a fact expires; infinite: until its node withdraws it."""
    ends_with_node: bool = False
    """Whether the fact describes its node, and ends when that node is gone."""


SIGN_IN: Final = FactKind(name="sign-in", count_max=5_000, life=1_800.0)
"""Facts of throttles: failures, blocks and pardons."""
CONNECTIONS: Final = FactKind(name="connections", count_max=20_000, ends_with_node=True)
"""An account's number of connections to a node."""
KICK: Final = FactKind(name="kick", count_max=1_000, life=300.0)
"""Connections that an administrator has ended."""
BACKEND: Final = FactKind(name="backend", count_max=1_000, ends_with_node=True)
"""A backend that does not answer."""
DECISION: Final = FactKind(name="decision", count_max=10_000)
"""An operator's decision: a bound account or a drained backend."""
READINESS: Final = FactKind(name="readiness", count_max=1, ends_with_node=True)
"""Whether the node can serve."""
KINDS: Final = {kind.name: kind for kind in (SIGN_IN, CONNECTIONS, KICK, BACKEND, DECISION, READINESS)}
