"""The terms of an organisation, what they allow its administrators, and the change of a domain's owner."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.cells import list_domain_services
from sora.administration.domains import (
    enter_common_cell,
    find_home_domains,
    find_organisation,
    is_known_domain,
    remove_domain,
)
from sora.core.errors import AccountExists, Impossible, NoSuchAccount, NotPermitted
from sora.core.organisation_states import OrganisationState, describe_lock, describe_owner_choice
from sora.storage.interfaces.domains import OrganisationRow
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME

_NAMED_FORWARDS_MAX: Final = 10
_SPREAD_REFUSAL: Final = "only a domain that is wholly in one cell can have terms"


async def admit_customer(caller: AdministrationCaller, domain: str) -> AdministrationCaller:
    """Return the administrator of a domain with all domains that the call may reach. Raises `NotPermitted`."""
    organisation = await find_organisation(caller, domain)
    if organisation is None or domain not in organisation.domains:
        return caller
    if not organisation.state.rules.signs_in:
        raise NotPermitted(describe_lock(domain, organisation.contact))
    if not organisation.is_customer and set(caller.domains or ()).issubset(organisation.domains):
        # Another cell has the key or the administrator, from before the domain had a home.
        await make_customer(caller, [domain])
    caller = attrs.evolve(caller, organisation_domains=organisation.all_domains)
    if set(organisation.domains).issubset(caller.domains or ()):
        return attrs.evolve(caller, linked_domains=organisation.domains)
    return caller


async def _find_sole_organisation(caller: AdministrationCaller, domains: Sequence[str]) -> OrganisationRow | None:
    organisation = await find_organisation(caller, domains[0]) if domains else None
    return organisation if organisation is not None and set(domains).issubset(organisation.all_domains) else None


async def warn_of_new_customer(caller: AdministrationCaller, domains: Sequence[str]) -> None:
    """Name the forwards that lose members if some domains get terms, a key or an administrator of their own."""
    organisation = await _find_sole_organisation(caller, domains)
    if organisation is None or organisation.is_customer:
        return
    domain = organisation.domains[0]
    if forwards := await (await find_home_domains(caller, domain)).list_crossing_forwards(domain, _NAMED_FORWARDS_MAX):
        caller.notices.add(
            f"{domain} is a customer now, so {', '.join(forwards)} know members of other owners only by address. "
            "If the domains have one owner, link them, and follow `sora-admin doctor forwards`"
        )


async def make_customer(caller: AdministrationCaller, domains: Sequence[str]) -> None:
    """Tell the cells of some domains that these have got a key or an administrator, which any cell may store."""
    if await _find_sole_organisation(caller, domains) is not None:
        for services in await list_domain_services(caller, domains[0]):
            await services.store.domains.make_customer(domains[0])


async def create_customer(caller: AdministrationCaller, domain: str, terms: Mapping[str, Any]) -> None:
    """Give a free domain to a new customer. Raises `AccountExists` if it is taken."""
    taken = AccountExists(f"{domain} is taken: `sora-admin organisations show {domain}` shows its owner")
    if await is_known_domain(caller, domain):
        raise taken
    organisation = await find_organisation(caller, domain)
    if organisation is not None and organisation.is_customer:
        raise taken
    for services in await list_domain_services(caller, None):
        if await services.store.domains.is_administered(domain):
            raise AccountExists(f"{domain} is taken: an API key, an administrator or a master has rights in it")
    caller = await enter_common_cell(caller, [domain], _SPREAD_REFUSAL)
    if not await caller.services.store.domains.create_organisation(domain, terms):
        raise taken


async def change_terms(
    caller: AdministrationCaller, domain: str, terms: Mapping[str, Any], *, same_owner: bool
) -> None:
    """Change the terms of a domain's organisation. `same_owner`: an abandoned one goes on. Raises `Impossible`."""
    storage = caller.services.storage
    state = terms.get("state", OrganisationState.ACTIVE)
    directory = storage.user_directory
    organisation = await find_organisation(caller, domain)
    if organisation is None and not ("state" in terms and state.rules.signs_in):
        raise NoSuchAccount(f"no organisation has {domain}: to create one, set the state `prepared` or `active`")
    domains = {domain} if organisation is None else {*organisation.domains}
    if not state.rules.signs_in and caller.person is not None and caller.key.name.rpartition("@")[2] in domains:
        raise Impossible(f"you could no longer sign in as {caller.key.name}: use `sora-admin` or an API key for this")
    if not state.rules.is_served and directory is not None and domains.intersection(directory.section.domains):
        raise Impossible(f"{domain} is served while it is in directory.domains, so it cannot be {state.value}")
    if organisation is not None and not state.rules.is_served and state is not organisation.state:
        _refuse_further_domain(organisation, domain, state)
    if terms:
        caller = await enter_common_cell(caller, [domain], _SPREAD_REFUSAL)
        await warn_of_new_customer(caller, [domain])
    if organisation is not None and same_owner:
        await caller.services.store.domains.keep_owner(organisation.permanent_id)
    elif state.rules.signs_in:
        await end_former_owners(caller, [domain])
    await caller.services.store.domains.set_terms(domain, terms)
    if organisation is None and state.rules.is_served:
        # The same call unlocks a customer, so the name may be mistyped.
        caller.notices.add(f"{domain} was unknown, and is a new organisation now")


