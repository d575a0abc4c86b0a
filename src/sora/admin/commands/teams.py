"""`sora-admin teams` and `send-as`: manage team mailboxes, and the right to send as another account."""

from collections.abc import Sequence

import click

from sora.admin.audit_rules import PRIVATE_TEXT, RECORDED_TEXT, reads_only
from sora.admin.client.operation_caller import OperationCaller
from sora.admin.invocation import Invocation, exit_refused, pass_invocation
from sora.admin.parameters import address_callback, domain_callback, new_address_callback
from sora.admin.terminal import confirm, json_option, print_json, print_note, print_rows, print_text, yes_option
from sora.administration.operations.sending_rights import (
    PermittedSenders,
    grant_sending,
    list_senders,
    parse_sender,
    revoke_sending,
)
from sora.administration.operations.teams import (
    TeamMailbox,
    TeamSummary,
    create_team,
    dissolve_team,
    get_team,
    list_teams,
    update_team,
)
from sora.core.errors import SoraError


def _parse_sender(context: click.Context, parameter: click.Parameter, text: str) -> str:
    try:
        return parse_sender(text)
    except ValueError as error:
        hint = "; write a group in quotes, as '$sales@example.org'" if text.startswith("@") else ""
        raise click.BadParameter(f"{text}: {error}{hint}") from None


def _parse_members(context: click.Context, parameter: click.Parameter, texts: Sequence[str]) -> list[str]:
    return [_parse_sender(context, parameter, text) for text in texts]


address_argument = click.argument("email", metavar="ADDRESS", callback=address_callback)
members_argument = click.argument("members", nargs=-1, required=True, callback=_parse_members)
sender_argument = click.argument("identifier", metavar="SENDER", callback=_parse_sender)


def _note_remaining_senders(email: str, removed: Sequence[str], people: Sequence[str]) -> None:
    for identifier in removed:
        if identifier in people:
            print_note(f"{identifier} may still send as {email}, through a group")


def _describe_unread_team(team: TeamSummary) -> str:
    return f"nobody reads the mail of the team {team.email}: add a member"


def _print_team(team: TeamMailbox, *, as_json: bool) -> None:
    if as_json:
        print_json(team)
    else:
        print_text(f"{team.email} {team.state.rules.description}")
        print_text(f"members: {', '.join(team.members) or 'none'}")
        print_text(f"may send: {', '.join(team.people) or 'nobody'}")
    if not team.has_sharing:
        print_note("the members cannot open the team's folders, because shared_mailboxes.enabled is off")
    elif team.is_unread:
        print_note(_describe_unread_team(team))


async def describe_unread_teams(api: OperationCaller) -> list[str]:
    """Return a note for each team whose mail nobody reads."""
    notes: list[str] = []
    after: str | None = ""
    try:
        while after is not None:
            page = await api(list_teams, after=after)
            notes += [_describe_unread_team(team) for team in page.teams if team.is_unread]
            after = page.next_after
    except SoraError as error:
        notes.append(f"run `sora-admin teams list` to see whether a team has lost its last member: {error}")
    return notes


@click.group()
def teams() -> None:
    """Manage team mailboxes: addresses that several people answer.

    Members have all folders of the team, and send from its addresses. A member is an account, or a group such as
    '$sales@example.org'. Nobody signs in as the team.
    """


@teams.command()
@click.argument("email", metavar="ADDRESS", callback=new_address_callback)
@members_argument
@click.option("--name", help="The name that recipients see.", type=RECORDED_TEXT)
@click.option(
    "--existing", is_flag=True, help="Turn the account with this address into the team. The members get all its mail."
)
@json_option
@pass_invocation
def create(
    invocation: Invocation, *, email: str, members: list[str], name: str | None, existing: bool, as_json: bool
) -> None:
    """Create a team mailbox with its members."""
    named = {} if name is None else {"name": name}
    _print_team(invocation.call(create_team, email=email, members=members, existing=existing, **named), as_json=as_json)


@teams.command()
@address_argument
@members_argument
@json_option
@pass_invocation
def add(invocation: Invocation, *, email: str, members: list[str], as_json: bool) -> None:
    """Add members to a team."""
    _print_team(invocation.call(update_team, email=email, added_members=members), as_json=as_json)


