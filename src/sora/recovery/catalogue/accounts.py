"""Rebuilds one account: finds or creates it, and gives it its settings and mailboxes."""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Final

import attrs

from sora.core.accounts.password_marker import UNKNOWN_STAMP, make_marker
from sora.core.errors import AccountExists, Corrupt, MailboxExists, NoSuchAccount, SoraError
from sora.mail import account_settings
from sora.mail.account_report import AccountReport
from sora.mail.account_settings import AccountSettings
from sora.mail.address_directory import read_holder
from sora.mail.storing.batches import is_fatal
from sora.recovery.catalogue.formats import CatalogueMailbox, CatalogueRecord, decode_cards
from sora.recovery.catalogue.mailboxes import PROGRESS_ENTRY, MailboxRebuilder
from sora.recovery.catalogue.plan import PlannedAccount
from sora.recovery.catalogue.workspace import RebuildWorkspace
from sora.storage.interfaces.accounts import AccountLocation, AccountRow, AccountStatus
from sora.storage.interfaces.annotations import AnnotationDepth
from sora.storage.interfaces.contacts import CardContent
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.interfaces.model import NewMailbox

_LACKS_CONTACTS: Final = " without contacts"
"""Ends the progress of an account that has its settings, but not yet all its contacts."""


class AccountRebuild:
    """The rebuild of one account."""

    def __init__(self, work: RebuildWorkspace, planned: PlannedAccount, report: AccountReport) -> None:
        self._work = work
        self._planned = planned
        self._account: AccountRow
        self._report = report
        self._is_new = False

    async def rebuild_account(self) -> None:
        """Create everything that the account lacks. Raises `OverQuota` and temporary errors."""
        work, report, owner = self._work, self._report, self._planned.owner
        record: CatalogueRecord | None = await work.run_in_plan_thread(work.plan.find_account, owner)
        boxes: list[CatalogueMailbox] = await work.run_in_plan_thread(work.plan.list_mailboxes, owner)
        # If the account cannot be made, its mail of unknown mailboxes must not count as nobody's.
        work.accounts[owner] = None
        if record is None and work.findings.has_unreadable_account:
            # That record may say that the account is suspended or deleted, or belongs to another person.
            raise Corrupt(
                "it is left out, because an account record in the object store cannot be read, and may belong to it"
            )
        row = await work.store.accounts.find_account(owner)
        if row is None and (location := await self._locate_in_other_cell()) is not None:
            if not location.is_deleted:
                self._report_other_cell(location.cell)
                return
        elif row is None:
            row = await self._make_account(record)
        if row is None or row.status is AccountStatus.DELETED:
            report.remarks.append("it was deleted since, and is not brought back")
            return
        await work.record_receiver(owner, row.permanent_id)
        self._account = work.accounts[owner] = row
        await self._restore_settings(row, record)
        await self._restore_contacts(record)
        await self._rebuild_mailboxes(record, boxes)

    async def _locate_in_other_cell(self) -> AccountLocation | None:
        cell, owner = self._work.store.cell, self._planned.owner
        if cell is None:
            return None
        location = (await cell.router.directory.locate_accounts([owner])).get(owner)
        return None if location is None or location.cell == cell.name or location.is_lost else location

    def _report_other_cell(self, cell: str) -> None:
        reason = (
            f"it is left out, because the cell {cell} serves it. "
            "That cell lacks any mail that only this object store has"
        )
        if not self._work.options.accepts_missing_parts:
            reason += ": to give that mail up, add `--accept-missing-parts`"
            self._work.unfinished.add(self._planned.owner)
        self._report.add_problem(self._planned.address, reason)

    async def _rebuild_mailboxes(self, record: CatalogueRecord | None, boxes: Sequence[CatalogueMailbox]) -> None:
        work, report, row = self._work, self._report, self._account
        rebuilder = MailboxRebuilder(work, self._planned, row, report)
        if not self._is_new:
            boxes = await rebuilder.follow_mailboxes(boxes)
        existing = {box.name for box in (await work.store.mailboxes.read_listing(row.id)).mailboxes}
        recorded = {box.uid_validity for box in record.boxes} if record is not None else set()
        subscribed = record.subscriptions if record is not None else ()
        uses = {}
        for box in boxes:
            try:
                name = await rebuilder.rebuild_mailbox(box)
            except SoraError as error:
                if is_fatal(error):
                    raise
                report.add_problem(box.name, str(error))
                work.unfinished.add(self._planned.owner)
                continue
            report.mailboxes += 1
            # Programs would hide a mailbox of which it is unknown whether the user was subscribed to it.
            if box.uid_validity not in recorded or (name not in existing and box.name in subscribed):
                await work.store.mailboxes.subscribe(row.id, name)
            if box.special_use is not None:
                uses[box.special_use] = name
        await rebuilder.importer.assign_special_uses(uses)

    # ------------------------------------------------------------ the account

    async def _make_account(self, record: CatalogueRecord | None) -> AccountRow | None:
        """Return the account that gets the mail in place of one that the database lacks; None if it was deleted."""
        work, owner = self._work, self._planned.owner
        if (receiver := await work.read_receiver(owner)) is not None:
            return await work.store.accounts.find_account(receiver)
        if (heir := await work.read_heir(owner)) is None:
            return await self._find_equivalent_account(record) or await self._add_account(record)
        row = await work.store.accounts.find_account(heir)
        if row is None and not await work.run_in_plan_thread(work.plan.is_deleted, heir):
            return await self._add_account(record)
        return row

    async def _add_account(self, record: CatalogueRecord | None) -> AccountRow:
        """Create the account without INBOX, so that its mail waits until it has its forward and its filter."""
        self._is_new = True
        accounts, planned, report = self._work.store.accounts, self._planned, self._report
        created_at = datetime.fromisoformat(record.created_at) if record is not None and record.created_at else None
        address = planned.parking_address
        if planned.has_address:
            with suppress(AccountExists):
                await accounts.create(planned.address, None, (), created_at=created_at, permanent_id=planned.owner)
                address = planned.address
        if address != planned.address:
            # Its next holder may be another person, so the operator decides.
            await accounts.create(address, None, (), created_at=created_at, permanent_id=planned.owner)
            report.add_problem(planned.address, f"another account has this address, so its mail is in {address}")
        report.remarks.append("it is new here")
        return await read_holder(accounts, address)

    async def _find_equivalent_account(self, record: CatalogueRecord | None) -> AccountRow | None:
        """Return the account that stands for the planned one under another permanent id, or None."""
        work, planned = self._work, self._planned
        try:
            row = await read_holder(work.store.accounts, planned.address)
        except NoSuchAccount:
            return None
        # The operator may create accounts in advance, for their passwords. So may a sign-in of their person.
        is_made_in_advance = (
            planned.has_address
            and (row.address, row.status is AccountStatus.DELETED) == (planned.address, False)
            and row.created_at.timestamp() > max(planned.at, work.began)
            and await work.run_in_plan_thread(work.plan.find_account, row.permanent_id) is None
        )
        if not (is_made_in_advance and await self._may_inherit(row, record)):
            return None
        self._report.remarks.append("an account with its address was created after the loss, and gets its mail")
        return row

    async def _may_inherit(self, row: AccountRow, record: CatalogueRecord | None) -> bool:
        """Tell whether a new account may be the person of a record. A given-up address asks for proof."""
        needs_proof = self._planned.address in self._planned.list_given_up_addresses(record)
        if record is None:
            return not needs_proof
        present, former = await account_settings.read_settings(self._work.store, row), record.settings
        return not _is_other_person(present, former) and (not needs_proof or _is_same_person(present, former))

    async def _restore_settings(self, row: AccountRow, record: CatalogueRecord | None) -> None:
        """Give the account what it had besides its mail. That is done once, so later changes of its user stay."""
        work, store, report = self._work, self._work.store, self._report
        if await self._has_progress(work.findings.source, work.findings.source + _LACKS_CONTACTS):
            return
        is_suspended = record is not None and record.status == AccountStatus.SUSPENDED.value
        is_parked = row.address == self._planned.parking_address
        if is_suspended or is_parked:
            await store.accounts.set_status(row.id, AccountStatus.SUSPENDED)
        settings = AccountSettings() if record is None else record.settings
        settings = attrs.evolve(settings, given_up_addresses=self._planned.list_given_up_addresses(record))
        aliases = [alias for alias in self._planned.aliases if alias != row.address]
        report.problems += await account_settings.restore_settings(
            store, row, aliases, settings, sets_domain_rules=True
        )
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
            report.scripts += await account_settings.restore_scripts(store, row.id, record.scripts)
        if not row.address.startswith(DOMAIN_OWNER_NAME):
            with suppress(MailboxExists):
                await store.mailboxes.create(row.id, NewMailbox("INBOX", subscribed=True))
        await self._write_progress(work.findings.source + _LACKS_CONTACTS)

    async def _has_progress(self, *states: str) -> bool:
        annotations = self._work.store.annotations
        values = await annotations.read(None, self._account.id, [PROGRESS_ENTRY], AnnotationDepth.NOTHING)
        return any(values.get(PROGRESS_ENTRY) == state.encode() for state in states)

    async def _write_progress(self, state: str) -> None:
        await self._work.store.annotations.write(None, self._account.id, {PROGRESS_ENTRY: state.encode()})

    async def _restore_contacts(self, record: CatalogueRecord | None) -> None:
        """Give a rebuilt account its contacts, in each run until all could be read."""
        work, account = self._work, self._account
        if not await self._has_progress(work.findings.source + _LACKS_CONTACTS):
            return
        if record is not None:
            await account_settings.restore_contacts(
                work.store.contacts, account.id, record.settings.books, self._read_cards(record)
            )
        if self._planned.owner not in work.unfinished:
            await self._write_progress(work.findings.source)

    async def _read_cards(self, record: CatalogueRecord) -> AsyncIterator[list[CardContent]]:
        for key in record.contact_keys:
            try:
                if (data := await self._work.read_object(key)) is None:
                    self._report.add_problem("contacts", f"they are lost: the object store does not have {key}")
                else:
                    yield decode_cards(data)
            except Corrupt as error:
                self._report.add_problem("contacts", f"{error} (object {key})")
                self._work.unfinished.add(self._planned.owner)


def _is_same_person(present: AccountSettings, former: AccountSettings) -> bool:
    """Tell whether the user directory or a provider knows two accounts as one person."""
    has_same_id = bool(present.person_id) and present.person_id == former.person_id
    return has_same_id or any(link in former.provider_links for link in present.provider_links)


def _is_other_person(present: AccountSettings, former: AccountSettings) -> bool:
    """Tell whether the user directory or a provider knows two accounts as different people."""
    subjects = {(link.purpose, link.issuer): link.subject for link in former.provider_links}
    return bool(present.person_id and former.person_id and present.person_id != former.person_id) or any(
        subjects.get((link.purpose, link.issuer), link.subject) != link.subject for link in present.provider_links
    )
