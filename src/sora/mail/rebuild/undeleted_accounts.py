"""Keeps the accounts that a restore has deleted again. Their grace period of that time may have ended long ago."""

from collections.abc import Sequence

from sora.mail.rebuild.plan import PlannedAccount
from sora.storage.interfaces.accounts import AccountStatus, AccountStore
from sora.storage.interfaces.catalogue import LostTime


async def keep_undeleted_accounts(
    accounts: AccountStore, planned_accounts: Sequence[PlannedAccount], lost: LostTime | None
) -> list[str]:
    """Warn of each deleted account that was in use in the lost time. One of the backup gets a new grace period."""
    warnings = []
    for planned in planned_accounts:
        if lost is None or planned.at <= lost.since:
            continue
        row = await accounts.find_account(planned.owner)
        if row is not None and row.status is AccountStatus.DELETED:
            await accounts.restart_grace_period(row.id, deleted_before=lost.until)
            warnings.append(f"{row.address}: it is deleted, but was in use after the backup: see `accounts restore`")
    return warnings
