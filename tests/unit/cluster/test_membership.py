"""Tests of cluster membership and failure detection on a simulated network."""

from twisted.trial import unittest

from sora.cluster.members import MemberState
from sora.cluster.membership_timing import MembershipTiming
from tests.support.long import long_test
from tests.unit.cluster.network import Faults, Network, Node

LOSSY_NETWORK = Faults(loss=0.1, twice=0.2, delay=0.15)


class MembershipTests(unittest.SynchronousTestCase):
    """Complete, accurate, and in time."""

    def start_cluster(self, many: int, seed: int = 1, faults: Faults | None = None) -> tuple[Network, list[Node]]:
        network = Network(seed, faults)
        nodes = network.start_many(many)
        self.assertLess(network.run(20.0, network.agree), 20.0, "they do not find each other")
        return network, nodes

    def test_nodes_discover_each_other_through_one_seed_address(self) -> None:
        _, nodes = self.start_cluster(5)
        self.assertEqual(nodes[4].sees(), [f"node-00{number}" for number in range(1, 6)])
        self.assertEqual({one.membership.leader for one in nodes}, {"node-001"})

    def test_dead_cluster_leader_is_detected_and_replaced_within_five_seconds(self) -> None:
        for seed in range(7):
            network, nodes = self.start_cluster(5, seed)
            network.run(seed / 7)
            nodes[0].runs = False
            self.assertLess(network.run(5.0, network.agree), 5.0, f"seed {seed}")
            self.assertEqual({one.membership.leader for one in nodes[1:]}, {"node-002"})

    @long_test
    def test_lossy_network_does_not_cause_nodes_to_be_declared_dead(self) -> None:
        for seed in range(2):
            network, nodes = self.start_cluster(12, seed, LOSSY_NETWORK)
            network.run(40.0)
            self.assertEqual(network.deaths(), [], f"seed {seed}")
            nodes[7].runs = False
            self.assertLess(network.run(20.0, network.agree), 20.0, f"seed {seed}")

    def test_cluster_splits_during_a_network_partition_and_merges_afterwards(self) -> None:
        network, nodes = self.start_cluster(7)
        network.passes = lambda one, other: (one.number < 4) == (other.number < 4)
        network.run(15.0)
        self.assertEqual(nodes[0].sees(), ["node-001", "node-002", "node-003"])
        self.assertEqual(nodes[6].sees(), ["node-004", "node-005", "node-006", "node-007"])
        self.assertEqual(nodes[6].membership.leader, "node-004")
        network.passes = lambda _, __: True
        self.assertLess(network.run(20.0, network.agree), 20.0)

    def test_node_is_not_declared_dead_if_only_one_peer_cannot_reach_it(self) -> None:
        network, _ = self.start_cluster(5)
        network.passes = lambda one, other: {one.number, other.number} != {1, 2}
        network.run(60.0)
        self.assertEqual(network.deaths(), [])
        self.assertTrue(network.agree())

    def test_clock_jumps_do_not_cause_nodes_to_be_declared_dead(self) -> None:
        network, nodes = self.start_cluster(5)
        for _ in range(20):
            for one in nodes:
                one.jumps = network.random.choice([-3_600.0, 0.0, 3_600.0])
            network.run(1.0)
        self.assertEqual(network.deaths(), [])

    def test_paused_node_rejoins_without_declaring_others_dead(self) -> None:
        network, nodes = self.start_cluster(5)
        nodes[2].stops_until = network.now + 30.0
        network.run(29.0)
        self.assertNotIn("node-003", nodes[0].sees())
        network.run(1.5)
        self.assertLess(network.run(10.0, network.agree), 10.0)
        self.assertEqual({name for _, name in network.deaths()}, {"node-003"})

    def test_node_that_leaves_the_cluster_is_removed_within_a_second(self) -> None:
        network, nodes = self.start_cluster(5)
        nodes[0].membership.leave()
        nodes[0].send()
        self.assertEqual((nodes[0].sees(), nodes[0].membership.leader), ([], ""))
        nodes[0].runs = False
        self.assertLess(network.run(1.0, network.agree), 1.0)
        self.assertEqual(
            {claim.state for _, claim in nodes[1].changes if claim.name == "node-001"} & {MemberState.DEAD}, set()
        )

    def test_restarted_node_rejoins_the_cluster_even_if_its_clock_went_back(self) -> None:
        network, nodes = self.start_cluster(3)
        nodes[2].runs = False
        network.run(1.0)
        network.starts = -900
        again = network.start(3, ["192.0.2.1:7946"])
        self.assertLess(network.run(5.0, network.agree), 5.0)
        self.assertEqual(nodes[0].membership.others["node-003"].claim.run_id, again.membership.own_claim.run_id)

    def test_node_cannot_join_the_cluster_while_its_name_is_in_use(self) -> None:
        network, nodes = self.start_cluster(3)
        twin = network.start(9, ["192.0.2.1:7946"], name="node-002")
        network.run(10.0)
        self.assertEqual(twin.sees(), [])
        rival = twin.membership.rival
        self.assertEqual(rival.address if rival else "", "192.0.2.2:7946")
        self.assertEqual(nodes[0].membership.others["node-002"].claim.address, "192.0.2.2:7946")
        nodes[1].runs = False
        self.assertLess(network.run(15.0, network.agree), 15.0)
        self.assertEqual(nodes[0].membership.others["node-002"].claim.address, "192.0.2.9:7946")

    def test_one_of_two_identically_named_nodes_is_excluded_when_a_network_partition_heals(self) -> None:
        network = Network(1)
        network.passes = lambda one, other: (one.number < 4) == (other.number < 4)
        nodes = [network.start(number, ["192.0.2.1:7946"]) for number in (1, 2, 3)]
        nodes += [network.start(number, ["192.0.2.4:7946", "192.0.2.1:7946"]) for number in (4, 5)]
        twin = network.start(6, ["192.0.2.4:7946"], name="node-002")
        network.run(5.0)
        self.assertIsNone(twin.membership.rival)
        network.passes = lambda _, __: True
        network.run(20.0)
        rivals = [one for one in (nodes[1], twin) if one.membership.rival is not None]
        self.assertEqual(len(rivals), 1)
        names = ["node-001", "node-002", "node-003", "node-004", "node-005"]
        self.assertEqual([one.sees() for one in nodes if one not in rivals], [names] * (5 - (nodes[1] in rivals)))

    def test_single_node_is_its_own_leader(self) -> None:
        network = Network(1)
        alone = network.start(1, ["192.0.2.9:7946"])
        network.run(10.0)
        self.assertEqual((alone.sees(), alone.membership.leader), (["node-001"], "node-001"))

    def test_idle_cluster_node_sends_fewer_than_six_gossip_messages_per_second(self) -> None:
        network, nodes = self.start_cluster(5)
        network.run(10.0)
        before = network.carried
        network.run(60.0)
        self.assertLess((network.carried - before) / 60.0 / len(nodes), 6.0)

    def test_dead_nodes_are_forgotten_after_the_retention_time(self) -> None:
        network = Network(1, pace=MembershipTiming(dead_retention=30.0))
        nodes = network.start_many(3)
        network.run(5.0)
        nodes[2].runs = False
        network.run(10.0)
        self.assertIn("node-003", nodes[0].membership.others)
        network.run(60.0)
        self.assertEqual([list(one.membership.others) for one in nodes[:2]], [["node-002"], ["node-001"]])
