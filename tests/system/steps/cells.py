"""Accounts move between cells, and domains are spread."""

import copy
import time
from collections.abc import Callable
from functools import partial

from tests.support import warm
from tests.support.blocking_clients import eventually
from tests.system import checks
from tests.system.model import DOMAIN, Person
from tests.system.steps.table import step
from tests.system.world import World, require


def kill_command(world: World, command: str, cell: str, is_time: Callable[[], object], **fields: str) -> None:
    """Start `sora-admin`, and kill it when its time has come, unless it has ended before."""
    with (world.installation.folder / "killed.log").open("wb") as log:
        program = warm.Program(*world.make_command(command, cell, fields), stdout=log, stderr=log)
    while program.poll() is None and not is_time():
        time.sleep(0.002)
    world.record("kill -9 that command")
    program.kill()
    program.wait()
    world.has_orphans = True


def _find_other_cell(cell: str) -> str:
    return "two" if cell == "one" else "one"


def _is_tied(world: World, person: Person) -> bool:
    """Tell whether a person shares something, or has to do with a group. Such people move only with their domain."""
    model = world.model
    has_rights = any(person.name in names for one in model.people.values() for names in one.readers.values())
    gives_rights = any(person.readers.values())
    has_group = any(person.name in team.members or team.name in person.targets for team in model.teams.values())
    sends = any(person.name in one.senders for one in model.people.values())
    return has_rights or gives_rights or has_group or sends or bool(person.senders)


def _note_move(world: World, person: Person, cell: str) -> None:
    world.departures[person.name] = world.model.day, copy.deepcopy(person)
    person.cell = cell


@step(1.3, is_drastic=True)
def move_account(world: World) -> None:
    _move_account(world, None)


@step(0.5, is_drastic=True)
def kill_move(world: World) -> None:
    """The command is killed in some phase. It is then repeated or undone, or the nodes settle the move."""
    _move_account(world, world.pick(("repeat", "abort", "wait")))


def _move_account(world: World, remedy: str | None) -> None:
    require(world.installation.has_cells)
    person = world.pick_person(lambda one: not _is_tied(world, one))
    command, target = "accounts move --email {email} --to {to}", _find_other_cell(person.cell)
    if remedy:
        moments = [("directory", f"moves WHERE phase = '{phase}'") for phase in ("copying", "switching", "settling")]
        name, rows = world.pick([*moments, (person.cell, "move_marks WHERE state = 'left'")])
        count = partial(world.installation.query, name, f"SELECT count(*) FROM {rows}")
        before = count()
        kill_command(world, command, "one", lambda: count() > before, email=person.address, to=target)
    if remedy == "abort":
        world.try_command("accounts move --email {email} --abort", email=person.address)
    if remedy in ("abort", "wait"):
        world.pass_hour()
        unsettled = partial(
            world.installation.query, "directory", "SELECT FROM moves WHERE phase NOT IN ('done', 'undone')"
        )
        eventually(lambda: checks.expect(not unsettled(), f"a killed move is never settled: {person.address}"), 20)
        if f'"cell": "{target}"' not in world.run_command("cells show {email} --json", email=person.address):
            return
    else:
        world.run_command(command, email=person.address, to=target)
    world.model.doubt_subscriptions(person)
    _note_move(world, person, target)


@step(0.4, is_drastic=True)
def move_domain(world: World) -> None:
    model = world.model
    require(world.installation.has_cells and all(one.cell == model.home for one in model.people.values()))
    model.home = _find_other_cell(model.home)
    world.run_command("accounts move --domain {domain} --to {to}", domain=DOMAIN, to=model.home)
    for person in model.people.values():
        _note_move(world, person, model.home)
    # Groups have moved, which a restore of an earlier backup would not bring back.
    world.backups.clear()


@step(0.4)
def place_domain(world: World) -> None:
    """New accounts go to the other cell. The test's local groups work only within the cell that made them."""
    require(world.installation.has_cells and all(team.is_from_directory for team in world.model.teams.values()))
    world.model.home = _find_other_cell(world.model.home)
    world.run_command("cells place {domain} {cell_name}", domain=DOMAIN, cell_name=world.model.home)
    # Each process learns the new route within cells.refresh_interval.
    time.sleep(1.5)
