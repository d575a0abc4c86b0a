"""The operation that ends a domain."""

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.domains import release_members, remove_domain
from sora.administration.operations.quotas import OneDomain
from sora.administration.owners import format_names
from sora.rest.operation import OperationList

OPERATIONS = OperationList()
NEW_DOMAIN_HELP = "Whether an address may be the first of its domain, which is then served here."


@attrs.frozen
class RetiredDomain:
    """What was removed of a domain."""

    removed: tuple[str, ...]


@OPERATIONS.add("DELETE", "/domains/{domain}", in_domain=False, also_recorded_as=("domains remove",))
async def retire_domain(caller: AdministrationCaller, command: OneDomain) -> RetiredDomain:
    """Remove what remains of a domain without accounts: its shared mailboxes, groups, links, aliases and rights.

    So nothing passes between its former owner and the next one. Its people become outside addresses in the forwards of
    other domains, also those who were deleted long ago: remove these from the forwards first.
    """
    removed = await remove_domain(caller, command.domain)
    if lists := await release_members(caller, command.domain):
        caller.notices.add(
            f"the people of {command.domain} are outside addresses now in these lists: {format_names(lists)}"
        )
    return RetiredDomain(removed)
