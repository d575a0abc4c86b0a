"""The accounts, quotas and ways to sign in of a database that is one of several cells.

A cell's store is made of these classes, so every way to create an address reserves it in the directory first, and every
change of an account's names, and everything that withdraws access to it, is reported afterwards.
"""

import math
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from datetime import datetime
from ipaddress import IPv4Network, IPv6Network
from itertools import batched
from typing import Final

from sora.aio import returns_deferred
from sora.core.addressing.address import find_released_address
from sora.core.errors import AccountExists, Impossible, SoraError, Temporary
from sora.core.ids import AccountId, PermanentId
from sora.core.mailbox.quota import QuotaLimits, QuotaUsage
from sora.storage.interfaces.accounts import AccountChangeScope, AccountStatus, LoginAccount
from sora.storage.interfaces.authors import CredentialAuthor
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.single_sign_on import ProviderLink
from sora.storage.postgres.accounts.administration import PostgresAccounts
from sora.storage.postgres.accounts.administrators import PostgresAdministrators
from sora.storage.postgres.accounts.credentials import PostgresCredentials
from sora.storage.postgres.accounts.quota import PostgresQuotas
from sora.storage.postgres.accounts.second_factors import PostgresSecondFactors
from sora.storage.postgres.accounts.single_sign_on import PostgresSingleSignOn
from sora.storage.postgres.audit_trail import PostgresAuditTrail
from sora.storage.postgres.cells.cell_lookup import CellLookup
from sora.storage.postgres.cells.own_cell import PAGE_SIZE, CellMembership, OwnCell
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.moves.deletion_notes import note_deletion
from sora.storage.postgres.moves.leftovers import discard_left_copy
from sora.storage.postgres.sql_store import StoragePolicy

_ADDRESSES_OF: Final = "SELECT address FROM addresses WHERE account_id = %(account)s"
_COUNT_WITH_OTHER_CELLS: Final = """
SELECT count_domains(%(older)s);
WITH counted AS (
    UPDATE domain_quotas SET storage = storage + storage_elsewhere, messages = messages + messages_elsewhere
     WHERE counted_at = now() RETURNING 1
)
SELECT count(*) FROM counted
"""

_LINKED_ACCOUNTS: Final = """
SELECT DISTINCT account_id FROM provider_links JOIN addresses USING (account_id)
 WHERE is_primary AND coalesce(account_id = %(account)s::bigint, true) AND coalesce(issuer = %(issuer)s::text, true)
   AND coalesce(split_part(address, '@', 2) = %(domain)s::text, true)
"""


async def _report_access(database: DatabaseClient, cell: CellMembership, *accounts: int) -> None:
    """Tell the directory what opens some accounts now. If that fails, the regular comparison does it."""

    async def report() -> None:
        for batch in batched(accounts, PAGE_SIZE):
            if served := await OwnCell(database).read_served_accounts(batch):
                await cell.router.directory.record_accounts(cell.name, served)

    with suppress(Temporary):
        await cell.router.ask(report)


