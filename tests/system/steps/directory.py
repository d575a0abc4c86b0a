"""Changes in a real slapd, each followed by `directory sync`."""

import time
from datetime import UTC, datetime

from tests.support.blocking_clients import eventually, expect
from tests.system.installation import GROUPS, PEOPLE
from tests.system.model import DOMAIN, Person, Team
from tests.system.steps.mail import deliver
from tests.system.steps.people import expect_refusal, is_local
from tests.system.steps.table import step
from tests.system.world import World, require

_ADDRESSES = [f"staff{number}@{DOMAIN}" for number in range(7)]
_TITLES = ("board", "support", "works")
_CLASSES = ["inetOrgPerson", "inetLocalMailRecipient", "extensibleObject"]


def sync_directory(world: World, options: str = "") -> str:
    """Run the sync in each cell. Its exit code is not 0 while losses are held, or if there are conflicts."""

    def sync(cell: str) -> str:
        output = world.try_command(f"directory sync {options}", cell)[1]
        expect("is running" not in output, f"the directory is not synced: {output}")
        return output

    return "".join(eventually(lambda: sync(cell)) for cell in world.settings.cells)  # noqa: B023


def _make_name(one: Person | Team) -> str:
    return f"uid={one.name},{PEOPLE}" if isinstance(one, Person) else f"cn={one.title},{GROUPS}"


def _change_entry(world: World, one: Person | Team, **attributes: str | list[str]) -> None:
    world.record(f"ldapmodify {_make_name(one)}: {attributes}")
    world.installation.slapd.change(_make_name(one), **attributes)


def _add_entry(world: World, one: Person | Team, **attributes: str | list[str]) -> None:
    world.record(f"ldapadd {_make_name(one)}: {attributes}")
    world.installation.slapd.add(_make_name(one), **attributes)


def _describe_password(person: Person) -> dict[str, str]:
    """`description` has the time of the password, which the overlay ppolicy would keep in pwdChangedTime."""
    return {"userPassword": str(person.password), "description": f"{datetime.now(UTC):%Y%m%d%H%M%S}Z"}


def _list_staff(world: World) -> list[Person]:
    return [person for person in world.model.list_present() if person.is_from_directory]


def _pick_staff(world: World) -> Person:
    return world.pick_user(lambda one: one.is_from_directory)


def _pick_free_address(world: World) -> str:
    require(world.settings.has_directory)
    return world.pick(address for address in _ADDRESSES if world.model.find_holder(address) is None)


@step(1.2)
def hire_person(world: World) -> None:
    require(len(_list_staff(world)) < 5)
    name, password = f"person{world.number}", f"password-{world.number}"
    addresses = [_pick_free_address(world), f"{name}@{DOMAIN}"]
    person = Person(name, addresses, world.model.home, password, is_from_directory=True)
    mail = {"mail": addresses[0], "mailLocalAddress": addresses[1]}
    _add_entry(world, person, objectClass=_CLASSES, cn=name, sn=name, **mail, **_describe_password(person))
    world.model.people[name] = person
    if world.chance(30):
        sync_directory(world)
    else:
        deliver(world, person.address)


@step(0.3)
def hire_person_with_taken_address(world: World) -> None:
    """The sync must name the conflict, or the newcomer's mail would go to somebody else unnoticed."""
    require(world.settings.has_directory)
    address = world.pick(one for one in world.pick_person(is_local).addresses if not one.startswith("*"))
    person = Person(f"person{world.number}", [address], "")
    _add_entry(world, person, objectClass=_CLASSES, cn=person.name, sn=person.name, mail=address)
    expect(address in sync_directory(world), f"the sync hides a conflict: {address}")
    world.record(f"ldapdelete {_make_name(person)}")
    world.installation.slapd.admin.delete_s(_make_name(person))


@step(0.9)
def change_directory_address(world: World) -> None:
    """A person gets a new address, or two people of a cell swap theirs."""
    person = _pick_staff(world)
    others = [one for one in _list_staff(world) if one is not person and one.cell == person.cell and one.can_sign_in]
    if others and world.chance(40):
        other = world.pick(others)
        person.addresses[0], other.addresses[0] = other.address, person.address
        _change_entry(world, other, mail=other.address)
    else:
        person.addresses[0] = _pick_free_address(world)
    _change_entry(world, person, mail=person.address)
    sync_directory(world, "--force")


@step(0.6)
def change_directory_password(world: World) -> None:
    person = _pick_staff(world)
    former, person.password = person.password, f"password-{world.number}"
    # The time of a password has whole seconds.
    time.sleep(1)
    _change_entry(world, person, **_describe_password(person))
    sync_directory(world)
    world.end_sign_ins(person)
    expect_refusal(world, person.address, former)


def _set_disabled(world: World, person: Person, *, is_disabled: bool) -> None:
    _change_entry(world, person, shadowExpire=["1"] if is_disabled else [])
    sync_directory(world)
    if is_disabled:
        world.end_sign_ins(person)
        expect_refusal(world, person.address, world.pick([person.password, *person.app_passwords.values()]))
        world.model.let_leave(person)
    else:
        person.is_suspended = person.has_left = False


@step(0.9)
def dismiss_or_reinstate_person(world: World) -> None:
    person = world.pick_person(lambda one: one.is_from_directory)
    _set_disabled(world, person, is_disabled=not person.is_suspended)


@step(0.4)
def lose_directory_attribute(world: World) -> None:
    """A wrong access rule hides everybody's aliases for a while. That must not delay a dismissal."""
    person, staff = _pick_staff(world), _list_staff(world)
    for one in staff:
        _change_entry(world, one, mailLocalAddress=[])
    _set_disabled(world, person, is_disabled=True)
    status = world.call_api("GET /accounts/{email}", person.cell, email=person.address)["status"]
    expect(status == "suspended", f"a disabled person stays active: {person.address}")
    for one in staff:
        _change_entry(world, one, mailLocalAddress=one.addresses[1])
    # A disabled entry can lose an alias, but only an enabled one gives it back.
    for one in staff:
        if one.has_left:
            _set_disabled(world, one, is_disabled=False)


def _pick_free_title(world: World) -> str:
    return world.pick(set(_TITLES) - {team.title for team in world.model.teams.values()})


def _pick_team(world: World) -> Team:
    return world.pick(team for team in world.model.teams.values() if team.is_from_directory)


@step(0.9)
def create_directory_group(world: World) -> None:
    person = world.pick_person(lambda one: one.is_from_directory and one.cell == world.model.home)
    require(sum(team.is_from_directory for team in world.model.teams.values()) < 2)
    team = Team(f"team{world.number}", _pick_free_title(world), {person.name}, is_from_directory=True)
    _add_entry(world, team, objectClass="groupOfNames", member=_make_name(person))
    world.model.teams[team.name] = team
    sync_directory(world)


@step(1.2)
def change_directory_group_member(world: World) -> None:
    team = _pick_team(world)
    team.members ^= {world.pick_person(lambda one: one.is_from_directory and {one.name} != team.members).name}
    _change_entry(world, team, member=[_make_name(world.model.people[name]) for name in sorted(team.members)])
    sync_directory(world, "--force")


@step(0.9)
def rename_directory_group(world: World) -> None:
    team, title = _pick_team(world), _pick_free_title(world)
    world.record(f"ldapmodrdn -r {_make_name(team)} cn={title}")
    world.installation.slapd.admin.rename_s(_make_name(team), f"cn={title}")
    team.title = title
    world.touched = dict.fromkeys(sorted(team.members))
    sync_directory(world)
