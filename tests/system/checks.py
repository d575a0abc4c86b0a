"""Compares the system with the model. Each check raises `BrokenPromise`."""

import contextlib
import re
from collections import Counter
from functools import partial
from typing import Any

import zstandard

from sora.core.errors import Corrupt
from sora.storage.seal import KeyRing, open_sealed_object
from tests.faults.oracle import compute_digest
from tests.model.account import SEEN
from tests.model.qresync_cache import QresyncCache, parse_uid_and_flags
from tests.support.blocking_clients import BlockingImapClient, BlockingJmapClient, eventually, expect
from tests.system import letters
from tests.system.model import OUTSIDE, MailCopy, Person
from tests.system.world import ClientMemory, World

KEYWORDS = {SEEN: "$seen", "\\Flagged": "$flagged", "work": "work"}
_STATUS = re.compile(r'\* STATUS "?(.*?)"? \(MESSAGES (\d+) UNSEEN (\d+)\)')
_LSUB = re.compile(r'\* LSUB \(.*?\) "/" "(.*)"')
_ZSTANDARD = re.compile(rb"\x28\xb5\x2f\xfd")
_WORDS = re.compile(rb"(?:secret|attached)(\d+)x", re.IGNORECASE)


def run_checks(world: World, client_count: int | None, *, is_complete: bool) -> None:
    """Check everybody's mail, and the clients of so many people (None: all), preferably of those that steps chose."""
    counts = eventually(partial(check_accounts, world))
    for person in world.model.list_present():
        copies = person.list_copies()
        # Mail that has reached the wrong person shows in the count.
        if is_complete or counts[person.address] != len(copies) or world.verified.get(person.name, []) != copies:
            eventually(partial(check_mail, world, person))
            world.verified[person.name] = copies
    eventually(partial(check_relay, world))
    check_webhooks(world)
    eventually(partial(check_audit_log, world))
    eventually(partial(check_sign_ins, world), 4)
    users = [person for person in world.model.list_present() if person.can_sign_in]
    for _ in users[:client_count]:
        person = world.pick([person for person in users if person.name in world.touched] or users)
        users = [other for other in users if other is not person]
        memory = world.memories.setdefault(person.name, ClientMemory())
        check_imap(world, person, memory)
        check_jmap(world, person, memory)
        check_usage(world, person)
        check_senders(world, person)
    world.touched.clear()
    if is_complete:
        check_storage(world)


def check_webhooks(world: World) -> None:
    """Each delivered copy has one event, and nothing else has one. A new or restored cell first gets its receiver."""
    installation = world.installation
    for cell in world.settings.cells:
        eventually(partial(_provide_receiver, world, cell))
    eventually(
        lambda: compare("the events", "of letters", installation.receiver.count_deliveries(), world.model.delivered)
    )


def _provide_receiver(world: World, cell: str) -> None:
    call = partial(world.installation.call_api, cell)
    status, answer = call("GET", "/webhooks")
    if status == 200 and not answer["webhooks"]:
        status, answer = call("POST", "/webhooks", {"name": "all", "url": world.installation.receiver.url})
    elif status == 200 and answer["webhooks"][0]["paused"]:
        status, answer = call("PATCH", "/webhooks/all", {"paused": False})
    expect(status < 300, f"the receiver of webhooks cannot be set up: {cell}: {answer}")


def compare(kind: str, subject: str, actual: Any, expected: Any) -> None:
    """Compare two collections, and name what only one of them has."""
    extra, missing = Counter(actual) - Counter(expected), Counter(expected) - Counter(actual)
    word = "differ" if extra and missing else "has too much" if extra else "lacks something"
    text = f"{kind} {word}: {subject}: unexpected {list(extra.elements())}, missing {list(missing.elements())}"
    expect(not extra and not missing, text)


def check_accounts(world: World) -> dict[str, int]:
    """Each present person is one account, with the addresses and the status of the model. Returns message counts."""
    accounts = [one for one in world.call_api("GET /accounts")["accounts"] if one["status"] != "deleted"]
    accounts = [one for one in accounts if not one["email"].startswith("(shared)")]
    actual = [(one["email"], *sorted(one["aliases"]), one["status"], one["state"] == "left") for one in accounts]
    expected = [
        (
            person.address,
            *sorted(person.addresses[1:]),
            "suspended" if person.is_suspended else "active",
            person.has_left,
        )
        for person in world.model.list_present()
    ]
    compare("the list of accounts", "all", actual, expected)
    held = [person.address for person in world.model.list_present() if person.is_held]
    compare("the list of legal holds", "all", [one["email"] for one in accounts if one["held_since"]], held)
    return {one["email"]: one["messages"] for one in accounts}


