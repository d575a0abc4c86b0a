"""Clients that change the newest of about three messages, and keep a cache as mail programs do.

An everyday mix of commands seldom lets two changes of one message meet.
"""

import re
from collections import deque
from contextlib import closing
from random import Random
from typing import Any, Final

import attrs

from sora.protocols.jmap.object_ids import ObjectKind, write_id
from tests.faults.faulty_proxy import HOST
from tests.faults.late_answers.installation import PASSWORD, DelayedInstallation, StoredMessage
from tests.support.blocking_clients import BlockingImapClient, BlockingJmapClient, LineClient, expect, make_basic_header

_MESSAGES_WANTED: Final = 3
_DIALOG_LINES: Final = 40
"""The last commands and responses that a failure shows."""
_JMAP_KEYWORDS: Final = {"\\Seen": "$seen", "\\Flagged": "$flagged", "work": "work"}
"""The flags that clients set and remove, with their names in JMAP."""
_USING: Final = ["urn:ietf:params:jmap:core", "urn:ietf:params:jmap:mail"]


def make_message(chance: Random) -> bytes:
    return b"Subject: %d\r\n\r\n%b\r\n" % (chance.getrandbits(48), b"x" * chance.randrange(200))


def _select_inbox(stored: list[StoredMessage]) -> list[StoredMessage]:
    return [message for message in stored if message.mailbox_name == "INBOX"]


@attrs.define
class _CachedMessage:
    uid: int | None = None
    flags: frozenset[str] | None = None


class CachingImapClient:
    """Has INBOX selected, and asks only for the flags of new messages."""

    def __init__(self, imap: BlockingImapClient, *first_commands: str, prefix: str = "") -> None:
        """`prefix` precedes the names of the mailboxes for a guest, who has a \\Seen flag of his own."""
        self._imap, self._prefix = imap, prefix
        self._dialog: deque[str] = deque(maxlen=_DIALOG_LINES)
        self._messages: list[_CachedMessage] = []
        self._modseq = 0
        """The greatest MODSEQ in a response; 0 without CONDSTORE."""
        self._added: frozenset[str] = frozenset()
        self._removed: frozenset[str] = frozenset()
        """The flags of the last STORE."""
        for command in (*first_commands, f'SELECT "{prefix}INBOX"'):
            self._run(command)

    def take_step(self, chance: Random) -> None:
        if len(self._messages) < chance.randint(1, _MESSAGES_WANTED):
            self._run(f'APPEND "{self._prefix}INBOX"', make_message(chance))
            return
        newest = self._messages[-1]
        match chance.choices(("store", "silent store", "move", "expunge", "poll"), (4, 4, 3, 1, 1))[0]:
            case "store":
                self._store(newest, "FLAGS", chance.choice(list(_JMAP_KEYWORDS)))
            case "silent store":
                self._store(newest, "FLAGS.SILENT", chance.choice(list(_JMAP_KEYWORDS)))
            case "move":
                self._run(f'UID MOVE {newest.uid} "{self._prefix}Archive"')
            case "expunge":
                self._run(f"UID STORE {newest.uid} +FLAGS (\\Deleted)")
                self._run("EXPUNGE")
            case "poll":
                self._run(f"UID FETCH 1:* (FLAGS) (CHANGEDSINCE {self._modseq})" if self._modseq else "NOOP")

    def _store(self, message: _CachedMessage, item: str, flag: str) -> None:
        """Turn a flag round."""
        assert message.flags is not None
        self._added, self._removed = frozenset({flag}) - message.flags, message.flags & {flag}
        message.flags ^= {flag}
        self._run(f"UID STORE {message.uid} {'+' if flag in message.flags else '-'}{item} ({flag})")

    def _run(self, command: str, literal: bytes | None = None) -> None:
        """Send a command, and fetch the messages that it announces."""
        self._dialog.append(command)
        self._read_responses(self._imap.run(command, literal))
        while new := [number for number, message in enumerate(self._messages, 1) if None in attrs.astuple(message)]:
            self._read_responses(self._imap.run(f"FETCH {new[0]}:{new[-1]} (UID FLAGS)"))

    def _read_responses(self, lines: list[bytes]) -> None:
        for line in map(bytes.decode, lines):
            self._dialog.append(line.rstrip())
            match line.split():
                case ["*", "BYE", *_]:
                    expect(False, f"IMAP ends a session: {line}")
                case ["*", count, "EXISTS"]:
                    expect(int(count) >= len(self._messages), f"EXISTS shrinks: {line}")
                    self._messages += [_CachedMessage() for _ in range(int(count) - len(self._messages))]
                case ["*", number, "EXPUNGE"]:
                    del self._messages[int(number) - 1]
                case ["*", "VANISHED", uids]:
                    for run in uids.split(","):
                        vanished = range(int(run.partition(":")[0]), int(run.rpartition(":")[2]) + 1)
                        self._messages = [message for message in self._messages if message.uid not in vanished]
                case ["*", number, "FETCH", *_]:
                    self._read_fetch(self._messages[int(number) - 1], line)

    def _read_fetch(self, message: _CachedMessage, line: str) -> None:
        if uid := re.search(r"UID (\d+)", line):
            expect(message.uid in (None, int(uid[1])), f"a number has another UID: {line}, not {message.uid}")
            message.uid = int(uid[1])
        if flags := re.search(r"FLAGS \((.*?)\)", line):
            message.flags = frozenset(flags[1].split()) - {"\\Recent"}
        elif message.flags is not None:
            # This confirms a silent STORE. NOTIFY may have sent older flags while the command was on its way.
            message.flags = (message.flags | self._added) - self._removed
        if modseq := re.search(r"MODSEQ \((\d+)", line):
            self._modseq = max(self._modseq, int(modseq[1]))

    def check_cache(self, stored: list[StoredMessage]) -> None:
        self._run("NOOP")
        private = {"\\Seen"} if self._prefix else set()
        cached = [(message.uid, (message.flags or frozenset()) - private) for message in self._messages]
        wanted = [(message.uid, message.flags - private) for message in _select_inbox(stored)]
        problem = f"the cache of an IMAP client is wrong: {cached}, not {wanted}"
        expect(cached == wanted, "\n".join([problem, *self._dialog]))


