"""Pairs the mailboxes of a saved state with the live ones, chooses some of them by name, and reads their messages."""

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from typing import Final, NamedTuple

import attrs

from sora.core.errors import Impossible
from sora.core.ids import MailboxId
from sora.mail.mailbox.mailbox_matching import MailboxMatcher, is_within, suggest_names
from sora.mail.storing.importing import PAGE, MessageFingerprint
from sora.recovery.errors import BackupFailed
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import FetchRow, FetchWant, MailboxRow

LOCATION: Final = FetchWant.BODY_REF | FetchWant.INTERNAL_DATE


@attrs.frozen
class MailboxPair:
    """A mailbox of the saved state, and what has become of it."""

    row: MailboxRow
    live: MailboxRow | None
    """The same mailbox in the live database, where each UID means the same message."""
    into: str
    """The name of the mailbox that gets its missing messages."""


@attrs.frozen
class AccountPairing:
    """The mailboxes of an account in the saved state and in the live database."""

    pairs: Sequence[MailboxPair]
    present: Sequence[MailboxRow]
    matcher: MailboxMatcher

    def find_known_uids(self) -> dict[MailboxId, int]:
        """Return the highest UID that each live mailbox had assigned then. Messages moved there since are above it."""
        return {pair.live.id: pair.row.uid_next - 1 for pair in self.pairs if pair.live is not None}

    def choose_pairs(self, names: Sequence[str]) -> Sequence[MailboxPair]:
        """Return the mailboxes of former or present names with their subfolders, or all. Raises `BackupFailed`."""
        if not names:
            return self.pairs
        former_names = {pair.into: pair.row.name for pair in self.pairs}
        former_names |= {pair.row.name: pair.row.name for pair in self.pairs}
        matcher, chosen = self.matcher, dict[MailboxId, MailboxPair]()
        for wanted in sorted(names):
            try:
                name = matcher.find_name(wanted, former_names)
            except Impossible as error:
                raise BackupFailed(str(error)) from None
            if name is None:
                raise BackupFailed(f"the saved state has no mailbox {wanted}{suggest_names(wanted, former_names)}")
            top = former_names[name]
            present_top = next(pair.into for pair in self.pairs if pair.row.name == top)
            for pair in self.pairs:
                if is_within(pair.row.name, top):
                    below = pair.row.name[len(top) :]
                    into = present_top + below if pair.live is None else pair.into
                    # Mail that returns below Trash would be deleted again.
                    if matcher.strip_trash(into) != into and not matcher.is_trash(top):
                        into = matcher.choose_name(wanted, top) + below
                    chosen.setdefault(pair.row.id, attrs.evolve(pair, into=into))
        return sorted(chosen.values(), key=lambda pair: pair.row.name)


async def pair_mailboxes(
    source: MailStore, former: AccountRow, target: MailStore, account: AccountRow | None
) -> AccountPairing:
    """Return the mailboxes of `former` beside those of `account`, which is None if it does not exist."""
    rows = (await source.mailboxes.read_listing(former.id)).mailboxes
    present = () if account is None else (await target.mailboxes.read_listing(account.id)).mailboxes
    same = {(row.id, row.uid_validity): row for row in present}
    if account is not None and account.permanent_id == former.permanent_id:
        # A mailbox from an earlier restore has a new id, but its former UIDVALIDITY.
        by_validity = _index_by_unique_validity(present)
        for validity, row in _index_by_unique_validity(rows).items():
            if validity in by_validity:
                same[row.id, validity] = by_validity[validity]
    pairs = [MailboxPair(row, live := same.get((row.id, row.uid_validity)), (live or row).name) for row in rows]
    return AccountPairing(pairs, present, MailboxMatcher([*rows, *present]))


def _index_by_unique_validity(rows: Sequence[MailboxRow]) -> dict[int, MailboxRow]:
    """Return mailboxes by UIDVALIDITY, without those that share it, as imported ones may."""
    counts = Counter(row.uid_validity for row in rows)
    return {row.uid_validity: row for row in rows if counts[row.uid_validity] == 1}


class ScannedMessage(NamedTuple):
    """A message without its content."""

    row: FetchRow
    fingerprint: MessageFingerprint | None
    """None if it has no body."""
    flags: int
    keywords: tuple[str, ...]


async def scan_messages(store: MailStore, mailbox: MailboxRow, *, after: int = 0) -> AsyncIterator[ScannedMessage]:
    """Yield the messages of a mailbox above a UID. It reads one page at a time, and no body."""
    while after + 1 < mailbox.uid_next:
        page = await store.mailboxes.read_flags(mailbox.id, after=after, uid_next=mailbox.uid_next, limit=PAGE)
        if not page.uids:
            return
        flags = dict(zip(page.uids, page.flags, strict=True))
        for row in await store.messages.fetch(mailbox.id, page.uids, LOCATION | FetchWant.SAVE_DATE):
            fingerprint = (row.ref.hash, int(row.internal_date.timestamp())) if row.ref and row.internal_date else None
            yield ScannedMessage(row, fingerprint, flags[row.uid], page.keywords.get(row.uid, ()))
        after = page.uids[-1] if len(page.uids) == PAGE else mailbox.uid_next
