"""This node of a cluster: finds the other nodes, and exchanges facts with them.

    node = LocalNode(ClusterSettings(node_id="node-1", bind_addr="192.0.2.1", bind_port=7946, keys=(key,)), reactor)
    node.add_follower(lambda fact: ...)
    node.start()
    node.publish_fact(kinds.KICK, "…", {"name": "ann@example.org"})
    await node.stop()

The followers get the facts of the other nodes.
"""

import secrets
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from ipaddress import ip_address
from random import SystemRandom
from typing import Any, Final

import attrs
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.aio import Reactor
from sora.cluster.kinds import FactKind
from sora.cluster.ledger import ClusterFact, FactBatch, FactLedger
from sora.cluster.members import MemberClaim, MemberState
from sora.cluster.membership import Membership
from sora.cluster.membership_messages import MembershipMessage
from sora.cluster.questions import ANSWER, QUESTION, NodeQuestions
from sora.cluster.sealed_messenger import MessageContent, SealedMessenger
from sora.core.errors import ConfigurationInvalid
from sora.core.network.listening import TcpAddress
from sora.observe import metrics

TICK: Final = 0.1
"""Seconds."""
NEWS_DELAY: Final = 0.02
"""Seconds for which outgoing facts are collected into one message."""
DIRECT_NODES_MAX: Final = 16
"""Number of nodes that get new facts directly; in larger clusters, they pass them on."""
FORWARD_COUNT: Final = 4
"""Number of nodes that get facts of other nodes passed on."""
COMPARE_INTERVAL: Final = 1.0
"""Seconds between two comparisons of the known facts with another node; longer among many nodes."""
RESOLVE_INTERVAL: Final = 30.0
"""Seconds until the names of `peers` are resolved again; a tenth of that while no node was met."""
TROUBLE_LOG_INTERVAL: Final = 10.0
"""Seconds between two looks for wrong settings; the first leaves time to meet the peers."""
_EVERYWHERE: Final = ("0.0.0.0", "::", "")  # noqa: S104  compared with, not bound
NUMBERS: Final = "numbers"
FACTS: Final = "facts"


@attrs.frozen(kw_only=True)
class ClusterSettings:
    """The settings of a node."""

    node_id: str
    bind_addr: str
    """The IP address to listen on."""
    bind_port: int
    peers: Sequence[tuple[str, int]] = ()
    """The addresses of other nodes."""
    keys: Sequence[bytes]
    """The first key encrypts messages; each key decrypts them."""
    cluster_name: str = "sora"


