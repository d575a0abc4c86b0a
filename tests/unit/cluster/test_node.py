"""Tests of choosing the peer through which a node finds its own address."""

from twisted.trial import unittest

from sora.cluster.node import choose_outside_peer

OURSELVES, OTHER, IPV6_PEER = "127.0.1.1:7946", "192.0.2.2:7946", "[2001:db8::2]:7946"


class OutsidePeerTests(unittest.SynchronousTestCase):
    """Hosts whose own name leads to loopback."""

    def test_node_prefers_a_remote_peer_to_a_loopback_peer_when_detecting_its_own_ip_address(self) -> None:
        self.assertEqual(choose_outside_peer([OURSELVES, OTHER], unknown=False), OTHER)
        self.assertEqual(choose_outside_peer(["[::1]:7946", IPV6_PEER], unknown=True), IPV6_PEER)

    def test_node_uses_a_loopback_peer_only_as_a_last_resort_to_find_its_own_address(self) -> None:
        self.assertEqual(choose_outside_peer([OURSELVES], unknown=False), OURSELVES)
        self.assertEqual(choose_outside_peer([OURSELVES], unknown=True), "")
        self.assertEqual(choose_outside_peer([], unknown=False), "")
