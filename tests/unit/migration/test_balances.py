"""The balances of imports from Maildirs and from files."""

import tarfile
from typing import Any

from sora.admin.migration.bulk_command import format_balance
from sora.core.mailbox.flags import SEEN
from sora.core.mailbox.quota import QuotaLimits
from sora.mail.account_report import AccountReport
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.mail_files.import_run import FileImportOptions, import_mail_files
from sora.migration.maildir.import_account import import_maildir
from sora.migration.maildir.import_options import ImportOptions
from tests.integration.admin.dovecot_maildir import mail
from tests.unit.migration.maildir.account import ANN, AccountCase


class MaildirBalanceTests(AccountCase):
    """The Maildir has two messages in INBOX and one in Work."""

    def setUp(self) -> None:
        super().setUp()
        self.made.mailbox(".Work", 1_600_000_002, uid_next=1)
        for folder, uid in (("", 1), ("", 2), (".Work", 1)):
            self.made.add(folder, mail(f"{folder} {uid}"), uid, "")

    def run_import(self, **options: Any) -> AccountReport:
        run, chosen = self.make_run(), ImportOptions(**{"size_max": 1_000} | options)
        return self.get_result(
            run.run_for_account(ANN, str(self.made.path), lambda report: import_maildir(run, chosen, report))
        )

    def test_dry_run_finds_the_copies_even_without_the_state_database(self) -> None:
        self.assert_balance(self.run_import(dry_run=True), source=3, missing=3)
        self.assert_balance(self.run_import(clean=True), source=3, here=3)
        self.assert_balance(self.run_import(dry_run=True), source=3, here=3)

    def test_balance_names_what_the_options_leave_out(self) -> None:
        expected = [
            "messages: 3 at the source, 2 here, 1 left out, 0 missing",
            "mailboxes: 2 at the source, 1 here, 1 left out, 0 missing",
            "left out: Work (1 messages, 1 mailboxes): not chosen by the options",
            "Nothing exists only at the source, except 1 messages left out (a wider --mailbox-filter brings them) "
            "and any filter scripts.",
        ]
        self.assertEqual(format_balance(self.run_import(patterns=("INBOX",)).open_balance()), expected)

    def test_mail_beyond_the_quota_is_missing(self) -> None:
        self.get_result(self.store.quotas.set_limits(self.account.id, QuotaLimits(messages=1)))
        self.assert_balance(self.run_import(), source=3, here=1, missing=2)

    def test_changes_here_bring_no_mail_twice_or_back(self) -> None:
        self.run_import()
        self.get_result(self.store.mailboxes.rename(self.account.id, "Work", "Job"))
        self.get_result(self.store.messages.remove(self.row().id, [1], IMPORT_ACTOR))
        self.made.add(".Work", mail("New"), 2, "")
        self.assert_balance(self.run_import(delete=True), source=4, here=3, left_out=1)
        self.assertEqual(self.count_mail(), {"INBOX": 1, "Job": 2})

    def test_new_mail_does_not_follow_its_mailbox_into_the_trash(self) -> None:
        self.run_import()
        self.get_result(self.store.mailboxes.rename(self.account.id, "Work", "Trash/Work"))
        self.made.add(".Work", mail("New"), 2, "")
        self.assert_balance(self.run_import(), source=4, here=4)
        self.assertEqual(self.count_mail(), {"INBOX": 2, "Trash/Work": 1, "Work": 2})

    def test_invalid_script_is_missing(self) -> None:
        (self.made.path / "bad.sieve").write_text("nonsense")
        balance = self.run_import(sieve_path=str(self.made.path)).open_balance()
        self.assertEqual(balance.verdict, "1 filter scripts exist only at the source.")

    def test_import_with_a_problem_is_incomplete_even_if_the_numbers_agree(self) -> None:
        report = AccountReport(ANN, "there", problems=["the password is refused"])
        balance = report.open_balance()
        report.close_balance()
        self.assertFalse(balance.is_complete)

    def test_mail_that_is_missing_without_a_known_reason_is_a_problem(self) -> None:
        report = AccountReport(ANN, "there")
        report.open_balance().messages.source = 2
        report.close_balance()
        self.assertEqual(report.problems, ["there: 2 messages were not copied: repeat the command"])


