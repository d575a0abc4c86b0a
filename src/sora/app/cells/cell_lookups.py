"""Answers lookups and sign-ins for the accounts of all cells: for Postfix, and for proxies that verify passwords."""

import math
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol

import attrs
from twisted.internet.defer import Deferred

from sora import aio
from sora.aio import Reactor, returns_deferred
from sora.core.errors import AccountMoved, DatabaseUnavailable, SoraError, Temporary
from sora.core.ids import AccountId
from sora.core.mailbox.quota import QuotaRoom
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.observe import metrics
from sora.storage.interfaces.accounts import LoginAccount, RecipientRow, SignInStore
from sora.storage.interfaces.api_keys import ApiKey
from sora.storage.interfaces.audit_trail import AuditEvent
from sora.storage.interfaces.deliveries import Delivery
from sora.storage.interfaces.single_sign_on import ProviderLink
from sora.storage.lookup_wrapper import LookupWrapper
from sora.storage.postgres.cells.cell_lookup import find_catch_all
from sora.storage.postgres.cells.router import CellRouter
from sora.storage.postgres.store import PostgresStore

if TYPE_CHECKING:
    from sora.directory.user_directory import UserDirectory

_RECENT_MAX: Final = 20_000
"""Accounts and passwords whose cell is remembered, from their lookup until the last step of the request."""


class ReachableCells(Protocol):
    """The routes to the cells, and their stores."""

    router: CellRouter

    async def reach_store(self, name: str) -> PostgresStore:
        """Return the store of a cell."""


class CellQueries:
    """Runs queries in any cell. They raise a temporary error if that cell does not answer."""

    def __init__(self, cells: ReachableCells, own: str, store: PostgresStore, reactor: Reactor) -> None:
        """`store` is the open store of the cell `own`."""
        self.router = cells.router
        self.own = own
        self.store = store
        self._cells = cells
        self._reactor = reactor

    async def query_cell[T](self, cell: str | None, query: Callable[[PostgresStore], Awaitable[T]]) -> T:
        """Return the answer of a cell."""
        if cell is None:
            raise AccountMoved("the account's server is not known any more, try again")
        if cell == self.own:
            return await query(self.store)

        async def query_other_cell() -> T:
            return await query(await self._cells.reach_store(cell))

        return await aio.timeout(
            aio.start(query_other_cell()),
            self.router.settings.timeout,
            self._reactor,
            lambda: DatabaseUnavailable("the account's database does not answer, try again later"),
        )

    async def find_api_key(self, hash: bytes) -> ApiKey | None:
        """Return a key of another cell. A cell that is away matters only if no other one has the key."""

        async def find_key(store: PostgresStore) -> ApiKey | None:
            if (key := await store.api_keys.find(hash)) is not None:
                # A restored database may have keys that were revoked.
                await store.accounts.check_addresses()
            return key

        failure: Temporary | None = None
        for cell in await self.router.ask(self.router.directory.list_cells):
            try:
                if cell.name != self.own and (key := await self.query_cell(cell.name, find_key)) is not None:
                    return key
            except Temporary as error:
                failure = error
        if failure is not None:
            raise failure
        return None

    async def find_store(self, address: str) -> PostgresStore:
        """Return the store of an address's cell; the own one if the directory does not tell."""
        cell = None
        with suppress(DatabaseUnavailable):
            await self.router.refresh()
            cell = await self.router.find_cell(address)
        return self.store if cell is None or cell == self.own else await self._cells.reach_store(cell)

    async def follow_move[T](
        self, name: str, cell: str, query: Callable[[PostgresStore], Awaitable[T]]
    ) -> tuple[str, T]:
        """Return the cell that answers for a name, with its answer. If `cell` no longer has it, ask the new one."""
        try:
            return cell, await self.query_cell(cell, query)
        except AccountMoved:
            await self.router.refresh()
            new_cell = await self.router.find_cell(name)
            if new_cell is None or new_cell == cell:
                raise
            return new_cell, await self.query_cell(new_cell, query)


