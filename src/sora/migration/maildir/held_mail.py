"""Presents the deleted mail of an account on hold as further mailboxes, so that an export can write it."""

from array import array
from bisect import bisect_left
from collections.abc import Collection, Sequence
from typing import Final

import attrs

from sora.core.errors import Impossible
from sora.core.ids import UID_MAX, AccountId, MailboxId, Uid
from sora.core.mailbox import flags
from sora.core.mailbox.names import SEPARATOR
from sora.mail.mailbox.sharing import UNCOUNTED_ROW, name_mailboxes
from sora.mail.storing.importing import MailboxExporter
from sora.storage.interfaces.mail_store import BodyReader, MailStore
from sora.storage.interfaces.model import FetchRow, OpenedMailbox
from sora.storage.interfaces.recovery import ExpungedChoice

HELD_FOLDER: Final = "Deleted on hold"
HELD_FILE: Final = "sora-held"
"""Names the top folder of the held mail in an export, so that an import does not show that mail to the user."""
_ANY_AGE: Final = 1_000 * 365 * 86_400.0
"""A grace period, in seconds, that includes all deleted mail."""


async def list_held_mailboxes(store: MailStore, account: AccountId, *, taken: Collection[str]) -> dict[str, MailboxId]:
    """Return the present and deleted mailboxes from which mail was deleted, by the names of folders for that mail.

    `taken` are the names of the account's mailboxes, which must not be mixed with these folders.
    """
    top = HELD_FOLDER
    while any(name.partition(SEPARATOR)[0] == top for name in taken):
        top += "_"
    counts = await store.recoveries.count_by_mailbox(account, ExpungedChoice(with_removed=True))
    losses = {lost.mailbox for lost in counts}
    sources = await store.deleted_mail.list_source_mailboxes(account, grace=_ANY_AGE)
    named = name_mailboxes(source for source in sources if source.source in losses)
    return {top + SEPARATOR + name: source.source for name, source in sorted(named.items())}


async def refuse_held_mail(store: MailStore, address: str) -> None:
    """Raise `Impossible` if an account has deleted mail that a hold keeps."""
    account = await store.accounts.read_account(address)
    if account.held_since is not None and await list_held_mailboxes(store, account.id, taken=()):
        raise Impossible(
            "nothing was exported, because a legal hold keeps deleted mail of this account: "
            "add --with-held-mail for an auditor, or --without-held-mail for its user"
        )


async def open_held_mailbox(store: MailStore, source: MailboxId, name: str) -> OpenedMailbox:
    """Return the messages that were deleted from a mailbox, with their former UIDs, as a mailbox with a name."""
    columns = await store.recoveries.read_expunged_flags(source)
    # With \Deleted, the mail program of an auditor would hide or expunge them.
    columns = attrs.evolve(columns, flags=array("B", [bits & ~flags.DELETED for bits in columns.flags]))
    uid_next = Uid(max(columns.uids, default=0) + 1)
    row = attrs.evolve(UNCOUNTED_ROW, id=source, name=name, uid_validity=source % UID_MAX + 1, uid_next=uid_next)
    return OpenedMailbox(row, columns, recent_from=uid_next)


class HeldMailExporter(MailboxExporter):
    """Reads the messages of a mailbox from `open_held_mailbox`."""

    def __init__(self, store: MailStore, bodies: BodyReader, opened: OpenedMailbox) -> None:
        super().__init__(store.messages, bodies)
        self._recoveries = store.recoveries
        self._columns = opened.columns

    async def _fetch_rows(self, mailbox: MailboxId, uids: Sequence[int]) -> Sequence[FetchRow]:
        columns = self._columns
        modseqs = {uid: columns.modseqs[bisect_left(columns.uids, uid)] for uid in uids}
        return await self._recoveries.locate_expunged_bodies(mailbox, modseqs)
