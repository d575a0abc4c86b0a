"""Operations on groups, which can be granted rights, and on mailboxes that belong to a domain."""

from collections.abc import Collection
from contextlib import suppress
from http import HTTPStatus

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.cells import list_all_groups, list_domain_services, list_group_parts
from sora.administration.group_members import GroupChange, plan_group_changes
from sora.administration.operations.mailboxes import NAME, RIGHTS, Mailbox, make_mailbox_answer, parse_given_rights
from sora.administration.operations.quotas import OneDomain
from sora.administration.parameters import ADDRESS, ADDRESS_PATTERN, DOMAIN, make_address_parser
from sora.core.accounts.account_name import normalize_account_name
from sora.core.errors import AccountExists, Impossible, NoSuchAccount
from sora.core.mailbox.rights import LETTERS
from sora.mail.mailbox.mailbox_rules import validate_mailbox_name
from sora.rest.operation import OperationList, body, path, query
from sora.rest.value_kinds import AuditRule, ValueRole, list_of, text, without_length
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME, GROUP_PREFIX

OPERATIONS = OperationList()
_MEMBERS = list_of(ADDRESS, 1_000)


def _parse_group_name(value: str) -> str:
    return GROUP_PREFIX + normalize_account_name(value.removeprefix(GROUP_PREFIX))


GROUP_NAME = without_length(
    text(
        3,
        512,
        check=make_address_parser(_parse_group_name),
        pattern=ADDRESS_PATTERN.replace("^", "^\\$?", 1),
        examples=["$sales@example.org"],
        role=ValueRole.GROUP,
        audit=AuditRule.VALUE,
    )
)


@attrs.frozen
class MemberGroup:
    """A group, written `$name@domain`, with the addresses of its members."""

    group: str
    members: tuple[str, ...]


@attrs.frozen
class MemberGroups:
    """All groups."""

    groups: tuple[MemberGroup, ...]


@attrs.frozen
class ListGroups:
    domain: str | None = query(DOMAIN, "Only groups of this domain.", None)


@OPERATIONS.add("GET", "/groups", is_routed=False)
async def list_groups(caller: AdministrationCaller, command: ListGroups) -> MemberGroups:
    """List groups with their members."""
    domain = command.domain or caller.key.domain
    groups = await list_all_groups(caller, domain)
    return MemberGroups(tuple(MemberGroup(*group) for group in groups.items()))


@attrs.frozen
class GroupNames:
    """The groups of a domain, without their members."""

    groups: tuple[str, ...]


@OPERATIONS.add("GET", "/domains/{domain}/groups", is_routed=False)
async def list_group_names(caller: AdministrationCaller, command: OneDomain) -> GroupNames:
    """List the names of a domain's groups."""
    names: set[str] = set()
    for services in await list_domain_services(caller, command.domain):
        names.update(await services.store.grants.list_group_names(command.domain))
    return GroupNames(tuple(sorted(names)))


@attrs.frozen
class OneGroup:
    group: str = path(GROUP_NAME, "The group.")


async def _read_group(caller: AdministrationCaller, group: str) -> MemberGroup:
    members_by_group = await list_all_groups(caller, group.rpartition("@")[2])
    return MemberGroup(group, members_by_group.get(group, ()))


@attrs.frozen
class CreateGroup:
    group: str = path(GROUP_NAME, "The group.", role=ValueRole.GROUP | ValueRole.CLAIMS_DOMAIN)
    members: tuple[str, ...] = body(_MEMBERS, "Its first members.", (), role=ValueRole.IN_DOMAIN)

    @property
    def memberships(self) -> dict[str, bool]:
        """For each named address, whether it is a member afterwards."""
        return dict.fromkeys(self.members, True)


@attrs.frozen
class UpdateGroup(OneGroup):
    added_members: tuple[str, ...] = body(_MEMBERS, "Accounts that join.", (), role=ValueRole.IN_DOMAIN)
    removed_members: tuple[str, ...] = body(_MEMBERS, "Accounts that leave.", (), role=ValueRole.IN_DOMAIN)

    @property
    def memberships(self) -> dict[str, bool]:
        """For each named address, whether it is a member afterwards."""
        return dict.fromkeys(self.removed_members, False) | dict.fromkeys(self.added_members, True)


def _list_member_changes(command: CreateGroup | UpdateGroup) -> list[tuple[str, OneMember]]:
    return [
        ("add member" if is_member else "remove member", OneMember(group=command.group, email=address))
        for address, is_member in command.memberships.items()
    ]


@OPERATIONS.add(
    "PUT",
    "/groups/{group}",
    status=HTTPStatus.CREATED,
    also_recorded_as=("groups create",),
    list_side_effects=_list_member_changes,
)
async def create_group(caller: AdministrationCaller, command: CreateGroup) -> MemberGroup:
    """Create a group. If one of its members is refused, nothing is created."""
    domain = command.group.rpartition("@")[2]
    if (main_domain := (await caller.services.store.domains.read_alias_domains()).get(domain)) is not None:
        raise Impossible(f"{domain} is an alias of {main_domain}: create the group there")
    if await list_group_parts(caller, command.group):
        raise AccountExists("the group already exists").with_cause("groupExists")
    group_id = None
    changes = await plan_group_changes(caller, command.group, command.memberships)
    for change in changes or [GroupChange(caller, command.group)]:
        group_id = await change.commit(group_id)
    return await _read_group(caller, command.group)


