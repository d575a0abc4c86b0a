"""Answers the questions of mail servers about addresses: whose they are, and who may send from them."""

import contextlib
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

import attrs

from sora.core.addressing import address as addresses
from sora.core.addressing.address import DETAIL_SEPARATOR, find_released_address, parse_recipient
from sora.core.errors import (
    AccountExists,
    AddressInherited,
    AddressInvalid,
    NoSuchAccount,
    SoraError,
)
from sora.core.ids import AccountId, PermanentId

if TYPE_CHECKING:
    from sora.mail.filing_decision import DeliveryTarget
    from sora.storage.interfaces.accounts import AccountRow, AccountStore, AddressLookup, RecipientRow
    from sora.storage.interfaces.forwards import ForwardTarget

SENDERS_OCTETS_MAX: Final = 99_000
"""Octets of the names in one answer. Postfix accepts 100,000 (socketmap_table(5))."""
_SENDERS_AT_ONCE: Final = 100


@attrs.frozen
class DelegatedSender:
    """An account that may send from the address of another one, the owner."""

    owner: AccountId
    address: str
    """The primary address of the sending account."""


async def find_own_addresses(
    accounts: AddressLookup, account: AccountId, texts: Iterable[str], *, with_delegated: bool = True
) -> frozenset[str]:
    """Return those of the given addresses that an account may send from, as `find_sendable_addresses` finds them."""
    return frozenset(await find_sendable_addresses(accounts, account, texts, with_delegated=with_delegated))


async def find_sendable_addresses(
    accounts: AddressLookup,
    account: AccountId,
    texts: Iterable[str],
    *,
    with_delegated: bool = True,
    permanent_id: PermanentId | None = None,
) -> dict[str, DelegatedSender | None]:
    """Return those of the given addresses that an account may send from; its own ones have the value None.

    Its own are its address, its aliases, both with details, and the rest of a domain whose catch-all it is.
    `with_delegated`: also those of the accounts that it has the right to send as, and of forwards whose members may
    send. With the account's `permanent_id`, these forwards may be in other cells. Raises the store's errors.
    """
    takers: dict[str, tuple[str, ...]] = {}
    for text in texts:
        with contextlib.suppress(AddressInvalid):
            takers[text] = parse_recipient(text).account_candidates
    if not takers:
        return {}
    recipients = await accounts.find_recipients(
        list(dict.fromkeys(name for names in takers.values() for name in names))
    )
    delegations: dict[AccountId, DelegatedSender | None] = {}
    sendable: dict[str, DelegatedSender | None] = {}
    for text, names in takers.items():
        holder = next((recipients[name] for name in names if name in recipients), None)
        if holder is None or holder.is_given_up or not holder.is_served:
            continue
        if holder.account == account:
            sendable[text] = None
        elif with_delegated:
            if holder.account not in delegations:
                delegations[holder.account] = await _find_delegation(accounts, holder, account, permanent_id)
            if (delegation := delegations[holder.account]) is not None:
                sendable[text] = delegation
    return sendable


async def _find_delegation(
    accounts: AddressLookup, owner: RecipientRow, account: AccountId, permanent_id: PermanentId | None
) -> DelegatedSender | None:
    """Return an account as a sender for another one, or None if it has no such right."""
    if not _can_have_senders(owner):
        return None
    names = [
        one.address
        for one in _list_sending_members(owner)
        if (one.permanent_id == permanent_id if permanent_id else one.account == account)
    ] or await accounts.list_senders(owner.account, account)
    return DelegatedSender(owner.account, names[0]) if names else None


def _can_have_senders(row: RecipientRow) -> bool:
    return row.state.rules.sends_mail and not row.is_elsewhere and not row.is_given_up


def _list_sending_members(row: RecipientRow) -> Sequence[ForwardTarget]:
    """Return the targets of an account's forward that may send from its addresses."""
    if row.forward is None or not row.forward.members_may_send:
        return ()
    return [
        target for target in row.forward.targets if target.is_account and target.permanent_id and not target.is_deleted
    ]


async def assign_addresses(
    give: Callable[[], Awaitable[object]], release: Callable[[], Awaitable[list[str]]]
) -> list[str]:
    """Run `give`, which assigns addresses. If one is taken, run it again after `release`, and return what that returns.

    `release` takes the addresses from deleted accounts, and returns their new names. Raises `AccountExists`.
    """
    try:
        await give()
    except AccountExists:
        if not (released := await release()):
            raise
        await give()
        return released
    return []


def describe_released_address(name: str) -> str:
    """Return the sentence that an address was taken from a deleted account, which has this `name` in its place."""
    return f"{find_released_address(name)} belonged to a deleted account, which is {name} until it is gone for good"


