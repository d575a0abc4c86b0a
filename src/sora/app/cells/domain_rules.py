"""Prepares a cell for accounts of a domain whose rules another cell has."""

from sora.storage.postgres.store import PostgresStore


async def copy_domain_rules(source: PostgresStore, target: PostgresStore, domain: str) -> None:
    """Give the target a domain's owner and rules for signing in. It drops a rule only if it has no such accounts."""
    if (organisation := await source.domains.find_organisation(domain)) is not None and organisation.is_customer:
        await target.domains.make_customer(domain)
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
