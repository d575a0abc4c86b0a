"""Backups, restores and rebuilds, as docs/operate describes them."""

import contextlib
import copy
import time
from collections import Counter
from functools import partial

from tests.model.account import ModelMailbox
from tests.system import checks, letters
from tests.system.clients import eventually, expect, send_by_lmtp
from tests.system.model import DOMAIN, GRACE_DAYS, OUTSIDE, MailCopy, Person, SystemModel
from tests.system.steps import people
from tests.system.steps.cells import kill_command
from tests.system.steps.directory import sync_directory
from tests.system.steps.table import STEPS, step
from tests.system.steps.years import refuse_requests, wait_for_catalogue, wait_for_none, wait_for_uploads
from tests.system.world import NotPossible, World, require

_RECOVERY = f"recovery@{DOMAIN}"
_ARRIVALS = ("deliver_letter", "deliver_to_list", "deliver_one_letter_to_two", "store_letter")
_CHANGES = (
    *_ARRIVALS,
    "delete_letter",
    "move_or_copy_letter",
    "change_flag",
    "rename_account",
    "move_account",
    "swap_addresses",
)


def _run_perhaps_twice(world: World, command: str, cell: str) -> str:
    """Run a command that may be killed after some requests to the bucket, and is then repeated. Returns its output."""
    if world.chance(25):
        requests = world.installation.buckets[cell].s3.requests
        last = len(requests) + world.pick(range(1, 40))
        kill_command(world, command, cell, lambda: len(requests) >= last)
        world.pass_hour()
    code, output = world.try_command(command, cell)
    # A body that no message has used, such as that of a forwarded letter, is left to the operator.
    expect(code == 0 or "no known owner" in output, f"`{command}` fails: exit code {code}: {output[-1_500:]}")
    return output


@step(0.9)
def back_up(world: World) -> None:
    for cell in world.settings.cells:
        wait_for_none(world, cell, "outbox WHERE failed_at IS NULL", "mail does not leave the queue")
        _run_perhaps_twice(world, "backup", cell)
        world.backups[cell] = copy.deepcopy(world.model)


def _adopt_mail(world: World, person: Person, fixed: list[MailCopy], needed: Counter[int], most: Counter[int]) -> None:
    """Check mail whose place the documentation leaves open, and take that place into the model.

    The account must have the `fixed` messages as they are, each `needed` letter, and no letter more often than `most`.
    Since a queue is lost with its database, `Recovered` may have a large letter that the account has only forwarded.
    """
    passed_on = [number for name, number in world.model.passed_on if name == person.name]
    spare = {("Recovered", number, ()) for number in passed_on if len(letters.write_letter(number)) > 100_000}

    def read() -> list[MailCopy]:
        copies = checks.read_copies(world, person)
        counts = Counter(number for _, number, _ in copies)
        lost = [*(Counter(fixed) - Counter(copies)), *(set(needed) - set(counts))]
        expect(not lost, f"mail does not come back: {person.address} lacks {lost}, has {copies}")
        extra = Counter(number for _, number, _ in (Counter(copies) - Counter(spare)).elements()) - most
        expect(not extra, f"mail comes back that must not: {person.address} has {list(extra)}: {copies}")
        return copies

    person.replace_copies(eventually(read, 5))
    names = [
        one["name"]
        for one in world.call_api("GET /accounts/{email}/mailboxes", person.cell, email=person.address)["mailboxes"]
    ]
    person.mail.mailboxes = {name: person.mail.mailboxes.get(name) or ModelMailbox() for name in names}


def _forget_secrets(world: World, person: Person) -> None:
    """The object store has neither passwords, rights, groups nor deleted mail (what-comes-back.md)."""
    person.password = person.password if person.is_from_directory else None
    person.app_passwords = {}
    _forget_relations(world, person)


def _forget_relations(world: World, person: Person) -> None:
    person.readers, person.expunged = {}, []
    for other in world.model.people.values():
        for names in other.readers.values():
            names.discard(person.name)
    for team in world.model.teams.values():
        if not team.is_from_directory:
            team.members.discard(person.name)


def _set_missing_passwords(world: World) -> None:
    for person in world.model.list_present():
        if person.password is None and not person.is_list:
            people.set_password(world, person)