class CellAccounts(PostgresAccounts):
    """The accounts of one cell."""

    def __init__(
        self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail, cell: CellMembership
    ) -> None:
        super().__init__(database, policy, trail)
        self._cell = cell.name
        self._directory = cell.router.directory
        self._router = cell.router
        self._membership = cell
        self._own_cell = OwnCell(database)
        self.lookup = CellLookup(self.lookup, cell, self._own_cell)

    @returns_deferred
    async def link_provider(self, login: LoginAccount, link: ProviderLink, issued_before: float = math.inf) -> bool:
        is_linked_elsewhere = self._membership.is_linked_elsewhere
        if is_linked_elsewhere is not None and await is_linked_elsewhere(login, link, issued_before):
            return False
        return await super().link_provider(login, link, issued_before)

    async def _assign[T](self, addresses: Collection[str], assign: Callable[[], Awaitable[T]]) -> T:
        """Reserve addresses, and run the change that gives them to an account."""
        await self._directory.reserve_addresses(self._cell, addresses)
        try:
            result = await assign()
        except SoraError as error:
            # After a temporary error the change may have been committed.
            if not error.temporary:
                await self._report(addresses)
            raise
        await self._report(addresses)
        return result

    async def _report(self, addresses: Collection[str]) -> None:
        """Tell the directory who has some addresses now. If that fails, the regular comparison does it."""

        async def report() -> None:
            if accounts := await self._own_cell.find_accounts(addresses):
                await self._directory.record_accounts(self._cell, accounts)
            if absent := await self._own_cell.list_absent(addresses):
                await self._directory.release_addresses(self._cell, absent)

        with suppress(Temporary):
            await self._router.ask(report)

    async def _has_lost(self, account: PermanentId | None) -> bool:
        """Return whether the directory has last seen an account in this cell."""
        found = {} if account is None else await self._directory.locate_accounts([account])
        return any(location.cell == self._cell for location in found.values())

    async def _check_placement(self, address: str, permanent_id: PermanentId | None) -> None:
        """Raise `Impossible` if a new account would spread its domain without the operator's decision."""
        placement = await self._directory.find_placement(address.rpartition("@")[2])
        is_foreign = placement is not None and self._cell not in (placement.home, *placement.cells)
        if placement is not None and is_foreign and not await self._has_lost(permanent_id):
            raise Impossible(
                f"new accounts of {placement.domain} belong in the cell {placement.home}, not {self._cell}"
            )

    async def _check_aliases(self, aliases: Collection[str]) -> None:
        """Raise `Impossible` for an alias in a domain that only its own cell can give addresses."""
        for domain, alias in {alias.rpartition("@")[2]: alias for alias in aliases}.items():
            placement = await self._directory.find_placement(domain)
            is_closed = placement is not None and (placement.has_other_names or not placement.is_served)
            if placement is not None and is_closed and self._cell not in (placement.home, *placement.cells):
                raise Impossible(
                    f"{alias} cannot be an alias here: its domain is in another cell, "
                    "and is not served or has alias domains"
                )

    async def _check_not_moved_away(self, address: str, permanent_id: PermanentId) -> None:
        """Raise `AccountExists` if the cell has the left rows of an account that nobody has deleted since."""
        if not await self._own_cell.has_left_rows(permanent_id):
            return
        location = (await self._directory.locate_accounts([permanent_id])).get(permanent_id)
        if location is None or not location.is_deleted:
            advice = "restore it in the cell that has or last had it; if it is lost, run `sora-admin cells sync` first"
            raise AccountExists(f"{address} has moved away from the cell {self._cell}: {advice}")

    async def run_change[T](self, scope: AccountChangeScope, commit: Callable[[], Awaitable[T]]) -> T:
        new = scope.new_addresses
        if scope.account is None and new:
            await self._check_placement(new[0], None)
        await self._check_aliases(new)
        # A deleted account that gives up one of the addresses gets a new name, which needs a route.
        holders = await self._own_cell.find_accounts(new) if new else []
        result = await (self._assign(new, commit) if new else commit())
        with suppress(Temporary):
            renamed = [await self.find_account(holder.permanent_id) for holder in holders]
            if scope.account is not None:
                await _report_access(self._database, self._membership, scope.account)
            await self._report([*scope.addresses, *(row.address for row in renamed if row is not None)])
        return result

    @returns_deferred
    async def create(
        self,
        address: str,
        password_hash: str | None,
        mailboxes: Sequence[NewMailbox],
        *,
        aliases: Sequence[str] = (),
        scram: str | None = None,
        networks: Sequence[IPv4Network | IPv6Network] = (),
        created_at: datetime | None = None,
        permanent_id: PermanentId | None = None,
        is_counted: bool = True,
    ) -> AccountId:
        """Do as the base class. Raises `Impossible` if that would spread a domain without the operator's decision."""
        if permanent_id is not None:
            await self._check_not_moved_away(address, permanent_id)
        await self._check_placement(address, permanent_id)
        await self._check_aliases(aliases)
        if permanent_id is not None:
            await self._directory.claim_account(self._cell, permanent_id, address)
            await discard_left_copy(self._database, permanent_id)
        create = super().create
        return await self._assign(
            (address, *aliases),
            lambda: create(
                address,
                password_hash,
                mailboxes,
                aliases=aliases,
                scram=scram,
                networks=networks,
                created_at=created_at,
                permanent_id=permanent_id,
                is_counted=is_counted,
            ),
        )

    @returns_deferred
    async def set_password(
        self,
        account: AccountId,
        password_hash: str | None,
        *,
        scram: str | None = None,
        networks: Sequence[IPv4Network | IPv6Network] = (),
    ) -> None:
        await super().set_password(account, password_hash, scram=scram, networks=networks)
        await _report_access(self._database, self._membership, account)

    @returns_deferred
    async def add_alias(self, account: AccountId, address: str) -> None:
        await self._check_aliases((address,))
        add_alias = super().add_alias
        await self._assign((address,), lambda: add_alias(account, address))

    @returns_deferred
    async def remove_alias(self, account: AccountId, address: str) -> None:
        await super().remove_alias(account, address)
        await _report_access(self._database, self._membership, account)
        await self._report((address,))

    @returns_deferred
    async def make_primary(self, account: AccountId, address: str) -> None:
        await super().make_primary(account, address)
        await self._report((address,))

    @returns_deferred
    async def release_addresses(self, addresses: Sequence[str]) -> list[str]:
        new_names = await super().release_addresses(addresses)
        if new_names:
            # The deleted account is restored under its new name, which needs a route.
            await self._report([*new_names, *addresses])
        return new_names

    @returns_deferred
    async def set_status(self, account: AccountId, status: AccountStatus) -> None:
        """Do as the base class. Raises `AccountExists` if another cell has taken an address of a restored account."""
        names = [row[0] for row in await self._database.fetch(_ADDRESSES_OF, {"account": account})]
        former = [address for address in map(find_released_address, names) if address is not None]
        set_status = super().set_status
        if status is AccountStatus.DELETED:
            await note_deletion(self._database, account)
        if status is AccountStatus.DELETED or not former:
            await set_status(account, status)
        else:
            await self._assign(former, lambda: set_status(account, status))
        await self._report(names)


