"""Finds the targets of a forward that get no mail, and the lists that reach nobody."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import attrs

from sora.core.account_states import AccountKind
from sora.core.address import parse_recipient
from sora.core.errors import Temporary
from sora.core.ids import PermanentId
from sora.mail.delivery.forwards import ForwardRules, find_holders, update_addresses
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget

if TYPE_CHECKING:
    from sora.storage.interfaces.accounts import AccountStore, RecipientRow

DomainStores = Callable[[str], Awaitable["Sequence[AccountStore]"]]
"""Returns the accounts of each cell that has a part of a domain. Raises temporary errors."""


@attrs.frozen
class ForwardReview:
    """A forward with what needs an administrator's attention."""

    forward: ForwardRow
    """With the present addresses of members in all cells."""
    missing: tuple[str, ...]
    missed_members: tuple[str, ...]
    """People whom the user directory has in one of its groups, and who get no mail from it."""
    reaches_nobody: bool
    """Whether this is a list whose mail nobody reads: no target can get it, or all that do are suspended."""


class ForwardReviewer:
    """Reviews forwards. A target in a cell that does not answer is taken to be in order."""

    def __init__(self, accounts: "AccountStore", rules: ForwardRules, list_stores: DomainStores) -> None:
        self._accounts = accounts
        self._rules = rules
        self._list_stores = list_stores

    async def review_forward(self, forward: ForwardRow) -> ForwardReview:
        """Review a forward, as the store of any cell has returned it. Raises the store's errors."""
        forward, gone = await update_addresses(self._accounts, forward)
        members = [one.account for one in forward.targets if one.account]
        is_for_one = not forward.is_list and len(forward.targets) == 1
        if is_for_one and members and await self._accounts.find_forward(members[0]) is not None:
            # Even a leaver passes this mail on.
            members = []
        states = await self._accounts.read_states(members)
        missing = [
            target
            for target in forward.targets
            if target.permanent_id in gone
            or (target.account in states and not states[target.account].rules.gets_list_mail)
            or ((target.is_group or target.unverified_account) and await self._find_members(target) == [])
        ]
        present = attrs.evolve(forward, targets=tuple(target for target in forward.targets if target not in missing))
        reaches_nobody = not await self._reaches_reader(present, set())
        missed_members = await self._list_missed_members(forward)
        return ForwardReview(forward, tuple(target.address for target in missing), missed_members, reaches_nobody)

    async def list_unbound_members(self, address: str, forward: ForwardRow) -> list[str]:
        """Return the targets of a list or a leaver that are stored as addresses, but are accounts of the same owner."""
        unbound = [one.address for one in forward.targets if not (one.is_account or one.is_group)]
        owner = await self._find_account(address) if unbound else None
        # A user's own forward to another domain is meant to be an address.
        if owner is None or not (forward.is_list or forward.members_may_send or owner.kind is AccountKind.LEAVER):
            return []
        return [one for one in unbound if (row := await self._find_account(one)) and row.customer == owner.customer]

    async def _find_account(self, address: str) -> "RecipientRow | None":
        """Return the account of any cell that has an address. A catch-all does not count."""
        parsed = parse_recipient(address)
        with suppress(Temporary):
            for store in await self._list_stores(parsed.domain):
                row = (await store.find_recipients([str(parsed)])).get(str(parsed))
                if row is not None and not (row.is_elsewhere or row.is_given_up):
                    return row
        return None

    async def _list_missed_members(self, forward: ForwardRow) -> tuple[str, ...]:
        """Return those whom the groups of a forward lack, except those that it reaches in another way."""
        missed: set[str] = set()
        try:
            for target in forward.targets:
                if target.is_group and target.permanent_id is not None:
                    for store in await self._list_stores(target.address.rpartition("@")[2]):
                        missed.update(await store.list_missed_members(target.permanent_id))
        except Temporary:
            return ()
        waiting, seen = [*forward.targets], set[ForwardTarget]()
        while missed and waiting:
            target = waiting.pop()
            missed.discard(target.address.lower())
            if target not in seen and (target.is_group or target.is_account):
                seen.add(target)
                for store, member in await self._find_members(target) or ():
                    missed.discard(member.address)
                    if member.account is not None and (inner := await store.find_forward(member.account)):
                        waiting += inner.targets
        return tuple(sorted(missed))

    async def _find_members(self, target: ForwardTarget) -> "list[tuple[AccountStore, ForwardTarget]] | None":
        """Return the accounts that a target stands for, each with its cell's store; None if that is unknown."""
        try:
            return [
                (store, member)
                for store in await self._list_stores(target.address.rpartition("@")[2])
                for member in await store.expand_targets([target])
                if member.account is not None
            ]
        except Temporary:
            return None

    async def _reaches_reader(self, forward: ForwardRow, seen: set[PermanentId | None]) -> bool:
        """Tell whether anybody can read the mail for a forward. `seen` are the accounts that were examined."""
        if not forward.is_list or forward.keep_copy:
            return True
        for target in forward.targets:
            if not (target.is_group or target.is_account):
                if self._rules.has_relay or await find_holders(self._accounts, [target.address]) != [None]:
                    return True
                continue
            members = await self._find_members(target)
            if members is None:
                return True
            for store, member in members:
                if member.permanent_id not in seen and await self._leads_to_reader(store, member, seen):
                    return True
        return False

    async def _leads_to_reader(
        self, store: "AccountStore", member: ForwardTarget, seen: set[PermanentId | None]
    ) -> bool:
        """Tell whether anybody reads the copy for a member of a list."""
        seen.add(member.permanent_id)
        if member.account is None:
            return False
        state = (await store.read_states([member.account])).get(member.account)
        if state is None or not state.rules.gets_list_mail:
            return False
        if (inner := await store.find_forward(member.account)) is None:
            return state.rules.is_list_reader
        if not state.rules.is_list_reader:
            # Only its forward can lead to a reader.
            inner = attrs.evolve(inner, is_list=True, keep_copy=False)
        return await self._reaches_reader((await update_addresses(store, inner))[0], seen)
