"""Shares the decisions of operators about proxies (bound accounts, drained backends) among all nodes.

Of two decisions about the same thing, the one with the higher number counts; a node numbers its decision above all that
it knows. Decisions are stored in the state directory, so that nodes can tell them to a node that was away.
"""

import json
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

from sora.app.shared_state.decision_file import AFFINITY_FILE, DRAINED_FILE, OperatorDecisions
from sora.cluster.kinds import DECISION
from sora.cluster.ledger import ClusterFact
from sora.core.processes import process_requests as requests
from sora.core.processes.process_requests import RequestMessage

DECISIONS_FILE: Final = "decided.json"
"""The file in the state directory with the number and the text of each decision."""
MAINTENANCE_AGE_MAX: Final = 60.0
"""Seconds after which a node that hears of a maintenance closes no connections for it any more."""
_AFFINITY_PREFIX: Final = "affinity\t"
_BACKEND_PREFIX: Final = "backend\t"
_BACKEND_REQUESTS: Final[dict[str, requests.ProcessRequest[requests.BackendChoice, Any]]] = {
    "drain": requests.BACKENDS_DRAIN,
    "maintenance": requests.BACKENDS_MAINTENANCE,
    "undrain": requests.BACKENDS_UNDRAIN,
}
"""The requests about a backend, by the texts of their decisions."""
NumberedDecision = tuple[int, str]
FactPublisher = Callable[..., None]
"""`LocalNode.publish_fact`."""


class DecisionFacts:
    """The decisions that this node knows."""

    def __init__(self, state: Path, publish_fact: FactPublisher, run_request: Callable[[RequestMessage], None]) -> None:
        """`run_request` applies decisions of other nodes in the processes here."""
        self._state = state
        self._file = OperatorDecisions(state / DECISIONS_FILE)
        self._publish_fact = publish_fact
        self._run_request = run_request
        self._decisions: dict[str, NumberedDecision] = {}

    def load_and_publish(self) -> None:
        """Load the stored decisions and publish them. Raises `ConfigurationInvalid` for a damaged file."""
        self._decisions = {
            key: (int(number), str(action)) for key, (number, action) in self._file.read(dict, {}).items()
        }
        homes = OperatorDecisions(self._state / AFFINITY_FILE).read(dict, {})
        own_decisions = {f"{_AFFINITY_PREFIX}{user}": backend for user, backend in homes.items()}
        own_decisions |= {
            f"{_BACKEND_PREFIX}{name}": "drain" for name in OperatorDecisions(self._state / DRAINED_FILE).read(list, [])
        }
        for key, action in own_decisions.items():
            # This decision was made while the node was alone.
            if self._decisions.get(key, (0, ""))[1].replace("maintenance", "drain") != action:
                self._record_decision(key, action)
        self.publish_missing(())

    def publish_missing(self, known_facts: Iterable[ClusterFact]) -> None:
        """Publish the decisions that no present node has published: their author may be gone."""
        missing = self._decisions.keys() - {fact.key for fact in known_facts}
        for key in sorted(missing):
            self._publish_fact(DECISION, key, list(self._decisions[key]))

    def publish_request(self, request: RequestMessage) -> None:
        """Publish a request to all nodes if it is a decision."""
        verb = next((verb for verb, decision in _BACKEND_REQUESTS.items() if decision.matches(request)), None)
        if requests.AFFINITY_SET.matches(request):
            binding = requests.AFFINITY_SET.read_details(request)
            self._record_decision(_AFFINITY_PREFIX + binding["user"], binding["backend"].lower())
        elif requests.AFFINITY_DELETE.matches(request):
            self._record_decision(_AFFINITY_PREFIX + requests.AFFINITY_DELETE.read_details(request)["user"], "")
        elif verb is not None:
            key = _BACKEND_PREFIX + _BACKEND_REQUESTS[verb].read_details(request)["backend"].lower()
            # A name without a port stands for all of its ports.
            for decision in [
                key,
                *(decision for decision in self._decisions if verb == "undrain" and decision.startswith(f"{key}:")),
            ]:
                self._record_decision(decision, verb)
        else:
            return
        self._file.write(self._decisions)

    def _record_decision(self, key: str, what: str) -> None:
        self._decisions[key] = 1 + max((number for number, _ in self._decisions.values()), default=0), what
        self._publish_fact(DECISION, key, list(self._decisions[key]))

    def apply_fact(self, fact: ClusterFact) -> None:
        """Apply a decision of another node unless a later one is known. Raises `ValueError`."""
        if fact.value is None:
            return
        number, action = fact.value
        decision = int(number), str(action)
        if decision <= self._decisions.get(fact.key, (0, "")):
            return
        self._decisions[fact.key] = decision
        self._file.write(self._decisions)
        self._run_request(_make_request(fact.key, decision[1], fact.age))


def _make_request(key: str, what: str, age: float) -> RequestMessage:
    """Return the `sora-admin` request that corresponds to a decision."""
    if key.startswith(_AFFINITY_PREFIX):
        user = key.removeprefix(_AFFINITY_PREFIX)
        if not what:
            return requests.AFFINITY_DELETE.make_message({"user": user})
        return requests.AFFINITY_SET.make_message({"user": user, "backend": what})
    if not key.startswith(_BACKEND_PREFIX) or what not in _BACKEND_REQUESTS:
        raise ValueError(f"invalid decision {json.dumps(what)}")
    verb = "drain" if what == "maintenance" and age > MAINTENANCE_AGE_MAX else what
    return _BACKEND_REQUESTS[verb].make_message({"backend": key.removeprefix(_BACKEND_PREFIX)})
