"""Rebuilds the mailboxes of an account with their former UIDs, and their messages in batches.

The progress is stored as a private annotation of each mailbox. So an interrupted run can continue, and messages that
the user has deleted since are not restored when the command is repeated. No progress is stored while an object that
names messages cannot be read.
"""

import json
from collections.abc import Container, Sequence
from datetime import UTC, datetime
from typing import Final

import attrs
from blake3 import blake3

from sora.admin.rebuild.bodies import make_body, read_bodies
from sora.admin.rebuild.tools import RebuildTools
from sora.core.errors import MailboxNameInvalid
from sora.core.ids import AccountId, MailboxId, PermanentId
from sora.mail.account_report import AccountReport
from sora.mail.batches import BATCH_SIZE, is_fatal, split_batches
from sora.mail.catalogue import MISSING_PREFIX, CatalogueMailbox, CatalogueMessage, encode_part
from sora.mail.importing import (
    UNKNOWN_SKIPS,
    LostMailbox,
    MailboxImporter,
    MessageFingerprint,
    count_skipped_numbers,
    describe_lost_mailbox,
)
from sora.mail.mailbox_rules import find_or_create_mailbox, validate_mailbox_name
from sora.mail.rebuild.plan import PlannedAccount, PlannedMessage
from sora.mail.rebuild.survey import find_hash
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.annotations import AnnotationDepth
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import InsertedMessage, MailboxRow, NewMailbox, NewMessage

PROGRESS_ENTRY: Final = "/private/vendor/sora/rebuilt"
MessagePlace = tuple[int, int]
"""The UIDVALIDITY and UID of a planned message."""


@attrs.frozen
class RebuildProgress:
    """How far a mailbox was rebuilt."""

    source: str
    uid_validity: int
    """The UIDVALIDITY of the former mailbox."""
    after: int = 0
    """The last UID of the former mailbox that was processed."""
    done: bool = False


async def list_shared_names(store: MailStore, account: AccountId, rows: Sequence[MailboxRow]) -> set[str]:
    """Return the names of those mailboxes of an account in which others have rights."""
    shares = await store.grants.list_shares(account)
    return {row.name for row in rows if row.id in shares}


def choose_private_name(name: str, shared_names: Container[str]) -> str:
    """Return a name for a planned mailbox that no shared mailbox has. An account has only ever had one INBOX."""
    while name in shared_names and name != "INBOX":
        name += " (later)"
    return name


async def find_recovery_mailbox(store: MailStore, account: AccountId, folder: str) -> MailboxRow:
    """Return a private mailbox for mail of an unknown place, which is created if it is missing."""
    rows = (await store.mailboxes.read_listing(account)).mailboxes
    name = choose_private_name(validate_mailbox_name(folder), await list_shared_names(store, account, rows))
    return (await find_or_create_mailbox(store.mailboxes, account, NewMailbox(name, subscribed=True, private=True)))[0]


