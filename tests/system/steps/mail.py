"""Mail arrives, is filtered, read, changed, deleted and restored."""

import base64
import contextlib
import poplib
from functools import partial
from typing import Any

from tests.model.account import DELETED
from tests.support.blocking_clients import BlockingJmapClient, LineClient, eventually, expect
from tests.system import checks, letters
from tests.system.model import DEFAULT_MAILBOXES, GRACE_DAYS, Person
from tests.system.steps.people import ADDRESSES, set_quota
from tests.system.steps.table import step
from tests.system.world import World, require

_FOLDERS = ("Work", "Taxes", "Old")


def deliver(world: World, address: str, *, door: str = "LMTP") -> int:
    """Deliver a new letter, and return its number. If nobody gets it, its sender must be told."""
    number = world.make_letter()
    is_taken = world.model.deliver(address, number)
    recipient, text = world.model.find_holder(address), letters.write_letter(number).decode()
    if door == "LMTP" or not is_taken or recipient is None:
        reply = world.send_letter(address if world.chance(85) else address.replace("@", "+detail@"), number)
        expect(reply[0] == "2" or not is_taken, f"mail is refused: {address}: {reply}")
        if reply[0] == "2" and not is_taken:
            problem = f"mail for nobody is accepted, and its sender is not told: {address}"
            eventually(lambda: expect(number in checks.list_relayed(world, letters.SENDER), problem))
    elif door == "API":
        world.call_api(
            "POST /mail/deliver", recipient.cell, message=text, recipients=[address], **{"from": letters.SENDER}
        )
    else:
        world.run_command("deliver --to {to} --from {sender}", recipient.cell, text, to=address, sender=letters.SENDER)
    if recipient is not None and recipient.is_list and world.installation.has_cells:
        # Copies for another cell take a second. What happens to their members meanwhile would decide their fate.
        for member in world.model.list_reached(recipient):
            eventually(partial(checks.check_mail, world, member))
    return number


def _list_addresses(person: Person) -> list[str]:
    return [address for address in person.addresses if not address.startswith("*")]


@step(16)
def deliver_letter(world: World) -> None:
    address = world.pick(_list_addresses(world.pick_person()))
    deliver(world, address, door=world.pick(("API", "command")) if world.chance(10) else "LMTP")


@step(4)
def deliver_to_list(world: World) -> None:
    deliver(world, world.pick_person(lambda one: one.targets).address)


@step(4)
def deliver_to_unused_address(world: World) -> None:
    catch_all = world.model.find_holder("*@" + ADDRESSES[0].partition("@")[2])
    deleted = [
        one for one in world.model.people.values() if one.is_deleted and catch_all and one.cell != catch_all.cell
    ]
    # cells.md: mail for a deleted account is refused if the catch-all account is in another cell.
    unused = set(ADDRESSES).difference(*(one.addresses for one in (*world.model.list_present(), *deleted)))
    deliver(world, world.pick(unused))


@step(2)
def deliver_several(world: World) -> None:
    """Letters that arrive together share a pack. One of them is repeated by a sender that has missed the answer."""
    people = [world.pick_person(lambda one: one.is_sole_recipient) for _ in range(5)]
    numbers = [deliver(world, person.address) for person in people]
    world.send_letter(people[0].address, number := world.make_letter())
    expect(world.send_letter(people[0].address, number)[0] == "2", f"mail is refused: a retry after {numbers}")
    world.model.deliver(people[0].address, number)


@step(1.5)
def deliver_one_letter_to_two(world: World) -> None:
    first, number = world.pick_person(lambda one: one.is_sole_recipient), world.make_letter()
    for person in (first, world.pick_person(lambda one: one.is_sole_recipient and one is not first)):
        expect(world.send_letter(person.address, number)[0] == "2", f"mail is refused: {person.address}")
        world.model.deliver(person.address, number)


@step(1)
def fill_account(world: World) -> None:
    """A full account defers mail, and gets the copy of a list when it has room again."""
    person = world.pick_user(lambda one: not one.targets)
    quota, number = person.quota, world.make_letter()
    set_quota(world, person, len(person.list_copies()) + 1)
    deliver(world, person.address)
    expect(world.send_letter(person.address, number).startswith("452"), f"a quota is exceeded: {person.address}")
    lists = [one for one in world.model.list_present() if person in world.model.list_reached(one)[1:]]
    if lists and world.send_letter(lists[0].address, number)[0] == "2":
        world.model.deliver(lists[0].address, number)
    set_quota(world, person, quota)
    for member in world.model.list_reached(lists[0]) if lists else ():
        eventually(partial(checks.check_mail, world, member))


