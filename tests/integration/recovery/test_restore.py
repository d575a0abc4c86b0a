"""A restore keeps the mail that arrived after its moment, however often it is run or interrupted."""

from datetime import UTC, datetime, timedelta
from shutil import rmtree
from typing import Any
from unittest import mock

from sora.admin.backup import backup_location
from sora.core.errors import ObjectStoreUnavailable
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.core.mailbox.rights import RightsEdit, parse_right_words
from sora.recovery.errors import BackupFailed
from sora.recovery.journal import content, names
from sora.recovery.journal.writer import JournalWriter
from sora.recovery.restore.database_load import DumpLoader
from sora.recovery.restore.from_backup import RestoreRun
from sora.recovery.restore.merge import StateMerge
from sora.recovery.restore.state_choice import LATEST, NoSuchPoint, choose_backup
from sora.recovery.restore.take_over import TakeOver
from sora.recovery.states import DatabaseState
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import FlagChange, NewMailbox
from sora.storage.postgres.maintenance.journal import PostgresJournal
from tests.integration.database import server
from tests.integration.recovery.installation import ANN, BOB, HASH, NOBODY, InstallationCase, run_in_host
from tests.support.long import long_test


# Covers P14 of docs/develop/test-cases.md.
class LostDatabaseTests(InstallationCase):
    async def test_origins_and_own_marks_return_from_the_backup_and_from_the_journal(self) -> None:
        bob, rights = await self.create_account(BOB), parse_right_words("read", reader_marks_seen=False)
        for name, save in (("Saved", self.back_up), ("Later", self.write_journal)):
            top = await self.store.mailboxes.create(self.ann, NewMailbox(name))
            await self.store.grants.change_rights(top.id, BOB, RightsEdit.REPLACE, rights, negative=False)
            await self.store.mailboxes.create(self.ann, NewMailbox(f"{name}/copy"))
            await self.deliver(name, name)
            self.sql("SELECT note_seen(%s, %s, '{1,1}', true, 2)", (bob, top.id))
            await save()
        await self.store.stop()
        self.name = server().create()
        self.addCleanup(server().drop, self.name)
        await self.restore()
        for name in ("Saved", "Later"):
            [entry] = await self.store.grants.read_acl_entries((await self.find_mailbox(f"{name}/copy")).id)
            self.assertEqual((entry.grant.rights, entry.origin), (rights, name))
        marks = self.sql("SELECT account_id, uids::text, modseqs FROM private_readers NATURAL JOIN mark_changes")
        self.assertEqual(marks, [(bob, "{[1,2)}", [2])] * 2)

    async def test_empty_database_gets_the_last_point_and_reuses_no_uid_or_modseq(self) -> None:
        await self.back_up()
        inbox, work = await self.find_mailbox(), await self.store.mailboxes.create(self.ann, NewMailbox("Work"))
        await self.store.messages.move(inbox.id, [await self.deliver("filed")], work.id, NOBODY)
        await self.store.messages.store_flags(work.id, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ("kept",))])
        await self.expunge("old")
        await self.write_journal()
        before = await self.store.mailboxes.open(self.ann, "Work", claim_recent=False)
        uid = await self.deliver("of the last seconds")
        modseq = (await self.find_mailbox()).highest_modseq
        await self.store.stop()
        self.name = server().create()
        self.addCleanup(server().drop, self.name)
        result = await self.restore()
        self.assertEqual((result.losses, result.warnings, result.later_messages), ([], [], 1))
        self.assertEqual((result.has_merged, result.surprises), (False, []))
        self.assert_mail("ann work filed")
        after = await self.store.mailboxes.open(self.ann, "Work", claim_recent=False)
        self.assertEqual((after.columns, after.mailbox.uid_validity), (before.columns, work.uid_validity))
        self.assertGreater((await self.find_mailbox()).highest_modseq, modseq)
        self.assertGreater(await self.deliver("new"), uid)
        self.assertEqual(await self.store.checks.find_contradictions(), [])
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_second_loss_brings_no_deleted_mail_or_purged_account_back(self) -> None:
        bob = await self.create_account(BOB)
        await self.deliver("purged", to=BOB, is_uploaded=True)
        await self.write_journal()
        await self.lose_database()
        await self.import_objects()
        await self.expunge("old")
        self.purge_account(bob)
        await self.create_account(BOB)
        await self.write_journal()
        await self.lose_database()
        await self.import_objects()
        self.assertEqual((await self.import_objects(owner=ANN)).messages, 0)
        self.assert_mail()

    @long_test
    async def test_import_names_a_missing_body_which_is_readable_once_it_arrives(self) -> None:
        await self.deliver("late", is_uploaded=True)
        await self.write_journal()
        await self.stored.delete(await self.list_keys("domain/"))
        await self.lose_database()
        total = await self.import_objects()
        self.assertEqual(total.lost, 1)
        self.assertIn(f"{ANN}, INBOX, UID 2", total.problems[0])
        self.assert_mail("ann inbox old", "ann inbox late")

    @long_test
    async def test_body_of_the_last_seconds_goes_only_to_the_recovery_account_and_only_once(self) -> None:
        await self.create_account(BOB)
        await self.write_journal()
        await self.deliver("large", is_uploaded=True)
        await self.lose_database()
        self.assertEqual([(await self.import_objects(owner=BOB)).recovered for _ in range(2)], [1, 0])
        self.assert_mail("ann inbox old", "bob recovered large")

    async def test_import_leaves_an_intact_database_unchanged(self) -> None:
        await self.expunge("old")
        total = await self.import_objects()
        self.assertEqual((total.messages, total.problems, total.complete), (0, [], True))
        self.assert_mail()

    @long_test
    async def test_lost_host_returns_from_the_backup_alone_without_a_warning(self) -> None:
        await self.deliver("uploaded", is_uploaded=True)
        await self.back_up()
        await self.stored.delete(await self.list_keys())
        await self.lose_database()
        result = await self.restore()
        self.assertEqual((result.losses, result.warnings, result.point), ([], [], None))
        self.assertEqual(len(await self.list_keys("domain/")), 1)
        await self.assert_state(DatabaseState.WRITER)

    async def test_restore_warns_of_an_empty_directory_of_bodies_and_refuses_an_unmounted_one(self) -> None:
        await self.deliver("stored", is_uploaded=True)
        await self.back_up()
        rmtree(self.directory / "objects")
        table, chosen = self.directory / "fstab", await choose_backup(self.repository, None)
        self.patch(backup_location, "FILE_SYSTEM_TABLE", table)
        table.write_text(f"/dev/b {self.directory / 'objects'} ext4 defaults\n")

        def restore_bodies() -> Any:
            return run_in_host(self.configuration, lambda host, _: RestoreRun(host, chosen).restore_bodies())

        for restoring in (restore_bodies, lambda: self.restore(replace=True)):
            with self.assertRaisesRegex(BackupFailed, "is not mounted"):
                await restoring()
        table.unlink()
        self.assertIn("was empty", (await restore_bodies()).warnings[0])


