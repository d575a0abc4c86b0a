"""Prepares a cell for accounts of a domain whose rules another cell has."""

from sora.storage.postgres.store import PostgresStore


async def copy_domain_rules(source: PostgresStore, target: PostgresStore, domain: str) -> None:
    """Give the target a domain's owner and rules for signing in. It drops a rule only if it has no such accounts."""
    owner, known = [(await store.domains.read_owners([domain]))[domain] for store in (source, target)]
    declares = owner.is_declared and not known.is_declared
    if owner != known or declares:
        await target.domains.set_owner(domain, is_customer=owner.customer is not None, declares=declares)
    is_required = await source.second_factors.is_required(domain)
    if is_required != await target.second_factors.is_required(domain) and (
        is_required or not await target.accounts.count_accounts(domain)
    ):
        await target.second_factors.set_required(domain, is_required=is_required)
    is_passwordless = await source.single_sign_on.is_passwordless(domain)
    if is_passwordless != await target.single_sign_on.is_passwordless(domain) and (
        is_passwordless or not await target.accounts.count_accounts(domain)
    ):
        await target.single_sign_on.set_passwordless(domain, is_passwordless=is_passwordless)
