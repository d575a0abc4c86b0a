"""Brings the queued copies of forwards to their members: in this cell directly, in other cells by a hand-over.

A member is found by its permanent id at each attempt, so its copy follows a rename or a move. The copy for a
target without an id follows its address instead.
"""

from collections.abc import Collection, Sequence
from hashlib import sha256

import attrs
from twisted.logger import Logger

from sora.core.addressing.address import parse_recipient
from sora.core.errors import AccountMoved, ListWithoutMembers, Rejected
from sora.mail.delivery.deliver import Deliverer
from sora.mail.delivery.forwards import locate_holder
from sora.mail.delivery.list_delivery import CopyMode
from sora.storage.interfaces.accounts import AccountStore
from sora.storage.interfaces.forwards import ForwardTarget, MemberCopy
from sora.storage.interfaces.hand_overs import HandOver, HandOverAnswer, MemberCells


class MemberCourier:
    """Delivers the copies of this cell's queue, and those that other cells hand over."""

    log = Logger()

    def __init__(self, deliverer: Deliverer, accounts: AccountStore, cells: MemberCells | None) -> None:
        self._deliverer = deliverer
        self._accounts = accounts
        self._cells = cells

    async def send_copy(self, copy: MemberCopy, content: bytes) -> None:
        """Return when a copy of this cell's queue is no longer needed.

        Raises `AccountMoved` while a move or another cell's answer is awaited, `ListWithoutMembers` if the message
        has reached nobody, and the error of a member that cannot take it.
        """
        if await self._send_to_members(copy, content) or not copy.is_only_copy:
            return
        if copy.fallback is not None:
            returned = attrs.evolve(copy, targets=(copy.fallback,), path=())
            if await self._deliverer.deliver_copy(returned, content, mode=CopyMode.RETURNED):
                return
        self.log.warn(
            "a message for the list {address} is refused, because it would reach nobody: {why}",
            event="list-reaches-nobody",
            address=copy.original_recipient,
            why="no member takes its queued copy",
        )
        raise ListWithoutMembers("no member of the list takes the message")

    async def _send_to_members(self, copy: MemberCopy, content: bytes) -> bool:
        """Return whether any member takes the message."""
        cells = self._cells
        if len(copy.targets) == 1 and (first := copy.targets[0]).is_for_holder:
            # The address may have passed on while the copy waited.
            holder = await locate_holder(self._accounts, first.address)
            copy = attrs.evolve(copy, targets=(attrs.evolve(first, permanent_id=holder or first.permanent_id),))
        if cells is not None:
            by_cell = await self._sort_by_cell(cells, copy.targets, copy.served_cell)
            if len(copy.targets) > 1 or copy.targets[0].is_group or cells.own not in by_cell:
                return any(answer.is_taken for answer in await self._hand_over(cells, copy, by_cell, content))
        try:
            return await self._deliverer.deliver_copy(copy, content, mode=CopyMode.QUEUED)
        except Rejected, ListWithoutMembers:
            return False

    async def _sort_by_cell(
        self, cells: MemberCells, targets: Sequence[ForwardTarget], served_cell: str
    ) -> dict[str, list[ForwardTarget]]:
        """Return targets by the cells that may have them. Accounts that no cell has are left out."""
        locations = await self._accounts.locate_accounts(
            [target.permanent_id for target in targets if target.permanent_id and target.is_account]
        )
        by_cell: dict[str, list[ForwardTarget]] = {}
        for target in targets:
            names: Collection[str]
            if target.is_group:
                names = {*await cells.list_domain_cells(target.address.rpartition("@")[2])} - {served_cell}
            elif target.permanent_id is None:
                names = await self._route_unverified(cells, target)
            else:
                # A deleted account stays in the hand-over, whose key would otherwise change between two attempts.
                location = locations.get(target.permanent_id)
                names = () if location is None else (location.cell or cells.own,)
            for name in names:
                by_cell.setdefault(name, []).append(target)
        return by_cell

    async def _route_unverified(self, cells: MemberCells, target: ForwardTarget) -> Collection[str]:
        """Return the cell that can tell whether a member's number and address agree, if there is one."""
        cell = await cells.find_route(str(parse_recipient(target.address))) or cells.own
        if cell == cells.own and (await self._accounts.expand_targets([target]))[0].permanent_id is None:
            self._report_unverified(target)
            return ()
        return (cell,)

    async def _hand_over(
        self, cells: MemberCells, copy: MemberCopy, by_cell: dict[str, list[ForwardTarget]], content: bytes
    ) -> list[HandOverAnswer]:
        """Offer each cell its part of a copy, and return the answers. Raises `AccountMoved` until all are there."""
        answers, keys = {}, []
        for cell, targets in by_cell.items():
            # Only this cell knows whether any other takes the message, or keeps it if none does.
            is_only_copy = copy.is_only_copy and len(by_cell) == 1
            part = attrs.evolve(copy, targets=tuple(targets), is_only_copy=is_only_copy, fallback=None)
            keys.append(sha256(f"{cell} {part.encode()}".encode()).hexdigest())
            answers[cell] = await cells.offer(cell, HandOver(keys[-1], part, content))
        for answer in filter(None, answers.values()):
            for target in answer.verified:
                await self._accounts.verify_member(target)
        if missing := sorted(cell for cell, answer in answers.items() if answer is None):
            raise AccountMoved(f"the cell {missing[0]} has not yet taken the message for its members of the list")
        await cells.withdraw_offers(keys)
        return list(filter(None, answers.values()))

    async def verify_members(self, targets: Sequence[ForwardTarget], token: str) -> None:
        """Store the permanent ids of unverified members, as their cells answer. Raises as `_hand_over`."""
        if self._cells is not None:
            question = MemberCopy(token=token, targets=(), original_recipient="", envelope=())
            await self._hand_over(self._cells, question, await self._sort_by_cell(self._cells, targets, ""), b"")

    async def accept_hand_over(self, hand_over: HandOver) -> HandOverAnswer:
        """Deliver a hand-over to this cell's members, or queue it for them. Raises temporary errors."""
        copy, verified = hand_over.copy, []
        targets = [target for target in copy.targets if target.is_group]
        accounts = [target for target in copy.targets if not target.is_group]
        for given, found in zip(accounts, await self._accounts.expand_targets(accounts), strict=True):
            if found.permanent_id is None:
                self._report_unverified(found)
                continue
            targets.append(given if given.is_for_holder else found)
            if given.permanent_id is None:
                verified.append(attrs.evolve(given, permanent_id=found.permanent_id))
        is_taken = bool(hand_over.content) and await self._deliverer.deliver_copy(
            attrs.evolve(copy, targets=tuple(targets)), hand_over.content, mode=CopyMode.HANDED_OVER
        )
        return HandOverAnswer(is_taken, tuple(verified))

    def _report_unverified(self, target: ForwardTarget) -> None:
        self.log.warn(
            "the member {address} of a forward gets no mail, because its account no longer has this address",
            event="member-unverified",
            address=target.address,
        )