class ReplacedDatabaseTests(InstallationCase):
    @long_test
    async def test_restore_keeps_later_mail_and_brings_no_deleted_mail_or_purged_account(self) -> None:
        await self.assert_later_mail_is_kept(restore_count=1)

    @long_test
    async def test_two_restores_keep_later_mail_once_and_bring_no_deleted_mail_or_purged_account(self) -> None:
        await self.assert_later_mail_is_kept(restore_count=2)

    async def assert_later_mail_is_kept(self, *, restore_count: int) -> None:
        await self.back_up()
        work = await self.store.mailboxes.create(self.ann, NewMailbox("Work"))
        await self.store.messages.move((await self.find_mailbox()).id, [1], work.id, NOBODY)
        for subject in ("later", "deleted"):
            await self.deliver(subject)
        uid = await self.deliver("filed", "Work", is_uploaded=True)
        await self.create_account(BOB)
        await self.deliver("welcome", to=BOB)
        gone = await self.create_account("gone@example.org")
        await self.write_journal()
        await self.expunge("deleted")
        self.purge_account(gone)
        for earlier_count in range(restore_count):
            result = await self.restore(replace=True)
            self.assert_mail("ann inbox later", "ann inbox old", "ann work filed", "bob inbox welcome")
            self.assertEqual([row.address for row in await self.store.accounts.list_accounts()], [ANN, BOB])
            self.assertEqual((result.later_messages, result.losses), (3, []))
            undone = [] if earlier_count else [f"deleted or moved messages of {ANN} return with their former UIDs"]
            self.assertEqual([warning.partition(":")[0] for warning in result.warnings], undone)
            self.assertEqual((result.has_merged, result.surprises), (True, []))
            self.assertEqual(await self.read_password(BOB), HASH)
            opened = await self.store.mailboxes.open(self.ann, "Work", claim_recent=False)
            self.assertEqual((opened.mailbox.uid_validity, list(opened.columns.uids)), (work.uid_validity, [uid]))
        self.assertEqual((await self.import_objects()).messages, 0)
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_moment_between_two_segments_undoes_a_later_deletion_and_keeps_later_mail(self) -> None:
        await self.deliver("deleted by mistake")
        moment = await self.write_journal()
        await self.expunge("deleted by mistake")
        await self.deliver("later")
        with self.assertRaises(NoSuchPoint):
            await self.restore(at=datetime(2001, 1, 1, tzinfo=UTC), replace=True)
        with self.assertRaisesRegex(BackupFailed, "--replace"):
            await self.restore(at=moment)
        self.scratch_patch.restore()
        await self.restore(at=moment, replace=True)
        self.assert_mail("ann inbox old", "ann inbox deleted by mistake", "ann inbox later")

    @long_test
    async def test_latest_point_replaces_an_old_copy_whose_own_mail_is_saved(self) -> None:
        copy = await self.copy_database()
        await self.deliver("of the writer")
        await self.expunge("old")
        await self.write_journal()
        await self.use_database(copy)
        await self.deliver("of the copy")
        await self.restore(at=LATEST, replace=True)
        self.assert_mail("ann inbox of the writer", "ann inbox of the copy")
        self.assertEqual((await self.list_journal()).list_saved_copies(), [])

    @long_test
    async def test_latest_point_of_the_writer_itself_keeps_the_mail_that_no_segment_had(self) -> None:
        await self.expunge("old")
        await self.write_journal()
        await self.deliver("later")
        await self.restore(at=LATEST, replace=True)
        self.assert_mail("ann inbox later")

    @long_test
    async def test_mail_that_was_left_out_stays_out_in_the_next_restore_until_an_import(self) -> None:
        await self.back_up()
        await self.deliver("left out")
        result = await self.restore(replace=True, with_later_mail=False)
        self.assertIn("--discard-orphans", result.not_restored[-1])
        self.assertEqual(result.surprises, result.not_restored[-1:])
        self.assert_mail("ann inbox old")
        await self.assert_state(DatabaseState.WRITER)
        await self.restore(replace=True)
        self.assert_mail("ann inbox old")
        await self.import_objects()
        self.assert_mail("ann inbox left out", "ann inbox old")

    @long_test
    async def test_message_that_was_deleted_before_the_backup_and_restored_after_it_is_kept(self) -> None:
        [(date,)] = self.sql("SELECT internal_date FROM messages")
        await self.expunge("old")
        await self.back_up()
        await self.deliver("old")
        self.sql("UPDATE messages SET internal_date = %s", (date,))
        await self.restore(replace=True)
        self.assert_mail("ann inbox old")
        await self.expunge("old")
        self.assertEqual((await self.import_objects()).messages, 0)

    @long_test
    async def test_mail_that_a_restore_has_kept_and_that_was_deleted_then_stays_deleted_in_the_next(self) -> None:
        await self.back_up()
        await self.store.mailboxes.create(self.ann, NewMailbox("Taxes"))
        await self.deliver("deleted", "Taxes")
        await self.restore(replace=True)
        await self.store.mailboxes.delete(self.ann, "Taxes", NOBODY)
        await self.restore(replace=True)
        self.assert_mail("ann inbox old")
        self.assertEqual(self.sql("SELECT name FROM mailboxes"), [("INBOX",)])

    @long_test
    async def test_purged_account_that_has_returned_gets_only_mail_from_after_its_return(self) -> None:
        await self.back_up()
        await self.deliver("purged")
        self.purge_account(self.ann)
        await self.create_account(BOB)
        await self.restore(replace=True)
        await self.deliver("new")
        await self.restore(replace=True)
        self.assert_mail("ann inbox new", "ann inbox old")

    @long_test
    async def test_damaged_database_gets_what_the_journal_has_and_without_a_journal_needs_consent(self) -> None:
        await self.back_up()
        await self.deliver("later")
        await self.write_journal()
        self.sql("DROP TABLE journal_notes")
        settings, self.settings = self.settings, f"{self.settings}[catalogue]\nenabled = false\n"
        with self.assertRaisesRegex(BackupFailed, "(?s)cannot be saved.*--without-later-mail"):
            await self.restore(replace=True)
        self.settings = settings
        self.assertIn("cannot be read", (await self.restore(replace=True)).warnings[0])
        self.assert_mail("ann inbox old", "ann inbox later")

    @long_test
    async def test_restore_changes_nothing_while_the_object_store_takes_no_segment(self) -> None:
        await self.back_up()
        await self.deliver("later")
        self.patch(JournalWriter, "_store_entry", mock.Mock(side_effect=ObjectStoreUnavailable("it is full")))
        with self.assertRaisesRegex(BackupFailed, "(?s)cannot be saved.*--without-later-mail"):
            await self.restore(replace=True)
        self.assert_mail("ann inbox old", "ann inbox later")


