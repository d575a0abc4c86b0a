"""An object store has one writer. Any other database deletes nothing, holds its mail, and says what to do."""

# ruff: noqa: S608  the pieces are constants

from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Any, NamedTuple
from unittest import mock

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.logger import capturedLogs

from sora import aio
from sora.config.storage import CleanupSection
from sora.core.errors import AddressPassesOn, ConfigurationInvalid, NothingKept, ObjectStoreUnavailable
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.jobs.collect import Collector
from sora.mail.address_directory import provide_account
from sora.recovery.errors import BackupFailed
from sora.recovery.journal import fail_over, names, signs
from sora.recovery.journal import watch as watch_module
from sora.recovery.journal.catch_up import JournalCatchUp
from sora.recovery.journal.comparison import JournalMissing
from sora.recovery.journal.content import BlockKind
from sora.recovery.journal.writer import NotTheWriter
from sora.recovery.restore.state_choice import LATEST
from sora.recovery.state_gate import OwnDatabaseGate
from sora.recovery.states import PAUSE_MAX, Activity, DatabaseState
from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.holds import JournalHold
from sora.storage.postgres.schema.journal_tables import RECORDED
from tests.integration.database import server
from tests.integration.recovery.installation import ANN, BOB, RESTART_POSTGRESQL, InstallationCase
from tests.support.long import long_test
from tests.support.waiting import poll_until


class FenceCase(InstallationCase):
    async def start_gate(self, *, needs_journal: bool = True, clock: Any = reactor) -> OwnDatabaseGate:
        gate = self.store.accounts.add_lookup_layer(
            lambda lookup: OwnDatabaseGate(lookup, self.store, lambda: self.objects, clock, needs_journal=needs_journal)
        )
        await self.look_up(ANN)
        return gate

    def end_connections(self) -> None:
        ending = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity"
        self.sql(f"{ending} WHERE datname = current_database() AND pid <> pg_backend_pid()")

    async def fail_over(self, *changes: Any) -> None:
        """Go on with a copy that lacks a segment with a message, and one for each change."""
        copy = await self.copy_database()
        for change in (partial(self.deliver, "lost", is_uploaded=True), *changes):
            await change()
            await self.write_journal()
        await self.use_database(copy)

    async def collect(self) -> None:
        """Run the collector beside a keeper that stores nothing."""
        self.patch(watch_module, "_BARRIER_LOOKS", 1)
        settings, watch = CleanupSection(grace_period=-1, generation=-1), self.make_watch(self.make_keeper())
        collector = Collector(
            self.store.bodies, self.objects, clock=reactor, settings=settings, permit_deletion=watch.permit_deletion
        )
        for _ in range(3):
            await collector.step()


