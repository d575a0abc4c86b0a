"""Operations on the usage and the quotas of accounts and domains."""

# ruff: noqa: RUF009  the calls declare attrs fields

from enum import Enum
from typing import Any

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.parameters import DOMAIN, OneAccount
from sora.core.mailbox.quota import QuotaUsage
from sora.rest.operation import OperationList, body, path
from sora.rest.value_kinds import ValueRole, integer, nullable

OPERATIONS = OperationList()


class Same(Enum):
    """The value of a limit that a request does not name."""

    AS_BEFORE = 0


QUOTA_LIMIT = nullable(integer(1))


@attrs.frozen
class LimitAccount(OneAccount):
    storage: int | Same | None = body(QUOTA_LIMIT, "Bytes of all messages; null: no limit.", Same.AS_BEFORE)
    messages: int | Same | None = body(QUOTA_LIMIT, "Number of messages; null: no limit.", Same.AS_BEFORE)
    mailboxes: int | Same | None = body(QUOTA_LIMIT, "Number of mailboxes; null: no limit.", Same.AS_BEFORE)


@attrs.frozen
class OneDomain:
    domain: str = path(DOMAIN, "The domain.")


@attrs.frozen
class ClaimedDomain(OneDomain):
    """The base of commands that give a domain a setting, which must not fall to its former owner."""

    domain: str = path(DOMAIN, "The domain.", role=ValueRole.CLAIMED_DOMAIN)


@attrs.frozen
class LimitDomain(ClaimedDomain):
    storage: int | Same | None = body(QUOTA_LIMIT, "Bytes of all messages; null: no limit.", Same.AS_BEFORE)
    messages: int | Same | None = body(QUOTA_LIMIT, "Number of messages; null: no limit.", Same.AS_BEFORE)


def _read_named_limits(command: LimitAccount | LimitDomain) -> dict[str, Any]:
    limits = {name: getattr(command, name, Same.AS_BEFORE) for name in ("storage", "messages", "mailboxes")}
    return {name: limit for name, limit in limits.items() if limit is not Same.AS_BEFORE}


@OPERATIONS.add("GET", "/accounts/{email}/quota", shows_summary=True)
async def get_quota(caller: AdministrationCaller, command: OneAccount) -> QuotaUsage:
    """Show the usage and quota."""
    row = await caller.find_account(command.email)
    return await caller.services.store.quotas.read_account_usage(row.id)


@OPERATIONS.add(
    "PATCH",
    "/accounts/{email}/quota",
    also_recorded_as=(
        "quota set",
        "set storage quota",
        "accounts create: quota",
        "accounts update: quota",
        "update profile: storage",
    ),
)
async def set_quota(caller: AdministrationCaller, command: LimitAccount) -> QuotaUsage:
    """Set limits. Others stay unchanged."""
    row, limits, quotas = (
        await caller.find_account(command.email),
        _read_named_limits(command),
        caller.services.store.quotas,
    )
    return await (quotas.update_limits(row.id, limits) if limits else quotas.read_account_usage(row.id))


@attrs.frozen
class SetStorageQuota(OneAccount):
    storage_quota: int | None = body(QUOTA_LIMIT, "Bytes of all messages.")


@OPERATIONS.add("PUT", "/accounts/{email}/quota")
async def set_storage_quota(caller: AdministrationCaller, command: SetStorageQuota) -> QuotaUsage:
    """Set only the storage limit."""
    return await set_quota(caller, LimitAccount(email=command.email, storage=command.storage_quota))


@OPERATIONS.add(
    "DELETE", "/accounts/{email}/quota", also_recorded_as=("quota clear", "update profile: default_storage")
)
async def clear_quota(caller: AdministrationCaller, command: OneAccount) -> QuotaUsage:
    """Remove the quota, so that the configuration's quota applies."""
    return await caller.services.store.quotas.set_limits((await caller.find_account(command.email)).id, None)


@OPERATIONS.add("GET", "/domains/{domain}/quota")
async def get_domain_quota(caller: AdministrationCaller, command: OneDomain) -> QuotaUsage:
    """Show the usage, as last counted, and its quota."""
    return await caller.services.store.quotas.read_domain_usage(command.domain)


# The quota of a domain is set by administrators of all domains, not by its own.
@OPERATIONS.add("PATCH", "/domains/{domain}/quota", in_domain=False, also_recorded_as=("quota set: domain",))
async def set_domain_quota(caller: AdministrationCaller, command: LimitDomain) -> QuotaUsage:
    """Set limits. Others stay unchanged."""
    limits = _read_named_limits(command)
    quotas = caller.services.store.quotas
    usage = await quotas.read_domain_usage(command.domain)
    return await quotas.set_domain_limits(command.domain, attrs.evolve(usage.limits, **limits)) if limits else usage


@OPERATIONS.add("DELETE", "/domains/{domain}/quota", in_domain=False, also_recorded_as=("quota clear: domain",))
async def clear_domain_quota(caller: AdministrationCaller, command: OneDomain) -> QuotaUsage:
    """Remove the quota."""
    return await caller.services.store.quotas.set_domain_limits(command.domain, None)
