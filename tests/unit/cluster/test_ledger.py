"""Facts reach every node, each once, whatever the network does."""

import json
from random import Random

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.cluster.kinds import CONNECTIONS, DECISION, KICK, SIGN_IN, FactKind
from sora.cluster.ledger import FACTS_PER_MESSAGE, GONE_NODE_TIME, REVOCATION_TIME, ClusterFact, FactBatch, FactLedger


class Node:
    """A ledger with the facts that it has reported."""

    def __init__(self, clock: Clock, name: str) -> None:
        self.node_name = name
        self.reported: list[ClusterFact] = []
        self.ledger = FactLedger(f"run of {name}", name, clock.seconds, self.reported.append)

    @property
    def reported_state(self) -> dict[tuple[str, str], object]:
        """The state that follows from the reported facts alone."""
        found: dict[tuple[str, str], object] = {}
        for fact in self.reported:
            found[fact.node, fact.key] = fact.value
        return {place: value for place, value in found.items() if value is not None}

    def keys(self) -> list[str]:
        return [fact.key for fact in self.reported]


def round_trip(part: FactBatch) -> FactBatch:
    return FactBatch.from_json(json.loads(json.dumps(part.to_json())))


def sync_ledger(asking: Node, other: Node) -> None:
    """Copy the missing facts from the other node."""
    while asking.ledger.is_behind(other.ledger.get_known_numbers()):
        for part in other.ledger.find_missing_facts(asking.ledger.get_known_numbers()):
            asking.ledger.apply_batch(round_trip(part))