class CachingPop3Client:
    """Polls, remembers the sizes of messages, and sometimes deletes the newest."""

    def __init__(self, installation: DelayedInstallation, number: int, address: str) -> None:
        self._port, self._address = installation.get_node(number).pop3, address
        self._sizes: dict[bytes, int] = {}

    def take_step(self, chance: Random) -> None:
        self._poll(deletes=chance.random() < 0.3)

    def _poll(self, *, deletes: bool) -> list[int]:
        """Return the listed sizes."""
        with closing(LineClient((HOST, self._port))) as pop3:
            pop3.read_line()
            for line in (f"USER {self._address}", f"PASS {PASSWORD}", "STAT"):
                expect((answer := pop3.ask(line)).startswith("+OK"), f"POP3 refuses a command: {answer}")
            count = int(answer.split()[1])
            sizes = [int(size) for size in self._list(pop3, "LIST", count)]
            for id, size in zip(self._list(pop3, "UIDL", count), sizes, strict=True):
                expect(not size or self._sizes.setdefault(id, size) == size, f"a size has changed: {id!r}")
            for line in (f"DELE {count}", "QUIT") if deletes and count else ("QUIT",):
                expect((answer := pop3.ask(line)).startswith("+OK"), f"POP3 refuses a command: {answer}")
        return sizes

    def _list(self, pop3: LineClient, command: str, count: int) -> list[bytes]:
        expect((answer := pop3.ask(command)).startswith("+OK"), f"POP3 refuses a command: {answer}")
        rows = [line.split() for line in pop3.read_until(rb"\.\r\n")[:-1]]
        expect([int(row[0]) for row in rows] == list(range(1, count + 1)), f"POP3's numbers have a gap: {rows}")
        return [row[1] for row in rows]

    def check_cache(self, stored: list[StoredMessage]) -> None:
        sizes, wanted = self._poll(deletes=False), [message.size for message in _select_inbox(stored)]
        expect(sizes == wanted, f"POP3 lists wrong sizes: {sizes}, not {wanted}")


class CachingJmapClient:
    """Follows Email/changes, and changes the newest Email."""

    def __init__(self, installation: DelayedInstallation, number: int, address: str) -> None:
        self._jmap = BlockingJmapClient(
            (HOST, installation.get_node(number).jmap), make_basic_header(address, PASSWORD)
        )
        mailboxes = self._jmap.list_mailboxes()
        self._mailboxes = [mailboxes[name]["id"] for name in ("INBOX", "Archive")]
        self._state = self._jmap.call("Email/get", ids=[])["state"]
        self._emails: dict[str, Any] = {}
        self._destroyed: set[str] = set()

    def take_step(self, chance: Random) -> None:
        self._follow_changes()
        if not self._emails or chance.random() < 0.5:
            return
        id = next(reversed(self._emails))
        keyword = chance.choice(list(_JMAP_KEYWORDS.values()))
        change = chance.choice(
            (
                {"update": {id: {f"keywords/{keyword}": keyword not in self._emails[id]["keywords"] or None}}},
                {"update": {id: {"mailboxIds": {chance.choice(self._mailboxes): True}}}},
                {"destroy": [id]},
            )
        )
        # Another client may have been faster, so the change can fail.
        self._call(("Email/set", change))

    def _call(self, *calls: tuple[str, dict[str, Any]]) -> list[Any]:
        """Send one request, in which each call has its index as its id; return the arguments of the responses."""
        numbered = [
            [name, {"accountId": self._jmap.account, **named}, str(at)] for at, (name, named) in enumerate(calls)
        ]
        responses = self._jmap.fetch("POST", "/jmap/api", {"using": _USING, "methodCalls": numbered})["methodResponses"]
        return [arguments for _, arguments, _ in responses]

    def _follow_changes(self) -> None:
        # In a request of its own, Email/get might be answered by a process with an earlier state.
        changed = {"resultOf": "0", "name": "Email/changes"}
        properties = ["mailboxIds", "keywords"]
        changes, created, updated = self._call(
            ("Email/changes", {"sinceState": self._state}),
            ("Email/get", {"#ids": changed | {"path": "/created"}, "properties": properties}),
            ("Email/get", {"#ids": changed | {"path": "/updated"}, "properties": properties}),
        )
        expect("newState" in changes, f"JMAP cannot calculate the changes: {changes}")
        self._state = changes["newState"]
        for email in created["list"] + updated["list"]:
            expect(email["id"] not in self._destroyed, f"a destroyed Email has come back: {email}")
            self._emails[email["id"]] = email
        for id in changes["destroyed"]:
            self._emails.pop(id, None)
            self._destroyed.add(id)

    def check_cache(self, stored: list[StoredMessage]) -> None:
        self._follow_changes()
        cached = {id: (set(email["mailboxIds"]), set(email["keywords"])) for id, email in self._emails.items()}
        wanted = {
            write_id(ObjectKind.EMAIL, message.email): (
                {write_id(ObjectKind.MAILBOX, message.mailbox)},
                {_JMAP_KEYWORDS[flag] for flag in message.flags},
            )
            for message in stored
            if "\\Deleted" not in message.flags
        }
        expect(cached == wanted, f"the cache of a JMAP client is wrong: {cached}, not {wanted}")
