"""Finds everybody to whom the forward of one recipient leads, and by which routes. Nothing is stored or queued here.

The filters of a forwarding account decide whether its forward applies, so they run now. Their decision is carried out
later, by `list_delivery.py`.
"""

from collections.abc import Sequence
from enum import Enum, auto
from itertools import batched
from typing import Final

import attrs

from sora.core.accounts.account_states import AccountState
from sora.core.addressing.address import DETAIL_SEPARATOR, parse_recipient
from sora.core.errors import AccountMoved, AddressPassesOn, SoraError, Temporary
from sora.core.ids import AccountId, PermanentId
from sora.mail.delivery.forwards import TARGETS_AT_ONCE, ForwardRules, find_holders, locate_holder
from sora.mail.delivery.message_delivery import MessageDelivery
from sora.mail.filing_decision import DeliveryTarget, FilingDecision, Route
from sora.mail.filtering.redirects import RedirectRules, has_returned
from sora.mail.filtering.script_facts import is_marked_as_spam, make_remembered_key
from sora.sieve.message import ScriptMessage
from sora.storage.interfaces.accounts import AccountStore, RecipientRow, describe_undecided_address
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.hand_overs import MemberCells
from sora.storage.interfaces.outbox import OutgoingQueue


class ObstacleKind(Enum):
    """The answer that a list gives the sender if none of its members can get the message."""

    PERMANENT = auto()
    TEMPORARY = auto()
    RETURNED = auto()
    """The list accepts the message, because the members had it before it came back."""


@attrs.frozen
class ForwardObstacle:
    """Why targets of a forward do not get a message. The text is for people, and decides nothing."""

    text: str
    kind: ObstacleKind = ObstacleKind.PERMANENT


SPAM_OBSTACLE: Final = ForwardObstacle("it is spam")
_BLOCKED_OBSTACLE: Final = ForwardObstacle("its sender is blocked")
_LOOP_OBSTACLE: Final = ForwardObstacle("its forward is a loop")


@attrs.frozen
class ForwardingServices:
    """The stores and rules that all forwarded messages share."""

    accounts: AccountStore
    outbox: OutgoingQueue
    redirects: RedirectRules
    rules: ForwardRules = attrs.Factory(ForwardRules)
    cells: MemberCells | None = None


@attrs.define
class ExpandedTargets:
    """The targets of one forward, sorted by the way that their copies take."""

    path: tuple[PermanentId, ...]
    """The forwards that lead to these targets."""
    original_recipient: str
    owner: RecipientRow | None = None
    """The account with the forward; None for a queued copy."""
    is_for_one: bool = False
    """Whether this is a person's forward to a single target, such as a successor. Any other one counts as a list."""
    has_relay: bool = True
    """Without a relay, a sending limit must not cut off the targets in other organisations."""
    here: list[DeliveryTarget] = attrs.Factory(list)
    """Accounts of this database."""
    moving: list[ForwardTarget] = attrs.Factory(list)
    """Accounts of this database that cannot be looked up now: they are moving, or must be restored."""
    elsewhere: list[ForwardTarget] = attrs.Factory(list)
    """Accounts and groups that other cells have, or may have."""
    outside: list[str] = attrs.Factory(list)
    obstacle: ForwardObstacle | None = None
    """Why some or all targets do not get the message."""
    is_served: bool = False
    """Set by the delivery: whether any target has the message, or has a copy in the queue."""

    @property
    def may_skip_relay(self) -> bool:
        """Whether other organisations get their copies directly. Only copies for the relay are checked and counted."""
        if self.owner is None:
            return True
        # The relay takes no copy from a leaver, whose successor may be in another organisation.
        is_for_successor = self.is_for_one and self.owner.state is AccountState.LEFT
        if self.owner.has_organisation_limit and self.has_relay and not is_for_successor:
            return False
        return self.owner.organisation_state.rules.sends_mail and self.owner.state is not AccountState.SUSPENDED

    def pass_on_block(self, owner: RecipientRow, entry: str) -> None:
        """Keep the members whose copies are sure to go to Junk. A queued copy meets only its own domain's rules."""
        suffix, count = f"@{owner.address.rpartition('@')[2]}", len(self.here) + len(self.moving) + len(self.elsewhere)
        colleagues = [one for one in self.here if one.recipient.organisation == owner.organisation]
        self.here = [attrs.evolve(one, blocked_as=entry) for one in colleagues]
        self.moving = [one for one in self.moving if one.address.endswith(suffix)]
        self.elsewhere = [one for one in self.elsewhere if one.address.endswith(suffix)]
        if self.outside or len(self.here) + len(self.moving) + len(self.elsewhere) < count:
            self.outside, self.obstacle = [], _BLOCKED_OBSTACLE

    def relay_other_domains(self, owner: str) -> None:
        """Treat the members outside the domain of the forward's `owner` as outside, so that copies pass the gate."""
        suffix = f"@{owner.rpartition('@')[2]}"
        self.outside += [one.full_address for one in self.here if not one.full_address.endswith(suffix)]
        self.here = [one for one in self.here if one.full_address.endswith(suffix)]
        for targets in (self.moving, self.elsewhere):
            self.outside += [one.address for one in targets if not (one.is_group or one.address.endswith(suffix))]
            targets[:] = [one for one in targets if one.is_group or one.address.endswith(suffix)]