class AllCellsLookup(LookupWrapper):
    """The `AddressLookup` for mail servers. Recipients, rooms and domains come from the cell that the routes name."""

    def __init__(self, cells: CellQueries, users: UserDirectory | None = None) -> None:
        super().__init__(cells.store.accounts)
        self._directory_domains = () if users is None else users.section.domains
        self._cells = cells
        self._account_cells = BoundedCache[int, str](_RECENT_MAX)

    async def _find_cell(self, name: str) -> str | None:
        """Return the cell of an address or a domain; None if the domain is not ours."""
        router = self._cells.router
        cell = await router.find_cell(name)
        if cell is None and await router.refresh():
            cell = await router.find_cell(name)
        # A domain of the user directory has no route before its first account.
        if cell is None and name.rpartition("@")[2] in self._directory_domains:
            return self._cells.own
        return cell

    async def _query_placed[T](self, name: str, query: Callable[[PostgresStore], Awaitable[T]]) -> tuple[str, T] | None:
        cell = await self._find_cell(name)
        return None if cell is None else await self._cells.follow_move(name, cell, query)

    def read_salt_key(self) -> Deferred[bytes]:
        """Return the key, which all cells share."""
        return self._cells.store.accounts.read_salt_key()

    def find_cached_recipient(self, address: str) -> None:
        """Return nothing: changes in other cells are not announced here."""

    @returns_deferred
    async def find_recipients(self, addresses: Sequence[str]) -> dict[str, RecipientRow]:
        """Return the recipients by address."""
        covered = {find_catch_all(address) for address in addresses if address != find_catch_all(address)}
        found: dict[str, RecipientRow] = {}
        for address in addresses:
            if address not in covered:
                found |= await self._find_candidates([address, *({find_catch_all(address)} & covered & {*addresses})])
        return found

    async def _find_candidates(self, candidates: Sequence[str]) -> dict[str, RecipientRow]:
        """Look up an address and its catch-all. The route of an address without an account leads to the catch-all."""

        async def find(store: PostgresStore) -> dict[str, RecipientRow]:
            rows = await store.accounts.find_recipients(candidates)
            if next((rows[name].is_elsewhere for name in candidates if name in rows), False):
                raise AccountMoved("the recipient cannot be looked up now, try again later")
            return {name: row for name, row in rows.items() if not row.is_elsewhere}

        cell, rows = await self._query_placed(candidates[0], find) or ("", {})
        for row in rows.values():
            self._account_cells.put(row.account, cell)
        return rows

    @returns_deferred
    async def has_domain(self, domain: str) -> bool:
        """Return whether any cell has an account with an address in a domain."""
        first = await self._find_cell(domain)
        if first is None:
            return False
        failure: Temporary | None = None
        cells = [first]
        for cell in cells:
            try:
                if await self._cells.query_cell(cell, lambda store: store.accounts.has_domain(domain)):
                    return True
            except Temporary as error:
                failure = error
            if cell == first and (placement := await self._cells.router.find_placement(domain)) is not None:
                cells += sorted({placement.home, *placement.cells} - {first})
        if failure is not None:
            raise failure
        return False

    @returns_deferred
    async def read_rooms(self, addresses: Sequence[str]) -> dict[str, QuotaRoom | None]:
        """Return the room of an address and its catch-all."""
        await self._find_candidates(addresses)
        answer = await self._query_placed(addresses[0], lambda store: store.accounts.read_rooms(addresses))
        return {} if answer is None else answer[1]

    @returns_deferred
    async def list_senders(self, owner: AccountId, only: AccountId | None = None) -> list[str]:
        """Return those who may send as an account that was just looked up."""
        return await self._cells.query_cell(
            self._account_cells.get(owner), lambda store: store.accounts.list_senders(owner, only)
        )

    @returns_deferred
    async def write_events(self, events: Sequence[AuditEvent]) -> None:
        """Write events of accounts that were just looked up, each into the audit trail of its cell."""

        def write_event(event: AuditEvent) -> Awaitable[None]:
            cell = self._account_cells.get(event.account or 0)
            return self._cells.query_cell(cell, lambda store: store.audit_trail.write_events([event]))

        for event in events:
            await write_event(event)

    async def add_deliveries(self, deliveries: Sequence[Delivery]) -> None:
        """Write records of the trace, each into the cell of its address. Only a cell that is away loses its records."""
        by_cell: dict[str, list[Delivery]] = {}
        for delivery in deliveries:
            cell = await self._cells.router.find_cell(delivery.address)
            by_cell.setdefault(cell or self._cells.own, []).append(delivery)

        async def write_records(cell: str) -> None:
            try:
                await self._cells.query_cell(cell, lambda store: store.deliveries.add(by_cell[cell]))
            except SoraError:
                metrics.UNRECORDED.labels("deliveries").inc(len(by_cell[cell]))

        await aio.gather([aio.start(write_records(cell)) for cell in by_cell])

    @returns_deferred
    async def count_recipients(
        self, account: AccountId, messages: Sequence[int | None], *, hourly_max: int, is_absence_reply: bool = False
    ) -> None:
        """Count recipients towards the sending limit of an account that was just looked up."""
        await self._cells.query_cell(
            self._account_cells.get(account),
            lambda store: store.submissions.count_recipients(
                account, messages, hourly_max=hourly_max, is_absence_reply=is_absence_reply
            ),
        )


