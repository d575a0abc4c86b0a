"""Shares the numbers of connections of each account among the processes of a node and among nodes."""

import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from twisted.internet.interfaces import IDelayedCall

from sora.aio import Reactor
from sora.auth.remote_connection_counts import ConnectionCounts, ConnectionSource, format_source
from sora.cluster.kinds import CONNECTIONS
from sora.cluster.ledger import ClusterFact
from sora.config.servers import ServerSection

REPORT_DELAY: Final = 0.05
"""Seconds that a count waits before it is sent: shorter connections are not reported."""
FEW_REPORT_DELAY: Final = 1.0
"""The same for accounts with few connections: most clients that only check for mail have gone by then."""
UNREPORTED_DIVISOR: Final = 4
"""The part of a limit that nodes may leave unreported together, so that the counts of most accounts are never sent."""

FactPublisher = Callable[..., None]
"""`cluster.node.Node.say`."""


class ConnectionCountReporter:
    """Collects the changed connection counts of a process and sends them together."""

    def __init__(self, reactor: Reactor, report: Callable[[ConnectionCounts], None]) -> None:
        self._reactor = reactor
        self._report = report
        self._changed: dict[ConnectionSource, int] = {}
        self._reported: dict[ConnectionSource, int] = {}
        self._timer: IDelayedCall | None = None
        self._is_urgent = False
        """Whether a report is scheduled."""

    def record_count(self, connection_source: ConnectionSource, count: int, few: bool = False) -> None:
        """Record the present number of connections of a source; `few` ones may be reported later."""
        self._changed[connection_source] = count
        if self._timer is None:
            self._timer = self._reactor.callLater(FEW_REPORT_DELAY if few else REPORT_DELAY, self._report_changes)
            self._is_urgent = not few
        elif not (few or self._is_urgent):
            self._timer.reset(REPORT_DELAY)
            self._is_urgent = True

    def stop(self) -> None:
        """Report nothing more. Other processes forget the counts of a process or node that is gone."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _report_changes(self) -> None:
        self._timer = None
        changed, self._changed = self._changed, {}
        news = {
            connection_source: count
            for connection_source, count in changed.items()
            if count != self._reported.get(connection_source, 0)
        }
        for connection_source, count in news.items():
            if count:
                self._reported[connection_source] = count
            else:
                del self._reported[connection_source]
        if news:
            self._report({format_source(connection_source): count for connection_source, count in news.items()})


class ConnectionTally:
    """The connection counts of all processes of this node and of the other nodes."""

    def __init__(
        self,
        publish_fact: FactPublisher,
        forward_counts: Callable[[str, ConnectionCounts], None],
        *,
        servers: Mapping[str, ServerSection],
        count_nodes: Callable[[], int],
    ) -> None:
        """`forward_counts` sends counts to all processes here except their source.

        `count_nodes` returns the number of other nodes.
        """
        self._servers = {server.counting_name: server for server in servers.values()}
        self._publish_fact = publish_fact
        self._forward_counts = forward_counts
        self._count_nodes = count_nodes
        self._counts_by_source: dict[str, dict[str, int]] = {}
        self._local_totals: Counter[str] = Counter()
        self._published: dict[str, int] = {}

    def update_process(self, process: str, counts: ConnectionCounts) -> None:
        """Record the counts of a process of this node."""
        for connection_source, change in self._update_source(process, counts).items():
            self._local_totals[connection_source] += change
            count = self._local_totals[connection_source]
            if not count:
                del self._local_totals[connection_source]
            self._publish_count(connection_source, count)
        self._forward_counts(process, counts)

    def _publish_count(self, connection_source: str, count: int) -> None:
        reported_count = count if count >= self._find_report_minimum(connection_source.partition("\t")[0]) else 0
        if reported_count != self._published.pop(connection_source, 0):
            self._publish_fact(CONNECTIONS, connection_source, reported_count or None)
        if reported_count:
            self._published[connection_source] = reported_count

    def _find_report_minimum(self, server: str) -> int:
        """Return the smallest count to report: all unreported counts together are only a small part of the limit."""
        section = self._servers.get(server)
        if section is None:
            return 1
        limit = min(section.max_connections_per_user, section.max_connections_per_user_per_ip or math.inf)
        return max(1, int(limit) // (UNREPORTED_DIVISOR * (self._count_nodes() + 1)))

    def update_node(self, fact: ClusterFact) -> None:
        """Record the counts of another node. Raises `ValueError`."""
        source, counts = f"node {fact.node}", {fact.key: int(fact.value or 0)}
        self._update_source(source, counts)
        self._forward_counts(source, counts)

    def _update_source(self, source: str, counts: ConnectionCounts) -> dict[str, int]:
        """Record the counts of a process or node, and return the differences from the former ones."""
        stored_counts = self._counts_by_source.setdefault(source, {})
        changes = {
            connection_source: count - stored_counts.get(connection_source, 0)
            for connection_source, count in counts.items()
        }
        stored_counts.update(counts)
        for connection_source in [connection_source for connection_source, count in counts.items() if not count]:
            del stored_counts[connection_source]
        if not stored_counts:
            del self._counts_by_source[source]
        return {connection_source: change for connection_source, change in changes.items() if change}

    def remove_process(self, process: str) -> None:
        """Forget the counts of a process that has ended."""
        self.update_process(process, dict.fromkeys(self._counts_by_source.get(process, {}), 0))

    def list_other_counts(self, process: str) -> Iterator[tuple[str, ConnectionCounts]]:
        """Yield the counts of all others, for a process that has just started."""
        yield from ((source, counts) for source, counts in self._counts_by_source.items() if source != process)
