"""Runs each operation in the cell of its account or domain, and for the present owner of that domain."""

from collections.abc import Iterator
from typing import Any, Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.rest.operation import Operation

_ROUTING_FIELDS: Final = ("email", "user_email", "owner", "account", "recipient", "group", "domain")
"""Parameters that name an account or a domain. The first one that is given decides."""
_UNROUTED_MODULES: Final = frozenset({"account_tables", "masters", "proxies", "throttle"})
"""Their operations concern the asked node or its own cell, whichever names they are given."""
_LISTS_OVER_CELLS: Final = frozenset(
    {"list_accounts", "list_domain_accounts", "list_forwards", "review_forwards", "list_groups"}
    | {"list_account_summaries", "list_group_names", "list_waiting_messages", "list_teams"}
)


_CLAIMING_FIELDS: Final = {
    **dict.fromkeys(("create_account", "create_profile"), ("email", "aliases")),
    **dict.fromkeys(("create_team", "set_forward"), ("email",)),
    **dict.fromkeys(("set_administrator", "add_master"), ("domains",)),
    **dict.fromkeys(("create_api_key", "set_domain_quota", "add_alias_domain", "create_shared_mailbox"), ("domain",)),
    **dict.fromkeys(("set_factor_requirement", "set_main_password_rule"), ("domain",)),
    "update_profile": ("aliases",),
    "add_alias": ("alias",),
    "create_group": ("group",),
    "link_domains": ("domain", "other_domain"),
    "rename_domain": ("main_domain",),
}
"""The parameters by which the provider may give a domain to its next owner."""


async def route_caller(caller: AdministrationCaller, operation: Operation[Any], command: Any) -> AdministrationCaller:
    """Return the caller with the services of the cell that a command concerns. Raises temporary errors."""
    # Reading and removing need no account for a person who has none yet.
    caller = attrs.evolve(caller, provides_accounts=operation.changes and operation.method != "DELETE", notices=set())
    if caller.is_provider and operation.name in _CLAIMING_FIELDS:
        from sora.administration.organisations import end_former_owners

        await end_former_owners(caller, list_values(command, *_CLAIMING_FIELDS[operation.name]))
    cells = caller.services.cells
    module = operation.handler.__module__.rpartition(".")[2]
    if cells is None or module in _UNROUTED_MODULES or operation.name in _LISTS_OVER_CELLS:
        return caller
    names = (getattr(command, field, None) for field in _ROUTING_FIELDS)
    name = next((name for name in names if isinstance(name, str)), caller.key.domain)
    if name is None:
        return caller
    is_new = operation.name in ("create_account", "create_profile", "create_team", "set_forward") or (
        operation.changes and "@" not in name
    )
    return attrs.evolve(caller, services=await cells.find_services(name, is_new=is_new))


def list_values(command: Any, *parameters: str) -> Iterator[str]:
    """Yield the texts that a command has for some parameters."""
    for parameter in parameters:
        value = getattr(command, parameter, None)
        yield from (value,) if isinstance(value, str) else value or ()