class AllCellsSignIns:
    """The `SignInStore` of a node that verifies passwords for others. Accounts of other cells have `is_elsewhere`."""

    def __init__(self, cells: CellQueries, own_accounts: SignInStore) -> None:
        """`own_accounts` is the cache of the node's own cell."""
        self._cells = cells
        self._own_accounts = own_accounts
        self._credential_cells = BoundedCache[int, str](_RECENT_MAX)

    def _choose_accounts(self, store: PostgresStore) -> SignInStore:
        return self._own_accounts if store is self._cells.store else store.accounts

    async def _query_cell[T](self, cell: str | None, query: Callable[[SignInStore], Awaitable[T]]) -> T:
        return await self._cells.query_cell(cell or self._cells.own, lambda store: query(self._choose_accounts(store)))

    def read_salt_key(self) -> Deferred[bytes]:
        """Return the key, which all cells share."""
        return self._own_accounts.read_salt_key()

    @returns_deferred
    async def find_login_account(self, address: str) -> LoginAccount | None:
        """Return the account with an address, and its credentials."""
        routed = None
        # The node's own accounts sign in without the directory.
        with suppress(DatabaseUnavailable):
            routed = await self._cells.router.find_cell(address)
        cell, login = await self._cells.follow_move(
            address, routed or self._cells.own, lambda store: self._choose_accounts(store).find_login_account(address)
        )
        if login is None:
            return None
        for credential in login.credentials:
            self._credential_cells.put(credential.id, cell)
        return login if cell == self._cells.own else attrs.evolve(login, is_elsewhere=True)

    @returns_deferred
    async def record_credential_uses(self, credentials: Collection[int]) -> None:
        """Record the use of passwords, each in its cell."""
        by_cell: dict[str | None, list[int]] = {}
        for credential in credentials:
            by_cell.setdefault(self._credential_cells.get(credential), []).append(credential)

        def record(cell: str | None) -> Awaitable[None]:
            return self._query_cell(cell, lambda accounts: accounts.record_credential_uses(by_cell[cell]))

        await aio.gather([aio.start(record(cell)) for cell in by_cell])

    @returns_deferred
    async def record_sign_ins(self, addresses: Collection[str]) -> None:
        """Record sign-ins, each in the cell of its account."""
        by_cell: dict[str | None, list[str]] = {}
        for address in addresses:
            by_cell.setdefault(await self._cells.router.find_cell(address), []).append(address)

        def record(cell: str | None) -> Awaitable[None]:
            return self._query_cell(cell, lambda accounts: accounts.record_sign_ins(by_cell[cell]))

        await aio.gather([aio.start(record(cell)) for cell in by_cell])

    @returns_deferred
    async def link_provider(self, login: LoginAccount, link: ProviderLink, issued_before: float = math.inf) -> bool:
        """Link an account with a user of a provider, in the account's cell."""
        cell = await self._cells.router.find_cell(login.address) if login.is_elsewhere else None
        return await self._query_cell(cell, lambda accounts: accounts.link_provider(login, link, issued_before))

    @returns_deferred
    async def read_former_scrams(self, credential: int) -> list[str]:
        """Return the SCRAM data of the passwords that a credential replaced."""
        cell = self._credential_cells.get(credential)
        return await self._query_cell(cell, lambda accounts: accounts.read_former_scrams(credential))

    @returns_deferred
    async def replace_hash(self, credential: int, old_hash: str, new_hash: str, *, scram: str | None = None) -> None:
        """Replace the hash of an unchanged password."""
        cell = self._credential_cells.get(credential)
        await self._query_cell(
            cell, lambda accounts: accounts.replace_hash(credential, old_hash, new_hash, scram=scram)
        )