# Covers P14 of docs/develop/test-cases.md.
class CopyTests(FenceCase):
    async def test_copy_that_has_the_newest_segment_goes_on(self) -> None:
        await self.use_database(await self.copy_database())
        self.assertFalse((await self.store.journal.read_record()).is_checked)
        await self.start_gate()
        self.assertEqual(await self.look_up(ANN), [ANN])

    @long_test
    async def test_old_copy_holds_mail_sign_ins_jobs_and_changes_of_accounts(self) -> None:
        await self.create_account(BOB)
        inbox = await self.find_mailbox()
        await self.fail_over()
        gate = await self.start_gate()
        self.assertEqual(await self.look_up(ANN), ["waits"])
        self.assertFalse(await gate.allows(Activity.RUN_JOBS))
        for refused in (
            partial(self.store.accounts.find_login_account, ANN),
            partial(self.store.accounts.read_rooms, [ANN]),
            partial(provide_account, self.store.accounts, BOB),
            partial(self.store.grants.change_rights, inbox.id, BOB, RightsEdit.ADD, parse_rights("l"), negative=False),
        ):
            with self.assertRaises(AddressPassesOn):
                await refused()

    @long_test
    async def test_replaced_database_changes_no_object_and_says_why(self) -> None:
        await self.deliver("deleted here", is_uploaded=True)
        await self.write_base()
        replaced = self.name
        await self.use_database(await self.copy_database())
        await self.create_account(BOB)
        await self.write_journal()
        await self.use_database(replaced)
        await self.expunge("deleted here")
        before = await self.read_objects()
        await self.collect()
        with self.assertRaisesRegex(NotTheWriter, "another database has written.*restore --replace.*import-s3"):
            await self.open_writer().write_segment()
        await self.collect()
        await self.store.journal.record_rival()
        with capturedLogs() as events:
            await self.run_watch(keep=-1)
        await self.make_watch().stopService()
        self.assertEqual(await self.read_objects(), before)
        self.assertLessEqual({"database-waiting", "database-set-back"}, {event.get("event") for event in events})

    async def test_new_database_beside_a_journal_waits_also_after_it_has_got_an_account(self) -> None:
        await self.lose_database()
        await self.start_gate()
        self.assertIs((await self.store.journal.read_record()).hold, JournalHold.NEW_DATABASE)
        await self.create_account(ANN)
        self.assertEqual(await self.look_up(ANN), ["waits"])
        await self.assert_state(DatabaseState.WAITING)

    async def test_running_server_holds_mail_as_soon_as_it_connects_to_an_old_copy(self) -> None:
        gate = await self.start_gate()
        self.patch(gate.lookup, "find_cached_recipient", lambda _: "cached")
        self.assertEqual(gate.find_cached_recipient(ANN), "cached")
        [(position,)] = self.sql("SELECT position FROM journal_position")
        await self.deliver("later")
        await self.write_journal()
        self.sql(f"UPDATE journal_position SET position = %s; {RESTART_POSTGRESQL}", (position,))
        self.end_connections()
        with self.assertRaises(AddressPassesOn):
            await self.store.accounts.read_rooms([ANN])
        self.assertIsNone(self.store.accounts.find_cached_recipient(ANN))

    async def test_running_server_takes_mail_at_once_after_a_restart_of_postgresql(self) -> None:
        await self.start_gate()
        self.sql(RESTART_POSTGRESQL)
        self.end_connections()
        self.assertEqual(list(await self.store.accounts.find_recipients([ANN])), [ANN])
        self.assertTrue((await self.store.journal.read_record()).is_checked)

    async def test_database_is_unchecked_at_a_start_only_after_a_pause(self) -> None:
        await self.run_watch()
        for age, is_checked in ((PAUSE_MAX / 2, True), (PAUSE_MAX * 2, False)):
            self.sql(f"UPDATE journal_watch SET alive_at = NULL, visited_at = now() - interval '{age} s'")
            await self.store.journal.forget_check(after_pause=PAUSE_MAX)
            self.assertEqual((await self.store.journal.read_record()).is_checked, is_checked)

    @long_test
    async def test_older_object_store_holds_mail_until_the_import_and_brings_back_no_purged_account(self) -> None:
        bob = await self.create_account(BOB)
        await self.write_journal()
        self.purge_account(bob)
        await self.write_journal()
        await self.stored.delete([(await self.list_journal()).head.key])
        self.sql(RESTART_POSTGRESQL)
        for _ in range(2):
            await self.assert_state(DatabaseState.WAITING)
        await self.import_objects()
        self.assertEqual([row.address for row in await self.store.accounts.list_accounts()], [ANN])
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_old_copy_that_is_brought_forward_brings_back_no_purged_account(self) -> None:
        bob = await self.create_account(BOB)
        await self.write_journal()
        await self.store.accounts.set_status(bob, AccountStatus.SUSPENDED)
        copy = await self.copy_database()
        self.purge_account(bob)
        await self.write_journal()
        await self.use_database(copy)
        await self.deliver("only here")
        await self.restore(at=LATEST, replace=True)
        self.assertEqual([row.address for row in await self.store.accounts.list_accounts()], [ANN])
        self.assert_mail("ann inbox old", "ann inbox only here")

    @long_test
    async def test_later_backup_of_a_replaced_database_does_not_take_the_place_of_the_journal(self) -> None:
        await self.fail_over(lambda: self.store.accounts.set_password(self.ann, "{BLF-CRYPT}another"))
        await self.back_up()
        await self.lose_database()
        await self.restore()
        self.assertEqual(await self.read_password(), "{BLF-CRYPT}another")

    async def test_database_that_has_replaced_the_compared_one_stays_unchecked(self) -> None:
        compared = await self.store.journal.read_record()
        self.sql(f"UPDATE journal_position SET position = '1-0'; {RESTART_POSTGRESQL}")
        await self.store.journal.record_check(compared, None)
        self.assertFalse((await self.store.journal.read_record()).is_checked)


