"""Tests that need the real database: round trip counts, concurrent processes, and consistent counters."""

import random
from collections.abc import Awaitable, Callable
from typing import Any

import psycopg2
from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred, fail

from sora.aio import gather, sleep
from sora.core.errors import Busy, DatabaseUnavailable, LimitReached, NoSuchAccount, NoSuchMailbox
from sora.core.ids import AccountId, MailboxId, ModSeq, Uid
from sora.core.mailbox.flags import ANSWERED, DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.core.processes.events import FeedEvent, FeedLost
from sora.core.search.criteria import AllMessages, SearchCriteria
from sora.storage.interfaces.model import (
    Actor,
    FetchWant,
    FlagChange,
    InsertedMessage,
    MailboxByName,
    MailboxChanges,
    NewMailbox,
)
from sora.storage.postgres.connection.database_client import DatabaseTransaction
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import message, new_body, new_message
from tests.integration.database import DatabaseTests, server
from tests.support.long import long_test
from tests.support.metric_values import read_metric

BOXES = (NewMailbox("INBOX"), NewMailbox("Work"))


class StoreTests(DatabaseTests):
    """One account, and as many stores on its database as processes would have."""

    pool_max = 8

    async def _set_up(self) -> None:
        await super()._set_up()
        self.account = await self.store.accounts.create("alice@example.org", "hash", BOXES)
        self.actor = Actor(self.account, "alice@example.org", "imap", "1")
        self.inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id
        self.work = (await self.store.mailboxes.find(self.account, "Work")).id

    async def fill(self, count: int, **around: Any) -> list[Uid]:
        inserted = await self.store.messages.insert([new_message(self.inbox, **around) for _ in range(count)])
        return [one.uid for one in inserted if isinstance(one, InsertedMessage)]

    async def assert_consistent(self) -> None:
        """Fail unless the audit finds nothing."""
        self.assertEqual(await self.store.checks.find_contradictions(), [])