class FileBalanceTests(AccountCase):
    """A folder Work has a short and a long message."""

    def setUp(self) -> None:
        super().setUp()
        self.folder = self.made.path / "files"
        (self.folder / "Work").mkdir(parents=True)
        (self.folder / "Work/1.eml").write_bytes(mail("short"))
        (self.folder / "Work/2.eml").write_bytes(mail("long") + b"x" * 500)

    def run_import(self, **options: Any) -> AccountReport:
        run, chosen = self.make_run(), FileImportOptions(**{"size_max": 1_000} | options)
        return self.get_result(
            run.run_for_account(ANN, str(self.folder), lambda report: import_mail_files(run, chosen, report))
        )

    def test_message_without_status_is_unread_if_any_message_of_its_mbox_has_one(self) -> None:
        files = {"Late": ("", "", "Status: RO\n", ""), "Archive": ("", ""), "Replied": ("", "X-Status: A\n")}
        separator = "From kim@example.net Tue Mar  3 10:00:00 2026"
        with tarfile.open(self.folder / "mail.tar.gz", "w:gz") as archive:
            for name, fields in files.items():
                texts = (
                    f"{separator}\nSubject: {number}\n{one}\nStatus: text\n\n" for number, one in enumerate(fields)
                )
                (self.made.path / name).write_text("".join(texts))
                archive.add(self.made.path / name, name)
        [remark] = self.run_import().remarks
        self.assertRegex(remark, r"^[^,]*Archive: no message has a Status field")
        importer = self.make_run().make_importer(self.account)
        flags = {name: self.get_result(importer.read_flags(self.row(name))) for name in files}
        seen = {name: [bool(found[uid][0] & SEEN) for uid in sorted(found)] for name, found in flags.items()}
        self.assertEqual(seen, {"Late": [False, False, True, False], "Archive": [True] * 2, "Replied": [False] * 2})

    def test_dry_run_compares_the_files_with_the_account(self) -> None:
        self.assert_balance(self.run_import(dry_run=True), source=2, missing=2)
        self.assert_balance(self.run_import(size_max=500), source=2, here=1, missing=1)
        self.assert_balance(self.run_import(dry_run=True), source=2, here=1, missing=1)

    def test_renamed_mailbox_is_not_filled_twice(self) -> None:
        self.run_import(size_max=500)
        self.get_result(self.store.mailboxes.rename(self.account.id, "Work", "Job"))
        self.assert_balance(self.run_import(), source=2, here=2)
        self.assertEqual(self.count_mail(), {"Job": 2})

    def test_new_mail_does_not_follow_its_mailbox_into_the_trash(self) -> None:
        self.run_import(size_max=500)
        self.get_result(self.store.mailboxes.rename(self.account.id, "Work", "Trash/Work"))
        self.assert_balance(self.run_import(), source=2, here=2)
        self.assertEqual(self.count_mail(), {"Trash/Work": 1, "Work": 2})

    def test_unreadable_file_may_hide_mail(self) -> None:
        (self.folder / "old.pst").write_bytes(b"!BDN")
        self.assertIn("may exist only at the source", self.run_import().open_balance().verdict)

    def test_other_files_are_counted_and_leave_the_import_complete(self) -> None:
        (self.folder / "Work.mozmsgs").mkdir()
        (self.folder / "Work.mozmsgs/1.wdseml").write_bytes(b"From: a@example.org\nDate: today\n\nThe begin")
        (self.folder / "All Contacts.vcf").write_bytes(b"BEGIN:VCARD\r\n")
        (self.folder / "Envelope Index").write_bytes(b"SQLite format 3\0")
        self.assert_balance(report := self.run_import(), source=2, here=2)
        self.assertIn("3 files left out (no mail)", report.open_balance().verdict)

    def test_mailboxes_and_unreadable_files_can_be_excluded(self) -> None:
        (self.folder / "old.pst").write_bytes(b"!BDN")
        self.assert_balance(self.run_import(excluded=("Work", "*.pst")), source=2, left_out=2)
        self.assertEqual(self.count_mail(), {})

    def test_folder_of_readpst_that_version_1_2_has_imported_is_not_copied_twice(self) -> None:
        (self.folder / "Work/mbox").write_bytes(b"From - Mon Jan 05 10:00:00 2026\r\n" + mail("third"))
        self.run_import(into="Work/mbox")
        self.assertEqual(self.run_import().known, 1)