class ReplacedDatabaseGuardTests(InstallationCase):
    async def test_database_with_accounts_is_replaced_only_on_request(self) -> None:
        with self.assertRaisesRegex(BackupFailed, "--replace replaces all of them"):
            await self.restore()
        self.assert_mail("ann inbox old")

    @long_test
    async def test_later_mail_returns_although_an_old_segment_is_damaged(self) -> None:
        await self.back_up()
        await self.deliver("later")
        await self.write_journal()
        await self.stored.put((await self.list_journal()).head.key, b"damaged")
        await self.restore(replace=True)
        self.assert_mail("ann inbox old", "ann inbox later")

    @long_test
    async def test_dropped_table_does_not_become_part_of_the_last_point(self) -> None:
        self.sql("DROP TABLE messages CASCADE")
        with self.assertRaisesRegex(BackupFailed, "lacks the table messages"):
            await self.write_journal()
        await self.restore(replace=True, at=LATEST)
        self.assert_mail("ann inbox old")

    @long_test
    async def test_latest_point_has_the_changes_that_only_the_replaced_database_had(self) -> None:
        await self.expunge("old")
        await self.restore(replace=True, at=LATEST)
        self.assert_mail()

    async def test_moment_in_the_future_is_refused(self) -> None:
        with self.assertRaisesRegex(BackupFailed, "in the future: it is now"):
            await self.restore(replace=True, at=await self.write_journal() + timedelta(hours=1))