class HeldCall(NamedTuple):
    """A call to the object store. The test decides when it runs, and when its caller gets the answer."""

    run: Callable[[], Deferred[None]]
    answer: Deferred[None]


# Covers P14 of docs/develop/test-cases.md.
class SimultaneousWriterTests(FenceCase):
    """Two copies of a database have both found that they are the writer, and each is about to store a segment."""

    def hold_calls(self, objects: Any, method: str) -> list[HeldCall]:
        call, held = getattr(objects, method), []

        def hold_call(*arguments: Any) -> Deferred[None]:
            held.append(HeldCall(partial(call, *arguments), Deferred()))
            return held[-1].answer

        self.patch(objects, method, hold_call)
        return held

    async def start_writings(self) -> None:
        other, objects = await self.open_store(await self.copy_database()), self.objects
        self.earlier = set((await self.list_journal()).segments)
        await other.accounts.add_alias(self.ann, "there@example.org")
        await self.store.accounts.add_alias(self.ann, "here@example.org")
        self.puts, self.deletions = self.hold_calls(objects, "put"), self.hold_calls(objects, "delete")
        self.writings = []
        for store in (self.store, other):
            self.writings.append(aio.start(self.open_writer(store, objects).write_segment()))
            await poll_until(lambda: len(self.puts) == len(self.writings), "the copy to store its segment")

    async def assert_give_up(self, *writings: Deferred[Any]) -> None:
        """Each asks to delete its segment, and none is deleted until all have asked."""
        await poll_until(lambda: len(self.deletions) == len(writings) or any(one.called for one in writings))
        while self.deletions:
            deletion = self.deletions.pop()
            deletion.answer.callback(await deletion.run())
        for writing in writings:
            with self.assertRaises(NotTheWriter):
                await writing

    async def assert_goes_on(self, writing: Deferred[Any]) -> names.JournalPosition:
        await poll_until(lambda: self.deletions or writing.called)
        self.assertEqual(self.deletions, [])
        return (await writing).position

    async def list_new_segments(self) -> set[names.JournalPosition]:
        return set((await self.list_journal()).segments) - self.earlier

    async def test_copy_that_stores_its_segment_later_gives_up(self) -> None:
        await self.start_writings()
        first, second = self.puts
        first.answer.callback(await first.run())
        position = await self.assert_goes_on(self.writings[0])
        second.answer.callback(await second.run())
        await self.assert_give_up(self.writings[1])
        self.assertEqual(await self.list_new_segments(), {position})

    async def test_copies_that_see_each_other_both_give_up(self) -> None:
        await self.start_writings()
        await aio.gather(put.run() for put in self.puts)
        for put in self.puts:
            put.answer.callback(None)
        await self.assert_give_up(*self.writings)
        self.assertEqual(await self.list_new_segments(), set())

    async def test_copy_goes_on_if_the_other_has_already_given_up(self) -> None:
        await self.start_writings()
        await aio.gather(put.run() for put in self.puts)
        self.puts[0].answer.callback(None)
        await self.assert_give_up(self.writings[0])
        self.puts[1].answer.callback(None)
        position = await self.assert_goes_on(self.writings[1])
        self.assertEqual(await self.list_new_segments(), {position})


