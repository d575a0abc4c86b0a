"""Days pass, nodes restart or are killed, keys change, and the object store refuses objects."""

import contextlib
import re
import time
from collections.abc import Callable, Iterator
from functools import partial

from tests.integration.s3.fake_s3 import Fault
from tests.system import checks, letters
from tests.system.clients import eventually, expect, send_by_lmtp
from tests.system.clock import DAY, advance_clock
from tests.system.model import GRACE_DAYS
from tests.system.steps.mail import deliver
from tests.system.steps.table import step
from tests.system.world import World, require

_JOB_ROUND = 1.2
"""Seconds in which each job of the test's nodes has had a round."""


def wait_for_none(world: World, cell: str, rows: str, problem: str) -> None:
    """Wait until background jobs have left no such rows."""
    sql = f"SELECT FROM {rows} LIMIT 1"
    eventually(lambda: expect(not world.installation.query(cell, sql), f"{problem}: {cell} has {rows}"), 60)


def wait_for_uploads(world: World, cell: str) -> None:
    wait_for_none(world, cell, "staged_bodies", "bodies are not uploaded")


def wait_for_catalogue(world: World, cell: str) -> None:
    """Wait until the object store has all mail, and the catalogue has been written after the last change."""
    wait_for_uploads(world, cell)
    # A job looks at an account again only after it has written what it found before.
    for _ in range(2):
        ((now,),) = world.installation.query(cell, "SELECT now()")
        rows = f"catalogued c FULL JOIN accounts a ON a.id = c.account_id WHERE coalesce(looked_at < '{now}', a.id > 0)"
        wait_for_none(world, cell, rows, "the catalogue is not written")


@contextlib.contextmanager
def refuse_requests(world: World, cell: str, is_refused: Callable[[str, str], bool]) -> Iterator[None]:
    """Let a bucket answer 503 to some requests, by their method and path."""
    bucket = world.installation.buckets[cell].s3
    bucket.faults = lambda one: Fault.UNAVAILABLE if is_refused(one.method.decode(), one.path.decode()) else Fault.NONE
    try:
        yield
    finally:
        bucket.faults = lambda _: Fault.NONE


def restart(world: World, cell: str, *, kills: bool = False) -> None:
    world.record(f"{'kill -9' if kills else 'stop'} the node {cell}, and start it")
    world.installation.stop_node(cell, kills=kills)
    world.installation.start_nodes(cell)


def _pass_days(world: World, days: int) -> None:
    world.record(f"{days} days pass")
    advance_clock(days * DAY - world.hours * 3_600)
    world.hours = 0
    people = list(world.model.people.values())
    world.model.pass_days(days)
    time.sleep(_JOB_ROUND)
    for cell in sorted({person.cell for person in people if person.name not in world.model.people}):
        world.wait_for_removal(cell)


@step(0.7)
def pass_days(world: World) -> None:
    """Multiples of three never end on the last day of the grace period."""
    for cell in world.settings.cells:
        wait_for_uploads(world, cell)
    _pass_days(world, world.pick((3, 3, 6, 15)))
    if world.settings.expires_trash:
        _expire_trash(world)


def _expire_trash(world: World) -> None:
    """Mail expires after a day in Trash. Nodes look for it each hour, and when they start."""
    if any(person.list_trash() for person in world.model.people.values()):
        for cell in world.settings.cells:
            restart(world, cell)
    for person in world.model.people.values():
        for number in person.list_trash():
            person.expunge("Trash", number, world.model.day)
    for person in world.model.list_present():
        eventually(partial(checks.check_mail, world, person))


def _discard_orphans(world: World, cell: str) -> None:
    """The operator gives up the bodies without an owner, and those that a kill has left soon after a restore."""
    while refusal := re.search(
        r"delete the object (\S+)", world.try_command("check --repair --discard-orphans", cell)[1]
    ):
        world.record(f"the object {refusal[1]} is deleted")
        del world.installation.buckets[cell].s3.objects[f"{cell}/{refusal[1]}"]


@step(0.4, is_drastic=True)
def pass_months(world: World) -> None:
    """After all periods of P5, neither a database nor a bucket has a word of mail that is gone for good."""
    pass_days(world)
    for _ in range(2):
        _pass_days(world, GRACE_DAYS + 1)
    people = world.model.people.values()
    kept = {number for person in people for number in person.count_letters()}
    kept |= {number for person in people if person.is_held for number in world.letters}
    for _ in range(12):
        for cell in world.settings.cells if world.has_orphans else ():
            _discard_orphans(world, cell)
        world.has_orphans = False
        if not (
            left := {number: place for number, place in checks.list_stored_texts(world).items() if number not in kept}
        ):
            return
        _pass_days(world, GRACE_DAYS + 1)
    expect(not left, f"mail that is gone for good leaves text: {left}")


