"""Cluster membership with many nodes on a network that loses, duplicates and delays packets."""

from twisted.trial import unittest

from tests.support.long import choose_size, long_test
from tests.unit.cluster.network import Faults, Network

BAD = Faults(loss=0.05, twice=0.1, delay=0.1)


@long_test
class ManyNodesTests(unittest.SynchronousTestCase):
    """Clusters that are larger than any real one."""

    timeout = 7_200

    def test_large_cluster_converges_without_false_failures(self) -> None:
        network = Network(1, BAD)
        nodes = network.start_many(choose_size(usual=100, full=500))
        self.assertLess(network.run(60.0, network.agree), 60.0)
        for one in nodes[::10]:
            one.jumps = 3_600.0
        network.run(20.0)
        self.assertEqual(network.deaths(), [])
        for one in nodes[:5]:
            one.runs = False
        self.assertLess(network.run(30.0, network.agree), 30.0)

    def test_large_cluster_recovers_from_a_partition(self) -> None:
        network = Network(1, BAD)
        network.start_many(choose_size(usual=60, full=200))
        self.assertLess(network.run(60.0, network.agree), 60.0)
        network.passes = lambda one, other: one.number % 2 == other.number % 2
        network.run(20.0)
        network.passes = lambda _, __: True
        self.assertLess(network.run(60.0, network.agree), 60.0)
