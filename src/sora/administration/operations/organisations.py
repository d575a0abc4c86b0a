"""Operations on organisations: their state, and the limits that the provider sets for them."""

# ruff: noqa: RUF009  the calls declare attrs fields

from http import HTTPStatus
from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.cells import list_domain_services
from sora.administration.domains import find_organisation
from sora.administration.operations.quotas import OneDomain, Same
from sora.administration.organisations import change_terms, create_customer
from sora.administration.owners import declare_default_owner
from sora.administration.parameters import DOMAIN, page_size
from sora.core.accounts.organisation_states import OrganisationState
from sora.core.errors import NoSuchAccount
from sora.rest.json_values import make_answer
from sora.rest.operation import OperationList, body, query
from sora.rest.value_kinds import BOOLEAN, AuditRule, ValueRole, choice, integer, nullable, text
from sora.storage.interfaces.domains import AccountCounts, OrganisationRow

OPERATIONS = OperationList()


def _check_contact(contact: str) -> str:
    if not (contact.isascii() and contact.isprintable()):
        raise ValueError("may have only printable ASCII, because mail protocols show it")
    return contact.strip()


_CONTACT: Final = text(
    0, 200, check=_check_contact, pattern="^[ -~]*$", examples=["billing@example.org"], audit=AuditRule.VALUE
)
_LIMIT: Final = nullable(integer(0))
_ACCOUNTS_HELP: Final = "Accounts, with lists and teams; null: no limit."
_RECIPIENTS_HELP: Final = "Recipients of all accounts within an hour; null: no limit."


@attrs.frozen
class CountedOrganisation(OrganisationRow):
    """An organisation with the numbers of its accounts."""

    accounts: AccountCounts


@attrs.frozen
class OrganisationPage:
    """A page of organisations."""

    organisations: tuple[CountedOrganisation, ...]
    next_after: str | None


async def _add_counts(caller: AdministrationCaller, row: OrganisationRow) -> CountedOrganisation:
    parts = [
        attrs.astuple(await services.store.domains.count_accounts(row.domains[0]))
        for services in await list_domain_services(caller, row.domains[0])
    ]
    return make_answer(CountedOrganisation, row, accounts=AccountCounts(*map(sum, zip(*parts, strict=True))))


@attrs.frozen
class ListOrganisations:
    after: str = query(text(0, 255), "The next_after of the previous page.", "")
    limit: int = page_size()


@OPERATIONS.add("GET", "/organisations", in_domain=False)
async def list_organisations(caller: AdministrationCaller, command: ListOrganisations) -> OrganisationPage:
    """List organisations by their first domain, including those without accounts."""
    names: set[str] = set()
    for services in await list_domain_services(caller, None):
        names.update(await services.store.domains.list_first_domains(after=command.after, limit=command.limit + 1))
    page = sorted(names)[: command.limit]
    organisations = []
    for name in page:
        # Another cell may know one of several linked domains by itself.
        if (row := await find_organisation(caller, name)) is not None and row.domains[0] == name:
            organisations.append(await _add_counts(caller, row))
    return OrganisationPage(tuple(organisations), page[-1] if len(names) > len(page) else None)


@OPERATIONS.add("GET", "/organisations/{domain}")
async def get_organisation(caller: AdministrationCaller, command: OneDomain) -> CountedOrganisation:
    """Show the organisation that has a domain. A customer must administer all its domains."""
    row = await find_organisation(caller, command.domain)
    if row is None or not all(map(caller.may_see, row.domains)):
        raise NoSuchAccount(f"no organisation that you administer has {command.domain}")
    return await _add_counts(caller, row)


@attrs.frozen
class CreateOrganisation:
    domain: str = body(DOMAIN, "The customer's domain.", role=ValueRole.CLAIMED_DOMAIN)
    max_accounts: int | None = body(_LIMIT, _ACCOUNTS_HELP, None)
    max_recipients: int | None = body(_LIMIT, _RECIPIENTS_HELP, None)


@OPERATIONS.add(
    "POST", "/organisations", status=HTTPStatus.CREATED, in_domain=False, also_recorded_as=("organisations create",)
)
async def create_organisation(caller: AdministrationCaller, command: CreateOrganisation) -> CountedOrganisation:
    """Create a prepared customer, unless its domain is taken."""
    terms = attrs.asdict(command) | {"state": OrganisationState.PREPARED}
    await create_customer(caller, terms.pop("domain"), terms)
    return await get_organisation(caller, OneDomain(domain=command.domain))


@attrs.frozen
class SetOrganisation(OneDomain):
    state: OrganisationState | Same = body(
        choice(OrganisationState), "The state. No account's own state changes.", Same.AS_BEFORE
    )
    max_accounts: int | Same | None = body(_LIMIT, _ACCOUNTS_HELP, Same.AS_BEFORE)
    max_recipients: int | Same | None = body(_LIMIT, _RECIPIENTS_HELP, Same.AS_BEFORE)
    strangers: bool | Same = body(
        BOOLEAN, "Its people can neither find each other nor share mailboxes.", Same.AS_BEFORE
    )
    contact: str | Same = body(_CONTACT, "The contact that locked users are shown.", Same.AS_BEFORE)
    is_customer: bool | None = body(BOOLEAN, "It is a customer; false: it is the operator's own.", None)
    same_owner: bool = body(BOOLEAN, "An organisation whose accounts are all purged keeps its keys and rules.", False)


@OPERATIONS.add("PATCH", "/organisations/{domain}", in_domain=False, also_recorded_as=("organisations set",))
async def set_organisation(caller: AdministrationCaller, command: SetOrganisation) -> CountedOrganisation:
    """Set the owner, the state and the limits of the organisation that has a domain. Other fields stay unchanged.

    The state `prepared` or `active` makes an unknown domain a new customer.
    """
    terms = {name: value for name, value in attrs.asdict(command).items() if value is not Same.AS_BEFORE}
    del terms["domain"], terms["same_owner"], terms["is_customer"]
    await change_terms(caller, command.domain, terms, same_owner=command.same_owner, is_customer=command.is_customer)
    return await get_organisation(caller, command)


@attrs.frozen
class SetDefaultOwner:
    is_customer: bool = body(BOOLEAN, "Each domain is a customer; false: it is the operator's own.")


@attrs.frozen
class ChangedOwners:
    """The domains that have got another owner."""

    domains: tuple[str, ...]


@OPERATIONS.add("PUT", "/default-owner", in_domain=False, also_recorded_as=("organisations set-default",))
async def set_default_owner(caller: AdministrationCaller, command: SetDefaultOwner) -> ChangedOwners:
    """Set the owner of all domains, also future ones, except those whose owner was named."""
    return ChangedOwners(tuple(await declare_default_owner(caller, is_customer=command.is_customer)))
