"""Operations on team mailboxes: accounts without a sign-in, whose members have their folders and send as them."""

from http import HTTPStatus
from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller
from sora.administration.cells import list_domain_services
from sora.administration.operations.sending_rights import SENDERS
from sora.administration.parameters import DOMAIN, NEW_ADDRESS, PERSON_NAME, OneAccount, page_size
from sora.administration.teams import (
    change_members,
    end_team,
    form_team,
    has_sharing,
    require_team,
)
from sora.core.accounts.account_states import AccountState
from sora.rest.operation import OperationList, body, query
from sora.rest.value_kinds import BOOLEAN, AuditRule, ValueRole, text

OPERATIONS = OperationList()

BODY_MAX: Final = 1_048_576


@attrs.frozen
class TeamSummary:
    """A team mailbox with its members: addresses, and groups as `$name@domain`."""

    email: str
    members: tuple[str, ...]
    is_unread: bool
    """Whether none of its members can sign in, so that nobody reads its mail."""


@attrs.frozen
class TeamMailbox(TeamSummary):
    """A team mailbox with the people who act for it."""

    name: str
    state: AccountState
    people: tuple[str, ...]
    """The active accounts that may send as the team: members, those of its groups, and those with only that right."""
    has_sharing: bool
    """Whether the configuration lets the members open the team's folders."""


@attrs.frozen
class TeamSummaries:
    """A page of teams."""

    teams: tuple[TeamSummary, ...]
    next_after: str | None


@attrs.frozen
class ListTeams:
    after: str = query(text(0, 600), "The next_after of the previous page.", "")
    limit: int = page_size()
    domain: str | None = query(DOMAIN, "Only teams of this domain.", None)


@OPERATIONS.add("GET", "/teams", is_routed=False)
async def list_teams(caller: AdministrationCaller, command: ListTeams) -> TeamSummaries:
    """List team mailboxes by address, with their members."""
    domain, teams = command.domain or caller.key.domain, []
    for services in await list_domain_services(caller, domain):
        rights = services.store.sending_rights
        for id, address in await rights.list_teams(domain=domain, after=command.after, limit=command.limit + 1):
            members = [right.identifier for right in await rights.list_rights(id) if right.is_member]
            is_unread = not await rights.list_active_senders(id, members_only=True)
            teams.append(TeamSummary(address, tuple(members), is_unread))
    page = sorted(teams, key=lambda team: team.email)[: command.limit]
    return TeamSummaries(tuple(page), page[-1].email if len(teams) > len(page) else None)


@OPERATIONS.add("GET", "/teams/{email}")
async def get_team(caller: AdministrationCaller, command: OneAccount) -> TeamMailbox:
    """Show a team mailbox."""
    row, store = await caller.find_account(command.email), caller.services.store
    require_team(row)
    return TeamMailbox(
        email=row.address,
        members=tuple(one.identifier for one in await store.sending_rights.list_rights(row.id) if one.is_member),
        name=(await store.identities.list_identities(row.id))[0].settings.name,
        state=row.state,
        is_unread=not await store.sending_rights.list_active_senders(row.id, members_only=True),
        people=tuple(await store.sending_rights.list_active_senders(row.id)),
        has_sharing=has_sharing(caller),
    )


@attrs.frozen
class CreateTeam:
    email: str = body(NEW_ADDRESS, "The team's address.", role=ValueRole.NEW_OR_EXISTING_ACCOUNT)
    members: tuple[str, ...] = body(SENDERS, "Accounts and groups of the same organisation.", ())
    name: str | None = body(PERSON_NAME, "The name that recipients see.", None, audit=AuditRule.VALUE)
    existing: bool = body(
        BOOLEAN,
        "Turn the account with this address into the team. The members get its mail, and its sign-ins end.",
        False,
    )


@OPERATIONS.add("POST", "/teams", status=HTTPStatus.CREATED, body_max=BODY_MAX, also_recorded_as=("teams create",))
async def create_team(caller: AdministrationCaller, command: CreateTeam) -> TeamMailbox:
    """Create a team mailbox with its members, or turn an account into one: all of it, or nothing."""
    await form_team(caller, command.email, command.members, name=command.name, existing=command.existing)
    return await get_team(caller, OneAccount(email=command.email))


@attrs.frozen
class UpdateTeam(OneAccount):
    added_members: tuple[str, ...] = body(SENDERS, "Accounts and groups that get the folders and may send.", ())
    removed_members: tuple[str, ...] = body(SENDERS, "Members that lose both.", ())


@OPERATIONS.add(
    "PATCH",
    "/teams/{email}",
    body_max=BODY_MAX,
    also_recorded_as=(
        "teams add: members",
        "teams remove: members",
        "update profile: added_members",
        "update profile: removed_members",
    ),
)
async def update_team(caller: AdministrationCaller, command: UpdateTeam) -> TeamMailbox:
    """Add and remove members of a team mailbox: all of them, or none."""
    await change_members(caller, command.email, command.added_members, command.removed_members)
    return await get_team(caller, command)


@OPERATIONS.add("DELETE", "/teams/{email}", also_recorded_as=("teams dissolve",))
async def dissolve_team(caller: AdministrationCaller, command: OneAccount) -> None:
    """Remove all members of a team mailbox, and make it a suspended account of a person. Its mail stays."""
    await end_team(caller, command.email)
