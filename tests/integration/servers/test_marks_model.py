"""An owner, two readers and a group read, file, delete, restore and share at random, on a server with two workers.

After each step, every kind of client must show the marks of a model. It has the rules of docs/design/organisations.md.
"""

import random
import re
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any
from urllib.parse import quote

from twisted.trial import unittest

from sora.servers.jmap.calls.context import ACCOUNT, CORE
from tests.integration.servers.marks_clients import CachedFolder, CachedObjects, PushedStates
from tests.support.blocking_clients import (
    BlockingImapClient,
    BlockingJmapClient,
    expect,
    make_basic_header,
    request,
)
from tests.support.lab import Account, Lab
from tests.support.long import choose_size, long_test
from tests.support.programs import free_ports

KEY = "a-key-for-the-test-of-read-marks"
SETTINGS = """
[process]
workers = 2
[cleanup]
show_deleted = true
[servers.http_api]
addr = "127.0.0.1:{api}"
api_key = "{key}"
[servers.user_api]
type = "http_user_api"
addr = "127.0.0.1:{web}"
tls = false
"""
TOP, BELOW = "Work", "Work/Plans"
SHARED = ("INBOX", TOP, BELOW)
FOLDERS = (*SHARED, "Private")
LEVELS = ("read", "read", "read", "edit", "lr", None)
COMMON = "the common mark"
Marks = set[str]
"""Those who have read a message, and `COMMON`."""


class MarksModel:
    """Who has which level, and who has read which message."""

    def __init__(self, readers: list[str], group: str) -> None:
        self.readers, self.group = readers, group
        self.mail: dict[str, dict[int, Marks]] = {name: {} for name in FOLDERS}
        self.deleted: dict[str, dict[int, Marks]] = {name: {} for name in FOLDERS}
        self.levels: dict[tuple[str, str], str | None] = defaultdict(lambda: None)
        self.members: set[str] = set()
        self.copies: set[str] = set()
        """The holders whose right in `BELOW` is a copy."""
        self._own: set[tuple[str, str]] = set()

    def find_level(self, reader: str, folder: str) -> str | None:
        given = {self.levels[reader, folder], self.levels[self.group, folder] if reader in self.members else None}
        return next((level for level in ("edit", "read", "lr") if level in given), None)

    def choose_mark(self, person: str, folder: str) -> str:
        return person if self.find_level(person, folder) == "read" else COMMON

    def list_marks(self, person: str, folder: str) -> dict[int, bool]:
        return {uid: self.choose_mark(person, folder) in marks for uid, marks in self.mail[folder].items()}

    def give(self, holder: str, folders: list[str], level: str | None) -> None:
        if BELOW in folders:
            (self.copies.add if TOP in folders and level else self.copies.discard)(holder)
        for folder in [*folders, *[BELOW] * (TOP in folders and holder in self.copies)]:
            self.levels[holder, folder] = level
        if self.levels[holder, BELOW] is None:
            self.copies.discard(holder)

    def follow_rights(self) -> None:
        """What is read in a folder becomes read for those who have just got "read" there."""
        own = {(one, name) for one in self.readers for name in SHARED if self.find_level(one, name) == "read"}
        for reader, folder in own - self._own:
            for marks in (*self.mail[folder].values(), *self.deleted[folder].values()):
                marks.update([reader] * (COMMON in marks))
        self._own = own

    def carry(self, marks: Marks, source: str, target: str) -> Marks:
        """Return the marks of a message in another folder. For an editor, the common mark was his own."""
        editors = {
            one for one, _ in self._own if self.find_level(one, source) == "edit" != self.find_level(one, target)
        }
        return marks | editors if COMMON in marks else set(marks)


