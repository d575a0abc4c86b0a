"""Restores bodies whose mailbox is unknown into a folder of the accounts that their labels name."""

from collections.abc import Sequence
from datetime import UTC, datetime

from sora.admin.migration.mail_files import header_notes
from sora.admin.rebuild.bodies import make_body, read_bodies
from sora.admin.rebuild.mailboxes import find_recovery_mailbox
from sora.admin.rebuild.tools import RebuildTools
from sora.core.errors import OverQuota, SoraError
from sora.core.ids import MailboxId
from sora.mail.account_report import AccountReport
from sora.mail.batches import BATCH_SIZE
from sora.mail.catalogue import CatalogueMessage
from sora.mail.rebuild.plan import PlannedMessage, StrayBody
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import InsertedMessage, NewMessage


class StrayBodyRestorer:
    """Finds the owners of bodies, and stores a message for each owner."""

    def __init__(self, tools: RebuildTools, report: AccountReport, folder: str, owner: AccountRow | None) -> None:
        """`owner` gets the bodies for which no account is found; None: these are only counted."""
        self._tools = tools
        self._report = report
        self._folder = folder
        self._owner = owner
        self._folders: dict[str, MailboxId] = {}
        self.unclaimed: list[str] = []
        """The keys of the bodies that nobody has got in place of an unknown owner."""
        self.is_quota_full = False
        """Whether the quota of an account was exceeded."""

    async def restore_all(self) -> None:
        """Restore all bodies whose mailbox is unknown. Raises temporary errors."""
        after = ""
        while strays := await self._tools.run_in_plan_thread(self._tools.plan.list_strays, after, BATCH_SIZE):
            after = strays[-1].key
            await self._restore_batch(strays)

    async def _restore_batch(self, strays: Sequence[StrayBody]) -> None:
        tools, report = self._tools, self._report
        body_requests = [
            PlannedMessage(CatalogueMessage(0, found_body.key, int(found_body.modified), 0, (), b""), found_body.size)
            for found_body in strays
        ]
        new: dict[MailStore, list[NewMessage]] = {}
        for stray, (_, examined) in zip(strays, await read_bodies(tools, body_requests), strict=True):
            if isinstance(examined, str):
                report.add_problem(stray.key, examined)
                continue
            otherwise = datetime.fromtimestamp(stray.modified, UTC)
            arrived = header_notes.find_arrival(examined.raw, b"", delivered=False, otherwise=otherwise)
            was_delivered = tools.is_database_intact and stray.modified > tools.catalogued_since and not stray.is_late
            for owner in self._find_owners(stray):
                own = tools.tools_of_other_cells.get(owner.permanent_id, tools)
                if own.other_cell and was_delivered:
                    # The account has got this mail, and only its own cell knows whether it was deleted since.
                    continue
                if await own.store.checks.find_bodies_by_hash(owner.id, examined.hash):
                    continue
                body = await make_body(own, owner, stray.key, examined)
                folder = await self._find_folder(own.store, owner)
                new.setdefault(own.store, []).append(NewMessage(folder, body, internal_date=arrived))
        for outcome in [one for store, messages in new.items() for one in await store.messages.insert(messages)]:
            if isinstance(outcome, InsertedMessage):
                report.messages += 1
            elif isinstance(outcome, OverQuota):
                self.is_quota_full = True
                report.add_problem(self._folder, str(outcome))
            else:
                raise outcome
        tools.progress.add_done(len(strays))

    def _find_owners(self, stray: StrayBody) -> list[AccountRow]:
        """Return the accounts that the label proves, and the operator's account in place of those that it does not."""
        accounts = self._tools.accounts
        owners = [accounts[owner] for owner in stray.owners if owner in accounts]
        if not stray.owners or len(owners) < len(stray.owners):
            owners.append(self._owner)
            self.unclaimed += [stray.key] * (self._owner is None)
        return list({owner.id: owner for owner in owners if owner is not None}.values())

    async def _find_folder(self, store: MailStore, owner: AccountRow) -> MailboxId:
        if owner.address not in self._folders:
            try:
                row = await find_recovery_mailbox(store, owner.id, self._folder)
            except SoraError as error:
                if error.temporary:
                    raise
                self._report.add_problem(owner.address, f"{self._folder} cannot be made ({error}): it goes to INBOX")
                row = await store.mailboxes.find(owner.id, "INBOX")
            self._folders[owner.address] = row.id
        return self._folders[owner.address]
