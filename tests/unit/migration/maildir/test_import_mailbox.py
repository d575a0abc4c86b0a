"""Tests of importing a Maildir folder as a mailbox."""

import shutil
from pathlib import Path

from sora.core.mailbox.flags import FLAGGED, SEEN, FlagChangeMode
from sora.mail.storing.importing import IMPORT_ACTOR
from sora.migration.maildir import import_mailbox, reading
from sora.migration.maildir.state_database import MaildirStateDatabase
from sora.storage.interfaces.model import FlagChange
from tests.integration.admin.dovecot_maildir import mail
from tests.unit.migration.maildir.account import AccountCase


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


class LiveMaildirTests(AccountCase):
    """Dovecot delivers during the import."""

    def test_message_that_arrives_between_the_listing_and_the_uid_list_keeps_its_uid(self) -> None:
        self.made.add("", mail("One"), 1, "S")
        read_file, arriving = reading.read_control_file, [2]

        def deliver_and_read(name: str, *, within: int) -> bytes:
            while arriving:
                self.made.add("", mail("Two"), arriving.pop(), None)
            return read_file(name, within=within)

        self.patch(reading, "read_control_file", deliver_and_read)
        for _ in range(2):
            self.import_maildir(preserve_uids=True, is_part_of_move=True)
        columns = self.get_result(self.store.mailboxes.open(self.account.id, "INBOX", claim_recent=False)).columns
        self.assertEqual(list(columns.uids), [1, 2])


class KilledRunTests(AccountCase):
    """A run has changed one side, and was killed before it recorded that."""

    def add_flags(self, bits: int, *keywords: str) -> None:
        self.get_result(
            self.store.messages.store_flags(self.row().id, [FlagChange((1,), FlagChangeMode.ADD, bits, keywords)])
        )

    def read_flags(self) -> tuple[list[int], object]:
        columns = self.get_result(self.store.mailboxes.open(self.account.id, "INBOX", claim_recent=False)).columns
        return list(columns.flags), columns.keywords

    def test_move_takes_back_a_flag_that_dovecot_has_removed_again_and_keeps_keywords_without_letters(self) -> None:
        self.made.add("", mail("One"), 1, "F")
        self.import_maildir(preserve_uids=True, is_part_of_move=True)
        self.add_flags(SEEN, "Unlettered")
        self.made.add("", mail("Two"), 2, "")
        self.assertEqual(self.import_maildir(preserve_uids=True, is_part_of_move=True).flagged, 1)
        self.assertEqual(self.read_flags(), ([FLAGGED, 0], {1: ("Unlettered",)}))

    def test_message_that_was_stored_but_not_recorded_is_deleted_with_its_file(self) -> None:
        gone = self.made.add("", mail("One"), 1, "")
        self.made.add("", mail("Two"), 2, "F")
        killing = self.patch(MaildirStateDatabase, "record_messages", lambda *_: 1 / 0)
        self.assertRaises(self.failureException, self.import_maildir, preserve_uids=True, delete=True)
        killing.restore()
        self.assertEqual(self.row().messages, 2)
        gone.unlink()
        self.assertEqual(self.import_maildir(preserve_uids=True, delete=True).deleted, 1)
        self.assertEqual(self.read_flags(), ([FLAGGED], {}))

    def test_message_that_returns_in_sora_is_not_taken_for_the_one_that_a_killed_run_has_stored(self) -> None:
        file = self.made.add("", mail("One"), 1, "")
        killing = self.patch(MaildirStateDatabase, "record_messages", lambda *_: 1 / 0)
        self.assertRaises(self.failureException, self.import_maildir, preserve_uids=True)
        killing.restore()
        self.get_result(self.store.messages.copy(self.row().id, [1], self.row("Trash").id))
        file.unlink()
        self.assertEqual(self.import_maildir(preserve_uids=True, delete=True).deleted, 1)
        self.get_result(self.store.messages.move(self.row("Trash").id, [1], self.row().id, IMPORT_ACTOR))
        self.assertEqual((self.import_maildir(preserve_uids=True, delete=True).deleted, self.row().messages), (0, 1))

    def test_export_writes_no_second_file_for_a_message_that_was_stored_but_not_recorded(self) -> None:
        file = self.made.add("", mail("One"), 1, "")
        killing = self.patch(MaildirStateDatabase, "record_messages", lambda *_: 1 / 0)
        self.assertRaises(self.failureException, self.import_maildir, preserve_uids=True)
        killing.restore()
        self.assertEqual((self.row().messages, self.export_maildir().messages), (1, 0))
        self.assertEqual([*self.made.path.glob("cur/*"), *self.made.path.glob("new/*")], [file])

    def test_export_records_a_renamed_file_so_that_the_next_import_sees_its_flag_removed(self) -> None:
        unseen = self.made.add("", mail("One"), 1, "")
        self.import_maildir(preserve_uids=True)
        self.add_flags(SEEN)
        seen = unseen.rename(f"{unseen}S")
        self.export_maildir()
        seen.rename(unseen)
        self.import_maildir(preserve_uids=True)
        self.assertEqual(self.read_flags(), ([0], {}))


