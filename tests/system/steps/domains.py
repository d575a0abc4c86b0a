"""Linked domains, alias domains and renames.

Each step runs the checks in the changed state, and then returns everybody to `DOMAIN`, which the other steps expect.
"""

from tests.support.blocking_clients import eventually, expect
from tests.system import checks
from tests.system.model import DOMAIN, SECOND_DOMAIN, Person
from tests.system.steps.directory import sync_directory
from tests.system.steps.people import give_alias, is_local
from tests.system.steps.table import step
from tests.system.world import World, require

_ALIAS_DOMAIN = "alias.example"


def _change_domains(world: World, command: str, operation: str, **fields: str) -> None:
    if world.chance(30):
        world.run_command(command, **fields)
    else:
        world.call_api(operation, **fields)


def _replace_domain(address: str, domain: str) -> str:
    return f"{address.partition('@')[0]}@{domain}"


def _link_domains(world: World) -> None:
    doors = "domains link {domain} {other_domain} --yes", "PUT /domains/{domain}/links/{other_domain}"
    _change_domains(world, *doors, domain=DOMAIN, other_domain=SECOND_DOMAIN)


def _unlink_domains(world: World) -> None:
    doors = "domains unlink {domain} --yes", "DELETE /domains/{domain}/links"
    _change_domains(world, *doors, domain=world.pick((DOMAIN, SECOND_DOMAIN)))


def _make_primary(world: World, person: Person, address: str) -> None:
    command = "accounts update --email {email} --make-primary"
    world.operate(person, command, "PATCH /accounts/{email}", email=address, make_primary=True)
    person.addresses.sort(key=lambda one: one != address)


def _send_to_alias(world: World, address: str, alias_domain: str) -> None:
    number, written = world.make_letter(), _replace_domain(address, alias_domain)
    world.model.deliver(address, number)
    expect((reply := world.send_letter(written, number))[0] == "2", f"mail is refused: {written}: {reply}")


def _remove_alias_domain(world: World, domain: str) -> None:
    _change_domains(world, "domains remove-alias {domain} --yes", "DELETE /domains/{domain}/alias", domain=domain)


def _can_cross(world: World, person: Person) -> bool:
    """Tell whether a person may live in the second domain. A forward to a group would keep it from being unlinked."""
    return is_local(person) and not any(target in world.model.teams for target in person.targets)


@step(1.2, is_drastic=True)
def live_in_linked_domain(world: World) -> None:
    """A person takes rights, groups and lists into a linked domain, perhaps as a namesake. Unlinking ends rights."""
    model = world.model
    person = world.pick_user(lambda one: _can_cross(world, one))
    former, address = person.address, _replace_domain(world.pick_user(is_local).address, SECOND_DOMAIN)
    give_alias(world, person, address)
    status, _ = world.try_api("PATCH /accounts/{email}", person.cell, email=address, make_primary=True)
    expect(status == 409, f"an account moves into a domain that is not linked: {status}")
    if world.installation.has_cells:
        status, _ = world.try_api(f"PUT /domains/{DOMAIN}/links/{SECOND_DOMAIN}")
        is_spread = len({one.cell for one in model.list_present()}) > 1
        expect(status == 409 or (status == 200 and not is_spread), f"a link with cells is answered with {status}")
    if not world.installation.has_cells or status == 200:
        _link_domains(world)
        _make_primary(world, person, address)
        checks.run_checks(world, None, is_complete=False)
        if world.chance(50):
            _unlink_domains(world)
            model.separate_person(person)
            checks.run_checks(world, None, is_complete=False)
            _link_domains(world)
        _make_primary(world, person, former)
        _unlink_domains(world)
    world.call_api("DELETE /accounts/{email}/aliases/{alias}", person.cell, email=former, alias=address)
    person.addresses.remove(address)


@step(0.6)
def use_alias_domain(world: World) -> None:
    person = world.pick_user(lambda one: not one.targets)
    if world.installation.has_cells:
        status, _ = world.try_api("PUT /domains/{domain}/alias", domain=_ALIAS_DOMAIN, main_domain=DOMAIN)
        expect(status == 409, f"an alias domain with cells is answered with {status}")
        return
    doors = "domains add-alias {domain} --of {main_domain}", "PUT /domains/{domain}/alias"
    _change_domains(world, *doors, domain=_ALIAS_DOMAIN, main_domain=DOMAIN)
    _send_to_alias(world, person.address, _ALIAS_DOMAIN)
    _remove_alias_domain(world, _ALIAS_DOMAIN)
    address = _replace_domain(person.address, _ALIAS_DOMAIN)
    # A letter that a late node accepts would not be in the model, so the account's password is tried instead.
    eventually(lambda: expect(not world.try_imap(address, str(person.password)), f"{address} still signs in"), 3)


@step(0.6, is_drastic=True)
def rename_domain(world: World) -> None:
    """The organisation takes a new name, gets mail under the former one, and takes that back."""
    require(not world.installation.has_cells)
    person = world.pick_user(lambda one: not one.targets)
    for former, present in ((DOMAIN, SECOND_DOMAIN), (SECOND_DOMAIN, DOMAIN)):
        doors = "domains rename {domain} --to {main_domain} --yes", "POST /domains/{domain}/rename"
        _change_domains(world, *doors, domain=former, main_domain=present)
        for one in world.model.people.values():
            one.addresses = [_replace_domain(address, present) for address in one.addresses]
        _send_to_alias(world, person.address, former)
        if world.settings.has_directory:
            sync_directory(world)
        if present != DOMAIN:
            checks.run_checks(world, None, is_complete=False)
    _remove_alias_domain(world, SECOND_DOMAIN)
