"""An IMAP service in memory, with the limits and refusals of rented ones, and the base of tests that pull from it."""

import imaplib
import io
import re
from collections.abc import Callable, Iterable
from typing import Any

import attrs

from sora.config.secret import Secret
from sora.mail.account_report import AccountReport
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.pull.pull_account import pull_accounts
from sora.migration.pull.pull_context import PullOptions
from sora.migration.pull.remote_session import RemoteAccount, RemoteSession
from tests.unit.migration.maildir.account import ANN, AccountCase

OMIT = "omit"
"""As a fault: the service leaves a message out of its answer, and says OK."""
THROTTLED = "BAD Request is throttled. Suggested Backoff Time: 299961 milliseconds"
EXPIRED = "* BYE Session invalidated - AccessTokenExpired"


def make_mail(name: str, uids: Iterable[int]) -> dict[int, bytes]:
    """Return different messages by their UIDs."""
    return {uid: f"Subject: {name} {uid}\r\n\r\n".encode() for uid in uids}


class ImapService:
    """One account. Tests set the attributes."""

    def __init__(self, **mailboxes: Iterable[int]) -> None:
        self.mail = {name: make_mail(name, uids) for name, uids in mailboxes.items()}
        self.capabilities = "ID NAMESPACE"
        self.namespaces = '(("" "/")) NIL NIL'
        self.separator = "/"
        self.greeting = "ready"
        self.unsubscribed: set[str] = set()
        self.attributes: dict[str, str] = {}
        self.flags: dict[int, str] = {}
        self.uid_validity = 7
        self.hidden: set[int] = set()
        """Messages that are counted and never shown."""
        self.window = 0
        """The number of newest messages that exist for a client without UIDONLY; 0: all."""
        self.answers_max = 0
        self.refuses_more = False
        """Whether a FETCH of more than `answers_max` messages fails, or answers for the newest."""
        self.command_fault: Callable[[str], str | None] = lambda command: None
        self.body_fault: Callable[[int], str | None] = lambda uid: None
        """These return a refusal, a BYE, or None to go on."""
        self.commands: list[str] = []
        self.sent: list[bytes] = []


