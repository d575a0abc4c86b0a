"""Keeps a UID from naming two messages while a mailbox has the UIDVALIDITY of its source.

Both servers assign UIDs: sora may store a quota warning while the source receives other mail. A client that knows the
source's UID would then read or delete the wrong message. So such a message gets a UID far above those of the source,
and so does one that cannot keep its own. Clients fetch only these again; with a new UIDVALIDITY they would fetch all.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import attrs

from sora.core.ids import UID_MAX, format_own_unique_id
from sora.core.mailbox.names import INBOX
from sora.mail.account_report import AccountReport
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import MailboxRow

LATE_UID_GAP: Final = 1_000_000
"""The number of UIDs that are left to the source, which continues to assign them."""


def find_distant_uid(uid_next: int) -> int:
    """Return a UID far above a source's UIDNEXT. Near the end of the range, both servers get half of what is left."""
    return uid_next + min(LATE_UID_GAP, max(UID_MAX - uid_next, 0) // 2)


@attrs.frozen(kw_only=True)
class SourceUids:
    """The UIDs of one mailbox at the source, and their copies in sora."""

    uid_next: int
    listed: Collection[int]
    """The UIDs of the messages that it has now."""
    originals: Mapping[int, int | None]
    """Maps the UID of each copy to that of its original; to None if the original is gone or has no UID."""
    unchecked_from: int
    """Below this UID, a message that is no known copy may be that of a deleted one, or may have been exported."""

    def find_conflicts(self, local_uids: Iterable[int]) -> list[int]:
        """Return those UIDs here under which clients of the source may know, or will soon know, other messages."""
        near = (self.uid_next + find_distant_uid(self.uid_next)) // 2

        def is_conflict(uid: int) -> bool:
            if uid not in self.originals:
                return uid in self.listed or self.unchecked_from <= uid < self.uid_next
            original = self.originals[uid]
            return original != uid and (uid in self.listed or (original is not None and original < uid < near))

        return sorted(filter(is_conflict, local_uids))


async def renumber_messages(
    store: MailStore, mailbox: MailboxRow, uids: Sequence[int], uid_next: int, report: AccountReport
) -> dict[int, int]:
    """Give messages UIDs far above the source's `uid_next`, and return these by the former ones."""
    if not uids:
        return {}
    await store.mailboxes.adopt_uid_numbering(mailbox.id, mailbox.uid_validity, find_distant_uid(uid_next))
    result = await store.messages.move(mailbox.id, uids, mailbox.id, IMPORT_ACTOR)
    moved = dict(zip(result.source_uids, result.target_uids, strict=True))
    if mailbox.name == INBOX:
        await _keep_unique_ids(store, mailbox, moved)
    report.add_remark(
        mailbox.name, f"{len(moved):,} messages got new UIDs, because the source uses their UIDs for other messages"
    )
    return moved


async def _keep_unique_ids(store: MailStore, mailbox: MailboxRow, moved: Mapping[int, int]) -> None:
    """Give renumbered messages their former POP3 unique ids, unless the source has made the same for another one."""
    foreign = await store.messages.read_foreign_unique_ids(mailbox.id)
    taken, kept = set(foreign.values()), {}
    for old, new in moved.items():
        if old in foreign:
            kept[new] = foreign[old]
        elif (own := format_own_unique_id(mailbox.uid_validity, old)) not in taken:
            kept[new] = own
    if kept:
        await store.messages.set_foreign_unique_ids(mailbox.id, kept)