class RoundTripTests(StoreTests):
    """House rule: one round trip per operation."""

    async def trips(self, operation: Callable[[], Awaitable[Any]]) -> int:
        """Count what connections send; opening another sends two statements of its own."""
        before, opened = self._sent()
        await operation()
        after, now_open = self._sent()
        return (after - before) - 2 * (now_open - opened)

    def _sent(self) -> tuple[int, int]:
        connections = self.store.pool.connections
        return sum(connection.statement_count for connection in connections), len(connections)

    async def test_each_storage_operation_takes_one_database_round_trip(self) -> None:
        await self.fill(3, flags=DELETED)
        boxes, messages = self.store.mailboxes, self.store.messages
        change = FlagChange((1, 2), FlagChangeMode.ADD, SEEN, ("word",))
        for name, operation in {
            "login": lambda: self.store.accounts.find_login_account("alice@example.org"),
            "recipients": lambda: self.store.accounts.find_recipients(["alice@example.org", "bob@example.org"]),
            "listing": lambda: boxes.read_listing(self.account),
            "insert": lambda: messages.insert([new_message(self.inbox), new_message(self.work)]),
            "open": lambda: boxes.open(self.account, "INBOX", claim_recent=True),
            "changes": lambda: boxes.read_changes(self.inbox, ModSeq(1)),
            "fetch": lambda: messages.fetch(
                self.inbox, [1, 2, 3], FetchWant.ENVELOPE | FetchWant.SIZE | FetchWant.BODY_REF
            ),
            "store": lambda: messages.store_flags(self.inbox, [change, change]),
            "copy": lambda: messages.copy(self.inbox, [1, 2], self.work),
            "copy to a name": lambda: messages.copy(self.inbox, [1], MailboxByName(self.account, "Work")),
            "move": lambda: messages.move(self.inbox, [1], self.work, self.actor),
            "expunge": lambda: messages.expunge(self.inbox, None, self.actor),
            "search": lambda: messages.search(
                self.inbox, SearchCriteria((AllMessages(),)), recent_from=Uid(1), uid_max=9
            ),
            "staged": lambda: self.store.bodies.read_staged([]),
        }.items():
            for time in ("first", "second"):
                self.assertEqual(await self.trips(operation), 1, f"{name}, {time} time")

    async def prepare_batches(self) -> None:
        """A connection prepares its first batch in a round trip of its own."""
        other = await self.store.mailboxes.create(self.account, NewMailbox("Other"))
        await gather([self.store.messages.insert([new_message(other.id)]) for _ in range(2)])

    async def test_simultaneous_deliveries_or_logins_share_one_database_round_trip(self) -> None:
        await self.prepare_batches()
        insert, login = self.store.messages.insert, self.store.accounts.find_login_account
        self.assertEqual(await self.trips(lambda: gather([insert([new_message(self.inbox)]) for _ in range(32)])), 1)
        self.assertEqual(await self.trips(lambda: gather([login("alice@example.org") for _ in range(32)])), 1)
        changes, gone = self.store.mailboxes.read_changes, MailboxId(987_654)
        asked = [(self.inbox, ModSeq(0)), (self.work, ModSeq(0)), (self.inbox, ModSeq(10**9))]
        found: list[MailboxChanges] = []

        async def refresh() -> None:
            waits = [changes(*one) for one in asked]
            deleted = changes(gone, ModSeq(0))
            found.extend(await gather(waits))
            with self.assertRaises(NoSuchMailbox):
                await deleted

        self.assertEqual(await self.trips(refresh), 1)
        self.assertEqual([len(one.columns.uids) for one in found], [32, 0, 0])
        self.assertEqual([one.mailbox.id for one in found], [self.inbox, self.work, self.inbox])
        self.assertEqual((await self.store.mailboxes.find(self.account, "INBOX")).messages, 32)

    async def test_batch_of_deliveries_is_split_if_the_total_size_is_too_large(self) -> None:
        await self.prepare_batches()
        body = new_body(message("large", text="x" * 1_500_000))
        insert = self.store.messages.insert
        trips = await self.trips(lambda: gather([insert([new_message(self.inbox, body=body)]) for _ in range(4)]))
        self.assertEqual(trips, 2)

    async def test_cancelling_one_delivery_does_not_affect_the_rest_of_its_batch(self) -> None:
        first, second, third = (self.store.messages.insert([new_message(self.inbox)]) for _ in range(3))
        second.cancel()
        with self.assertRaises(CancelledError):
            await second
        await gather([first, third])
        self.assertEqual((await self.store.mailboxes.find(self.account, "INBOX")).messages, 2)

    async def test_invalid_delivery_does_not_fail_the_rest_of_its_batch(self) -> None:
        bad = new_message(self.inbox)
        bad.body.hash = None  # type: ignore[assignment]
        good, broken = self.store.messages.insert([new_message(self.inbox)]), self.store.messages.insert([bad])
        self.assertEqual((await good)[0].uid, 1)
        with self.assertRaisesRegex(Exception, 'null value in column "hash"'):
            await broken
        await self.assert_consistent()