@long_test
class NumberTests(InstallationCase):
    """Clients know the UIDs and modseqs of the replaced database."""

    async def fill_installation(self) -> None:
        await super().fill_installation()
        self.moment = await self.back_up()

    async def test_numbers_rise_in_each_restore_also_for_a_mailbox_that_was_deleted_in_between(self) -> None:
        for _ in range(2):
            await self.deliver("lost")
            await self.expunge("lost")
            known, [(epoch,)] = await self.find_mailbox(), self.sql("SELECT current_epoch()")
            self.sql("UPDATE mailboxes SET name = 'Former'")
            await self.store.mailboxes.delete(self.ann, "Former", NOBODY)
            await self.restore(replace=True, with_later_mail=False)
            opened = await self.store.mailboxes.open(self.ann, "INBOX", claim_recent=False)
            self.assertGreater(opened.mailbox.highest_modseq, known.highest_modseq)
            self.assertGreater(opened.mailbox.uid_next, known.uid_next)
            self.assertFalse(opened.reach.covers_changes(known.highest_modseq))
            self.assertGreater(self.sql("SELECT current_epoch()"), [(epoch,)])

    async def test_restore_skips_ten_million_uids_only_if_the_replaced_database_lacks_the_mailbox(self) -> None:
        await self.deliver("later")
        await self.restore(replace=True)
        self.assertLess(await self.deliver("new"), 1_000_000)
        self.sql("UPDATE mailboxes SET uid_validity = uid_validity + 1")
        await self.restore(replace=True, with_later_mail=False)
        self.assertGreater(await self.deliver("newer"), 10_100_000)

    async def test_restore_exceeds_the_uids_of_a_mailbox_that_was_recovered_with_another_id(self) -> None:
        inbox = await self.find_mailbox()
        recovered = await self.store.mailboxes.create(self.ann, NewMailbox("Recovered"))
        self.sql("UPDATE mailboxes SET uid_validity = 1")
        await self.store.mailboxes.adopt_uid_numbering(recovered.id, inbox.uid_validity, 50_000_000)
        await self.restore(replace=True, with_later_mail=False)
        self.assertGreater(await self.deliver("new"), 50_000_000)

    async def test_uids_that_only_the_journal_knows_are_skipped(self) -> None:
        self.sql("UPDATE mailboxes SET uid_next = 90000000")
        await self.write_journal()
        await self.lose_database()
        await self.restore(at=self.moment)
        self.assertGreater(await self.deliver("new"), 90_000_000)


