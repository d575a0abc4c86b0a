"""Identifiers as separate types, so that the type checker notices when they are mixed up."""

from collections.abc import Sequence
from typing import NewType

AccountId = NewType("AccountId", int)
"""The number of an account's row. It means nothing outside the account's database."""
PermanentId = NewType("PermanentId", str)
"""The UUID of an account or a group. It survives renames, moves, restores and rebuilds, and is never used again."""
MailboxId = NewType("MailboxId", int)
BodyId = NewType("BodyId", int)
Uid = NewType("Uid", int)
ModSeq = NewType("ModSeq", int)
EmailId = NewType("EmailId", int)
ThreadId = NewType("ThreadId", int)

NO_PERMANENT_ID = PermanentId("")
"""For rows that stand for no stored account."""

UID_MAX = 2**32 - 1
"""The largest UID and UIDVALIDITY (RFC 3501 2.3.1.1, nz-number of 32 bits)."""
LATEST_MODSEQ = ModSeq(2**62)
"""No change is later, so asking for the changes since it returns only the mailbox."""
ID_RANGE_BITS = 40
"""Cell n takes its ids from n * 2**40 on. Ids stay below 2**48, because advisory locks use the upper bits."""


def format_own_unique_id(uid_validity: int, uid: int) -> str:
    """Return the POP3 unique id of a message that has none from another server. It is never used for another one."""
    return f"{uid_validity}.{uid}"


def find_newest_ids(ids: Sequence[int]) -> tuple[int, ...]:
    """Return the greatest id from each cell, descending. Rows move with their ids, so only those of one cell rise."""
    newest = [max(ids, default=0)]
    lowest_cell = min(ids) >> ID_RANGE_BITS if newest[0] >> ID_RANGE_BITS else 0
    while (cell := newest[-1] >> ID_RANGE_BITS) > lowest_cell:
        newest.append(max(filter((cell << ID_RANGE_BITS).__gt__, ids)))
    return tuple(id for id in newest if id)


def has_newer_id(newest: Sequence[int], known: Sequence[int]) -> bool:
    """Return whether a result of `find_newest_ids` has an id that was assigned after those of an earlier result."""
    known_by_cell = {id >> ID_RANGE_BITS: id for id in known}
    return any(id > known_by_cell.get(id >> ID_RANGE_BITS, 0) for id in newest)
