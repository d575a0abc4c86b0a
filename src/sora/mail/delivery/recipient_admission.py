"""Tells a mail server, before it has a message, whether a delivery would refuse it."""

from typing import TYPE_CHECKING

from twisted.logger import Logger

from sora.core.addressing.address import parse_recipient
from sora.core.errors import AddressInvalid, ListWithoutMembers, NoSuchAccount, OverQuota, OverQuotaForGood, Temporary
from sora.core.ids import PermanentId
from sora.mail.delivery.recipient_lookup import REFUSED_LEAVER_TEXT

if TYPE_CHECKING:
    from sora.storage.interfaces.accounts import AddressLookup, RecipientRow


class RecipientAdmission:
    """Checks recipients by the rules that `Deliverer` applies later."""

    log = Logger()

    def __init__(
        self,
        lookup: AddressLookup,
        *,
        refuses_for_good: bool = False,
        refuse_unknown: bool = True,
        has_cells: bool = False,
    ) -> None:
        """`refuses_for_good`: as for `Deliverer`. `refuse_unknown`: refuse unknown addresses in domains served here."""
        self._lookup = lookup
        self._refuses_for_good = refuses_for_good
        self._refuse_unknown = refuse_unknown
        self._empty_lists = EmptyListFinder(lookup, has_cells=has_cells)

    async def find_holder(self, written: str) -> RecipientRow | None:
        """Return the account that gets the mail for a valid address; None if there is none, or it is not known now."""
        try:
            return await _find_holder(self._lookup, written)
        except Temporary:
            return None

    async def check_recipient(self, written: str, octets: int) -> None:
        """Return if a message of `octets` (0: unknown) would be accepted, or if no domain here has the address.

        Raises `NoSuchAccount`, `ListWithoutMembers`, `OverQuota`, `OverQuotaForGood`, and the errors of the store. An
        account with a filter script or a forward is never full here: the message may go elsewhere.
        """
        try:
            address = parse_recipient(written)
        except AddressInvalid:
            return
        rooms = await self._lookup.read_rooms(address.account_candidates)
        room = next((room for name in address.account_candidates if (room := rooms.get(name)) is not None), None)
        if room is None:
            if self._refuse_unknown:
                await self._lookup.require_accounts()
            if rooms and self._refuse_unknown:
                raise NoSuchAccount("no such user here")
        elif room.filtered:
            if (empty := await self._empty_lists.find_empty_list(address.full_address)) is not None:
                if empty.refuses_mail:
                    raise NoSuchAccount(REFUSED_LEAVER_TEXT)
                self.log.warn(
                    "a message for the list {address} is refused, because it would reach nobody: {why}",
                    event="list-reaches-nobody",
                    address=empty.address,
                    why="it has no members",
                )
                raise ListWithoutMembers("no member of the list gets the message: it has no members")
        elif not room.fits(octets):
            kind = OverQuotaForGood if self._refuses_for_good else OverQuota
            raise kind("the quota leaves no room for the message")


async def _find_holder(lookup: AddressLookup, address: str) -> RecipientRow | None:
    names = parse_recipient(address).account_candidates
    # Accounts with a forward are never cached.
    if (cached := lookup.find_cached_recipient(names[0])) is not None:
        return cached
    rows = await lookup.find_recipients(names)
    return next((rows[name] for name in names if name in rows), None)


class EmptyListFinder:
    """Finds the lists that refuse every message, by the lookups that a node for mail servers has.

    Unlike `ForwardReviewer` it needs no cell's store, and decides before there is a message. So it leaves each doubt to
    the delivery: a filter script, a missing relay, a group that other cells may have, a member in a cell that is away.
    """

    def __init__(self, lookup: AddressLookup, *, has_cells: bool) -> None:
        self._lookup = lookup
        self._has_cells = has_cells

    async def find_empty_list(self, address: str) -> RecipientRow | None:
        """Return the holder of an address if it is a list that certainly reaches nobody, or refuses all mail."""
        try:
            row = await _find_holder(self._lookup, address)
            return row if row and (row.refuses_mail or not await self._may_reach_reader(row, set())) else None
        except Temporary:
            return None

    async def _may_reach_reader(self, row: RecipientRow, seen: set[PermanentId]) -> bool:
        forward = row.forward
        if forward is None or not forward.is_list or forward.keep_copy or row.script is not None:
            return True
        seen.add(row.permanent_id)
        absent = []
        for target in forward.targets:
            if target.is_group or (target.unverified_account is not None and target.account is None):
                if self._has_cells:
                    return True
            elif target.permanent_id is not None and target.account is None:
                absent.append(target.permanent_id)
            elif (holder := await _find_holder(self._lookup, target.address)) is None:
                return True
            elif target.permanent_id not in (None, holder.permanent_id):
                # The member has been renamed in this moment.
                return True
            elif row.is_foreign_target(target, holder):
                return True
            elif not holder.state.rules.gets_list_mail:
                continue
            elif holder.permanent_id not in seen and await self._may_reach_reader(holder, seen):
                return True
        locations = await self._lookup.locate_accounts(absent) if absent else {}
        return any(not location.is_deleted for location in locations.values())
