"""Changes the members of lists within a transaction, and takes a person who leaves off the lists of all cells."""

from collections.abc import Collection, Iterable, Sequence
from functools import partial

import attrs

from sora.administration.caller import AdministrationCaller, ApiServices
from sora.administration.cells import ask_reachable_cells
from sora.core.errors import Impossible, LimitReached, Temporary
from sora.core.ids import AccountId, PermanentId
from sora.mail.delivery.forwards import ForwardEditor, update_addresses
from sora.storage.interfaces.accounts import AccountChangeScope, AccountRow
from sora.storage.interfaces.forwards import ForwardRow, ForwardSummary, ForwardTarget
from sora.storage.interfaces.mail_store import AccountTransaction


def make_member_target(row: AccountRow) -> ForwardTarget:
    """Return the target for an account in a forward of its own cell."""
    return ForwardTarget(row.address, row.permanent_id, account=row.id)


def _is_target_for(target: ForwardTarget, row: AccountRow) -> bool:
    """Tell whether a target means an account. The list of another organisation has only its address."""
    if target.is_account:
        return target.permanent_id == row.permanent_id
    return target.address in (row.address, *row.aliases)


async def find_deleted_members(services: ApiServices, owners: Iterable[AccountId]) -> frozenset[PermanentId]:
    """Return the members of some forwards that no cell has any longer."""
    accounts, deleted = services.store.accounts, set[PermanentId]()
    for owner in owners:
        if (forward := await accounts.find_forward(owner)) is not None:
            deleted |= (await update_addresses(accounts, forward))[1]
    return frozenset(deleted)


class ListMemberEditor:
    """Changes forwards in a running transaction."""

    def __init__(
        self, caller: AdministrationCaller, store: AccountTransaction, deleted_members: Collection[PermanentId]
    ) -> None:
        """`deleted_members` comes from `find_deleted_members`, because a transaction sees no other cell."""
        self._caller = caller
        self._accounts = store.accounts
        self._rules = caller.services.forward_rules
        self._deleted_members = deleted_members

    async def refuse_loops(self, address: str, account: AccountId) -> None:
        """Do as `ForwardEditor.refuse_loops`, within the caller's view."""
        await ForwardEditor(self._accounts, self._rules, may_see=self._caller.may_see).refuse_loops(address, account)

    async def set_targets(self, account: AccountId, forward: ForwardRow, targets: Sequence[ForwardTarget]) -> None:
        """Store a forward with other targets. Only a list keeps a forward without any."""
        if len(targets) > max(self._rules.max_forward_targets, len(forward.targets)):
            raise LimitReached(
                f"the forward would have {len(targets)} targets, "
                f"but the limit is {self._rules.max_forward_targets} (max_forward_targets)"
            )
        changed = attrs.evolve(forward, targets=tuple(targets))
        await self._accounts.set_forward(account, changed if targets or forward.is_list else None)

    async def replace_member(
        self, address: str, owner: AccountId, former: AccountRow | None, new: ForwardTarget | None
    ) -> None:
        """Remove an account from the forward of `owner`, which has `address`, or add one, or both."""
        forward = await self._accounts.find_forward(owner)
        if forward is None:
            raise Impossible(f"{address} is not a list, and has no forward")
        targets = [one for one in forward.targets if former is None or not _is_target_for(one, former)]
        if former is not None and (len(targets) == len(forward.targets) or (new and new.account == owner)):
            # There is no place to take, or the successor's own forward simply ends here.
            new = None
        if new is not None and all(one.permanent_id != new.permanent_id for one in targets):
            # A deleted member with the same address makes room. One in another cell may be stored by a former address.
            replaceable = {None, *self._deleted_members}
            targets = [one for one in targets if one.address != new.address or one.permanent_id not in replaceable]
            targets.append(new)
        await self.set_targets(owner, forward, targets)
        if new is not None:
            await self.refuse_loops(address, owner)

    async def remove_leaver(
        self, lists: Iterable[ForwardSummary], leaver: AccountRow, successor: ForwardTarget | None
    ) -> None:
        """Take a leaver off lists that the caller could not name. None of them stops the leaving."""
        for one in lists:
            if (forward := await self._accounts.find_forward(one.account)) is None:
                continue
            is_hidden = not self._caller.may_open(one.account, one.address)
            others = [target for target in forward.targets if not _is_target_for(target, leaver)]
            # A list of one is the leaver's own mail. Nobody joins other people in a list that the caller cannot see.
            heir = None if is_hidden and await self._has_members(others) else successor
            try:
                await self.replace_member(one.address, one.account, leaver, heir)
            except (Impossible, LimitReached) as error:
                heir = None
                await self.set_targets(one.account, forward, others)
                if not is_hidden:
                    self._caller.notices.add(f"{one.address} has got no successor: {error}")
            if is_hidden:
                outcome = "without a successor" if heir is None else f"as their only member: {heir.address} gets them"
                self._caller.notices.add(f"{leaver.address} has also left lists that you cannot see, {outcome}")

    async def _has_members(self, targets: Sequence[ForwardTarget]) -> bool:
        """Tell whether some targets are more than people who are deleted or have left."""
        states = await self._accounts.read_states([one.account for one in targets if one.account])
        return any(
            states[one.account].rules.gets_list_mail
            if one.account in states
            else one.permanent_id not in self._deleted_members
            for one in targets
        )


async def list_hidden_lists(caller: AdministrationCaller, member: AccountRow) -> list[ForwardSummary]:
    """Return those lists of an account in its own cell that the caller cannot see."""
    forwards = await caller.services.store.accounts.list_forwards_to(member.permanent_id)
    return [one for one in forwards if one.is_list and not caller.may_open(one.account, one.address)]


async def leave_other_cells(
    caller: AdministrationCaller, leaver: AccountRow, successor: AccountRow | None
) -> list[str]:
    """Take a leaver off the lists of other cells, and return those that the caller can see.

    Each list has a transaction of its own. Failures give a notice.
    """
    heir = None if successor is None else ForwardTarget(successor.address, successor.permanent_id)

    async def find_lists(services: ApiServices) -> list[tuple[ApiServices, ForwardSummary]]:
        if services.store is caller.services.store:
            return []
        forwards = await services.store.accounts.list_forwards_to(leaver.permanent_id)
        return [(services, one) for one in forwards if one.is_list]

    async def write(forward: ForwardSummary, deleted: Collection[PermanentId], store: AccountTransaction) -> None:
        await ListMemberEditor(caller, store, deleted).remove_leaver([forward], leaver, heir)

    left_lists = []
    for services, forward in await ask_reachable_cells(caller, find_lists, "lists"):
        try:
            deleted = await find_deleted_members(services, [forward.account])
            scope = AccountChangeScope(lists=[forward.account])
            await services.store.change_accounts(partial(write, forward, deleted), scope)
            if caller.may_open(forward.account, forward.address):
                left_lists.append(forward.address)
        except Temporary:
            caller.notices.add(
                f"lists of another cell could not be changed: let {leaver.address} leave again to retry that"
            )
    return left_lists
