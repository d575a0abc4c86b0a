"""Applies flag changes from another server to copied messages, and on request deletions."""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from sora.core.errors import NoSuchMailbox
from sora.core.ids import MailboxId
from sora.core.mailbox import flags
from sora.core.mailbox.flags import FlagChangeMode
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.pull.pull_progress import PullProgress, PullProgressStore
from sora.migration.pull.pulled_messages import format_settable_flags
from sora.storage.interfaces.mail_store import MessageStore
from sora.storage.interfaces.model import FlagChange


async def apply_flags(store: MessageStore, progress: PullProgress, remote_flags: Mapping[int, tuple[str, ...]]) -> int:
    """Apply what has changed in the flags there, and return the number of such messages. Changes made here stay."""
    groups: dict[tuple[MailboxId, str, str], list[int]] = {}
    for uid, names in remote_flags.items():
        message, now = progress.messages.get(uid), format_settable_flags(names)
        if message is not None and message.mailbox and message.flags != now:
            groups.setdefault((message.mailbox, message.flags or "", now), []).append(uid)
    for (mailbox, before, now), uids in groups.items():
        local_uids = tuple(sorted(progress.messages[uid].local_uid for uid in uids))
        old, new = set(before.split()), set(now.split())
        changes = [
            FlagChange(local_uids, mode, *flags.split_flags(sorted(changed)))
            for mode, changed in ((FlagChangeMode.REMOVE, old - new), (FlagChangeMode.ADD, new - old))
            if changed
        ]
        if changes:
            with suppress(NoSuchMailbox):
                await store.store_flags(mailbox, changes)
        for uid in uids:
            progress.record_flags(uid, now)
    return sum(map(len, groups.values()))


async def delete_gone_messages(store: MessageStore, records: PullProgressStore, checked: Sequence[PullProgress]) -> int:
    """Delete the copies of messages that the `checked` mailboxes no longer have, and return their number.

    A copy stays while it also stands for a message of another mailbox or source.
    """
    local_uids: dict[MailboxId, set[int]] = {}
    for progress in checked:
        for message in progress.messages.values():
            if message.flags is None and message.mailbox:
                local_uids.setdefault(message.mailbox, set()).add(message.local_uid)
    for head in records.heads.values() if local_uids else ():
        for message in (await records.read_progress(head)).messages.values():
            if message.flags is not None and message.mailbox in local_uids:
                local_uids[message.mailbox].discard(message.local_uid)
    count = 0
    for mailbox, uids in local_uids.items():
        with suppress(NoSuchMailbox):
            count += len((await store.remove(mailbox, sorted(uids), IMPORT_ACTOR))[1]) if uids else 0
    for progress in checked:
        progress.forget_messages(uid for uid, message in progress.messages.items() if message.flags is None)
        await records.write_progress(progress)
    return count
