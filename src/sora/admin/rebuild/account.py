"""Rebuilds one account: finds or creates it, and gives it its settings and mailboxes."""

from collections.abc import AsyncIterator, Container, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Final

import attrs

from sora.admin.rebuild.mailboxes import PROGRESS_ENTRY, MailboxRebuilder, MessagePlace
from sora.admin.rebuild.missing_mail import MissingMailFinder
from sora.admin.rebuild.tools import RebuildTools
from sora.core.errors import AccountExists, Corrupt, MailboxExists, NoSuchAccount, SoraError
from sora.core.password_marker import UNKNOWN_STAMP, make_marker
from sora.mail.account_report import AccountReport
from sora.mail.account_settings import (
    AccountSettings,
    read_settings,
    restore_contacts,
    restore_scripts,
    restore_settings,
)
from sora.mail.batches import is_fatal
from sora.mail.catalogue import CatalogueMailbox, CatalogueRecord, decode_cards, derive_uid_validity
from sora.mail.catalogue_writer import is_unfinished
from sora.mail.rebuild.heirs import read_heir, record_heir
from sora.mail.rebuild.later_addresses import add_later_addresses, list_later_addresses
from sora.mail.rebuild.plan import PlannedAccount
from sora.storage.interfaces.accounts import AccountRow, AccountStatus, describe_given_up_address
from sora.storage.interfaces.annotations import AnnotationDepth
from sora.storage.interfaces.contacts import CardContent
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.interfaces.model import NewMailbox

_LACKS_CONTACTS: Final = " without contacts"
"""Ends the progress of an account that has its settings, but not yet all its contacts."""


