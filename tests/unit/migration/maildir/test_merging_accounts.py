"""An export that is imported into another account, and an import beside a user who works."""

from typing import Any

from sora.mail.account_report import AccountReport
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.maildir.import_account import import_maildir
from sora.migration.maildir.import_mailbox import MailboxImport
from sora.migration.maildir.import_options import ImportOptions
from sora.migration.maildir.state_database import FILE_NAME, remove_state
from sora.storage.interfaces.model import NewMailbox
from tests.contract.mail import message, new_message
from tests.integration.admin.dovecot_maildir import mail
from tests.unit.migration.maildir.account import AccountCase

BOB = "bob@example.org"


class MergeTests(AccountCase):
    def merge_into_bob(self, **options: Any) -> None:
        """Import Ann's export. Afterwards, the methods of the test read Bob's account."""
        self.get_result(self.store.accounts.create(BOB, "x", DEFAULT_MAILBOXES))
        remove_state(self.made.path / FILE_NAME)
        report = AccountReport(BOB, str(self.made.path))
        self.get_result(import_maildir(self.make_run(), ImportOptions(size_max=100_000, **options), report))
        self.assertEqual(report.problems, [])
        self.account = self.get_result(self.store.accounts.read_account(BOB))

    def export_held_mail(self) -> None:
        own = self.get_result(self.store.mailboxes.create(self.account.id, NewMailbox("Deleted on hold")))
        for mailbox in (self.row().id, own.id):
            self.get_result(self.store.messages.insert([new_message(mailbox, message(f"in {mailbox}"))]))
        self.get_result(self.store.recoveries.set_hold(self.account.id, "case 17"))
        self.get_result(self.store.messages.remove(self.row().id, [1], IMPORT_ACTOR))
        self.export_maildir(with_held_mail=True)

    def test_held_mail_is_left_out_also_by_a_wide_filter_and_an_own_folder_of_that_name_is_not(self) -> None:
        self.export_held_mail()
        self.merge_into_bob(patterns=("*",))
        self.assertEqual(self.count_mail(), {"Deleted on hold": 1})

    def test_auditor_gets_the_held_mail_by_naming_its_folder(self) -> None:
        self.export_held_mail()
        self.merge_into_bob(patterns=("Deleted on hold_/*",))
        self.assertEqual(self.count_mail(), {"Deleted on hold_/INBOX": 1})

    def test_more_keywords_than_a_maildir_has_letters_arrive(self) -> None:
        labels = [(f"label{number}", "common") for number in range(30)]
        messages = [new_message(self.row().id, message(words[0]), keywords=words) for words in labels]
        self.get_result(self.store.messages.insert(messages))
        self.export_maildir()
        self.merge_into_bob()
        opened = self.get_result(self.store.mailboxes.open(self.account.id, "INBOX", claim_recent=False))
        self.assertCountEqual(map(set, opened.columns.keywords.values()), map(set, labels))


class RenamingTests(AccountCase):
    def test_folder_that_is_renamed_during_an_import_does_not_return(self) -> None:
        self.made.mailbox(".Work", 1_600_000_002, uid_next=1)
        self.made.add(".Work", mail("One"), 1, "")
        self.import_maildir()
        self.made.add(".Work", mail("Two"), 2, "")
        import_mailbox = MailboxImport.import_mailbox

        async def rename_and_import(work: MailboxImport, row: Any) -> None:
            renaming.restore()
            await self.store.mailboxes.rename(self.account.id, "Work", "Job")
            await import_mailbox(work, row)

        renaming = self.patch(MailboxImport, "import_mailbox", rename_and_import)
        self.import_maildir()
        self.assertEqual(self.count_mail(), {"Job": 2})
