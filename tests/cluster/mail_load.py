"""A light load for one account of a cell, and the comparison of its inbox with what was acknowledged."""

import contextlib
import imaplib
import itertools
import random
import re
import smtplib
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from hashlib import sha256
from typing import Any, Final

import attrs

from tests.cluster.cell import PROXY, CellFailure, LocalCell
from tests.support.webhook_sink import WebhookSink

PASSWORD: Final = "a secret of the test"
DELIVERY_PAUSE: Final = 0.2
APPEND_PAUSE: Final = 2.0
CLIENT_TIMEOUT: Final = 90.0
_DELIVERED_SIZES: Final = (*(2_000,) * 19, 60_000)
_APPENDED_SIZES: Final = (*(5_000,) * 9, 1_200_000)
"""The largest is above `storage.staging_max`, so it needs the object store."""
_NUMBER: Final = re.compile(rb"X-Letter: (\d+)\r\n")


@attrs.frozen
class StoredLetter:
    """A message in the inbox: its UID, the number that its sender gave it, and the digest of what was sent."""

    uid: int
    number: int
    digest: bytes


@attrs.define
class AccountRecord:
    """What clients sent to an account, and what the server told them."""

    digests: dict[int, bytes] = attrs.field(factory=dict)
    """Of all messages that were sent, by number."""
    acknowledged: set[int] = attrs.field(factory=set)
    uids: set[tuple[int, int]] = attrs.field(factory=set)
    """Pairs of number and UID that were seen after the acknowledgement."""
    uid_validities: set[int] = attrs.field(factory=set)
    refusals: list[str] = attrs.field(factory=list)
    """Permanent refusals, which no fault may cause."""

    def compare(self, inbox: list[StoredLetter]) -> list[str]:
        """Return the differences between the inbox and what must be there."""
        copies = Counter(letter.number for letter in inbox)
        uids = {letter.number: letter.uid for letter in inbox}
        problems = [f"message {number} is lost" for number in sorted(self.acknowledged - copies.keys())]
        problems += [f"message {number} is there {count} times" for number, count in copies.items() if count > 1]
        problems += [
            f"message {number} had UID {uid}, and now has {uids[number]}"
            for number, uid in sorted(self.uids)
            if uids.get(number, uid) != uid
        ]
        problems += [
            f"message {one.number} has other octets" for one in inbox if one.digest != self.digests.get(one.number)
        ]
        if len(self.uid_validities) > 1:
            problems.append(f"UIDVALIDITY has changed: {sorted(self.uid_validities)}")
        return [*problems, *self.refusals]


