"""This server as a node of its cluster (`[cluster]`). Without a cluster, nothing is published or received."""

import json
import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.app.hostname import find_hostname
from sora.app.processes import process_channel
from sora.app.shared_state.connections import ConnectionTally
from sora.app.shared_state.decisions import DecisionFacts
from sora.app.shared_state.sign_ins import SignInFacts
from sora.auth.throttle import ThrottleFact
from sora.cluster.kinds import BACKEND, CONNECTIONS, DECISION, KICK, READINESS, SIGN_IN, FactKind
from sora.cluster.ledger import ClusterFact
from sora.config.cluster import ClusterSection
from sora.config.model import Configuration
from sora.config.secret import decode_key
from sora.core.errors import ConfigurationInvalid
from sora.core.processes.process_requests import (
    COMMAND_LINES,
    CONNECTIONS_COUNT,
    CONNECTIONS_KICK,
    CONNECTIONS_LIST,
    ConnectionFilter,
    ConnectionListing,
    KnownNode,
    NodeAnswers,
    NodeStatus,
    RequestMessage,
)
from sora.core.processes.readiness import NodeState, Readiness

if TYPE_CHECKING:
    # A server without a cluster does not import ZeroMQ: that saves memory.
    from sora.cluster.node import ClusterSettings, LocalNode

REPEAT_INTERVAL: Final = 60.0
"""Seconds."""
LISTING_MAX: Final = 200_000
"""Bytes of connections in the answer to another node, which must fit into one message."""


def make_cluster_settings(section: ClusterSection, hostname: str) -> ClusterSettings:
    """Return the settings of the local node. Raises `ConfigurationInvalid` for an invalid key."""
    from sora.cluster.node import ClusterSettings

    named = [("secret_key", section.secret_key), *(("other_keys", key) for key in section.other_keys)]
    keys = []
    for name, secret in named:
        try:
            keys += [] if secret is None else [decode_key(secret)]
        except ValueError as error:
            raise ConfigurationInvalid([f"cluster.{name}: {error}"]) from None
    return ClusterSettings(
        node_id=section.node_id or hostname,
        bind_addr=section.bind_addr,
        bind_port=section.bind_port,
        peers=tuple(_parse_peer(peer, section.bind_port) for peer in section.peers),
        keys=keys,
        cluster_name=section.name,
    )


def _parse_peer(peer: str, usual: int) -> tuple[str, int]:
    host, _, port = peer.rpartition(":") if not peer.endswith("]") and ":" in peer else (peer, "", "")
    return host.strip("[]"), int(port or usual)


def _name_stores(configuration: Configuration) -> str:
    """Return a text that is the same on nodes with the same mail, whose routes to it may differ; empty if unknown."""
    if configuration.database is None or configuration.s3 is None or not configuration.uses_mail_storage():
        return ""
    return f"{configuration.database.name} {configuration.s3.bucket} {configuration.s3.prefix}"


def _shorten_lists(lists: list[list[Any]]) -> None:
    """Remove the rows beyond `LISTING_MAX` from the ends of some lists, so that each keeps its first ones."""
    size = 0
    for index in range(max(map(len, lists), default=0)):
        size += sum(len(json.dumps(rows[index])) for rows in lists if index < len(rows))
        if size > LISTING_MAX:
            for rows in lists:
                del rows[index:]
            return


def _shorten_command_lines(lists: list[list[Any]]) -> None:
    """Make the commands fit into a message; the oldest go first."""
    _shorten_lists(kept := [lines[::-1] for lines in lists])
    for lines, latest in zip(lists, kept, strict=True):
        del lines[: len(lines) - len(latest)]


def _shorten_listings(listings: list[ConnectionListing], *, needs_tallies: bool) -> None:
    """Make the connections fit into a message; tallies go before connections do. The totals still count them all."""
    if not needs_tallies and len(json.dumps(listings)) > LISTING_MAX:
        for listing in listings:
            listing["requests"] = []
            for row in listing["connections"]:
                row.pop("tally", None)
    _shorten_lists([rows for one in listings for rows in (one["connections"], one.get("requests", []))])