class MailboxRebuilder:
    """Rebuilds mailboxes in the account that gets the mail of a planned one."""

    def __init__(
        self, tools: RebuildTools, planned: PlannedAccount, account: AccountRow, report: AccountReport
    ) -> None:
        self._tools = tools
        self._planned = planned
        self._account = account
        self._report = report
        self._written_parts: set[str] = set()
        self.importer = MailboxImporter(
            tools.store.messages, tools.store.mailboxes, tools.appender, account=account.id, address=account.address
        )

    async def follow_mailboxes(self, boxes: Sequence[CatalogueMailbox]) -> list[CatalogueMailbox]:
        """Return planned mailboxes with the names of those that get their mail, in an account that is in use already.

        A mailbox that an earlier run has begun may have been renamed. A shared one gets no mail for its name alone.
        """
        rows = (await self._tools.store.mailboxes.read_listing(self._account.id)).mailboxes
        begun = {validity: row.name for validity, row in (await self._find_begun_mailboxes(rows)).items()}
        shared_names = await list_shared_names(self._tools.store, self._account.id, rows)
        return [
            attrs.evolve(box, name=begun.get(box.uid_validity) or choose_private_name(box.name, shared_names))
            for box in boxes
        ]

    async def _find_begun_mailboxes(self, rows: Sequence[MailboxRow]) -> dict[int, MailboxRow]:
        """Return the mailboxes that earlier runs have filled, by the UIDVALIDITY of the planned ones."""
        return {progress.uid_validity: row for row in rows if (progress := await self._read_last_progress(row))}

    async def rebuild_mailbox(self, box: CatalogueMailbox, known: Container[MessagePlace]) -> str:
        """Rebuild a mailbox without the `known` messages, and return its name."""
        tools, importer = self._tools, self.importer
        try:
            # Its parent may grant rights that the former mailbox did not give.
            row = await importer.find_or_create_mailbox(box.name, private=True)
        except MailboxNameInvalid:
            row = await importer.find_or_create_mailbox(f"UIDVALIDITY {box.uid_validity}")
        progress = await self.read_progress(row)
        if progress is None or progress.uid_validity != box.uid_validity:
            progress = RebuildProgress(tools.source, box.uid_validity)
            await self._write_progress(row.id, progress)
        if progress.done:
            return row.name
        lost = await tools.run_in_plan_thread(self.read_lost_mailbox, box)
        if box.is_derived:
            lost = attrs.evolve(lost, uid_validity=row.uid_validity)
        elif row.uid_validity != box.uid_validity:
            # A mailbox that a restore has brought back has skipped these already, if that was necessary.
            lost = attrs.evolve(lost, uid_next=lost.uid_next + UNKNOWN_SKIPS)
        keeps_uids = await importer.begin_recovery(row, lost)
        clears_recent = row.recent == 0
        present = await importer.find_present_messages(row, traced=True)
        # The next run may be able to read a part that names further messages, so no progress is recorded until then.
        last, is_whole = progress.after, tools.is_plan_whole
        while batch := await tools.run_in_plan_thread(self._read_batch, self._planned.owner, box.uid_validity, last):
            last = batch[-1].entry.uid
            wanted = [one for one in batch if (box.uid_validity, one.entry.uid) not in known]
            unstored = await self._store_messages(row, wanted, present, keeps_uids=keeps_uids)
            await self._write_missing_part(box.uid_validity, unstored)
            if is_whole:
                await self._write_progress(row.id, RebuildProgress(progress.source, box.uid_validity, last))
        if clears_recent:
            await importer.clear_recent(row.id)
        if row.uid_validity != lost.uid_validity and not (keeps_uids and await importer.finish_recovery(row, lost)):
            self._report.add_remark(row.name, "it has messages with UIDs of its own: imported messages get new ones")
        if is_whole:
            await self._write_progress(row.id, RebuildProgress(progress.source, box.uid_validity, last, done=True))
        return row.name

    async def retry_missing_messages(self, folder: str) -> None:
        """Store the messages whose bodies an earlier run has lacked. `folder` gets those whose mailbox is gone."""
        tools = self._tools
        for owner in dict.fromkeys((self._account.permanent_id, self._planned.owner)):
            prefix = PermanentId(MISSING_PREFIX + owner)
            if not (parts := await tools.run_in_plan_thread(tools.plan.list_missing_parts, prefix)):
                continue
            rows, present = await self._read_present_mail()
            for validity in sorted(set(parts.values())):
                last = 0
                while batch := await tools.run_in_plan_thread(self._read_batch, prefix, validity, last):
                    last = batch[-1].entry.uid
                    unstored = [one.entry for one in batch if one.size is None]
                    if arrived := [one for one in batch if one.size is not None]:
                        row = rows.get(validity) or await find_recovery_mailbox(tools.store, self._account.id, folder)
                        unstored += await self._store_messages(row, arrived, present, keeps_uids=False)
                    await self._write_missing_part(validity, unstored)
            if outdated := parts.keys() - self._written_parts:
                await tools.objects.delete(sorted(outdated))
            if count := (await tools.run_in_plan_thread(tools.plan.count_messages, prefix))[2]:
                self._report.remarks.append(f"the object store still lacks the bodies of {count:,} messages")

    async def _read_present_mail(self) -> tuple[dict[int, MailboxRow], dict[MessageFingerprint, list[int]]]:
        """Return the account's mailboxes by present and former UIDVALIDITY, and its messages, also deleted ones."""
        listed = (await self._tools.store.mailboxes.read_listing(self._account.id)).mailboxes
        shared_names = await list_shared_names(self._tools.store, self._account.id, listed)
        rows = {row.uid_validity: row for row in listed if row.name not in shared_names}
        rows |= await self._find_begun_mailboxes(listed)
        present: dict[MessageFingerprint, list[int]] = {}
        for row in listed:
            for fingerprint, uids in (await self.importer.find_present_messages(row, traced=True)).items():
                present.setdefault(fingerprint, []).extend(uids)
        # A message may have returned from a backup, and have been deleted since.
        for digest, date, _ in await self._tools.store.catalogue.list_deleted_messages(self._account.id):
            present.setdefault((digest, date), []).append(0)
        return rows, present

    async def _write_missing_part(self, uid_validity: int, entries: Sequence[CatalogueMessage]) -> None:
        """Keep messages for a later run. By the new catalogue, bodies that arrive late would count as deleted."""
        if entries:
            data = encode_part(entries)
            key = f"{MISSING_PREFIX}{self._account.permanent_id}/{uid_validity}/{blake3(data).hexdigest()}"
            await self._tools.objects.put(key, data)
            self._written_parts.add(key)

    async def read_progress(self, mailbox: MailboxRow) -> RebuildProgress | None:
        """Return how far a mailbox was rebuilt; None if this rebuild has not begun with it."""
        progress = await self._read_last_progress(mailbox)
        # A mailbox that was completely rebuilt from another catalogue is treated like any other mailbox.
        return None if progress is not None and progress.done and progress.source != self._tools.source else progress

    async def _read_last_progress(self, mailbox: MailboxRow) -> RebuildProgress | None:
        values = await self._tools.store.annotations.read(
            mailbox.id, self._account.id, [PROGRESS_ENTRY], AnnotationDepth.NOTHING
        )
        return RebuildProgress(**json.loads(values[PROGRESS_ENTRY])) if PROGRESS_ENTRY in values else None

    async def _write_progress(self, mailbox: MailboxId, progress: RebuildProgress) -> None:
        value = json.dumps(attrs.asdict(progress)).encode()
        await self._tools.store.annotations.write(mailbox, self._account.id, {PROGRESS_ENTRY: value})

    def read_lost_mailbox(self, box: CatalogueMailbox) -> LostMailbox:
        """Return what the plan has of a mailbox. It must run in the plan's thread."""
        messages: dict[int, MessageFingerprint] = {}
        last = 0
        while batch := self._read_batch(self._planned.owner, box.uid_validity, last):
            messages.update((one.entry.uid, (find_hash(one.entry.key), one.entry.date)) for one in batch)
            last = batch[-1].entry.uid
        age = count_skipped_numbers(self._tools.now - self._planned.at) if self._planned.at else 0
        return describe_lost_mailbox(box.uid_validity, box.uid_next, box.modseq, messages, skipped=age)

    def _read_batch(self, owner: PermanentId, uid_validity: int, after: int) -> list[PlannedMessage]:
        messages = self._tools.plan.list_messages(owner, uid_validity, after=after, limit=BATCH_SIZE)
        return next(split_batches(messages, lambda message: message.size or 0), [])

    async def _store_messages(
        self,
        row: MailboxRow,
        batch: Sequence[PlannedMessage],
        present: dict[MessageFingerprint, list[int]],
        *,
        keeps_uids: bool,
    ) -> list[CatalogueMessage]:
        """Store the messages that are not `present`, and return the unreadable and refused ones. Raises `OverQuota`."""
        tools, report = self._tools, self._report
        missing = []
        for planned in batch:
            present_uids = present.get((find_hash(planned.entry.key), planned.entry.date))
            if present_uids:
                present_uids.pop(0)
                report.known += 1
            else:
                missing.append(planned)
        new, entries, unstored = [], [], []
        for planned, examined in await read_bodies(tools, missing):
            if isinstance(examined, str):
                report.add_problem(f"{row.name}, UID {planned.entry.uid}", examined)
                unstored.append(planned.entry)
                continue
            entry = planned.entry
            message = NewMessage(
                row.id,
                await make_body(tools, self._account, entry.key, examined),
                trace=entry.trace,
                flags=entry.flags,
                keywords=entry.keywords,
                internal_date=datetime.fromtimestamp(entry.date, UTC),
                uid=entry.uid if keeps_uids else None,
            )
            new.append((message, entry.unique_id))
            entries.append(entry)
        outcomes = await self.importer.insert_messages(new)
        tools.progress.add_done(len(batch))
        for (message, _), entry, outcome in zip(new, entries, outcomes, strict=True):
            if isinstance(outcome, InsertedMessage):
                report.messages += 1
                report.octets += message.body.size
            elif is_fatal(outcome):
                raise outcome
            else:
                report.add_problem(row.name, str(outcome))
                tools.unfinished.add(self._planned.owner)
                unstored.append(entry)
        return unstored