class ReaderClients:
    """The programs of one reader."""

    def __init__(self, connect: Callable[[], BlockingImapClient], jmap: BlockingJmapClient, owner: str) -> None:
        self.connect, self.jmap, self.owner = connect, jmap, owner
        self.imap = connect()
        self.caches: dict[str, list[CachedFolder]] = {}
        self.open: dict[str, tuple[BlockingImapClient, CachedFolder]] = {}
        self.emails = CachedObjects(jmap, owner, "Email", ["keywords", "mailboxIds"])
        self.mailboxes = CachedObjects(jmap, owner, "Mailbox", ["name", "totalEmails", "unreadEmails"])

    def close_folder(self, folder: str) -> None:
        if session := self.open.pop(folder, None):
            session[0].close()


class RandomMarks:
    """One series of steps, with accounts of its own."""

    def __init__(self, case: MarksModelTests, seed: int) -> None:
        self.case, self.chance = case, random.Random(seed)  # noqa: S311  the steps must be reproducible
        owner, *readers = (case.lab.account() for _ in range(3))
        self.owner, self.prefix = owner.address, f"Other Users/{owner.address.partition('@')[0]}/"
        self.model = MarksModel([one.address for one in readers], f"$group{seed}@example.org")
        self.imap, self.jmap = case.connect(owner), case.open_jmap(owner)
        self.clients = {
            one.address: ReaderClients(partial(case.connect, one), case.open_jmap(one), self.jmap.account)
            for one in readers
        }
        self.pushed = {one.address: case.open_events(one, self.jmap.account) for one in readers}
        case.call_api("PUT", f"/groups/{self.model.group}", {})
        for name in FOLDERS[1:]:
            self.imap.run(f'CREATE "{name}"')

    # ------------------------------------------------------------ mail

    def choose_messages(self, folder: str) -> tuple[list[int], str]:
        present = sorted(self.model.mail[folder])
        uids = sorted(self.chance.sample(present, min(len(present), self.chance.randint(1, 3))))
        return uids, ",".join(map(str, uids))

    def expect_arrivals(self, folder: str, messages: Iterable[Marks]) -> None:
        known = self.model.mail[folder]
        uids = sorted(CachedFolder(folder).select(self.imap).keys() - known.keys())
        known |= zip(uids, messages, strict=True)

    def append(self, folder: str) -> None:
        is_read = self.chance.random() < 0.4
        flags = "\\Seen" * is_read
        self.imap.run(f'APPEND "{folder}" ({flags})', b"Subject: %d\r\n\r\ntext\r\n" % self.chance.getrandbits(32))
        self.expect_arrivals(folder, [{COMMON} if is_read else set()])

    def mark(self, folder: str) -> None:
        able = [one for one in self.clients if self.model.find_level(one, folder) in ("read", "edit")]
        person, sign = self.chance.choice([self.owner, *able, *able]), self.chance.choice("++-")
        uids, named = self.choose_messages(folder)
        if not uids:
            return
        store = f"UID STORE {named} {sign}FLAGS (\\Seen)"
        if person == self.owner:
            self.imap.run(f'SELECT "{folder}"')
            self.imap.run(store)
        else:
            client, cache = self.clients[person].open[folder]
            cache.follow(client.run(store))
        for uid in uids:
            (set.add if sign == "+" else set.discard)(
                self.model.mail[folder][uid], self.model.choose_mark(person, folder)
            )

    def transfer(self, folder: str) -> None:
        (uids, named), target = self.choose_messages(folder), self.chance.choice(FOLDERS)
        command, mail = self.chance.choice(("MOVE", "MOVE", "COPY")), self.model.mail[folder]
        if uids:
            self.imap.run(f'SELECT "{folder}"')
            self.imap.run(f'UID {command} {named} "{target}"')
            messages = [mail.pop(uid) if command == "MOVE" else mail[uid] for uid in uids]
            self.expect_arrivals(target, [self.model.carry(marks, folder, target) for marks in messages])

    def expunge(self, folder: str) -> None:
        uids, named = self.choose_messages(folder)
        if uids:
            for command in (f'SELECT "{folder}"', f"UID STORE {named} +FLAGS (\\Deleted)", "EXPUNGE"):
                self.imap.run(command)
            self.model.deleted[folder] |= {uid: self.model.mail[folder].pop(uid) for uid in uids}

    def restore(self, folder: str) -> None:
        if deleted := self.model.deleted[folder]:
            self.case.call_api("POST", f"/accounts/{self.owner}/messages/restore", {"mailbox": folder})
            self.expect_arrivals(folder, [deleted.pop(uid) for uid in sorted(deleted)])

    def restore_by_imap(self, folder: str) -> None:
        if deleted := self.model.deleted[folder]:
            self.imap.run(f'SELECT "Recently Deleted/{folder}"')
            self.imap.run(f'UID COPY 1:* "{(target := self.chance.choice(FOLDERS))}"')
            self.expect_arrivals(target, [self.model.carry(deleted.pop(uid), folder, target) for uid in list(deleted)])

    def delete_and_undo(self, _: str) -> None:
        for folder in (TOP, BELOW):
            self.restore(folder)
        self.imap.run("SELECT INBOX")
        ids = [self.jmap.list_mailboxes()[name]["id"] for name in (TOP, BELOW)]
        self.jmap.call("Mailbox/set", destroy=ids, onDestroyRemoveEmails=True)
        call = ["DeletedMailbox/restore", {"accountId": self.jmap.account, "ids": ids, "exact": True}, "a"]
        [(_, answer, _)] = self.jmap.fetch("POST", "/jmap/api", {"using": [CORE, ACCOUNT], "methodCalls": [call]})[
            "methodResponses"
        ]
        expect(answer.get("noLongerShared") == [], f"Undo loses shares: {answer}")
        for folder in (TOP, BELOW):
            former, self.model.mail[folder] = self.model.mail[folder], {}
            self.expect_arrivals(folder, [former[uid] for uid in sorted(former)])
            for clients in self.clients.values():
                clients.close_folder(folder)
                clients.caches.pop(folder, None)

    # ------------------------------------------------------------ rights

    def give(self, holder: str, folders: list[str], level: str | None) -> None:
        shares = [{"identifier": holder, "mailbox": name, "rights": level} for name in folders]
        self.case.call_api("PATCH", f"/profiles/{self.owner}", {"shares": shares})
        self.model.give(holder, folders, level)

    def share(self, folder: str) -> None:
        holder = self.chance.choice([*self.clients, self.model.group])
        self.give(holder, [folder] if folder in SHARED else [BELOW, TOP], self.chance.choice(LEVELS))

    def turn_membership(self, reader: str) -> None:
        path = f"/groups/{quote(self.model.group)}/members/{reader}"
        self.case.call_api("DELETE" if reader in self.model.members else "PUT", path)
        self.model.members ^= {reader}

    def join_or_leave(self, _: str) -> None:
        self.turn_membership(self.chance.choice(self.model.readers))

    def share_while_joining(self, _: str) -> None:
        """The group gets "read" while both readers join it. Every order of these has the same result."""
        steps = [partial(self.turn_membership, one) for one in self.clients]
        for step in [partial(self.turn_membership, one) for one in sorted(self.model.members)]:
            step()
            self.model.follow_rights()
        self.give(self.model.group, list(SHARED), None)
        steps.append(partial(self.give, self.model.group, list(SHARED), "read"))
        with ThreadPoolExecutor(len(steps)) as pool:
            list(pool.map(lambda step: step(), steps))

    # ------------------------------------------------------------ checks

    def check_imap(self, reader: str, folder: str) -> None:
        clients, name, expected = self.clients[reader], self.prefix + folder, self.model.list_marks(reader, folder)
        if folder not in clients.open:
            client, cache = clients.open[folder] = clients.connect(), CachedFolder(name)
            cache.select(client)
        eager, lazy = clients.caches.setdefault(folder, [CachedFolder(name), CachedFolder(name)])
        shown = {"fresh": CachedFolder(name).select(clients.imap), "caching": eager.select(clients.imap)}
        if self.chance.random() < 0.2:
            shown["rarely caching"] = lazy.select(clients.imap)
        unread = clients.imap.search("UNSEEN")
        shown["searching"] = {uid: uid not in unread for uid in expected}
        clients.imap.run("UNSELECT")
        client, cache = clients.open[folder]
        shown["open"] = cache.poll(client)
        for kind, marks in shown.items():
            expect(marks == expected, f"a {kind} client shows other marks: {folder} {marks}, not {expected}")
        status = b"".join(clients.imap.run(f'STATUS "{name}" (UNSEEN)'))
        expect(re.search(rb"UNSEEN %d\)" % len(unread), status), f"STATUS counts other marks: {status!r}")

    def check_jmap(self, reader: str, folders: list[str]) -> None:
        clients = self.clients[reader]
        clients.emails.update()
        counts = {one["name"].upper(): one for one in clients.mailboxes.update()}
        self.pushed[reader].wait_for("Email", clients.emails.state)
        for folder in folders:
            shown, marks = counts[folder.rpartition("/")[2].upper()], self.model.list_marks(reader, folder)
            # Copies of a message in one folder are one Email.
            is_right = shown["totalEmails"] < len(marks) or shown["unreadEmails"] == list(marks.values()).count(False)
            expect(is_right, f"JMAP counts other marks: {shown}, not {marks}")

    def check(self) -> None:
        for reader, clients in self.clients.items():
            folders = [name for name in SHARED if self.model.find_level(reader, name)]
            for folder in SHARED:
                self.check_imap(reader, folder) if folder in folders else clients.close_folder(folder)
            if folders:
                self.check_jmap(reader, folders)

    def check_owner(self, folder: str) -> None:
        marks = CachedFolder(folder).select(self.imap)
        expect(marks == self.model.list_marks(self.owner, folder), f"the owner has other marks: {folder} {marks}")
        shares = self.case.call_api("GET", f"/profiles/{self.owner}")["shares"]
        copies = {one["identifier"] for one in shares if one["origin"] == TOP}
        expect(copies == self.model.copies, f"other rights are copies: {shares}")

    def take_steps(self, count: int) -> None:
        steps = {self.append: 5, self.mark: 9, self.transfer: 5, self.expunge: 2, self.restore: 2, self.share: 5}
        steps |= {self.restore_by_imap: 2, self.delete_and_undo: 1, self.join_or_leave: 1, self.share_while_joining: 1}
        for number in range(count):
            [step], folder = self.chance.choices(list(steps), list(steps.values())), self.chance.choice(FOLDERS)
            try:
                step(folder)
                self.model.follow_rights()
                self.check()
                self.check_owner(folder)
            except AssertionError as error:
                error.add_note(f"in step {number}: {step.__name__} {folder}")
                raise


