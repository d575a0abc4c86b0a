"""Compares a cell with the directory, and gives up the copies of moved accounts that a restore has brought back."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from sora.core.errors import ConfigurationInvalid, Temporary
from sora.core.ids import PermanentId
from sora.storage.interfaces.cells import (
    AccountConflict,
    CellAccount,
    CellDirectory,
    OutdatedAccount,
    name_restored_copies,
)
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.postgres.cells.domain_routes import report_domains
from sora.storage.postgres.cells.own_cell import PASSWORD_ACCESS, OwnCell
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.maintenance.journal import READ_RESTORED_MOMENT
from sora.storage.postgres.moves.leftovers import discard_owners_of_returned_domains
from sora.storage.postgres.moves.marks import SourceMarks

DatabaseOpener = Callable[[str], Awaitable[DatabaseClient]]
"""Returns the database of the cell with a name."""


async def compare_cell(
    name: str,
    database: DatabaseClient,
    directory: CellDirectory,
    reach_database: DatabaseOpener,
    *,
    awaits_revival: bool = True,
    on_suspension: Callable[[OutdatedAccount], None] = lambda _: None,
) -> dict[str, str]:
    """Correct the directory from a cell. Returns the cell's addresses that still belong to other cells, with these.

    `awaits_revival`: whether other cells may still bring back accounts that this one has lost. `on_suspension` hears
    of each restored copy that takes the place of a lost account, but is outdated.
    """
    own_cell = OwnCell(database)
    is_complete = await own_cell.report_missing(name, directory, awaits_revival=awaits_revival)
    conflicts = await own_cell.report_accounts(name, directory)
    if outdated := [conflict.account for conflict in conflicts.accounts if conflict.needs_suspension]:
        reports = await directory.read_last_reports([account.permanent_id for account in outdated])
        # The directory may be from an even older backup, so nothing is undone: the operator decides.
        for account in outdated:
            compared = _compare_with_report(account, reports.get(account.permanent_id))
            await own_cell.suspend_account(account.permanent_id, compared.given_up_addresses)
            on_suspension(compared)
        await directory.record_accounts(name, outdated, is_compared=True)
        conflicts = await own_cell.report_accounts(name, directory)
    by_cell: dict[str, list[AccountConflict]] = defaultdict(list)
    for conflict in conflicts.accounts:
        by_cell[conflict.cell].append(conflict)
    addresses = dict(conflicts.addresses)
    for cell, doubles in by_cell.items():
        copies = await _confirm_copies(doubles, cell, reach_database)
        # The owner of a domain's mailboxes takes the domain's groups along.
        by_domain: dict[str | None, list[PermanentId]] = defaultdict(list)
        for account in (conflict.account for conflict in doubles):
            if account.permanent_id in copies:
                is_owner = account.address.startswith(DOMAIN_OWNER_NAME)
                by_domain[account.address.rpartition("@")[2] if is_owner else None].append(account.permanent_id)
            elif not account.is_deleted:
                addresses[account.address] = cell
        for domain in sorted(by_domain, key=bool):
            ((moment,),) = await database.fetch(READ_RESTORED_MOMENT)
            await SourceMarks(database, name_restored_copies(cell, moment), domain).give_up_copies(by_domain[domain])
    await report_domains(name, database, directory)
    await discard_owners_of_returned_domains(database, directory, name)
    if is_complete and not addresses:
        await own_cell.mark_compared()
    return addresses


def _compare_with_report(copy: CellAccount, report: CellAccount | None) -> OutdatedAccount:
    report = report or copy
    return OutdatedAccount(
        copy.address,
        is_deleted=copy.is_deleted,
        has_ended_password=any(name.startswith(PASSWORD_ACCESS) for name in set(copy.access) - set(report.access)),
        last_addresses=() if set(report.addresses) == set(copy.addresses) else tuple(report.addresses),
        given_up_addresses=tuple(address for address in copy.addresses if address not in report.addresses),
    )


async def _confirm_copies(
    conflicts: Sequence[AccountConflict], cell: str, reach_database: DatabaseOpener
) -> set[PermanentId]:
    """Return the accounts that the other cell really has or has purged. The directory may itself be from a backup."""
    certain = [conflict for conflict in conflicts if not conflict.is_disputed]
    copies = {conflict.account.permanent_id for conflict in certain if conflict.is_purged}
    if ids := {conflict.account.permanent_id for conflict in certain} - copies:
        with suppress(Temporary, ConfigurationInvalid):
            copies |= await OwnCell(await reach_database(cell)).find_served(ids)
    return copies