class ScriptUploadTests(StoreTests):
    """Scripts that are stored at the same moment."""

    async def create_accounts(self, count: int) -> list[AccountId]:
        """Create accounts, and return them with the highest id first."""
        return [await self.store.accounts.create(f"user{n}@example.org", "hash", BOXES) for n in range(count)][::-1]

    async def test_simultaneous_sieve_uploads_of_different_accounts_share_one_database_round_trip(self) -> None:
        scripts, accounts = self.store.scripts, await self.create_accounts(8)
        texts = {(account, f'"ü" {account}'): b"keep; # \0\xff %d" % account for account in accounts}
        before = self.store.pool.counters.round_trips
        await gather([scripts.store_script(*key, text, count_max=1) for key, text in texts.items()])
        self.assertEqual(self.store.pool.counters.round_trips - before, 1)
        self.assertEqual(await scripts.read_scripts(list(texts)), texts)

    async def test_refused_sieve_upload_does_not_affect_simultaneous_uploads_of_other_accounts(self) -> None:
        scripts, (full, *others) = self.store.scripts, await self.create_accounts(3)
        refused = scripts.store_script(full, "a", b"keep;", count_max=0)
        await gather([scripts.store_script(account, "a", b"keep;", count_max=1) for account in others])
        with self.assertRaises(LimitReached):
            await refused
        found = await scripts.read_scripts([(account, "a") for account in (full, *others)])
        self.assertEqual(set(found), {(account, "a") for account in others})

    async def test_sieve_upload_for_an_unknown_account_does_not_fail_the_rest_of_its_batch(self) -> None:
        broken = self.store.scripts.store_script(AccountId(10**9), "a", b"keep;", count_max=1)
        await self.store.scripts.store_script(self.account, "a", b"keep;", count_max=1)
        with self.assertRaises(NoSuchAccount):
            await broken
        self.assertEqual(await self.store.scripts.read_script(self.account, "a"), b"keep;")

    async def test_concurrent_uploads_of_sieve_scripts_to_one_account_use_separate_transactions(self) -> None:
        scripts = self.store.scripts
        before = self.store.pool.counters.round_trips
        await gather([scripts.store_script(self.account, name, b"keep;", count_max=2) for name in "ab"])
        self.assertEqual(self.store.pool.counters.round_trips - before, 2)
        self.assertEqual([row.name for row in await scripts.list_script_rows(self.account)], ["a", "b"])


