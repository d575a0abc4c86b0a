"""Team mailboxes, and the right to send as another account."""

from tests.model.account import ModelMailbox
from tests.support.blocking_clients import expect
from tests.system.checks import check_imap, check_senders
from tests.system.model import Person, Team
from tests.system.steps.people import is_local
from tests.system.steps.table import step
from tests.system.world import ClientMemory, World, require


def _pick_sender(world: World, owner: Person) -> Person | Team:
    """Choose a colleague who can sign in, or a local group."""
    model = world.model
    groups = [one for one in model.teams.values() if not one.is_from_directory and owner.cell == model.home]
    people = [one for one in model.list_present() if one.cell == owner.cell and one is not owner and one.can_sign_in]
    return world.pick(groups if groups and world.chance(40) else people)


def _check_users(world: World, names: set[str]) -> None:
    for person in world.model.list_present():
        if person.name in names and person.can_sign_in:
            check_imap(world, person, world.memories.setdefault(person.name, ClientMemory()))
            check_senders(world, person)


@step(3)
def change_sending_right(world: World) -> None:
    owner = world.pick_person(lambda one: not one.is_list)
    sender = _pick_sender(world, owner)
    if sender.name in owner.senders:
        doors = "send-as revoke {email} {identifier}", "DELETE /accounts/{email}/senders/{identifier}"
    else:
        doors = "send-as grant {email} {identifier}", "PUT /accounts/{email}/senders/{identifier}"
    world.operate(owner, *doors, identifier=sender.address)
    owner.senders ^= {sender.name}
    world.touched = dict.fromkeys([*getattr(sender, "members", [sender.name]), *world.touched])


def _set_membership(team: Person, member: Person | Team, *, is_member: bool) -> None:
    for names in (team.senders, *(team.readers.setdefault(one, set()) for one in team.mail.mailboxes.values())):
        (names.add if is_member else names.discard)(member.name)


def _change_member(world: World, team: Person, member: Person | Team, *, is_member: bool) -> None:
    if world.chance(20):
        command = "teams add {email} {member}" if is_member else "teams remove {email} {member}"
        world.run_command(command, team.cell, email=team.address, member=member.address)
    else:
        change = {"added_members" if is_member else "removed_members": [member.address]}
        world.call_api("PATCH /teams/{email}", team.cell, email=team.address, **change)
    _set_membership(team, member, is_member=is_member)


@step(1.5)
def work_in_team(world: World) -> None:
    """An account becomes a team, gets a further folder, loses and regains its member, and is a person's again."""
    team = world.pick_user(lambda one: is_local(one) and not one.targets and not one.senders)
    member = _pick_sender(world, team)
    require("Orders" not in team.mail.mailboxes and "Sent" in team.mail.mailboxes)
    users = set(getattr(member, "members", [member.name])) - {team.name}
    if world.chance(20):
        world.run_command(
            "teams create {email} {member} --existing", team.cell, email=team.address, member=member.address
        )
    else:
        world.call_api("POST /teams", team.cell, email=team.address, members=[member.address], existing=True)
    world.end_sign_ins(team)
    team.app_passwords.clear()
    for other in world.model.people.values():
        other.senders.discard(team.name)
    expect(world.try_imap(team.address, str(team.password)) is None, f"somebody signs in as a team: {team.address}")

    world.call_api("POST /accounts/{email}/mailboxes", team.cell, email=team.address, name="Orders")
    team.mail.mailboxes["Orders"] = ModelMailbox()
    _set_membership(team, member, is_member=True)
    _check_users(world, users)
    for is_member in (False, True):
        _change_member(world, team, member, is_member=is_member)
        _check_users(world, users)

    world.operate(team, "teams dissolve {email} --yes", "DELETE /teams/{email}")
    _set_membership(team, member, is_member=False)
    team.password = f"password-{world.number}"
    world.call_api("PATCH /profiles/{email}", team.cell, email=team.address, status="active", password=team.password)