class VanishedFileTests(AccountCase):
    """An import with `--delete` after files have vanished from the Maildir."""

    def test_message_stays_if_an_export_has_written_another_file_for_it(self) -> None:
        file = self.made.add("", mail("One"), 1, "")
        self.import_maildir(preserve_uids=True)
        file.unlink()
        self.assertEqual(self.export_maildir().messages, 1)
        self.assertEqual((self.import_maildir(preserve_uids=True, delete=True).deleted, self.row().messages), (0, 1))

    def test_exported_file_that_is_moved_to_a_mailbox_with_the_same_uid_validity_is_imported(self) -> None:
        self.move_exported_file()
        self.import_maildir(preserve_uids=True, delete=True)
        self.assertEqual((self.row().messages, self.row("Work").messages), (0, 2))

    def test_export_takes_no_file_from_a_mailbox_with_the_same_uid_validity_for_its_message(self) -> None:
        self.move_exported_file().unlink()
        self.assertEqual(self.export_maildir(patterns=("Work",)).messages, 1)

    def move_exported_file(self) -> Path:
        """Move an exported file from INBOX to Work, and return the file that has the same numbers there."""
        work = self.made.mailbox(".Work", 1_600_000_001, uid_next=1)
        first, second = self.made.add("", mail("One"), 1, ""), self.made.add(".Work", mail("Two"), 1, "")
        self.import_maildir(preserve_uids=True)
        first.unlink()
        self.export_maildir()
        [exported] = self.made.path.glob("*/*.sora*")
        exported.rename(work / "cur" / exported.name)
        return second

    def import_parent_and_child(self) -> Path:
        """Import two mailboxes with a message in each, and return the folder of the parent."""
        for number, folder in enumerate((".Work", ".Work.Old")):
            self.made.mailbox(folder, 1_600_000_002 + number, uid_next=1)
            self.made.add(folder, mail(folder), 1, "")
        self.import_maildir(preserve_uids=True)
        return self.made.path / ".Work"

    def test_deleted_mailbox_loses_its_messages_although_its_child_remains(self) -> None:
        shutil.rmtree(self.import_parent_and_child())
        self.assertEqual(self.import_maildir(preserve_uids=True, delete=True).deleted, 1)
        self.assertEqual((self.row("Work").messages, self.row("Work/Old").messages), (0, 1))

    def test_folder_that_returns_after_a_killed_run_has_emptied_its_mailbox_is_copied_again(self) -> None:
        self.patch(import_mailbox, "make_signature", lambda *_: "unchanged")
        folder = self.import_parent_and_child()
        away = folder.rename(self.made.path / "tmp" / "away")
        killing = self.patch(MaildirStateDatabase, "forget_files", lambda *_: 1 / 0)
        self.assertRaises(self.failureException, self.import_maildir, preserve_uids=True, delete=True)
        killing.restore()
        self.assertEqual(self.row("Work").messages, 0)
        away.rename(folder)
        self.import_maildir(preserve_uids=True, delete=True)
        self.assertEqual(self.row("Work").messages, 1)