@step(4)
def store_letter(world: World) -> None:
    person, door = world.pick_user(), world.pick(("IMAP", "JMAP", "user API"))
    mailbox, number = world.pick(person.mail.mailboxes), world.make_letter()
    message = letters.write_letter(number)
    if door == "IMAP":
        with world.open_imap(person) as client:
            world.run_imap(person, client, f'APPEND "{mailbox}"', message)
    elif door == "JMAP":
        jmap = world.open_jmap(person)
        blob = jmap.fetch("POST", f"/jmap/upload/{jmap.account}", message)["blobId"]
        email = {"blobId": blob, "mailboxIds": {jmap.list_mailboxes()[mailbox]["id"]: True}}
        world.call_jmap(person, jmap, "Email/import", emails={f"letter{number}": email})
    else:
        world.call_user_api(person, "POST /mailboxes/{mailbox}/messages", mailbox=mailbox, raw=message)
    person.add_copy(mailbox, number)


def _pick_message(world: World) -> tuple[Person, str, int, str]:
    """Choose a user, one of their letters with its mailbox, and a door. Only IMAP is used for letters with copies."""
    person = world.pick_user(Person.list_copies)
    mailbox, number = world.pick({copy[:2] for copy in person.list_copies()})
    door = world.pick(("IMAP", "JMAP", "user API")) if person.count_letters()[number] == 1 else "IMAP"
    return person, mailbox, number, door


def _run_on_letter(world: World, person: Person, mailbox: str, number: int, *commands: str) -> None:
    with world.open_imap(person) as client:
        world.run_imap(person, client, f'SELECT "{mailbox}"')
        uids = client.search(f'SUBJECT "letter {number} "')
        expect(uids, f"an IMAP search lacks something: {person.address} {mailbox}: letter {number}")
        for command in commands:
            world.run_imap(person, client, command.format(",".join(map(str, uids))))


def _find_email(world: World, person: Person, number: int) -> tuple[BlockingJmapClient, str]:
    jmap = world.open_jmap(person)
    (key,) = jmap.call("Email/query", filter={"body": letters.make_secret(number)})["ids"]
    return jmap, key


def _find_message(world: World, person: Person, mailbox: str, number: int) -> Any:
    found = world.call_user_api(
        person, "GET /mailboxes/{mailbox}/messages", mailbox=mailbox, q=letters.make_secret(number)
    )
    (message,) = found["messages"]
    return message["id"]


@step(6)
def change_flag(world: World) -> None:
    person, mailbox, number, door = _pick_message(world)
    flag = world.pick(checks.KEYWORDS)
    messages = [person.mail.mailboxes[mailbox].messages[uid] for uid in person.find_uids(mailbox, number)]
    adds = flag not in messages[0].flags
    if door == "IMAP":
        _run_on_letter(world, person, mailbox, number, f"UID STORE {{}} {'+' if adds else '-'}FLAGS ({flag})")
    elif door == "JMAP":
        jmap, key = _find_email(world, person, number)
        world.call_jmap(person, jmap, "Email/set", update={key: {f"keywords/{checks.KEYWORDS[flag]}": adds or None}})
    else:
        key, change = _find_message(world, person, mailbox, number), {"add_flags" if adds else "remove_flags": [flag]}
        if world.chance(50):
            world.call_user_api(person, "PATCH /messages/{id}", id=key, **change)
        else:
            world.call_user_api(person, "POST /messages/flags", ids=[key], **change)
    for message in messages:
        message.flags = message.flags | {flag} if adds else message.flags - {flag}


@step(6)
def move_or_copy_letter(world: World) -> None:
    person, source, number, door = _pick_message(world)
    target, moves = (
        world.pick(name for name in person.mail.mailboxes if not person.find_uids(name, number)),
        world.chance(60),
    )
    if door == "IMAP":
        _run_on_letter(world, person, source, number, f"UID {'MOVE' if moves else 'COPY'} {{}} " + f'"{target}"')
    elif door == "JMAP":
        jmap, key = _find_email(world, person, number)
        ids = {jmap.list_mailboxes()[name]["id"]: True for name in ([target] if moves else [source, target])}
        world.call_jmap(person, jmap, "Email/set", update={key: {"mailboxIds": ids}})
    else:
        operation = "POST /messages/move" if moves else "POST /messages/copy"
        world.call_user_api(person, operation, ids=[_find_message(world, person, source, number)], mailbox=target)
    mailboxes = person.mail.mailboxes
    mailboxes[target].transfer_from(mailboxes[source], person.find_uids(source, number), moves=moves)


