"""Tests of importing a Maildir folder as a mailbox."""

from tests.integration.admin.dovecot_maildir import mail
from tests.unit.admin.migration.maildir.account import AccountCase


class RecentTests(AccountCase):
    r"""Which messages are \Recent: those that no program has seen elsewhere."""

    def test_maildir_import_marks_only_messages_in_the_new_folder_as_recent(self) -> None:
        for uid, letters in ((1, ""), (2, "S"), (3, None), (4, None)):
            self.made.add("", mail(f"Number {uid}"), uid, letters)
        self.import_maildir(preserve_uids=True)
        self.assertEqual((self.row().messages, self.row().recent), (4, 2))

    def test_imported_message_keeps_its_recent_flag_when_the_maildir_is_imported_again(self) -> None:
        self.made.add("", mail("New"), 1, None)
        self.import_maildir(preserve_uids=True)
        self.made.add("", mail("Seen there"), 2, "S")
        self.import_maildir(preserve_uids=True)
        self.assertEqual(self.row().recent, 2)


class KeywordTests(AccountCase):
    """Keywords of both servers."""

    def test_import_from_courier_keeps_keywords_and_imap_uids_and_pop3_uidls(self) -> None:
        file = self.made.add("", mail("One"), None, "S")
        (self.made.path / "dovecot-uidlist").unlink()
        name = file.name.partition(":")[0]
        (self.made.path / "courierimapuiddb").write_text(f"1 1400000000 9\n7 {name}\n")
        (self.made.path / "courierpop3dsizelist").write_text(f"/2 9 5\n{name} 60 3:5\n")
        (self.made.path / "courierimapkeywords").mkdir()
        (self.made.path / "courierimapkeywords" / ":list").write_text(f"Work\n\n{name}:0\n")
        self.assertEqual(self.import_maildir(preserve_uids=True).problems, [])
        inbox = self.row()
        columns = self.get_result(self.store.mailboxes.open(self.account.id, "INBOX", claim_recent=False)).columns
        self.assertEqual((inbox.uid_validity, columns.keywords), (1_400_000_000, {7: ("Work",)}))
        self.assertEqual(self.get_result(self.store.messages.read_foreign_unique_ids(inbox.id)), {7: "UID3-5"})
