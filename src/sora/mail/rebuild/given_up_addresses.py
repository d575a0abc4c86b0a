"""Finds the addresses that a restore has given back to an account, although another account had them last."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime

import attrs

from sora.core.address import find_released_address
from sora.core.errors import AccountElsewhere, ConfigurationInvalid, NoSuchAccount
from sora.core.ids import PermanentId
from sora.mail.catalogue import CatalogueRecord
from sora.mail.rebuild.plan import PlannedAccount, RebuildPlan
from sora.mail.rebuild.undeleted_accounts import keep_undeleted_accounts
from sora.storage.disk.file_threads import BlockingRunner
from sora.storage.interfaces.accounts import (
    AccountRow,
    AccountStatus,
    AccountStore,
    describe_given_up_address,
    iterate_account_pages,
)
from sora.storage.interfaces.catalogue import LostTime


@attrs.frozen
class GivenUpAddressMarker:
    """Compares the last addresses of planned accounts with their holders in the database."""

    accounts: AccountStore
    plan: RebuildPlan
    run_in_plan_thread: BlockingRunner
    lost_time: LostTime | None
    """None if the database is not from a backup. Other cells may still be."""
    find_cell_accounts: Callable[[PermanentId], Awaitable[AccountStore]] | None = None
    """Returns the accounts of the cell that has an account."""
    are_records_listed: bool = False
    """Whether the catalogues name all their records. An account without one had then left the replaced database."""
    unchecked: dict[str, str] = attrs.Factory(dict)
    """The addresses whose holders are in a cell that this host cannot open, each with a sentence for the operator."""

    async def review_accounts(self, accounts: Sequence[PlannedAccount], *, lacks_records: bool = False) -> list[str]:
        """Keep mail and sign-ins from such addresses, keep undeleted accounts, and return what the operator must know.

        `lacks_records`: the plan lacks accounts, which may have got any address that another one has lost.
        """
        notices = []
        for planned in accounts:
            if self.lost_time is not None and planned.at <= self.lost_time.since:
                continue
            record: CatalogueRecord | None = await self.run_in_plan_thread(self.plan.find_account, planned.owner)
            if record is not None and not record.permanent_id:
                # The holder of its address may be the same account.
                continue
            given_up = planned.list_given_up_addresses(record)
            for address in _list_held_addresses(planned, record):
                notices += await self.mark_holder(planned, address, is_undecided=address in given_up)
            # The rebuild of the account reports a cell that this host cannot open.
            with suppress(ConfigurationInvalid):
                notices += await self._mark_own_addresses(planned, given_up)
        for address in sorted(address for planned in accounts for address in planned.disputed_addresses):
            notices += await self._mark_disputed_address(address)
        # Those whose next holder is known have a notice with that name by now.
        if self.lost_time is not None:
            notices += await self._mark_lost_addresses(accounts, self.lost_time.since, lacks_records=lacks_records)
        return notices + await keep_undeleted_accounts(self.accounts, accounts, self.lost_time)

    async def _mark_disputed_address(self, address: str) -> list[str]:
        """Mark it for whoever has it now, since a review or the operator has given it without knowing the dispute."""
        accounts, holder = await self._find_holder(address)
        if holder is None or address in holder.given_up_addresses:
            return []
        if not await accounts.mark_given_up(holder.id, address):
            return []
        return [f"{holder.address}: {describe_given_up_address(address)}"]

    async def _mark_lost_addresses(
        self, accounts: Sequence[PlannedAccount], since: float, *, lacks_records: bool
    ) -> list[str]:
        """Mark the addresses that accounts have lost, if the catalogue may not know their next holders."""
        later, notices = [planned for planned in accounts if planned.at > since], []
        if later and not (lacks_records or self.are_records_listed):
            lacks_records = await self._has_unrecorded_account(since)
        for planned in later:
            record: CatalogueRecord | None = await self.run_in_plan_thread(self.plan.find_account, planned.owner)
            # In a user directory, the next holder may have no account yet.
            if record is None or not (lacks_records or record.settings.person_id):
                continue
            if (row := await self.accounts.find_account(planned.owner)) is not None:
                lost = {row.address, *row.aliases} - {record.address, *record.aliases, *row.given_up_addresses}
                notices += await self._mark_own_addresses(planned, sorted(lost))
        return notices

    async def _has_unrecorded_account(self, since: float) -> bool:
        """Tell whether the catalogue has no trace of an account that the database had at a time."""

        def is_any_unrecorded(owners: Sequence[PermanentId]) -> bool:
            plan = self.plan
            # An account that an import has found in another cell has only the time of a purge here.
            unmarked = (owner for owner in owners if not (plan.is_gone(owner) or plan.was_purged_after(owner, since)))
            return any(plan.find_account(owner) is None for owner in unmarked)

        async for rows in iterate_account_pages(self.accounts):
            owners = [row.permanent_id for row in rows if row.created_at.timestamp() < since]
            if await self.run_in_plan_thread(is_any_unrecorded, owners):
                return True
        return False

    async def _mark_own_addresses(self, planned: PlannedAccount, addresses: Sequence[str]) -> list[str]:
        """Mark addresses whose last holders the catalogue lacks, such as those that an earlier restore had marked."""
        if not addresses:
            return []
        accounts = self.accounts if self.find_cell_accounts is None else await self.find_cell_accounts(planned.owner)
        row = await accounts.find_account(planned.owner)
        return [
            f"{row.address}: {describe_given_up_address(address)}"
            for address in addresses
            if row is not None and await _mark_address(accounts, row, address, planned)
        ]

    async def mark_holder(self, planned: PlannedAccount, address: str, *, is_undecided: bool = False) -> list[str]:
        """Mark the holder of one address. `is_undecided`: the planned account had it only as a given-up one."""
        accounts, holder = await self._find_holder(address)
        is_from_backup = self.lost_time is not None or accounts is not self.accounts
        if holder is None or holder.permanent_id == planned.owner or not is_from_backup:
            return []
        if not await _mark_address(accounts, holder, address, planned):
            return []
        if holder.status is AccountStatus.DELETED:
            await accounts.release_addresses([address])
            return []
        if is_undecided:
            # This holder may be the one to which it had passed, or a still earlier one.
            return [f"{holder.address}: {describe_given_up_address(address)}"]
        row = await self.accounts.find_account(planned.owner)
        is_newcomer = row is None or row.address == planned.parking_address
        last_holder = "a newer account" if is_newcomer and address == planned.address else planned.address
        notice = f"{holder.address}: {describe_given_up_address(address, last_holder)}"
        # After an earlier run, the operator may have activated it on purpose.
        is_unhandled = holder.status is AccountStatus.ACTIVE and (
            row is None or address not in holder.given_up_addresses
        )
        if is_newcomer and address == planned.address == holder.address and is_unhandled:
            await accounts.set_status(holder.id, AccountStatus.SUSPENDED)
            return [notice, f"{address}: it is suspended: rename or delete it again, and pass the address on at once"]
        return [notice]

    async def _find_holder(self, address: str) -> tuple[AccountStore, AccountRow | None]:
        """Return the account that has an address, and the store of its cell."""
        try:
            return self.accounts, await self.accounts.read_account(address)
        except AccountElsewhere:
            if self.find_cell_accounts is None or (location := await self.accounts.locate_address(address)) is None:
                return self.accounts, None
            try:
                accounts = await self.find_cell_accounts(location.permanent_id)
            except ConfigurationInvalid as error:
                self.unchecked[address] = (
                    f"{address}: the account that has it in another cell cannot be checked: {error}"
                )
                return self.accounts, None
            return accounts, await accounts.find_account(location.permanent_id)
        except NoSuchAccount:
            return self.accounts, None


def _list_held_addresses(planned: PlannedAccount, record: CatalogueRecord | None) -> list[str]:
    """Return the last addresses of an account, without those that it had released when it was deleted."""
    released = set() if record is None else set(map(find_released_address, (record.address, *record.aliases)))
    return [address for address in planned.last_addresses if address not in released]


async def _mark_address(accounts: AccountStore, holder: AccountRow, address: str, planned: PlannedAccount) -> bool:
    """Mark an address, unless its holder has got it after the planned account was last seen."""
    return await accounts.mark_given_up(holder.id, address, given_before=datetime.fromtimestamp(planned.at, UTC))