class CellCredentials(PostgresCredentials):
    """The passwords of one cell."""

    def __init__(
        self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail, cell: CellMembership
    ) -> None:
        super().__init__(database, policy, trail)
        self._membership = cell

    @returns_deferred
    async def revoke(self, account: AccountId, credential: int) -> None:
        await super().revoke(account, credential)
        await _report_access(self._database, self._membership, account)


class CellAdministrators(PostgresAdministrators):
    """The administrators of one cell."""

    def __init__(
        self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail, cell: CellMembership
    ) -> None:
        super().__init__(database, policy, trail)
        self._membership = cell

    @returns_deferred
    async def set_rights(
        self, account: AccountId, domains: Collection[str] | None, by: CredentialAuthor | None = None
    ) -> None:
        await super().set_rights(account, domains, by)
        await _report_access(self._database, self._membership, account)

    @returns_deferred
    async def remove(self, account: AccountId) -> bool:
        is_removed = await super().remove(account)
        await _report_access(self._database, self._membership, account)
        return is_removed


class CellQuotas(PostgresQuotas):
    """The quotas of one cell. The limits of a domain are in the directory, and its usage is summed over its cells."""

    def __init__(
        self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail, cell: CellMembership
    ) -> None:
        super().__init__(database, policy, trail)
        self._cell = cell.name
        self._directory = cell.router.directory
        self._own_cell = OwnCell(database)

    @returns_deferred
    async def set_domain_limits(self, domain: str, limits: QuotaLimits | None) -> QuotaUsage:
        if limits is not None and await self._directory.find_placement(domain) is None:
            await self._directory.place(self._cell, domains=(domain,))
        await self._directory.set_domain_limits(domain, limits)
        return await super().set_domain_limits(domain, limits)

    @returns_deferred
    async def count_domains(self, *, older: float) -> int:
        [(count,)] = await self._database.change(_COUNT_WITH_OTHER_CELLS, {"older": older}, mailboxes=())
        # While the directory is away, the last sums of the other cells stay in force.
        with suppress(Temporary):
            own_shares = await self._own_cell.read_shares()
            shares = await self._directory.exchange_shares(self._cell, own_shares)
            await self._own_cell.apply_shares(shares)
            # A domain whose quota is new to this cell would look empty until the next count.
            if {share.domain for share in shares if share.limits is not None} - {share.domain for share in own_shares}:
                count += await self.count_domains(older=older)
        return int(count)


class CellSecondFactors(PostgresSecondFactors):
    """The second factors of one cell."""

    def __init__(
        self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail, cell: CellMembership
    ) -> None:
        super().__init__(database, policy, trail)
        self._cell = cell.name
        self._directory = cell.router.directory
        self._membership = cell

    async def _change(self, account: AccountId, *statements: str, **values: object) -> bool:
        has_rows = await super()._change(account, *statements, **values)
        await _report_access(self._database, self._membership, account)
        return has_rows

    @returns_deferred
    async def set_required(self, domain: str, *, is_required: bool) -> None:
        """Do as the base class. A new domain is placed here, so that its first account meets the requirement."""
        if is_required and await self._directory.find_placement(domain) is None:
            await self._directory.place(self._cell, domains=(domain,))
        await super().set_required(domain, is_required=is_required)


class CellSingleSignOn(PostgresSingleSignOn):
    """The links with providers and the domains without main passwords of one cell."""

    def __init__(
        self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail, cell: CellMembership
    ) -> None:
        super().__init__(database, policy, trail)
        self._cell = cell.name
        self._directory = cell.router.directory
        self._membership = cell

    @returns_deferred
    async def release_links(
        self, *, account: AccountId | None = None, domain: str | None = None, issuer: str | None = None
    ) -> int:
        linked = await self._database.fetch(_LINKED_ACCOUNTS, {"account": account, "domain": domain, "issuer": issuer})
        count = await super().release_links(account=account, domain=domain, issuer=issuer)
        await _report_access(self._database, self._membership, *(row[0] for row in linked))
        return count

    @returns_deferred
    async def set_passwordless(self, domain: str, *, is_passwordless: bool) -> None:
        """Do as the base class. A new domain is placed here, so that the rule holds for its first account."""
        if is_passwordless and await self._directory.find_placement(domain) is None:
            await self._directory.place(self._cell, domains=(domain,))
        await super().set_passwordless(domain, is_passwordless=is_passwordless)