@long_test
class InterruptionTests(InstallationCase):
    async def assert_repetition_completes(self, owner: type, step: str, *, replace: bool = False) -> None:
        await self.back_up()
        await self.deliver("later")
        await self.create_account(BOB)
        await self.deliver("welcome", to=BOB)
        await self.store.accounts.set_status(self.ann, AccountStatus.SUSPENDED)
        with mock.patch.object(owner, step, side_effect=InterruptedError), self.assertRaises(InterruptedError):
            await self.restore(replace=True)
        await self.assert_state(DatabaseState.WRITER if owner is DumpLoader else DatabaseState.WAITING)
        result = await self.restore(replace=replace)
        self.assert_mail("ann inbox old", "ann inbox later", "bob inbox welcome")
        self.assertEqual(result.warnings, [f"as before again in accounts: {ANN} (status: active)"])
        await self.assert_state(DatabaseState.WRITER)
        with self.assertRaisesRegex(BackupFailed, "--replace"):
            await self.restore()

    async def test_restore_is_repeated_after_an_interruption_of_the_loading(self) -> None:
        await self.assert_repetition_completes(DumpLoader, "commit", replace=True)

    async def test_restore_is_continued_before_it_has_recorded_the_other_states(self) -> None:
        await self.assert_repetition_completes(PostgresJournal, "save_unmerged_state")

    async def test_restore_is_continued_before_it_has_compared_the_addresses(self) -> None:
        await self.assert_repetition_completes(StateMerge, "review_addresses")

    async def test_restore_is_continued_after_half_of_the_merge(self) -> None:
        await self.assert_repetition_completes(StateMerge, "_report_account")

    async def test_restore_is_repeated_from_the_start_after_half_of_the_merge(self) -> None:
        await self.assert_repetition_completes(StateMerge, "_report_account", replace=True)

    async def test_restore_is_continued_before_it_has_begun_its_timeline(self) -> None:
        await self.assert_repetition_completes(TakeOver, "begin_timeline")

    async def test_database_that_is_lost_again_before_its_base_returns_from_the_earlier_timeline(self) -> None:
        await self.deliver("later")
        await self.write_journal()
        await self.lose_database()
        with (
            mock.patch.object(JournalWriter, "begin_base", side_effect=InterruptedError),
            self.assertRaises(InterruptedError),
        ):
            await self.import_objects()
        await self.lose_database()
        with self.assertRaisesRegex(BackupFailed, "lacks a base of the timeline.*--accept-missing-parts"):
            await self.import_objects()
        await self.import_objects(accepts_missing_parts=True)
        self.assert_mail("ann inbox old", "ann inbox later")

    async def test_import_into_an_empty_database_is_continued_by_the_next(self) -> None:
        await self.lose_database()
        with mock.patch.object(TakeOver, "run", side_effect=InterruptedError), self.assertRaises(InterruptedError):
            await self.import_objects()
        await self.assert_state(DatabaseState.WAITING)
        await self.import_objects()
        self.assert_mail("ann inbox old")
        await self.assert_state(DatabaseState.WRITER)


