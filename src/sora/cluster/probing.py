"""Checks whether other nodes are alive: pings one after the other, directly and through other nodes."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Final

import attrs

from sora.cluster.members import ClusterNode, MemberClaim
from sora.cluster.membership_messages import MembershipMessageKind
from sora.cluster.membership_timing import MembershipTiming

RELAYED_MAX: Final = 1_000
"""Maximum number of simultaneous pings for other nodes."""

MessageSender = Callable[..., None]
"""Sends a message: an address, a kind, and fields of `MembershipMessage`."""


@attrs.define(eq=False)
class _Probe:
    """A ping without an answer so far."""

    target: MemberClaim
    ask_at: float
    """When other nodes are asked to ping the same node."""
    ends_at: float
    asked_count: int = 0
    """The number of other nodes that were asked."""
    nack_count: int = 0
    """How many of them have reported that they are alive themselves."""


@attrs.define(eq=False)
class _RelayedPing:
    """A ping on behalf of another node."""

    reply_address: str
    number: int
    """The number of the other node's ping."""
    ends_at: float


class NodeProber:
    """Pings nodes; `on_failed` is called with each node that did not answer."""

    def __init__(
        self,
        send: MessageSender,
        list_others: Callable[[], Sequence[ClusterNode]],
        on_failed: Callable[[MemberClaim], None],
        *,
        random: Random,
        pace: MembershipTiming,
    ) -> None:
        """`list_others` returns the nodes that seem to be alive and have not just failed to answer."""
        self._send = send
        self._list_others = list_others
        self._on_failed = on_failed
        self._random = random
        self._pace = pace
        self._order: list[str] = []
        self._number = 0
        self._next_at = random.random() * pace.probe_interval
        self._current: tuple[int, _Probe] | None = None
        self._relayed: dict[int, _RelayedPing] = {}
        self.strain = 0
        """How much trouble this node itself seems to have; all its waiting times are multiplied by 1 + this number."""

    def change_strain(self, by: int) -> None:
        """Change the strain after signs of this node's own trouble, or of its end."""
        self.strain = min(self._pace.strain_max, max(0, self.strain + by))

    def check_probes(self, now: float) -> None:
        """Ping the next node if one is due, and evaluate unanswered pings."""
        if self._current is not None:
            number, probe = self._current
            if now >= probe.ends_at:
                self._current = None
                # If the helpers are silent, too, this node is more likely to have a problem than the one that it has
                # pinged.
                self.change_strain(probe.asked_count - probe.nack_count if probe.asked_count else 1)
                self._on_failed(probe.target)
            elif now >= probe.ask_at:
                self._ask_others(number, probe)
        if self._current is None and now >= self._next_at:
            self._start_probe(now)
        for number, relayed in list(self._relayed.items()):
            if now < relayed.ends_at:
                break
            del self._relayed[number]
            self._send(relayed.reply_address, MembershipMessageKind.NACK, number=relayed.number)

    def _start_probe(self, now: float) -> None:
        pace, patience = self._pace, 1 + self.strain
        self._next_at = now + pace.probe_interval * patience
        target = self._choose_target()
        if target is None:
            return
        self._number += 1
        self._current = self._number, _Probe(target, now + pace.answer_timeout * patience, self._next_at)
        self._send(target.address, MembershipMessageKind.PING, number=self._number, target_name=target.name)

    def _choose_target(self) -> MemberClaim | None:
        """Return the next node: by turns the one that was silent for longest, and all nodes in random order."""
        members = {member.claim.name: member for member in self._list_others()}
        if not members:
            return None
        if self._number % 2:
            return min(members.values(), key=lambda member: member.heard_at).claim
        while self._order:
            next_member = members.get(self._order.pop())
            if next_member is not None:
                return next_member.claim
        self._order = list(members)
        self._random.shuffle(self._order)
        return members[self._order.pop()].claim

    def probe_next(self, name: str) -> None:
        """Ping a node next, because others report that it does not answer."""
        self._order.append(name)

    def _ask_others(self, number: int, probe: _Probe) -> None:
        probe.ask_at = probe.ends_at
        target = probe.target
        others = [member for member in self._list_others() if member.claim.name != target.name]
        self._random.shuffle(others)
        # Helpers on the other side of a partition could neither help nor say that they cannot.
        others.sort(key=lambda member: -member.heard_at)
        for helper in others[: self._pace.helper_count]:
            probe.asked_count += 1
            self._send(
                helper.claim.address,
                MembershipMessageKind.ASK,
                number=number,
                target_name=target.name,
                target_address=target.address,
            )

    def relay_probe(self, now: float, home: str, number: int, name: str, address: str) -> None:
        """Ping a node on behalf of another one."""
        if len(self._relayed) < RELAYED_MAX:
            self._number += 1
            self._relayed[self._number] = _RelayedPing(home, number, now + self._pace.answer_timeout * 0.8)
            self._send(address, MembershipMessageKind.PING, number=self._number, target_name=name)

    def record_ack(self, number: int) -> None:
        """Process an ACK."""
        relayed = self._relayed.pop(number, None)
        if relayed is not None:
            self._send(relayed.reply_address, MembershipMessageKind.ACK, number=relayed.number)
        elif self._current is not None and self._current[0] == number:
            self._current = None
            self.change_strain(-1)

    def record_nack(self, number: int) -> None:
        """Process a NACK: the asked helper is alive."""
        if self._current is not None and self._current[0] == number:
            self._current[1].nack_count += 1