class ClusterNodes:
    """Publishes facts of this server to the cluster, and applies the facts of other nodes, from `start` to `stop`."""

    log = Logger()

    def __init__(
        self,
        configuration: Configuration,
        reactor: Reactor,
        *,
        run_in_processes: Callable[[RequestMessage], Awaitable[list[Any]]],
        forward_fact: Callable[..., None],
    ) -> None:
        """The functions run requests in the processes of this server, or forward facts to them (`ServerService`)."""
        self._reactor = reactor
        self._run_in_processes = run_in_processes
        self._sign_ins = SignInFacts(
            self._publish_fact,
            lambda fact: forward_fact(process_channel.SIGN_IN, fact.to_list()),
            reactor.seconds,
        )
        self.connection_tally = ConnectionTally(
            self._publish_fact,
            lambda source, counts: forward_fact(process_channel.CONNECTIONS, [source, counts], source),
            servers=configuration.servers,
            count_nodes=lambda: self.other_node_count,
        )
        """The connection counts of each process and node."""
        self._decisions = DecisionFacts(configuration.embedded.state, self._publish_fact, self._start_request)
        self._forward_fact = forward_fact
        self._unavailable_backends: set[tuple[str, str]] = set()
        """Backends that do not answer this node."""
        self._store_name = _name_stores(configuration)
        self._repeat_timer: IDelayedCall | None = None
        self._section = configuration.cluster
        self._settings = None
        if self._section.enabled:
            configuration.require_references("cluster")
            self._settings = make_cluster_settings(self._section, find_hostname(configuration))
        self.node: LocalNode | None = None
        """None: the server is in no cluster."""

    @property
    def other_node_count(self) -> int:
        """The number of other nodes."""
        return 0 if self.node is None else len(self.node.other_nodes)

    @property
    def sign_in_key(self) -> bytes:
        """The key for the digests of failed passwords, which is the same on all nodes."""
        if self._settings is None:
            return secrets.token_bytes(32)
        from sora.cluster.seal import derive_key

        return derive_key(self._settings.keys[0], b"sign-in")

    def start(self) -> None:
        """Join the cluster. Raises `ConfigurationInvalid` if the address cannot be used."""
        if self._settings is not None:
            from sora.cluster.node import LocalNode

            node = LocalNode(self._settings, self._reactor)
            node.add_follower(self._handle_fact)
            node.questions.find_answer = self._answer_other_node
            node.start()
            self.node = node
            self._decisions.load_and_publish()
            self._repeat_decisions()

    def _repeat_decisions(self) -> None:
        """Let the leader publish the decisions of nodes that are gone."""
        self._repeat_timer = self._reactor.callLater(REPEAT_INTERVAL, self._repeat_decisions)
        if self.node is not None and self.node.is_leader:
            self._decisions.publish_missing(self.node.ledger.list_facts(DECISION))

    async def stop(self) -> None:
        """Leave the cluster."""
        if self._repeat_timer is not None:
            self._repeat_timer.cancel()
            self._repeat_timer = None
        node, self.node = self.node, None
        if node is not None:
            await node.stop()

    # ------------------------------------------------------------ facts

    def _publish_fact(self, kind: FactKind, key: str, value: Any, life: float | None = None) -> None:
        if self.node is not None:
            try:
                self.node.publish_fact(kind, key, value, life)
            except ValueError as error:
                self.log.debug("a fact is not published: {error}", event="untold", error=error)

    @property
    def publish_sign_in(self) -> Callable[[ThrottleFact], None] | None:
        """The function that publishes a throttle's facts to other nodes; None: the server is in no cluster."""
        return None if self._settings is None else self._sign_ins.publish_sign_in

    def publish_request(self, request: RequestMessage) -> None:
        """Publish a request that concerns all nodes."""
        if self.node is None:
            return
        self._decisions.publish_request(request)
        if CONNECTIONS_KICK.matches(request):
            self._publish_fact(KICK, secrets.token_hex(8), CONNECTIONS_KICK.read_details(request))

    def publish_process_fact(self, process: str, kind: bytes, fact: Any) -> None:
        """Publish what a process of this server reports."""
        if kind == process_channel.CONNECTIONS:
            self.connection_tally.update_process(process, fact)
        elif kind == process_channel.BACKEND:
            self._publish_backend_state(*fact)
        elif self.publish_sign_in is not None:
            self.publish_sign_in(ThrottleFact.from_list(fact))

    def publish_readiness(self, readiness: Readiness) -> None:
        """Tell the other nodes whether this one can serve."""
        value = {"state": readiness.state.value, "reason": readiness.reason, "stores": self._store_name}
        self._publish_fact(READINESS, "node", value)

    def _read_readiness_facts(self) -> dict[str, dict[str, str]]:
        """Return what the living nodes have published by `publish_readiness`, by their names."""
        if self.node is None:
            return {}
        living = {claim.name for claim in self.node.membership.living_nodes}
        return {fact.node: fact.value for fact in self.node.ledger.list_facts(READINESS) if fact.node in living}

    @property
    def has_ready_twin(self) -> bool:
        """Whether a node with the same stores is ready."""
        return bool(self._store_name) and any(
            fact["state"] == NodeState.READY.value and fact["stores"] == self._store_name
            for fact in self._read_readiness_facts().values()
        )

    def _publish_backend_state(self, protocol: str, backend: str, is_unavailable: bool) -> None:
        """Tell other nodes that a backend went away or is back, so that they check it."""
        failing_backend = protocol, backend
        if is_unavailable != (failing_backend in self._unavailable_backends):
            self._unavailable_backends ^= {failing_backend}
            self._publish_fact(BACKEND, f"{protocol} {backend}", True if is_unavailable else None)

    def _handle_fact(self, fact: ClusterFact) -> None:
        try:
            if fact.kind == SIGN_IN.name:
                self._sign_ins.handle_fact(fact)
            elif fact.kind == CONNECTIONS.name:
                self.connection_tally.update_node(fact)
            elif fact.kind == DECISION.name:
                self._decisions.apply_fact(fact)
            elif fact.kind == BACKEND.name:
                protocol, _, backend = fact.key.partition(" ")
                self._forward_fact(process_channel.BACKEND, [protocol, backend, fact.value is not None])
            elif fact.kind == READINESS.name:
                self._forward_fact(process_channel.NODE_CHANGED, fact.node)
            elif fact.kind == KICK.name:
                # Connections that were opened after the request stay.
                conditions: ConnectionFilter = fact.value
                self._start_request(CONNECTIONS_KICK.make_message({**conditions, "lasted": fact.age}))
        except (ValueError, TypeError) as error:
            self.log.debug(
                "a fact of node {node} is invalid: {error}", event="told-unclear", node=fact.node, error=error
            )

    def _start_request(self, request: RequestMessage) -> None:
        done: Deferred[None] = aio.start(self._run_request(request))
        done.addErrback(
            lambda failure: self.log.failure("a request of another node failed", failure, event="told-broke")
        )

    async def _run_request(self, request: RequestMessage) -> None:
        with suppress(ValueError):  # this node may have no such proxy
            await self._run_in_processes(request)

    # ------------------------------------------------------------ requests of sora-admin

    def _require_node(self) -> LocalNode:
        if self.node is None:
            raise ValueError("this server is not in a cluster: [cluster] is not enabled")
        return self.node

    async def ask_other_nodes(self, request: RequestMessage) -> NodeAnswers:
        """Return what the workers of the other nodes answer. Raises as `describe_status`."""
        node = self._require_node()
        members = [member.claim for member in node.membership.others.values() if member.claim.is_alive]
        missing = dict.fromkeys([*node.list_dead_nodes(), *node.list_unmet_peers()])
        return {"node": node.settings.node_id, "others": missing | await node.questions.ask_nodes(members, request)}

    async def _answer_other_node(self, request: RequestMessage) -> list[Any] | None:
        if CONNECTIONS_COUNT.matches(request):
            return await self._run_in_processes(request)
        if not (CONNECTIONS_LIST.matches(request) or COMMAND_LINES.matches(request)):
            return None
        answers = await self._run_in_processes(request)
        if COMMAND_LINES.matches(request):
            _shorten_command_lines([answer["lines"] for answer in answers if answer])
        else:
            _shorten_listings([answer for answer in answers if answer], needs_tallies=bool(request.get("busiest")))
        return answers

    def _list_troubles(self, node: LocalNode) -> list[str]:
        if node.membership.rival is not None:
            return [f"the node at {node.membership.rival.address} has the same name"]
        troubles = node.list_joining_troubles()
        if dead := node.list_dead_nodes():
            troubles.append(f"no answer from {', '.join(dead)}: down, or cut off by a network partition")
        facts = sorted(self._read_readiness_facts().items())
        return troubles + [f"{name} is {fact['state']}: {fact['reason']}" for name, fact in facts if fact["reason"]]

    def leave_cluster(self) -> None:
        """Leave the cluster until the next start. Raises as `describe_status`."""
        self._require_node().leave()
        self.log.info("this node has left the cluster until the server is restarted", event="cluster-left")

    def describe_status(self) -> NodeStatus:
        """Return the state of this node. Raises `ValueError` if it is in no cluster."""
        node = self._require_node()
        membership = node.membership
        rival = membership.rival
        return {
            "cluster": node.settings.cluster_name,
            "node": node.settings.node_id,
            "address": node.own_address,
            "state": "refused" if rival is not None else membership.own_claim.state.name.lower(),
            "trouble": "; ".join(self._list_troubles(node)),
            "leader": membership.leader,
            "others": self.other_node_count,
            "strain": membership.strain,
            "facts": len(node.ledger),
        }

    def list_members(self) -> list[KnownNode]:
        """Return all nodes that this one knows. Raises as `describe_status`."""
        membership = self._require_node().membership
        facts = self._read_readiness_facts()
        claims = [membership.own_claim, *(claim.claim for claim in membership.others.values())]
        return [
            {
                "node": claim.name,
                "address": claim.address,
                "state": claim.state.name.lower(),
                "leads": claim.name == membership.leader,
                "answers_here": claim is membership.own_claim,
                "readiness": facts.get(claim.name, {}).get("state", ""),
            }
            for claim in sorted(claims, key=lambda claim: claim.name)
        ]