def _predict_restore(world: World, cell: str) -> SystemModel:
    """Return the model after a restore of a cell, without the later mail. The model knows no clash of addresses."""
    present, restored = world.model, copy.deepcopy(world.backups[cell])
    earlier = restored.people
    # The clean-up would remove them while the step runs.
    require(not any(one.is_deleted and present.day - one.deleted_on > GRACE_DAYS for one in earlier.values()))
    restored.day = present.day
    restored.home, restored.sent_outside, restored.passed_on = present.home, present.sent_outside, present.passed_on
    # A person of the backup who has been in another cell may be gone there.
    restored.people = {name: one for name, one in earlier.items() if one.cell == cell}
    require(all(name in present.people or name not in world.departures for name in restored.people))
    for name, person in present.people.items():
        if person.cell != cell or name not in restored.people:
            restored.people[name] = copy.deepcopy(person)
        if restored.people[name].is_deleted and not person.is_deleted:
            restored.people[name].deleted_on = present.day
        if person.cell == cell and (name not in earlier or earlier[name].cell != cell) and name in world.departures:
            # It has arrived since. Its former cell serves it again, as it was then (move-accounts.md).
            day, departed = world.departures[name]
            require(present.day - day < GRACE_DAYS and not person.is_deleted and not departed.is_deleted)
            require(_describe_access(departed) == _describe_access(person) and not person.is_from_directory)
            require(not (world.settings.expires_trash and day < present.day and departed.list_trash()))
            restored.people[name] = copy.deepcopy(departed)
            restored.people[name].addresses = list(person.addresses)
    if cell != present.home:
        restored.teams = copy.deepcopy(present.teams)
    addresses = [address for person in restored.people.values() for address in person.addresses]
    require(len(addresses) == len(set(addresses)))
    return restored


def _describe_access(person: Person) -> object:
    return person.password, person.app_passwords, person.is_suspended


def _describe_directory(model: SystemModel) -> object:
    staff = [
        (one.name, one.addresses, one.password, one.is_suspended)
        for one in model.people.values()
        if one.is_from_directory
    ]
    return staff, [(team.name, team.title, team.members) for team in model.teams.values() if team.is_from_directory]


def _describe_teams(model: SystemModel) -> object:
    return [(team.name, team.members) for team in model.teams.values()]


def _take_steps(world: World, names: tuple[str, ...], count: int) -> None:
    """Take some other steps within a step."""
    for _ in range(count):
        with contextlib.suppress(NotPossible):
            STEPS[world.pick(names)].run(world)
    eventually(partial(checks.check_relay, world))


@step(0.7, is_drastic=True)
def back_up_and_restore(world: World) -> None:
    """Older backups seldom fit the model's limits. So this step makes one, and restores it after a few changes."""
    back_up(world)
    for _ in range(world.pick((1, 1, 2))):
        _take_steps(world, _CHANGES, 5)
        checks.run_checks(world, 3, is_complete=False)
        with contextlib.suppress(NotPossible):
            restore_everything(world)
            checks.run_checks(world, 3, is_complete=False)
    _take_steps(world, ("deliver_to_list",), 2)


@step(1.5, is_drastic=True)
def restore_everything(world: World) -> None:
    """A cell returns to its backup, and keeps the mail that has arrived since."""
    cell, present = world.pick(world.backups), world.model
    backup, restored = world.backups[cell], _predict_restore(world, cell)
    require(_describe_directory(backup) == _describe_directory(present))
    require(not world.installation.has_cells or _describe_teams(backup) == _describe_teams(present))
    is_exact = set(present.people) <= set(backup.people) and not world.installation.has_cells and world.chance(25)
    is_exact &= world.installation.is_newest
    wait_for_catalogue(world, cell)
    stopped = world.settings.cells if world.chance(50) or not world.installation.is_newest else (cell,)
    world.record(f"stop the nodes of {' and '.join(stopped)}, and start them after the restore")
    for name in stopped:
        world.installation.stop_node(name)
    _run_perhaps_twice(world, "restore --replace" + " --without-later-mail" * is_exact, cell)
    if world.installation.has_cells:
        world.try_command("cells sync", cell)
    world.installation.start_nodes(*stopped)
    _check_that_mail_waits(world, cell, set(backup.people) | set(world.departures))
    if not is_exact and (world.installation.has_cells or world.chance(60) or not world.installation.is_newest):
        time.sleep(world.pick((0, 0, 7)))
        _run_perhaps_twice(world, "import-s3", cell)
    world.model, world.has_orphans = restored, True
    if world.installation.is_newest:
        _confirm_given_up_addresses(world, present)
        _remove_later_addresses(world, {} if is_exact else present.people)
        _undelete_again(world, present)
    for name, (day, departed) in world.departures.items():
        if departed.cell == cell and name in backup.people and backup.people[name].cell == cell:
            # The copy that the move has left is now that of the backup (cell-rules.md).
            world.departures[name] = day, copy.deepcopy(backup.people[name])
    for person in restored.people.values():
        now = present.people.get(person.name)
        if now is None or now.cell == cell:
            _note_restored_person(world, person, is_new=person.name not in backup.people and person.cell == cell)
    eventually(partial(checks.check_accounts, world))
    for person in restored.list_present():
        now = present.people.get(person.name)
        if now is None or now.cell == cell:
            expired = _expire_restored_trash(world, person, backup)
            fixed = [] if person.name not in backup.people else person.list_copies()
            later = Counter() if is_exact or now is None else now.count_letters()
            most = person.count_letters() + later + world.left_out.get(person.name, Counter())
            if is_exact and now is not None:
                stored = now.count_letters() + Counter(copy[1] for _, _, copy in now.expunged)
                world.left_out[person.name] = world.left_out.get(person.name, Counter()) | stored
            needed = Counter(number for number in later if number not in expired and now and not now.is_deleted)
            _adopt_mail(world, person, fixed, needed, most)
    _set_missing_passwords(world)


