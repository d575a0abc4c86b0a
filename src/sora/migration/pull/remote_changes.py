"""Applies flag changes from another server to copied messages, and on request deletions."""

from collections.abc import Mapping

import attrs

from sora.core import flags
from sora.core.flags import FlagChangeMode
from sora.core.ids import MailboxId
from sora.mail.account_report import AccountReport
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.pull.pulled_messages import PulledMessages, format_settable_flags
from sora.storage.interfaces.mail_store import MessageStore
from sora.storage.interfaces.model import FlagChange


@attrs.frozen
class RemoteChanges:
    """The present state of copied messages on the other server."""

    flags: Mapping[int, tuple[str, ...]]
    """Flags by UID. Messages that are missing here have not changed."""
    present_uids: set[int]
    """The UIDs of the messages that still exist."""


class RemoteChangeFollower:
    """Applies changes on the other server to the messages here. Flags that were changed here stay."""

    def __init__(self, messages: MessageStore, report: AccountReport, *, delete: bool) -> None:
        self._messages = messages
        self._report = report
        self._delete = delete

    async def apply_changes(
        self,
        mailbox: MailboxId,
        pulled_messages: PulledMessages,
        earlier: PulledMessages,
        changed: RemoteChanges,
        left: set[int] | None,
    ) -> None:
        """Apply the changes to the messages in `earlier`, and update `pulled_messages`.

        `left`: if given, only messages with these UIDs count as present on the other server.
        """
        groups: dict[tuple[str, str], list[int]] = {}
        for uid, names in changed.flags.items():
            pulled_message = earlier.get(uid)
            now = format_settable_flags(names)
            if pulled_message is not None and pulled_message.flags is not None and pulled_message.flags != now:
                before, after = set(pulled_message.flags.split()), set(now.split())
                group = " ".join(sorted(before - after)), " ".join(sorted(after - before))
                groups.setdefault(group, []).append(pulled_message.local_uid)
                pulled_message.flags = now
        flag_changes = []
        for group, uids in groups.items():
            for change, names_of in zip((FlagChangeMode.REMOVE, FlagChangeMode.ADD), group, strict=True):
                bits, words = flags.split_flags(names_of.split())
                if bits or words:
                    flag_changes.append(FlagChange(tuple(sorted(uids)), change, bits, words))
        if flag_changes:
            await self._messages.store_flags(mailbox, flag_changes)
            self._report.flagged += sum(map(len, groups.values()))
        present_uids = changed.present_uids if left is None else changed.present_uids & left
        for uid in earlier.keys() - present_uids:
            pulled_messages[uid].flags = None
        if self._delete:
            vanished_uids = {
                uid: pulled_message.local_uid
                for uid, pulled_message in pulled_messages.items()
                if pulled_message.flags is None
            }
            if vanished_uids:
                _, uids_here = await self._messages.remove(mailbox, sorted(vanished_uids.values()), IMPORT_ACTOR)
                self._report.deleted += len(uids_here)
                for uid in vanished_uids:
                    del pulled_messages[uid]
