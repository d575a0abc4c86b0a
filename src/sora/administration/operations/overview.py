"""The list of accounts with the answers to an administrator's regular questions, also as CSV."""

from collections.abc import Sequence
from datetime import datetime
from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller, ApiServices
from sora.administration.cells import list_domain_services
from sora.administration.operations.accounts import Account, ListAccounts, make_account_answer
from sora.administration.parameters import DOMAIN
from sora.core.addressing.senders import is_inside
from sora.core.errors import ConfigurationInvalid
from sora.core.formats.csv_rows import BYTE_ORDER_MARK, format_csv_rows
from sora.core.ids import AccountId
from sora.mail.delivery.forwards import list_outside_targets
from sora.rest.json_values import make_answer
from sora.rest.operation import OperationList, query
from sora.storage.interfaces.access import AccountFacts
from sora.storage.interfaces.accounts import AccountRow

OPERATIONS = OperationList()

_UNKNOWN_RECIPIENT: Final = "unknown"
"""It is in no domain, as an address in a variable."""
_CSV_PAGE_SIZE: Final = 250
CSV_HEADINGS: Final = (
    *("email", "name", "state", "messages", "storage", "quota"),
    *("last_sign_in", "not_since", "second_factor", "oldest_app_password", "mail_leaves", "deleted_storage"),
    "protocols_off",
)


@attrs.frozen
class AccountDetails:
    """What only an administrator sees who may open the account."""

    last_sign_in: datetime | None
    """Of the account's own user, to some minutes. The use of a session counts, and a master's visit does not."""
    not_since: datetime | None
    """Set without `last_sign_in`: the time since which sign-ins of the account would have been recorded."""
    has_second_factor: bool
    oldest_app_password: datetime | None
    """When the oldest valid app password was made."""
    quota: int | None
    """The account's storage limit in bytes; null: none."""
    mail_leaves_by: tuple[str, ...]
    """What passes mail outside the organisation: `forward` and `script`. A script's variable address counts too."""
    deleted_size: int | None = None
    """The bytes of deleted mail that can still be restored. They do not count for the quota."""


@attrs.frozen
class AccountOverview:
    """An account with its details."""

    account: Account
    name: str
    is_list: bool
    details: AccountDetails | None
    """Null if the caller may not see them."""


@attrs.frozen
class AccountOverviews:
    """A page of accounts with their details."""

    accounts: tuple[AccountOverview, ...]
    next_after: str | None


def _make_details(facts: AccountFacts, script_recipients: Sequence[str]) -> AccountDetails:
    ways = {
        "forward": facts.forward is not None and list_outside_targets(facts.forward, facts.own_domains),
        "script": not all(is_inside(address, facts.own_domains) for address in script_recipients),
    }
    not_since = facts.recorded_since if facts.last_sign_in is None else None
    return make_answer(AccountDetails, facts, not_since=not_since, mail_leaves_by=tuple(filter(ways.get, ways)))


async def _list_script_recipients(
    caller: AdministrationCaller, services: ApiServices, accounts: Sequence[AccountId]
) -> dict[AccountId, list[str]]:
    try:
        inspector = caller.services.scripts.inspector
    except ConfigurationInvalid:
        caller.notices.add("a script of the server is invalid, so every redirect and notify counts as leading outside")
        return {account: [_UNKNOWN_RECIPIENT] for account in accounts}
    return await inspector.list_recipients(services.store, accounts)


async def _describe_accounts(
    caller: AdministrationCaller, services: ApiServices, rows: Sequence[AccountRow]
) -> list[AccountOverview]:
    ids, store = [row.id for row in rows], services.store
    labels, facts = await store.accounts.read_labels(ids), await store.access.read_facts(ids)
    redirecting = [id for id, one in facts.items() if one.may_redirect]
    recipients = await _list_script_recipients(caller, services, redirecting) if redirecting else {}
    return [
        AccountOverview(
            make_account_answer(caller, row),
            labels[row.id].name,
            labels[row.id].is_list,
            _make_details(facts[row.id], recipients.get(row.id, ()))
            if caller.may_open(row.id, row.address) and not row.is_purged
            else None,
        )
        for row in rows
        if row.id in facts and row.id in labels
    ]


@OPERATIONS.add("GET", "/account-overview", is_routed=False)
async def list_overview(caller: AdministrationCaller, command: ListAccounts) -> AccountOverviews:
    """List accounts by address, with their last sign-in, second factor, app passwords, quota and outside forwards."""
    domain, part = command.domain or caller.key.domain, command.search and command.search.lower()
    found = []
    for services in await list_domain_services(caller, domain):
        accounts = services.store.accounts
        rows = await accounts.list_accounts(
            after=command.after, limit=command.limit + 1, domain=domain, address_part=part
        )
        found += await _describe_accounts(caller, services, rows)
    page = sorted(found, key=lambda overview: overview.account.email)[: command.limit]
    return AccountOverviews(tuple(page), page[-1].account.email if len(found) > len(page) else None)


def list_csv_cells(overview: AccountOverview) -> tuple[object, ...]:
    """Return the values of `CSV_HEADINGS`."""
    account, details = overview.account, overview.details
    state = "list" if overview.is_list and account.deleted_at is None else account.state.value
    cells = account.email, overview.name, state, account.messages, account.size
    if details is None:
        return (*cells, *[None] * (len(CSV_HEADINGS) - len(cells) - 1), " ".join(account.protocols_off))
    return (
        *cells,
        "none" if details.quota is None else details.quota,
        details.last_sign_in,
        details.not_since,
        "yes" if details.has_second_factor else "no",
        details.oldest_app_password,
        " ".join(details.mail_leaves_by) or "no",
        details.deleted_size,
        " ".join(account.protocols_off),
    )


@attrs.frozen
class ExportOverview:
    domain: str | None = query(DOMAIN, "Only accounts of this domain.", None)


@OPERATIONS.add("GET", "/account-overview.csv", is_routed=False, media_type="text/csv")
async def export_overview(caller: AdministrationCaller, command: ExportOverview) -> bytes:
    """Return all accounts with their details as CSV in UTF-8."""
    parts = [BYTE_ORDER_MARK, format_csv_rows([CSV_HEADINGS])]
    after: str | None = ""
    while after is not None:
        page = await list_overview(caller, ListAccounts(after=after, limit=_CSV_PAGE_SIZE, domain=command.domain))
        parts.append(format_csv_rows(map(list_csv_cells, page.accounts)))
        after = page.next_after
    return "".join(parts).encode()
