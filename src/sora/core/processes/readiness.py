"""The one answer to "can this node serve?".

| state | means | proxies | `/readyz` |
|---|---|---|---|
| ready | it has all that it needs | send it its users | 200 |
| degraded | it lacks the object store, or a backend | prefer a ready node | 200; 503 if gossip knows a ready twin |
| unready | no worker serves, or its database takes no changes | prefer any other node that answers | 503 |

A twin is a node with the same stores. Users move only to a node in a better state, so a fault of all nodes moves
nobody. A node that is not ready says so at the end of its greetings, which proxies read without any setting.
"""

import re
from enum import Enum
from typing import Final, NamedTuple

HTTP_FIELD: Final = b"sora-readiness"
"""The header field that takes the place of the greeting, in answers to HEAD."""
_NOTE: Final = re.compile(rb"\(this node is (degraded|unready): ([ -'*-~]{1,200})\)")


class NodeState(Enum):
    """How well a node can serve."""

    READY = "ready"
    DEGRADED = "degraded"
    UNREADY = "unready"


class Readiness(NamedTuple):
    """The state of a node. Every client can read the reason, so it names no host and no account."""

    state: NodeState = NodeState.READY
    reason: str = ""

    def format_note(self) -> str:
        """Return the text that ends a greeting, which is empty for a node that is ready."""
        return "" if self.state is NodeState.READY else f" (this node is {self.state.value}: {self.reason})"


READY: Final = Readiness()


def parse_readiness(greeting: bytes) -> Readiness:
    """Return what a greeting says about its node. Other servers than sora count as ready."""
    note = _NOTE.search(greeting)
    return READY if note is None else Readiness(NodeState(note[1].decode()), note[2].decode())
