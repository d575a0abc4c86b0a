"""Finds the people who share a mailbox with a user, and whom that user's move would leave on the other server.

They would go on in a copy that gets no more mail, and their changes would be lost.
"""

from contextlib import suppress

import attrs

from sora.core.errors import AddressInherited, NoSuchAccount
from sora.core.ids import AccountId
from sora.core.mailbox.rights import Rights, parse_rights
from sora.migration.bulk_run import BulkRun
from sora.migration.dovecot.survey import DovecotSurvey
from sora.migration.maildir.move_record import find_move_record
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.grants import ANYONE, DOMAIN_OWNER_NAME, GROUP_PREFIX


@attrs.frozen(kw_only=True)
class ColleagueSearch:
    """The search for one account. People are compared by their accounts, because Dovecot may know them by aliases."""

    run: BulkRun
    survey: DovecotSurvey
    account: AccountRow
    to_dovecot: bool
    backend: str
    """The proxies' name for the new server."""

    async def list_staying(self) -> dict[AccountId, str]:
        """Return the addresses of the colleagues who are still on the old server. Raises `PathUnreadable`."""
        colleagues = {row.id: row for row in (*await self._list_readers(), *await self._list_owners())}
        colleagues.pop(self.account.id, None)
        return {id: row.address for id, row in colleagues.items() if await self._is_on_old_server(row)}

    async def _list_readers(self) -> list[AccountRow]:
        """Return the accounts that can read a mailbox of this one: themselves, by a group, or as anyone."""
        grants = self.run.storage.store.grants
        shares = [share for listed in (await grants.list_shares(self.account.id)).values() for share in listed]
        names = {one.principal.identifier for one in shares if _can_read(one.grant.rights) and not one.grant.negative}
        if ANYONE in names:
            names |= {
                one.identifier for one in (await grants.read_directory(self.account.id)).principals if one.account
            }
        for domain in {name.rpartition("@")[2] for name in names if name.startswith(GROUP_PREFIX)}:
            names |= {
                member for group, members in await grants.list_groups(domain) if group in names for member in members
            }
        readers = []
        for row in await self._read_accounts({name for name in names if name != ANYONE and name[0] != GROUP_PREFIX}):
            shared = await grants.list_shared_mailboxes(row.id, counted=False) if row.state.rules.signs_in else ()
            if any(mailbox.owner == self.account.id and _can_read(mailbox.rights) for mailbox in shared):
                readers.append(row)
        return readers

    async def _list_owners(self) -> list[AccountRow]:
        """Return the accounts with a mailbox that this one can read. Only Dovecot knows those without a copy."""
        if not self.account.state.rules.signs_in:
            return []
        shared = await self.run.storage.store.grants.list_shared_mailboxes(self.account.id, counted=False)
        names = {mailbox.owner_address for mailbox in shared if _can_read(mailbox.rights)}
        if not self.to_dovecot:
            domain = self.account.address.rpartition("@")[2]
            listed = await self.run.threads.run(self.survey.list_sharing_users)
            names |= {name if "@" in name else f"{name}@{domain}" for name in listed}
        return await self._read_accounts({name for name in names if not name.startswith(DOMAIN_OWNER_NAME)})

    async def _read_accounts(self, addresses: set[str]) -> list[AccountRow]:
        rows = []
        for address in sorted(addresses):
            with suppress(NoSuchAccount, AddressInherited):
                rows.append(await self.run.storage.store.accounts.read_account(address))
        return rows

    async def _is_on_old_server(self, row: AccountRow) -> bool:
        if self.backend and row.backend == self.backend:
            return False
        # An account that was created in sora has not moved either.
        is_on_dovecot = row.moved_at is None and (
            find_move_record(await self.run.storage.store.import_progress.read_heads(row.id)) is not None
            or await self.run.threads.run(self.survey.dovecot.ask_user_name, row.address) is not None
        )
        return is_on_dovecot != self.to_dovecot


def _can_read(rights: Rights) -> bool:
    return parse_rights("r") <= rights