class LocalNode:
    """This node of the cluster."""

    log = Logger()

    def __init__(self, settings: ClusterSettings, reactor: Reactor) -> None:
        self.settings = settings
        self._reactor = reactor
        self._random = SystemRandom()
        run = secrets.token_bytes(8)
        self._messenger = SealedMessenger(
            reactor, keys=settings.keys, cluster=settings.cluster_name, run=run, on_content=self._receive
        )
        self.membership = Membership(
            settings.node_id,
            "",
            run_id=run.hex(),
            incarnation=int(time.time() * 1_000),
            random=self._random,
            on_change=self._log_state_change,
        )
        self.ledger = FactLedger(run.hex(), settings.node_id, reactor.seconds, self._notify_followers)
        self._followers: list[Callable[[ClusterFact], None]] = []
        self._tick_call: IDelayedCall | None = None
        self._news_call: IDelayedCall | None = None
        self._resolving: Deferred[None] | None = None
        self._last = 0.0
        self._compare_at = self._resolve_at = 0.0
        self._is_rival_logged = False
        self._peer_addresses: dict[str, list[str]] = {}
        """By the entries of `peers`."""
        self._logged_troubles: list[str] = []
        self._log_troubles_at = reactor.seconds() + TROUBLE_LOG_INTERVAL
        self.questions = NodeQuestions(self._messenger, reactor)

    def add_follower(self, hear: Callable[[ClusterFact], None]) -> None:
        """Call `hear` with each fact of other nodes."""
        self._followers.append(hear)

    @property
    def own_address(self) -> str:
        """The address at which other nodes reach us; empty while none was met and we listen on all addresses."""
        return self._messenger.own_address

    # ------------------------------------------------------------ start and end

    def start(self) -> None:
        """Join the cluster. Raises `ConfigurationInvalid` if the address cannot be used."""
        settings = self.settings
        address = str(TcpAddress(settings.bind_addr or "0.0.0.0", settings.bind_port))  # noqa: S104  an operator's choice
        try:
            self._messenger.listen(address)
        except OSError as error:
            raise ConfigurationInvalid([f"cluster: cannot listen on {address}: {error.strerror}"]) from None
        if settings.bind_addr not in _EVERYWHERE:
            self._set_own_address(address)
        self._last = self._reactor.seconds()
        self.log.info(
            "node {node} listens for others on {address}",
            event="cluster-listening",
            node=settings.node_id,
            address=address,
        )
        self._tick()

    def _set_own_address(self, home: str) -> None:
        self._messenger.own_address = home
        self.membership.own_claim = attrs.evolve(self.membership.own_claim, address=home)

    def leave(self) -> None:
        """Tell the other nodes that this node leaves."""
        if self.membership.own_claim.state is not MemberState.LEFT:
            self._send_news()
            self.membership.leave()
            self._send_messages()

    async def stop(self) -> None:
        """Leave the cluster, and close all connections."""
        if self._tick_call is None:
            return
        self.leave()
        for call in (self._tick_call, self._news_call):
            if call is not None and call.active():
                call.cancel()
        self._tick_call = None
        if self._resolving is not None:
            self._resolving.cancel()
        # ZeroMQ's own thread sends the messages, and drops those that are left at the end.
        await aio.sleep(self._reactor, TICK)
        self.questions.find_answer = None
        self._messenger.close()

    # ------------------------------------------------------------ time

    def _tick(self) -> None:
        self._tick_call = self._reactor.callLater(TICK, self._tick)
        now = self._reactor.seconds()
        passed, self._last = now - self._last, now
        if now >= self._resolve_at and self.settings.peers:
            self._resolve_at = now + RESOLVE_INTERVAL * (1.0 if self.membership.joined else 0.1)
            self._resolving = aio.start(self._resolve_peers())
            self._resolving.addErrback(self._log_resolving_failure)
        if now >= self._log_troubles_at:
            self._log_troubles_at = now + TROUBLE_LOG_INTERVAL
            self._log_joining_troubles()
        if not self._messenger.own_address:
            return
        self.membership.advance_clock(passed)
        self._send_messages()
        if now >= self._compare_at:
            self._compare_facts(now)
        self._log_rival()

    def _log_resolving_failure(self, failure: Failure) -> None:
        # A node that stops cancels the look-up.
        if not isinstance(failure.value, CancelledError):
            self.log.failure("the addresses of the cluster's peers cannot be resolved", failure, event="peers-broke")

    async def _resolve_peers(self) -> None:
        """Resolve the names of `peers`."""
        peers: list[str] = []
        unknown = False
        for host, port in self.settings.peers:
            addresses = await aio.resolve_host(host, self._reactor)
            unknown = unknown or not addresses
            found = [str(TcpAddress(address, port)) for address in addresses]
            self._peer_addresses[str(TcpAddress(host, port))] = found
            peers += found
        other = choose_outside_peer(peers, unknown=unknown)
        if other and not self._messenger.own_address:
            with suppress(ValueError):
                self._set_own_address(self._find_own_address(other))
        self.membership.peers = peers

    def _find_own_address(self, other: str) -> str:
        """Return our address as another node sees it: the source address that the system would use.

        Raises `ValueError` if the other node cannot be reached.
        """
        host, _, port = other.rpartition(":")
        family = socket.AF_INET6 if host.startswith("[") else socket.AF_INET
        try:
            with socket.socket(family, socket.SOCK_DGRAM) as probe_socket:
                # Connecting a datagram socket only looks up the route, and sends nothing.
                probe_socket.connect((host.strip("[]"), int(port)))
                return str(TcpAddress(probe_socket.getsockname()[0], self.settings.bind_port))
        except OSError as error:
            raise ValueError(f"{other} cannot be reached: {error.strerror}") from None

    def _compare_facts(self, now: float) -> None:
        """Ask one other node for facts that we lack, and remove expired ones."""
        others = self.other_nodes
        self._compare_at = now + max(COMPARE_INTERVAL, len(others) / 50)
        self.ledger.expire_facts(member.run_id for member in others)
        if others:
            self._send_numbers(self._random.choice(others).address, answered=True)
        claims = [member.claim for member in self.membership.others.values()]
        self._messenger.forget_others({member.address for member in claims} | {*self.membership.peers})
        for state in MemberState:
            count = sum(member.state is state for member in (*claims, self.membership.own_claim))
            metrics.CLUSTER_NODES.labels(state.name.lower()).set(count)
        metrics.CLUSTER_LEADS.set(int(self.is_leader))
        metrics.CLUSTER_STRAIN.set(self.membership.strain)
        metrics.CLUSTER_FACTS.set(len(self.ledger))

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader, as far as it knows."""
        return self.membership.leader == self.settings.node_id

    def _log_rival(self) -> None:
        rival = self.membership.rival
        if rival is not None and not self._is_rival_logged:
            self.log.error(
                "another node at {address} is also named {node}: this node takes part once that one is gone",
                event="node-name-taken",
                address=rival.address,
                node=rival.name,
            )
        self._is_rival_logged = rival is not None

    @property
    def other_nodes(self) -> list[MemberClaim]:
        """The other nodes that are alive."""
        return [claim for claim in self.membership.living_nodes if claim.run_id != self.membership.own_claim.run_id]

    def list_dead_nodes(self) -> list[str]:
        """Return the names of the nodes that have fallen silent without leaving."""
        return sorted(name for name, node in self.membership.others.items() if node.claim.state is MemberState.DEAD)

    def list_unmet_peers(self) -> list[str]:
        """Return the entries of `peers` at which no node of this cluster has answered."""
        known = {self.own_address, *(node.claim.address for node in self.membership.others.values())}
        # The host's own name often resolves to another address than the one on which it listens.
        is_outside = bool(self.own_address) and not _is_loopback(self.own_address)

        def is_met(address: str) -> bool:
            return address in known or self._messenger.has_met(address) or (is_outside and _is_loopback(address))

        return [peer for peer, addresses in self._peer_addresses.items() if not any(map(is_met, addresses))]

    def list_joining_troubles(self) -> list[str]:
        """Return why nodes that belong to the cluster have not joined it."""
        troubles = []
        if unmet := self.list_unmet_peers():
            troubles.append(f"no node has answered at {', '.join(unmet)}: check the network, secret_key and name")
        # While a key is replaced, nodes try each of their keys.
        if self._messenger.is_rejecting and len(self.settings.keys) == 1:
            troubles.append("a node with another secret_key or cluster name tries to join")
        return troubles

    def _log_joining_troubles(self) -> None:
        troubles = self.list_joining_troubles()
        for trouble in troubles:
            if trouble not in self._logged_troubles:
                self.log.warn("the cluster is incomplete: {why}", event="cluster-incomplete", why=trouble)
        self._logged_troubles = troubles

    # ------------------------------------------------------------ messages

    def _send_messages(self) -> None:
        for address, word in self.membership.take_messages():
            self._messenger.send(address, word.to_json())

    def _receive(self, content: MessageContent) -> None:
        if not self._messenger.own_address:
            self._set_own_address(self._find_own_address(content[1]))
        if content[0] == NUMBERS:
            self._answer_numbers(*content[1:])
        elif content[0] == FACTS:
            self._apply_facts(*content[1:])
        elif content[0] in (QUESTION, ANSWER):
            self.questions.receive(content)
        else:
            self.membership.receive(MembershipMessage.from_json(content))
            self._send_messages()

    def _log_state_change(self, claim: MemberClaim) -> None:
        if claim.state is MemberState.ALIVE:
            self.log.info(
                "node {node} at {address} has joined", event="node-there", node=claim.name, address=claim.address
            )
        elif claim.state is MemberState.DEAD:
            self.log.warn(
                "node {node} at {address} does not answer", event="node-silent", node=claim.name, address=claim.address
            )
        elif claim.state is MemberState.LEFT:
            self.log.info("node {node} has left", event="node-left", node=claim.name)
        self._compare_at = 0.0

    # ------------------------------------------------------------ facts

    def publish_fact(self, kind: FactKind, key: str, value: Any, life: float | None = None) -> None:
        """Publish a fact to all nodes; the value None withdraws it. Raises `ValueError` if it is too long."""
        self.ledger.add_fact(kind, key, value, life)
        if self._news_call is None:
            self._news_call = self._reactor.callLater(NEWS_DELAY, self._send_news)

    def _send_news(self) -> None:
        if self._news_call is not None and self._news_call.active():
            self._news_call.cancel()
        self._news_call = None
        part = self.ledger.take_new_facts()
        while part is not None:
            self._forward_facts(part, DIRECT_NODES_MAX)
            part = self.ledger.take_new_facts()

    def _forward_facts(self, part: FactBatch, most: int) -> None:
        others = self.other_nodes
        for node in others if len(others) <= most else self._random.sample(others, most):
            self._messenger.send(node.address, [FACTS, self._messenger.own_address, part.to_json()])

    def _send_numbers(self, address: str, *, answered: bool = False) -> None:
        """Send the numbers of the facts that we know; `answered`: ask for the other node's numbers, too."""
        self._messenger.send(address, [NUMBERS, self._messenger.own_address, answered, self.ledger.get_known_numbers()])

    def _answer_numbers(self, home: str, asks: bool, numbers: Any) -> None:
        try:
            peer_numbers = {str(run): (int(upto), int(clean)) for run, (upto, clean) in numbers.items()}
        except AttributeError, TypeError:
            raise ValueError("the sequence numbers from another node are malformed") from None
        for part in self.ledger.find_missing_facts(peer_numbers):
            self._messenger.send(home, [FACTS, self._messenger.own_address, part.to_json()])
        if asks and self.ledger.is_behind(peer_numbers):
            self._send_numbers(home)

    def _apply_facts(self, home: str, plain: Any) -> None:
        part = FactBatch.from_json(plain)
        new = self.ledger.apply_batch(part)
        if new is None or part.upto < part.top:
            self._send_numbers(home)
        elif new and len(self.membership.others) > DIRECT_NODES_MAX:
            self._forward_facts(part, FORWARD_COUNT)

    def _notify_followers(self, fact: ClusterFact) -> None:
        for hear in self._followers:
            hear(fact)


def _is_loopback(address: str) -> bool:
    return ip_address(address.rpartition(":")[0].strip("[]")).is_loopback


def choose_outside_peer(found: Sequence[str], *, unknown: bool) -> str:
    """Return a peer's address from which our own address can be determined; empty: there is none yet.

    On many hosts, their own name resolves to a loopback address, which other hosts cannot reach. Such an address is
    used only if all peers have one. `unknown`: some names cannot be resolved at present.
    """
    outside = [address for address in found if not _is_loopback(address)]
    return next(iter(outside or ([] if unknown else found)), "")