def _undelete_again(world: World, before: SystemModel) -> None:
    """Follow the warning about an account that is deleted in the backup, but was in use later."""
    for person in world.model.people.values():
        now = before.people.get(person.name)
        is_deleted_again = person.is_deleted and now is not None and not now.is_deleted
        if is_deleted_again and now.addresses == person.addresses and not person.has_lost_address:
            people.undelete_person(world, person)


def _expect_deferral(world: World, address: str, reason: str) -> None:
    door, recipient = world.installation.find_door("lmtp"), address.replace("*", "anybody")
    reply = send_by_lmtp(door, letters.SENDER, recipient, letters.write_letter(world.make_letter()))
    expect(reply[0] == "4", f"mail does not wait for the operator: {address} {reason}: {reply}")


def _check_that_mail_waits(world: World, cell: str, known: set[str]) -> None:
    """Until its import, a restored cell lacks the later accounts. Their mail neither bounces nor goes to another."""
    if not (world.installation.has_cells and world.installation.is_newest):
        return
    for person in world.model.list_present():
        if person.cell == cell and person.name not in known:
            _expect_deferral(world, person.address, "is newer than the backup")


def _confirm_given_up_addresses(world: World, before: SystemModel) -> None:
    """Mail waits if its address is back with a person who had passed it on. Here the operator lets them keep it."""
    model = world.model
    names = {person.name for person in (*model.list_present(), *before.list_present())} & set(before.people)
    last_holders = {address: name for name in names for address in before.people[name].addresses}
    for person in model.people.values():
        for address in [one for one in person.addresses if last_holders.get(one, person.name) != person.name]:
            if person.is_deleted:
                model.take_address(address)
                continue
            _expect_deferral(world, address, "was passed on")
            world.call_api("PUT /accounts/{email}/aliases/{alias}", person.cell, email=address, alias=address)


def _remove_later_addresses(world: World, before: dict[str, Person]) -> None:
    """People keep the addresses that they got after the backup. Here the operator takes them away."""
    for person in world.model.list_present():
        for address in before[person.name].addresses if person.name in before else ():
            if not any(address in one.addresses for one in world.model.people.values()):
                world.call_api(
                    "DELETE /accounts/{email}/aliases/{alias}", person.cell, email=person.address, alias=address
                )


def _expire_restored_trash(world: World, person: Person, backup: SystemModel) -> set[int]:
    """Return the letters that were in Trash at a backup of an earlier day. They expire when the node starts."""
    saved = backup.people.get(person.name)
    if not world.settings.expires_trash or backup.day == world.model.day or saved is None or saved.cell != person.cell:
        return set()
    expired = person.list_trash()
    person.mail.mailboxes["Trash"].messages.clear()
    return expired


def _note_restored_person(world: World, person: Person, *, is_new: bool) -> None:
    world.end_sign_ins(person)
    world.departures.pop(person.name, None)
    person.expunged = []
    if is_new:
        _forget_secrets(world, person)