class _ServiceSocket(io.RawIOBase):
    """The client's end of a connection. Each command is answered while it is sent."""

    def __init__(self, service: ImapService) -> None:
        self._service = service
        self._output = bytearray(f"* OK {service.greeting}\r\n".encode())
        self._input = b""
        self._selected: dict[int, bytes] = {}
        self._is_uid_only = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def recv(self, size: int) -> bytes:
        data = bytes(self._output[:size])
        del self._output[:size]
        return data

    def makefile(self, _: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def shutdown(self, _: int) -> None:
        self._output.clear()

    def sendall(self, data: bytes) -> None:
        self._input += data
        if data.endswith(b"AUTHENTICATE XOAUTH2\r\n"):
            self._say("+ ")
        elif data.endswith(b"\r\n"):
            tag, _, command = self._input.decode().strip().partition(" ")
            self._input = b""
            self._service.commands.append(command)
            end = self._service.command_fault(command) or self._answer(command) or "OK done"
            self._say(end if end.startswith("*") else f"{tag} {end}")

    def _say(self, line: str) -> None:
        self._output += line.encode() + b"\r\n"

    def _answer(self, command: str) -> str | None:
        service, (verb, _, rest) = self._service, command.removeprefix("UID ").partition(" ")
        if verb == "CAPABILITY":
            self._say(f"* CAPABILITY IMAP4rev1 {service.capabilities}")
        elif verb == "NAMESPACE":
            self._say(f"* NAMESPACE {service.namespaces}")
        elif verb == "ENABLE":
            self._is_uid_only = True
            self._say("* ENABLED UIDONLY")
        elif verb in ("LIST", "LSUB"):
            for name in (name for name in service.mail if verb == "LIST" or name not in service.unsubscribed):
                self._say(f'* {verb} ({service.attributes.get(name, "")}) "{service.separator}" "{name}"')
        elif verb == "STATUS":
            self._say(f"* STATUS x (MESSAGES {len(self._find_mail(rest))})")
        elif verb == "EXAMINE":
            self._selected = mail = self._find_mail(rest)
            self._say(f"* {len(mail)} EXISTS\r\n* OK [UIDVALIDITY {service.uid_validity}] .")
            self._say(f"* OK [UIDNEXT {max(mail, default=0) + 1}] .")
        elif verb == "SEARCH":
            self._say(" ".join(["* SEARCH", *map(str, self._choose_uids("1:*")[-service.answers_max :])]))
        return self._fetch(*rest.split(" ", 1)) if verb == "FETCH" else None

    def _find_mail(self, arguments: str) -> dict[int, bytes]:
        mail = self._service.mail[arguments.split('"')[1]]
        return dict(sorted(mail.items())[0 if self._is_uid_only else -self._service.window :])

    def _choose_uids(self, text: str) -> list[int]:
        last = str(max(self._selected, default=0))
        ranges = [sorted(map(int, part.replace("*", last).split(":"))) for part in text.split(",")]
        asked = {uid for ends in ranges for uid in range(ends[0], ends[-1] + 1)}
        return sorted(asked & self._selected.keys() - self._service.hidden)

    def _fetch(self, text: str, items: str) -> str | None:
        service, uids = self._service, self._choose_uids(text)
        if page := re.search(r"PARTIAL -1:(-\d+)", items):
            uids = uids[int(page[1]) :]
        if service.refuses_more and len(uids) > service.answers_max:
            return "NO [LIMIT] ask for fewer"
        for uid in uids[-service.answers_max :]:
            raw = self._selected[uid]
            data = f'FLAGS ({service.flags.get(uid, "")}) INTERNALDATE "05-Jan-2026 10:00:00 +0000" RFC822.SIZE 30'
            if "BODY" in items:
                if (fault := service.body_fault(uid)) == OMIT:
                    continue
                if fault:
                    return fault
                service.sent.append(raw)
                data = f"BODY[] {{{len(raw)}}}\r\n{raw.decode()}"
            self._say(f"* {uid} UIDFETCH ({data})" if self._is_uid_only else f"* 1 FETCH ({data} UID {uid})")
        return None


class ServiceCase(AccountCase):
    """An account that pulls from services in memory. Pauses take no time, and are noted in `waits`."""

    def setUp(self) -> None:
        super().setUp()
        self.waits: list[float] = []
        self.patch(RemoteSession, "_wait", lambda _, seconds: self.waits.append(seconds))
        self.patch(imaplib.IMAP4, "_create_socket", lambda *_: _ServiceSocket(self._service))

    def pull(self, service: ImapService, user: str = "ann", **options: Any) -> AccountReport:
        """Pull once, and return the report. `options` are fields of `RemoteAccount` and `PullOptions`."""
        self._service = service
        given = {name: options.pop(name) for name in attrs.fields_dict(RemoteAccount) if name in options}
        server = RemoteAccount(**{"host": "old.example", "port": 143, "tls": "none", "secret": Secret("x")} | given)
        reports: list[AccountReport] = []
        run = attrs.evolve(self.make_run(), on_report=reports.append)
        self.get_result(pull_accounts(run, [(ANN, user)], server, PullOptions(**{"size_max": 1_000} | options)))
        return reports[0]

    def list_uids(self, name: str = "INBOX") -> list[int]:
        """Return the UIDs of a mailbox here."""
        return list(self.get_result(self.store.mailboxes.open(self.account.id, name, claim_recent=False)).columns.uids)

    def empty_mailbox(self, name: str = "INBOX") -> None:
        """Delete all messages of a mailbox here."""
        self.get_result(self.store.messages.remove(self.row(name).id, self.list_uids(name), IMPORT_ACTOR))
