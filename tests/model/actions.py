"""The actions of the model test: each sends IMAP commands for one client, and checks the answers with the model.

An action consists of a name and three numbers: the index of the client, and two numbers that select mailboxes, messages
and options. Any numbers are valid, because each is taken modulo the available choices. So a list of actions can be
repeated, and each part of it is a valid list as well.
"""

import re
from collections.abc import Awaitable, Callable, Sequence

from tests.model.account import DELETED, SEEN, ModelMailbox
from tests.model.client import CommandAnswer, ModelClient, ModelMismatch, SessionEnded
from tests.model.comparison import CLIENT_COUNT, ModelComparison
from tests.model.qresync_cache import QresyncCache, parse_number_set

Action = tuple[str, int, int, int]
ActionFunction = Callable[[ModelComparison, ModelClient, int, int], Awaitable[None]]
_MAILBOXES = ("INBOX", "A", "B", "A/C", "B/D")
_FLAGS = (SEEN, DELETED, "\\Flagged", "Word")
_MAILBOX_SIZE_MAX = 40
_LOG_LINES = 20


async def run_actions(comparison: ModelComparison, actions: Sequence[Action]) -> None:
    """Run actions one after the other, and compare everything at the end. Raises `ModelMismatch`."""
    for name, number, first, second in actions:
        client = comparison.clients[number % CLIENT_COUNT]
        try:
            if None in client.uids:
                await client.fetch_flags()
            await ACTIONS[name](comparison, client, first, second)
            # The action may have replaced the client.
            client = comparison.clients[number % CLIENT_COUNT]
            if client.mailbox is not None:
                await client.fetch_flags()
        except SessionEnded as error:
            log = "\n".join(client.log[-_LOG_LINES:])
            raise ModelMismatch(f"the session of {client.name} ended: {error}\n{log}") from None
    await comparison.check_everything()


def _select_mailbox(number: int) -> str:
    """Return the name of a mailbox, which may not exist."""
    return _MAILBOXES[number % len(_MAILBOXES)]


def _select_messages(client: ModelClient, first: int, second: int) -> tuple[str, list[int]]:
    """Return a range of message numbers that the client knows, and the UIDs of those that still exist."""
    if not client.uids or client.mailbox is None:
        return "", []
    start = first % len(client.uids) + 1
    end = min(len(client.uids), start + second % 4)
    uids = [uid for uid in client.uids[start - 1 : end] if uid is not None]
    return f"{start}:{end}", [uid for uid in uids if uid in client.mailbox.messages]


def _is_full(comparison: ModelComparison, name: str) -> bool:
    mailbox = comparison.model.mailboxes.get(name)
    return mailbox is not None and len(mailbox.messages) >= _MAILBOX_SIZE_MAX


def _make_message(text_number: int) -> bytes:
    text = f"From: bob@example.net\r\nSubject: letter {text_number}.\r\n\r\nThis is {text_number}.\r\n"
    return text.encode()


