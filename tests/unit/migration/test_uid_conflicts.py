"""A UID never names two messages, although sora and the source of an import both store mail."""

import re
import shutil
from pathlib import Path
from typing import Any

from sora.core.ids import UID_MAX
from sora.core.mailbox.quota import QuotaLimits
from sora.mail.storing.importing import IMPORT_ACTOR, MailboxExporter
from sora.migration.maildir import import_mailbox, unique_ids
from sora.migration.maildir.state_database import FILE_NAME, MaildirStateDatabase
from sora.migration.uid_conflicts import LATE_UID_GAP
from tests.integration.admin.dovecot_maildir import mail
from tests.unit.migration.maildir.account import ANN
from tests.unit.migration.pull.imap_service import ImapService, ServiceCase

FAR = LATE_UID_GAP
LONG_AGO = 1_500_000_000


class ConflictCase(ServiceCase):
    """Stores and reads the mail of INBOX."""

    def store_own_message(self) -> None:
        appender = self.make_run().make_appender()
        self.get_result(appender.append(self.row().id, mail("own"), account=self.account.id, address=ANN))

    def read_subjects(self) -> dict[int, str]:
        async def read_all() -> list[Any]:
            exporter = MailboxExporter(self.store.messages, self.make_run().storage.make_bulk_reader())
            return [one async for part in exporter.read_messages(self.row().id, uids) for one in part]

        uids = self.list_uids()
        return {one.uid: re.findall(r"Subject: (.*)\r", one.raw.decode())[0] for one in self.get_result(read_all())}


class MaildirConflictTests(ConflictCase):
    """Each message of the Maildir has its UID as its subject."""

    def add_files(self, *uids: int, **more: Any) -> list[Path]:
        return [self.made.add("", mail(str(uid)), uid, "", **more) for uid in uids]

    def run_round(self, **options: Any) -> dict[int, str]:
        self.assertEqual(self.import_maildir(**{"preserve_uids": True} | options).problems, [])
        return self.read_subjects()

    def test_move_restores_the_pop3_ids_that_a_killed_renumbering_has_not_set(self) -> None:
        self.add_files(1, 2)
        self.run_round(is_part_of_move=True)
        before = self.get_result(self.store.messages.read_foreign_unique_ids(self.row().id))
        self.get_result(self.store.messages.move(self.row().id, [2], self.row().id, IMPORT_ACTOR))
        self.run_round(is_part_of_move=True)
        after = self.get_result(self.store.messages.read_foreign_unique_ids(self.row().id))
        self.assertEqual([after.get(uid) for uid in self.list_uids()], [before[1], before[2]])

    def begin_conflict(self) -> list[Path]:
        """Let both sides assign UID 2 after a first round, and return the files 2 and 3."""
        self.add_files(1)
        self.run_round()
        self.store_own_message()
        return self.add_files(2, 3)

    def test_only_the_two_messages_with_the_same_uid_get_new_ones(self) -> None:
        self.begin_conflict()
        for _ in range(2):
            self.assertEqual(self.run_round(), {1: "1", 3: "3", FAR + 4: "2", FAR + 5: "own"})

    def test_own_message_keeps_a_uid_that_the_source_has_not_reached(self) -> None:
        self.add_files(1)
        self.run_round()
        self.store_own_message()
        self.assertEqual(self.run_round(), {1: "1", 2: "own"})

    def test_uid_of_a_message_that_the_source_has_deleted_again_is_not_used(self) -> None:
        self.begin_conflict()[0].unlink()
        self.assertEqual(self.run_round(again=True), {1: "1", 3: "3", FAR + 4: "own"})

    def test_later_round_without_the_option_keeps_uids_too(self) -> None:
        self.begin_conflict()
        self.assertEqual(list(self.run_round(preserve_uids=False)), [1, 3, FAR + 4, FAR + 5])

    def test_round_with_a_date_range_renumbers_own_mail_and_no_copy_of_other_dates(self) -> None:
        self.add_files(1, arrived=LONG_AGO)
        self.run_round(clean=True)
        self.store_own_message()
        self.add_files(2, arrived=LONG_AGO)
        self.assertEqual(self.run_round(since=self.account.created_at), {1: "1", FAR + 3: "own"})

    def test_copy_of_a_deleted_message_keeps_its_uid_without_a_record(self) -> None:
        files = self.add_files(1, 2, 3)
        self.run_round()
        files[2].unlink()
        self.run_round(again=True)
        (self.made.path / FILE_NAME).unlink()
        self.run_round()
        self.add_files(4)
        self.assertEqual(list(self.run_round()), [1, 2, 3, 4])

    def test_import_of_a_partial_export_renumbers_nothing(self) -> None:
        self.store_own_message()
        (self.made.path / "dovecot-uidlist").unlink()
        self.export_maildir(until=self.account.created_at.replace(year=2000))
        self.assertEqual(self.run_round(), {1: "own"})

    def test_mail_of_a_replaced_folder_avoids_the_later_uids_of_the_former_one(self) -> None:
        self.add_files(1)
        self.run_round()
        for name in ("cur", "new", "tmp"):
            shutil.rmtree(self.made.path / name)
        self.made.mailbox("", 1_600_000_002, uid_next=1)
        self.made.add("", mail("new"), 1, "S")
        self.assertEqual(self.run_round(), {1: "1", FAR + 2: "new"})

    def shift_messages(self) -> list[Path]:
        """Let a message arrive in sora during the first round, so that the copies of 1 and 2 get the UIDs 2 and 3."""
        insert = import_mailbox.MailboxImport._insert_messages

        def store_and_insert(*arguments: Any) -> Any:
            patch.restore()
            self.store_own_message()
            return insert(*arguments)

        patch = self.patch(import_mailbox.MailboxImport, "_insert_messages", store_and_insert)
        return self.add_files(1, 2)

    def test_copies_that_shift_during_a_round_are_renumbered_and_still_follow_their_files(self) -> None:
        files = self.shift_messages()
        self.assertEqual(self.run_round(), {FAR + 3: "own", FAR + 4: "1", FAR + 5: "2"})
        files[0].unlink()
        self.assertEqual(self.run_round(delete=True), {FAR + 3: "own", FAR + 5: "2"})

    def test_move_that_is_killed_after_renumbering_copies_nothing_twice(self) -> None:
        self.shift_messages()
        killing = self.patch(MaildirStateDatabase, "record_uids", lambda *_: 1 / 0)
        self.assertRaises(self.failureException, self.run_round, is_part_of_move=True, delete=True)
        killing.restore()
        self.assertEqual(list(self.run_round(is_part_of_move=True, delete=True).values()), ["own", "1", "2"])

    def test_round_that_is_killed_before_renumbering_is_completed_by_the_next(self) -> None:
        self.begin_conflict()[0].unlink()
        killing = self.patch(import_mailbox, "renumber_messages", lambda *_: 1 / 0)
        self.assertRaises(self.failureException, self.run_round)
        killing.restore()
        self.assertEqual(self.run_round(), {1: "1", 3: "3", FAR + 4: "own"})

    def test_switch_of_a_full_account_leaves_no_conflict(self) -> None:
        self.begin_conflict()
        self.get_result(self.store.quotas.set_limits(self.account.id, QuotaLimits(messages=2)))
        self.assertRaises(self.failureException, self.run_round, is_part_of_move=True, is_switching=True)
        self.assertEqual(self.read_subjects(), {1: "1", FAR + 4: "own"})

    def test_uids_remain_near_the_end_of_their_range(self) -> None:
        self.add_files(first := UID_MAX - 1_002)
        self.run_round()
        self.store_own_message()
        self.add_files(first + 1)
        for _ in range(2):
            self.assertEqual(self.run_round(), {first: str(first), UID_MAX - 500: str(first + 1), UID_MAX - 499: "own"})

    def read_unique_ids(self) -> list[str]:
        foreign = self.get_result(self.store.messages.read_foreign_unique_ids(self.row().id))
        return [foreign.get(uid, f"1600000001.{uid}") for uid in self.list_uids()]

    def test_pop3_unique_ids_stay(self) -> None:
        self.shift_messages()
        self.run_round()
        self.assertEqual(self.read_unique_ids(), ["1600000001.1", "000000015f5e1001", "000000025f5e1001"])

    def test_own_message_gives_up_a_pop3_unique_id_that_the_source_has_made_too(self) -> None:
        self.shift_messages()
        self.run_round(make_unique_id=unique_ids.make_unique_id_maker("%v.%u"))
        self.assertEqual(self.read_unique_ids(), [f"1600000001.{uid}" for uid in (FAR + 3, 1, 2)])