# Covers P14 of docs/develop/test-cases.md.
class AbsentObjectStoreTests(FenceCase):
    async def test_usual_start_needs_no_object_store(self) -> None:
        self.break_objects()
        await self.start_gate()
        self.assertEqual(await self.look_up(ANN), [ANN])

    @long_test
    async def test_after_a_restart_only_passwords_work_until_the_object_store_answers(self) -> None:
        self.sql(RESTART_POSTGRESQL)
        outage, accounts = self.break_objects(), self.store.accounts
        with capturedLogs() as events:
            await self.start_gate()
            self.assertEqual(await self.look_up(ANN), ["waits"])
        self.assertEqual([event.get("event") for event in events].count("mail-held"), 1)
        self.assertTrue(await accounts.has_domain("example.org"))
        with self.assertRaises(AddressPassesOn):
            await accounts.has_domain("later.example")
        self.assertTrue((await accounts.find_login_account(ANN)).is_unreviewed)
        self.assertIsNone((await self.store.journal.read_record()).hold)
        outage.restore()
        await self.run_watch()
        outage.patch()
        self.assertFalse((await accounts.find_login_account(ANN)).is_unreviewed)
        self.assertEqual(await self.look_up(ANN), [ANN])
        self.assertFalse(await accounts.has_domain("later.example"))

    async def test_object_store_that_hangs_delays_a_start_only_briefly_and_no_sign_in(self) -> None:
        self.sql(RESTART_POSTGRESQL)
        clock = Clock()
        self.patch(
            DirectoryObjectStore, "list_keys", lambda *_, **__: reactor.callLater(0, clock.advance, 3) and Deferred()
        )
        await self.start_gate(clock=clock)
        self.patch(DirectoryObjectStore, "list_keys", lambda *_, **__: Deferred())
        self.assertTrue((await self.store.accounts.find_login_account(ANN)).is_unreviewed)

    async def test_with_the_journal_switched_off_mail_does_not_wait_for_the_object_store(self) -> None:
        self.sql(RESTART_POSTGRESQL)
        self.break_objects()
        await self.start_gate(needs_journal=False)
        self.assertEqual(await self.look_up(ANN), [ANN])

    async def test_with_the_journal_switched_off_an_old_copy_still_waits(self) -> None:
        await self.fail_over()
        await self.start_gate(needs_journal=False)
        self.assertEqual(await self.look_up(ANN), ["waits"])

    @long_test
    async def test_missing_journal_proves_nothing_until_the_operator_accepts_that(self) -> None:
        await self.stored.delete(await self.list_keys(names.JOURNAL_PREFIX))
        self.sql(RESTART_POSTGRESQL)
        await self.start_gate()
        self.assertEqual(await self.look_up(ANN), ["waits"])
        for work in (self.write_journal, self.import_objects):
            with self.assertRaisesRegex(JournalMissing, "--accept-missing-parts"):
                await work()
        await self.import_objects(accepts_missing_parts=True)
        await self.assert_state(DatabaseState.WRITER)
        self.assert_mail("ann inbox old")

    def check_without_objects(self, error: ConfigurationInvalid) -> Deferred[None]:
        gate = OwnDatabaseGate(
            self.store.accounts, self.store, mock.Mock(side_effect=error), reactor, needs_journal=True, is_serving=False
        )
        return gate.check_addresses()

    async def test_command_without_the_secrets_trusts_no_unchecked_database(self) -> None:
        await self.lose_database()
        with self.assertRaisesRegex(AddressPassesOn, "the secret is missing"):
            await self.check_without_objects(ConfigurationInvalid(["the secret is missing"]))

    async def test_command_needs_no_directory_of_objects_until_the_database_has_a_journal(self) -> None:
        self.sql(RESTART_POSTGRESQL)
        with self.assertRaisesRegex(AddressPassesOn, "start the server once"):
            await self.check_without_objects(NothingKept(["start the server once"]))
        await self.lose_database()
        await self.check_without_objects(NothingKept(["start the server once"]))


# Covers P14 of docs/develop/test-cases.md.
class FirstSegmentTests(FenceCase):
    begins_journal = False

    @long_test
    async def test_segment_that_could_never_be_stored_is_not_missed(self) -> None:
        refusal = self.break_objects("put")
        with self.assertRaises(ObjectStoreUnavailable):
            await self.write_journal()
        refusal.restore()
        self.sql(RESTART_POSTGRESQL)
        await self.assert_state(DatabaseState.WRITER)

    async def test_without_a_journal_the_collector_waits_for_nothing_and_notes_are_dropped(self) -> None:
        self.patch(watch_module, "LAG_MAX", -1.0)
        watch = self.make_watch(needs_journal=False)
        await watch.step()
        self.assertTrue(await watch.permit_deletion())
        self.assertEqual(self.sql("SELECT count(*) FROM journal_notes"), [(1,)])
        self.assertEqual(await self.list_keys(names.JOURNAL_PREFIX), await self.list_keys(names.SIGNS_PREFIX))


