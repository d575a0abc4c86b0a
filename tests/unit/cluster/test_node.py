"""Tests of choosing the peer through which a node finds its own address."""

from twisted.trial import unittest

from sora.cluster.node import choose_outside_peer

OURSELVES, OTHER, IPV6_PEER = "127.0.1.1:7946", "192.0.2.2:7946", "[2001:db8::2]:7946"


class OutsidePeerTests(unittest.SynchronousTestCase):
    """Hosts whose own name leads to loopback."""

    def test_node_detects_its_own_ip_address_through_a_remote_peer_rather_than_a_loopback_peer(self) -> None:
        self.assertEqual(choose_outside_peer([OURSELVES, OTHER], unknown=False), OTHER)
        self.assertEqual(choose_outside_peer(["[::1]:7946", IPV6_PEER], unknown=True), IPV6_PEER)

    def test_node_detects_its_own_ip_address_through_a_loopback_peer_only_as_a_last_resort(self) -> None:
        self.assertEqual(choose_outside_peer([OURSELVES], unknown=False), OURSELVES)
        self.assertEqual(choose_outside_peer([OURSELVES], unknown=True), "")
        self.assertEqual(choose_outside_peer([], unknown=False), "")