@long_test
class MarksModelTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.api, self.web = free_ports(2)
        self.lab = Lab(SETTINGS.format(api=self.api, web=self.web, key=KEY))
        self.addCleanup(self.lab.remove)
        self.lab.start(self.api, self.web)

    def call_api(self, method: str, path: str, body: Any = None) -> Any:
        headers = {"Authorization": f"Bearer {KEY}"}
        status, answer, _ = request(("127.0.0.1", self.api), method, f"/api/v1{path}", headers, body)
        expect(status < 300, f"the API refuses a call: {method} {path}: {answer}")
        return answer

    def connect(self, account: Account) -> BlockingImapClient:
        client = BlockingImapClient(("127.0.0.1", self.lab.imap))
        self.addCleanup(client.close)
        client.run(f'LOGIN "{account.address}" "{account.password}"')
        client.run("ENABLE QRESYNC")
        return client

    def open_jmap(self, account: Account) -> BlockingJmapClient:
        return BlockingJmapClient(("127.0.0.1", self.web), make_basic_header(account.address, account.password))

    def open_events(self, account: Account, owner: str) -> PushedStates:
        events = PushedStates(("127.0.0.1", self.web), make_basic_header(account.address, account.password), owner)
        self.addCleanup(events.close)
        return events

    def test_all_clients_show_the_marks_of_the_model_after_each_random_step(self) -> None:
        for seed in range(choose_size(usual=1, full=10)):
            RandomMarks(self, seed).take_steps(choose_size(usual=80, full=200))
        self.assertIn("nothing is wrong", self.lab.admin("check", "--config", str(self.lab.config)))