# Covers P14 of docs/develop/test-cases.md.
class CollectorTests(FenceCase):
    async def delete_uploaded_message(self) -> None:
        await self.deliver("deleted", is_uploaded=True)
        await self.write_journal()
        await self.expunge("deleted")

    @long_test
    async def test_object_is_deleted_only_after_a_segment_has_recorded_that_nothing_needs_it(self) -> None:
        await self.delete_uploaded_message()
        await self.collect()
        self.assertEqual(len(await self.list_keys("domain/")), 1)
        self.patch(watch_module.aio, "sleep", lambda *_: aio.start(self.write_journal()))
        self.patch(watch_module, "_BARRIER_LOOKS", 2)
        self.assertTrue(await self.make_watch(self.make_keeper()).permit_deletion())
        await self.collect()
        self.assertEqual(await self.list_keys("domain/"), [])

    @long_test
    async def test_no_object_is_deleted_until_a_new_timeline_has_its_base(self) -> None:
        await self.delete_uploaded_message()
        await self.collect()
        self.sql("TRUNCATE awaited_addresses")
        await self.open_writer().write_segment()
        self.assertFalse(await self.make_watch(self.make_keeper()).permit_deletion())
        await self.write_journal()
        self.assertTrue(await self.make_watch(self.make_keeper()).permit_deletion())

    async def test_node_that_writes_no_journal_waits_for_the_node_that_does(self) -> None:
        await self.run_watch()
        await self.delete_uploaded_message()
        self.patch(watch_module, "_BARRIER_LOOKS", 1)
        self.assertFalse(await self.make_watch(needs_journal=False).permit_deletion())


# Covers P14 of docs/develop/test-cases.md.
@long_test
class ReplayTests(FenceCase):
    def read_rows(self) -> dict[str, list[Any]]:
        query = " UNION ALL ".join(
            f"SELECT '{name}', ARRAY(SELECT t::text FROM {name} AS t ORDER BY 1)"
            for name in RECORDED - {"database_epoch"}
        )
        return dict(self.sql(query))

    async def test_database_that_is_behind_gets_every_row_and_uses_no_uid_again(self) -> None:
        bob = await self.create_account(BOB)
        await self.deliver("not yet in a segment")
        copy = await self.copy_database()
        await self.store.accounts.set_password(self.ann, "{BLF-CRYPT}another")
        await self.expunge("old")
        await self.write_journal()
        self.purge_account(bob)
        await self.create_account(BOB)
        await self.deliver("later", to=BOB)
        await self.store.journal.begin_epoch()
        await self.write_journal()
        rows = self.read_rows()
        lost_uid = await self.deliver("after the last segment")
        await self.use_database(copy)
        await self.run_watch()
        await self.assert_state(DatabaseState.WRITER)
        self.assertEqual(self.read_rows(), rows)
        self.assertEqual(await self.store.journal.list_disabled_triggers(), [])
        self.assertGreater(await self.deliver("new"), lost_uid)

    async def test_own_changes_of_other_rows_stay_and_reach_the_journal(self) -> None:
        async def call_api() -> None:
            self.sql("INSERT INTO api_calls (key, peer, method, path) VALUES ('', '', 'GET', '/')")

        await self.create_account(BOB)
        await self.write_journal()
        await self.fail_over(call_api)
        await call_api()
        await self.store.journal.begin_epoch()
        await self.deliver("own", to=BOB)
        await self.run_watch()
        await self.assert_state(DatabaseState.WRITER)
        await self.write_journal()
        await self.lose_database()
        await self.import_objects()
        self.assert_mail("ann inbox old", "ann inbox lost", "bob inbox own")
        self.assertEqual(self.sql("SELECT count(*) FROM api_calls"), [(2,)])

    def test_replay_can_replace_the_rows_of_every_table(self) -> None:
        with closing(JournalCatchUp(server().settings(self.name), bytes(32))) as catch_up:
            for table in catch_up._replay._tables.values():
                catch_up._replay._step = 1
                catch_up._cursor.execute("SET sora.journal_step = 1")
                catch_up._replay._choose_target(table, BlockKind.KEYS)
                catch_up._cursor.execute(
                    f"INSERT INTO keys_of_{table.name} {table.select_keys(table.name)};"
                    f"INSERT INTO rows_of_{table.name} SELECT * FROM {table.name}"
                )
            rows = self.read_rows()
            [(position,)] = self.sql("SELECT position FROM journal_position")
            catch_up.commit(position, names.SegmentName(names.JournalPosition(9), None, 0.0))
        self.assertEqual(self.read_rows(), rows)