@step(0.9, is_drastic=True)
def restore_one_account(world: World) -> None:
    """An account gets back the mail of the backup that it lacks. If it is gone, it returns."""
    cell, model = world.pick(world.backups), world.model
    gone = [one for one in world.backups[cell].list_present() if one.name not in model.people and one.cell == cell]
    saved = world.pick(gone or [one for one in world.backups[cell].list_present() if one.cell == cell])
    person = model.people.get(saved.name)
    if person is None:
        taken = {address for one in model.people.values() for address in one.addresses}
        require(cell == model.home and taken.isdisjoint(saved.addresses))
    else:
        require(not person.is_deleted and person.cell == cell and saved.address in person.addresses)
        require(not any(person.readers.values()))
    present = {OUTSIDE, *model.teams, *(one.name for one in model.list_present())}
    lacks_members = person is None and not present.issuperset(saved.targets)
    code, output = world.try_command("restore --email {email}", cell, email=saved.address)
    is_right = (code, "is not here, and gets no mail" in output) == (int(lacks_members), lacks_members)
    expect(is_right, f"`restore` fails, or hides missing members: exit code {code}: {output[-1_500:]}")
    if person is None:
        person = model.people[saved.name] = copy.deepcopy(saved)
        _forget_relations(world, person)
    else:
        most = person.count_letters() | saved.count_letters()
        _adopt_mail(world, person, person.list_copies(), most, most)
        person.expunged = []
    world.touched[person.name] = None


@step(0.5, is_drastic=True)
def restore_into_another_account(world: World) -> None:
    """The mail that an account had in the backup is merged into somebody else's, and reaches nobody else."""
    cell = world.pick(world.backups)
    saved = world.pick(one for one in world.backups[cell].list_present() if one.cell == cell and one.list_copies())
    heir = world.pick_user(lambda one: one.cell == cell and one.name != saved.name and one.quota is None)
    require(saved.filed_topic is None and not heir.is_list and not any(heir.readers.values()))
    world.run_command("restore --email {email} --into {heir}", cell, email=saved.address, heir=heir.address)
    _adopt_mail(world, heir, heir.list_copies(), saved.count_letters(), heir.count_letters() + saved.count_letters())
    heir.expunged = [one for one in heir.expunged if one[2][1] not in saved.count_letters()]


@step(0.4, is_drastic=True)
def restore_lost_bodies(world: World) -> None:
    """The bucket loses bodies that a backup has. They return beside the running server."""
    cell = world.pick_person().cell
    wait_for_uploads(world, cell)
    back_up(world)
    objects = world.installation.buckets[cell].s3.objects
    world.record(f"the bucket of {cell} loses all bodies")
    for key in list(objects):
        if "/texts/" not in key and "/catalogue/" not in key:
            objects.pop(key, None)
    _run_perhaps_twice(world, "restore --bodies", cell)


@step(0.7, is_drastic=True)
def rebuild_database(world: World) -> None:
    """The database is lost without a backup, some time after the last catalogue."""
    model, installation = world.model, world.installation
    require(not installation.has_cells and not world.left_out)
    wait_for_catalogue(world, "one")
    earlier = {person.name: person.list_copies() for person in model.list_present()}
    world.record("the catalogue is written for the last time")
    with refuse_requests(world, "one", lambda method, path: method == "PUT" and "/accounts/" in path):
        _take_steps(world, _ARRIVALS, world.pick((0, 0, 2, 4)))
        wait_for_uploads(world, "one")
        time.sleep(7 if earlier != {one.name: one.list_copies() for one in model.list_present()} else 0)
        world.record("kill -9 the node, empty its database, and start it")
        installation.stop_node("one", kills=True)
    installation.empty_database("one")
    installation.forget_backups("one")
    installation.start_nodes("one")
    if "no known owner" in _run_perhaps_twice(world, "import-s3", "one"):
        world.call_api("POST /accounts", email=_RECOVERY)
        world.run_command("import-s3 --recovery-account {email}", email=_RECOVERY)
        world.wait_for_new_accounts("one")
        world.call_api("DELETE /accounts/{email}", email=_RECOVERY, purge="true")
        world.wait_for_removal("one")
    world.backups.clear()
    world.has_orphans = True
    model.teams = {name: team for name, team in model.teams.items() if team.is_from_directory}
    model.people = {person.name: person for person in model.list_present()}
    for person in model.people.values():
        world.end_sign_ins(person)
        _forget_secrets(world, person)
    if world.settings.has_directory:
        sync_directory(world)
    eventually(partial(checks.check_accounts, world))
    for person in model.people.values():
        _adopt_mail(world, person, earlier[person.name], person.count_letters(), person.count_letters())
        if person.is_list and not all(target in model.people or target == OUTSIDE for target in person.targets):
            people.replace_targets(world, person)
    _set_missing_passwords(world)
