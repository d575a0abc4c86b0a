"""IMAP sessions whose clients keep track of what the server has told them."""

import random
import re

from tests.dialogs.connections import MemoryClient
from tests.dialogs.script import Account, Dialog, make_numbered_message
from tests.dialogs.world import MemoryDialogServer

SESSIONS = 3
FLAGS = ("\\Seen", "\\Deleted", "\\Flagged", "Word")
LITERAL = b"{17+}\r\nSubject: x\r\n\r\ny\r\n"
_FETCH = re.compile(rb"\* (\d+) FETCH \((.*)(?:\)|\{\d+\})\Z")
_NUMBER = re.compile(rb"\* (\d+) (EXISTS|EXPUNGE)\Z")
_UID = re.compile(rb"UID (\d+)")
_FLAGS = re.compile(rb"FLAGS \(([^)]*)\)")


class TrackingClient:
    """A client that tracks its messages in order, with the UIDs and flags that it has received."""

    def __init__(self, client: MemoryClient, name: str) -> None:
        self.client = client
        self.name = name
        self.messages: list[dict[str, object]] = []
        self.log: list[str] = []
        self._tags = 0

    async def do(self, command: str, *, literal: bytes = b"") -> list[bytes]:
        """Send a command, apply its responses, and return the untagged ones."""
        self._tags += 1
        tag = f"{self.name}{self._tags}"
        self.log.append(f"C: {tag} {command}")
        await self.client.send(f"{tag} {command}".encode() + literal + b"\r\n")
        quiet = command.split()[0] in ("FETCH", "STORE", "SEARCH")
        lines = []
        while True:
            line = await self.client.line()
            if line is None:
                raise AssertionError("no answer\n" + "\n".join(self.log[-30:]))
            self.log.append("S: " + line.decode())
            if line.startswith(tag.encode()):
                return lines
            self.apply_response(line, quiet=quiet)
            lines.append(line)

    def apply_response(self, line: bytes, *, quiet: bool = False) -> None:
        """Apply an untagged response. `quiet`: EXPUNGE is forbidden now."""
        number = _NUMBER.match(line)
        fetch = _FETCH.match(line)
        if number is not None and number[2] == b"EXISTS":
            self.check(int(number[1]) >= len(self.messages), "EXISTS went down")
            self.messages += [{} for _ in range(int(number[1]) - len(self.messages))]
        elif number is not None:
            self.check(not quiet, "EXPUNGE in answer to FETCH, STORE or SEARCH")
            self.check(1 <= int(number[1]) <= len(self.messages), "EXPUNGE of a number never told")
            del self.messages[int(number[1]) - 1]
        elif fetch is not None:
            self.check(1 <= int(fetch[1]) <= len(self.messages), "FETCH of a number never told")
            self._fetched(self.messages[int(fetch[1]) - 1], fetch[2])

    def _fetched(self, message: dict[str, object], items: bytes) -> None:
        uid, flags = _UID.search(items), _FLAGS.search(items)
        if uid is not None:
            self.check(message.setdefault("uid", int(uid[1])) == int(uid[1]), "a number's UID changed")
        if flags is not None:
            message["flags"] = {word for word in flags[1].decode().split() if word != "\\Recent"}

    def check(self, condition: bool, why: str) -> None:
        """Fail with the session's log unless the condition is true."""
        if not condition:
            raise AssertionError(f"{why}\n" + "\n".join(self.log[-30:]))

    def apply_silent_store(self, numbers: range, sign: str, flag: str) -> None:
        """Change the tracked flags as a client does after STORE .SILENT."""
        for number in numbers:
            flags = self.messages[number - 1].get("flags")
            if isinstance(flags, set):
                self.messages[number - 1]["flags"] = flags | {flag} if sign == "+" else flags - {flag}


