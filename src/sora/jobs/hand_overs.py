"""Takes the copies that other cells hand over for the members of their lists."""

import secrets
from contextlib import suppress
from typing import Final

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora.core.errors import AccountMoved, SoraError, Temporary
from sora.jobs.worker import BackgroundWorker
from sora.mail.delivery.forwards import locate_members
from sora.mail.delivery.member_copies import MemberCourier
from sora.storage.interfaces.accounts import AccountStore
from sora.storage.interfaces.domains import DomainLinkStore
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.hand_overs import MemberCells

log = Logger()

OFFER_LEASE: Final = 30.0
"""Seconds until a hand-over without an answer is tried again. Members take one copy, also of overlapping attempts."""
OFFER_LIFETIME: Final = 3_600.0
"""Seconds after which a hand-over is deleted unless its cell offers it again."""
UPKEEP_INTERVAL: Final = 600.0


class HandOverReceiver(BackgroundWorker):
    """Answers the hand-overs for this cell, and keeps the members in other cells up to date."""

    def __init__(
        self,
        cells: MemberCells,
        courier: MemberCourier,
        accounts: AccountStore,
        domains: DomainLinkStore,
        *,
        clock: IReactorTime,
        interval: float,
    ) -> None:
        super().__init__("hand_overs", clock=clock, interval=interval)
        self._cells = cells
        self._courier = courier
        self._accounts = accounts
        self._domains = domains
        self._upkeep_at = 0.0
        self._unverified: list[ForwardTarget] = []
        self._asked: set[ForwardTarget] = set()
        self._token = ""

    async def step(self) -> bool:
        """Answer one hand-over; return True if there was one."""
        hand_over = await self._cells.claim_offer(OFFER_LEASE)
        if hand_over is not None:
            item = f"a message for {hand_over.copy.original_recipient}"
            try:
                await self._cells.answer_offer(hand_over.key, await self._courier.accept_hand_over(hand_over))
            except SoraError as error:
                log.warn(
                    "another cell's message for the members of {address} waits: {why}",
                    event="hand-over-waits",
                    address=hand_over.copy.original_recipient,
                    why=error,
                )
                await self.guard.report(item, error, OFFER_LEASE)
            else:
                await self.guard.withdraw(item)
            return True
        if self._clock.seconds() >= self._upkeep_at:
            await self._cells.delete_offers(older=OFFER_LIFETIME)
            self._unverified = await self._review_forwards()
            self._token = secrets.token_hex(16)
            self._upkeep_at = self._clock.seconds() + UPKEEP_INTERVAL
        if self._unverified:
            try:
                await self._courier.verify_members(self._unverified, self._token)
            except AccountMoved:
                return False
            self._asked.update(self._unverified)
            self._unverified = []
        return False

    async def _review_forwards(self) -> list[ForwardTarget]:
        """Release foreign members, and return the members without an id that this process has not asked about."""
        targets: dict[ForwardTarget, None] = {}
        after = ""
        while page := await self._accounts.list_forwards(after=after, limit=100):
            targets |= {one: None for _, row in page for one in row.targets if one.unverified_account is not None}
            for owner, forward in page:
                # The next upkeep tries again. Until then, mail follows the ids.
                with suppress(Temporary):
                    await self._release_foreign_members(owner, forward)
            after = page[-1][0]
        return [target for target in targets if target not in self._asked]

    async def _release_foreign_members(self, owner: str, forward: ForwardRow) -> None:
        """Replace the members with other owners in other cells by their present addresses."""
        absent = [one for one in forward.targets if one.is_account and one.account is None and not one.is_deleted]
        suffix = f"@{owner.rpartition('@')[2]}"
        if not all(one.address.endswith(suffix) for one in absent):
            present, _ = await locate_members(self._accounts, forward)
            domains = {one.address.rpartition("@")[2] for one in present.targets if one.is_account}
            for domain, known in (await self._domains.read_owners(domains)).items():
                placement = await self._cells.find_placement(domain)
                if placement and placement.home != self._cells.own and placement.is_customer != bool(known.customer):
                    await self._domains.set_owner(domain, is_customer=placement.is_customer, declares=False)
            await self._accounts.release_foreign_members(owner, forward, [one.address for one in present.targets])