class ParallelTests(StoreTests):
    """Several processes on one mailbox."""

    async def open_stores(self, count: int) -> list[PostgresStore]:
        return [self.store, *[await self.open() for _ in range(count - 1)]]

    # Covers V7 of docs/develop/test-cases.md.
    async def test_fifty_parallel_deliveries_get_fifty_successive_uids(self) -> None:
        stores = await self.open_stores(3)
        seen: list[list[int]] = []

        def watch(event: FeedEvent) -> None:
            seen.append([])

        self.store.feed.subscribe(self.inbox, watch)
        inserted = await gather([stores[n % 3].messages.insert([new_message(self.inbox)]) for n in range(50)])
        self.assertEqual(sorted(one.uid for (one,) in inserted), list(range(1, 51)))
        by_uid = sorted((one.uid, one.modseq) for (one,) in inserted)
        self.assertEqual([modseq for _, modseq in by_uid], sorted(modseq for _, modseq in by_uid))
        self.assertEqual((await self.store.mailboxes.find(self.account, "INBOX")).uid_next, 51)
        await self.assert_consistent()

    # Covers V4 of docs/develop/test-cases.md.
    async def test_polling_by_modseq_misses_no_concurrent_delivery(self) -> None:
        stores = await self.open_stores(3)
        deliveries = [stores[n % 3].messages.insert([new_message(self.inbox)]) for n in range(60)]
        done = gather(deliveries)
        pending = Deferred.fromCoroutine(done)
        known: list[int] = []
        since = ModSeq(0)
        while not pending.called or len(known) < 60:
            changes = await self.store.mailboxes.read_changes(self.inbox, since)
            known.extend(changes.columns.uids)
            since = changes.mailbox.highest_modseq
        await pending
        self.assertEqual(known, list(range(1, 61)))

    # Covers V9 of docs/develop/test-cases.md.
    async def test_recreated_mailbox_has_a_greater_uidvalidity(self) -> None:
        last = (await self.store.mailboxes.find(self.account, "Work")).uid_validity
        for _ in range(3):
            await self.store.mailboxes.delete(self.account, "Work", self.actor)
            again = await self.store.mailboxes.create(self.account, NewMailbox("Work"))
            self.assertGreater(again.uid_validity, last)
            last = again.uid_validity
        self.assertEqual(len(self.sql("SELECT 1 FROM former_mailboxes WHERE name = 'Work'")), 3)

    # Covers V10 of docs/develop/test-cases.md.
    async def test_parallel_changes_of_different_flags_all_survive(self) -> None:
        (uid,) = await self.fill(1)
        stores = await self.open_stores(3)
        changes = [
            FlagChange((uid,), FlagChangeMode.ADD, bits, words)
            for bits, words in ((SEEN, ()), (FLAGGED, ("one",)), (ANSWERED, ("two",)), (0, ("three",)))
        ] * 3
        await gather([stores[n % 3].messages.store_flags(self.inbox, [change]) for n, change in enumerate(changes)])
        columns = (await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)).columns
        self.assertEqual(list(columns.flags), [SEEN | FLAGGED | ANSWERED])
        self.assertEqual(set(columns.keywords[uid]), {"one", "two", "three"})

    # Covers V10 of docs/develop/test-cases.md.
    async def test_only_one_of_several_parallel_flag_changes_with_unchangedsince_succeeds(self) -> None:
        (uid,) = await self.fill(1)
        stores = await self.open_stores(3)
        since = (await self.store.mailboxes.find(self.account, "INBOX")).highest_modseq
        changes = [
            FlagChange((uid,), FlagChangeMode.ADD, bit, (), unchanged_since=since) for bit in (SEEN, FLAGGED, ANSWERED)
        ]
        results = await gather(
            [store.messages.store_flags(self.inbox, [c]) for store, c in zip(stores, changes, strict=True)]
        )
        self.assertEqual(sorted(len(result.refused_uids) for (result,) in results), [0, 1, 1])

    # Covers V11 of docs/develop/test-cases.md.
    @long_test
    async def test_mailbox_counters_stay_correct_after_concurrent_changes_by_several_processes(self) -> None:
        stores = await self.open_stores(3)
        chance = random.Random(7)  # noqa: S311  the same every time
        boxes = (self.inbox, self.work)
        await self.fill(20)

        def step() -> Deferred[Any]:
            messages = chance.choice(stores).messages
            here, there = chance.choice(boxes), chance.choice(boxes)
            uids = chance.sample(range(1, 80), 6)
            change = FlagChange(
                tuple(uids), chance.choice(list(FlagChangeMode)), chance.choice((SEEN, DELETED, SEEN | DELETED)), ("k",)
            )
            return chance.choice(
                (
                    lambda: messages.insert([new_message(here, flags=chance.choice((0, SEEN, DELETED)))]),
                    lambda: messages.store_flags(here, [change]),
                    lambda: messages.copy(here, uids, there),
                    lambda: messages.move(here, uids, there, self.actor),
                    lambda: messages.expunge(here, uids, self.actor),
                )
            )()

        for _ in range(12):
            await gather([step() for _ in range(10)])
        await self.assert_consistent()

    # Covers V12 of docs/develop/test-cases.md.
    async def test_no_message_is_lost_when_concurrent_moves_go_in_opposite_directions(self) -> None:
        await self.fill(20)
        stores = await self.open_stores(3)
        everything = list(range(1, 200))
        for _ in range(5):
            await gather(
                [
                    stores[n % 3].messages.move(*(boxes[0], everything, boxes[1], self.actor))
                    for n, boxes in enumerate([(self.inbox, self.work), (self.work, self.inbox)] * 3)
                ]
            )
        listing = await self.store.mailboxes.read_listing(self.account)
        self.assertEqual(sum(mailbox.messages for mailbox in listing.mailboxes), 20)
        await self.assert_consistent()

    async def test_delivery_raises_a_busy_error_if_it_waits_too_long_for_a_database_lock(self) -> None:
        store = await self.open(lock_timeout=0.1)
        blocker = server().connect(self.settings.name)
        self.addCleanup(blocker.close)
        blocker.cursor().execute("BEGIN; SELECT FROM mailboxes FOR UPDATE")
        name, which = "sora_mailbox_lock_timeouts_total", {"protocol": "all", "lock_type": "write"}
        before = read_metric(name, **which)
        with self.assertRaises(Busy):
            await store.messages.insert([new_message(self.inbox)])
        self.assertGreater(read_metric(name, **which), before)

    async def test_metric_counts_committed_and_rolled_back_database_transactions(self) -> None:
        name = "sora_db_transactions_total"
        before = [read_metric(name, status=status) for status in ("commit", "rollback")]

        async def work(transaction: DatabaseTransaction, statement: str = "SELECT 1") -> None:
            await transaction.fetch(statement)

        await self.store.database.transact(work)
        with self.assertRaises(psycopg2.Error):
            await self.store.database.transact(lambda transaction: work(transaction, "SELECT nothing"))
        now = [read_metric(name, status=status) for status in ("commit", "rollback")]
        self.assertEqual([after - then for after, then in zip(now, before, strict=True)], [1, 1])

    async def test_upload_jobs_in_different_processes_never_take_the_same_body(self) -> None:
        await self.fill(20)
        stores = await self.open_stores(3)
        claims = await gather([store.bodies.claim_uploads(10, 60.0) for store in stores])
        claimed = [upload.ref.id for uploads in claims for upload in uploads]
        self.assertEqual((len(claimed), len(set(claimed))), (20, 20))

    # Covers D10 of docs/develop/test-cases.md.
    async def test_garbage_collection_keeps_the_body_of_a_message_that_is_delivered_at_the_same_time(self) -> None:
        stores = await self.open_stores(3)
        raw = message("again and again")
        for _ in range(10):
            await self.store.messages.insert([new_message(self.inbox, raw, flags=DELETED)])
            await self.store.messages.expunge(self.inbox, None, self.actor)
            await gather(
                [
                    stores[1].bodies.collect_garbage(grace=0.0, generation=0.0, limit=100),
                    stores[2].messages.insert([new_message(self.work, raw)]),
                    stores[0].bodies.collect_garbage(grace=0.0, generation=0.0, limit=100),
                ]
            )
        await self.assert_consistent()
        self.assertEqual((await self.store.mailboxes.find(self.account, "Work")).messages, 10)