@step(2)
def change_shared_subscription(world: World) -> None:
    reader = world.pick_user(world.model.list_readable)
    owner, name = world.pick(world.model.list_readable(reader))
    choices = owner.subscribers.setdefault(owner.mail.mailboxes[name], {})
    is_wanted, mailbox = not choices.get(reader.name, True), checks.make_shared_name(owner, name, reader)
    if world.chance(50):
        with world.open_imap(reader) as client:
            world.run_imap(reader, client, f'{"SUBSCRIBE" if is_wanted else "UNSUBSCRIBE"} "{mailbox}"')
    elif is_wanted:
        command = "mailboxes subscribe --email {email} --mailbox {mailbox}"
        world.operate(reader, command, "POST /accounts/{email}/mailboxes/{mailbox}/subscribe", mailbox=mailbox)
    else:
        command = "mailboxes unsubscribe --email {email} --mailbox {mailbox}"
        world.operate(reader, command, "POST /accounts/{email}/mailboxes/{mailbox}/unsubscribe", mailbox=mailbox)
    choices[reader.name] = is_wanted


@step(3)
def copy_shared_letter(world: World) -> None:
    reader = world.pick_user(world.model.list_readable)
    owner, name = world.pick(world.model.list_readable(reader))
    source = owner.mail.mailboxes[name]
    number = world.pick({one.text_number for one in source.messages.values()} - set(reader.count_letters()))
    _run_on_letter(world, reader, checks.make_shared_name(owner, name, reader), number, "UID COPY {} INBOX")
    reader.mail.mailboxes["INBOX"].transfer_from(source, owner.find_uids(name, number), moves=False)


@step(5)
def delete_letter(world: World) -> None:
    person, mailbox, number, door = _pick_message(world)
    if door == "IMAP":
        _run_on_letter(world, person, mailbox, number, f"UID STORE {{}} +FLAGS ({DELETED})", "UID EXPUNGE {}")
    elif door == "JMAP":
        jmap, key = _find_email(world, person, number)
        world.call_jmap(person, jmap, "Email/set", destroy=[key])
    elif world.chance(50):
        world.call_user_api(
            person, "DELETE /messages/{id}", id=_find_message(world, person, mailbox, number), permanently="true"
        )
    else:
        world.call_user_api(
            person, "POST /messages/delete", ids=[_find_message(world, person, mailbox, number)], permanently=True
        )
    person.expunge(mailbox, number, world.model.day)


@step(2)
def fetch_by_pop3(world: World) -> None:
    person = world.pick_user(lambda one: one.mail.mailboxes["INBOX"].messages)
    expected = [number for mailbox, number, _ in person.list_copies() if mailbox == "INBOX"]
    number = world.pick(expected)
    world.record(f"POP3 as {person.address}: RETR all, DELE letter {number}")
    with world.open_imap(person), contextlib.closing(poplib.POP3(*world.installation.find_door("pop3"), 60)) as client:
        client.user(person.address)
        client.pass_(str(person.password))
        found = [letters.parse_number(str(client.retr(index + 1)[1][:20])) for index in range(client.stat()[0])]
        checks.compare("the mail in POP3", person.address, found, expected)
        for index in (index for index, one in enumerate(found, 1) if one == number):
            client.dele(index)
        client.quit()
    person.expunge("INBOX", number, world.model.day)


@step(2)
def restore_letter(world: World) -> None:
    person = world.pick_user(lambda one: one.expunged)
    mailbox, number = world.pick({copy[:2] for _, _, copy in person.expunged})
    restored = [one for one in person.expunged if one[2][:2] == (mailbox, number)]
    require(len(restored) == 1)
    listed = world.call_api(
        "GET /accounts/{email}/messages/deleted", person.cell, email=person.address, mailbox=mailbox
    )
    keys = [one["id"] for one in listed["messages"] if letters.parse_number(one["subject"]) == number]
    expect(keys, f"deleted mail cannot be restored: {person.address} {mailbox}: letter {number}")
    # What only a hold keeps is for the operator alone.
    if world.chance(40) and world.model.day - restored[0][0] < GRACE_DAYS:
        world.call_user_api(person, "POST /deleted/messages/restore", ids=keys[:1])
    else:
        world.operate(
            person, "messages restore {email} {ids[0]}", "POST /accounts/{email}/messages/restore", ids=keys[:1]
        )
    person.expunged.remove(restored[0])
    person.add_copy(*restored[0][2])


@step(2)
def create_mailbox(world: World) -> None:
    person, door = world.pick_user(), world.pick(("IMAP", "JMAP", "user API", "operator"))
    name = world.pick(set(_FOLDERS) - set(person.mail.mailboxes))
    if door == "IMAP":
        with world.open_imap(person) as client:
            world.run_imap(person, client, f"CREATE {name}")
    elif door == "JMAP":
        world.call_jmap(person, world.open_jmap(person), "Mailbox/set", create={"new": {"name": name}})
    elif door == "user API":
        world.call_user_api(person, "POST /mailboxes", name=name)
    else:
        world.operate(
            person, "mailboxes create --email {email} --mailbox {name}", "POST /accounts/{email}/mailboxes", name=name
        )
    person.mail.create(name)