class ReturningMessageTests(AccountCase):
    """A user moves a message to another mailbox and back while the account moves. Dovecot gives it a new UID."""

    def run_pass(self) -> list[int]:
        """Import as a move does, and return the UIDs of INBOX."""
        self.import_maildir(preserve_uids=True, delete=True, is_part_of_move=True)
        return list(
            self.get_result(self.store.mailboxes.open(self.account.id, "INBOX", claim_recent=False)).columns.uids
        )

    def run_killed_pass(self, step: str) -> None:
        """Run a pass that ends when it calls a method of the state database."""
        killing = self.patch(MaildirStateDatabase, step, lambda *_: 1 / 0)
        self.assertRaises(self.failureException, self.run_pass)
        killing.restore()

    def give_uid(self, file: Path, uid: int) -> None:
        with (self.made.path / "dovecot-uidlist").open("a") as lines:
            lines.write(f"{uid} :{file.name.partition(':')[0]}\n")

    def test_message_that_returns_between_two_passes_gets_the_uid_that_clients_know(self) -> None:
        file = self.made.add("", mail("One"), 1, "")
        self.run_pass()
        self.give_uid(file, 500)
        self.assertEqual([self.run_pass(), self.run_pass()], [[500], [500]])

    def test_message_that_returns_after_a_killed_pass_has_deleted_it_is_copied_again(self) -> None:
        file = self.made.add("", mail("One"), 1, "")
        self.run_pass()
        away = file.rename(self.made.path / "tmp" / file.name)
        self.run_killed_pass("forget_files")
        self.assertEqual(self.row().messages, 0)
        away.rename(file)
        self.assertEqual(len(self.run_pass()), 1)

    def test_message_that_returns_under_another_file_name_is_not_deleted_with_its_old_file(self) -> None:
        file = self.made.add("", mail("One"), 1, "", arrived=1_600_000_000)
        self.run_killed_pass("record_messages")
        file.unlink()
        self.made.add("", mail("One"), 500, "", arrived=1_600_000_000)
        self.assertEqual(self.run_pass(), [500])


class RestoredDatabaseTests(AccountCase):
    """The account has lost a copied message, as by a restore, which also raises UIDNEXT."""

    def test_move_copies_the_message_again_although_its_folder_is_unchanged(self) -> None:
        self.patch(import_mailbox, "make_signature", lambda *_: "unchanged")
        self.made.add("", mail("One"), 1, "")
        self.import_maildir(preserve_uids=True, delete=True, is_part_of_move=True)
        self.get_result(self.store.messages.remove(self.row().id, [1], IMPORT_ACTOR))
        passes = [self.import_maildir(preserve_uids=True, delete=True, is_part_of_move=True) for _ in range(2)]
        self.assertEqual(([report.messages for report in passes], self.row().messages), ([1, 0], 1))


class MoveWithProblemsTests(AccountCase):
    """INBOX has a file that cannot be copied, and the user refiles mail between two passes of a move."""

    def setUp(self) -> None:
        super().setUp()
        self.work = self.made.mailbox(".Work", 1_600_000_002, uid_next=1)
        self.made.add("", b"", 1, "")
        self.file = self.made.add("", mail("One"), 2, "")
        self.made.add(".Work", mail("Two"), 1, "")
        self.run_passes()

    def run_passes(self) -> None:
        for _ in range(2):
            self.assertTrue(self.import_maildir(preserve_uids=True, delete=True, is_part_of_move=True).problems)

    def move_file(self, folder: Path) -> Path:
        with (folder / "dovecot-uidlist").open("a") as lines:
            lines.write(f"500 :{self.file.name.partition(':')[0]}\n")
        return self.file.rename(folder / "cur" / self.file.name)

    def test_moved_message_is_only_in_its_new_mailbox(self) -> None:
        self.move_file(self.work)
        self.run_passes()
        self.assertEqual((self.row().messages, self.row("Work").messages), (0, 2))

    def test_message_that_was_moved_away_and_back_is_there_once(self) -> None:
        self.move_file(self.made.path)
        self.run_passes()
        self.assertEqual(self.row().messages, 1)

    def test_message_stays_if_its_moved_file_cannot_be_copied(self) -> None:
        self.move_file(self.work).write_bytes(b"")
        self.run_passes()
        self.assertEqual((self.row().messages, self.row("Work").messages), (1, 1))

    def test_message_in_two_mailboxes_stays_in_one_that_cannot_be_listed(self) -> None:
        self.made.add(".Work", mail("One"), 2, "")
        self.run_passes()
        (self.work / "cur").rename(self.work / "tmp" / "cur")
        (self.work / "cur").symlink_to("tmp/cur")
        self.run_passes()
        self.assertEqual((self.row().messages, self.row("Work").messages), (1, 2))

    def test_messages_of_a_renamed_mailbox_are_only_under_the_new_name(self) -> None:
        self.work.rename(self.made.path / ".Job")
        self.run_passes()
        self.assertEqual((self.row("Work").messages, self.row("Job").messages), (0, 1))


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
