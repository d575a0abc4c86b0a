"""Creates the first account, and a temporary password for the trial."""

import secrets
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Network
from typing import Final

import attrs

from sora.app.command_storage import CommandStorage
from sora.auth.new_password import NewPasswordData
from sora.core.errors import AccountExists, NoSuchAccount
from sora.host.setup.answers import MailSite
from sora.mail.address_directory import read_holder
from sora.storage.interfaces.accounts import AccountRow, AccountStatus
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.model import NewMailbox

TRIAL_PASSWORD_TIME: Final = timedelta(minutes=10)
"""The lifetime of the temporary password, in case the command is killed before it revokes the password."""
LOOPBACK: Final = IPv4Network("127.0.0.0/8")


@attrs.frozen(kw_only=True)
class FirstAccount:
    """The first account, and whether this run has created it."""

    row: AccountRow
    is_new: bool
    new_aliases: Sequence[str]
    """The addresses such as `postmaster@` that nobody had, and that this run has given to the account."""
    is_new_administrator: bool = False
    """Whether this run has let the account administer everything."""


async def _find_account(storage: CommandStorage, address: str) -> AccountRow | None:
    try:
        return await read_holder(storage.store.accounts, address)
    except NoSuchAccount:
        return None


async def open_account(
    storage: CommandStorage, site: MailSite, chosen: NewPasswordData, mailboxes: tuple[NewMailbox, ...]
) -> FirstAccount:
    """Return the site's first account, created if necessary. Raises `AccountExists` if it is deleted or suspended."""
    if (main_domain := (await storage.store.domains.read_alias_domains()).get(site.domain)) is not None:
        address = f"{site.email.rpartition('@')[0]}@{main_domain}"
        row = await _find_account(storage, address)
        if row is None or row.status is not AccountStatus.ACTIVE:
            raise AccountExists(f"{site.domain} is an alias of {main_domain}, and {address} is not an active account")
        return FirstAccount(row=row, is_new=False, new_aliases=())
    row = await _find_account(storage, site.email)
    free = [alias for alias in site.aliases if await _find_account(storage, alias) is None]
    if row is not None:
        if row.status is not AccountStatus.ACTIVE:
            raise AccountExists(f"{site.email} is {row.status.value}: see `sora-admin accounts show`")
        if await _find_account(storage, f"*@{site.domain}") is not None:
            # The catch-all has been getting their mail, and it may be another account.
            free = []
        for alias in free:
            await storage.store.accounts.add_alias(row.id, alias)
        return FirstAccount(row=row, is_new=False, new_aliases=free)
    # The first account of a further domain may belong to a customer.
    is_first = not await storage.store.accounts.list_accounts(limit=1)
    id = await storage.store.accounts.create(site.email, chosen.hash, mailboxes, aliases=free, scram=chosen.scram)
    if is_first:
        await storage.store.administrators.set_rights(id, None)
    row = await storage.store.accounts.read_account(site.email)
    return FirstAccount(row=row, is_new=True, new_aliases=free, is_new_administrator=is_first)


async def run_with_password(
    storage: CommandStorage, row: AccountRow, chosen: NewPasswordData, work: Callable[[], Awaitable[None]]
) -> None:
    """Run a function while a temporary password opens the account from this host."""
    new = NewCredential(
        hash=chosen.hash,
        scram=chosen.scram,
        name=f"quickstart {secrets.token_hex(4)}",
        networks=(LOOPBACK,),
        expires_at=datetime.now(UTC) + TRIAL_PASSWORD_TIME,
    )
    # The limit on the number of passwords does not apply, because this one is soon revoked.
    held = len(await storage.store.credentials.list_credentials(row.id))
    id = await storage.store.credentials.add(row.id, new, count_max=held + 1)
    try:
        await work()
    finally:
        await storage.store.credentials.revoke(row.id, id)
