"""Tests of `sora-admin pull` from a running sora and from a fake Gmail."""

from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import CancelledError

from sora import aio
from sora.admin.migration.bulk_command import open_bulk_run
from sora.config.load import parse_configuration
from sora.config.secret import Secret
from sora.core.mailbox.flags import FLAGGED, SEEN, FlagChangeMode
from sora.mail.account_report import AccountReport
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.storing import batches
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.pull.pull_account import pull_accounts
from sora.migration.pull.pull_context import PullOptions
from sora.migration.pull.remote import RemoteReader
from sora.migration.pull.remote_session import RemoteAccount
from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.interfaces.model import FetchWant, FlagChange
from tests.integration.admin.gmail_server import TOKEN, Gmail
from tests.integration.admin.maildir_case import OpenStores
from tests.integration.serving import ANNA, HOST, PASSWORD, ServiceTests, in_thread, message
from tests.support.long import long_test

BOB = "bob@example.org"


class PullCase(ServiceTests):
    """A second account, Bob's, into which mail is pulled by IMAP."""

    reuses_connections = True
    port: int
    """The port of the server that has the mail."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.bob = await self.store.accounts.create(BOB, "{BLF-CRYPT}x", DEFAULT_MAILBOXES)

    async def run_pull(self, target: str = BOB, **chosen: Any) -> AccountReport:
        """Pull Anna's mail into Bob's account, and return the report."""
        given = {"port": self.port, "tls": "none", "secret": Secret(PASSWORD)}
        given |= {name: chosen.pop(name) for name in ("port", "tls", "secret", "oauth", "master") if name in chosen}
        server, options = RemoteAccount(host=HOST, **given), PullOptions(**{"size_max": 100_000} | chosen)
        objects = DirectoryObjectStore(self.state / "other", reactor=reactor)
        reports: list[AccountReport] = []
        try:
            here, configuration = OpenStores(self.store, objects), parse_configuration(self.text())
            async with open_bulk_run(here, configuration, reactor, on_report=reports.append) as run:
                await pull_accounts(run, [(target, ANNA)], server, options)
        finally:
            await objects.close()
        return reports[0]


class PullTests(PullCase):
    """Mail comes from a sora."""

    async def _set_up(self) -> None:
        await super()._set_up()
        # So that a few messages need several batches.
        self.patch(batches, "BATCH_SIZE", 3)
        _, self.answers = await self.serve()
        self.port = self.answers.ports["imap"]

    def fill(self) -> None:
        """Give Anna mail."""
        with self.answers.connect() as client:
            client.create('"Entw&APw-rfe/2026"')
            client.subscribe('"Entw&APw-rfe/2026"')
            for number in range(16):
                client.append("INBOX", r"(\Seen Work)", '"01-Jan-2024 10:00:00 +0000"', message(f"Number {number}"))
            client.append('"Entw&APw-rfe/2026"', r"(\Draft)", None, message("Plan"))
            client.select("INBOX")
            client.uid("STORE", "2:9", "+FLAGS", r"(\Deleted)")
            client.expunge()

    async def read_mailbox(self, address: str, name: str) -> Any:
        """Return the numbers and messages of a mailbox."""
        account = (await self.store.accounts.read_account(address)).id
        opened = await self.store.mailboxes.open(account, name, claim_recent=False)
        row, columns = opened.mailbox, opened.columns
        return row.uid_validity, row.uid_next, list(columns.uids), list(columns.flags), columns.keywords, row.size

    @long_test
    async def test_account_is_not_copied_into_itself_but_from_another_server_with_the_same_ids(self) -> None:
        await in_thread(self.fill)
        report = await self.run_pull(ANNA)
        self.assertEqual((report.mailboxes, report.open_balance().is_complete), (0, False))
        self.assertIn("the account here itself", report.problems[0])
        inbox = await self.store.mailboxes.find(self.bob, "INBOX")
        self.patch(RemoteReader, "read_inbox_id", lambda _: b"INBOX (MAILBOXID (F%d))" % inbox.id)
        self.assertEqual((await self.run_pull()).messages, 9)

    @long_test
    async def test_import_from_an_imap_server_preserves_uids_and_fetches_only_new_mail_when_repeated(self) -> None:
        await in_thread(self.fill)
        self.assertEqual((await self.run_pull(dry_run=True)).messages, 9)
        report = await self.run_pull(preserve_uids=True)
        self.assertEqual((report.messages, report.problems), (9, []))
        for name in ("INBOX", "Entwürfe/2026"):
            self.assertEqual(await self.read_mailbox(BOB, name), await self.read_mailbox(ANNA, name))
        self.assertIn("Entwürfe/2026", (await self.store.mailboxes.read_listing(self.bob)).subscriptions)

        def more() -> None:
            with self.answers.connect() as client:
                client.append("INBOX", None, None, message("New"))

        await in_thread(more)
        report = await self.run_pull(preserve_uids=True)
        self.assertEqual((report.messages, report.known), (1, 0))
        self.assertEqual(await self.read_mailbox(BOB, "INBOX"), await self.read_mailbox(ANNA, "INBOX"))

    @long_test
    async def test_imported_mailboxes_are_subscribed_if_the_old_imap_server_lists_no_subscriptions(self) -> None:
        def prepare() -> None:
            with self.answers.connect() as client:
                client.create("Clients")
                for line in client.lsub()[1]:
                    client.unsubscribe(line.rpartition(b" ")[2].decode())

        await in_thread(prepare)
        self.assertEqual((await self.run_pull()).problems, [])
        self.assertIn("Clients", (await self.store.mailboxes.read_listing(self.bob)).subscriptions)

    @long_test
    async def test_second_import_from_an_imap_server_merges_remote_and_local_flag_changes(self) -> None:
        await in_thread(self.fill)
        await self.run_pull()
        inbox = (await self.store.mailboxes.find(self.bob, "INBOX")).id
        await self.store.messages.store_flags(inbox, [FlagChange((3,), FlagChangeMode.ADD, FLAGGED, ("Mine",))])

        def change() -> None:
            with self.answers.connect() as client:
                client.select("INBOX")
                client.uid("STORE", "11:12", "-FLAGS", r"(\Seen)")
                client.uid("STORE", "12", "+FLAGS", "(Urgent)")
                client.uid("STORE", "13", "+FLAGS", r"(\Deleted)")
                client.expunge()
                client.delete('"Entw&APw-rfe/2026"')

        await in_thread(change)
        report = await self.run_pull()
        self.assertEqual((report.messages, report.flagged, report.deleted, report.problems), (0, 2, 0, []))
        _, _, uids, flags, keywords, _ = await self.read_mailbox(BOB, "INBOX")
        self.assertEqual((len(uids), flags[:5]), (8, [SEEN, SEEN, FLAGGED, 0, SEEN]))
        self.assertEqual((keywords[3], keywords[4]), (("Work", "Mine"), ("Work", "Urgent")))
        report = await self.run_pull(delete=True)
        self.assertEqual((report.messages, report.flagged, report.deleted), (0, 0, 2))
        self.assertEqual((await self.read_mailbox(BOB, "INBOX"))[2], [1, 2, 3, 4, 6, 7, 8])
        self.assertNotIn(
            "Entwürfe/2026", [row.name for row in (await self.store.mailboxes.read_listing(self.bob)).mailboxes]
        )

    @long_test
    async def test_repeated_import_from_an_imap_server_adds_no_duplicates_even_without_saved_progress(self) -> None:
        await in_thread(self.fill)
        await self.run_pull()
        self.sql("DELETE FROM import_progress")
        report = await self.run_pull()
        self.assertEqual((report.messages, report.known), (0, 9))

    @long_test
    async def test_continuous_import_from_an_imap_server_counts_only_new_mail_in_its_second_report(self) -> None:
        await in_thread(self.fill)
        server = RemoteAccount(host=HOST, port=self.port, tls="none", secret=Secret(PASSWORD))
        objects = DirectoryObjectStore(self.state / "other", reactor=reactor)
        self.addCleanup(objects.close)
        reports: list[AccountReport] = []
        here, configuration = OpenStores(self.store, objects), parse_configuration(self.text())

        async def pull() -> None:
            async with open_bulk_run(here, configuration, reactor, on_report=reports.append) as run:
                await pull_accounts(run, [(BOB, ANNA)], server, PullOptions(size_max=100_000), every=0.05)

        going = aio.start(pull())
        await self.until(lambda: len(reports) == 1)

        def more() -> None:
            with self.answers.connect() as client:
                client.append("INBOX", None, None, message("New"))

        await in_thread(more)
        await self.until(lambda: len(reports) == 2)
        self.assertEqual([report.messages for report in reports], [9, 1])
        going.cancel()
        with self.assertRaises(CancelledError):
            await going

    @long_test
    async def test_import_from_an_imap_server_reports_a_refused_login_and_an_untrusted_certificate(self) -> None:
        report = await self.run_pull(secret=Secret("wrong"))
        self.assertRegex(report.problems[0], f"{HOST} does not let {ANNA} in: ")
        report = await self.run_pull(tls="implicit", port=self.answers.ports["imaps"])
        self.assertRegex(report.problems[0], "is not trusted: .*; --ca-file names one to trust")


class GmailPullTests(PullCase):
    """Mail comes from a server that has labels."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.gmail = Gmail(("Caf&AOk-", "Work/To do"))
        self.gmail.__enter__()
        self.addCleanup(self.gmail.__exit__)
        self.port = self.gmail.port

    async def pull(self, **chosen: Any) -> AccountReport:
        """Take over what the labels show."""
        return await self.run_pull(**{"oauth": True, "secret": Secret(TOKEN), "delete": True} | chosen)

    async def subjects(self) -> dict[str, set[str]]:
        """Return what is in Bob's mailboxes."""
        found: dict[str, set[str]] = {}
        for row in (await self.store.mailboxes.read_listing(self.bob)).mailboxes:
            uids = (await self.store.mailboxes.open(self.bob, row.name, claim_recent=False)).columns.uids
            for message_ in await self.store.messages.fetch(row.id, uids, FetchWant.HEADER):
                header = (message_.header or b"").decode()
                found.setdefault(row.name, set()).add(header.partition("Subject: ")[2].partition("\r\n")[0])
        return found

    @long_test
    async def test_gmail_import_turns_labels_into_mailboxes_and_archives_unlabelled_mail(self) -> None:
        gmail = self.gmail
        both = gmail.add(message("both"), "\\Inbox", "Work/To do", "Important")
        gmail.add(message("sent"), "\\Sent", flags=("\\Seen",))
        archived = gmail.add(message("archived"), "\\Starred", "Important", flags=("\\Flagged",))
        gmail.add(message("hidden"), "Not in IMAP")
        gmail.add(message("cafe"), "Caf&AOk-")
        gmail.add(message("deleted"), "\\Trash")
        report = await self.pull(secret=Secret("ya29.stale"))
        self.assertRegex(report.problems[0], "does not let .* in: .*Invalid credentials")
        report = await self.pull()
        self.assertEqual((report.messages, report.problems), (7, []))
        expected = {
            **{"INBOX": {"both"}, "Work/To do": {"both"}, "Sent": {"sent"}, "Archive": {"archived", "hidden"}},
            **{"Café": {"cafe"}, "Trash": {"deleted"}},
        }
        self.assertEqual(await self.subjects(), expected)
        # Archiving removes the last label, and adding a label removes a message from the archive.
        both.labels -= {"\\Inbox", "Work/To do"}
        both.flags.add("\\Seen")
        archived.labels.add("\\Inbox")
        gmail.changed()
        report = await self.pull()
        self.assertEqual((report.messages, report.deleted, report.problems), (2, 3, []))
        expected |= {"INBOX": {"archived"}, "Archive": {"both", "hidden"}}
        del expected["Work/To do"]
        self.assertEqual(await self.subjects(), expected)
        self.assertCountEqual(gmail.downloads, gmail.mails)
        self.assertEqual(report.open_balance().verdict, "Nothing exists only at the source, except any filter scripts.")
        self.assertTrue([command for command in gmail.asked if "CHANGEDSINCE" in command])
        # Nothing has changed, so mailboxes are opened but no UID command is sent.
        gmail.asked.clear()
        self.assertEqual((await self.pull()).messages, 0)
        self.assertFalse([command for command in gmail.asked if command.startswith("UID")])

    @long_test
    async def test_message_that_was_deleted_here_does_not_return_when_gmail_archives_it(self) -> None:
        mail = self.gmail.add(message("read"), "\\Inbox")
        await self.pull()
        await self.store.messages.remove((await self.store.mailboxes.find(self.bob, "INBOX")).id, [1], IMPORT_ACTOR)
        mail.labels.clear()
        self.gmail.changed()
        self.assertEqual(((await self.pull()).problems, await self.subjects()), ([], {}))

    @long_test
    async def test_gmail_without_its_mailbox_of_all_mail_may_hide_mail(self) -> None:
        del self.gmail.mailboxes["[Gmail]/All Mail"]
        self.assertTrue((await self.pull()).open_balance().may_hide_mail)
