"""Changes messages in an open mailbox: flags, copies, moves and expunges, each in one round trip.

Afterwards the session's mailbox shows the change. If the answer to COMMIT was lost (`CommitUnknown`), the error is
passed on and nothing is repeated here: a client can repeat a STORE without harm, but a repeated COPY would double
messages. A MOVE is one transaction, so the message is in exactly one of the two mailboxes.
"""

from collections.abc import Sequence

from twisted.logger import Logger

from sora.core.errors import CommitUnknown, SoraError
from sora.core.ids import MailboxId, ModSeq
from sora.core.mailbox.flags import DELETED
from sora.core.mailbox.version import MailboxVersion
from sora.mail.mailbox.event_recorder import MailboxEventRecorder
from sora.mail.selected.mailbox_state_cache import OpenMailbox
from sora.storage.interfaces.mail_store import MessageStore
from sora.storage.interfaces.model import (
    Actor,
    FlagChange,
    InsertedMessage,
    MailboxByName,
    SeenTransfer,
    StoredFlags,
    TransferResult,
)


class MessageChanger:
    log = Logger()

    def __init__(self, messages: MessageStore, event_recorder: MailboxEventRecorder | None = None) -> None:
        """`event_recorder` records changes for event scripts; None if there are no such scripts."""
        self._messages = messages
        self._event_recorder = event_recorder

    async def store(self, mailbox: OpenMailbox, changes: Sequence[FlagChange], user: str = "") -> list[StoredFlags]:
        """Change flags for a user, in one transaction and in the given order.

        Raises `NoSuchMailbox`, `LimitReached`, `CommitUnknown`.
        """
        state = mailbox.state
        before, id = state.version, state.row.id
        with state:
            try:
                results = await self._messages.store_flags(id, changes, reader=state.reader)
            except CommitUnknown:
                await self.refresh_after_change(mailbox)
                raise
            await mailbox.absorb_stored(results)
        if self._event_recorder is not None and self._event_recorder.may_have_script(id):
            own_seen = state.reader is not None
            await self._event_recorder.record_flag_change(id, before, changes, results, user=user, own_seen=own_seen)
        return results

    async def expunge(self, mailbox: OpenMailbox, uids: Sequence[int] | None, actor: Actor) -> list[int]:
        """Remove the messages that are \\Deleted, among `uids` or all; return their UIDs.

        Raises `NoSuchMailbox`, `CommitUnknown`.
        """
        deleted_uids = mailbox.version.find_flagged(DELETED) if uids is None else ()
        with mailbox.hold_for_write():
            try:
                modseq, expunged_uids = await self._messages.expunge(
                    mailbox.row.id, uids, actor, known_deleted=deleted_uids
                )
            except CommitUnknown:
                await self.refresh_after_change(mailbox)
                raise
            await self.remove_from_view(mailbox, modseq, expunged_uids)
        return list(expunged_uids)

    async def copy(
        self, mailbox: OpenMailbox, uids: Sequence[int], target: MailboxId | MailboxByName, user: str = ""
    ) -> TransferResult:
        """Copy messages, all or none. Raises `NoSuchMailbox`, `UidsExhausted`, `OverQuota`, `CommitUnknown`."""
        copied = await self._messages.copy(mailbox.row.id, uids, target, seen_transfer=make_seen_transfer(mailbox))
        if copied.mailbox == mailbox.row.id:
            await self.refresh_after_change(mailbox)
        elif copied.source_modseq is not None:
            await self.remove_from_view(mailbox, copied.source_modseq, copied.source_uids)
        if self._event_recorder is not None:
            await self._event_recorder.record_copy(copied, user)
        return copied

    async def move(
        self, mailbox: OpenMailbox, uids: Sequence[int], target: MailboxId | MailboxByName, actor: Actor
    ) -> TransferResult:
        """Move messages in one transaction. Raises the errors of `copy`.

        After `CommitUnknown` the mailbox shows whether the messages are still there.
        """
        with mailbox.hold_for_write():
            try:
                moved = await self._messages.move(
                    mailbox.row.id, uids, target, actor, seen_transfer=make_seen_transfer(mailbox)
                )
            except CommitUnknown:
                await self.refresh_after_change(mailbox)
                raise
            if moved.source_modseq is not None:
                if moved.mailbox == mailbox.row.id:
                    await self.refresh_after_change(mailbox)
                else:
                    await self.remove_from_view(mailbox, moved.source_modseq, moved.source_uids)
        if self._event_recorder is not None:
            await self._event_recorder.record_copy(moved, actor.address)
        return moved

    async def record_append(self, messages: Sequence[InsertedMessage], user: str) -> None:
        """Record for event scripts that a user has appended messages."""
        if self._event_recorder is not None:
            await self._event_recorder.record_append(messages, user)

    async def finish_store(
        self,
        mailbox: OpenMailbox,
        before: MailboxVersion,
        changes: Sequence[FlagChange],
        results: Sequence[StoredFlags],
        user: str,
    ) -> None:
        """Show flags that were stored by other means in the mailbox, and record them for event scripts."""
        try:
            await mailbox.absorb_stored(results)
        except SoraError as error:
            self._log_refresh_failure(error)
        id, own_seen = mailbox.row.id, mailbox.reader is not None
        if self._event_recorder is not None and self._event_recorder.may_have_script(id):
            await self._event_recorder.record_flag_change(id, before, changes, results, user=user, own_seen=own_seen)

    async def record_transfers(self, transfers: Sequence[TransferResult], user: str) -> None:
        """Record for event scripts that messages of a user were copied or moved by other means."""
        if self._event_recorder is not None:
            for transferred in transfers:
                await self._event_recorder.record_copy(transferred, user)

    async def refresh_after_change(self, mailbox: OpenMailbox) -> None:
        """Refresh the mailbox after a committed change; a failure is only logged."""
        try:
            await mailbox.refresh()
        except SoraError as error:
            self._log_refresh_failure(error)

    async def remove_from_view(self, mailbox: OpenMailbox, modseq: ModSeq, uids: Sequence[int]) -> None:
        """Remove departed messages from the mailbox's view."""
        try:
            await mailbox.absorb_expunged(modseq, uids)
        except SoraError as error:
            self._log_refresh_failure(error)

    def _log_refresh_failure(self, error: SoraError) -> None:
        # The change is committed, and a NO would make the client repeat it. The change feed will update the view.
        self.log.warn("a change was made but could not be read back yet: {error}", event="change-unread", error=error)


def make_seen_transfer(mailbox: OpenMailbox) -> SeenTransfer | None:
    """Return whose \\Seen flags go with messages from a mailbox; None for the owner's."""
    return None if mailbox.reader is None else SeenTransfer(mailbox.reader, in_source=True)
