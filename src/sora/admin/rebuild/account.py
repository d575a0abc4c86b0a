"""Rebuilds one account: its mailboxes with their former UIDs, and their messages in batches.

The progress is stored as a private annotation of each mailbox. So an interrupted run can continue, and messages that
the user has deleted since are not restored when the command is repeated.
"""

import json
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

import attrs
from twisted.internet.defer import Deferred

from sora import aio
from sora.admin.migration.batches import BATCH_SIZE, is_fatal, split_batches
from sora.admin.migration.bulk_run import AccountReport, BlockingRunner, RunProgress
from sora.admin.migration.mail_files.reading import examine_all
from sora.admin.rebuild.plan import PlannedAccount, PlannedMessage, RebuildPlan
from sora.admin.rebuild.survey import find_hash
from sora.core.errors import AccountExists, Corrupt, MailboxNameInvalid, NoSuchAccount, SoraError
from sora.core.ids import AccountId, MailboxId, PermanentId
from sora.core.password_marker import UNKNOWN_STAMP, make_marker
from sora.mail.account_settings import (
    AccountSettings,
    read_settings,
    restore_contacts,
    restore_scripts,
    restore_settings,
)
from sora.mail.append import Appender, DescribedBody
from sora.mail.catalogue import HEIR_PREFIX, CatalogueMailbox, CatalogueRecord, decode_cards
from sora.mail.importing import (
    MODSEQ_GAP,
    LostMailbox,
    MailboxImporter,
    MessageFingerprint,
    count_skipped_numbers,
    describe_lost_mailbox,
)
from sora.storage.interfaces.accounts import AccountRow, AccountStatus
from sora.storage.interfaces.annotations import AnnotationDepth
from sora.storage.interfaces.catalogue import LostTime
from sora.storage.interfaces.contacts import CardContent
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import InsertedMessage, MailboxRow, NewBody, NewMailbox, NewMessage
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.packs import find_slot

PROGRESS_ENTRY: Final = "/private/vendor/sora/rebuilt"


@attrs.frozen
class RebuildTools:
    """The stores, the plan and the processes that a rebuild uses."""

    store: MailStore
    objects: ObjectStore
    appender: Appender
    plan: RebuildPlan
    source: str
    """The names of the databases whose catalogue the plan is based on."""
    has_several_sources: bool
    is_own_source: bool
    """Whether the present database has written this catalogue."""
    run_in_plan_thread: BlockingRunner
    """Runs functions that read the plan, in a single thread."""
    run_examination: BlockingRunner
    progress: RunProgress
    began: float
    """When the present database was created, in seconds since 1970."""
    now: float
    """When the rebuild began."""
    lost_time: LostTime | None
    """Set if the present database was set back. Its accounts then get only the mail that they lack."""
    accounts: dict[PermanentId, AccountRow | None] = attrs.Factory(dict)
    """The accounts that get the mail of the plan's owners; None: the owner was deleted since."""
    other_cell: str = ""
    """The cell of `store` and `appender`, if `objects` is not its object store."""
    tools_of_other_cells: "dict[PermanentId, RebuildTools]" = attrs.Factory(dict)
    """The tools for those of `accounts` that another cell serves."""


@attrs.frozen
class RebuildProgress:
    """How far a mailbox was rebuilt."""

    source: str
    uid_validity: int
    """The UIDVALIDITY of the former mailbox."""
    after: int = 0
    """The last UID of the former mailbox that was processed."""
    done: bool = False


