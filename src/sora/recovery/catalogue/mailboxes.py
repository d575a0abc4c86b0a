"""Rebuilds the mailboxes of an account with their former UIDs, and their messages in batches.

The progress is stored as a private annotation of each mailbox. So an interrupted run can continue, and messages that
the user has deleted since are not restored when the command is repeated. No progress is stored while an object that
names messages cannot be read.
"""

import json
import math
from bisect import bisect_right
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

import attrs

from sora.core.errors import MailboxNameInvalid
from sora.core.ids import MailboxId
from sora.mail.account_report import AccountReport
from sora.mail.storing.batches import BATCH_SIZE, is_fatal, split_batches
from sora.mail.storing.importing import (
    UNKNOWN_SKIPS,
    LostMailbox,
    MailboxImporter,
    MessageFingerprint,
    count_skipped_numbers,
    describe_lost_mailbox,
)
from sora.recovery.catalogue.bodies import choose_private_name, list_shared_names, make_body, read_bodies
from sora.recovery.catalogue.formats import CatalogueMailbox, find_hash
from sora.recovery.catalogue.plan import PlannedAccount, PlannedMessage
from sora.recovery.catalogue.workspace import RebuildWorkspace
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.annotations import AnnotationDepth
from sora.storage.interfaces.model import InsertedMessage, MailboxRow, NewMessage

PROGRESS_ENTRY: Final = "/private/vendor/sora/rebuilt"
_RANGES_MAX: Final = 10_000
"""Ranges of UIDs that an annotation keeps. Messages above them are recognised only while they are in their mailbox."""


@attrs.define
class RebuildProgress:
    """How far a mailbox was rebuilt. UIDs are those of the former mailbox."""

    source: str
    uid_validity: int
    after: int = 0
    """The last UID that was processed."""
    done: bool = False
    settled: list[tuple[int, int]] = attrs.Factory(list)
    """The ascending ranges of UIDs that were stored or had no message. Another message may still get its body."""

    def is_settled(self, uid: int) -> bool:
        """Tell whether a UID is in `settled`."""
        index = bisect_right(self.settled, uid, key=lambda span: span[0])
        return index > 0 and uid <= self.settled[index - 1][1]

    def settle(self, ranges: Sequence[tuple[int, int]]) -> None:
        """Add ranges to `settled`."""
        merged: list[tuple[int, int]] = []
        for first, last in sorted([*self.settled, *ranges]):
            if merged and first <= merged[-1][1] + 1:
                merged[-1] = merged[-1][0], max(last, merged[-1][1])
            else:
                merged.append((first, last))
        self.settled = merged[:_RANGES_MAX]