class PullConflictTests(ConflictCase):
    """The first pull has copied UID 1."""

    def setUp(self) -> None:
        super().setUp()
        self.pull(ImapService(INBOX=[1]), preserve_uids=True)

    def test_only_the_two_messages_with_the_same_uid_get_new_ones(self) -> None:
        self.store_own_message()
        for _ in range(2):
            self.assert_balance(self.pull(ImapService(INBOX=[1, 2, 3]), preserve_uids=True), source=3, here=3)
            self.assertEqual((self.list_uids(), self.read_subjects()[FAR + 5]), ([1, 3, FAR + 4, FAR + 5], "own"))

    def test_uid_of_a_message_that_the_source_has_deleted_again_is_not_used(self) -> None:
        self.store_own_message()
        self.pull(ImapService(INBOX=[1, 3]))
        self.assertEqual(self.list_uids(), [1, 3, FAR + 4])

    def test_copy_of_a_deleted_message_keeps_its_uid_in_a_forced_run(self) -> None:
        for again in (True, False):
            self.pull(ImapService(INBOX=[2]), preserve_uids=True, again=again)
        self.assertEqual(self.list_uids(), [1, 2])

    def test_renumbered_copy_from_a_second_source_keeps_its_record(self) -> None:
        second = ImapService(INBOX=[7])
        second.uid_validity += 1
        self.pull(second, "other")
        self.pull(ImapService(INBOX=[1, 2]), preserve_uids=True)
        self.assert_balance(self.pull(second, "other"), source=1, here=1)
        self.assertEqual(self.list_uids(), [1, FAR + 3, FAR + 4])
