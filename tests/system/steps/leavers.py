"""People leave and return. `directory.py` has those whom the user directory lets leave."""

from functools import partial

from tests.support.blocking_clients import eventually, expect
from tests.system.checks import check_accounts, check_mail, check_relay
from tests.system.model import OUTSIDE, Person
from tests.system.steps.mail import deliver
from tests.system.steps.people import expect_refusal, is_local, set_suspension
from tests.system.steps.table import step
from tests.system.world import World


def _leave(world: World, person: Person, successor: Person | None) -> None:
    if OUTSIDE in person.targets:
        # A copy that is still in the queue would wait there (sending-rules.md).
        eventually(partial(check_relay, world))
    if successor is None:
        command = "accounts leave --email {email} --refuse --yes"
        world.operate(person, command, "POST /accounts/{email}/leave", refuse=True)
    else:
        command = "accounts leave --email {email} --successor {successor} --yes"
        world.operate(person, command, "POST /accounts/{email}/leave", successor=successor.address)
    world.end_sign_ins(person)
    world.model.let_leave(person)
    person.targets, person.keeps_copy = [] if successor is None else [successor.name], True
    for one in world.model.list_present():
        if one.is_list and person.name in one.targets:
            one.targets.remove(person.name)


@step(2)
def leave_and_return(world: World) -> None:
    """A person leaves, and their mail goes to a successor or is refused. The return brings no app password back."""
    person = world.pick_user(is_local)
    successor = world.pick_user(lambda one: one is not person and not one.targets) if world.chance(70) else None
    phones = list(person.app_passwords.values())
    _leave(world, person, successor)
    expect_refusal(world, person.address, person.password)
    eventually(partial(check_accounts, world))
    if successor is None:
        reply = world.send_letter(person.address, world.make_letter())
        expect(reply.startswith("550"), f"a leaver's mail is not refused: {person.address}: {reply}")
    else:
        deliver(world, person.address)
        eventually(partial(check_mail, world, successor))

    set_suspension(world, person, is_suspended=False)
    person.has_left, person.targets = False, []
    for phone in phones:
        expect_refusal(world, person.address, phone)