@OPERATIONS.add("PATCH", "/groups/{group}", list_side_effects=_list_member_changes)
async def update_group(caller: AdministrationCaller, command: UpdateGroup) -> MemberGroup:
    """Add and remove members. If one of them is refused, nothing is changed."""
    if not (parts := await list_group_parts(caller, command.group)):
        raise NoSuchAccount(f"there is no group {command.group}").with_cause("unknownGroup", group=command.group)
    for change in await plan_group_changes(caller, command.group, command.memberships):
        for address, is_member in change.memberships.items():
            if not is_member:
                await warn_of_next_sync(change.caller, [command.group], address)
        await change.commit(parts[0][1])
    return await _read_group(caller, command.group)


async def warn_of_next_sync(caller: AdministrationCaller, groups: Collection[str], member: str | None = None) -> None:
    """Give a notice for each group that the user directory would make again, or add `member` to again."""
    directory = caller.services.storage.user_directory
    if directory is None or not groups:
        return
    for group in await directory.links.list_groups():
        if group.identifier not in groups or group.link is None or not group.link.members:
            continue
        if member is None:
            caller.notices.add(f"the next sync makes {group.identifier} again: change the user directory too")
        elif (await caller.services.store.accounts.read_account(member)).id in group.link.members:
            caller.notices.add(
                f"the next sync adds {member} to {group.identifier} again: change the user directory too"
            )


@OPERATIONS.add("DELETE", "/groups/{group}", also_recorded_as=("groups delete",))
async def delete_group(caller: AdministrationCaller, command: OneGroup) -> None:
    """Delete a group and all its rights."""
    await warn_of_next_sync(caller, [command.group])
    for services in [services for services, _ in await list_group_parts(caller, command.group)] or [caller.services]:
        await services.store.grants.delete_group(command.group)


@attrs.frozen
class OneMember(OneGroup):
    email: str = path(ADDRESS, "An account of the group's domain, or of a linked one.")


@OPERATIONS.add(
    "PUT",
    "/groups/{group}/members/{email}",
    also_recorded_as=("groups add", "create profile: joined_groups", "update profile: joined_groups"),
)
async def add_member(caller: AdministrationCaller, command: OneMember) -> MemberGroup:
    """Add an account to a group."""
    return await _change_membership(caller, command, member=True)


@OPERATIONS.add(
    "DELETE", "/groups/{group}/members/{email}", also_recorded_as=("groups remove", "update profile: left_groups")
)
async def remove_member(caller: AdministrationCaller, command: OneMember) -> MemberGroup:
    """Remove an account from a group."""
    await warn_of_next_sync(caller, [command.group], command.email)
    return await _change_membership(caller, command, member=False)


async def _change_membership(caller: AdministrationCaller, command: OneMember, *, member: bool) -> MemberGroup:
    grants = caller.services.store.grants
    if member and caller.services.cells is not None and (parts := await list_group_parts(caller, command.group)):
        # The member's cell gets its part of the group with the first member.
        await caller.find_account(command.email)
        with suppress(AccountExists):
            await grants.create_group(command.group, permanent_id=parts[0][1])
    await grants.set_group_membership(command.group, command.email, member=member)
    return await _read_group(caller, command.group)


# ------------------------------------------------------------ mailboxes of a domain


@attrs.frozen
class CreateShared:
    domain: str = path(DOMAIN, "The domain.", role=ValueRole.CLAIMED_DOMAIN)
    name: str = body(NAME, "The name; `/` separates levels. Missing parents are created.")
    email: str | None = body(ADDRESS, "An account of the domain that gets rights in the mailbox.", None)
    rights: str = body(RIGHTS, "The rights of that account.", LETTERS)


@OPERATIONS.add("POST", "/domains/{domain}/mailboxes", status=HTTPStatus.CREATED, also_recorded_as=("shared create",))
async def create_shared_mailbox(caller: AdministrationCaller, command: CreateShared) -> Mailbox:
    """Create a mailbox of a domain. Without `email` nobody sees it until rights are granted.

    It belongs to the account `(shared)@DOMAIN`, whose mailboxes are listed, shared and deleted like others.
    """
    creator = None
    if command.email is not None:
        row = await caller.find_account_to_open(command.email)
        domains = await caller.services.store.domains.list_organisation_domains(command.domain)
        if row.address.rpartition("@")[2] not in domains:
            raise Impossible(f"{command.email} is not in the domain {command.domain}")
        creator = row.id
    store = caller.services.store
    name = validate_mailbox_name(command.name)
    await store.grants.create_domain_mailbox(command.domain, name, parse_given_rights(caller, command.rights), creator)
    owner = await store.accounts.read_account(f"{DOMAIN_OWNER_NAME}@{command.domain}")
    return make_mailbox_answer(await caller.services.mailboxes.find(owner.id, name))
