"""Encodes which messages were copied from another server, with their UIDs on both servers and their flags.

The data is stored as a private annotation of the mailbox. It is kept small: UIDs as differences, flags as indexes into
a list. With it, the next run finds the flags that have changed on the other server, and leaves alone those that were
changed here.
"""

import json
import zlib
from collections.abc import Iterable
from itertools import accumulate
from typing import Final

import attrs

from sora.core import flags

GONE_MARK: Final = -1
"""Stands for the flags of a message that the other server no longer has."""


@attrs.define
class PulledMessage:
    """A message that was copied."""

    local_uid: int
    """The UID here."""
    flags: str | None
    """The flags on the other server after the last run; None: the message no longer exists there."""


PulledMessages = dict[int, PulledMessage]
"""Copied messages by their UIDs on the other server."""


def format_settable_flags(names: Iterable[str]) -> str:
    """Return flags as sorted text, without those that clients cannot set."""
    return " ".join(sorted(name for name in names if name.lower() in flags.BITS or flags.is_keyword(name)))


def encode_messages(messages: PulledMessages) -> bytes:
    """Return the compressed data for an annotation."""
    uids = sorted(messages)
    texts: dict[str, int] = {}
    marks = []
    for uid in uids:
        text = messages[uid].flags
        marks.append(GONE_MARK if text is None else texts.setdefault(text, len(texts)))
    columns = [_find_steps(uids), _find_steps([messages[uid].local_uid for uid in uids]), marks, list(texts)]
    return zlib.compress(json.dumps(columns, separators=(",", ":")).encode(), 9)


def decode_messages(data: bytes) -> PulledMessages:
    """Return the messages from the data of an annotation. Raises `ValueError`."""
    try:
        remote_uids, local_uids, marks, texts = json.loads(zlib.decompress(data))
        rows = zip(accumulate(remote_uids), accumulate(local_uids), marks, strict=True)
        return {uid: PulledMessage(own, None if mark == GONE_MARK else texts[mark]) for uid, own, mark in rows}
    except (zlib.error, TypeError, IndexError) as error:
        raise ValueError("what was noted of another server's mailbox cannot be read") from error


def _find_steps(numbers: list[int]) -> list[int]:
    return [number - before for number, before in zip(numbers, [0, *numbers], strict=False)]
