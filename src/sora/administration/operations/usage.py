"""Operations that list accounts with their usage, for billing and statistics."""

from datetime import datetime
from enum import Enum

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.cells import count_all_accounts, list_domain_services
from sora.administration.parameters import ADDRESS, DOMAIN, page_size
from sora.core.accounts.account_states import AccountKind
from sora.core.errors import NoSuchAccount
from sora.rest.operation import OperationList, path, query
from sora.rest.value_kinds import ValueRole, integer, text
from sora.storage.interfaces.accounts import AccountRow, AccountStatus
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME

OPERATIONS = OperationList()

USAGE_MAX = 10_000


class UsageKind(Enum):
    """Whose usage a row has: a person's (also after leaving), a list's, a team's, or that of a domain's mailboxes."""

    PERSON = "person"
    LIST = "list"
    TEAM = "team"
    SHARED = "shared"


@attrs.frozen
class AccountUsage:
    """The usage of an account."""

    account_id: int
    primary_email: str
    status: AccountStatus
    credential_count: int
    """The number of addresses."""
    mailbox_count: int
    message_count: int
    storage_used: int
    """Bytes of all messages."""
    created_at: datetime
    permanent_id: str
    kind: UsageKind


def _find_kind(row: AccountRow, *, is_list: bool) -> UsageKind:
    if row.address.startswith(DOMAIN_OWNER_NAME):
        return UsageKind.SHARED
    if row.kind is AccountKind.TEAM:
        return UsageKind.TEAM
    return UsageKind.LIST if is_list else UsageKind.PERSON


def _make_usage_answer(row: AccountRow, *, is_list: bool) -> AccountUsage:
    return AccountUsage(
        row.id,
        row.address,
        row.status,
        1 + len(row.aliases),
        row.mailboxes,
        row.messages,
        row.size,
        row.created_at,
        row.permanent_id,
        _find_kind(row, is_list=is_list),
    )


@attrs.frozen
class UsagePage:
    """A page of accounts."""

    accounts: tuple[AccountUsage, ...]
    next_after: str | None


async def _read_page(caller: AdministrationCaller, after: str, limit: int, domain: str | None) -> UsagePage:
    found = []
    for services in await list_domain_services(caller, domain):
        rows = await services.store.accounts.list_accounts(after=after, limit=limit + 1, domain=domain)
        labels = await services.store.accounts.read_labels([row.id for row in rows])
        found += [_make_usage_answer(row, is_list=row.id in labels and labels[row.id].is_list) for row in rows]
    page = sorted(found, key=lambda usage: usage.primary_email)[:limit]
    return UsagePage(tuple(page), page[-1].primary_email if len(found) > len(page) else None)


@attrs.frozen
class ListUsage:
    after: str = query(text(0, 600), "The next_after of the previous page.", "")
    limit: int = query(integer(1, USAGE_MAX), "The maximum number of accounts.", 1_000)


@OPERATIONS.add("GET", "/usage/accounts", shows_summary=True)
async def list_usage(caller: AdministrationCaller, command: ListUsage) -> UsagePage:
    """List the usage of accounts by address, for billing and statistics."""
    return await _read_page(caller, command.after, command.limit, caller.key.domain)


@attrs.frozen
class DomainAccounts:
    """A page of the accounts of a domain."""

    domain: str
    accounts: tuple[AccountUsage, ...]
    total: int
    """The number of accounts on all pages, deleted ones included."""
    next_after: str | None


@attrs.frozen
class ListDomainAccounts:
    domain: str = path(DOMAIN, "The domain.")
    after: str = query(text(0, 600), "The next_after of the previous page.", "")
    limit: int = page_size()


@OPERATIONS.add("GET", "/domains/{domain}/accounts", shows_summary=True, is_routed=False)
async def list_domain_accounts(caller: AdministrationCaller, command: ListDomainAccounts) -> DomainAccounts:
    """List the accounts of a domain with their usage."""
    page = await _read_page(caller, command.after, command.limit, command.domain)
    total = await count_all_accounts(caller, command.domain)
    return DomainAccounts(command.domain, page.accounts, total, page.next_after)


@attrs.frozen
class Existence:
    """Whether an account has an address."""

    email: str
    exists: bool
    deleted: bool
    status: AccountStatus | None


@attrs.frozen
class OneAddress:
    email: str = path(ADDRESS, "Any address.", role=ValueRole.ADDRESS_ITSELF)


@OPERATIONS.add("GET", "/accounts/{email}/exists", shows_summary=True)
async def has_account(caller: AdministrationCaller, command: OneAddress) -> Existence:
    """Tell whether an account has an address."""
    try:
        row = await caller.find_account(command.email, as_holder=True)
    except NoSuchAccount:
        return Existence(command.email, False, False, None)
    return Existence(command.email, True, row.status is AccountStatus.DELETED, row.status)