class AccountRebuild:
    """The rebuild of one account."""

    def __init__(self, tools: RebuildTools, planned: PlannedAccount, report: AccountReport) -> None:
        self._tools = tools
        self._planned = planned
        self._account: AccountRow
        self._report = report
        self._is_new = False
        self._known: set[tuple[int, int]] = set()
        """The UIDVALIDITY and UID of the planned messages that a restored account has, or had deleted."""

    async def rebuild_account(self) -> None:
        """Create everything that the account lacks. Raises `OverQuota` and temporary errors."""
        tools, report, owner = self._tools, self._report, self._planned.owner
        record: CatalogueRecord | None = await tools.run_in_plan_thread(tools.plan.find_account, owner)
        boxes: list[CatalogueMailbox] = await tools.run_in_plan_thread(tools.plan.list_mailboxes, owner)
        # If the account cannot be made, its mail of unknown mailboxes must not count as nobody's.
        tools.accounts[owner] = None
        if tools.other_cell:
            await self._add_mail_in_other_cell(record, boxes)
            return
        row = await tools.store.accounts.find_account(owner) or await self._make_account(record)
        if row is not None and not self._is_new and self._is_restored(row):
            self._account = tools.accounts[owner] = row
            await self._add_later_mail(record, boxes)
            return
        if row is None or row.status is AccountStatus.DELETED:
            report.remarks.append("it was deleted since, and stays so")
            return
        self._account = tools.accounts[owner] = row
        if await self._is_intact(row, boxes):
            report.remarks.append("it is here as it was, and is left alone")
            return
        await self._restore_settings(row, record)
        await self._rebuild_mailboxes(record, boxes)

    def _make_importer(self) -> MailboxImporter:
        store, row = self._tools.store, self._account
        return MailboxImporter(
            store.messages, store.mailboxes, self._tools.appender, account=row.id, address=row.address
        )

    async def _rebuild_mailboxes(self, record: CatalogueRecord | None, boxes: Sequence[CatalogueMailbox]) -> None:
        tools, report, row, importer = self._tools, self._report, self._account, self._make_importer()
        existing = {box.name for box in (await tools.store.mailboxes.read_listing(row.id)).mailboxes}
        recorded = {box.uid_validity for box in record.boxes} if record is not None else set()
        subscribed = record.subscriptions if record is not None else ()
        uses = {}
        for box in boxes:
            try:
                name = await self._rebuild_mailbox(importer, box)
            except SoraError as error:
                if is_fatal(error):
                    raise
                report.add_problem(box.name, str(error))
                continue
            report.mailboxes += 1
            if name in existing and not self._is_new and self._is_restored(row):
                continue
            # Programs would hide a mailbox of which it is unknown whether the user was subscribed to it.
            if box.uid_validity not in recorded or (name not in existing and box.name in subscribed):
                await tools.store.mailboxes.subscribe(row.id, name)
            if box.special_use is not None:
                uses[box.special_use] = name
        await importer.assign_special_uses(uses)

    # ------------------------------------------------------------ an account of a database that was set back

    def _is_restored(self, row: AccountRow) -> bool:
        """Tell whether an account came back with the database. An empty newer one is rebuilt in any case."""
        lost = self._tools.lost_time
        if self._tools.other_cell:
            return True
        return lost is not None and (row.created_at.timestamp() <= lost.since or row.messages > 0)

    async def _add_later_mail(self, record: CatalogueRecord | None, boxes: Sequence[CatalogueMailbox]) -> None:
        """Add the messages that the account has in no mailbox, and the mailboxes that were created in the lost time."""
        tools, account, importer = self._tools, self._account, self._make_importer()
        rows = (await tools.store.mailboxes.read_listing(account.id)).mailboxes
        present: dict[str, Counter[MessageFingerprint]] = {}
        for row in rows:
            found = await importer.find_present_messages(row, traced=True)
            present[row.name] = Counter({fingerprint: len(uids) for fingerprint, uids in found.items()})
        targets = [await self._choose_restored_mailbox(box, rows) for box in boxes]
        absent: list[tuple[int, int, MessageFingerprint]] = []
        for box, target in targets:
            own = Counter[MessageFingerprint]() if target is None else present[target.name]
            # The catalogues of two databases have one message under two UIDs.
            seen: set[MessageFingerprint] = set()
            for uid, fingerprint in (await tools.run_in_plan_thread(self._read_lost_mailbox, box)).messages.items():
                if _take_one(own, fingerprint) or (fingerprint in seen and tools.has_several_sources):
                    self._known.add((box.uid_validity, uid))
                else:
                    absent.append((box.uid_validity, uid, fingerprint))
                seen.add(fingerprint)
        elsewhere = Counter[MessageFingerprint]()
        for remaining in present.values():
            elsewhere.update(remaining)
        await self._note_moved_and_deleted(absent, elsewhere)
        lacking = {validity for validity, uid, _ in absent if (validity, uid) not in self._known}
        is_later = tools.lost_time is not None and self._planned.at > tools.lost_time.since
        changed = [
            box if target is None else attrs.evolve(box, name=target.name)
            for box, target in targets
            if box.uid_validity in lacking or (is_later if target is None else _has_higher_numbers(box, target))
        ]
        await self._rebuild_mailboxes(record, changed)
        if account.status is AccountStatus.DELETED and self._report.messages:
            self._report.add_problem(account.address, "it is deleted again: `accounts restore` brings it back")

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
                self._known.add((validity, uid))
            elif times := deletions.get(fingerprint):
                seen_at = await tools.run_in_plan_thread(tools.plan.find_seen_time, self._planned.owner, validity, uid)
                if times[-1] >= seen_at:
                    times.pop()
                    self._known.add((validity, uid))

    async def _choose_restored_mailbox(
        self, box: CatalogueMailbox, rows: Sequence[MailboxRow]
    ) -> tuple[CatalogueMailbox, MailboxRow | None]:
        """Return a planned mailbox and the one that gets its mail. A shared one gets none for its name alone."""
        target = _find_restored_mailbox(box, rows)
        if target is None or target.uid_validity == box.uid_validity or box.name == "INBOX":
            return box, target
        if target.id not in await self._tools.store.grants.list_shares(self._account.id):
            return box, target
        return await self._choose_restored_mailbox(attrs.evolve(box, name=f"{box.name} (later)"), rows)

    async def _is_deleted_in_directory(self) -> bool:
        locations = await self._tools.store.accounts.locate_accounts([self._planned.owner])
        return any(location.is_deleted for location in locations.values())

    async def _add_mail_in_other_cell(self, record: CatalogueRecord | None, boxes: Sequence[CatalogueMailbox]) -> None:
        tools = self._tools
        row = await tools.store.accounts.find_account(self._planned.owner)
        if row is None and await self._is_deleted_in_directory():
            self._report.remarks.append("it was deleted since, and stays so")
            return
        if row is None:
            raise NoSuchAccount(f"the cell {tools.other_cell} does not serve it: run `sora-admin cells sync`")
        self._account = tools.accounts[row.permanent_id] = row
        tools.tools_of_other_cells[row.permanent_id] = tools
        self._report.remarks.append(f"it is in the cell {tools.other_cell}")
        # A database that was neither lost nor set back has given the account all its mail when it moved.
        if tools.lost_time is not None or not tools.is_own_source:
            await self._add_later_mail(record, boxes)

    # ------------------------------------------------------------ the account

    async def _make_account(self, record: CatalogueRecord | None) -> AccountRow | None:
        """Return the account that gets the mail in place of one that the database lacks; None if it was deleted."""
        tools, owner = self._tools, self._planned.owner
        if (written := await tools.objects.get(HEIR_PREFIX + owner)) is None:
            return await self._find_equivalent_account(record) or await self._add_account(record)
        heir = PermanentId(written.decode())
        row = await tools.store.accounts.find_account(heir)
        if row is None and not await tools.run_in_plan_thread(tools.plan.is_deleted, heir):
            return await self._add_account(record)
        return row

    async def _add_account(self, record: CatalogueRecord | None) -> AccountRow:
        self._is_new = True
        accounts, planned, report = self._tools.store.accounts, self._planned, self._report
        address = planned.address
        if not planned.has_address or not await self._try_address(address, record):
            # Its next holder may be another person, so the operator decides.
            await self._suspend_former_holder()
            address = _make_parking_address(planned)
            await self._create_account(address, record)
            report.add_problem(planned.address, f"another account has this address, so its mail is in {address}")
        report.remarks.append("it is new here")
        return await accounts.read_account(address)

    async def _suspend_former_holder(self) -> None:
        """Suspend a restored account that has an address back which it had given up, and so gets another's new mail."""
        accounts, planned, lost = self._tools.store.accounts, self._planned, self._tools.lost_time
        if lost is None or not planned.has_address:
            return
        with suppress(NoSuchAccount):
            holder = await accounts.read_account(planned.address)
            if holder.status is AccountStatus.ACTIVE and holder.created_at.timestamp() <= lost.since < planned.at:
                await accounts.set_status(holder.id, AccountStatus.SUSPENDED)
                text = "it is suspended, because it had given up this address: rename or delete it again"
                self._report.add_problem(holder.address, text)

    async def _try_address(self, address: str, record: CatalogueRecord | None) -> bool:
        """Create the account with an address; returns false if the address is taken."""
        try:
            await self._create_account(address, record)
        except AccountExists:
            return False
        return True

    async def _create_account(self, address: str, record: CatalogueRecord | None) -> None:
        first = () if address.startswith("(") else (NewMailbox("INBOX", subscribed=True),)
        created_at = datetime.fromisoformat(record.created_at) if record is not None and record.created_at else None
        await self._tools.store.accounts.create(
            address, None, first, created_at=created_at, permanent_id=self._planned.owner
        )

    async def _find_equivalent_account(self, record: CatalogueRecord | None) -> AccountRow | None:
        """Return the account that stands for the planned one under another permanent id, or None."""
        tools, planned = self._tools, self._planned
        try:
            row = await tools.store.accounts.read_account(planned.address)
        except NoSuchAccount:
            return None
        if record is not None and not record.permanent_id and await self._has_former_mailbox(row, record):
            return row
        # The operator may create accounts in advance, for their passwords.
        is_made_in_advance = (
            planned.has_address
            and not tools.is_own_source
            and tools.lost_time is None
            and (row.address, row.status is AccountStatus.DELETED) == (planned.address, False)
            and row.created_at.timestamp() > max(planned.at, tools.began)
            and await tools.run_in_plan_thread(tools.plan.find_account, row.permanent_id) is None
        )
        if not is_made_in_advance or (record is not None and await self._is_other_person(row, record.settings)):
            return None
        await tools.objects.put(HEIR_PREFIX + planned.owner, row.permanent_id.encode())
        self._report.remarks.append("an account with its address was created after the loss, and gets its mail")
        return row

    async def _is_other_person(self, row: AccountRow, former: AccountSettings) -> bool:
        """Tell whether the user directory or a provider knows an account as somebody else than the former one."""
        present = await read_settings(self._tools.store, row)
        subjects = {(link.purpose, link.issuer): link.subject for link in former.provider_links}
        return bool(present.person_id and former.person_id and present.person_id != former.person_id) or any(
            subjects.get((link.purpose, link.issuer), link.subject) != link.subject for link in present.provider_links
        )

    async def _has_former_mailbox(self, row: AccountRow, record: CatalogueRecord) -> bool:
        """Tell whether an account has the number and a mailbox of a record that lacks a permanent id."""
        present = {box.uid_validity for box in (await self._tools.store.mailboxes.read_listing(row.id)).mailboxes}
        return row.id == record.account and (
            self._tools.is_own_source
            or self._is_restored(row)
            or any(box.uid_validity in present for box in record.boxes)
        )

    async def _is_intact(self, row: AccountRow, boxes: Sequence[CatalogueMailbox]) -> bool:
        """Tell whether the account was never lost.

        Then it has a mailbox with a UIDVALIDITY from the catalogue that no rebuild has created.
        """
        uid_validities = (
            {box.uid_validity for box in boxes} if self._tools.is_own_source and not self._tools.lost_time else set()
        )
        for mailbox in (await self._tools.store.mailboxes.read_listing(row.id)).mailboxes:
            if mailbox.uid_validity in uid_validities and await self._read_progress(row.id, mailbox) is None:
                return True
        return False

    async def _restore_settings(self, row: AccountRow, record: CatalogueRecord | None) -> None:
        """Give the account what it had besides its mail. That is done once, so later changes of its user stay."""
        tools, store, report = self._tools, self._tools.store, self._report
        done = await store.annotations.read(None, row.id, [PROGRESS_ENTRY], AnnotationDepth.NOTHING)
        if done.get(PROGRESS_ENTRY) == tools.source.encode():
            return
        is_suspended = record is not None and record.status == AccountStatus.SUSPENDED.value
        is_parked = row.address == _make_parking_address(self._planned)
        if is_suspended or is_parked:
            await store.accounts.set_status(row.id, AccountStatus.SUSPENDED)
        settings = AccountSettings() if record is None else record.settings
        aliases = [alias for alias in self._planned.aliases if alias != row.address]
        report.problems += await restore_settings(store, row, aliases, settings, sets_domain_rules=True)
        if await store.credentials.find_main_hash(row.id) is None:
            if settings.person_id and not settings.has_second_factor:
                if settings.is_suspended_by_directory and not is_parked:
                    await store.credentials.record_directory_suspension(row.id, settings.person_id)
                await store.accounts.set_password(row.id, make_marker(settings.person_id, UNKNOWN_STAMP))
            elif settings.forward is None or not settings.forward.is_list:
                name = "it" if row.address == self._planned.address else row.address
                report.remarks.append(
                    f"{name} has no password" + ", and had a second factor" * settings.has_second_factor
                )
        if record is not None:
            if record.backend and not row.backend:
                await store.accounts.set_backend(row.id, record.backend)
            for name in record.subscriptions:
                await store.mailboxes.subscribe(row.id, name)
            report.scripts += await restore_scripts(store, row.id, record.scripts)
            await restore_contacts(store.contacts, row.id, settings.books, self._read_cards(record))
        await store.annotations.write(None, row.id, {PROGRESS_ENTRY: tools.source.encode()})

    async def _read_cards(self, record: CatalogueRecord) -> AsyncIterator[list[CardContent]]:
        for key in record.contact_keys:
            try:
                yield decode_cards(await self._tools.objects.get(key) or b"")
            except Corrupt as error:
                self._report.add_problem("contacts", str(error))

    # ------------------------------------------------------------ one mailbox

    async def _rebuild_mailbox(self, importer: MailboxImporter, box: CatalogueMailbox) -> str:
        """Rebuild a mailbox, and return its name."""
        tools = self._tools
        try:
            # A restored parent may grant rights that were withdrawn since.
            is_private = tools.lost_time is not None or bool(tools.other_cell)
            row = await importer.find_or_create_mailbox(box.name, private=is_private)
        except MailboxNameInvalid:
            row = await importer.find_or_create_mailbox(f"UIDVALIDITY {box.uid_validity}")
        progress = await self._read_progress(importer.account, row)
        if progress is None or progress.uid_validity != box.uid_validity:
            progress = RebuildProgress(tools.source, box.uid_validity)
            await self._write_progress(importer, row.id, progress)
        if progress.done:
            return row.name
        lost = await tools.run_in_plan_thread(self._read_lost_mailbox, box)
        keeps_uids = await importer.begin_recovery(row, lost)
        clears_recent = row.recent == 0
        present = await importer.find_present_messages(row, traced=True)
        last = progress.after
        while batch := await tools.run_in_plan_thread(self._read_batch, box, last):
            last = batch[-1].entry.uid
            wanted = [one for one in batch if (box.uid_validity, one.entry.uid) not in self._known]
            await self._store_messages(importer, row, wanted, present, keeps_uids=keeps_uids)
            await self._write_progress(importer, row.id, RebuildProgress(progress.source, box.uid_validity, last))
        if clears_recent:
            await importer.clear_recent(row.id)
        if row.uid_validity != box.uid_validity and not (keeps_uids and await importer.finish_recovery(row, lost)):
            self._report.add_remark(row.name, "it has messages with UIDs of its own: imported messages get new ones")
        await self._write_progress(
            importer, row.id, RebuildProgress(progress.source, box.uid_validity, last, done=True)
        )
        return row.name

    async def _read_progress(self, account: AccountId, mailbox: MailboxRow) -> RebuildProgress | None:
        values = await self._tools.store.annotations.read(
            mailbox.id, account, [PROGRESS_ENTRY], AnnotationDepth.NOTHING
        )
        progress = RebuildProgress(**json.loads(values[PROGRESS_ENTRY])) if PROGRESS_ENTRY in values else None
        # A mailbox that was completely rebuilt from another catalogue is treated like any other mailbox.
        return None if progress is not None and progress.done and progress.source != self._tools.source else progress

    async def _write_progress(self, importer: MailboxImporter, mailbox: MailboxId, progress: RebuildProgress) -> None:
        value = json.dumps(attrs.asdict(progress)).encode()
        await self._tools.store.annotations.write(mailbox, importer.account, {PROGRESS_ENTRY: value})

    # ------------------------------------------------------------ messages

    def _read_lost_mailbox(self, box: CatalogueMailbox) -> LostMailbox:
        messages: dict[int, MessageFingerprint] = {}
        last = 0
        while batch := self._read_batch(box, last):
            messages.update((one.entry.uid, (find_hash(one.entry.key), one.entry.date)) for one in batch)
            last = batch[-1].entry.uid
        age = count_skipped_numbers(self._tools.now - self._planned.at) if self._planned.at else 0
        return describe_lost_mailbox(box.uid_validity, box.uid_next, box.modseq, messages, age=age)

    def _read_batch(self, box: CatalogueMailbox, after: int) -> list[PlannedMessage]:
        messages = self._tools.plan.list_messages(self._planned.owner, box.uid_validity, after=after, limit=BATCH_SIZE)
        return next(split_batches(messages, lambda message: message.size or 0), [])

    async def _store_messages(
        self,
        importer: MailboxImporter,
        row: MailboxRow,
        batch: Sequence[PlannedMessage],
        present: dict[MessageFingerprint, list[int]],
        *,
        keeps_uids: bool,
    ) -> None:
        """Store the messages of a batch that the mailbox lacks. Raises `OverQuota`."""
        tools, report = self._tools, self._report
        missing = []
        for planned in batch:
            present_uids = present.get((find_hash(planned.entry.key), planned.entry.date))
            if present_uids:
                present_uids.pop(0)
                report.known += 1
            else:
                missing.append(planned)
        new = []
        for planned, examined in await read_bodies(tools, missing):
            if isinstance(examined, str):
                report.add_problem(f"{row.name}, UID {planned.entry.uid}", examined)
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
        outcomes = await importer.insert_messages(new)
        tools.progress.add_done(len(batch))
        for (message, _), outcome in zip(new, outcomes, strict=True):
            if isinstance(outcome, InsertedMessage):
                report.messages += 1
                report.octets += message.body.size
            elif is_fatal(outcome):
                raise outcome
            else:
                report.add_problem(row.name, str(outcome))