def check_audit_log(world: World) -> None:
    """Each hold that was set has one record, whatever has been restored since."""
    for cell in set(world.model.recorded_holds.values()):
        events = world.call_api("GET /audit", cell, action="hold", limit=1_000)["events"]
        actual = [reason for event in events for reason in re.findall(r"case-[\d-]+\.", event["detail"])]
        expected = [reason for reason, place in world.model.recorded_holds.items() if place == cell]
        compare("the audit log", cell, [reason for reason in actual if reason in expected], expected)


def read_copies(world: World, person: Person, node: str | None = None) -> list[MailCopy]:
    """Return the messages of an account, as the operator sees them in its cell or on another node."""
    found = world.call_api("GET /accounts/{email}/messages", node or person.cell, email=person.address, limit=1_000)
    return sorted(
        (one["mailbox_path"], letters.parse_number(one["subject"]), tuple(sorted(one["flags"])))
        for one in found["messages"]
    )


def check_mail(world: World, person: Person) -> None:
    """Acknowledged mail is with the right person, once, in its mailbox and with its flags."""
    compare("the mail of an account", person.address, read_copies(world, person), person.list_copies())


def list_relayed(world: World, recipient: str) -> list[int]:
    """Return the letters that the relay has taken for a recipient, or that its reports are about."""
    taken = [mail.data for mail in world.installation.relay.received for to in mail.recipients if to == recipient]
    return [letters.parse_number(data.decode(errors="replace")) for data in taken]


def check_relay(world: World) -> None:
    """Only forwarded letters leave. The relay may get one twice, if sora was stopped while it sent it."""
    compare("the mail for outside", OUTSIDE, set(list_relayed(world, OUTSIDE)), set(world.model.sent_outside))


def check_sign_ins(world: World) -> None:
    """Nobody gets in with a sign-in that has ended."""
    for sign_in in world.sign_ins:
        with contextlib.suppress(OSError):
            kind = f"an ended sign-in works ({sign_in.kind})"
            is_wrong = sign_in.has_ended and kind not in world.reported and sign_in.is_accepted()
            expect(not is_wrong, f"{kind}: {sign_in.person}")


def check_senders(world: World, person: Person) -> None:
    """JMAP offers the addresses of those as whom a person may send, and the gate accepts no others."""
    client, represented = world.open_jmap(person), world.model.list_represented(person)
    expected = [address for one in represented for address in one.addresses if not address.startswith("*")]

    def check_identities() -> None:
        identities = client.call("Identity/get", properties=["email", "ownerAccountId"])["list"]
        compare(
            "the granted identities",
            person.address,
            [one["email"] for one in identities if one["ownerAccountId"]],
            expected,
        )

    eventually(check_identities, 3)
    for other in world.model.list_present():
        if other is not person and not other.address.startswith("*"):
            is_permitted = other in represented and not other.is_suspended
            expect(
                client.may_send_from(other.address) == is_permitted,
                f"the right to send differs: {person.address} as {other.address}",
            )


def check_usage(world: World, person: Person) -> None:
    """The quota counts the messages of the model, and the user API finds them."""
    copies, topic = person.list_copies(), world.pick(letters.TOPICS)
    account = world.call_user_api(person, "GET /account")
    actual, expected = (account["messages"], account["messages_max"]), (len(copies), person.quota)
    expect(actual == expected, f"usage and quota differ: {person.address}: {actual}, not {expected}")
    readable = [
        message.text_number
        for owner, name in world.model.list_readable(person)
        for message in owner.mail.mailboxes[name].messages.values()
    ]
    numbers = [
        number for number in (*person.count_letters().elements(), *readable) if letters.choose_topic(number) == topic
    ]
    found = world.call_user_api(person, "GET /search", q=topic, limit=1_000)["messages"]
    compare(
        "a search by the user API", person.address, [letters.parse_number(one["subject"]) for one in found], numbers
    )


# ---------------------------------------------------------------- IMAP


def make_shared_name(owner: Person, mailbox: str, reader: Person) -> str:
    return f"Other Users/{owner.address.removesuffix('@' + reader.address.partition('@')[2])}/{mailbox}"


def check_imap(world: World, person: Person, memory: ClientMemory) -> None:
    """A client sees exactly its own and the shared mailboxes, and QRESYNC brings its cache up to date."""
    mailboxes = dict(person.mail.mailboxes)
    for owner, name in world.model.list_readable(person):
        mailboxes[make_shared_name(owner, name, person)] = owner.mail.mailboxes[name]
    expected = [
        (name, len(mailbox.messages), sum(SEEN not in message.flags for message in mailbox.messages.values()))
        for name, mailbox in mailboxes.items()
    ]
    with world.open_imap(person) as client:

        def check_counts() -> None:
            lines = client.run('LIST "" * RETURN (STATUS (MESSAGES UNSEEN))')
            counts = [(one[1], int(one[2]), int(one[3])) for line in lines if (one := _STATUS.match(line.decode()))]
            compare("the list of mailboxes", person.address, counts, expected)

        client.run("ENABLE QRESYNC")
        eventually(check_counts, 3)
        eventually(partial(_check_shared_subscriptions, world, person, client), 3)
        for name, mailbox in mailboxes.items():
            if mailbox.messages or name in memory.mailboxes:
                held = _resynchronize(client, name, memory)
                messages = [(one.text_number, *sorted(one.flags)) for one in mailbox.messages.values()]
                compare("the cache of a QRESYNC client", f"{person.address} {name}", held.values(), messages)
                _check_imap_search(world, client, f"{person.address} {name}", {uid: held[uid][0] for uid in held})