class ReadingTests(StoreTests):
    """What the packed columns and the change cursor must get right."""

    # Covers V8 of docs/develop/test-cases.md.
    async def test_messages_with_uids_up_to_4294967295_can_be_stored_and_found(self) -> None:
        self.sql("UPDATE mailboxes SET uid_next = 4294967294 WHERE name = 'INBOX'")
        first = await self.fill(2)
        self.assertEqual(first, [4294967294, 4294967295])
        opened = await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)
        self.assertEqual(list(opened.columns.uids), first)
        found = await self.store.messages.search(
            self.inbox, SearchCriteria((AllMessages(),)), recent_from=Uid(1), uid_max=4294967295
        )
        self.assertEqual(list(found.uids), first)

    async def test_database_lists_exactly_the_messages_that_changed_after_a_given_modseq(self) -> None:
        await self.fill(3)
        await self.store.messages.store_flags(self.inbox, [FlagChange((2,), FlagChangeMode.ADD, SEEN, ())])
        await self.fill(2)
        await self.store.messages.store_flags(self.inbox, [FlagChange((4,), FlagChangeMode.ADD, DELETED, ())])
        await self.store.messages.expunge(self.inbox, None, self.actor)
        await self.fill(1)
        opened = await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)
        now = dict(zip(opened.columns.uids, opened.columns.modseqs, strict=True))
        for since in range(opened.mailbox.highest_modseq + 1):
            changes = await self.store.mailboxes.read_changes(self.inbox, ModSeq(since))
            self.assertEqual(list(changes.columns.uids), sorted(uid for uid, modseq in now.items() if modseq > since))

    async def test_finding_the_new_messages_of_a_large_mailbox_reads_only_a_few_rows(self) -> None:
        await self.fill(1)
        self.sql(
            "INSERT INTO messages SELECT mailbox_id, n, body_id, 2, 1, 1, now(), now(), size, 0, NULL, ''"
            " FROM messages, generate_series(2, 5000) AS n;"
            " UPDATE mailboxes SET uid_next = 5001 WHERE name = 'INBOX'; ANALYZE messages"
        )
        since = (await self.store.mailboxes.find(self.account, "INBOX")).highest_modseq
        await self.fill(3)
        # The eighth time too: from the sixth on PostgreSQL may use a plan made for any values.
        look = f"SELECT find_first_changed_uid({self.inbox}, {since}, 0); "
        rows = self.sql(
            look * 8 + "SELECT idx_tup_fetch + seq_tup_read FROM pg_stat_xact_user_tables WHERE relname = 'messages'"
        )
        self.assertLess(rows[0][0], 8 * 20)
        self.assertEqual(self.sql(look), [(5001,)])

    async def test_database_returns_all_messages_that_were_added_after_a_given_modseq(self) -> None:
        await self.fill(3)
        since = (await self.store.mailboxes.find(self.account, "INBOX")).highest_modseq
        await self.fill(100)
        changes = await self.store.mailboxes.read_changes(self.inbox, since)
        self.assertEqual(list(changes.columns.uids), list(range(4, 104)))

    async def test_message_is_stored_even_if_its_text_contains_a_nul_or_a_lone_surrogate(self) -> None:
        strange = "a\0b\udc80c"
        body = new_body(message("strange"), subject=strange, fields={"subject": strange}, body_text=strange)
        ((inserted),) = await self.store.messages.insert([new_message(self.inbox, body=body)])
        self.assertIsInstance(inserted, InsertedMessage)

    async def test_delivery_to_a_just_deleted_mailbox_leaves_no_orphaned_body(self) -> None:
        other = server().connect(self.settings.name)
        self.addCleanup(other.close)
        other.autocommit = False
        with other.cursor() as cursor:
            cursor.execute("SELECT FROM mailboxes WHERE id = %s FOR UPDATE", (self.work,))
            delivery = self.store.messages.insert([new_message(self.work)])
            while not self.sql("SELECT FROM pg_locks WHERE NOT granted"):
                await sleep(reactor, 0.01)
            cursor.execute("DELETE FROM mailboxes WHERE id = %s", (self.work,))
            other.commit()
        self.assertIsInstance((await delivery)[0], NoSuchMailbox)
        self.assertEqual(self.sql("SELECT FROM bodies WHERE condemned_at IS NULL"), [])

    async def test_postgresql_uses_no_compression_other_than_lz4_for_message_text(self) -> None:
        text = "The same words again and again. " * 1_000
        await self.store.messages.insert([new_message(self.inbox, body=new_body(message("Long", text=text)))])
        rows = await self.store.pool.query("SELECT pg_column_compression(body_text), length(body_text) FROM body_texts")
        self.assertEqual([length for _, length in rows], [len(text)])
        self.assertIn(rows[0][0], (None, "lz4"))

    async def test_postgresql_collects_no_statistics_for_large_text_columns(self) -> None:
        await self.fill(3)
        self.sql("ANALYZE bodies, body_texts, messages")
        rows = self.sql("SELECT attname FROM pg_stats WHERE tablename IN ('bodies', 'body_texts', 'messages')")
        analysed = {name for (name,) in rows}
        self.assertLessEqual({"scope", "hash", "object_key", "sent_day", "thread", "uid"}, analysed)
        self.assertFalse({"envelope", "structure", "header", "preview", "fields", "body_text", "trace"} & analysed)


