"""A mailbox is written as a folder of a Maildir."""

from pathlib import Path

from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.storage.interfaces.model import Actor, FlagChange, NewMailbox
from tests.contract.mail import new_message
from tests.integration.admin.dovecot_maildir import contents, mail
from tests.unit.migration.maildir.account import ANN, AccountCase

INBOX = "."


class LateMailTests(AccountCase):
    """Mail that still arrives here after its account has gone back to Dovecot."""

    def setUp(self) -> None:
        super().setUp()
        self.made.add("", mail("From before"), 1, "S")
        self.import_maildir(preserve_uids=True)
        self.deliver_messages("INBOX", "Written with the others")
        self.export_maildir(returns=True)

    def deliver_messages(self, mailbox: str, *subjects: str) -> None:
        """Deliver messages."""
        self.get_result(self.store.messages.insert([new_message(self.row(mailbox).id, mail(one)) for one in subjects]))

    def subjects(self, folder: str = "") -> list[str]:
        """Return the subjects of all messages of a folder in the Maildir."""
        files = [file for name in ("cur", "new") for file in Path(self.made.path, folder, name).iterdir()]
        return sorted(file.read_text().partition("Subject: ")[2].partition("\n")[0] for file in files)

    def test_maildir_export_after_switching_to_dovecot_writes_only_the_missing_messages(self) -> None:
        self.deliver_messages("INBOX", "Late")
        report = self.export_maildir(is_after_move=True)
        self.assertEqual((report.messages, report.problems), (1, []))
        self.assertEqual(self.subjects(), ["From before", "Late", "Written with the others"])
        self.assertEqual(self.export_maildir(is_after_move=True).messages, 0)

    def test_maildir_export_to_an_existing_maildir_creates_a_folder_for_a_new_mailbox(self) -> None:
        self.get_result(self.store.mailboxes.create(self.account.id, NewMailbox("Work/2026")))
        self.deliver_messages("Work/2026", "Filed late")
        self.assertEqual(self.export_maildir(is_after_move=True).messages, 1)
        self.assertEqual(self.subjects(".Work.2026"), ["Filed late"])

    def test_maildir_export_leaves_existing_messages_unchanged_once_dovecot_serves_the_account(self) -> None:
        before = contents(self.made.path)[INBOX]
        inbox = self.row()
        self.get_result(self.store.messages.store_flags(inbox.id, [FlagChange((1,), FlagChangeMode.REMOVE, SEEN, ())]))
        self.get_result(self.store.messages.remove(inbox.id, [2], Actor(self.account.id, ANN, "imap", "")))
        report = self.export_maildir(is_after_move=True)
        self.assertEqual((report.messages, report.flagged, report.deleted), (0, 0, 0))
        self.assertEqual(contents(self.made.path)[INBOX], before)