def _find_restored_mailbox(box: CatalogueMailbox, rows: Sequence[MailboxRow]) -> MailboxRow | None:
    """Return the mailbox that a planned one was at the moment of the backup, or else the one that has its name."""
    same = [row for row in rows if row.uid_validity == box.uid_validity]
    # Imported mailboxes can have one UIDVALIDITY.
    return same[0] if len(same) == 1 else next((row for row in rows if row.name == box.name), None)


def _has_higher_numbers(box: CatalogueMailbox, row: MailboxRow) -> bool:
    """Tell whether clients may know numbers of a mailbox that it has not skipped."""
    return box.uid_validity == row.uid_validity and (
        box.uid_next > row.uid_next or box.modseq + MODSEQ_GAP > row.highest_modseq
    )


def _take_one(counts: Counter[MessageFingerprint], fingerprint: MessageFingerprint) -> bool:
    """Use up one message of `counts`, and return whether it had one."""
    if counts[fingerprint] <= 0:
        return False
    counts[fingerprint] -= 1
    return True


def _make_parking_address(planned: PlannedAccount) -> str:
    return f"recovered-{planned.owner[:8]}@{planned.address.rpartition('@')[2]}"


async def make_body(tools: RebuildTools, account: AccountRow, key: str, examined: DescribedBody) -> NewBody:
    """Return a body for an account, whose octets are in an object.

    The octets are stored again in another cell, if they lie in a pack, which may be deleted later, or if another body
    has the object: the collector deletes an object with the first body that names it.
    """
    scope = tools.appender.find_dedup_scope(account.id, account.address)
    if find_slot(key) is None and not tools.other_cell:
        is_used = bool(await tools.store.checks.find_known_keys([key]))
        if await tools.run_in_plan_thread(tools.plan.claim_object, key, scope, is_used):
            return NewBody(scope, examined.hash, len(examined.raw), key, None, examined.described)
    return await tools.appender.place_body(examined, scope, owners={account.id: account.address})


async def read_bodies(
    tools: RebuildTools, messages: Sequence[PlannedMessage]
) -> "list[tuple[PlannedMessage, DescribedBody | str]]":
    """Read and parse the bodies of messages; returns the reason instead of a body that cannot be read.

    Raises temporary errors.
    """

    async def read_body(key: str) -> bytes | str:
        try:
            waiting: Deferred[bytes | None] = tools.objects.get(key)
            raw = await waiting
        except SoraError as error:
            if error.temporary:
                raise
            return str(error)
        return "its octets are lost: the object store does not have them" if raw is None else raw

    bodies = await aio.gather([aio.start(read_body(message.entry.key)) for message in messages])
    examined = iter(
        await tools.run_examination(examine_all, [raw for raw in bodies if isinstance(raw, bytes)]) if bodies else []
    )
    results: list[tuple[PlannedMessage, DescribedBody | str]] = []
    for message, raw in zip(messages, bodies, strict=True):
        result = raw if isinstance(raw, str) else next(examined)
        if isinstance(result, DescribedBody) and result.hash != find_hash(message.entry.key):
            result = "its octets are damaged: they do not have the hash that they are named by"
        results.append((message, result))
    return results
