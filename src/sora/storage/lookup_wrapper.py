"""The base of the layers that are stacked on a database's `AddressLookup`."""

from collections.abc import Collection, Sequence

from twisted.internet.defer import Deferred

from sora.core.ids import AccountId, PermanentId
from sora.core.mailbox.quota import QuotaRoom
from sora.storage.interfaces.accounts import AccountLocation, AccountRow, AddressLookup, LoginAccount, RecipientRow


class LookupWrapper:
    """An `AddressLookup` that passes each question on. A subclass overrides those that concern it."""

    def __init__(self, lookup: AddressLookup) -> None:
        self.lookup = lookup

    def find_login_account(self, address: str) -> Deferred[LoginAccount | None]:
        """Pass the question on."""
        return self.lookup.find_login_account(address)

    def find_recipients(self, addresses: Sequence[str]) -> Deferred[dict[str, RecipientRow]]:
        """Pass the question on."""
        return self.lookup.find_recipients(addresses)

    def find_cached_recipient(self, address: str) -> RecipientRow | None:
        """Pass the question on."""
        return self.lookup.find_cached_recipient(address)

    def read_rooms(self, addresses: Sequence[str]) -> Deferred[dict[str, QuotaRoom | None]]:
        """Pass the question on."""
        return self.lookup.read_rooms(addresses)

    def read_account(self, address: str) -> Deferred[AccountRow]:
        """Pass the question on."""
        return self.lookup.read_account(address)

    def has_domain(self, domain: str) -> Deferred[bool]:
        """Pass the question on."""
        return self.lookup.has_domain(domain)

    def locate_address(self, address: str) -> Deferred[AccountLocation | None]:
        """Pass the question on."""
        return self.lookup.locate_address(address)

    def locate_accounts(self, ids: Collection[PermanentId]) -> Deferred[dict[PermanentId, AccountLocation]]:
        """Pass the question on."""
        return self.lookup.locate_accounts(ids)

    def list_senders(self, owner: AccountId, only: AccountId | None = None) -> Deferred[list[str]]:
        """Pass the question on."""
        return self.lookup.list_senders(owner, only)

    def require_accounts(self) -> Deferred[None]:
        """Pass the question on."""
        return self.lookup.require_accounts()

    def check_addresses(self) -> Deferred[None]:
        """Pass the question on."""
        return self.lookup.check_addresses()

    def find_departed(self, ids: Collection[PermanentId]) -> Deferred[set[PermanentId]]:
        """Pass the question on."""
        return self.lookup.find_departed(ids)
