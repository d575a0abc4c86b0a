"""Operations on single sign-on: the links of accounts with providers, and whether a domain has main passwords."""

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.operations.quotas import ClaimedDomain, OneDomain
from sora.administration.parameters import DOMAIN, OneAccount
from sora.rest.operation import OperationList, RequiredMembers, body
from sora.rest.value_kinds import BOOLEAN, AuditRule, text
from sora.storage.interfaces.single_sign_on import ProviderLink

OPERATIONS = OperationList()


@attrs.frozen
class ProviderLinks:
    """The users of providers whose tokens open an account."""

    links: tuple[ProviderLink, ...]


@OPERATIONS.add("GET", "/accounts/{email}/provider-links")
async def list_provider_links(caller: AdministrationCaller, command: OneAccount) -> ProviderLinks:
    """List the links with OpenID providers."""
    account = await caller.find_account(command.email)
    return ProviderLinks(await caller.services.store.single_sign_on.list_links(account.id))


@attrs.frozen
class ReleasedLinks:
    """The number of accounts that had such links."""

    accounts: int


@OPERATIONS.add("DELETE", "/accounts/{email}/provider-links", also_recorded_as=("providers release",))
async def release_account_links(caller: AdministrationCaller, command: OneAccount) -> ReleasedLinks:
    """Release the links with OpenID providers, and end the sign-ins. The next token links the account again."""
    account = await caller.find_account_to_open(command.email)
    return ReleasedLinks(await caller.services.store.single_sign_on.release_links(account=account.id))


@attrs.frozen
class ReleaseLinks:
    """The links to release: those that meet all these conditions."""

    domain: str | None = body(DOMAIN, "Only those of the accounts in this domain.", None)
    issuer: str | None = body(text(1, 2_000), "Only those with this provider.", None, audit=AuditRule.VALUE)
    AMONG = (RequiredMembers(("domain", "issuer"), at_least_one=True),)


@OPERATIONS.add("POST", "/provider-links/release", in_domain=False, also_recorded_as=("providers release",))
async def release_provider_links(caller: AdministrationCaller, command: ReleaseLinks) -> ReleasedLinks:
    """Release the links of a domain or with a provider, in all cells, and end the sign-ins of their accounts."""
    cells, count = caller.services.cells, 0
    for services in [caller.services] if cells is None else await cells.list_services(command.domain):
        count += await services.store.single_sign_on.release_links(domain=command.domain, issuer=command.issuer)
    return ReleasedLinks(count)


@attrs.frozen
class MainPasswordRule:
    """Whether main passwords open the accounts of a domain."""

    domain: str
    enabled: bool


@OPERATIONS.add("GET", "/domains/{domain}/main-passwords")
async def get_main_password_rule(caller: AdministrationCaller, command: OneDomain) -> MainPasswordRule:
    """Tell whether main passwords work in a domain."""
    is_passwordless = await caller.services.store.single_sign_on.is_passwordless(command.domain)
    return MainPasswordRule(command.domain, not is_passwordless)


@attrs.frozen
class SetMainPasswordRule(ClaimedDomain):
    enabled: bool = body(BOOLEAN, "False: only single sign-on, tokens, certificates and app passwords open accounts.")


# Not for a domain's administrator: the rule also binds those with more rights.
@OPERATIONS.add(
    "PUT", "/domains/{domain}/main-passwords", in_domain=False, also_recorded_as=("providers main-passwords",)
)
async def set_main_password_rule(caller: AdministrationCaller, command: SetMainPasswordRule) -> MainPasswordRule:
    """Turn main passwords off or on in a domain, also those of the user directory. Their sign-ins end."""
    cells = caller.services.cells
    others = [] if cells is None else await cells.list_services(command.domain)
    for services in (caller.services, *others):
        await services.store.single_sign_on.set_passwordless(command.domain, is_passwordless=not command.enabled)
    return MainPasswordRule(command.domain, command.enabled)
