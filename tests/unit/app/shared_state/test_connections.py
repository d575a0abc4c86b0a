"""Tests of connection counts that are shared between processes and nodes."""

from random import Random
from typing import Any

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.app.shared_state.connections import REPORT_DELAY, ConnectionCountReporter, ConnectionTally
from sora.auth.remote_connection_counts import ConnectionCounts, RemoteConnectionCounts
from sora.cluster.kinds import FactKind
from sora.cluster.ledger import ClusterFact
from sora.config.load import parse_configuration
from sora.core.ids import AccountId

ANN = AccountId(7)
PLACE = ("imap", ANN, "192.0.2.7")
TEXT = "imap\t7\t192.0.2.7"


class FakeNode:
    """A node with two processes; records the facts that it publishes."""

    def __init__(self, limit: int = 1, others: int = 1) -> None:
        self.processes = {"a": RemoteConnectionCounts(), "b": RemoteConnectionCounts()}
        self.published: list[tuple[str, Any]] = []
        text = f'[servers.imap]\naddr = ":1143"\nmax_connections_per_user = {limit}\n'
        servers = parse_configuration(text, None, {}).servers
        self.tally = ConnectionTally(self.publish_fact, self.deliver, servers=servers, count_nodes=lambda: others)

    def publish_fact(self, kind: FactKind, key: str, value: Any) -> None:
        self.published.append((key, value))

    def deliver(self, source: str, counts: ConnectionCounts) -> None:
        for name, one in self.processes.items():
            if name != source:
                one.update_counts(source, counts)

    def read_counts(self) -> list[int]:
        return [one.count_for_account("imap", ANN) for one in self.processes.values()]


class ConnectionFactTests(unittest.SynchronousTestCase):
    """Propagation of connection counts."""

    def test_connection_counts_are_shared_with_other_processes_and_nodes(self) -> None:
        fake_node = FakeNode()
        fake_node.tally.update_process("a", {TEXT: 2})
        fake_node.tally.update_process("b", {TEXT: 1})
        self.assertEqual(fake_node.read_counts(), [1, 2])
        self.assertEqual(fake_node.published, [(TEXT, 2), (TEXT, 3)])
        fake_node.tally.update_node(ClusterFact("connections", TEXT, 4, node="node-2"))
        self.assertEqual(fake_node.read_counts(), [5, 6])
        self.assertEqual(fake_node.processes["a"].count_for_source(PLACE), 5)
        self.assertEqual(dict(fake_node.tally.list_other_counts("a")), {"b": {TEXT: 1}, "node node-2": {TEXT: 4}})

    def test_node_stops_counting_the_connections_of_a_process_that_has_exited(self) -> None:
        fake_node = FakeNode()
        fake_node.tally.update_process("a", {TEXT: 2})
        fake_node.tally.remove_process("a")
        self.assertEqual((fake_node.read_counts(), fake_node.published[-1]), ([0, 0], (TEXT, None)))

    def test_node_shares_a_connection_count_with_other_nodes_only_above_a_threshold(self) -> None:
        fake_node = FakeNode(limit=100, others=4)
        for count in (1, 2, 3, 4, 5, 6, 4, 1, 0):
            fake_node.tally.update_process("a", {TEXT: count})
        self.assertEqual([value for _, value in fake_node.published], [5, 6, None])

    # Covers U6 of docs/develop/test-cases.md.
    def test_no_connection_count_remains_after_all_processes_and_nodes_are_removed(self) -> None:
        for seed in range(20):
            random = Random(seed)  # noqa: S311  a game
            fake_node = FakeNode(limit=random.choice([1, 30]))
            for _ in range(200):
                counts = {f"imap\t{random.randrange(3)}\t{random.randrange(3)}": random.randrange(4)}
                if random.random() < 0.1:
                    fake_node.tally.remove_process(random.choice("ab"))
                elif random.random() < 0.5:
                    fake_node.tally.update_process(random.choice("ab"), counts)
                else:
                    ((key, value),) = counts.items()
                    fake_node.tally.update_node(ClusterFact("connections", key, value or None, node="node-2"))
            fake_node.tally.remove_process("a")
            fake_node.tally.remove_process("b")
            for source, counts in list(fake_node.tally.list_other_counts("")):
                for key in list(counts):
                    fake_node.tally.update_node(
                        ClusterFact("connections", key, None, node=source.removeprefix("node "))
                    )
            self.assertEqual(list(fake_node.tally.list_other_counts("")), [])
            self.assertEqual([vars(one)["_by_source"] for one in fake_node.processes.values()], [{}, {}])
            self.assertEqual({key: value for key, value in dict(fake_node.published).items() if value}, {})

    def test_worker_does_not_report_short_lived_connections_to_other_processes(self) -> None:
        clock, reports = Clock(), list[ConnectionCounts]()
        news = ConnectionCountReporter(clock, reports.append)
        for count in (1, 2, 1, 0):
            news.record_count(PLACE, count)
        clock.advance(1.0)
        news.record_count(PLACE, 1)
        news.record_count(PLACE, 2)
        clock.advance(1.0)
        news.record_count(PLACE, 0)
        clock.advance(1.0)
        self.assertEqual(reports, [{TEXT: 2}, {TEXT: 0}])

    def test_worker_reports_high_connection_counts_sooner_than_low_counts(self) -> None:
        clock, reports = Clock(), list[ConnectionCounts]()
        news = ConnectionCountReporter(clock, reports.append)
        news.record_count(PLACE, 1, True)
        clock.advance(0.5)
        self.assertEqual(reports, [])
        clock.advance(0.5)
        news.record_count(PLACE, 2, True)
        news.record_count(PLACE, 90)
        clock.advance(REPORT_DELAY)
        self.assertEqual(reports, [{TEXT: 1}, {TEXT: 90}])
