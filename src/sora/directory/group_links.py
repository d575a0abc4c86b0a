"""Links and releases one group on an operator's word, where a sync would have to guess."""

from sora.core.accounts.account_name import normalize_account_name
from sora.core.errors import AccountExists, DirectoryUnavailable, Impossible, NoSuchAccount
from sora.directory.group_plan import list_members
from sora.directory.people import DirectoryGroup, make_group_name
from sora.directory.sync import list_all_links
from sora.directory.user_directory import UserDirectory
from sora.storage.interfaces.directory_links import GroupLink, GroupUpdate, StoredGroup
from sora.storage.interfaces.grants import GROUP_PREFIX


async def link_group(directory: UserDirectory, identifier: str, name: str | None) -> DirectoryGroup:
    """Give a group the name and the members of the directory's group `name`, by default its own. Returns that entry."""
    row, rows = await _find_group(directory, identifier)
    listing = await directory.client.list_entries()
    if listing.groups_failure:
        raise DirectoryUnavailable(listing.groups_failure)
    wanted = row.name if name is None else make_group_name(name)
    entries = [entry for entry in listing.groups or () if entry.name == wanted]
    if wanted is None or len(entries) != 1:
        raise Impossible(
            f"the directory has {len(entries)} usable groups with the name {name or row.name}, "
            "but exactly one is needed"
        )
    [entry] = entries
    for other in rows:
        is_linked = bool(entry.id) and other.link is not None and other.link.directory_id == entry.id
        if other.id != row.id and other.domain == row.domain and (is_linked or other.name == wanted):
            raise AccountExists(f"{other.identifier} has the name or the link of {entry.label}: delete it first")
    members = list_members(listing, await list_all_links(directory.links)).get(row.domain, {}).get(entry, frozenset())
    leaving = frozenset() if row.link is None else row.link.members - members
    await directory.links.update_groups([GroupUpdate(row, wanted, GroupLink(entry.id, members), members, leaving)])
    return entry


async def unlink_group(directory: UserDirectory, identifier: str) -> None:
    """Make a group a local one, with the members that it has."""
    row, _ = await _find_group(directory, identifier)
    if row.link is None:
        raise Impossible(f"{row.identifier} is a local group already: it is not linked with the user directory")
    await directory.links.update_groups([GroupUpdate(row, row.name, None)])


async def _find_group(directory: UserDirectory, identifier: str) -> tuple[StoredGroup, list[StoredGroup]]:
    """Return the group `$name@domain`, and all groups."""
    await directory.links.restore_links()
    rows = await directory.links.list_groups()
    wanted = GROUP_PREFIX + normalize_account_name(identifier.removeprefix(GROUP_PREFIX))
    for row in rows:
        if row.identifier == wanted:
            return row, rows
    raise NoSuchAccount(f"this cell has no group {wanted}")