async def append(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Append a message with flags to a mailbox."""
    name = _select_mailbox(first)
    if _is_full(comparison, name):
        return
    comparison.text_count += 1
    text_number = comparison.text_count
    flags = {flag for bit, flag in enumerate(_FLAGS) if second >> bit & 1}
    uids: list[int] = []

    def change_model() -> bool:
        mailbox = comparison.model.mailboxes.get(name)
        if mailbox is None:
            return False
        uids.append(mailbox.add(text_number, flags))
        return True

    command = f'APPEND "{name}" ({" ".join(sorted(flags))})'
    answer = await comparison.change(client, command, change_model, literal=_make_message(text_number))
    if answer is not None:
        client.check(answer.code.split()[0] == "APPENDUID", "the answer has no APPENDUID")
        client.check(int(answer.code.split()[2]) == uids[0], f"APPENDUID should have {uids[0]}")


async def noop(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Send NOOP, after which the client must know all changes."""
    await comparison.check_client(client)


async def fetch(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Fetch messages or their subjects. BODY[] sets \\Seen unless the mailbox is read-only."""
    numbers, uids = _select_messages(client, first, second)
    if not numbers or client.mailbox is None:
        return
    sets_seen = second % 2 == 0
    contents_before = comparison.model.list_contents()
    # Workers have separate caches for header fields and for bodies.
    only_subject = second % 4 == 1
    item = "BODY[]" if sets_seen else "BODY.PEEK[HEADER.FIELDS (SUBJECT)]" if only_subject else "BODY.PEEK[]"
    answer = await client.send_command(f"FETCH {numbers} (UID {item})")
    if comparison.server.take_failure():
        contents = await comparison.server.read_contents()
        for uid in uids if contents != contents_before else ():
            client.mailbox.messages[uid].flags.add(SEEN)
        return
    with_bodies = [line for line in answer.untagged if b"BODY[" in line]
    lines = {int(match[1]): line for line in with_bodies if (match := re.search(rb"\bUID (\d+)", line))}
    for uid in uids:
        text = _make_message(client.mailbox.messages[uid].text_number)
        if only_subject:
            text = text.split(b"\r\n")[1]
        client.check(lines.get(uid, b"").rstrip(b")").find(text) > 0, f"UID {uid} should have {text!r}")
        if sets_seen and not client.is_read_only:
            client.mailbox.messages[uid].flags.add(SEEN)


def _change_flags(flags: set[str], sign: str, flag: str) -> set[str]:
    """Return flags after STORE with `+FLAGS`, `-FLAGS` or `FLAGS`."""
    return {"+": flags | {flag}, "-": flags - {flag}, "": {flag}}[sign]


async def store(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Change flags with STORE or UID STORE, silently or not."""
    numbers, uids = _select_messages(client, first, second)
    mailbox = client.mailbox
    if not numbers or mailbox is None:
        return
    flag, sign = _FLAGS[second // 4 % 4], ("+", "-", "")[first % 3]
    silent = ".SILENT" if second & 64 else ""
    by_uid = bool(second & 128) and bool(uids)
    command = f"UID STORE {','.join(map(str, uids))}" if by_uid else f"STORE {numbers}"

    def change_model() -> bool:
        for uid in uids:
            mailbox.messages[uid].flags = _change_flags(mailbox.messages[uid].flags, sign, flag)
        return not client.is_read_only

    flags_before = {uid: set(mailbox.messages[uid].flags) for uid in uids}
    answer = await comparison.change(
        client, f"{command} {sign}FLAGS{silent} ({flag})", change_model, may_refuse=client.is_read_only
    )
    if answer is not None and silent:
        _update_cache_after_store(client, answer, sign, flag)
    if client.is_read_only:
        for uid, flags in flags_before.items():
            mailbox.messages[uid].flags = flags
    if answer is not None and by_uid and not silent:
        answered = answer.parse_flags()
        is_right = all(answered.get(uid) == mailbox.messages[uid].flags for uid in uids)
        client.check(is_right, "the answer to STORE has other flags")


def _update_cache_after_store(client: ModelClient, answer: CommandAnswer, sign: str, flag: str) -> None:
    """Apply a silent STORE to the client's cache, for the messages whose answer has only a MODSEQ."""
    for line in answer.untagged:
        match = re.match(rb"\* \d+ FETCH \(UID (\d+) MODSEQ \(\d+\)\)", line)
        if match is not None and client.cache is not None:
            uid = int(match[1])
            client.cache.flags[uid] = _change_flags(client.cache.flags[uid], sign, flag)


async def store_unchanged(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Add a flag to messages that have not changed since a MODSEQ (RFC 7162 3.1.3)."""
    await comparison.check_client(client)
    numbers, uids = _select_messages(client, first, second)
    mailbox = client.mailbox
    if not numbers or mailbox is None or client.is_read_only:
        return
    fetched = await client.send_command("FETCH 1:* (UID MODSEQ)")
    matches = [re.search(rb"UID (\d+) MODSEQ \((\d+)\)", line) for line in fetched.untagged]
    modseqs = {int(match[1]): int(match[2]) for match in matches if match is not None}
    client.check(modseqs.keys() == mailbox.messages.keys(), "FETCH left out a MODSEQ")
    since = sorted(modseqs.values())[first // 4 % len(modseqs)]
    refused = [uid for uid in uids if modseqs[uid] > since]
    flag, by_uid = _FLAGS[second // 4 % 4], bool(second & 128)
    command = f"UID STORE {','.join(map(str, uids))}" if by_uid else f"STORE {numbers}"

    def change_model() -> bool:
        for uid in uids:
            if uid not in refused:
                mailbox.messages[uid].flags = mailbox.messages[uid].flags | {flag}
        return True

    answer = await comparison.change(client, f"{command} (UNCHANGEDSINCE {since}) +FLAGS.SILENT ({flag})", change_model)
    if answer is not None:
        _update_cache_after_store(client, answer, "+", flag)
        modified = parse_number_set(answer.code.split()[1]) if answer.code.startswith("MODIFIED") else []
        expected = refused if by_uid else [client.uids.index(uid) + 1 for uid in refused]
        client.check(modified == expected, f"MODIFIED should have {expected}")


async def expunge(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Expunge all messages with \\Deleted, or those with certain UIDs."""
    mailbox = client.mailbox
    if mailbox is None:
        return
    _, uids = _select_messages(client, first, second)
    selected = uids if second % 2 and uids else None
    command = "EXPUNGE" if selected is None else f"UID EXPUNGE {','.join(map(str, selected))}"

    def change_model() -> bool:
        if not client.is_read_only:
            mailbox.expunge(selected)
        return not client.is_read_only

    await comparison.change(client, command, change_model)


async def transfer(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Copy or move messages to a mailbox, which may be the selected one."""
    numbers, uids = _select_messages(client, first, second)
    mailbox, name = client.mailbox, _select_mailbox(second // 8)
    if not numbers or mailbox is None or _is_full(comparison, name):
        return
    moves = bool(second & 4)
    by_uid = bool(first & 64) and bool(uids)
    pairs: list[tuple[int, int]] = []
    verb = "MOVE" if moves else "COPY"
    command = f"UID {verb} {','.join(map(str, uids))}" if by_uid else f"{verb} {numbers}"

    def change_model() -> bool:
        target = comparison.model.mailboxes.get(name)
        if not uids:
            return True
        if target is None or (moves and client.is_read_only):
            return False
        pairs.extend(target.transfer_from(mailbox, uids, moves=moves))
        return True

    answer = await comparison.change(client, f'{command} "{name}"', change_model, may_refuse=not uids)
    if answer is not None and pairs:
        texts = [answer.code, *(line.decode() for line in answer.untagged)]
        matches = [re.search(r"COPYUID \d+ ([\d:,]+) ([\d:,]+)", text) for text in texts]
        answered = [
            list(zip(parse_number_set(match[1]), parse_number_set(match[2]), strict=True))
            for match in matches
            if match is not None
        ]
        client.check(answered[:1] == [pairs], f"COPYUID should have {pairs}")


async def search(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Search by a flag, a text or a UID."""
    mailbox = client.mailbox
    if mailbox is None:
        return
    await comparison.check_client(client)
    flag = _FLAGS[first % 4]
    text_number = second % max(1, comparison.text_count) + 1
    uid = first % mailbox.next_uid + 1
    # A range that ends with * contains the last message, whatever its first UID is.
    range_start = min(uid, max(mailbox.messages, default=uid))
    key = f"KEYWORD {flag}" if flag == "Word" else flag[1:].upper()
    messages = mailbox.messages
    criteria: list[tuple[str, Callable[[int], bool]]] = [
        (key, lambda u: flag in messages[u].flags),
        (f"NOT {key}", lambda u: flag not in messages[u].flags),
        (f'SUBJECT "letter {text_number}."', lambda u: messages[u].text_number == text_number),
        (
            f'OR TEXT "this is {text_number}." UID {uid}:*',
            lambda u: messages[u].text_number == text_number or u >= range_start,
        ),
        (f"UID {uid}", lambda u: u == uid),
    ]
    criterion, matches = criteria[second % len(criteria)]
    answer = await client.send_command(f"UID SEARCH {criterion}")
    client.check(answer.status == "OK", "SEARCH was refused")
    (line,) = (line for line in answer.untagged if line.startswith(b"* SEARCH"))
    expected = [u for u in messages if matches(u)]
    client.check([int(word) for word in line.split()[2:]] == expected, f"SEARCH should find {expected}")


def _check_existence(client: ModelClient, answer: CommandAnswer, mailbox: ModelMailbox | None) -> None:
    """Check that a command on a mailbox succeeded if and only if the model has the mailbox."""
    problem = "the mailbox does not exist" if mailbox is None else "the mailbox exists"
    client.check((answer.status == "OK") == (mailbox is not None), problem)


async def status(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Request the counts of a mailbox."""
    name = _select_mailbox(first)
    mailbox = comparison.model.mailboxes.get(name)
    answer = await client.send_command(f'STATUS "{name}" (MESSAGES UIDNEXT UNSEEN)')
    _check_existence(client, answer, mailbox)
    if mailbox is not None:
        unseen = sum(SEEN not in message.flags for message in mailbox.messages.values())
        expected = f"(MESSAGES {len(mailbox.messages)} UIDNEXT {mailbox.next_uid} UNSEEN {unseen})"
        client.check(any(expected.encode() in line for line in answer.untagged), f"STATUS should have {expected}")


async def select(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Select a mailbox, read-only or not, with the client's cache if it has one."""
    name = _select_mailbox(first)
    client.forget_mailbox()
    mailbox = comparison.model.mailboxes.get(name)
    is_read_only, parameter, requested = second % 4 == 0, "", set[int]()
    if client.caches is not None and mailbox is not None:
        client.cache = client.caches.setdefault(mailbox.serial, QresyncCache())
        if client.cache.modseq:
            parameter, requested = client.cache.make_parameter(second // 4)
    command = "EXAMINE" if is_read_only else "SELECT"
    answer = await client.send_command(f'{command} "{name}" {parameter}'.rstrip())
    _check_existence(client, answer, mailbox)
    if mailbox is None:
        client.forget_mailbox()
        return
    client.mailbox, client.is_read_only = mailbox, is_read_only
    if client.cache is not None:
        _check_resynchronization(client, client.cache, mailbox, requested)
    client.check(len(client.uids) == len(mailbox.messages), f"EXISTS should have {len(mailbox.messages)}")
    responses = b"\n".join(answer.untagged).decode()
    client.check(f"[UIDNEXT {mailbox.next_uid}]" in responses, f"UIDNEXT should be {mailbox.next_uid}")
    match = re.search(r"\[UIDVALIDITY (\d+)\]", responses)
    client.check(match is not None, "the answer has no UIDVALIDITY")
    if match is not None:
        _check_uid_validity(comparison, client, mailbox, int(match[1]))


def _check_uid_validity(
    comparison: ModelComparison, client: ModelClient, mailbox: ModelMailbox, uid_validity: int
) -> None:
    """Check that UIDVALIDITY is unique, constant, and greater than that of mailboxes that were created before."""
    known = comparison.mailbox_by_validity
    client.check(known.setdefault(uid_validity, mailbox) is mailbox, "another mailbox has the same UIDVALIDITY")
    client.check(mailbox.uid_validity in (None, uid_validity), f"UIDVALIDITY was {mailbox.uid_validity} before")
    if mailbox.uid_validity is None:
        newer = [validity for validity, other in known.items() if other.serial > mailbox.serial]
        client.check(all(uid_validity < validity for validity in newer), "a newer mailbox has a smaller UIDVALIDITY")
    mailbox.uid_validity = uid_validity
    if client.cache is not None:
        client.cache.uid_validity = uid_validity


def _check_resynchronization(
    client: ModelClient, cache: QresyncCache, mailbox: ModelMailbox, requested: set[int]
) -> None:
    """Check that after SELECT with QRESYNC the client knows the state of the messages that it asked about (V6)."""
    for uid in requested:
        message, flags = mailbox.messages.get(uid), cache.flags.get(uid)
        client.check(
            (message is None) == (flags is None), f"UID {uid} {'does not exist' if message is None else 'exists'}"
        )
        client.check(message is None or flags == message.flags, f"in the model, UID {uid} has {message}")
    # The client has to fetch the state of other messages by itself.
    for uid in cache.flags.keys() - requested:
        if uid not in mailbox.messages or cache.flags[uid] != mailbox.messages[uid].flags:
            del cache.flags[uid]


async def leave(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Leave the mailbox with CLOSE or UNSELECT."""
    mailbox = client.mailbox
    if mailbox is None:
        return
    if second % 2:
        client.check((await client.send_command("UNSELECT")).status == "OK", "UNSELECT was refused")
        client.forget_mailbox()
        return

    def change_model() -> bool:
        if not client.is_read_only:
            mailbox.expunge()
        return True

    if await comparison.change(client, "CLOSE", change_model) is not None:
        client.forget_mailbox()


async def create(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Create a mailbox."""
    name = _select_mailbox(first)
    await comparison.change(client, f'CREATE "{name}"', lambda: comparison.model.create(name))


async def delete(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Delete a mailbox, which other clients may have selected."""
    name = _select_mailbox(first)
    mailbox = comparison.model.mailboxes.get(name)
    if mailbox is not None and client.mailbox is mailbox:
        return
    await comparison.change(client, f'DELETE "{name}"', lambda: comparison.model.delete(name))
    if mailbox is not None and mailbox.is_deleted:
        await comparison.replace_clients_of(mailbox)


async def rename(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Rename a mailbox."""
    old, new = _select_mailbox(first), _select_mailbox(second)
    await comparison.change(client, f'RENAME "{old}" "{new}"', lambda: comparison.model.rename(old, new))


async def list_mailboxes(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """List all mailboxes."""
    answer = await client.send_command('LIST "" *')
    lines = [line.decode() for line in answer.untagged if line.startswith(b"* LIST")]
    names = {line.rpartition('"/" ')[2].strip('"') for line in lines}
    client.check(names == set(comparison.model.mailboxes), f"LIST should have {sorted(comparison.model.mailboxes)}")


async def idle(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Wait in IDLE while another client appends a message."""
    number = comparison.clients.index(client) + 1 + first % (CLIENT_COUNT - 1)
    other = comparison.clients[number % CLIENT_COUNT]
    await client.idle(lambda: append(comparison, other, first, second))


async def reconnect(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Close the connection without LOGOUT and connect again."""
    await client.disconnect()
    await comparison.reconnect(comparison.clients.index(client))


async def restart_worker(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Restart the client's worker. All clients of the worker connect again."""
    number = comparison.clients.index(client)
    affected = range(number % 2, CLIENT_COUNT, 2)
    for other in affected:
        await comparison.clients[other].disconnect()
    await comparison.server.restart_worker(number)
    for other in affected:
        await comparison.reconnect(other)


async def fail_next_change(comparison: ModelComparison, client: ModelClient, first: int, second: int) -> None:
    """Let the next change in the store fail."""
    comparison.server.fail_next_change(first)


ACTIONS: dict[str, ActionFunction] = {
    "append": append,
    "noop": noop,
    "fetch": fetch,
    "store": store,
    "store unchanged": store_unchanged,
    "expunge": expunge,
    "transfer": transfer,
    "search": search,
    "status": status,
    "select": select,
    "leave": leave,
    "create": create,
    "delete": delete,
    "rename": rename,
    "list": list_mailboxes,
    "idle": idle,
    "reconnect": reconnect,
    "restart worker": restart_worker,
    "fail next change": fail_next_change,
}
FREQUENT_ACTIONS = (
    *("append", "append", "store", "store", "store unchanged", "transfer", "transfer"),
    *("select", "select", "expunge", "fetch", "noop"),
)
"""Actions that are drawn more often than the others, because they fill and change mailboxes."""