class MailboxRebuilder:
    """Rebuilds mailboxes in the account that gets the mail of a planned one."""

    def __init__(
        self, work: RebuildWorkspace, planned: PlannedAccount, account: AccountRow, report: AccountReport
    ) -> None:
        self._work = work
        self._planned = planned
        self._account = account
        self._report = report
        self.importer = MailboxImporter(
            work.store.messages, work.store.mailboxes, work.site.appender, account=account.id, address=account.address
        )

    async def follow_mailboxes(self, boxes: Sequence[CatalogueMailbox]) -> list[CatalogueMailbox]:
        """Return planned mailboxes with the names of those that get their mail, in an account that is in use already.

        A mailbox that an earlier run has begun may have been renamed. A shared one gets no mail for its name alone.
        """
        rows = (await self._work.store.mailboxes.read_listing(self._account.id)).mailboxes
        begun = {progress.uid_validity: row.name for row in rows if (progress := await self._read_progress(row))}
        shared_names = await list_shared_names(self._work.store, self._account.id, rows)
        return [
            attrs.evolve(box, name=begun.get(box.uid_validity) or choose_private_name(box.name, shared_names))
            for box in boxes
        ]

    async def rebuild_mailbox(self, box: CatalogueMailbox) -> str:
        """Rebuild a mailbox, and return its name."""
        work, importer = self._work, self.importer
        try:
            # Its parent may grant rights that the former mailbox did not give.
            row = await importer.find_or_create_mailbox(box.name, private=True)
        except MailboxNameInvalid:
            row = await importer.find_or_create_mailbox(f"UIDVALIDITY {box.uid_validity}")
        progress = await self._read_progress(row)
        # A mailbox that was completely rebuilt from another catalogue is treated like any other mailbox.
        if (
            progress is None
            or progress.uid_validity != box.uid_validity
            or (progress.done and progress.source != work.findings.source)
        ):
            progress = RebuildProgress(work.findings.source, box.uid_validity)
            await self._write_progress(row.id, progress)
        processed_until = math.inf if progress.done else progress.after
        if not progress.done:
            await self._fill_mailbox(row, box, progress)
        if processed_until:
            await self._add_late_messages(row, box, progress, processed_until)
        return row.name

    async def _fill_mailbox(self, row: MailboxRow, box: CatalogueMailbox, progress: RebuildProgress) -> None:
        """Store the messages that no run has processed, with their former UIDs if the mailbox allows it."""
        work, importer = self._work, self.importer
        lost = await work.run_in_plan_thread(self._read_lost_mailbox, box)
        if box.is_derived:
            lost = attrs.evolve(lost, uid_validity=row.uid_validity)
        elif row.uid_validity != box.uid_validity:
            # Nothing records the UIDs that the former mailbox has skipped in crashes.
            lost = attrs.evolve(lost, uid_next=lost.uid_next + UNKNOWN_SKIPS)
        keeps_uids = await importer.begin_recovery(row, lost)
        clears_recent = row.recent == 0
        present = await importer.find_present_messages(row, traced=True)
        while batch := await work.run_in_plan_thread(self._read_batch, box.uid_validity, progress.after):
            stored = await self._store_messages(row, batch, present, keeps_uids=keeps_uids)
            ranges = []
            for uid in (one.entry.uid for one in batch):
                # The catalogue proves that a gap has no message. Above its UIDs, a label may still arrive.
                if progress.after + 1 < uid < box.uid_next:
                    ranges.append((progress.after + 1, uid - 1))
                progress.after = uid
            progress.settle([*ranges, *((uid, uid) for uid in stored)])
            await self._save_progress(row.id, progress)
        if clears_recent:
            await importer.clear_recent(row.id)
        if row.uid_validity != lost.uid_validity and not (keeps_uids and await importer.finish_recovery(row, lost)):
            self._report.add_remark(
                row.name, "it already has messages with UIDs of its own: imported messages get new ones"
            )
        progress.done = True
        await self._save_progress(row.id, progress)

    async def _add_late_messages(
        self, row: MailboxRow, box: CatalogueMailbox, progress: RebuildProgress, until: float
    ) -> None:
        """Store the messages up to a UID that an earlier run could not store. They get new UIDs."""
        work, last, lacking_count, present = self._work, 0, 0, None
        while last < until and (batch := await work.run_in_plan_thread(self._read_batch, box.uid_validity, last)):
            last = batch[-1].entry.uid
            late = [one for one in batch if one.entry.uid <= until and not progress.is_settled(one.entry.uid)]
            lacking_count += sum(one.size is None for one in late)
            if arrived := [one for one in late if one.size is not None]:
                if present is None:
                    present = await self.importer.find_present_messages(row, traced=True)
                stored = await self._store_messages(row, arrived, present, keeps_uids=False)
                progress.settle([(uid, uid) for uid in stored])
                await self._write_progress(row.id, progress)
        if lacking_count:
            self._report.add_remark(row.name, f"the object store still lacks the bodies of {lacking_count:,} messages")

    async def _read_progress(self, mailbox: MailboxRow) -> RebuildProgress | None:
        annotations = self._work.store.annotations
        values = await annotations.read(mailbox.id, self._account.id, [PROGRESS_ENTRY], AnnotationDepth.NOTHING)
        if PROGRESS_ENTRY not in values:
            return None
        fields = json.loads(values[PROGRESS_ENTRY])
        # Earlier releases have not written the ranges.
        settled = [(first, last) for first, last in fields.pop("settled", [(0, fields["after"])])]
        return RebuildProgress(**fields, settled=settled)

    async def _save_progress(self, mailbox: MailboxId, progress: RebuildProgress) -> None:
        # The next run may be able to read a part that names further messages.
        if not self._work.findings.unreadable:
            await self._write_progress(mailbox, progress)

    async def _write_progress(self, mailbox: MailboxId, progress: RebuildProgress) -> None:
        value = json.dumps(attrs.asdict(progress)).encode()
        await self._work.store.annotations.write(mailbox, self._account.id, {PROGRESS_ENTRY: value})

    def _read_lost_mailbox(self, box: CatalogueMailbox) -> LostMailbox:
        """Return what the plan has of a mailbox. It must run in the plan's thread."""
        messages: dict[int, MessageFingerprint] = {}
        last = 0
        while batch := self._read_batch(box.uid_validity, last):
            messages.update((one.entry.uid, (find_hash(one.entry.key), one.entry.date)) for one in batch)
            last = batch[-1].entry.uid
        age = count_skipped_numbers(self._work.now - self._planned.at) if self._planned.at else 0
        return describe_lost_mailbox(box.uid_validity, box.uid_next, box.modseq, messages, skipped=age)

    def _read_batch(self, uid_validity: int, after: int) -> list[PlannedMessage]:
        messages = self._work.plan.list_messages(self._planned.owner, uid_validity, after=after, limit=BATCH_SIZE)
        return next(split_batches(messages, lambda message: message.size or 0), [])

    async def _store_messages(
        self,
        row: MailboxRow,
        batch: Sequence[PlannedMessage],
        present: dict[MessageFingerprint, list[int]],
        *,
        keeps_uids: bool,
    ) -> list[int]:
        """Store the messages that are not `present`; return the former UIDs of all that are here."""
        work, report = self._work, self._report
        missing, stored = [], []
        for planned in batch:
            present_uids = present.get((find_hash(planned.entry.key), planned.entry.date))
            if present_uids:
                present_uids.pop(0)
                report.known += 1
                stored.append(planned.entry.uid)
            else:
                missing.append(planned)
        new, entries = [], []
        for planned, examined in await read_bodies(work, missing):
            if isinstance(examined, str):
                report.add_problem(f"{row.name}, UID {planned.entry.uid}", examined)
                continue
            entry = planned.entry
            message = NewMessage(
                row.id,
                await make_body(work, self._account, entry.key, examined),
                trace=entry.trace,
                flags=entry.flags,
                keywords=entry.keywords,
                internal_date=datetime.fromtimestamp(entry.date, UTC),
                uid=entry.uid if keeps_uids else None,
            )
            new.append((message, entry.unique_id))
            entries.append(entry)
        outcomes = await self.importer.insert_messages(new)
        work.site.progress.add_done(len(batch))
        for (message, _), entry, outcome in zip(new, entries, outcomes, strict=True):
            if isinstance(outcome, InsertedMessage):
                stored.append(entry.uid)
                report.messages += 1
                report.octets += message.body.size
            elif is_fatal(outcome):
                raise outcome
            else:
                report.add_problem(row.name, str(outcome))
                work.unfinished.add(self._planned.owner)
        return stored