def _check_shared_subscriptions(world: World, person: Person, client: BlockingImapClient) -> None:
    """A person is subscribed to exactly those shared mailboxes from which she has not unsubscribed."""
    choices = {
        make_shared_name(owner, name, person): owner.subscribers.get(owner.mail.mailboxes[name], {}).get(
            person.name, True
        )
        for owner, name in world.model.list_readable(person)
    }
    names = [one[1] for line in client.run('LSUB "" "Other Users/*"') if (one := _LSUB.match(line.decode()))]
    found = [name for name in names if choices.get(name, True) is not None]
    compare("the shared subscriptions", person.address, found, [name for name in choices if choices[name]])


def _resynchronize(client: BlockingImapClient, name: str, memory: ClientMemory) -> dict[int, tuple[Any, ...]]:
    """Update the cache of a mailbox, and return its letters and flags by UID."""
    cache = memory.mailboxes.pop(name, None)
    lines = client.run(f'EXAMINE "{name}"' + (f" {cache.make_parameter(0)[0]}" if cache else ""))
    validity = int(re.findall(rb"\[UIDVALIDITY (\d+)", b"".join(lines))[0])
    is_new = cache is None or cache.uid_validity != validity
    cache = QresyncCache(validity) if cache is None or is_new else cache
    cache.update(lines)
    present = []
    for line in client.run("UID FETCH 1:* (UID FLAGS BODY.PEEK[])"):
        head, _, data = line.partition(b"}\r\n")
        if data and (message := parse_uid_and_flags(head + data[data.rfind(b"\r\n") :])):
            uid, number = message[0], letters.parse_number(data[:2_000].decode())
            is_intact = compute_digest(data[: data.rfind(b"\r\n") + 2]) == compute_digest(letters.write_letter(number))
            expect(is_intact, f"a message has other octets: {name} UID {uid}")
            former = memory.letters.setdefault((name, validity, uid), number)
            expect(former == number, f"a UID is used again: {name} UID {uid}: letter {former}, then {number}")
            # A restore brings messages back under their former UIDs, which no response of QRESYNC can announce.
            cache.flags.setdefault(uid, message[1])
            present.append(uid)
    compare("the UIDs of a QRESYNC client", name, list(cache.flags), present)
    memory.mailboxes[name] = cache
    return {uid: (memory.letters[name, validity, uid], *sorted(flags)) for uid, flags in cache.flags.items()}


def _check_imap_search(world: World, client: BlockingImapClient, place: str, numbers: dict[int, int]) -> None:
    if not numbers:
        return
    sought, key = world.pick(numbers.values()), world.pick(("SUBJECT", "BODY", "TEXT"))
    topic = letters.choose_topic(sought)
    with_topic = [uid for uid, number in numbers.items() if letters.choose_topic(number) == topic]
    compare("an IMAP search", f"{place} {key} {topic}", client.search(f"{key} {topic}"), with_topic)
    copies = [uid for uid, number in numbers.items() if number == sought]
    compare("an IMAP search", f"{place} letter {sought}", client.search(f"BODY {letters.make_secret(sought)}"), copies)
    if word := letters.make_attached_word(sought):
        # The job of a node that has stopped may hold its lease for a minute.
        eventually(
            lambda: compare("a search in attachments", f"{place} {word}", client.search(f"BODY {word}"), copies), 90
        )


# ---------------------------------------------------------------- JMAP


def _fetch_emails(client: BlockingJmapClient, ids: list[str]) -> tuple[str, dict[str, Any]]:
    answer = client.call("Email/get", ids=ids, properties=["subject", "mailboxIds", "keywords"])
    return answer["state"], {email["id"]: email for email in answer["list"]}


