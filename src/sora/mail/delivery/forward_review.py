"""Finds the problems of a forward that an administrator should know about. `doctor` and `forwards show` report them.

A forward passes the mail of an account on to its targets. Each target is an account, a group of accounts, or a plain
address. A list is an account that exists only for its forward. A review answers three questions:

1. Which targets get no mail, for example because their account was deleted?
2. Does anybody still read the mail of a list?
3. Which people get no mail, although the user directory has them in one of the target groups?

Accounts may be in other cells. If such a cell does not answer, the review reports no problem for its accounts.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import attrs

from sora.core.accounts.account_states import AccountKind
from sora.core.addressing.address import parse_recipient
from sora.core.errors import Temporary
from sora.core.ids import AccountId, PermanentId
from sora.mail.delivery.forwards import ForwardRules, find_holders, update_addresses
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget

if TYPE_CHECKING:
    from sora.storage.interfaces.accounts import AccountStore, RecipientRow

DomainStores = Callable[[str], Awaitable["Sequence[AccountStore]"]]
"""Takes a domain, and returns the account store of each cell that has accounts in it. Raises `Temporary`."""


@attrs.frozen(kw_only=True)
class ForwardReview:
    """A forward and its problems."""

    forward: ForwardRow
    """The forward, in which renamed accounts have their present addresses."""
    targets_without_mail: tuple[str, ...]
    """The targets that get no mail: deleted accounts and groups, people who have left, and empty groups."""
    reaches_nobody: bool
    """Whether this is a list whose mail nobody reads: no target gets it, or only suspended accounts do."""
    missed_members: tuple[str, ...]
    """People who get no mail because the sync with the user directory could not add them to a target group."""


class ForwardReviewer:
    """Reviews forwards. Its public methods raise the store's errors."""

    def __init__(self, accounts: AccountStore, rules: ForwardRules, list_stores: DomainStores) -> None:
        """`accounts` is the store of the cell that has the forwards."""
        self._accounts = accounts
        self._rules = rules
        self._list_stores = list_stores

    async def review_forward(self, forward: ForwardRow) -> ForwardReview:
        """Return the problems of a stored forward."""
        forward, deleted_ids = await update_addresses(self._accounts, forward)
        without_mail = await self._list_targets_without_mail(forward, deleted_ids)
        other_targets = tuple(target for target in forward.targets if target not in without_mail)
        return ForwardReview(
            forward=forward,
            targets_without_mail=tuple(target.address for target in without_mail),
            reaches_nobody=not await self._has_reader(attrs.evolve(forward, targets=other_targets), visited=set()),
            missed_members=await self._list_missed_members(forward),
        )

    # ------------------------------------------------------------ 1. targets that get no mail

    async def _list_targets_without_mail(
        self, forward: ForwardRow, deleted_ids: Collection[PermanentId]
    ) -> list[ForwardTarget]:
        """Return the targets that are deleted, refuse forwarded mail, or stand for no account."""
        refusing_accounts = await self._find_refusing_accounts(forward)
        return [
            target
            for target in forward.targets
            if target.permanent_id in deleted_ids or target.account in refusing_accounts or await self._is_empty(target)
        ]

    async def _find_refusing_accounts(self, forward: ForwardRow) -> set[AccountId]:
        """Return the target accounts of this cell whose state excludes them from lists, such as people who left."""
        accounts = [target.account for target in forward.targets if target.account]
        has_single_recipient = not forward.is_list and len(forward.targets) == 1
        if has_single_recipient and accounts and await self._accounts.find_forward(accounts[0]) is not None:
            # The recipient's own forward passes this mail on, even if that person has left.
            return set()
        states = await self._accounts.read_states(accounts)
        return {account for account, state in states.items() if not state.rules.gets_list_mail}

    async def _is_empty(self, target: ForwardTarget) -> bool:
        """Return whether a target is a group without members, or an unverified account that no cell has."""
        if not (target.is_group or target.unverified_account):
            return False
        try:
            return not await self._list_members(target)
        except Temporary:
            return False

    # ------------------------------------------------------------ 2. readers of a list

    async def _has_reader(self, forward: ForwardRow, visited: set[PermanentId | None]) -> bool:
        """Return whether anybody reads the mail for the account of a forward.

        `visited` collects the accounts that were examined, so that a loop of forwards ends.
        """
        if not forward.is_list or forward.keep_copy:
            return True
        for target in forward.targets:
            if await self._target_has_reader(target, visited):
                return True
        return False

    async def _target_has_reader(self, target: ForwardTarget, visited: set[PermanentId | None]) -> bool:
        """Return whether anybody reads the mail for a target. A plain address counts if mail can be sent to it."""
        if not (target.is_group or target.is_account):
            return self._rules.has_relay or await find_holders(self._accounts, [target.address]) != [None]
        try:
            members = await self._list_members(target)
        except Temporary:
            return True
        for store, member in members:
            if member.permanent_id not in visited:
                visited.add(member.permanent_id)
                if member.account is not None and await self._account_has_reader(store, member.account, visited):
                    return True
        return False

    async def _account_has_reader(
        self, store: AccountStore, account: AccountId, visited: set[PermanentId | None]
    ) -> bool:
        """Return whether anybody reads an account's copy of list mail, in that account or behind its own forward."""
        state = (await store.read_states([account])).get(account)
        if state is None or not state.rules.gets_list_mail:
            return False
        forward = await store.find_forward(account)
        if forward is None:
            return state.rules.is_list_reader
        if not state.rules.is_list_reader:
            # Nobody reads the mailbox of a suspended account, so only its targets count, as for a list.
            forward = attrs.evolve(forward, is_list=True, keep_copy=False)
        forward, _ = await update_addresses(store, forward)
        return await self._has_reader(forward, visited)

    # ------------------------------------------------------------ 3. members that the sync could not add

    async def _list_missed_members(self, forward: ForwardRow) -> tuple[str, ...]:
        """Return the sorted addresses of the people whom the directory sync could not add to the target groups.

        A person is left out if the mail reaches them anyway, through another target.
        """
        missed: set[str] = set()
        try:
            for target in forward.targets:
                if target.is_group and target.permanent_id is not None:
                    for store in await self._list_stores(_get_domain(target)):
                        missed.update(await store.list_missed_members(target.permanent_id))
        except Temporary:
            return ()
        return tuple(sorted(await self._select_unreached(missed, forward)))

    async def _select_unreached(self, addresses: set[str], forward: ForwardRow) -> set[str]:
        """Return those of the addresses that a forward reaches neither directly nor through groups and forwards."""
        unreached = set(addresses)
        pending = list(forward.targets)
        visited: set[ForwardTarget] = set()
        while unreached and pending:
            target = pending.pop()
            unreached.discard(target.address.lower())
            if target in visited or not (target.is_group or target.is_account):
                continue
            visited.add(target)
            try:
                members = await self._list_members(target)
            except Temporary:
                continue
            for store, member in members:
                unreached.discard(member.address)
                if member.account is not None and (own_forward := await store.find_forward(member.account)):
                    pending += own_forward.targets
        return unreached

    # ------------------------------------------------------------ a separate check of `doctor`

    async def list_unbound_members(self, address: str, forward: ForwardRow) -> list[str]:
        """Return the targets that are stored as plain addresses, although they are accounts of the same customer.

        The next holder of such an address would get the mail. `address` is that of the account that has the forward.
        """
        plain_addresses = [target.address for target in forward.targets if not (target.is_account or target.is_group)]
        owner = await self._find_account(address) if plain_addresses else None
        if owner is None:
            return []
        if not (forward.is_list or forward.members_may_send or owner.kind is AccountKind.LEAVER):
            # A user's own forward to another domain is meant to be a plain address.
            return []
        return [
            plain_address
            for plain_address in plain_addresses
            if (account := await self._find_account(plain_address)) and account.customer == owner.customer
        ]

    # ------------------------------------------------------------ look-ups in all cells

    async def _list_members(self, target: ForwardTarget) -> list[tuple[AccountStore, ForwardTarget]]:
        """Return the members of a group, or the single account of a target, each with the store of its cell.

        Raises `Temporary` if a cell does not answer.
        """
        return [
            (store, member)
            for store in await self._list_stores(_get_domain(target))
            for member in await store.expand_targets([target])
            if member.account is not None
        ]

    async def _find_account(self, address: str) -> RecipientRow | None:
        """Return the account that has an address, not a catch-all; None if there is none or a cell does not answer."""
        parsed = parse_recipient(address)
        with suppress(Temporary):
            for store in await self._list_stores(parsed.domain):
                row = (await store.find_recipients([str(parsed)])).get(str(parsed))
                if row is not None and not (row.is_elsewhere or row.is_given_up):
                    return row
        return None


def _get_domain(target: ForwardTarget) -> str:
    return target.address.rpartition("@")[2]