async def provide_account(lookup: AddressLookup, address: str, *, dry_run: bool = False) -> AccountRow:
    """Do as `read_account` and `check_addresses`, for a change of the account.

    Except in a dry run, first create the missing account of a user directory's person.
    """
    await lookup.check_addresses()
    try:
        return await lookup.read_account(address)
    except NoSuchAccount:
        if dry_run or await lookup.locate_address(address) is None:
            raise
    return await lookup.read_account(address)


async def read_holder(lookup: AddressLookup, address: str) -> AccountRow:
    """Do as `read_account`, for a question about the address itself: it does not matter who had it before."""
    try:
        return await lookup.read_account(address)
    except AddressInherited as error:
        return await lookup.read_account(error.holder)


async def reload_account(accounts: AccountStore, account: AccountRow, others: Sequence[str] = ()) -> AccountRow:
    """Read an account's row again, by the first of its names and `others` that still belongs to it."""
    names = [account.address, *account.aliases]
    before = [name for name in map(find_released_address, names) if name is not None]
    for name in (account.address, *before, *account.aliases, *others):
        with contextlib.suppress(NoSuchAccount):
            row = await read_holder(accounts, name)
            if row.id == account.id:
                return row
    return account


RecipientResolver = Callable[[Sequence[str]], Awaitable["list[DeliveryTarget | SoraError]"]]
"""Finds recipients as deliveries do: `Deliverer.resolve`."""


class AddressDirectory:
    """Looks up addresses and domains. Answers None if there is no such address; raises temporary errors."""

    def __init__(self, resolve: RecipientResolver, accounts: AddressLookup) -> None:
        self._resolve = resolve
        self._accounts = accounts

    async def find_owner(self, written: str) -> str | None:
        """Return the primary address of the account that receives mail for an address."""
        target = await self._find_target(written)
        return None if target is None else target.recipient.address

    async def find_senders(self, written: str) -> str | None:
        """Return the primary addresses of the accounts that may send from an address, separated by commas."""
        target = await self._find_target(written)
        if target is None:
            return None
        owner = target.recipient
        if not _can_have_senders(owner):
            return owner.address
        names = ",".join([owner.address, *await self._accounts.list_senders(owner.account)])
        members = _list_sending_members(owner)
        for start in range(0, len(members), _SENDERS_AT_ONCE):
            if len(names.encode()) > SENDERS_OCTETS_MAX:
                break
            ids = [member.permanent_id for member in members[start : start + _SENDERS_AT_ONCE] if member.permanent_id]
            found = await self._accounts.locate_accounts(ids)
            names += "".join(f",{found[id].address}" for id in ids if id in found and not found[id].is_deleted)
        octets = names.encode()
        return names if len(octets) <= SENDERS_OCTETS_MAX else octets[:SENDERS_OCTETS_MAX].rpartition(b",")[0].decode()

    async def find_alias_target(self, written: str) -> str | None:
        """Return the address to which an alias leads, with the detail that was given; None for a primary address."""
        target = await self._find_target(written)
        if target is None or not target.recipient.is_served:
            return None
        parsed_address, owner = addresses.parse_recipient(written), target.recipient.address
        if str(parsed_address) == owner:
            return None
        if parsed_address.detail is None:
            return owner
        local, _, domain = owner.rpartition("@")
        return addresses.parse_recipient(f"{local}{DETAIL_SEPARATOR}{parsed_address.detail}@{domain}").full_address

    async def find_domain(self, written: str) -> str | None:
        """Return the canonical form of a domain in which an account has an address, or None."""
        if (name := await self._find_served_domain(written)) is None:
            await self._accounts.require_accounts()
        return name

    async def _find_served_domain(self, written: str) -> str | None:
        try:
            name = addresses.normalize_domain_name(written)
        except AddressInvalid:
            return None
        return name if await self._accounts.has_domain(name) else None

    async def find_own_sender(self, written: str) -> str | None:
        """Return an address unchanged if its domain is served here, so that Postfix does not rewrite it (SRS).

        The same for a quoted local part, which postsrsd would drop: no bounce could return.
        """
        if written.startswith('"') and '"@' in written:
            return written
        return written if "@" in written and await self._find_served_domain(written.rpartition("@")[2]) else None

    async def _find_target(self, written: str) -> DeliveryTarget | None:
        (outcome,) = await self._resolve([written])
        if isinstance(outcome, NoSuchAccount | AddressInvalid):
            return None
        if isinstance(outcome, SoraError):
            raise outcome
        return outcome
