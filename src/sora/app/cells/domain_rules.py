"""Prepares a cell for accounts of a domain whose rules another cell has."""

from sora.storage.postgres.store import PostgresStore


async def copy_domain_rules(source: PostgresStore, target: PostgresStore, domain: str) -> None:
    """Give the target a domain's owner and rules. It drops a rule only if it has no such accounts."""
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
    await _copy_mail_rules(source, target, domain)


async def _copy_mail_rules(source: PostgresStore, target: PostgresStore, domain: str) -> None:
    may_drop = not await target.accounts.count_accounts(domain)
    wanted, present = [await store.mail_rules.read_block_list(domain) for store in (source, target)]
    added, removed = sorted(wanted - present), sorted(present - wanted) if may_drop else []
    if added or removed:
        await target.mail_rules.change_blocked_senders(domain, added=added, removed=removed)
    is_on, was_on = [await store.mail_rules.find_forward_limit(domain) is not None for store in (source, target)]
    if is_on != was_on and (is_on or may_drop):
        await target.mail_rules.set_forward_ban(domain, is_on=is_on)
