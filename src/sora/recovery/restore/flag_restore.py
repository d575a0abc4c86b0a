"""Gives the messages that an account still has the flags and keywords that they had in a saved state."""

from collections import defaultdict
from collections.abc import Sequence
from itertools import batched

import attrs

from sora.core.errors import SoraError
from sora.core.ids import MailboxId
from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.mail.storing.importing import PAGE, MessageFingerprint
from sora.recovery.restore.mail_restore import AccountRestoreResult, MailboxOutcome
from sora.recovery.restore.mailbox_pairs import AccountPairing, ScannedMessage, scan_messages
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import FlagChange, MailboxRow

_Flags = tuple[int, tuple[str, ...]]
"""System flags and keywords."""


@attrs.define
class _FlagPlan:
    """The changes of the messages that one mailbox had, and that one live mailbox has."""

    messages: int = 0
    uids: dict[tuple[FlagChangeMode, _Flags], list[int]] = attrs.Factory(lambda: defaultdict(list))

    def add_message(self, former: _Flags, message: ScannedMessage) -> None:
        """Plan the changes of a live message. None sets \\Deleted, because the next EXPUNGE would remove it."""
        present = message.flags, message.keywords
        changes = {
            FlagChangeMode.REMOVE: _subtract_flags(present, former),
            FlagChangeMode.ADD: _subtract_flags((former[0] & ~DELETED, former[1]), present),
        }
        self.messages += any(map(any, changes.values()))
        for mode, flags in changes.items():
            if any(flags):
                self.uids[mode, flags].append(message.row.uid)


async def restore_flags(
    source: MailStore, target: MailStore, pairing: AccountPairing, names: Sequence[str], result: AccountRestoreResult
) -> None:
    """Restore the flags of the messages that the mailboxes of `names`, or all, had. `result.dry_run` only counts them.

    Raises `BackupFailed` for an unknown name, and the temporary errors of the stores.
    """
    plans: dict[tuple[str, MailboxId], _FlagPlan] = defaultdict(_FlagPlan)
    moved: dict[MessageFingerprint | None, list[tuple[str, _Flags]]] = defaultdict(list)
    for pair in pairing.choose_pairs(names):
        saved = {
            (one.row.uid, one.fingerprint): (one.flags, one.keywords) async for one in scan_messages(source, pair.row)
        }
        if pair.live is not None:
            async for message in scan_messages(target, pair.live):
                if (flags := saved.pop((message.row.uid, message.fingerprint), None)) is not None:
                    result.present += 1
                    plans[pair.row.name, pair.live.id].add_message(flags, message)
        for (_, fingerprint), flags in saved.items():
            moved[fingerprint].append((pair.row.name, flags))
    known = pairing.find_known_uids()
    # Of a message and its copy in Trash, the user sees the former.
    for row in sorted(pairing.present, key=lambda row: pairing.matcher.is_in_trash(row.name)) if moved else ():
        async for message in scan_messages(target, row, after=known.get(row.id, 0)):
            if origins := moved.get(message.fingerprint):
                name, flags = origins.pop(0)
                result.present += 1
                plans[name, row.id].add_message(flags, message)
    rows = {row.id: row for row in pairing.present}
    for (name, mailbox), plan in sorted(plans.items()):
        if plan.messages and (result.dry_run or await _store_flags(target, rows[mailbox], plan, result)):
            result.flags_changed += plan.messages
            result.mailboxes.append(MailboxOutcome(name, rows[mailbox].name, flags_changed=plan.messages))


async def _store_flags(store: MailStore, mailbox: MailboxRow, plan: _FlagPlan, result: AccountRestoreResult) -> bool:
    """Carry out a plan in steps that lock the mailbox only briefly. Returns False after a problem."""
    try:
        for (mode, flags), uids in plan.uids.items():
            for batch in batched(uids, PAGE):
                change = FlagChange(batch, mode, *flags)
                await store.messages.store_flags(mailbox.id, [change])
    except SoraError as error:
        if error.temporary:
            raise
        result.problems.append(f"{mailbox.name}: {error}")
        return False
    return True


def _subtract_flags(flags: _Flags, others: _Flags) -> _Flags:
    keywords = {keyword.lower() for keyword in others[1]}
    return flags[0] & ~others[0], tuple(keyword for keyword in flags[1] if keyword.lower() not in keywords)