class Sessions:
    """Several sessions in one mailbox, acting at random."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)  # noqa: S311  the same story each time
        self.clients: list[TrackingClient] = []

    @staticmethod
    def dialog() -> Dialog:
        """One account with a few messages and a second mailbox."""
        account = Account("demo@example.org", "secret", [], [("Work", None, False)])
        account.messages = [("INBOX", [], b"", make_numbered_message(number)) for number in range(5)]
        return Dialog("views", [account], {}, (), [])

    async def begin(self, world: MemoryDialogServer | None = None) -> None:
        """Sign in and select in all sessions; on a new server in memory unless one is given."""
        if world is None:
            world = MemoryDialogServer(self.dialog())
            await world.set_up()
            world.factory = world.imap()
        self.world = world
        for index in range(SESSIONS):
            tracker = TrackingClient(await self.world.connect(), "abc"[index])
            await tracker.client.line()
            await tracker.do("LOGIN demo@example.org secret")
            await tracker.do("SELECT INBOX")
            self.clients.append(tracker)

    async def step(self, tracker: TrackingClient | None = None) -> None:
        """Let one session send a random command."""
        tracker = tracker or self.chance.choice(self.clients)
        count = len(tracker.messages)
        first = self.chance.randint(1, max(count, 1))
        last = self.chance.randint(first, max(first, count))
        numbers = f"{first}:{last}"
        match self.chance.randrange(11):
            case 0 | 1:
                await tracker.do("APPEND INBOX ", literal=LITERAL)
            case 2:
                await tracker.do(self.chance.choice(["NOOP", "CHECK", "UID FETCH 1:* FLAGS", "UID SEARCH SEEN"]))
            case 3 | 4 | 5 if count:
                await self.store(tracker, first, last)
            case 6:
                await tracker.do("EXPUNGE")
            case 7 if count:
                await tracker.do(f"MOVE {numbers} {self.chance.choice(['INBOX', 'Work'])}")
            case 8 if count and count < 60:
                await tracker.do(f"COPY {numbers} INBOX")
            case 9 if count:
                await tracker.do(self.chance.choice([f"FETCH {numbers} BODY[TEXT]", "SEARCH DELETED"]))
            case 10:
                await self.idle(tracker)
        await self.check_uids(tracker)

    async def store(self, tracker: TrackingClient, first: int, last: int) -> None:
        """Change a flag, silently or not."""
        sign, flag = self.chance.choice("+-"), self.chance.choice(FLAGS)
        silent = self.chance.choice(["", ".SILENT"])
        if silent:
            tracker.apply_silent_store(range(first, last + 1), sign, flag)
        await tracker.do(f"STORE {first}:{last} {sign}FLAGS{silent} ({flag})")

    async def idle(self, tracker: TrackingClient) -> None:
        """Idle while another session appends."""
        other = self.chance.choice([one for one in self.clients if one is not tracker])
        await tracker.client.send(b"idle IDLE\r\n")
        await other.do("APPEND INBOX ", literal=LITERAL)
        await tracker.client.send(b"DONE\r\n")
        line = await tracker.client.line()
        while line is not None and not line.startswith(b"idle"):
            tracker.log.append("S: " + line.decode())
            tracker.apply_response(line)
            line = await tracker.client.line()
        tracker.check(line is not None, "IDLE was not answered")

    async def check_uids(self, tracker: TrackingClient) -> None:
        """Check that each message number still has the UID that the client received, and that the UIDs ascend."""
        count = len(tracker.messages)
        if not count:
            return
        await tracker.do("FETCH 1:* (UID)")
        uids = [message.get("uid") for message in tracker.messages[:count]]
        tracker.check(None not in uids and uids == sorted(set(uids)), f"the UIDs are {uids}")

    async def check_all_clients(self) -> None:
        """Check that after NOOP every client knows exactly the contents of the store."""
        account = self.world.ids["demo@example.org"]
        opened = await self.world.store.mailboxes.open(account, "INBOX", claim_recent=False)
        for tracker in self.clients:
            await tracker.do("NOOP")
            silent = [(message.get("uid"), message.get("flags")) for message in tracker.messages]
            before = dict(silent)
            if tracker.messages:
                await tracker.do("FETCH 1:* (UID FLAGS)")
            tracker.check([m["uid"] for m in tracker.messages] == list(opened.columns.uids), "the messages differ")
            for message in tracker.messages:
                known = before.get(message["uid"])
                tracker.check(known is None or known == message["flags"], f"the flags of {message['uid']} were {known}")
