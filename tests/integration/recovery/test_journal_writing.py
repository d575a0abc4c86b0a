"""A base and the segments up to any one are the database at one moment, whatever fails while they are written."""

# ruff: noqa: S608  the pieces are constants, ids, and names from PostgreSQL's catalog

import contextlib
from typing import Any
from unittest import mock

from psycopg2.errors import LockNotAvailable
from twisted.internet import reactor
from twisted.internet.defer import Deferred, fail, succeed

from sora import aio
from sora.core.errors import Busy, DatabaseUnavailable, ObjectStoreUnavailable
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.recovery.journal import content, names, signs, snapshots
from sora.recovery.journal import keeper as keeper_module
from sora.recovery.journal import watch as watch_module
from sora.recovery.journal import writer as writer_module
from sora.recovery.journal.listing import expire_journal
from sora.recovery.journal.names import JournalPosition
from sora.recovery.restore.database_load import LoadPurpose
from sora.recovery.restore.saved_states import JournalState, load_state
from sora.recovery.states import DatabaseState
from sora.storage.interfaces.model import FlagChange, NewMailbox
from sora.storage.postgres.maintenance.journal import UnmergedState
from sora.storage.postgres.schema import journal_tables
from tests.contract.mail import new_message
from tests.integration.database import server
from tests.integration.recovery.full_account import fill_account
from tests.integration.recovery.installation import BOB, NOBODY, InstallationCase, run_in_host
from tests.support.long import long_test

LOG_DELIVERIES = """
INSERT INTO deliveries
       (at, queue_id, message_id, sender, recipient, account_id, address, peer, protocol, fate, reasons, error)
SELECT {at}, 'q', 'm', 's', 'r', 1, 'a', '', '', 'stored', '', '' FROM generate_series(1, 3)
"""
OLD_DAY = "CREATE TABLE deliveries_20010101 PARTITION OF deliveries FOR VALUES FROM ('2001-01-01') TO ('2001-01-02')"


def _refuse(_: object) -> None:
    raise ObjectStoreUnavailable("503")


class JournalCase(InstallationCase):
    def read_tables(self, name: str) -> dict[str, list[str]]:
        """Return the recorded rows of a database, without an operator's columns."""
        tables = journal_tables.read_recorded_tables(server().execute(name, journal_tables.DESCRIBE_TABLES))
        columns = {one.name: ", ".join(f'"{c}"' for c, _ in one.columns if not c.startswith("My")) for one in tables}
        query = " UNION ALL ".join(
            f"SELECT '{table}', array(SELECT ROW({listed})::text FROM {table} ORDER BY 1)"
            for table, listed in columns.items()
        )
        return dict(server().execute(name, query))

    async def assert_point(self, position: JournalPosition, expected: dict[str, list[str]]) -> None:
        copy, listing = server().create(), await self.list_journal()
        self.addCleanup(server().drop, copy)

        async def load(host: Any, _: Any) -> None:
            state = await JournalState.open(host, self.objects, listing, position, salt_keys=[])
            await load_state(state, server().settings(copy), reactor, host.show, LoadPurpose.READING)

        await run_in_host(self.configuration, load)
        for table, rows in self.read_tables(copy).items():
            self.assertEqual(rows, expected[table], table)

    async def assert_journal_is_exact(self) -> None:
        """Store what is left, and compare the last point with the database."""
        await self.write_journal()
        await self.assert_point((await self.list_journal()).head.position, self.read_tables(self.name))

    async def count_timelines(self) -> int:
        return sum(one.after is None for one in (await self.list_journal()).segments.values())