class AccountRebuild:
    """The rebuild of one account."""

    def __init__(self, tools: RebuildTools, planned: PlannedAccount, report: AccountReport) -> None:
        self._tools = tools
        self._planned = planned
        self._account: AccountRow
        self._report = report
        self._is_new = False

    async def rebuild_account(self) -> None:
        """Create everything that the account lacks. Raises `OverQuota` and temporary errors."""
        tools, report, owner = self._tools, self._report, self._planned.owner
        record: CatalogueRecord | None = await tools.run_in_plan_thread(tools.plan.find_account, owner)
        boxes: list[CatalogueMailbox] = await tools.run_in_plan_thread(tools.plan.list_mailboxes, owner)
        # If the account cannot be made, its mail of unknown mailboxes must not count as nobody's.
        tools.accounts[owner] = None
        if record is None and tools.has_unreadable_account:
            # That record may say that the account is suspended or deleted, or belongs to another person.
            raise Corrupt("it is left out, because a record that cannot be read may describe it")
        if tools.other_cell:
            await self._add_mail_in_other_cell(record, boxes)
            return
        row = await tools.store.accounts.find_account(owner) or await self._make_account(record)
        if row is not None and not self._is_new and self._is_restored(row):
            self._account = tools.accounts[owner] = row
            await self._add_later_addresses(record)
            await self._restore_contacts(record)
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
        await self._restore_contacts(record)
        if not self._is_new:
            boxes = await self._make_mailbox_rebuilder().follow_mailboxes(boxes)
        await self._rebuild_mailboxes(record, boxes)

    def _make_mailbox_rebuilder(self) -> MailboxRebuilder:
        return MailboxRebuilder(self._tools, self._planned, self._account, self._report)

    async def _rebuild_mailboxes(
        self, record: CatalogueRecord | None, boxes: Sequence[CatalogueMailbox], known: Container[MessagePlace] = ()
    ) -> None:
        tools, report, row, rebuilder = self._tools, self._report, self._account, self._make_mailbox_rebuilder()
        existing = {box.name for box in (await tools.store.mailboxes.read_listing(row.id)).mailboxes}
        recorded = {box.uid_validity for box in record.boxes} if record is not None else set()
        subscribed = record.subscriptions if record is not None else ()
        uses = {}
        for box in boxes:
            try:
                name = await rebuilder.rebuild_mailbox(box, known)
            except SoraError as error:
                if is_fatal(error):
                    raise
                report.add_problem(box.name, str(error))
                tools.unfinished.add(self._planned.owner)
                continue
            report.mailboxes += 1
            if name in existing and not self._is_new and self._is_restored(row):
                continue
            # Programs would hide a mailbox of which it is unknown whether the user was subscribed to it.
            if box.uid_validity not in recorded or (name not in existing and box.name in subscribed):
                await tools.store.mailboxes.subscribe(row.id, name)
            if box.special_use is not None:
                uses[box.special_use] = name
        await rebuilder.importer.assign_special_uses(uses)

    # ------------------------------------------------------------ an account of a database that was set back

    def _is_restored(self, row: AccountRow) -> bool:
        """Tell whether an account came back with the database. An empty newer one is rebuilt in any case."""
        lost = self._tools.lost_time
        if self._tools.other_cell:
            return True
        if is_unfinished(row):
            return False
        return lost is not None and (row.created_at.timestamp() <= lost.restored_moment or row.messages > 0)

    async def _add_later_addresses(self, record: CatalogueRecord | None) -> None:
        """Add the addresses that the account got after the backup. That is done once, so later changes stay."""
        tools, row, lost = self._tools, self._account, self._tools.lost_time
        if record is None or lost is None or record.at <= lost.since or row.status is AccountStatus.DELETED:
            return
        if await self._has_progress(tools.source, tools.source + _LACKS_CONTACTS):
            return
        for address in await add_later_addresses(tools.store.accounts, self._planned, record, row):
            self._report.remarks.append(f"it has the later address {address} as an alias")
            if address in self._planned.list_given_up_addresses(record):
                self._report.add_problem(row.address, describe_given_up_address(address))
        await self._write_progress(tools.source)

    async def _add_later_mail(self, record: CatalogueRecord | None, boxes: Sequence[CatalogueMailbox]) -> None:
        account = self._account
        finder = MissingMailFinder(self._tools, self._planned, account, self._make_mailbox_rebuilder())
        await self._rebuild_mailboxes(record, await finder.list_incomplete_mailboxes(boxes), finder.known)
        # In this cell, `keep_undeleted_accounts` has warned of that.
        if self._tools.other_cell and account.status is AccountStatus.DELETED and self._report.messages:
            self._report.add_problem(account.address, "it is deleted again: `accounts restore` brings it back")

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
        if not tools.is_database_intact:
            # It may have removed them in the other cell, or have lost them by a restore of that one too.
            if lacking := list_later_addresses(self._planned, record, row) if record is not None else []:
                self._report.remarks.append(f"here it also had {', '.join(lacking)}: add what it should still have")
            await self._add_later_mail(record, boxes)

    # ------------------------------------------------------------ the account

    async def _make_account(self, record: CatalogueRecord | None) -> AccountRow | None:
        """Return the account that gets the mail in place of one that the database lacks; None if it was deleted."""
        tools, owner = self._tools, self._planned.owner
        if (heir := await read_heir(tools.objects, owner)) is None:
            return await self._find_equivalent_account(record) or await self._add_account(record)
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
            address = planned.parking_address
            await self._create_account(address, record)
            report.add_problem(planned.address, f"another account has this address, so its mail is in {address}")
        report.remarks.append("it is new here")
        return await accounts.read_account(address)

    async def _try_address(self, address: str, record: CatalogueRecord | None) -> bool:
        """Create the account with an address; returns false if the address is taken."""
        try:
            await self._create_account(address, record)
        except AccountExists:
            return False
        return True

    async def _create_account(self, address: str, record: CatalogueRecord | None) -> None:
        """Create the account without INBOX, so that its mail waits until it has its forward and its filter."""
        created_at = datetime.fromisoformat(record.created_at) if record is not None and record.created_at else None
        await self._tools.store.accounts.create(
            address, None, (), created_at=created_at, permanent_id=self._planned.owner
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
        # The operator may create accounts in advance, for their passwords. So may a sign-in of their person.
        is_made_in_advance = (
            planned.has_address
            and not tools.is_own_source
            and (row.address, row.status is AccountStatus.DELETED) == (planned.address, False)
            and row.created_at.timestamp() > max(planned.at, tools.began)
            and await tools.run_in_plan_thread(tools.plan.find_account, row.permanent_id) is None
        )
        if not (is_made_in_advance and await self._may_inherit(row, record)):
            return None
        await record_heir(tools.objects, planned.owner, row.permanent_id)
        self._report.remarks.append("an account with its address was created after the loss, and gets its mail")
        return row

    async def _may_inherit(self, row: AccountRow, record: CatalogueRecord | None) -> bool:
        """Tell whether a new account may be the person of a record. A restore or a given-up address asks for proof."""
        is_given_up = self._planned.address in self._planned.list_given_up_addresses(record)
        needs_proof = is_given_up or self._tools.lost_time is not None
        if record is None:
            return not needs_proof
        present, former = await read_settings(self._tools.store, row), record.settings
        return not _is_other_person(present, former) and (not needs_proof or _is_same_person(present, former))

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
        if not self._tools.is_database_intact:
            return False
        uid_validities = {box.uid_validity for box in boxes}
        rebuilder = self._make_mailbox_rebuilder()
        for mailbox in (await self._tools.store.mailboxes.read_listing(row.id)).mailboxes:
            own = {mailbox.uid_validity, derive_uid_validity(mailbox.uid_validity, mailbox.id)}
            if own & uid_validities and await rebuilder.read_progress(mailbox) is None:
                return True
        return False

    async def _restore_settings(self, row: AccountRow, record: CatalogueRecord | None) -> None:
        """Give the account what it had besides its mail. That is done once, so later changes of its user stay."""
        tools, store, report = self._tools, self._tools.store, self._report
        if await self._has_progress(tools.source, tools.source + _LACKS_CONTACTS):
            return
        is_suspended = record is not None and record.status == AccountStatus.SUSPENDED.value
        is_parked = row.address == self._planned.parking_address
        if is_suspended or is_parked:
            await store.accounts.set_status(row.id, AccountStatus.SUSPENDED)
        settings = AccountSettings() if record is None else record.settings
        settings = attrs.evolve(settings, given_up_addresses=self._planned.list_given_up_addresses(record))
        aliases = [alias for alias in self._planned.aliases if alias != row.address]
        if record is not None and tools.lost_time is not None and not is_parked:
            # An empty account of the backup may have been renamed since.
            added = await add_later_addresses(store.accounts, self._planned, record, row)
            aliases = [alias for alias in aliases if alias not in added]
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
        if not row.address.startswith(DOMAIN_OWNER_NAME):
            with suppress(MailboxExists):
                await store.mailboxes.create(row.id, NewMailbox("INBOX", subscribed=True))
        await self._write_progress(tools.source + _LACKS_CONTACTS)

    async def _has_progress(self, *states: str) -> bool:
        annotations = self._tools.store.annotations
        values = await annotations.read(None, self._account.id, [PROGRESS_ENTRY], AnnotationDepth.NOTHING)
        return any(values.get(PROGRESS_ENTRY) == state.encode() for state in states)

    async def _write_progress(self, state: str) -> None:
        await self._tools.store.annotations.write(None, self._account.id, {PROGRESS_ENTRY: state.encode()})

    async def _restore_contacts(self, record: CatalogueRecord | None) -> None:
        """Give a rebuilt account its contacts, in each run until all could be read."""
        tools, account = self._tools, self._account
        if not await self._has_progress(tools.source + _LACKS_CONTACTS):
            return
        if record is not None:
            await restore_contacts(tools.store.contacts, account.id, record.settings.books, self._read_cards(record))
        if self._planned.owner not in tools.unfinished:
            await self._write_progress(tools.source)

    async def _read_cards(self, record: CatalogueRecord) -> AsyncIterator[list[CardContent]]:
        for key in record.contact_keys:
            try:
                if (data := await self._tools.objects.get(key)) is None:
                    self._report.add_problem("contacts", f"they are lost: the object store does not have {key}")
                else:
                    yield decode_cards(data)
            except Corrupt as error:
                self._report.add_problem("contacts", f"{error} (object {key})")
                self._tools.unfinished.add(self._planned.owner)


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
