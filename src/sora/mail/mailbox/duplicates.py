"""Finds the messages of a mailbox that have the same bytes, and chooses the one that stays."""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from itertools import batched
from typing import TYPE_CHECKING, Final

from blake3 import blake3

from sora.core.ids import MailboxId
from sora.core.mailbox import flags
from sora.storage.interfaces.model import FetchWant, FlagChange, PackedMessages

if TYPE_CHECKING:
    from sora.mail.reading.message_reader import MessageReader
    from sora.storage.interfaces.mail_store import MessageStore

_LOCATED_AT_ONCE: Final = 2_000


async def find_duplicates(
    messages: MessageStore, reader: MessageReader, mailbox: MailboxId, uids: Sequence[int]
) -> list[list[int]]:
    """Return the groups of equal messages among some, each with ascending UIDs. Raises `BodyUnavailable`."""
    stored_alike = defaultdict[tuple[bytes, bytes], list[int]](list)
    layouts = defaultdict[int, dict[int, list[list[int]]]](dict)
    """The groups by their size, and then by the size of their trace header."""
    for batch in batched(uids, _LOCATED_AT_ONCE, strict=False):
        located = await messages.locate_bodies(mailbox, batch)
        for uid, trace, hash, size in zip(located.uids, located.traces, located.hashes, located.sizes, strict=True):
            group = stored_alike[trace, hash]
            if not group:
                layouts[len(trace) + size].setdefault(len(trace), []).append(group)
            group.append(uid)
    # A client that uploads a delivered message again makes its trace header a part of the body.
    mixed = (group for sized in layouts.values() if len(sized) > 1 for groups in sized.values() for group in groups)
    unsure = {group[0]: group for group in mixed}
    for first, *others in await _compare_contents(reader, mailbox, sorted(unsure)):
        for uid in others:
            unsure[first] += unsure[uid]
            unsure[uid].clear()
    return [sorted(group) for group in stored_alike.values() if len(group) > 1]


async def _compare_contents(reader: MessageReader, mailbox: MailboxId, uids: Sequence[int]) -> list[list[int]]:
    """Return the groups of messages with equal bytes. Only those with equal sizes and envelopes are read."""
    described: list[tuple[Hashable, int]] = []
    async for page in reader.read_columns(mailbox, uids, FetchWant.SIZE | FetchWant.ENVELOPE):
        described += zip(map(hash, zip(page.sizes, page.envelopes, strict=True)), page.uids, strict=True)
    hashed: list[tuple[Hashable, int]] = []
    similar = sorted(uid for group in _group_repeated(described) for uid in group)
    async for read in reader.read_pages(mailbox, similar, FetchWant.BODY_REF):
        for message in read:
            if isinstance(message.data, Exception):
                raise message.data
            hashed.append((blake3(message.row.trace or b"").update(message.data or b"").digest(), message.row.uid))
    return _group_repeated(hashed)


def _group_repeated(keyed_uids: Iterable[tuple[Hashable, int]]) -> list[list[int]]:
    groups = defaultdict[Hashable, list[int]](list)
    for key, uid in keyed_uids:
        groups[key].append(uid)
    return [group for group in groups.values() if len(group) > 1]


def plan_merge(groups: Iterable[Sequence[int]], present: PackedMessages) -> tuple[list[FlagChange], list[int]]:
    """Return the flags that the remaining message of each group gains, and the UIDs of the others, ascending.

    The oldest one without \\Deleted remains, or else the oldest. Messages that are no longer `present` do not count.
    """
    bits = dict(zip(present.uids, present.flags, strict=True))
    gains, surplus = defaultdict[tuple[int, tuple[str, ...]], list[int]](list), list[int]()
    for group in groups:
        ranked = sorted((uid for uid in group if uid in bits), key=lambda uid: bits[uid] & flags.DELETED)
        gained_bits, gained_words = 0, set[str]()
        for uid in ranked[1:]:
            surplus.append(uid)
            gained_bits |= bits[uid] & ~bits[ranked[0]] & ~flags.DELETED
            gained_words.update({*present.keywords.get(uid, ())}.difference(present.keywords.get(ranked[0], ())))
        if gained_bits or gained_words:
            gains[gained_bits, tuple(sorted(gained_words))].append(ranked[0])
    changes = [FlagChange(tuple(sorted(uids)), flags.FlagChangeMode.ADD, *gain) for gain, uids in gains.items()]
    return changes, sorted(surplus)