class DamagedJournalTests(InstallationCase):
    """The journal has a segment for each of three later messages, and the database is lost."""

    async def fill_installation(self) -> None:
        await super().fill_installation()
        self.keys = []
        for subject in ("first", "second", "third"):
            await self.deliver(subject)
            with mock.patch.object(content, "PART_SIZE", 100 if subject == "second" else 1_000_000):
                await self.write_journal()
            self.keys.append((await self.list_journal()).head.key)

    async def assert_only_the_operator_gives_up(self, reason: str) -> None:
        await self.lose_database()
        with self.assertRaisesRegex(
            BackupFailed, f"{reason}.*last moment that can be restored.*--accept-missing-parts"
        ):
            await self.import_objects()
        self.assertEqual(await self.store.accounts.list_accounts(), [])
        await self.assert_state(DatabaseState.WAITING)
        total = await self.import_objects(accepts_missing_parts=True)
        self.assertRegex(total.problems[0], f"{reason}.*are lost")
        self.assert_mail("ann inbox old", "ann inbox first")
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_missing_segment_is_given_up_only_by_the_operator(self) -> None:
        await self.stored.delete([self.keys[1]])
        await self.assert_only_the_operator_gives_up("lacks the segment")

    @long_test
    async def test_damaged_segment_is_given_up_only_by_the_operator(self) -> None:
        await self.stored.put(self.keys[1], (await self.stored.get(self.keys[1]))[:-1])
        await self.assert_only_the_operator_gives_up("is damaged")

    @long_test
    async def test_segment_with_the_content_of_another_is_given_up_only_by_the_operator(self) -> None:
        await self.stored.put(self.keys[1], await self.stored.get(self.keys[0]))
        await self.assert_only_the_operator_gives_up("content of another object")

    @long_test
    async def test_missing_part_is_given_up_only_by_the_operator(self) -> None:
        await self.stored.delete((await self.list_keys(names.PARTS_PREFIX))[:1])
        await self.assert_only_the_operator_gives_up("which is missing")

    @long_test
    async def test_exchanged_part_is_given_up_only_by_the_operator(self) -> None:
        first, second, *_ = await self.list_keys(names.PARTS_PREFIX)
        await self.stored.put(first, await self.stored.get(second))
        await self.assert_only_the_operator_gives_up("which is damaged")

    @long_test
    async def test_older_base_replaces_a_damaged_one(self) -> None:
        await self.write_base()
        await self.stored.put((await self.list_keys(names.BASES_PREFIX))[-1], b"damaged")
        await self.lose_database()
        total = await self.import_objects()
        self.assertEqual(total.problems, [])
        self.assertIn("an older base has replaced it", total.notices[0])
        self.assert_mail("ann inbox old", "ann inbox first", "ann inbox second", "ann inbox third")

    @long_test
    async def test_without_any_base_only_a_backup_helps(self) -> None:
        await self.back_up()
        await self.deliver("lost")
        await self.write_journal()
        await self.stored.delete(await self.list_keys(names.BASES_PREFIX))
        await self.lose_database()
        with self.assertRaisesRegex(BackupFailed, "no moment can be restored.*--without-later-mail"):
            await self.restore()
        result = await self.restore(with_later_mail=False)
        self.assertIn("later changes of addresses", str(result.not_restored))
        self.assertIn("later changes of addresses", str(result.surprises))
        self.assert_mail("ann inbox old", "ann inbox first", "ann inbox second", "ann inbox third")

    @long_test
    async def test_restore_without_later_mail_gets_past_a_damaged_segment(self) -> None:
        await self.stored.put(self.keys[1], b"damaged")
        await self.lose_database()
        result = await self.restore(at=LATEST, with_later_mail=False)
        self.assertIn("are lost", result.losses[0])
        self.assert_mail("ann inbox old", "ann inbox first")
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_object_store_that_fails_is_not_taken_for_damaged(self) -> None:
        await self.lose_database()
        self.break_objects("get")
        with self.assertRaises(ObjectStoreUnavailable):
            await self.import_objects(accepts_missing_parts=True)
        self.assertEqual(await self.store.accounts.list_accounts(), [])