class AccountLoad:
    """Two clients of the proxy: a mail server that repeats each message until its 250, and an IMAP client."""

    def __init__(self, cell: LocalCell, address: str, seed: int) -> None:
        self.address = address
        self.record = AccountRecord()
        self.delivery_times: list[float] = []
        """When each delivery was acknowledged."""
        self._cell, self._seed = cell, seed
        self._stopping = threading.Event()
        self._checked_uid = 0
        self._threads = [
            threading.Thread(target=self._run_client, args=(client,), daemon=True)
            for client in (self._deliver_messages, self._append_messages)
        ]

    def start(self) -> None:
        """Start the clients."""
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Stop the clients after their present commands."""
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def _run_client(self, client: Callable[[], None]) -> None:
        try:
            client()
        except Exception as error:  # noqa: BLE001  a run without its load would prove nothing
            self.record.refusals.append(f"a client has failed: {error!r}")

    def _write_letters(self, first: int, sizes: tuple[int, ...]) -> Iterator[tuple[int, bytes]]:
        """Yield every second number from `first` on, with its message."""
        draw = random.Random(f"{self._seed}/{self.address}/{first}")
        for number in itertools.count(first, 2):
            header = f"X-Letter: {number}\r\nMessage-ID: <{number}.{self.address}>\r\nSubject: letter {number}\r\n\r\n"
            lines = "".join(f"{draw.randbytes(35).hex()}\r\n" for _ in range(draw.choice(sizes) // 72))
            letter = (header + lines).encode()
            self.record.digests[number] = sha256(letter).digest()
            yield number, letter

    def _deliver_messages(self) -> None:
        letters = self._write_letters(1, _DELIVERED_SIZES)
        number, letter = next(letters)
        while not self._stopping.wait(DELIVERY_PAUSE):
            try:
                client = smtplib.LMTP(local_hostname="mx.example.org", timeout=CLIENT_TIMEOUT)
                with contextlib.closing(client):
                    client.connect(self._cell.addresses[PROXY], self._cell.ports["lmtp"])
                    while not self._stopping.is_set():
                        client.sendmail("bob@example.com", [self.address], letter)
                        self.record.acknowledged.add(number)
                        self.delivery_times.append(time.monotonic())
                        number, letter = next(letters)
                        self._stopping.wait(DELIVERY_PAUSE)
            except smtplib.SMTPRecipientsRefused as error:
                self._record_reply(number, *error.recipients[self.address])
            except smtplib.SMTPResponseException as error:
                self._record_reply(number, error.smtp_code, error.smtp_error)
            except OSError:
                continue

    def _record_reply(self, number: int, code: int, text: bytes | str) -> None:
        if code >= 500:
            self.record.refusals.append(f"message {number} was refused: {code} {text!r}")

    @contextlib.contextmanager
    def _open_inbox(self) -> Iterator[imaplib.IMAP4]:
        cell = self._cell
        client = imaplib.IMAP4_SSL(
            cell.addresses[PROXY], cell.ports["imaps"], ssl_context=cell.tls, timeout=CLIENT_TIMEOUT
        )
        try:
            client.login(self.address, PASSWORD)
            _check_answer(client.select("INBOX"))
            self.record.uid_validities.add(int(client.response("UIDVALIDITY")[1][0]))
            yield client
        finally:
            with contextlib.suppress(OSError):
                client.shutdown()

    def _append_messages(self) -> None:
        letters = self._write_letters(2, _APPENDED_SIZES)
        while not self._stopping.wait(APPEND_PAUSE):
            try:
                with self._open_inbox() as client:
                    while not self._stopping.wait(APPEND_PAUSE):
                        self._record_new_uids(client)
                        number, letter = next(letters)
                        [text] = _check_answer(client.append("INBOX", "", "", letter))
                        validity, uid = re.findall(rb"APPENDUID (\d+) (\d+)", text)[0]
                        self.record.acknowledged.add(number)
                        self.record.uid_validities.add(int(validity))
                        self.record.uids.add((number, int(uid)))
            except (OSError, imaplib.IMAP4.error) as error:
                if re.search("AUTHENTICATIONFAILED|NONEXISTENT|TRYCREATE|SERVERBUG| BAD ", str(error)):
                    self.record.refusals.append(f"IMAP: {error}")

    def _record_new_uids(self, client: imaplib.IMAP4) -> None:
        acknowledged = self.record.acknowledged.copy()
        _check_answer(client.noop())
        for letter in _fetch_letters(client, f"{self._checked_uid + 1}:*", "HEADER.FIELDS (X-Letter)"):
            if letter.number in acknowledged:
                self.record.uids.add((letter.number, letter.uid))
                self._checked_uid = max(self._checked_uid, letter.uid)

    def check_inbox(self, receiver: WebhookSink) -> list[str]:
        """Read all messages, and return the differences from what was acknowledged and announced."""
        inbox: list[StoredLetter] = []

        def read_inbox() -> bool:
            # The account may have moved a moment ago.
            with contextlib.suppress(OSError, imaplib.IMAP4.error), self._open_inbox() as client:
                inbox[:] = _fetch_letters(client, "1:*", "")
                return True
            return False

        self._cell.wait_until(read_inbox, f"all messages of {self.address}")
        problems = self.record.compare(inbox)
        delivered = Counter(letter.number for letter in inbox if letter.number % 2)
        try:
            self._cell.wait_until(lambda: receiver.count_deliveries(self.address) == delivered, "the events")
        except CellFailure:
            events = receiver.count_deliveries(self.address)
            problems.append(f"no event for {list(delivered - events)}, too many for {list(events - delivered)}")
        return [f"{self.address}: {problem}" for problem in problems]


def _check_answer(answer: tuple[str, Any]) -> Any:
    if answer[0] != "OK":
        raise imaplib.IMAP4.error(repr(answer))
    return answer[1]


def _fetch_letters(client: imaplib.IMAP4, uids: str, section: str) -> list[StoredLetter]:
    letters = []
    for item in _check_answer(client.uid("FETCH", uids, f"(UID BODY.PEEK[{section}])")):
        if isinstance(item, tuple):
            # The server's trace header comes before what was sent.
            [start] = _NUMBER.finditer(item[1])
            uid = int(re.findall(rb"UID (\d+)", item[0])[0])
            letters.append(StoredLetter(uid, int(start[1]), sha256(item[1][start.start() :]).digest()))
    return letters
