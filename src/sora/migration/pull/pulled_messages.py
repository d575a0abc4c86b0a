"""Encodes which messages were copied from another server, with their UIDs on both servers and their flags.

The data is kept small: UIDs as differences, flags as indexes into a list. With it, the next run finds the flags that
have changed on the other server, and leaves alone those that were changed here.
"""

import json
import zlib
from collections.abc import Iterable
from itertools import accumulate
from typing import Final

import attrs

from sora.core.ids import MailboxId
from sora.core.mailbox import flags

NO_MAILBOX: Final = MailboxId(0)
GONE_MARK: Final = -1
"""Stands for the flags of a message that the other server no longer has."""


@attrs.define
class PulledMessage:
    """A message that was copied, or left out on purpose."""

    local_uid: int
    """The UID here."""
    flags: str | None
    """The flags on the other server after the last run; None: the message no longer exists there."""
    mailbox: MailboxId = NO_MAILBOX
    """The mailbox that got the copy, if there is one."""
    identity: int = 0
    """The same in each mailbox that shows the message: Gmail's id, or a hash. 0: it is unknown, or this is no mail."""

    @property
    def is_second_view(self) -> bool:
        """Whether the message was left out because another mailbox has brought it."""
        return bool(self.identity) and not self.mailbox


PulledMessages = dict[int, PulledMessage]
"""Copied messages by their UIDs on the other server."""


def make_identity(body_hash: bytes) -> int:
    """Return the `identity` of a message that is not Gmail's."""
    return int.from_bytes(body_hash[:12])


def format_settable_flags(names: Iterable[str]) -> str:
    """Return flags as sorted text, without those that clients cannot set."""
    return " ".join(sorted(name for name in names if name.lower() in flags.BITS or flags.is_keyword(name)))


def encode_messages(messages: PulledMessages) -> bytes:
    """Return the compressed data to store."""
    uids = sorted(messages)
    texts: dict[str, int] = {}
    marks = []
    for uid in uids:
        text = messages[uid].flags
        marks.append(GONE_MARK if text is None else texts.setdefault(text, len(texts)))
    columns = [_find_steps(uids), _find_steps([messages[uid].local_uid for uid in uids]), marks, list(texts)]
    columns += [[messages[uid].mailbox for uid in uids], [messages[uid].identity for uid in uids]]
    return zlib.compress(json.dumps(columns, separators=(",", ":")).encode())


def decode_messages(data: bytes, mailbox: MailboxId = NO_MAILBOX) -> PulledMessages:
    """Return the messages from stored data. That of version 1.1 needs its `mailbox`. Raises `ValueError`."""
    try:
        remote_uids, local_uids, marks, texts, *more = json.loads(zlib.decompress(data))
        # Users can write annotations, so these must not name other mailboxes.
        mailboxes, identities = ([mailbox] * len(marks), [0] * len(marks)) if mailbox else more
        rows = zip(accumulate(remote_uids), accumulate(local_uids), marks, mailboxes, identities, strict=True)
        return {
            uid: PulledMessage(own, None if mark == GONE_MARK else texts[mark], *rest) for uid, own, mark, *rest in rows
        }
    except (zlib.error, TypeError, IndexError) as error:
        raise ValueError("the record of the messages that earlier runs have copied is damaged") from error


def _find_steps(numbers: list[int]) -> list[int]:
    return [number - before for number, before in zip(numbers, [0, *numbers], strict=False)]
