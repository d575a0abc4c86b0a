"""The base of tests that import and export Maildirs."""

from functools import partial
from pathlib import Path
from typing import Any

import attrs
from twisted.internet import reactor

from sora.admin.migration.bulk_command import open_bulk_run
from sora.config.load import load_configuration
from sora.mail.account_report import AccountReport
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.reading.body_reader import CachedBodyReader
from sora.migration.maildir.export_account import export_maildir
from sora.migration.maildir.export_mailbox import ExportOptions
from sora.migration.maildir.import_account import import_maildir
from sora.migration.maildir.import_options import ImportOptions
from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.interfaces.model import MailboxRow
from tests.integration.admin.admin_case import USER, AdminCase
from tests.integration.admin.dovecot_maildir import MaildirBuilder


@attrs.frozen
class OpenStores:
    """The stores that a command works on."""

    store: Any
    objects: Any

    def make_bulk_reader(self) -> CachedBodyReader:
        return CachedBodyReader(self.store.bodies, self.objects, clock=reactor, memory_max=0)


class MaildirCase(AdminCase):
    """An account, and a Maildir that Dovecot has left."""

    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        await self.store.accounts.create(USER, "{BLF-CRYPT}x", DEFAULT_MAILBOXES)
        self.account = (await self.store.accounts.read_account(USER)).id
        self.made = MaildirBuilder(self.folder / "Maildir")
        self.made.mailbox("", 1_600_000_001, uid_next=30, keywords=("$Forwarded", "Urgent"))

    async def run_import(self, *, path: Path | None = None, user: str = USER, **chosen: Any) -> AccountReport:
        """Import, and return the report."""
        options = ImportOptions(**{"size_max": 1_000_000} | chosen)
        return await self.run_one(import_maildir, options, path=path, user=user)

    async def run_export(self, path: Path, **chosen: Any) -> AccountReport:
        """Export, and return the report."""
        return await self.run_one(export_maildir, ExportOptions(**chosen), path=path)

    async def run_one(self, work: Any, options: Any, *, path: Path | None = None, user: str = USER) -> AccountReport:
        """Run an import or export for one account, as the command does."""
        objects = DirectoryObjectStore(self.objects.absolute(), reactor=reactor)
        place = str((path or self.made.path).absolute())
        try:
            async with open_bulk_run(OpenStores(self.store, objects), load_configuration(self.config), reactor) as run:
                return await run.run_for_account(user, place, partial(work, run, options))
        finally:
            await objects.close()

    async def row(self, name: str = "INBOX") -> MailboxRow:
        """Read a mailbox."""
        return await self.store.mailboxes.find(self.account, name)