@teams.command()
@address_argument
@members_argument
@json_option
@pass_invocation
def remove(invocation: Invocation, *, email: str, members: list[str], as_json: bool) -> None:
    """Remove members from a team. They lose its folders and the right to send."""
    team = invocation.call(update_team, email=email, removed_members=members)
    _print_team(team, as_json=as_json)
    _note_remaining_senders(team.email, members, team.people)


@reads_only(unless="text")
@teams.command()
@address_argument
@click.option("--set", "text", metavar="TEXT", type=PRIVATE_TEXT, help="The new signature; '' for none.")
@pass_invocation
def signature(invocation: Invocation, *, email: str, text: str | None) -> None:
    """Show or set the signature of a team. A member's own one for the team's address wins."""
    from sora.administration.operations.profile_changes import update_profile
    from sora.administration.operations.profiles import get_profile

    if text is not None:
        profile = invocation.call(update_profile, email=email, team_signature=text)
    elif not (profile := invocation.call(get_profile, email=email)).is_team:
        exit_refused(f"{email} is not a team mailbox")
    print_text(profile.team_signature or f"{profile.account.email} has no signature")


@reads_only()
@teams.command()
@address_argument
@json_option
@pass_invocation
def show(invocation: Invocation, *, email: str, as_json: bool) -> None:
    """Show the members of a team."""
    _print_team(invocation.call(get_team, email=email), as_json=as_json)


@reads_only()
@teams.command(name="list")
@click.option("--domain", callback=domain_callback, help="Only the teams of this domain.")
@json_option
@pass_invocation
def list_all_teams(invocation: Invocation, *, domain: str | None, as_json: bool) -> None:
    """List team mailboxes.

    With --json one object a line.
    """

    async def read_teams(api: OperationCaller) -> list[TeamSummary]:
        rows: list[TeamSummary] = []
        after: str | None = ""
        while after is not None:
            page = await api(list_teams, after=after, **({"domain": domain} if domain else {}))
            rows += page.teams
            after = page.next_after
        return rows

    rows = invocation.run_with_api(read_teams)
    print_rows(rows, ("", ""), lambda team: (team.email, ", ".join(team.members)), as_json=as_json)


@teams.command()
@address_argument
@yes_option
@pass_invocation
def dissolve(invocation: Invocation, *, email: str, yes: bool) -> None:
    """Remove all members, and make a team a suspended personal account. Its mail stays."""
    confirm(f"Take {email} away from all its members?", yes=yes)
    invocation.call(dissolve_team, email=email)
    print_text(f"{email} is no longer a team mailbox, and is suspended")


# ------------------------------------------------------------ the right to send


def _print_senders(answer: PermittedSenders) -> None:
    print_text(f"may send as {answer.email}: {', '.join(one.identifier for one in answer.senders) or 'nobody else'}")


@click.group(name="send-as")
def send_as() -> None:
    """Manage who may send from the addresses of another account.

    A SENDER is an account, or a group such as '$sales@example.org'. It gets none of the account's mail.
    """


@send_as.command()
@address_argument
@sender_argument
@pass_invocation
def grant(invocation: Invocation, *, email: str, identifier: str) -> None:
    """Let SENDER send as the account with ADDRESS."""
    _print_senders(invocation.call(grant_sending, email=email, identifier=identifier))


@send_as.command()
@address_argument
@sender_argument
@pass_invocation
def revoke(invocation: Invocation, *, email: str, identifier: str) -> None:
    """End the right of SENDER, also for mail that is scheduled."""
    answer = invocation.call(revoke_sending, email=email, identifier=identifier)
    _print_senders(answer)
    _note_remaining_senders(answer.email, [identifier], answer.people)


@reads_only()
@send_as.command(name="list")
@address_argument
@json_option
@pass_invocation
def list_permitted_senders(invocation: Invocation, *, email: str, as_json: bool) -> None:
    """List who may send as an account.

    With --json one object a line.
    """
    senders = invocation.call(list_senders, email=email).senders
    print_rows(senders, ("", ""), lambda one: (one.identifier, "member" * one.is_member), as_json=as_json)
