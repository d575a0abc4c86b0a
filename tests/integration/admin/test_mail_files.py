"""`sora-admin import-files`: mbox, .eml, ZIPs and folders of them."""

import json
import zipfile
from functools import partial
from typing import Any

from twisted.internet import reactor

from sora.admin.migration.bulk_command import open_bulk_run
from sora.config.load import load_configuration
from sora.core.mailbox.flags import FLAGGED, SEEN
from sora.mail.account_report import AccountReport
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.migration.mail_files import import_run
from sora.storage.disk.object_store import DirectoryObjectStore
from tests.integration.admin.admin_case import USER, AdminCase
from tests.integration.admin.dovecot_maildir import mail
from tests.integration.admin.maildir_case import OpenStores
from tests.support.long import long_test

FROM = b"From ann@example.com Mon Jan  1 10:00:00 2024\r\n"


class FilesTests(AdminCase):
    """Imports of mail from local files."""

    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.account = await self.store.accounts.create(USER, "{BLF-CRYPT}x", DEFAULT_MAILBOXES)
        self.mail = self.folder / "mail"
        self.mail.mkdir()

    async def run_import(self, **chosen: Any) -> AccountReport:
        """Import, and return the report."""
        objects = DirectoryObjectStore(self.objects.absolute(), reactor=reactor)
        options = import_run.FileImportOptions(**{"size_max": 100_000} | chosen)
        try:
            async with open_bulk_run(OpenStores(self.store, objects), load_configuration(self.config), reactor) as run:
                work = partial(import_run.import_mail_files, run, options)
                return await run.run_for_account(USER, str(self.mail), work)
        finally:
            await objects.close()

    async def read_flags(self) -> dict[str, list[int]]:
        """Return the flags of the messages in each non-empty mailbox."""
        found = {}
        for row in (await self.store.mailboxes.read_listing(self.account)).mailboxes:
            if row.messages:
                opened = await self.store.mailboxes.open(self.account, row.name, claim_recent=False)
                found[row.name] = list(opened.columns.flags)
        return found

    async def test_import_reads_the_mbox_files_and_subfolders_of_a_thunderbird_directory(self) -> None:
        (self.mail / "Inbox").write_bytes(
            FROM + b"X-Mozilla-Status: 0005\r\n" + mail("One") + b"\r\n" + FROM + mail("Two")
        )
        (self.mail / "Inbox.msf").write_bytes(b"index")
        (self.mail / "Work.sbd").mkdir()
        (self.mail / "Work.sbd" / "2024").write_bytes(FROM + mail("Three") + FROM + b"X-Mozilla-Status: 0008\r\n\r\n")
        (self.mail / "letter.eml").write_bytes(mail("Four").replace(b"\r\n", b"\n"))
        (self.mail / "photo.jpg").write_bytes(b"\xff\xd8")
        report = await self.run_import()
        self.assertEqual((report.messages, len(report.remarks)), (4, 2))
        self.assertEqual(report.problems, [])
        self.assertEqual(await self.read_flags(), {"INBOX": [SEEN | FLAGGED, SEEN, SEEN], "Work/2024": [SEEN]})
        again = await self.run_import()
        self.assertEqual((again.messages, again.known), (0, 4))

    async def test_import_of_a_google_takeout_archive_sorts_mail_into_mailboxes_by_label(self) -> None:
        labels = (b"Inbox,Unread", b"Sent,Work", b"Archived", b"Spam")
        data = b"".join(FROM + b"X-Gmail-Labels: " + one + b"\r\n" + mail(one.decode()) + b"\r\n" for one in labels)
        with zipfile.ZipFile(self.mail / "takeout.zip", "w") as archive:
            archive.writestr("Takeout/Mail/All mail Including Spam and Trash.mbox", data)
            archive.writestr("Takeout/archive_browser.html", "x")
        (self.mail / "broken.zip").write_bytes(b"PK\x03\x04 and nothing else")
        report = await self.run_import(dry_run=True)
        self.assertEqual((report.messages, await self.read_flags()), (5, {}))
        report = await self.run_import()
        self.assertEqual((report.messages, len(report.problems)), (5, 1))
        self.assertEqual(
            await self.read_flags(), {"Archive": [SEEN], "INBOX": [0], "Junk": [SEEN], "Sent": [SEEN], "Work": [SEEN]}
        )

    async def test_mbox_import_subscribes_only_to_mailboxes_that_it_creates(self) -> None:
        (self.mail / "Clients").write_bytes(FROM + mail("One"))
        await self.run_import()
        self.assertIn("Clients", (await self.store.mailboxes.read_listing(self.account)).subscriptions)
        await self.store.mailboxes.unsubscribe(self.account, "Clients")
        (self.mail / "Clients").write_bytes(FROM + mail("Two"))
        self.assertEqual((await self.run_import()).messages, 1)
        self.assertNotIn("Clients", (await self.store.mailboxes.read_listing(self.account)).subscriptions)

    @long_test
    async def test_mbox_import_stores_mail_in_the_mailbox_given_on_the_command_line(self) -> None:
        file = self.mail / "old.mbox"
        file.write_bytes(FROM + mail("One"))
        words = ("import-files", "--email", USER, "--path", str(file), "--into", "Old/Mail", "--json")
        self.assertEqual(json.loads(await self.admin(*words))["messages"], 1)
        self.assertEqual(await self.read_flags(), {"Old/Mail": [SEEN]})