# Covers P14 of docs/develop/test-cases.md.
class FailOverTests(FenceCase):
    """A running session has changed the inbox in the standby, so the segments cannot be replayed."""

    async def fail_over(self, *changes: Any) -> None:
        await super().fail_over(*changes)
        self.sql("UPDATE mailboxes SET highest_modseq = highest_modseq + 1")

    async def assert_keeps_waiting(self) -> None:
        await self.run_watch()
        await self.assert_state(DatabaseState.WAITING)

    @long_test
    async def test_standby_that_lacks_only_mail_goes_on_and_the_import_brings_that_mail(self) -> None:
        await self.fail_over()
        await self.run_watch()
        await self.assert_state(DatabaseState.LACKS_MAIL)
        self.assertGreater(await self.deliver("new"), 2)
        await self.expunge("old")
        self.sql("DELETE FROM tombstones; DELETE FROM burials")
        await self.write_journal()
        self.assertFalse(await self.make_watch().permit_deletion())
        await self.run_watch(keep=-1)
        self.assertEqual((await self.import_objects()).messages, 1)
        self.assert_mail("ann inbox lost", "ann inbox new")
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_standby_that_lacks_a_new_address_waits(self) -> None:
        await self.fail_over(lambda: self.store.accounts.add_alias(self.ann, BOB))
        await self.assert_keeps_waiting()

    @long_test
    async def test_standby_that_lacks_a_change_of_the_outbox_waits(self) -> None:
        async def note_change() -> None:
            self.sql("INSERT INTO journal_notes (relation, key1) VALUES ('outbox', '{1}')")

        await self.fail_over(note_change)
        await self.assert_keeps_waiting()

    @long_test
    async def test_standby_that_lacks_a_suspension_waits(self) -> None:
        await self.fail_over(lambda: self.store.accounts.set_status(self.ann, AccountStatus.SUSPENDED))
        await self.assert_keeps_waiting()

    @long_test
    async def test_standby_that_lacks_a_new_password_waits(self) -> None:
        await self.fail_over(lambda: self.store.accounts.set_password(self.ann, "{BLF-CRYPT}another"))
        await self.assert_keeps_waiting()

    @long_test
    async def test_standby_that_lacks_too_many_segments_waits(self) -> None:
        self.patch(fail_over, "_LOST_SEGMENTS_MAX", 1)
        await self.fail_over(partial(self.deliver, "also lost"))
        await self.assert_keeps_waiting()

    @long_test
    async def test_standby_that_cannot_read_a_lost_segment_waits(self) -> None:
        await self.fail_over()
        await self.stored.put((await self.list_journal()).head.key, b"damaged")
        await self.assert_keeps_waiting()

    @long_test
    async def test_nothing_takes_over_while_the_writer_gives_signs_of_life(self) -> None:
        await self.fail_over()
        await self.give_foreign_sign()
        patch = self.watch_signs(is_alive=True)
        await self.assert_keeps_waiting()
        for command in (self.import_objects, partial(self.restore, replace=True)):
            with self.assertRaisesRegex(BackupFailed, "Stop that server first"):
                await command()
        patch.restore()
        # The other server may only be restarting.
        await self.give_foreign_sign(0.0)
        await self.assert_keeps_waiting()

    @long_test
    async def test_import_does_not_take_its_own_server_for_a_rival_when_a_short_wait_ends(self) -> None:
        await self.use_database(await self.copy_database())
        await self.give_foreign_sign()
        await self.assert_state(DatabaseState.WAITING)

        async def end_waiting(*_: Any) -> None:
            self.watch_signs(is_alive=False)
            await self.run_watch()

        self.patch(signs, "aio", mock.Mock(sleep=end_waiting))
        await self.import_objects()
        await self.assert_state(DatabaseState.WRITER)
        self.assert_mail("ann inbox old")

    @long_test
    async def test_mail_that_a_standby_lacks_survives_the_loss_of_that_standby(self) -> None:
        await self.fail_over()
        await self.run_watch()
        await self.deliver("new")
        await self.write_journal()
        await self.lose_database()
        await self.import_objects()
        self.assert_mail("ann inbox old", "ann inbox lost", "ann inbox new")