# Covers P14 of docs/develop/test-cases.md.
class ExactnessTests(JournalCase):
    @long_test
    async def test_base_and_segments_equal_the_tables_after_each_kind_of_change(self) -> None:
        self.patch(content, "PART_SIZE", 20_000)
        store, inbox = self.store, (await self.find_mailbox()).id
        self.sql(f"{OLD_DAY}; ALTER TABLE messages ADD \"My Tags\" int[] DEFAULT '{{1}}'")
        self.sql(LOG_DELIVERIES.format(at="'2001-01-01 12:00+00'"))
        await store.messages.insert([new_message(inbox) for _ in range(60)])
        await self.write_journal()

        bob = await self.create_account(BOB)
        await store.accounts.add_alias(self.ann, "a@example.org")
        await fill_account(store)
        work = await store.mailboxes.create(self.ann, NewMailbox("Work"))
        await store.messages.insert([new_message(inbox) for _ in range(300)])
        await self.deliver("uploaded", to=BOB, is_uploaded=True)
        self.sql(LOG_DELIVERIES.format(at="'2001-01-01 13:00+00'") + ";" + LOG_DELIVERIES.format(at="now()"))
        self.sql(
            f"INSERT INTO annotations VALUES (NULL, {bob}, '/private/a', 'x'), ({inbox}, NULL, '/shared/a', ''),"
            f" ({inbox}, NULL, '/shared/b', '\\x00ff')"
        )
        await self.write_journal()

        await store.messages.store_flags(inbox, [FlagChange((2,), FlagChangeMode.ADD, SEEN, ("kept",))])
        await store.messages.store_flags(inbox, [FlagChange(tuple(range(3, 300)), FlagChangeMode.ADD, SEEN, ())])
        await store.messages.move(inbox, [4, 5, 6], work.id, NOBODY)
        await store.grants.change_rights(work.id, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        await store.grants.change_rights(work.id, "anyone", RightsEdit.REPLACE, parse_rights("l"), negative=False)
        self.sql("UPDATE addresses SET address = 'b@example.org' WHERE address = 'a@example.org'")
        self.sql("UPDATE annotations SET mailbox_id = %s WHERE value = ''", (work.id,))
        await self.write_journal()
        middle = (await self.list_journal()).head.position, self.read_tables(self.name)

        await store.messages.store_flags(inbox, [FlagChange((2,), FlagChangeMode.REMOVE, SEEN, ())])
        await store.messages.remove(inbox, list(range(10, 350)), NOBODY)
        await store.checks.record_body_state(1, stored=True)
        await store.grants.change_rights(work.id, "anyone", RightsEdit.REPLACE, parse_rights(""), negative=False)
        self.assertEqual(await store.deliveries.expire_deliveries(86_400), ["deliveries_20010101"])
        await self.write_journal()

        await store.mailboxes.delete(self.ann, "Work", NOBODY)
        self.purge_account(bob)
        await store.bodies.collect_garbage(grace=-1, generation=-1, limit=1_000)
        await self.assert_journal_is_exact()
        await self.assert_point(*middle)
        self.assertGreater(len(await self.list_keys(names.PARTS_PREFIX)), 5)
        # The operator's column has begun the second one.
        self.assertEqual(await self.count_timelines(), 2)

    @long_test
    async def test_segments_that_are_stored_during_a_base_continue_it(self) -> None:
        objects, arrived, released = self.objects, Deferred(), Deferred()
        put = objects.put

        def hold_part(key: str, data: bytes) -> Deferred[None]:
            if arrived.called:
                return put(key, data)
            arrived.callback(None)
            return released.addCallback(lambda _: put(key, data))

        self.patch(content, "PART_SIZE", 100)
        self.patch(objects, "put", hold_part)
        await self.deliver("in the base and in the next segment")
        storing = await self.open_writer(objects=objects).begin_base()
        await arrived
        await self.expunge("old")
        await self.write_journal()
        await self.deliver("later")
        await self.write_journal()
        released.callback(None)
        await storing
        await self.stored.delete((await self.list_keys(names.BASES_PREFIX))[:1])
        await self.assert_journal_is_exact()

    @long_test
    async def test_transaction_that_commits_after_a_later_one_is_in_the_next_segment(self) -> None:
        connection = server().connect(self.name)
        self.addCleanup(connection.close)
        connection.cursor().execute("BEGIN; INSERT INTO awaited_addresses VALUES ('slow@example.org')")
        await self.deliver("quick")
        await self.write_journal()
        connection.cursor().execute("COMMIT")
        await self.assert_journal_is_exact()


class FailureTests(JournalCase):
    @long_test
    async def test_failure_at_each_step_of_a_segment_loses_no_change_and_holds_no_mail(self) -> None:
        objects, journal = self.objects, self.store.journal
        put, away = objects.put, lambda *_, **__: fail(ObjectStoreUnavailable("it is away"))
        failures = {
            "the part": (objects, "put", away),
            "the segment": (objects, "put", away),
            "the answer": (objects, "put", lambda *arguments: put(*arguments).addCallback(away)),
            "the confirmation": (journal, "confirm_segment", lambda *_, **__: fail(DatabaseUnavailable("it is away"))),
        }
        writer = self.open_writer(objects=objects)
        await self.deliver("first")
        await writer.write_segment()
        for step, failure in failures.items():
            self.patch(content, "PART_SIZE", 100 if step == "the part" else 1_000_000)
            await self.deliver(f"lost with {step}")
            patch = self.patch(*failure)
            with self.assertRaises((ObjectStoreUnavailable, DatabaseUnavailable)):
                await writer.write_segment()
            patch.restore()
            await self.assert_state(DatabaseState.WRITER)
        # The last segment has landed, and the database is lost before it learns of that.
        await self.assert_point((await self.list_journal()).head.position, self.read_tables(self.name))
        await self.expunge("lost with the answer")
        await self.assert_journal_is_exact()
        self.assertEqual(await self.count_timelines(), 1)

    @long_test
    async def test_row_is_recorded_although_it_moves_to_the_table_of_its_day_meanwhile(self) -> None:
        self.sql(LOG_DELIVERIES.format(at="now() + interval '5 days'"))
        take_snapshot = snapshots.SnapshotReader._take_snapshot

        def take_and_move(reader: Any, cursor: Any) -> Any:
            snapshot = take_snapshot(reader, cursor)
            with contextlib.suppress(LockNotAvailable):
                self.sql("SELECT keep_days('deliveries', 86400, 6)")
            return snapshot

        self.patch(snapshots.SnapshotReader, "_take_snapshot", take_and_move)
        await self.assert_journal_is_exact()

    @long_test
    async def test_stored_segment_is_not_forgotten_however_many_later_ones_fail(self) -> None:
        self.patch(snapshots, "_RECENT_ATTEMPTS", 1)
        objects = self.objects
        put, writer = objects.put, self.open_writer(objects=objects)
        await self.deliver("first")
        await writer.write_segment()
        await self.deliver("second")
        for attempt in (put, *[lambda *_: succeed(None)] * 4):
            self.patch(objects, "put", lambda *arguments, attempt=attempt: attempt(*arguments).addCallback(_refuse))
            with self.assertRaises(ObjectStoreUnavailable):
                await writer.write_segment()
        self.assertEqual(len((await self.store.journal.read_record()).attempts), 3)
        await self.assert_journal_is_exact()

    async def test_segment_counts_although_the_object_store_lists_it_late(self) -> None:
        objects, hidden = self.objects, []
        put, list_keys = objects.put, objects.list_keys

        def hide(page: list[Any]) -> list[Any]:
            return [one for one in page if one[0] not in hidden]

        self.patch(objects, "put", lambda key, data: hidden.append(key) or put(key, data))
        self.patch(objects, "list_keys", lambda **chosen: list_keys(**chosen).addCallback(hide))
        self.patch(writer_module, "aio", mock.Mock(wraps=aio, sleep=lambda *_: succeed(hidden.clear())))
        await self.deliver("late")
        await self.open_writer(objects=objects).write_segment()
        self.assertFalse(await self.store.journal.has_notes())

    @long_test
    async def test_segment_of_a_node_that_has_hung_does_not_disturb_those_of_another(self) -> None:
        objects, arrived, released = self.objects, Deferred(), Deferred()
        put, slow = objects.put, self.open_writer(await self.open_store(self.name), objects)
        await self.deliver("first")
        await slow.write_segment()

        def hold(key: str, data: bytes) -> Deferred[None]:
            arrived.callback(None)
            return released.addCallback(lambda _: put(key, data))

        self.patch(objects, "put", hold)
        await self.deliver("second")
        writing = aio.start(slow.write_segment())
        await arrived
        with self.assertRaisesRegex(Busy, "another node is writing"):
            await self.open_writer().write_segment()
        self.sql("UPDATE leases SET until = now()")
        await self.expunge("second")
        await self.write_journal()
        await self.deliver("third")
        released.callback(None)
        with self.assertRaisesRegex(Busy, "a later segment"):
            await writing
        await self.assert_state(DatabaseState.WRITER)
        await self.assert_journal_is_exact()


class TimelineTests(JournalCase):
    async def assert_begins_timeline(self) -> None:
        await self.open_writer().write_segment()
        self.assertEqual(await self.count_timelines(), 2)
        self.assertFalse((await self.store.journal.read_record()).has_base)
        self.assertTrue(await self.store.journal.is_base_due(age_min=3_600, age_max=3_600))
        await self.assert_journal_is_exact()

    @long_test
    async def test_truncate_begins_a_timeline(self) -> None:
        self.sql("TRUNCATE secrets CASCADE")
        await self.assert_begins_timeline()

    @long_test
    async def test_migration_begins_a_timeline(self) -> None:
        self.sql("UPDATE schema_functions SET version = version + 1")
        await self.assert_begins_timeline()

    @long_test
    async def test_too_many_notes_are_dropped_and_begin_a_timeline(self) -> None:
        await self.deliver("later")
        self.patch(watch_module, "LAG_MAX", -1.0)
        await self.run_watch()
        self.assertFalse(await self.store.journal.has_barrier("none"))
        self.patch(watch_module, "_NOTES_MAX", 1)
        await self.run_watch()
        self.assertEqual(self.sql("SELECT count(*) FROM journal_notes"), [(1,)])
        await self.assert_begins_timeline()

    @long_test
    async def test_object_store_that_loses_the_journal_under_a_running_server_gets_a_new_one(self) -> None:
        await self.stored.delete(await self.list_keys(names.JOURNAL_PREFIX))
        await self.deliver("later")
        await self.assert_journal_is_exact()


class JobTests(JournalCase):
    async def test_idle_server_writes_only_its_sign_of_life(self) -> None:
        before, keeper = await self.read_objects(), self.make_keeper()
        for _ in range(2):
            await keeper.step()
            await self.run_watch()
        after = await self.read_objects()
        for key in await self.list_keys(names.SIGNS_PREFIX):
            del after[key]
        self.assertEqual(after, before)

    async def test_idle_server_gives_fewer_signs_overwrites_none_and_deletes_old_ones(self) -> None:
        self.patch(signs, "_SIGNS_BETWEEN_DELETIONS", 6)
        watch = self.make_watch()
        with mock.patch.object(self.stored, "put", wraps=self.stored.put) as put:
            for _ in range(14):
                await watch.step()
                self.sql("UPDATE journal_watch SET alive_at = now() - interval '1 s'")
        keys = [call.args[0] for call in put.call_args_list]
        self.assertEqual([key.partition("_")[2] for key in keys], ["40"] * 3 + ["200"] * 3)
        self.assertEqual(await self.list_keys(names.SIGNS_PREFIX), keys[:-4:-1])

    async def test_use_of_a_password_starts_no_segment_and_goes_into_the_next_one(self) -> None:
        await (keeper := self.make_keeper()).step()
        before = await self.list_keys()
        self.sql("UPDATE secrets SET last_used = now()")
        await keeper.step()
        self.assertEqual((await self.list_keys(), await self.store.journal.measure_lag()), (before, 0))
        await self.deliver("later", is_uploaded=True)
        await keeper.step()
        key = (await self.list_journal()).head.key
        self.assertIn("secrets", content.decode_entry(key, await self.objects.get(key))[0].columns)
        self.sql("UPDATE secrets SET last_used = now(), hash = 'another'")
        self.assertTrue(await self.store.journal.has_notes())

    async def test_pages_of_many_notes_are_given_back(self) -> None:
        self.patch(keeper_module, "_NOTES_SIZE_MAX", 100_000)
        self.sql("INSERT INTO journal_notes (relation) SELECT 'outage' FROM generate_series(1, 5000)")
        self.sql("DELETE FROM journal_notes")
        await (keeper := self.make_keeper()).step()
        await keeper._base
        self.assertEqual(await self.store.journal.measure_notes(), 0)

    async def test_moments_do_not_fall_with_the_clock_nor_in_a_new_timeline(self) -> None:
        self.sql("UPDATE journal_position SET moment = moment + 1000000")
        await self.deliver("later")
        ahead = await self.write_journal()
        self.sql("UPDATE journal_position SET moment = NULL")
        await self.store.journal.take_over(0)
        self.assertGreater(await self.write_journal(), ahead)
        self.assertGreater(ahead, self.sql("SELECT now() + interval '1 day'")[0][0])

    def test_moments_follow_the_running_time_while_the_clock_is_behind(self) -> None:
        moments = snapshots.RisingMoments(0.0, iter([0.0, 10.0, 20.0]).__next__)
        self.assertEqual([moments.choose_moment(now, 0.0) for now in (1000.0, 5.0, 1021.0)], [1000.0, 1010.0, 1021.0])

    async def test_moments_leave_out_a_leap_of_the_clock_until_it_is_trusted(self) -> None:
        self.sql("INSERT INTO clock_watch (seen_at) VALUES (now() - interval '300 days')")
        self.sql("UPDATE journal_position SET moment = moment - 300 * 86400")
        writer = self.open_writer()
        self.patch(writer, "_moments", snapshots.RisingMoments(0.0))

        async def read_days_behind(subject: str) -> int:
            await self.deliver(subject)
            await writer.write_segment()
            return self.sql("SELECT round((extract(epoch FROM now()) - moment) / 86400) FROM journal_position")[0][0]

        self.assertEqual(await read_days_behind("unnoticed"), 300)
        await self.store.database_clock.observe()
        self.assertEqual(await read_days_behind("doubted"), 300)
        self.sql("UPDATE clock_watch SET doubt_left = 0")
        self.assertEqual(await read_days_behind("trusted"), 0)

    async def test_segment_waits_for_an_upload_only_until_its_oldest_change_is_an_interval_old(self) -> None:
        pauses: list[float] = []
        keeper = keeper_module.JournalKeeper(self.store, self.open_writer(), reactor=reactor, interval=50, keep=86_400)
        await keeper.step()
        self.patch(keeper_module, "aio", mock.Mock(wraps=aio, sleep=lambda _, seconds: succeed(pauses.append(seconds))))
        keeper.running, keeper._interval = True, 500.0
        await self.deliver("staged")
        self.sql("UPDATE journal_notes SET noted_at = now() - interval '20 s'")
        await keeper.step()
        self.sql("DELETE FROM staged_bodies")
        await keeper.step()
        [pause] = pauses
        self.assertLessEqual(pause, 480)
        self.assertFalse(await self.store.journal.has_notes())

    @long_test
    async def test_lost_base_is_noticed_and_replaced(self) -> None:
        await self.stored.delete(await self.list_keys(names.BASES_PREFIX))
        await self.run_watch()
        self.assertTrue(await self.store.journal.is_base_due(age_min=3_600, age_max=3_600))
        await self.assert_journal_is_exact()

    async def test_stop_stores_the_last_changes(self) -> None:
        keeper = self.make_keeper()
        keeper.startService()
        await self.deliver("last")
        await self.store.leases.acquire("journal", "a cancelled round", seconds=60)
        await keeper.stopService()
        self.assertFalse(await self.store.journal.has_notes())

    async def test_base_is_due_when_the_segments_have_outgrown_it_or_it_is_old(self) -> None:
        is_due = self.store.journal.is_base_due
        self.assertFalse(await is_due(age_min=0, age_max=0))
        await self.deliver("later")
        await self.write_journal()
        self.assertFalse(await is_due(age_min=3_600, age_max=3_600))
        self.assertTrue(await is_due(age_min=0, age_max=3_600))
        self.sql("UPDATE journal_watch SET base_size = 1e9")
        self.assertFalse(await is_due(age_min=0, age_max=3_600))
        self.assertTrue(await is_due(age_min=0, age_max=0))


class ExpiryTests(JournalCase):
    async def write_three_bases(self) -> list[JournalPosition]:
        """Return the position of a segment after each base."""
        positions = []
        for number in range(3):
            await self.deliver(f"after base {number}")
            await self.write_journal()
            positions.append((await self.list_journal()).head.position)
            if number < 2:
                await self.deliver(f"before base {number + 1}")
                await self.write_base()
        return positions

    async def list_restorable(self, positions: list[JournalPosition]) -> list[bool]:
        listing = await self.list_journal()
        return [listing.find_point(position) is not None for position in positions]

    @long_test
    async def test_each_moment_since_the_limit_stays_restorable(self) -> None:
        positions = await self.write_three_bases()
        listing = await self.list_journal()
        await expire_journal(self.objects, listing, before=listing.segments[positions[1]].moment, kept=[])
        self.assertEqual(await self.list_restorable(positions), [False, True, True])

    @long_test
    async def test_state_whose_mail_is_not_merged_does_not_expire(self) -> None:
        positions = await self.write_three_bases()
        await self.store.journal.save_unmerged_state(UnmergedState(str(positions[0]), is_declined=True))
        await self.run_watch(keep=-1)
        self.assertEqual(await self.list_restorable(positions), [True, False, True])
        await self.store.journal.forget_declined_states()
        await self.run_watch(keep=-1)
        self.assertEqual(await self.list_restorable(positions), [False, False, True])

    @long_test
    async def test_parts_expire_with_their_base_and_not_before(self) -> None:
        self.patch(content, "PART_SIZE", 500)
        await self.write_three_bases()
        count = len(await self.list_keys(names.PARTS_PREFIX))
        await self.run_watch(keep=-1)
        self.assertLess(len(await self.list_keys(names.PARTS_PREFIX)), count)
        await self.assert_journal_is_exact()