@attrs.frozen
class ExpandedForward:
    """An account with a forward, and the decision of its filters."""

    owner: DeliveryTarget
    forward: ForwardRow
    received: bytes
    decision: FilingDecision
    targets: ExpandedTargets | None
    """None if the filters leave nothing to forward, or if an earlier attempt has forwarded the message."""


def make_forwarded_key(delivery: MessageDelivery, original_recipient: str) -> bytes:
    """Return the key that an account remembers while its targets have a message, and only its own copy is missing."""
    return make_remembered_key("forwarded", delivery.bodies.original.hash.hex(), original_recipient)


class ListExpansion:
    """The routes from one recipient of the envelope, or from one queued copy, each of them once."""

    def __init__(self, services: ForwardingServices, delivery: MessageDelivery, header: ScriptMessage) -> None:
        self._services = services
        self._delivery = delivery
        self._header = header
        self._expanded_lists: dict[AccountId, DeliveryTarget] = {}
        self.routes: dict[Route, DeliveryTarget] = {}
        self.forwards: list[ExpandedForward] = []
        """Each forward comes after those that it leads to."""
        self.failures: dict[Route, SoraError] = {}
        """The forwards that cannot be expanded now."""

    async def add_accounts(
        self, targets: Sequence[DeliveryTarget], path: tuple[PermanentId, ...] = ()
    ) -> list[DeliveryTarget]:
        """Add accounts, and all those that their forwards lead to. Return the entry of `routes` for each target."""
        entries = []
        for named in targets:
            target = self._expanded_lists.get(named.recipient.account, named)
            entries.append(target)
            if (route := target.route) in self.routes:
                continue
            self.routes[route] = target
            if (forward := target.recipient.forward) is not None:
                try:
                    self.forwards.append(await self._expand_forward(target, forward, path))
                except SoraError as error:
                    self.failures[route] = error
        return entries

    async def _expand_forward(
        self, owner: DeliveryTarget, forward: ForwardRow, path: tuple[PermanentId, ...]
    ) -> ExpandedForward:
        row, received = owner.recipient, self._delivery.write_received_field(owner)
        decision = await self._delivery.run_filters(owner, received)
        scripts, original = self._services.redirects.scripts, owner.original_recipient or owner.envelope_recipient
        forwarded_key = make_forwarded_key(self._delivery, original)
        if not decision.copies or await scripts.find_remembered_keys(row.account, [forwarded_key]):
            return ExpandedForward(owner, forward, received, decision, None)
        targets = ExpandedTargets((*path, row.permanent_id), original, row)
        targets.is_for_one = not forward.is_list and len(forward.targets) == 1
        targets.has_relay = self._services.rules.has_relay
        targets.obstacle = self._find_obstacle(row, forward, decision, len(path))
        if targets.obstacle is None:
            targets.elsewhere += await self._select_spread_groups(forward.targets)
            await self._sort_targets(forward.targets, targets)
            if self._delivery.envelope.supplier:
                targets.relay_other_domains(row.address)
            if decision.blocked_as:
                targets.pass_on_block(row, decision.blocked_as)
            targets.here = await self.add_accounts(targets.here, targets.path)
            if forward.is_list:
                self._expanded_lists[row.account] = owner
        return ExpandedForward(owner, forward, received, decision, targets)

    def _find_obstacle(
        self, owner: RecipientRow, forward: ForwardRow, decision: FilingDecision, depth: int
    ) -> ForwardObstacle | None:
        """Return why no target may get the message, or None."""
        if depth >= self._services.rules.max_forward_depth:
            return ForwardObstacle("it has passed max_forward_depth forwards")
        if decision.blocked_as and not forward.is_list:
            return _BLOCKED_OBSTACLE
        if decision.is_spam and not (decision.blocked_as or is_marked_as_spam(self._header)):
            # The filters of members would not recognise it.
            return SPAM_OBSTACLE
        reason = self._services.redirects.find_loop_reason(self._header, owner.address)
        if reason is None:
            return None
        kind = ObstacleKind.RETURNED if has_returned(self._header, owner.address) else ObstacleKind.PERMANENT
        return ForwardObstacle(reason, kind)

    async def _select_spread_groups(self, targets: Sequence[ForwardTarget]) -> list[ForwardTarget]:
        """Return the groups that may have members in other cells."""
        cells, groups = self._services.cells, [target for target in targets if target.is_group]
        if cells is None or not groups:
            return []
        try:
            domains = {group.address.rpartition("@")[2] for group in groups}
            is_spread = any([{*await cells.list_domain_cells(domain)} - {cells.own} for domain in domains])
        except Temporary:
            # The queue asks again.
            return groups
        return groups if is_spread else []

    async def add_targets(self, targets: Sequence[ForwardTarget], found: ExpandedTargets) -> None:
        """Sort targets, as the store has expanded them, into `found`, and add the accounts of this database."""
        await self._sort_targets(targets, found)
        found.here = await self.add_accounts(found.here, found.path)

    async def _sort_targets(self, targets: Sequence[ForwardTarget], found: ExpandedTargets) -> None:
        to_look_up, absent = [], []
        for target in targets:
            if target.is_group:
                continue
            if target.permanent_id in found.path:
                found.obstacle = _LOOP_OBSTACLE
            elif target.account is not None or not target.is_account:
                to_look_up.append(target)
            else:
                absent.append(target)
        if absent and self._services.cells is not None:
            await self._sort_absent(absent, found)
        for page in batched(to_look_up, TARGETS_AT_ONCE):
            for target, holder in zip(page, await self._find_holders(page), strict=True):
                await self._sort_target(target, holder, found)

    async def _find_holders(self, targets: Sequence[ForwardTarget]) -> list[RecipientRow | AccountMoved | None]:
        """Do as `find_holders`. A member whose address passes to another person gets None, so that it alone waits."""
        try:
            return await find_holders(self._services.accounts, [target.address for target in targets])
        except AddressPassesOn:
            if len(targets) > 1:
                return [(await self._find_holders([target]))[0] for target in targets]
            if targets[0].permanent_id is None:
                raise
            return [None]

    async def _sort_absent(self, targets: Sequence[ForwardTarget], found: ExpandedTargets) -> None:
        """Sort members without a row here into `found`, except those that no cell has any longer."""
        try:
            locations = await self._services.accounts.locate_accounts(
                [one.permanent_id for one in targets if one.permanent_id]
            )
            unserved = await self._select_unserved_domains([one.address for one in locations.values()], found)
        except Temporary:
            # The queue asks again.
            found.elsewhere += targets
            return
        for target in targets:
            if target.permanent_id is None:
                found.elsewhere.append(target)
            elif (location := locations.get(target.permanent_id)) is not None and not location.is_deleted:
                if location.cell and location.address.rpartition("@")[2] in unserved:
                    found.outside.append(location.address)
                else:
                    (found.elsewhere if location.cell else found.moving).append(target)

    async def _select_unserved_domains(self, members: Sequence[str], found: ExpandedTargets) -> set[str]:
        """Return those other domains of a forward's members whose mail follows their MX records."""
        cells = self._services.cells
        if cells is None or found.owner is None:
            return set()
        domains = {member.rpartition("@")[2] for member in members} - {found.owner.address.rpartition("@")[2]}
        return {one for one in domains if (placement := await cells.find_placement(one)) and not placement.is_served}

    async def _sort_target(
        self, target: ForwardTarget, holder: RecipientRow | AccountMoved | None, found: ExpandedTargets
    ) -> None:
        if isinstance(holder, RecipientRow) and target.permanent_id in (None, holder.permanent_id):
            if holder.is_given_up and target.permanent_id is None:
                raise AddressPassesOn(describe_undecided_address(target.address))
            if holder.permanent_id in found.path:
                found.obstacle = _LOOP_OBSTACLE
            elif found.owner is not None and found.owner.is_foreign_target(target, holder):
                _sort_foreign_target(target.address, holder, found)
            elif await self._gets_copy(holder, found):
                found.here.append(_make_member_target(target.address, holder, found.original_recipient))
        elif target.permanent_id is not None:
            # The account is moving, or is being renamed.
            found.moving.append(target)
        elif (
            holder is not None
            and found.may_skip_relay
            and (member := await self._identify_holder(target.address)) is not None
        ):
            if member in found.path:
                found.obstacle = _LOOP_OBSTACLE
            else:
                found.elsewhere.append(ForwardTarget.for_holder(target.address, member))
        else:
            found.outside.append(target.address)

    async def _gets_copy(self, member: RecipientRow, found: ExpandedTargets) -> bool:
        """Tell whether a member gets the message. For a leaver, a copy from another organisation is like any mail."""
        if member.state.rules.gets_list_mail or (found.is_for_one and _has_successor(member)):
            return True
        is_queued = found.owner is None and bool(found.path)
        return is_queued and not member.refuses_mail and await self._is_foreign_forward(found.path[-1], member)

    async def _is_foreign_forward(self, owner: PermanentId, member: RecipientRow) -> bool:
        """Tell whether the account with a forward, which may be in any cell, has another owner than a member."""
        location = (await self._services.accounts.locate_accounts([owner])).get(owner)
        if location is None or location.address.rpartition("@")[2] == member.address.rpartition("@")[2]:
            return False
        (row,) = await find_holders(self._services.accounts, [location.address])
        if isinstance(row, RecipientRow):
            return row.customer != member.customer
        # Linked domains are in one cell.
        cells = self._services.cells
        placement = None if cells is None else await cells.find_placement(location.address.rpartition("@")[2])
        return member.customer is not None or placement is None or placement.is_customer

    async def _identify_holder(self, address: str) -> PermanentId | None:
        """Return the account of any cell that receives the mail for an address, unless its domain is not served."""
        cells, parsed = self._services.cells, parse_recipient(address)
        if cells is None or await cells.find_route(str(parsed)) is None:
            return None
        if (placement := await cells.find_placement(parsed.domain)) is not None and not placement.is_served:
            return None
        return await locate_holder(self._services.accounts, address)


def _sort_foreign_target(address: str, holder: RecipientRow, found: ExpandedTargets) -> None:
    """Sort an address of another organisation. Its copy skips the relay only if that would bring it back here."""
    if holder.is_served and not holder.refuses_mail and found.may_skip_relay:
        found.here.append(_make_member_target(address, holder, found.original_recipient))
    else:
        found.outside.append(address)


def _has_successor(leaver: RecipientRow) -> bool:
    """Tell whether a leaver's account passes mail on. Otherwise nobody would read what is forwarded to it."""
    return leaver.forward is not None and not leaver.refuses_mail


def _make_member_target(address: str, member: RecipientRow, original_recipient: str) -> DeliveryTarget:
    """Address a member by its primary address, so that a copy that is sent there directly counts as a duplicate."""
    detail = parse_recipient(address).detail
    local, _, domain = member.address.rpartition("@")
    primary = member.address if detail is None else f"{local}{DETAIL_SEPARATOR}{detail}@{domain}"
    return DeliveryTarget(address, parse_recipient(primary).full_address, detail, member, original_recipient)
