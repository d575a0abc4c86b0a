"""Days pass, nodes restart or are killed, keys change, and the object store refuses objects."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from tests.integration.s3.fake_s3 import Fault
from tests.support.blocking_clients import BlockingImapClient, eventually, expect, send_by_lmtp
from tests.system import checks, journal, letters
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


def wait_for_journal(world: World, cell: str) -> None:
    """Wait until the journal has all changes."""
    wait_for_none(world, cell, "journal_notes WHERE noted_at IS NOT NULL", "the journal is not written")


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
    world.pass_time(days * DAY - world.hours * 3_600)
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


@step(0.3)
def jump_clock(world: World) -> None:
    """The clock is a year off for some rounds of the jobs. Deleted mail and accounts must stay."""
    for cell in world.settings.cells:
        wait_for_uploads(world, cell)
    days = world.pick((365, -365))
    world.record(f"the clock jumps by {days} days, and is corrected")

    def wait_until_recorded() -> None:
        for cell in world.settings.cells:
            seen = "SELECT FROM clock_watch WHERE abs(extract(epoch FROM now() - seen_at)) < 600"
            eventually(lambda: expect(bool(world.installation.query(cell, seen)), "the time is not recorded"), 30)  # noqa: B023

    wait_until_recorded()
    for seconds in (days * DAY, -days * DAY):
        advance_clock(seconds)
        wait_until_recorded()
        time.sleep(_JOB_ROUND)
    for cell in world.settings.cells:
        health = world.installation.call_api(cell, "GET", "/health/servers/localhost/components/clock")[1]
        expect(health["status"] == "degraded", "the health does not report the jump")
        # A node repairs times when it starts, and otherwise within 20 seconds.
        restart(world, cell)
    time.sleep(_JOB_ROUND)
    world.pass_time(0)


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


@step(0.4, is_drastic=True)
def pass_months(world: World) -> None:
    """After all periods of P5, neither a database nor a bucket has a word of mail that is gone for good."""
    pass_days(world)
    for _ in range(2):
        _pass_days(world, GRACE_DAYS + 1)
    people = world.model.people.values()
    kept = {number for person in people for number in person.count_letters()}
    kept |= {number for person in people if person.is_held for number in world.letters}

    def list_leftovers(*, with_journal: bool) -> dict[int, str]:
        found = checks.list_stored_texts(world, with_journal=with_journal)
        return {number: place for number, place in found.items() if number not in kept}

    for _ in range(12):
        for cell in world.settings.cells if world.has_orphans else ():
            world.run_command("check --repair --discard-orphans", cell)
        world.has_orphans, world.left_out = False, {}
        if not (left := list_leftovers(with_journal=False)):
            break
        _pass_days(world, GRACE_DAYS + 1)
    expect(not left, f"mail that is gone for good leaves text: {left}")
    if list_leftovers(with_journal=True):
        _outlive_bases(world)
    problem = "mail that is gone for good stays in the journal"
    eventually(lambda: expect(not (left := list_leftovers(with_journal=True)), f"{problem}: {left}"))


def _outlive_bases(world: World) -> None:
    """An outdated base is replaced after the grace period, and expires one grace period after its successor."""
    outdated = "journal_watch, journal_position"
    outdated += f" WHERE weight > base_weight AND base_at < now() - interval '{GRACE_DAYS} days'"
    for cell in world.settings.cells:
        wait_for_journal(world, cell)
    for _ in range(2):
        _pass_days(world, GRACE_DAYS + 1)
        for cell in world.settings.cells:
            # The hour until the next clean-up is counted by a clock that does not move.
            restart(world, cell)
            wait_for_none(world, cell, outdated, "an outdated base is not replaced")


@step(2.5)
def kill_and_replay(world: World) -> None:
    """A node is killed while mail arrives and flags change. Its journal has the tables as they were at one moment."""
    person, installation = world.pick_user(lambda one: not one.targets), world.installation
    numbers, acknowledged = [world.make_letter() for _ in range(world.pick((0, 3, 6)))], []
    moment = world.pick(("at any time", "before a segment is stored", "after a segment is stored"))
    delay = world.pick(range(20)) / (50 if moment == "at any time" else 2_000)

    def send_letters() -> None:
        for number in numbers:
            door = installation.find_door("lmtp")
            if send_by_lmtp(door, letters.SENDER, person.address, letters.write_letter(number))[0] != "2":
                return
            acknowledged.append(number)
            time.sleep(0.15)

    def change_flags(client: BlockingImapClient) -> None:
        while all(client.ask_imap(f"UID STORE 1:* {sign}FLAGS (work)").ok for sign in "+-"):
            time.sleep(0.01)

    world.record(f"LMTP RCPT TO:<{person.address}>, letters {numbers}; IMAP UID STORE 1:* ±FLAGS (work) in a loop")
    world.record(f"meanwhile kill -9 the node {person.cell} {moment}, replay its journal, and start it")
    # The clients end with the node, so their errors say nothing.
    with world.open_imap(person) as client, ThreadPoolExecutor() as threads:
        client.run("SELECT INBOX")
        threads.submit(send_letters)
        threads.submit(change_flags, client)
        with _meet_segment(world, person.cell, moment):
            time.sleep(delay)
            installation.stop_node(person.cell, kills=True)
    journal.check_replay(installation, person.cell)
    installation.start_nodes(person.cell)
    world.has_orphans = True
    # The jobs of a killed node hold their leases for up to a minute.
    world.pass_hour()
    for number in numbers:
        if number not in acknowledged:
            expect(world.send_letter(person.address, number)[0] == "2", f"mail is refused: {person.address}")
        world.model.deliver(person.address, number)
    with world.open_imap(person) as client:
        for command in ("SELECT INBOX", "UID STORE 1:* -FLAGS (work)"):
            world.run_imap(person, client, command)
    for message in person.mail.mailboxes["INBOX"].messages.values():
        message.flags -= {"work"}


@contextlib.contextmanager
def _meet_segment(world: World, cell: str, moment: str) -> Iterator[None]:
    """Enter when a node sends its next segment, which the bucket may leave unanswered. An idle node sends none."""
    bucket, arrival = world.installation.buckets[cell].s3, threading.Event()

    def choose_fault(request: Any) -> Fault:
        if request.method != b"PUT" or b"/journal/log/" not in request.path:
            return Fault.NONE
        arrival.set()
        return Fault.STALL if moment.startswith("before") else Fault.NONE

    bucket.faults = choose_fault
    try:
        arrival.wait(0 if moment == "at any time" else _JOB_ROUND)
        yield
    finally:
        bucket.faults = lambda _: Fault.NONE


@step(0.5, is_drastic=True)
def restart_node(world: World) -> None:
    """A node stops or is killed, perhaps while it stores a letter, whose sender then tries again."""
    person, number = world.pick_person(lambda one: one.is_sole_recipient), world.make_letter()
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


@step(0.4, is_drastic=True, needs_bucket=True)
def refuse_one_object(world: World) -> None:
    """The store cannot deliver one text pack. Mail still arrives, and the texts of other accounts are packed."""
    cell = world.pick_person().cell
    bucket = world.installation.buckets[cell].s3
    keys = sorted((stored, key) for key, (_, stored) in list(bucket.objects.items()) if "/texts/" in key)
    refused = keys[world.pick(range(len(keys)))][1]
    world.record(f"the bucket of {cell} answers GET {refused} with 503")
    with refuse_requests(world, cell, lambda method, path: method == "GET" and path.endswith(refused)):
        for person in world.model.list_present():
            if person.cell == cell and person.is_sole_recipient:
                deliver(world, person.address)
        wait_for_uploads(world, cell)
        problem = "one object stops the work for other accounts"
        wait_for_none(world, cell, "waiting_texts WHERE account_id IS NULL", problem)
        world.pass_hour()
        wait_for_none(world, cell, "waiting_texts HAVING count(DISTINCT account_id) > 1", problem)
    # Work that has failed is tried again after a pause.
    world.pass_hour()


@step(0.4, needs_bucket=True)
def refuse_uploads(world: World) -> None:
    """The store takes no objects for a moment. What was acknowledged meanwhile is kept."""
    person, number = world.pick_person(lambda one: one.is_sole_recipient), world.make_letter()
    world.record(f"the bucket of {person.cell} answers PUT with 503, while letter {number} is sent")
    with refuse_requests(world, person.cell, lambda method, _: method == "PUT"):
        door = world.installation.find_door("lmtp")
        reply = send_by_lmtp(door, letters.SENDER, person.address, letters.write_letter(number))
        time.sleep(0.5)
    if reply[0] == "4":
        reply = world.send_letter(person.address, number)
    expect(reply[0] == "2", f"mail is refused: {person.address}: {reply}")
    world.model.deliver(person.address, number)
    # For some seconds after many failures the server writes nothing, so it would refuse the upload of a next step.
    wait_for_uploads(world, person.cell)
    wait_for_journal(world, person.cell)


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
        ("extract", "POST /attachments"),
    ]
    world.operate(person, *world.pick(doors), email=None)
