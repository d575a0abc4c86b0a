"""Clients that follow a shared folder by asking only for its changes."""

import json
import re
from collections.abc import Iterable
from http.client import HTTPConnection
from typing import Any

from tests.support.blocking_clients import TIMEOUT, BlockingImapClient, BlockingJmapClient, expect

_FETCH = re.compile(rb"\* \d+ FETCH (?=.*UID (\d+))(?=.*FLAGS \(([^)]*)\))(?=.*MODSEQ \((\d+)\))")
_VANISHED = re.compile(rb"\* VANISHED (?:\(EARLIER\) )?(.*)")


class CachedFolder:
    """One folder in a mail program with QRESYNC (RFC 7162). A new one is a fresh client."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.marks: dict[int, bool] = {}
        self._modseqs: dict[int, int] = {}
        self._validity = 0
        self._highest = 0

    def select(self, client: BlockingImapClient) -> dict[int, bool]:
        """Open the folder, and return which of its messages are read."""
        known = f" (QRESYNC ({self._validity} {self._highest}))" if self._validity else ""
        lines = b"\n".join(client.run(f'SELECT "{self.name}"{known}')).rpartition(b"[CLOSED]")[2].splitlines()
        validity = next(int(found[1]) for line in lines if (found := re.search(rb"UIDVALIDITY (\d+)", line)))
        expect(self._validity in (0, validity), f"UIDVALIDITY changes: {self.name}")
        self.follow(lines if self._validity else [*lines, *client.run("UID FETCH 1:* (FLAGS MODSEQ)")])
        self._validity = validity
        return self.marks

    def poll(self, client: BlockingImapClient) -> dict[int, bool]:
        """Do as `select` for a folder that is open."""
        self.follow(lines := client.run("NOOP"))
        if any(line.endswith(b" EXISTS") for line in lines):
            self.follow(client.run(f"UID FETCH {max(self.marks, default=0) + 1}:* (FLAGS MODSEQ)"))
        return self.marks

    def follow(self, lines: Iterable[bytes]) -> None:
        """Apply untagged responses."""
        for line in lines:
            if vanished := _VANISHED.match(line):
                for run in vanished[1].split(b","):
                    ends = [int(end) for end in run.split(b":")]
                    self.marks = {uid: one for uid, one in self.marks.items() if not min(ends) <= uid <= max(ends)}
            elif fetched := _FETCH.match(line):
                uid, modseq = int(fetched[1]), int(fetched[3])
                expect(modseq >= self._modseqs.get(uid, 0), f"a modseq falls: {self.name} {line!r}")
                self.marks[uid], self._modseqs[uid] = b"\\Seen" in fetched[2], modseq
            if numbers := re.search(rb"MODSEQ \(?(\d+)", line):
                self._highest = max(self._highest, int(numbers[1]))


class CachedObjects:
    """The Emails or Mailboxes of an account in a JMAP client (RFC 8620 5.2)."""

    def __init__(self, client: BlockingJmapClient, account: str, kind: str, properties: list[str]) -> None:
        self._client, self._account, self._kind, self._properties = client, account, kind, properties
        self.state = ""
        self._objects: dict[str, Any] = {}

    def update(self) -> list[Any]:
        """Return the objects, after checking that the changes name all in which a fresh client differs."""
        answer = self._client.call(f"{self._kind}/get", accountId=self._account, properties=self._properties)
        fresh = {one["id"]: one for one in answer["list"]}
        if self.state:
            changes = self._client.call(f"{self._kind}/changes", accountId=self._account, sinceState=self.state)
            if "updated" in changes:
                differing = {id for id in {*fresh, *self._objects} if fresh.get(id) != self._objects.get(id)}
                untold = differing - {*changes["created"], *changes["updated"], *changes["destroyed"]}
                expect(not untold, f"{self._kind}/changes omits objects: {untold}")
        self.state, self._objects = answer["state"], fresh
        return answer["list"]


class PushedStates:
    """The states of an account that an open JMAP client hears of (RFC 8620 7.3)."""

    def __init__(self, address: tuple[str, int], headers: dict[str, str], account: str) -> None:
        self._connection, self._account = HTTPConnection(*address, timeout=TIMEOUT), account
        self._connection.request("GET", "/jmap/events?types=Email", headers=headers)
        self._events = self._connection.getresponse()
        self._states: dict[str, str] = {}

    def wait_for(self, kind: str, state: str) -> None:
        """Read events until the last one for a kind of objects has a state. Raises `TimeoutError`."""
        while self._states.get(kind) != state:
            expect(line := self._events.readline(), "the server ends the stream of events")
            if line.startswith(b"data:"):
                self._states |= json.loads(line.removeprefix(b"data:"))["changed"].get(self._account, {})

    def close(self) -> None:
        self._connection.close()
