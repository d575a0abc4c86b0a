"""Cluster nodes on real sockets discover each other and reject outsiders."""

import os

import attrs
from twisted.internet import reactor as default_reactor
from twisted.trial import unittest

from sora import aio
from sora.cluster import node as node_module
from sora.cluster.kinds import KICK
from sora.cluster.ledger import ClusterFact
from sora.cluster.members import MemberState
from sora.cluster.node import ClusterSettings, LocalNode
from sora.cluster.seal import MessageSeal, SealFlaw
from sora.cluster.sockets import MESSAGE_MAX, ClusterSockets
from sora.core.errors import ConfigurationInvalid
from sora.observe import metrics
from sora.observe.meters import read_value
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.programs import free_ports
from tests.support.waiting import poll_until

KEY, OTHER = bytes(range(32)), bytes(32)


class ClusterTests(unittest.TestCase):
    """Nodes in one process, over loopback."""

    timeout = 60

    def setUp(self) -> None:
        self.received: dict[str, list[ClusterFact]] = {}
        self.nodes: list[LocalNode] = []
        self.dropped = {flaw: read_value(metrics.CLUSTER_DROPPED.labels(flaw.value)) for flaw in SealFlaw}

    async def tearDown(self) -> None:
        await aio.gather([aio.start(node.stop()) for node in self.nodes])

    def drops(self) -> dict[str, float]:
        """Return what was dropped since the test began."""
        found = {
            flaw.value: read_value(metrics.CLUSTER_DROPPED.labels(flaw.value)) - old
            for flaw, old in self.dropped.items()
        }
        return {flaw: count for flaw, count in found.items() if count}

    def start(
        self, name: str, *, host: str = "127.0.0.1", keys: tuple[bytes, ...] = (KEY,), cluster: str = "sora"
    ) -> LocalNode:
        """Start a node with the first node as its peer."""
        peers = [(one.settings.bind_addr, one.settings.bind_port) for one in self.nodes[:1]]
        settings = ClusterSettings(
            node_id=name, bind_addr=host, bind_port=free_ports(1, host)[0], peers=peers, keys=keys, cluster_name=cluster
        )
        node = LocalNode(settings, default_reactor)
        self.received[name] = []
        node.add_follower(self.received[name].append)
        node.start()
        self.nodes.append(node)
        return node

    def know_each_other(self) -> bool:
        names = sorted(node.settings.node_id for node in self.nodes)
        return all([one.name for one in node.membership.living_nodes] == names for node in self.nodes)

    async def test_cluster_nodes_discover_each_other_and_receive_each_broadcast_once(self) -> None:
        for number in range(4):
            self.start(f"node-{number}")
        await poll_until(self.know_each_other)
        self.nodes[2].publish_fact(KICK, "a", {"name": "ann@example.org"})
        await poll_until(lambda: all(self.received[f"node-{number}"] for number in (0, 1, 3)))
        self.nodes[2].publish_fact(KICK, "b", {"name": "bob@example.org"})
        await poll_until(lambda: all(len(self.received[f"node-{number}"]) > 1 for number in (0, 1, 3)))
        self.assertEqual(
            [[fact.key for fact in self.received[f"node-{number}"]] for number in (0, 1, 3)], [["a", "b"]] * 3
        )
        self.assertEqual(self.drops(), {})

    @long_test
    async def test_cluster_nodes_can_join_over_ipv6_and_with_a_wildcard_bind_address(self) -> None:
        require("IPv6")
        self.start("node-1", host="::1")
        self.start("node-2", host="::")
        await poll_until(self.know_each_other)
        self.assertEqual(self.nodes[1].own_address, f"[::1]:{self.nodes[1].settings.bind_port}")

    @long_test
    async def test_cluster_rejects_a_node_with_another_key_or_cluster_name(self) -> None:
        self.start("node-1")
        self.start("stranger", keys=(OTHER,))
        self.start("staging", cluster="staging")
        await poll_until(lambda: self.drops().get("stranger", 0) > 0 and self.drops().get("forged", 0) > 0)
        self.assertEqual(
            [[one.name for one in node.membership.living_nodes] for node in self.nodes],
            [["node-1"], ["stranger"], ["staging"]],
        )

    @long_test
    async def test_nodes_connect_to_each_other_even_if_they_list_the_cluster_keys_in_different_orders(self) -> None:
        self.start("node-1", keys=(KEY, OTHER))
        self.start("node-2", keys=(OTHER, KEY))
        self.start("node-3", keys=(KEY, OTHER))
        await poll_until(self.know_each_other)

    @long_test
    async def test_cluster_removes_a_node_that_shuts_down_without_waiting_for_a_failure(self) -> None:
        for number in range(3):
            self.start(f"node-{number}")
        await poll_until(self.know_each_other)
        await self.nodes.pop().stop()
        await poll_until(self.know_each_other)
        # A node that had only fallen silent would count as dead.
        self.assertEqual([node.membership.others["node-2"].claim.state for node in self.nodes], [MemberState.LEFT] * 2)

    @long_test
    async def test_node_joins_although_its_peer_tidies_up_between_any_two_of_its_greetings(self) -> None:
        self.patch(node_module, "COMPARE_INTERVAL", 0.0)
        self.start("node-1")
        self.start("node-2")
        await poll_until(self.know_each_other)
        self.assertEqual(self.nodes[1].list_joining_troubles(), [])

    async def test_invalid_cluster_messages_are_dropped_and_counted(self) -> None:
        node = self.start("node-1")
        heard: list[bytes] = []
        # A sender that has the key but sends invalid messages.
        sockets = ClusterSockets(default_reactor, [KEY], heard.append, lambda: None)
        self.addCleanup(sockets.close)
        seal, own = MessageSeal([KEY], "sora", os.urandom(8)), node.membership.own_claim
        run = bytes.fromhex(own.run_id)
        good = seal.seal_message(b'["news","127.0.0.1:9",0,"","",[]]', run)
        wrong = {
            SealFlaw.REPLAYED: good,
            SealFlaw.FORGED: good[:-1] + bytes([good[-1] ^ 1]),
            SealFlaw.OVERSIZED: bytes(MESSAGE_MAX + 1),
            SealFlaw.MALFORMED: seal.seal_message(b'["sing","127.0.0.1:9"]', run),
        }
        await poll_until(lambda: sockets.send(node.own_address, good))
        for message in (
            *wrong.values(),
            good[:20],
            seal.seal_message(b"{", run),
            seal.seal_message(b"[" * 100_000, run),
        ):
            self.assertTrue(sockets.send(node.own_address, message))
        await poll_until(lambda: sum(self.drops().values()) == 7)
        self.assertEqual(self.drops(), {"replayed": 1, "forged": 1, "oversized": 1, "malformed": 4})

    async def test_cluster_node_reports_a_configuration_error_if_its_bind_address_is_in_use(self) -> None:
        node = self.start("node-1")
        second = LocalNode(attrs.evolve(node.settings, node_id="node-2"), default_reactor)
        with self.assertRaisesRegex(ConfigurationInvalid, "cannot listen on 127.0.0.1:"):
            second.start()
