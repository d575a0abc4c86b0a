"""The list of access as the owner of an account sees it."""

from datetime import UTC, datetime
from functools import partial
from typing import Final

import attrs

from sora import aio
from sora.core.accounts.access_kinds import SERVER_KINDS, AccessKind
from sora.core.errors import NoSuchAccount, NotPermitted
from sora.mail.access.ending import end_entry
from sora.mail.access.entries import AccessEntry
from sora.mail.access.listing import AccessListing
from sora.self_service.caller import SignedInCaller
from sora.self_service.forwards import store_own_forward
from sora.storage.interfaces.accounts import AccountChangeScope
from sora.storage.interfaces.mail_store import AccountTransaction

_VISIBLE_KINDS: Final = tuple(kind for kind in AccessKind if kind not in (*SERVER_KINDS, AccessKind.LIST))
_ENDABLE_KINDS: Final = (
    AccessKind.SHARE,
    AccessKind.FORWARD,
    AccessKind.AUTOMATIC_REPLY,
    AccessKind.IDENTITY,
    AccessKind.PUSH,
    AccessKind.SCRIPT,
)
"""Passwords, factors, sessions and scheduled mail have calls with rules of their own."""


async def _make_listing(user: SignedInCaller, store: AccountTransaction) -> AccessListing:
    if not user.holder.is_owner:
        raise NotPermitted("sign in with the account's main password to see and end its access")
    account = await store.accounts.find_account(user.holder.permanent_id)
    if account is None:
        raise NoSuchAccount("the account does not exist")
    now = datetime.fromtimestamp(user.services.now(), UTC)
    return AccessListing(
        store=store,
        account=account,
        scripts=user.services.scripts.inspector,
        now=now,
        seen_per_user=user.services.sharing.find_seen_reader(user.account) is not None,
        pause=partial(aio.sleep, user.services.clock, 0),
    )


def _show_to_owner(entry: AccessEntry) -> AccessEntry | None:
    """Return what the owner may see of an entry."""
    if entry.kind is AccessKind.WAITING_MAIL and "submission" not in entry.traits:
        # The server's scripts can send copies of which users know nothing.
        return None
    if entry.kind is AccessKind.FOLDERS:
        folders = tuple(one for one in entry.folders if "l" in one.rights)
        return attrs.evolve(entry, folders=folders) if folders else None
    return attrs.evolve(entry, can_end=entry.can_end and entry.kind in _ENDABLE_KINDS)


async def read_own_access(user: SignedInCaller) -> tuple[list[AccessEntry], bool]:
    """Return the entries, and whether all processes have named their connections. Raises `NotPermitted`."""
    listing = await _make_listing(user, user.services.account_store)
    connections = await user.services.find_connections(user.holder)
    entries = await attrs.evolve(listing, connections=connections.entries).list_entries(_VISIBLE_KINDS)
    return [shown for entry in entries if (shown := _show_to_owner(entry)) is not None], connections.is_complete


async def end_own_access(user: SignedInCaller, kind: AccessKind, id: str) -> bool:
    """End an entry, and return whether it existed. Raises `NotPermitted`, `Impossible`."""
    if kind not in _ENDABLE_KINDS:
        raise NotPermitted("you cannot end this here")

    async def end(store: AccountTransaction) -> AccessEntry | None:
        listing = await _make_listing(user, store)
        entry = next((one for one in await listing.list_entries([kind]) if one.id == id), None)
        if entry is not None and kind is not AccessKind.FORWARD:
            await end_entry(listing, entry)
        return entry

    entry = await user.services.account_store.change_accounts(end, AccountChangeScope(account=user.account))
    if entry is not None and kind is AccessKind.FORWARD:
        # The operator's rules say who may change a forward.
        await store_own_forward(user, (), keep_copy=True)
    elif entry is not None:
        user.record_change("end own access", entry.describe())
    return entry is not None