class LedgerTests(unittest.SynchronousTestCase):
    """Two or three nodes."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.one, self.two, self.three = (Node(self.clock, name) for name in ("one", "two", "three"))
        self.runs = [f"run of {name}" for name in ("one", "two", "three")]

    def test_cluster_node_applies_a_gossip_entry_only_once_even_if_it_arrives_twice(self) -> None:
        self.one.ledger.add_fact(KICK, "a", {"name": "ann@example.org"})
        self.clock.advance(2.0)
        part = self.one.ledger.take_new_facts()
        assert part is not None
        self.assertIsNone(self.one.ledger.take_new_facts())
        self.assertEqual([self.two.ledger.apply_batch(round_trip(part)) for _ in range(2)], [True, False])
        self.assertEqual(self.two.reported, [ClusterFact("kick", "a", {"name": "ann@example.org"}, 2.0, "one")])

    def test_node_resynchronizes_after_it_receives_cluster_facts_out_of_order(self) -> None:
        parts = []
        for key in "ab":
            self.one.ledger.add_fact(KICK, key, 1)
            parts.append(self.one.ledger.take_new_facts())
        assert parts[1] is not None
        self.assertIsNone(self.two.ledger.apply_batch(parts[1]))
        sync_ledger(self.two, self.one)
        self.assertEqual(self.two.keys(), ["a", "b"])

    def test_node_applies_a_cluster_fact_only_once_even_if_two_peers_send_it(self) -> None:
        self.one.ledger.add_fact(KICK, "a", 1)
        sync_ledger(self.two, self.one)
        sync_ledger(self.three, self.two)
        sync_ledger(self.three, self.one)
        sync_ledger(self.one, self.three)
        self.assertEqual((self.three.keys(), self.one.keys()), (["a"], []))

    def test_other_node_receives_only_the_latest_value_of_a_cluster_fact(self) -> None:
        for value in (1, 2, 3):
            self.one.ledger.add_fact(CONNECTIONS, "ann", value)
        sync_ledger(self.two, self.one)
        self.assertEqual([fact.value for fact in self.two.reported], [3])

    def test_all_cluster_facts_reach_the_other_node_even_if_they_need_several_batches(self) -> None:
        for number in range(3 * FACTS_PER_MESSAGE):
            self.one.ledger.add_fact(SIGN_IN, str(number), 1)
        sync_ledger(self.two, self.one)
        self.assertEqual(self.two.keys(), [str(number) for number in range(3 * FACTS_PER_MESSAGE)])

    def test_all_nodes_drop_a_cluster_fact_when_it_expires(self) -> None:
        self.one.ledger.add_fact(KICK, "a", 1)
        sync_ledger(self.two, self.one)
        self.clock.advance(KICK.life)
        for one in (self.one, self.two, self.three):
            one.ledger.expire_facts(self.runs)
        sync_ledger(self.three, self.two)
        self.assertEqual([len(one.ledger) for one in (self.one, self.two, self.three)], [0, 0, 0])
        self.assertEqual(self.three.reported, [])

    def test_reconnected_node_drops_a_cluster_fact_that_was_revoked_in_the_meantime(self) -> None:
        for number in range(2 * FACTS_PER_MESSAGE):
            self.one.ledger.add_fact(CONNECTIONS, str(number), 1)
        self.one.ledger.add_fact(KICK, "kick", 1, life=9_999.0)
        sync_ledger(self.two, self.one)
        self.one.ledger.add_fact(CONNECTIONS, "7", None)
        self.clock.advance(REVOCATION_TIME)
        self.one.ledger.expire_facts(self.runs)
        self.one.ledger.add_fact(CONNECTIONS, "new", 1)
        sync_ledger(self.two, self.one)
        self.assertEqual(len(self.two.reported_state), 2 * FACTS_PER_MESSAGE + 1)
        self.assertNotIn(("one", "7"), self.two.reported_state)
        self.assertEqual(self.two.keys().count("kick"), 1)

    def test_cluster_drops_the_connection_counts_of_a_node_that_has_left(self) -> None:
        self.one.ledger.add_fact(CONNECTIONS, "ann", 3)
        self.one.ledger.add_fact(DECISION, "affinity ann", "b2")
        sync_ledger(self.two, self.one)
        self.two.ledger.expire_facts(self.runs[1:])
        self.assertEqual(self.two.reported_state, {("one", "affinity ann"): "b2"})
        self.assertEqual(list(self.two.ledger.list_facts(CONNECTIONS)), [])
        self.two.ledger.expire_facts(self.runs)
        self.assertEqual(self.two.reported_state[("one", "ann")], 3)
        self.two.ledger.expire_facts(self.runs[1:])
        self.clock.advance(GONE_NODE_TIME + 1)
        self.two.ledger.expire_facts(self.runs[1:])
        self.assertEqual(len(self.two.ledger), 0)

    def test_node_limits_the_number_and_size_of_its_cluster_facts(self) -> None:
        few = FactKind(name="kick", count_max=3)
        for number in range(10):
            self.one.ledger.add_fact(few, str(number), 1)
        self.assertEqual(len(self.one.ledger), 3)
        sync_ledger(self.two, self.one)
        self.assertEqual(self.two.keys(), ["7", "8", "9"])
        with self.assertRaises(ValueError):
            self.one.ledger.add_fact(KICK, "long", "x" * 2_000)

    def test_malformed_gossip_batch_is_refused(self) -> None:
        self.one.ledger.add_fact(KICK, "a", 1)
        part = self.one.ledger.take_new_facts()
        assert part is not None
        good = part.to_json()
        for wrong in (None, 3, [], good[:-1], [7, *good[1:]], [*good[:-1], 4], [*good[:-1], [[1, 2]]], [*good, 1]):
            with self.assertRaises(ValueError, msg=str(wrong)):
                FactBatch.from_json(wrong)

    def test_all_nodes_agree_on_the_cluster_facts_after_random_updates_and_a_final_sync(self) -> None:
        for seed in range(30):
            self.setUp()
            random, nodes = Random(seed), [self.one, self.two, self.three]  # noqa: S311  a game
            late: list[tuple[Node, FactBatch]] = []
            for _ in range(400):
                one, other = random.sample(nodes, 2)
                match random.randrange(7):
                    case 0 | 1 | 2:
                        value = random.choice([None, 1, 2])
                        one.ledger.add_fact(CONNECTIONS, random.choice("abcdef"), value)
                    case 3:
                        late += [
                            (node, part)
                            for part in [one.ledger.take_new_facts()]
                            if part
                            for node in nodes
                            if node != one
                        ]
                    case 4 if late:
                        node, part = random.choice(late)
                        node.ledger.apply_batch(part)
                    case 5:
                        sync_ledger(one, other)
                    case _:
                        self.clock.advance(random.choice([0.1, 1.0, REVOCATION_TIME]))
                        one.ledger.expire_facts(self.runs)
            for one in nodes:
                for other in nodes:
                    sync_ledger(one, other)
            for one in nodes:
                for other in nodes:
                    if one != other:
                        truth = {(f.node, f.key): f.value for f in other.ledger.list_facts(CONNECTIONS)}
                        truth = {place: value for place, value in truth.items() if place[0] == other.node_name}
                        mine = {
                            place: value for place, value in one.reported_state.items() if place[0] == other.node_name
                        }
                        self.assertEqual(mine, truth, f"seed {seed}")