class StandbyTests(StoreTests):
    """Reading from a second server: here the same one, or none."""

    async def reading(self, **changed: Any) -> PostgresStore:
        """Open a store with a read endpoint."""
        standby = server().settings(self.settings.name, writable=False, **changed)
        store = PostgresStore(self.settings, reactor, reading=standby)
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        return store

    async def test_fetch_is_served_by_the_read_replica(self) -> None:
        uids = await self.fill(3)
        store = await self.reading()
        before = store.pool.counters.round_trips
        rows = await store.messages.fetch(self.inbox, uids, FetchWant.SIZE)
        self.assertEqual([row.uid for row in rows], uids)
        self.assertEqual(store.pool.counters.round_trips, before)

    async def test_primary_serves_reads_while_the_read_replica_is_down(self) -> None:
        uids = await self.fill(3)
        store = await self.reading(socket_dir="/nowhere")
        rows = await store.messages.fetch(self.inbox, uids, FetchWant.SIZE)
        self.assertEqual([row.uid for row in rows], uids)


class FeedTests(StoreTests):
    """The change feed reconnects by itself."""

    async def test_change_feed_tells_its_subscribers_when_it_loses_the_database_connection(self) -> None:
        events: list[object] = []
        wake: list[Deferred[None]] = []

        def record_event(event: FeedEvent) -> None:
            events.append(event)
            if wake:
                wake.pop().callback(None)

        self.store.feed.subscribe(self.inbox, record_event)
        self.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
            " WHERE datname = current_database() AND query LIKE 'LISTEN%%'",
        )
        while len(events) < 2:
            wake.append(Deferred())
            await wake[-1]
        self.assertEqual(events, [FeedLost(), FeedLost()])
        await self.fill(1)
        while len(events) < 3:
            wake.append(Deferred())
            await wake[-1]
        self.assertEqual(events[2].mailbox, self.inbox)

    async def test_change_feed_cancels_its_reconnect_timer_at_shutdown(self) -> None:
        store = await self.open()
        self.patch(store.feed._opener, "start", lambda: fail(DatabaseUnavailable("nobody answers")))
        lost: Deferred[object] = Deferred()
        store.feed.subscribe(self.inbox, lost.callback)
        store.feed._connection.give_up()
        self.assertEqual(await lost, FeedLost())
        (retry,) = [call for call in reactor.getDelayedCalls() if call.func == store.feed._reconnect]
        await store.stop()
        self.assertFalse(retry.active())

    async def test_change_feed_notifies_every_subscriber_when_400_mailboxes_change_at_once(self) -> None:
        heard: set[MailboxId] = set()
        done: Deferred[None] = Deferred()

        def record_event(event: FeedEvent) -> None:
            heard.add(event.mailbox)
            if len(heard) == 400:
                done.callback(None)

        for mailbox in range(1, 401):
            self.store.feed.subscribe(MailboxId(mailbox), record_event)
        self.sql("SELECT announce(array_agg(n), array_agg(9000000000000000000)) FROM generate_series(1, 400) AS n")
        await done
        self.assertEqual(heard, set(range(1, 401)))

    async def test_burst_of_change_notifications_is_throttled_without_losing_any(self) -> None:
        heard: list[int] = []
        waiting: list[Deferred[None]] = []

        def record_event(event: FeedEvent) -> None:
            heard.append(event.modseq)
            if heard[-1] % 2 and waiting:
                waiting.pop().callback(None)

        self.store.feed.subscribe(self.inbox, record_event)
        connection = self.store.feed._connection
        rests: list[float] = []
        rest = connection.pause_reading
        self.patch(connection, "pause_reading", lambda seconds: (rests.append(seconds), rest(seconds)))
        for first in (2, 4, 6):
            waiting.append(Deferred())
            # Two arrive together; the next two, and the last, arrive while reading is paused.
            self.sql(
                "SELECT announce(ARRAY[%s::bigint], ARRAY[n::bigint]) FROM generate_series(%s, %s) AS n",
                (self.inbox, first, first + 1),
            )
            await waiting[0]
        self.assertEqual(heard, [2, 3, 4, 5, 6, 7])
        self.assertGreaterEqual(len(rests), 3)

    async def test_database_layer_refuses_requests_after_it_was_stopped(self) -> None:
        store = await self.open()
        await store.stop()
        with self.assertRaises(DatabaseUnavailable):
            await store.mailboxes.read_listing(self.account)