def _pick_folder(world: World) -> tuple[Person, str]:
    """Choose a mailbox that a user has created. Its deleted mail is left alone from now on."""
    person = world.pick_user(lambda one: set(one.mail.mailboxes) & set(_FOLDERS))
    name = world.pick(set(person.mail.mailboxes) - set(DEFAULT_MAILBOXES))
    person.expunged = [one for one in person.expunged if one[1] != name]
    return person, name


@step(1.5)
def rename_mailbox(world: World) -> None:
    person, old = _pick_folder(world)
    new, door = world.pick(set(_FOLDERS) - set(person.mail.mailboxes)), world.pick(("IMAP", "user API", "operator"))
    if door == "IMAP":
        with world.open_imap(person) as client:
            world.run_imap(person, client, f'RENAME "{old}" {new}')
    elif door == "user API":
        world.call_user_api(person, "POST /mailboxes/{mailbox}/rename", mailbox=old, name=new)
    else:
        command = "mailboxes rename --email {email} --old-name {mailbox} --new-name {name}"
        world.operate(person, command, "POST /accounts/{email}/mailboxes/{mailbox}/rename", mailbox=old, name=new)
    person.mail.rename(old, new)


@step(1.2)
def delete_mailbox(world: World) -> None:
    """A mailbox is deleted, and perhaps restored, without its rights."""
    person, name = _pick_folder(world)
    copies, door = (
        [copy for copy in person.list_copies() if copy[0] == name],
        world.pick(("IMAP", "user API", "operator")),
    )
    if door == "IMAP":
        with world.open_imap(person) as client:
            world.run_imap(person, client, f'DELETE "{name}"')
    elif door == "user API":
        world.call_user_api(person, "DELETE /mailboxes/{mailbox}", mailbox=name)
    else:
        command = "mailboxes delete --email {email} --mailbox {mailbox} --confirm"
        world.operate(person, command, "DELETE /accounts/{email}/mailboxes/{mailbox}", mailbox=name)
    person.mail.delete(name)
    if copies and world.chance(50):
        if door == "user API":
            world.call_user_api(person, "POST /deleted/mailboxes/restore", mailbox=name)
        else:
            world.operate(
                person,
                "mailboxes restore {email} {mailbox}",
                "POST /accounts/{email}/deleted-mailboxes/restore",
                mailbox=name,
            )
        for copy in copies:
            person.add_copy(*copy)


@step(2.5)
def change_filter(world: World) -> None:
    person, door = world.pick_user(), world.pick(("ManageSieve", "user API", "operator"))
    topic = None if person.filed_topic and world.chance(60) else world.pick(letters.TOPICS)
    script = f'require ["fileinto", "body"]; if body :contains "{topic}" {{ fileinto "Archive"; }}'
    if door == "ManageSieve":
        commands = (
            [f'PUTSCRIPT "main" {{{len(script)}+}}\r\n{script}', 'SETACTIVE "main"'] if topic else ['SETACTIVE ""']
        )
        secret = base64.b64encode(f"\0{person.address}\0{person.password}".encode()).decode()
        with (
            world.open_imap(person),
            contextlib.closing(LineClient(world.installation.find_door("managesieve"))) as client,
        ):
            client.read_until(b"OK")
            for command in (f'AUTHENTICATE "PLAIN" "{secret}"', *commands):
                world.record(f"ManageSieve as {person.address}: {command!r}")
                expect((reply := client.ask(command, b"OK|NO|BYE")).startswith("OK"), f"ManageSieve refuses: {reply}")
    elif door == "user API" and topic:
        world.call_user_api(person, "PUT /filters/{name}", name="main", script=script)
        world.call_user_api(person, "POST /filters/{name}/activate", name="main")
    elif door == "user API":
        world.call_user_api(person, "POST /filters/{name}/deactivate", name="main")
        world.call_user_api(person, "DELETE /filters/{name}", name="main")
    elif topic:
        if world.chance(30):
            world.run_command("sieve put --email {email} --name main -", person.cell, script, email=person.address)
        else:
            world.call_api(
                "PUT /accounts/{email}/scripts/{name}",
                person.cell,
                email=person.address,
                name="main",
                raw=script.encode(),
            )
        command = "sieve activate --email {email} --name {name}"
        world.operate(person, command, "POST /accounts/{email}/scripts/{name}/activate", name="main")
    else:
        world.operate(person, "sieve deactivate --email {email}", "DELETE /accounts/{email}/active-script")
        world.operate(
            person, "sieve delete --email {email} --name {name}", "DELETE /accounts/{email}/scripts/{name}", name="main"
        )
    person.filed_topic = topic
