"""Looks up addresses in an installation whose accounts are spread over several databases, called cells.

A cell's database can be wrong about an account: after a restore, it may still have one that has moved to another cell.
The cell directory, a database that all cells share, has a route for each account, which names its cell. So each lookup
compares what this cell's database says with the route.
"""

import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

import attrs

from sora.aio import returns_deferred
from sora.core.addressing.address import CATCH_ALL
from sora.core.errors import AccountElsewhere, AccountMoved, DatabaseUnavailable, NoSuchAccount, Temporary
from sora.core.ids import AccountId, MailboxId, PermanentId
from sora.core.mailbox.quota import QuotaRoom
from sora.storage.interfaces.accounts import (
    AccountLocation,
    AccountRow,
    AccountStatus,
    AddressLookup,
    LoginAccount,
    RecipientRow,
    make_unknown_address_error,
)
from sora.storage.interfaces.cells import name_account_route
from sora.storage.lookup_wrapper import LookupWrapper
from sora.storage.postgres.cells.own_cell import CellMembership, OwnCell

_CATCH_ALL_PREFIX: Final = f"{CATCH_ALL}@"
_COMPARED_TIME: Final = 1.0
"""Seconds for which lookups of unknown addresses need not ask again whether the database was restored."""
_RESTORED_TEXT: Final = (
    "this cell was restored or has failed over, and needs the cell directory before it serves accounts"
)
_ELSEWHERE_TEXT: Final = "another server may have this account, try again"


def find_catch_all(address: str) -> str:
    """Return the catch-all address of an address's domain."""
    return _CATCH_ALL_PREFIX + address.rpartition("@")[2]


def _make_elsewhere_row(address: str) -> RecipientRow:
    return RecipientRow(AccountId(0), address, AccountStatus.ACTIVE, MailboxId(0), is_elsewhere=True)


