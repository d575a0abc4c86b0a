"""The layer of the address lookup that makes the missing accounts of the user directory's people appear."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

from twisted.internet.defer import Deferred, succeed
from twisted.logger import Logger

from sora import aio
from sora.aio import returns_deferred
from sora.core.accounts.account_states import AccountKind
from sora.core.addressing.address import CATCH_ALL
from sora.core.errors import (
    AccountExists,
    AccountMoved,
    AddressPassesOn,
    DatabaseEmpty,
    DirectoryUnavailable,
    SoraError,
)
from sora.core.mailbox.quota import QuotaRoom
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.directory.people import DirectoryPerson, select_addresses
from sora.directory.sync_plan import describe_contest, drop_contested
from sora.directory.user_directory import AWAY_TEXT, UserDirectory
from sora.storage.interfaces.accounts import AccountLocation, AccountStatus, AddressLookup, LoginAccount, RecipientRow
from sora.storage.lookup_wrapper import LookupWrapper

_UNKNOWN_ADDRESSES_MAX: Final = 10_000
"""Addresses of which each process remembers that the directory lacks them."""


class UserDirectoryLookup(LookupWrapper):
    """An `AddressLookup` that calls no person of the directory unknown. Known addresses do not need the directory."""

    log = Logger()

    def __init__(
        self, stored: AddressLookup, users: UserDirectory, has_foreign_backups: Callable[[], Awaitable[bool]]
    ) -> None:
        super().__init__(stored)
        self._has_foreign_backups = has_foreign_backups
        self._users = users
        self._section = users.section
        self._unknown_until = BoundedCache[str, float](_UNKNOWN_ADDRESSES_MAX)

    @returns_deferred
    async def find_login_account(self, address: str) -> LoginAccount | None:
        login = await self.lookup.find_login_account(address)
        if (login is None or login.status is AccountStatus.DELETED) and await self._provide_accounts([address]):
            return await self.lookup.find_login_account(address)
        return login

    @returns_deferred
    async def find_recipients(self, addresses: Sequence[str]) -> dict[str, RecipientRow]:
        rows = await self.lookup.find_recipients(addresses)
        suspended = [address for address, row in rows.items() if row.status is AccountStatus.SUSPENDED]
        for address, main_address in (await self._select_addresses(suspended)).items():
            if await self._users.has_passed_on(main_address, rows[address].account):
                raise AddressPassesOn(f"{address} passes to another person at the next sync of the user directory")
        if await self._provide_accounts(address for address in addresses if address not in rows):
            return await self.lookup.find_recipients(addresses)
        return rows

    def find_cached_recipient(self, address: str) -> RecipientRow | None:
        row = self.lookup.find_cached_recipient(address)
        return None if row is None or row.status is AccountStatus.SUSPENDED else row

    def has_domain(self, domain: str) -> Deferred[bool]:
        return succeed(True) if domain in self._section.domains else self.lookup.has_domain(domain)

    @returns_deferred
    async def read_rooms(self, addresses: Sequence[str]) -> dict[str, QuotaRoom | None]:
        rooms = await self.lookup.read_rooms(addresses)
        missing = [address for address in addresses if rooms.get(address) is None]
        if await self._select_addresses(missing) and await self.find_recipients(missing):
            rooms = await self.lookup.read_rooms(addresses)
        return dict.fromkeys(name for name in addresses if name.rpartition("@")[2] in self._section.domains) | rooms

    @returns_deferred
    async def locate_address(self, address: str) -> AccountLocation | None:
        found = await self.lookup.locate_address(address)
        if (found is not None and not found.is_deleted) or not await self._select_addresses([address]):
            return found
        if not await self._users.cells.belongs_here(address):
            return await self._users.cells.locate_in_other_cell(address)
        return await self.lookup.locate_address(address) if await self._provide_accounts([address]) else found

    @returns_deferred
    async def require_accounts(self) -> None:
        """Allow an empty database, because the directory fills it, unless it may stand in for a lost one."""
        try:
            await self.lookup.require_accounts()
        except DatabaseEmpty:
            if await self._has_foreign_backups():
                raise DatabaseEmpty(
                    "the database has no account, and the backups are those of another database, "
                    "so all mail is deferred"
                ) from None

    async def _select_addresses(self, addresses: Iterable[str]) -> dict[str, str]:
        """Return those addresses that a person of the directory could have, each with its form in the main domain."""
        resolved = {
            address: await self._users.client.resolve_address(address)
            for address in addresses
            if not address.startswith(f"{CATCH_ALL}@")
        }
        return {address: main for address, main in resolved.items() if select_addresses([main], self._section.domains)}

    async def _provide_accounts(self, addresses: Iterable[str]) -> bool:
        """Give unknown addresses to the accounts of their people; return whether the directory has any of them."""
        now = self._users.reactor.seconds()
        wanted = [
            address
            for address in dict.fromkeys((await self._select_addresses(addresses)).values())
            if (self._unknown_until.get(address) or 0.0) <= now
        ]
        if not wanted:
            return False
        try:
            return any(await aio.run_for_each(wanted, self._provide_account, concurrency=min(len(wanted), 2)))
        except DirectoryUnavailable:
            raise DirectoryUnavailable(AWAY_TEXT) from None

    async def _provide_account(self, address: str) -> bool:
        try:
            person = await self._users.find_person(address, or_disabled=True)
            if person is not None and await self._give_address(person, address):
                return True
        except SoraError as error:
            if error.temporary and not isinstance(error, AccountMoved):
                raise
            # Another request may have created the account at the same moment.
            if await self.lookup.find_recipients([address]):
                return True
            self.log.warn(
                "{address} is in the user directory, but gets no account: {reason}",
                event="user-directory-conflict",
                address=address,
                reason=str(error),
            )
            # The person exists, so their mail must wait instead of being refused.
            raise DirectoryUnavailable(str(error)) from None
        self._unknown_until.put(address, self._users.reactor.seconds() + self._section.unknown_ttl)
        return False

    async def _give_address(self, person: DirectoryPerson, address: str) -> bool:
        """Create a person's account, or add an address to it. Returns false if the address gets no mail.

        That is so if an administrator has deleted the account, and for a disabled entry, unless it stands for a team.
        """
        link = await self._users.links.find_link(person.id)
        if link is not None and link.status is AccountStatus.DELETED:
            return False
        if not person.is_enabled and (link is None or link.kind is not AccountKind.TEAM):
            return False
        claims = await self._users.find_rivals(person)
        if await self._users.links.find_link(person.id) != link:
            # The account has changed while the directory was asked.
            return await self._give_address(person, address)
        own = drop_contested(person, link, claims)
        if link is not None:
            # Only a sync takes addresses away, because only a sync can see that too many would go.
            await self._users.editor.update_account(link, own, keeps_addresses=True)
        elif own.addresses[:1] != person.addresses[:1]:
            raise AccountExists(describe_contest(person.addresses[0], claims[person.addresses[0]]))
        elif await self._users.cells.belongs_here(address):
            await self.require_accounts()
            await self._users.editor.create_account(own)
        else:
            await self._users.cells.locate_in_other_cell(address)
        if not await self.lookup.find_recipients([address]):
            raise AccountExists(f"{address} is taken")
        return True
