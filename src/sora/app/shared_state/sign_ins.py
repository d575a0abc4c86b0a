"""Shares the facts of throttles among nodes, so that guessing passwords on one node is slowed down on all."""

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from sora.auth.networks import make_network_filter
from sora.auth.throttle import ThrottleEvent, ThrottleFact
from sora.cluster.kinds import SIGN_IN
from sora.cluster.ledger import ClusterFact

PARDONS_MAX: Final = 1_000
"""Number of remembered pardons."""

FactPublisher = Callable[..., None]
"""`cluster.node.Node.say`."""


class SignInFacts:
    """Publishes the facts of this node's throttles, and applies those of other nodes.

    A failure counts once on every node, even if it is received several times. A block ends at the same time everywhere.
    A pardon covers everything that happened before it, even facts that arrive later.
    """

    def __init__(
        self, publish_fact: FactPublisher, forward_sign_in: Callable[[ThrottleFact], None], clock: Callable[[], float]
    ) -> None:
        """`forward_sign_in` passes a fact to the throttles of this node."""
        self._publish_fact = publish_fact
        self._forward_sign_in = forward_sign_in
        self._clock = clock
        self._pardons: deque[tuple[float, ThrottleFact]] = deque(maxlen=PARDONS_MAX)

    def publish_sign_in(self, fact: ThrottleFact) -> None:
        """Publish a fact of a throttle of this node."""
        if fact.what is ThrottleEvent.CLEARED:
            self._pardons.append((self._clock(), fact))
        key = "\t".join((fact.what.value, fact.name, fact.network, fact.password))
        self._publish_fact(SIGN_IN, key, fact.to_list(), fact.seconds if fact.what is ThrottleEvent.BLOCKED else None)

    def handle_fact(self, cluster_fact: ClusterFact) -> None:
        """Apply the fact of another node. Raises `ValueError` if it is invalid."""
        fact = ThrottleFact.from_list(cluster_fact.value)
        happened = self._clock() - cluster_fact.age
        if fact.what is ThrottleEvent.CLEARED:
            self._pardons.append((happened, fact))
        elif any(happened <= since and _applies_to(pardon, fact) for since, pardon in self._pardons):
            return
        if fact.what is ThrottleEvent.BLOCKED:
            fact = ThrottleFact(fact.what, fact.name, fact.network, seconds=fact.seconds - cluster_fact.age)
            if fact.seconds <= 0.0:
                return
        self._forward_sign_in(fact)


def _applies_to(pardon: ThrottleFact, fact: Any) -> bool:
    """Return whether a pardon covers a fact."""
    if fact.what is ThrottleEvent.SUCCEEDED or pardon.name not in ("", fact.name):
        return False
    return not pardon.network or make_network_filter(pardon.network)(fact.network)
