"""All operations of the API, and the document that describes them."""

import json
from functools import lru_cache
from typing import Final

from sora.administration.audit_details import require_audit_rules
from sora.administration.caller import AdministrationCaller
from sora.administration.operations import (
    access,
    account_tables,
    accounts,
    activity,
    administrators,
    attachments,
    audit,
    cache,
    certificates,
    cluster,
    connections,
    credentials,
    debugging,
    deleted_mail,
    delivery,
    descriptions,
    dns,
    domain_links,
    domains,
    forwards,
    groups,
    health,
    leaving,
    legal_holds,
    mail_rules,
    mailboxes,
    masters,
    organisations,
    overview,
    profile_changes,
    profiles,
    providers,
    proxies,
    quotas,
    relay,
    removals,
    scripts,
    search,
    second_factors,
    sending_rights,
    storage_check,
    teams,
    throttle,
    tidying,
    trace,
    update_check,
    uploads,
    usage,
    webhooks,
)
from sora.rest.openapi import make_document
from sora.rest.operation import NoParameters, OperationList
from sora.rest.routes import BASE

OPERATIONS: Final = OperationList(
    (
        *accounts.OPERATIONS,
        *overview.OPERATIONS,
        *account_tables.OPERATIONS,
        *profiles.OPERATIONS,
        *profile_changes.OPERATIONS,
        *leaving.OPERATIONS,
        *access.OPERATIONS,
        *usage.OPERATIONS,
        *credentials.OPERATIONS,
        *second_factors.OPERATIONS,
        *providers.OPERATIONS,
        *quotas.OPERATIONS,
        *scripts.OPERATIONS,
        *mailboxes.OPERATIONS,
        *groups.OPERATIONS,
        *teams.OPERATIONS,
        *sending_rights.OPERATIONS,
        *forwards.OPERATIONS,
        *search.OPERATIONS,
        *tidying.OPERATIONS,
        *deleted_mail.OPERATIONS,
        *legal_holds.OPERATIONS,
        *delivery.OPERATIONS,
        *trace.OPERATIONS,
        *removals.OPERATIONS,
        *mail_rules.OPERATIONS,
        *relay.OPERATIONS,
        *update_check.OPERATIONS,
        *uploads.OPERATIONS,
        *storage_check.OPERATIONS,
        *descriptions.OPERATIONS,
        *attachments.OPERATIONS,
        *connections.OPERATIONS,
        *debugging.OPERATIONS,
        *throttle.OPERATIONS,
        *cluster.OPERATIONS,
        *proxies.OPERATIONS,
        *cache.OPERATIONS,
        *certificates.OPERATIONS,
        *health.OPERATIONS,
        *activity.OPERATIONS,
        *audit.OPERATIONS,
        *masters.OPERATIONS,
        *administrators.OPERATIONS,
        *dns.OPERATIONS,
        *domain_links.OPERATIONS,
        *domains.OPERATIONS,
        *organisations.OPERATIONS,
        *webhooks.OPERATIONS,
    )
)
require_audit_rules(OPERATIONS)


@OPERATIONS.add("GET", "/openapi.json")
async def get_description(caller: AdministrationCaller, command: NoParameters) -> bytes:
    """Return this description of the API, as OpenAPI 3.1."""
    return _make_description()


@lru_cache
def _make_description() -> bytes:
    return json.dumps(make_document(OPERATIONS, BASE, events=webhooks.EVENTS), ensure_ascii=False).encode()