@step(0.5, is_drastic=True)
def restart_node(world: World) -> None:
    """A node stops or is killed, perhaps while it stores a letter, whose sender then tries again."""
    person, number = world.pick_person(lambda one: not one.targets), world.make_letter()
    kills, delay = world.chance(60), world.pick(range(20)) / 1_000

    def interrupt() -> None:
        time.sleep(delay)
        restart(world, person.cell, kills=kills)

    world.record(f"LMTP RCPT TO:<{person.address}>, letter {number}, and meanwhile:")
    reply, door = "", world.installation.find_door("lmtp")
    with contextlib.suppress(ConnectionError):
        reply = send_by_lmtp(door, letters.SENDER, person.address, letters.write_letter(number), interrupt)
    if not reply.startswith("2"):
        expect(world.send_letter(person.address, number)[0] == "2", f"mail is refused: {person.address}")
    world.model.deliver(person.address, number)
    world.has_orphans |= kills
    # The jobs of a killed node hold their leases for up to a minute.
    world.pass_hour()


@step(0.2, is_drastic=True)
def change_sealing_key(world: World) -> None:
    installation = world.installation
    require(world.settings.is_sealed)
    installation.keys.append(bytes([len(installation.keys) + 1]) * 32)
    world.record(f"add key{len(installation.keys)} to storage.sealing.keys, make it active, and restart all nodes")
    installation.write_configurations()
    for cell in world.settings.cells:
        installation.stop_node(cell)
    installation.start_nodes(*world.settings.cells)


@step(0.4, is_drastic=True)
def refuse_one_object(world: World) -> None:
    """The store cannot deliver one text pack. Mail still arrives, and the texts of other accounts are packed."""
    cell = world.pick_person().cell
    bucket = world.installation.buckets[cell].s3
    keys = sorted((stored, key) for key, (_, stored) in list(bucket.objects.items()) if "/texts/" in key)
    refused = keys[world.pick(range(len(keys)))][1]
    world.record(f"the bucket of {cell} answers GET {refused} with 503")
    with refuse_requests(world, cell, lambda method, path: method == "GET" and path.endswith(refused)):
        for person in world.model.list_present():
            if person.cell == cell and not person.targets:
                deliver(world, person.address)
        wait_for_uploads(world, cell)
        problem = "one object stops the work for other accounts"
        wait_for_none(world, cell, "waiting_texts WHERE account_id IS NULL", problem)
        world.pass_hour()
        wait_for_none(world, cell, "waiting_texts HAVING count(DISTINCT account_id) > 1", problem)
    # Work that has failed is tried again after a pause.
    world.pass_hour()


@step(0.4)
def refuse_uploads(world: World) -> None:
    """The store takes no bodies for a moment. What was acknowledged meanwhile is kept."""
    person, number = world.pick_person(lambda one: not one.targets), world.make_letter()
    world.record(f"the bucket of {person.cell} answers PUT with 503, while letter {number} is sent")
    with refuse_requests(world, person.cell, lambda method, path: method == "PUT" and "/catalogue/" not in path):
        door = world.installation.find_door("lmtp")
        reply = send_by_lmtp(door, letters.SENDER, person.address, letters.write_letter(number))
        time.sleep(0.5)
    if reply[0] == "4":
        reply = world.send_letter(person.address, number)
    expect(reply[0] == "2", f"mail is refused: {person.address}: {reply}")
    world.model.deliver(person.address, number)
    # For some seconds after many failures the server writes nothing, so it would refuse the upload of a next step.
    wait_for_uploads(world, person.cell)


@step(0.9)
def maintain_stores(world: World) -> None:
    """These operations change nothing that anybody can see."""
    person = world.pick_person()
    doors = [
        ("cache purge --confirm", "POST /cache/purge"),
        ("describe --all", "POST /describe"),
        ("uploader retry", "POST /uploader/retry"),
        ("uploader resolve", "POST /uploader/resolve"),
        ("relay retry --all", "POST /relay/retry"),
        ("throttle clear", "DELETE /throttle"),
    ]
    doors += [("extract", "POST /attachments")] * world.installation.is_newest
    world.operate(person, *world.pick(doors), email=None)
