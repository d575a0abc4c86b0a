"""Gives a restored account its addresses from after the backup. Their mail would bounce, or reach a catch-all."""

from sora.core.errors import AccountExists
from sora.mail.catalogue import CatalogueRecord
from sora.mail.rebuild.plan import PlannedAccount
from sora.storage.interfaces.accounts import AccountRow, AccountStatus, AccountStore


def list_later_addresses(planned: PlannedAccount, record: CatalogueRecord, row: AccountRow) -> list[str]:
    """Return the last addresses of an account that it lacks in the database."""
    lacking = {record.address, *record.aliases, *planned.disputed_addresses} - {row.address, *row.aliases}
    return [address for address in planned.last_addresses if address in lacking]


async def add_later_addresses(
    accounts: AccountStore, planned: PlannedAccount, record: CatalogueRecord, row: AccountRow
) -> list[str]:
    """Add such addresses as aliases, and return those that were added. One that was given up stays so."""
    if row.status is AccountStatus.DELETED:
        return []
    given_up = planned.list_given_up_addresses(record)
    return [
        address
        for address in list_later_addresses(planned, record, row)
        if await add_later_address(accounts, row, address, is_given_up=address in given_up)
    ]


async def add_later_address(accounts: AccountStore, row: AccountRow, address: str, *, is_given_up: bool) -> bool:
    """Add one alias. Returns false if a former holder has it back, which keeps it until the operator decides."""
    try:
        await accounts.add_alias(row.id, address)
    except AccountExists:
        return False
    if is_given_up:
        await accounts.mark_given_up(row.id, address)
    return True
