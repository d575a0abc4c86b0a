"""The operation that ends a domain."""

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.domains import find_removal_obstacle, release_members, remove_domain
from sora.administration.operations.quotas import OneDomain
from sora.core.addressing.address import format_names
from sora.core.errors import Impossible
from sora.rest.operation import OperationList

OPERATIONS = OperationList()
NEW_DOMAIN_HELP = "Whether an address may be the first of its domain, which is then served here."


@attrs.frozen
class RetiredDomain:
    """What was removed of a domain."""

    removed: tuple[str, ...]


@attrs.frozen
class DomainRemovalCheck:
    """Whether others still need what would end with a domain."""

    obstacle: str | None
    """What they use, and how to keep it. Null: nothing."""


@OPERATIONS.add("GET", "/domains/{domain}/removal", in_domain=False)
async def check_domain_removal(caller: AdministrationCaller, command: OneDomain) -> DomainRemovalCheck:
    """Tell whether people of linked domains use the shared mailboxes or groups of a domain, which stops its removal."""
    return DomainRemovalCheck(await find_removal_obstacle(caller, command.domain))


@OPERATIONS.add("DELETE", "/domains/{domain}", in_domain=False, also_recorded_as=("domains remove",))
async def retire_domain(caller: AdministrationCaller, command: OneDomain) -> RetiredDomain:
    """Remove what remains of a domain without accounts: its shared mailboxes, groups, links, aliases and rights.

    So nothing passes between its former owner and the next one. Its people become outside addresses in the forwards of
    other domains, also those who were deleted long ago: remove these from the forwards first.
    """
    if obstacle := await find_removal_obstacle(caller, command.domain):
        raise Impossible(obstacle)
    removed = await remove_domain(caller, command.domain)
    if places := await release_members(caller, command.domain):
        caller.notices.add(
            f"the people of {command.domain} are outside addresses now and get list mail: {format_names(places)}"
        )
    return RetiredDomain(removed)
