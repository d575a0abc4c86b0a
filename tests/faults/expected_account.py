"""What an account must contain: the acknowledged changes, and the few changes without an answer."""

import hashlib
import random
from collections import deque
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

import attrs

MAILBOXES: Final = ("INBOX", "Archive", "Trash")
_LARGE_SIZE: Final = 90_000
"""Octets of large messages, which exceed the server's `staging_max`."""
_HISTORY_SIZE: Final = 400

Mailboxes = dict[str, dict[int, "ExpectedMessage"]]
"""The messages by mailbox and UID."""


@attrs.frozen
class SentMessage:
    """A message of the load. Its number identifies it, and determines its octets together with the seed."""

    number: int
    data: bytes

    @property
    def digest(self) -> bytes:
        """The hash of the octets."""
        return hashlib.sha256(self.data).digest()


class MessageWriter:
    """Writes the messages of the load, all different, and remembers their digests."""

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self.digests: dict[int, bytes] = {}
        """By the number of the message."""

    def write(self) -> SentMessage:
        """Return the next message."""
        number = len(self.digests) + 1
        drawn = random.Random(f"{self._seed}/letter/{number}")
        size = _LARGE_SIZE if drawn.random() < 0.03 else int(200 * 40 ** drawn.random())
        lines = [b"X-Letter: %d" % number, b"From: bob@example.net", b"Message-ID: <%d.%d@f>" % (number, self._seed)]
        lines += [b"Subject: letter %d" % number, b""]
        while size > 0:
            line = drawn.choice((b"", b".", b"..", b".x")) + drawn.randbytes(drawn.randrange(1, 35)).hex().encode()
            lines.append(line)
            size -= len(line)
        message = SentMessage(number, b"\r\n".join(lines) + b"\r\n")
        self.digests[number] = message.digest
        return message


@attrs.define
class ExpectedMessage:
    """A message in a mailbox, as the server acknowledged it."""

    number: int
    flags: frozenset[str] = frozenset()


@attrs.frozen
class ExpectedArrival:
    """A message that must be in a mailbox, under a UID that the server has not told."""

    mailbox: str
    number: int
    flags: frozenset[str]


@attrs.frozen(kw_only=True)
class AccountChange:
    """A change of an account. Without an answer it was made completely or not at all."""

    kind: str
    """`append`, `copy`, `move`, `store` or `expunge`."""
    mailbox: str
    uids: tuple[int, ...] = ()
    target: str = ""
    """The other mailbox of `copy` and `move`."""
    number: int = 0
    """The message of `append`."""
    flags: frozenset[str] = frozenset()
    add: bool = True
    """Whether `store` adds or removes the flags."""

    def apply(self, mailboxes: Mailboxes) -> tuple[Mailboxes, list[ExpectedArrival]]:
        """Return the mailboxes after the change, and the messages that get UIDs which only the answer tells."""
        changed = {name: {uid: attrs.evolve(one) for uid, one in box.items()} for name, box in mailboxes.items()}
        messages = changed[self.mailbox]
        arrivals: list[ExpectedArrival] = []
        if self.kind == "append":
            arrivals = [ExpectedArrival(self.mailbox, self.number, self.flags)]
        elif self.kind in ("copy", "move"):
            arrivals = [ExpectedArrival(self.target, messages[uid].number, messages[uid].flags) for uid in self.uids]
            if self.kind == "move":
                for uid in self.uids:
                    del messages[uid]
        elif self.kind == "store":
            for uid in self.uids:
                flags = messages[uid].flags
                messages[uid].flags = flags | self.flags if self.add else flags - self.flags
        else:
            for uid in self.uids:
                messages.pop(uid, None)
        return changed, arrivals


@attrs.define
class ExpectedAccount:
    """An account that only one session changes, while deliveries arrive at any time."""

    user: str
    mailboxes: Mailboxes = attrs.field(factory=lambda: {name: {} for name in MAILBOXES})
    acknowledged: set[int] = attrs.field(factory=set)
    """Messages whose delivery was acknowledged, and that no client has seen yet."""
    unacknowledged: set[int] = attrs.field(factory=set)
    """Messages whose delivery was sent, but not acknowledged."""
    seen: set[int] = attrs.field(factory=set)
    """Delivered messages that a client has seen in INBOX."""
    highest_uids: dict[str, int] = attrs.field(factory=lambda: dict.fromkeys(MAILBOXES, 0))
    """The UID up to which all messages of each mailbox are known. New messages have higher UIDs."""
    uid_validities: dict[str, int] = attrs.field(factory=dict)
    pending: AccountChange | None = None
    """A change without an answer."""
    verified: set[tuple[str, int]] = attrs.field(factory=set)
    """Mailbox and UID of the messages whose octets have been compared."""
    history: deque[str] = attrs.field(factory=lambda: deque(maxlen=_HISTORY_SIZE))
    """The last operations, which help to find the cause of a problem."""

    def add_history(self, text: str) -> None:
        """Add a line with the time to the history."""
        self.history.append(f"{datetime.now(UTC):%H:%M:%S.%f} {text}")

    def record_sending(self, number: int) -> None:
        """Record that the delivery of a message begins."""
        if number not in self.seen:
            self.unacknowledged.add(number)

    def record_acknowledgement(self, number: int) -> None:
        """Record that the delivery of a message was acknowledged."""
        self.add_history(f"message {number} delivered")
        self.unacknowledged.discard(number)
        if number not in self.seen:
            self.acknowledged.add(number)

    def record_seen(self, mailbox: str, uid: int, number: int, flags: frozenset[str]) -> bool:
        """Record that a client has seen a message; return whether the message may be there."""
        known = self.mailboxes[mailbox].get(uid)
        if known is not None:
            return known.number == number
        if mailbox != "INBOX" or number in self.seen or uid <= self.highest_uids[mailbox]:
            return False
        if number not in self.acknowledged and number not in self.unacknowledged:
            return False
        self.acknowledged.discard(number)
        self.seen.add(number)
        self.add_history(f"message {number} seen as UID {uid}")
        self.add_message(mailbox, uid, ExpectedMessage(number, flags))
        return True

    def add_message(self, mailbox: str, uid: int, message: ExpectedMessage) -> None:
        """Add a message whose UID is known."""
        self.mailboxes[mailbox][uid] = message
        if mailbox != "INBOX":
            # In INBOX, deliveries that no client has seen may have lower UIDs.
            self.highest_uids[mailbox] = max(self.highest_uids[mailbox], uid)

    def list_settled_uids(self, mailbox: str) -> list[int]:
        """Return the UIDs of messages whose delivery will not be repeated."""
        messages = self.mailboxes[mailbox].items()
        return [uid for uid, message in messages if message.number not in self.unacknowledged]

    def list_possible_states(self) -> Iterator[tuple[Mailboxes, list[ExpectedArrival]]]:
        """Yield the permitted states: without the pending change, and with it."""
        yield self.mailboxes, []
        if self.pending is not None:
            yield self.pending.apply(self.mailboxes)
