"""Finds the planned mail that an account lacks after its database was set back."""

from collections import Counter
from collections.abc import Container, Sequence

import attrs

from sora.admin.rebuild.mailboxes import MailboxRebuilder, MessagePlace, choose_private_name, list_shared_names
from sora.admin.rebuild.tools import RebuildTools
from sora.mail.catalogue import CatalogueMailbox
from sora.mail.importing import (
    MODSEQ_GAP,
    MessageFingerprint,
)
from sora.mail.rebuild.plan import PlannedAccount
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.model import MailboxRow


class MissingMailFinder:
    """Compares a restored account with the plan. A message is missing if the account has it in no mailbox."""

    def __init__(
        self, tools: RebuildTools, planned: PlannedAccount, account: AccountRow, mailboxes: MailboxRebuilder
    ) -> None:
        self._tools = tools
        self._planned = planned
        self._account = account
        self._mailboxes = mailboxes
        self.known: set[MessagePlace] = set()
        """The planned messages that the account has, or had deleted."""
        self._twins: dict[MessagePlace, list[int]] = {}
        """The further UIDs under which catalogues have a planned message."""

    async def list_incomplete_mailboxes(self, boxes: Sequence[CatalogueMailbox]) -> list[CatalogueMailbox]:
        """Return the planned mailboxes that lack messages or numbers, or were created in the lost time."""
        tools, account, importer = self._tools, self._account, self._mailboxes.importer
        rows = (await tools.store.mailboxes.read_listing(account.id)).mailboxes
        present: dict[str, Counter[MessageFingerprint]] = {}
        for row in rows:
            found = await importer.find_present_messages(row, traced=True)
            present[row.name] = Counter({fingerprint: len(uids) for fingerprint, uids in found.items()})
        shared_names = await list_shared_names(tools.store, account.id, rows)
        targets = [_choose_restored_mailbox(box, rows, shared_names) for box in boxes]
        absent: list[tuple[int, int, MessageFingerprint]] = []
        for box, target in targets:
            own = Counter[MessageFingerprint]() if target is None else present[target.name]
            # The catalogues of two databases have one message under two UIDs.
            seen: dict[MessageFingerprint, int] = {}
            lost = await tools.run_in_plan_thread(self._mailboxes.read_lost_mailbox, box)
            for uid, fingerprint in lost.messages.items():
                if _take_one(own, fingerprint):
                    self.known.add((box.uid_validity, uid))
                elif fingerprint in seen and tools.has_several_sources:
                    self.known.add((box.uid_validity, uid))
                    self._twins.setdefault((box.uid_validity, seen[fingerprint]), []).append(uid)
                else:
                    absent.append((box.uid_validity, uid, fingerprint))
                seen.setdefault(fingerprint, uid)
        elsewhere = Counter[MessageFingerprint]()
        for remaining in present.values():
            elsewhere.update(remaining)
        await self._note_moved_and_deleted(absent, elsewhere)
        lacking = {validity for validity, uid, _ in absent if (validity, uid) not in self.known}
        is_later = tools.lost_time is not None and self._planned.at > tools.lost_time.since
        return [
            box if target is None else attrs.evolve(box, name=target.name)
            for box, target in targets
            if box.uid_validity in lacking or (is_later if target is None else _has_higher_numbers(box, target))
        ]

    async def _note_moved_and_deleted(
        self, absent: Sequence[tuple[int, int, MessageFingerprint]], elsewhere: Counter[MessageFingerprint]
    ) -> None:
        """Note the planned messages that are in other mailboxes, or were deleted after they were last seen.

        One that was seen after its deletion has been restored meanwhile.
        """
        tools = self._tools
        deletions: dict[MessageFingerprint, list[float]] = {}
        for digest, date, deleted_at in await tools.store.catalogue.list_deleted_messages(self._account.id):
            deletions.setdefault((digest, date), []).append(deleted_at)
        for validity, uid, fingerprint in absent:
            if _take_one(elsewhere, fingerprint):
                self.known.add((validity, uid))
            elif times := deletions.get(fingerprint):
                seen_times = [
                    await tools.run_in_plan_thread(tools.plan.find_seen_time, self._planned.owner, validity, one)
                    for one in (uid, *self._twins.get((validity, uid), ()))
                ]
                if times[-1] >= max(seen_times):
                    times.pop()
                    self.known.add((validity, uid))


def _choose_restored_mailbox(
    box: CatalogueMailbox, rows: Sequence[MailboxRow], shared_names: Container[str]
) -> tuple[CatalogueMailbox, MailboxRow | None]:
    """Return a planned mailbox and the one that gets its mail: the one that it was in the backup, or else by name.

    Imported mailboxes can have one UIDVALIDITY, so a shared mailbox must also have the id, or without one the name.
    """
    same = [row for row in rows if box.describes(row)]
    same = [row for row in same if row.id == box.id] or same
    if len(same) == 1:
        is_proven = same[0].id == box.id if box.id else same[0].name == box.name
        if is_proven or same[0].name not in shared_names:
            return box, same[0]
    name = choose_private_name(box.name, shared_names)
    return attrs.evolve(box, name=name), next((row for row in rows if row.name == name), None)


def _has_higher_numbers(box: CatalogueMailbox, row: MailboxRow) -> bool:
    """Tell whether clients may know numbers of a mailbox that it has not skipped."""
    return box.describes(row) and (box.uid_next > row.uid_next or box.modseq + MODSEQ_GAP > row.highest_modseq)


def _take_one(counts: Counter[MessageFingerprint], fingerprint: MessageFingerprint) -> bool:
    """Use up one message of `counts`, and return whether it had one."""
    if counts[fingerprint] <= 0:
        return False
    counts[fingerprint] -= 1
    return True
