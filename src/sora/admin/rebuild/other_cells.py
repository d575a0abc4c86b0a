"""Finds the accounts of a cell's object store that another cell serves now.

They have moved away, or their source has brought them back after this cell had lost them. Then only this object store
has the mail that they got here.
"""

import attrs

from sora.admin.migration.bulk_run import BulkRun
from sora.admin.rebuild.tools import RebuildTools
from sora.app.wiring.storage import OpenStorage
from sora.core.ids import PermanentId
from sora.mail.rebuild.given_up_addresses import GivenUpAddressMarker
from sora.mail.rebuild.later_addresses import add_later_address
from sora.mail.rebuild.plan import PlannedAccount
from sora.storage.interfaces.accounts import AccountStatus, AccountStore, describe_given_up_address


class OtherCellFinder:
    """Says in which cell the mail of an account is to be stored."""

    def __init__(self, run: BulkRun, tools: RebuildTools) -> None:
        self._run = run
        self._tools = tools
        storage: object = run.storage
        self._cells = storage.cells if isinstance(storage, OpenStorage) else None
        self._own = storage.store.cell if isinstance(storage, OpenStorage) else None

    async def find_accounts(self, owner: PermanentId) -> AccountStore:
        """Return the accounts of the cell of an account. Raises as `find_tools`."""
        return (await self.find_tools(owner)).store.accounts

    async def find_tools(self, owner: PermanentId) -> RebuildTools:
        """Return the tools that write to the cell of an account. Raises the errors of the directory and that cell."""
        cells, own = self._cells, self._own
        if cells is None or own is None or await self._tools.store.accounts.find_account(owner) is not None:
            return self._tools
        location = (await cells.router.directory.locate_accounts([owner])).get(owner)
        if location is None or location.cell == own.name or location.is_lost:
            return self._tools
        storage = await cells.open_cell(location.cell)
        appender = attrs.evolve(self._run, storage=storage).make_appender()
        return attrs.evolve(self._tools, store=storage.store, appender=appender, other_cell=location.cell)

    async def pass_awaited_addresses(self, planned: PlannedAccount, other: RebuildTools) -> list[str]:
        """Give an account in another cell the addresses that this cell has kept for it. Its copy there is older.

        Returns what the operator must know of former holders in that cell, and of given-up addresses.
        """
        if self._cells is None or self._own is None or not other.other_cell or other.lost_time is None:
            return []
        accounts, directory = other.store.accounts, self._cells.router.directory
        row = await accounts.find_account(planned.owner)
        if row is None or row.status is AccountStatus.DELETED:
            return []
        marker, notices = GivenUpAddressMarker(accounts, other.plan, other.run_in_plan_thread, other.lost_time), []
        given_up = planned.list_given_up_addresses(
            await other.run_in_plan_thread(other.plan.find_account, planned.owner)
        )
        for address in sorted(set(planned.last_addresses) - {row.address, *row.aliases}):
            location = await directory.locate_address(address)
            if location is None or location.permanent_id != planned.owner:
                continue
            if await directory.find_reservation(address) == self._own.name:
                is_given_up = address in given_up
                notices += await marker.mark_holder(planned, address, is_undecided=is_given_up)
                await directory.release_addresses(self._own.name, [address], checked=0.0)
                if await add_later_address(accounts, row, address, is_given_up=is_given_up) and is_given_up:
                    notices.append(describe_given_up_address(address))
        return notices