class CellLookup(LookupWrapper):
    """An `AddressLookup` that finds only the accounts of its cell, but does not call those of other cells unknown.

    The routes are in memory, so the usual lookup needs no further round trip. An account without a route counts as
    being here, unless the database was restored and has not been compared with the directory since.
    """

    def __init__(self, stored: AddressLookup, membership: CellMembership, own_cell: OwnCell) -> None:
        super().__init__(stored)
        self._cell = membership.name
        self._router = membership.router
        self._own_cell = own_cell
        self._compared_until = 0.0

    # ------------------------------------------------------------ what the directory says

    async def _find_reservation(self, address: str) -> str | None:
        return await self._router.ask(lambda: self._router.directory.find_reservation(address))

    async def _locate_in_directory(self, ids: Collection[PermanentId]) -> dict[PermanentId, AccountLocation]:
        return await self._router.ask(lambda: self._router.directory.locate_accounts(ids))

    async def _is_elsewhere(self, name: str) -> bool:
        return await self._router.find_cell(name) not in (None, self._cell)

    async def _is_routed_away(self, name: str) -> bool:
        """Return whether the route of something that the database has leads to another cell."""
        try:
            if not await self._is_elsewhere(name):
                return False
        except DatabaseUnavailable:
            if not await self._own_cell.is_compared():
                raise DatabaseUnavailable(_RESTORED_TEXT) from None
            return False
        # It may have arrived a moment ago.
        with suppress(DatabaseUnavailable):
            if await self._router.refresh():
                return await self._is_elsewhere(name)
        return True

    async def _check_given_up(self, address: str, account: PermanentId | None) -> None:
        """Raise `AccountMoved` unless an account that has left has given up an address. None: it is still moving."""
        if account is not None and await self._router.refresh():
            with suppress(DatabaseUnavailable):
                if await self._find_reservation(address) in (None, self._cell):
                    found = (await self._locate_in_directory([account])).get(account)
                    if found is not None and found.cell != self._cell and not found.is_lost:
                        return
        raise AccountMoved("the account is moving to another cell, or has moved")

    async def _check_unknown(self, address: str) -> None:
        if not await self._router.refresh() or await self._is_elsewhere(address) or await self._awaits_revival(address):
            raise AccountMoved(_ELSEWHERE_TEXT)

    async def _awaits_revival(self, address: str) -> bool:
        """Return whether a restore has lost the account of an address, which its former cell may bring back."""
        if time.monotonic() < self._compared_until:
            return False
        if await self._own_cell.is_compared():
            self._compared_until = time.monotonic() + _COMPARED_TIME
            return False
        return await self._find_reservation(address) is not None

    # ------------------------------------------------------------ by address

    @returns_deferred
    async def find_login_account(self, address: str) -> LoginAccount | None:
        """Raise `AccountMoved` for an account that another cell has or may have."""
        try:
            login = await self.lookup.find_login_account(address)
        except AccountMoved:
            await self._check_given_up(address, (await self._own_cell.find_held_addresses([address])).get(address))
            login = None
        if login is not None:
            if self._router.is_cached_in(self._cell, address, login.permanent_id):
                return login
            if await self.find_departed([login.permanent_id]):
                await self._check_given_up(address, login.permanent_id)
            elif not await self._is_routed_away(address):
                return login
        await self._check_unknown(address)
        return None

    def find_cached_recipient(self, address: str) -> RecipientRow | None:
        row = self.lookup.find_cached_recipient(address)
        return row if row is not None and self._router.is_cached_in(self._cell, address, row.permanent_id) else None

    async def _read_recipients(self, addresses: Sequence[str]) -> dict[str, RecipientRow]:
        """Return the rows that count. Raises `AccountMoved` for an account that moves or has left with its address."""
        left: dict[str, PermanentId | None] = {}
        try:
            rows = await self.lookup.find_recipients(addresses)
        except AccountMoved:
            left = await self._own_cell.find_held_addresses(addresses)
            rows = await self.lookup.find_recipients([address for address in addresses if address not in left])
        for address, row in list(rows.items()):
            if self._router.is_cached_in(self._cell, address, row.permanent_id):
                continue
            if await self.find_departed([row.permanent_id]):
                left[address] = rows.pop(address).permanent_id
            elif await self._is_routed_away(address):
                rows[address] = _make_elsewhere_row(address)
        for address, account in left.items():
            covered = [other for other in addresses if other != address and find_catch_all(other) == address]
            # A catch-all does not matter to addresses with an account of their own.
            if covered and all(other in rows for other in covered):
                rows[address] = _make_elsewhere_row(address)
                continue
            try:
                await self._check_given_up(address, account)
            except AccountMoved:
                if not covered or account is None:
                    raise
                rows[address] = _make_elsewhere_row(address)
        return rows

    @returns_deferred
    async def find_recipients(self, addresses: Sequence[str]) -> dict[str, RecipientRow]:
        """Give other addresses that another cell has or may have a row with `is_elsewhere`."""
        rows = await self._read_recipients(addresses)
        # The route of an address covers the catch-all account of its domain.
        covered = {find_catch_all(address) for address in addresses if not address.startswith(_CATCH_ALL_PREFIX)}
        missing = [address for address in addresses if address not in rows and address not in covered]
        is_current = not missing or await self._router.refresh()
        for address in missing:
            if (
                not (is_current or find_catch_all(address) in rows)
                or await self._is_elsewhere(address)
                or await self._awaits_revival(address)
            ):
                rows[address] = _make_elsewhere_row(address)
        return rows

    @returns_deferred
    async def read_rooms(self, addresses: Sequence[str]) -> dict[str, QuotaRoom | None]:
        """Raise `AccountMoved` if another cell may have the first of the addresses that anybody has."""
        rows = await self.find_recipients(addresses)
        if next((rows[address].is_elsewhere for address in addresses if address in rows), False):
            raise AccountMoved(_ELSEWHERE_TEXT)
        rooms = await self.lookup.read_rooms(addresses)
        return {name: room if name in rows and not rows[name].is_elsewhere else None for name, room in rooms.items()}

    @returns_deferred
    async def read_account(self, address: str) -> AccountRow:
        """Raise `AccountElsewhere` for an account of another cell. One that is still moving out is returned."""
        with suppress(NoSuchAccount):
            row = await self.lookup.read_account(address)
            if not await self._own_cell.list_absent([address]) and not await self.find_departed([row.permanent_id]):
                return row
        cell = None
        with suppress(Temporary):
            cell = await self._find_reservation(address)
        if cell in (None, self._cell):
            raise make_unknown_address_error()
        raise AccountElsewhere(f"{address} is in the cell {cell}, not in {self._cell}")

    @returns_deferred
    async def locate_address(self, address: str) -> AccountLocation | None:
        found = await self.lookup.locate_address(address)
        if found is not None and not (
            await self.find_departed([found.permanent_id]) or await self._is_routed_away(address)
        ):
            return found
        found = await self._router.ask(lambda: self._router.directory.locate_address(address))
        if found is None or found.cell != self._cell:
            return found
        # The directory has not yet heard that the account is moving out, or has given up the address.
        if await self._own_cell.find_held_addresses([address]):
            raise AccountMoved(_ELSEWHERE_TEXT)
        return None

    # ------------------------------------------------------------ by permanent id

    @returns_deferred
    async def locate_accounts(self, ids: Collection[PermanentId]) -> dict[PermanentId, AccountLocation]:
        found = await self.lookup.locate_accounts(ids)
        for id in await self.find_departed(found):
            del found[id]
        others = [id for id in ids if id not in found]
        for id, location in (await self._locate_in_directory(others) if others else {}).items():
            if location.cell == self._cell:
                location = attrs.evolve(location, cell="", is_lost=not location.is_deleted)
            found[id] = location
        return found

    @returns_deferred
    async def find_departed(self, ids: Collection[PermanentId]) -> set[PermanentId]:
        return {id for id in ids if await self._is_routed_away(name_account_route(id))}