def check_jmap(world: World, person: Person, memory: ClientMemory) -> None:
    """JMAP shows the mail of the model, and a client that follows Email/changes has the same."""
    client, copies = world.open_jmap(person), person.list_copies()
    state, emails = _fetch_emails(client, client.call("Email/query")["ids"])
    mailboxes = client.list_mailboxes()
    paths = {mailbox["id"]: path for path, mailbox in mailboxes.items()}
    numbers = {key: letters.parse_number(email["subject"]) for key, email in emails.items()}
    places = [(paths[mailbox], numbers[key]) for key, email in emails.items() for mailbox in email["mailboxIds"]]
    compare("the mail in JMAP", person.address, set(places), {copy[:2] for copy in copies})
    counts = [(path, mailbox["totalEmails"]) for path, mailbox in mailboxes.items()]
    expected = [(name, sum(path == name for path, _ in places)) for name in person.mail.mailboxes]
    compare("the counts of JMAP", person.address, counts, expected)
    single = {number for number, count in person.count_letters().items() if count == 1}
    keywords = [(numbers[key], *sorted(email["keywords"])) for key, email in emails.items() if numbers[key] in single]
    flagged = [(number, *sorted(KEYWORDS[flag] for flag in flags)) for _, number, flags in copies if number in single]
    compare("the keywords in JMAP", person.address, keywords, flagged)
    for path, mailbox in mailboxes.items():
        inside = [copy for copy in copies if copy[0] == path]
        if all(number in single for _, number, _ in inside):
            unread = sum(SEEN not in flags for _, _, flags in inside)
            expect(
                mailbox["unreadEmails"] == unread, f"JMAP's count of unread mail differs: {person.address} {mailbox}"
            )
    topic = world.pick(letters.TOPICS)
    found = client.call("Email/query", filter={world.pick(("text", "body", "subject")): topic})["ids"]
    compare(
        "a JMAP search", person.address, found, [key for key in emails if letters.choose_topic(numbers[key]) == topic]
    )

    known_state, known = memory.jmap_state if memory.jmap_account == client.account else "", memory.emails
    memory.jmap_account, memory.jmap_state, memory.emails = client.account, state, emails
    while known_state and "type" not in (changes := client.call("Email/changes", sinceState=known_state)):
        known = {key: email for key, email in known.items() if key not in changes["destroyed"]}
        known |= _fetch_emails(client, changes["created"] + changes["updated"])[1]
        known_state = changes["newState"]
        if not changes["hasMoreChanges"]:
            wrong = [(known.get(key), emails.get(key)) for key in known | emails if known.get(key) != emails.get(key)]
            expect(not wrong, f"Email/changes misleads a client: {person.address}: (cached, true) {wrong}")
            break


# ---------------------------------------------------------------- the stores


def check_storage(world: World) -> None:
    """`check` finds nothing but the orphans that restores and kills leave, and no node has logged a bug."""
    for cell in world.settings.cells:
        after: dict[str, str] | None = {}
        while after is not None:
            part = world.call_api("GET /check", cell, contents="true", **after)
            findings = [one for one in part["findings"] if "object-orphan" not in one.values()]
            expect(not findings, f"`check` has findings: {cell}: {findings}")
            after = part["next_after"] and {"after": part["next_after"]}
        log = world.installation.read_log(cell)
        expect("Traceback" not in log, f"a node has logged a bug: {log[log.find('Traceback') - 300 :][:4_000]}")


def list_stored_texts(world: World, *, with_journal: bool) -> dict[int, str]:
    """Return the letters of which a word is in a database or a bucket, each with one such place."""
    installation, places = world.installation, {}
    for name in (*world.settings.cells, "directory"):
        tables = installation.query(name, "SELECT tablename FROM pg_tables WHERE schemaname = 'public'")
        selects = [f"SELECT '{table}', string_agg(t::text, ' ') FROM \"{table}\" t" for (table,) in tables]
        for table, text in installation.query(name, " UNION ALL ".join(selects)) if tables else ():
            values = re.findall(r"\\x((?:[0-9a-f]{2})+)", text or "")
            places[f"the table {table} of {name}"] = (text or "").encode() + b" ".join(map(bytes.fromhex, values))
    for cell, bucket in installation.buckets.items():
        for key, (data, _) in list(bucket.s3.objects.items()):
            if "/journal/" in key and not with_journal:
                continue
            places[f"the object {key}"] = data
            # A pack of sealed bodies stays closed. Seeds without sealing search these packs.
            with contextlib.suppress(Corrupt):
                opened = open_sealed_object(KeyRing(installation.keys), key.removeprefix(f"{cell}/"), data)
                places[f"the object {key}"] = opened or data
    return {int(number): place for place, data in places.items() for number in _find_words(data)}


def _find_words(data: bytes) -> set[bytes]:
    """Return the numbers in the letters' words. A compressed object of the journal may have compressed values."""
    numbers = set(_WORDS.findall(data))
    for frame in _ZSTANDARD.finditer(data):
        with contextlib.suppress(zstandard.ZstdError):
            numbers |= _find_words(zstandard.ZstdDecompressor().decompressobj().decompress(data[frame.start() :]))
    return numbers