def _refuse_further_domain(organisation: OrganisationRow, domain: str, state: OrganisationState) -> None:
    """Raise `Impossible` if a state that stops all mail of an organisation may be meant for one of its names."""
    further = {*organisation.alias_domains, *organisation.prepared_domains}
    if domain in further and (others := [name for name in organisation.domains if name not in further]):
        command = "remove-alias" if domain in organisation.alias_domains else "unlink"
        raise Impossible(
            f"the whole organisation would be {state.value}. If you mean that, name {others[0]}; "
            f"to give up only {domain}, run `sora-admin domains {command} {domain}`"
        )


async def end_former_owners(caller: AdministrationCaller, names: Iterable[str]) -> None:
    """End the abandoned organisations of some domains or addresses, which the provider is about to use again.

    Raises `Impossible` if that would also remove shared mailboxes or other domains, or activate a prepared domain,
    or if it is unknown whether there was a former owner.
    """
    for domain in sorted({name.rpartition("@")[2] for name in names}):
        organisation = await find_organisation(caller, domain)
        if organisation is None or not organisation.is_abandoned or await _is_used_elsewhere(caller, domain):
            continue
        if await (await find_home_domains(caller, domain)).has_unknown_past(domain):
            raise Impossible(
                f"{domain} had no accounts at the upgrade, so its keys, administrators and settings may be those of a "
                f"former owner. {describe_owner_choice(domain)}"
            )
        has_other_domains = len(organisation.domains) > 1 or organisation.alias_domains
        is_prepared = organisation.state is OrganisationState.PREPARED
        if is_prepared or has_other_domains or await _has_shared_mailboxes(caller, domain):
            reason = "is only prepared" if is_prepared else "still has shared mailboxes or other domains"
            raise Impossible(
                f"all accounts of {domain} are purged, but their owner {reason}. {describe_owner_choice(domain)}"
            )
        removed = ", ".join(("its quota, rules and terms", *await remove_domain(caller, domain)))
        caller.notices.add(f"{domain} had no accounts left, and begins anew without {removed}")


async def _is_used_elsewhere(caller: AdministrationCaller, domain: str) -> bool:
    """Tell whether another cell, the user directory or an unfinished restore has accounts of a domain."""
    for services in await list_domain_services(caller, domain):
        if not all(
            row.is_purged or row.address.startswith(DOMAIN_OWNER_NAME)
            for row in await services.store.accounts.list_accounts(domain=domain)
        ):
            return True
    return await is_known_domain(caller, domain)


async def _has_shared_mailboxes(caller: AdministrationCaller, domain: str) -> bool:
    for services in await list_domain_services(caller, domain):
        with suppress(NoSuchAccount):
            if (await services.store.accounts.read_account(f"{DOMAIN_OWNER_NAME}@{domain}")).mailboxes:
                return True
    return False
