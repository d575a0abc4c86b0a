"""V5: a session never sees older state, even if the read endpoint lags or fails.

Two databases stand for a primary and its standby: the second is a copy of an earlier moment, as a standby
that lags is, or one that was stopped.
"""

from typing import Any

import attrs
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.logger import LogEvent, formatEvent, globalLogPublisher

from sora.core.mailbox.flags import DELETED, SEEN, FlagChangeMode
from sora.core.processes.events import MailboxChanged
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.reading.message_reader import MessageReader
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.storage.interfaces.model import Actor, FetchWant, FlagChange, NewMailbox
from sora.storage.postgres.connection.server_checks import examine_read_endpoint
from sora.storage.postgres.mail import replica
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import message, new_message
from tests.integration.database import DatabaseTests, server
from tests.support.memory_objects import MemoryObjects

DATES = FetchWant.INTERNAL_DATE | FetchWant.SAVE_DATE
ALL = FetchWant.SIZE | DATES | FetchWant.ENVELOPE | FetchWant.HEADER | FetchWant.BODY_REF


# Covers P3 of docs/develop/test-cases.md.
class LaggingStandbyTests(DatabaseTests):
    """A store whose read endpoint is frozen at three messages."""

    async def _set_up(self) -> None:
        await super()._set_up()
        account = await self.store.accounts.create(
            "alice@example.org", "hash", [NewMailbox("INBOX"), NewMailbox("Work")]
        )
        self.account, self.actor = account, Actor(account, "alice@example.org", "imap", "1")
        self.inbox = (await self.store.mailboxes.find(account, "INBOX")).id
        self.work = (await self.store.mailboxes.find(account, "Work")).id
        await self.store.messages.insert([new_message(self.inbox, message(f"old {n}")) for n in range(3)])
        await self.store.stop()
        self.standby = server().create(self.settings.name)
        self.addCleanup(server().drop, self.standby)
        self.store = await self.open_both()

    async def open_both(self) -> PostgresStore:
        """Open the primary with the stale copy as its read endpoint."""
        stale = server().settings(self.standby, writable=False)
        store = PostgresStore(self.settings, reactor, reading=stale)
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        return store

    def count_round_trips(self) -> int:
        """Return how many round trips the primary has had."""
        return self.store.pool.counters.round_trips

    # Covers V5 of docs/develop/test-cases.md.
    async def test_rows_missing_on_the_standby_are_read_from_the_primary(self) -> None:
        await self.store.messages.insert([new_message(self.inbox, message(f"new {n}")) for n in range(2)])
        before = self.count_round_trips()
        rows = await self.store.messages.fetch(self.inbox, [1, 2, 3], ALL)
        self.assertEqual(([row.uid for row in rows], self.count_round_trips()), ([1, 2, 3], before))
        rows = await self.store.messages.fetch(self.inbox, [1, 4, 5], ALL)
        self.assertEqual(([row.uid for row in rows], self.count_round_trips()), ([1, 4, 5], before + 1))
        self.assertIn(b"Subject: new 1", rows[2].header)
        before = self.count_round_trips()
        listed = await self.store.messages.fetch_columns(self.inbox, [1, 2, 3], FetchWant.LISTED)
        self.assertEqual((list(listed.uids), self.count_round_trips()), ([1, 2, 3], before))
        listed = await self.store.messages.fetch_columns(self.inbox, [1, 4, 5], FetchWant.LISTED)
        self.assertEqual(
            (list(listed.uids), len(listed.envelopes), self.count_round_trips()), ([1, 4, 5], 3, before + 1)
        )

    # Covers V5 of docs/develop/test-cases.md.
    async def test_session_sees_its_own_writes_although_the_read_replica_lags(self) -> None:
        mailbox_states = MailboxStateCache(self.store.mailboxes, self.store.feed)
        mailbox = await mailbox_states.open(self.account, "INBOX", claim_recent=False)
        self.addCleanup(lambda: Deferred.fromCoroutine(mailbox_states.stop()))
        self.assertEqual(len(mailbox.version.uids), 3)
        await self.store.messages.insert([new_message(self.inbox, message("mine"))])
        await self.store.messages.store_flags(
            self.inbox, [FlagChange((1,), FlagChangeMode.ADD, SEEN | DELETED, ("mine",))]
        )
        await self.store.messages.expunge(self.inbox, [1], self.actor)
        await self.store.messages.store_flags(self.inbox, [FlagChange((2,), FlagChangeMode.ADD, SEEN, ())])
        await mailbox.refresh()
        version = mailbox.version
        self.assertEqual(list(version.uids), [2, 3, 4])
        self.assertEqual(list(version.flags), [SEEN, 0, 0])
        copied = await self.store.messages.copy(self.inbox, [4], self.work)
        (row,) = await self.store.messages.fetch(self.work, copied.target_uids, ALL)
        self.assertIn(b"Subject: mine", row.header)
        mailbox.close()

    # Covers V5 of docs/develop/test-cases.md.
    async def test_body_is_read_from_the_object_store_if_a_lagging_replica_still_shows_it_as_staged(self) -> None:
        objects = MemoryObjects(reactor)
        for upload in await self.store.bodies.claim_uploads(10, 60.0):
            await objects.put(upload.ref.object_key, upload.data)
            await self.store.bodies.record_uploads([upload.ref.id])
        bodies = CachedBodyReader(self.store.bodies, objects, clock=reactor, memory_max=0)
        reader = MessageReader(self.store.messages, bodies)
        read: list[Any] = []
        async for page in reader.read_pages(self.inbox, [1, 2, 3], FetchWant.BODY_REF):
            read += page
        self.assertTrue(all(one.row.ref.staged for one in read), "the standby was not asked")
        self.assertEqual([one.data for one in read], [message(f"old {n}") for n in range(3)])

    # Covers V5 of docs/develop/test-cases.md.
    async def test_fetching_messages_still_works_after_the_read_replica_fails(self) -> None:
        self.assertEqual(len(await self.store.messages.fetch(self.inbox, [1, 2, 3], ALL)), 3)
        server().drop(self.standby)
        for _ in range(3):
            rows = await self.store.messages.fetch(self.inbox, [1, 2, 3], ALL)
            self.assertEqual([row.uid for row in rows], [1, 2, 3])

    # Covers V5 of docs/develop/test-cases.md.
    async def test_change_notifications_come_from_the_primary_database_not_from_the_replica(self) -> None:
        heard: list[Any] = []
        told: Deferred[None] = Deferred()
        self.store.feed.subscribe(self.inbox, lambda event: (heard.append(event), told.called or told.callback(None)))
        await self.store.messages.insert([new_message(self.inbox)])
        await told
        self.assertIsInstance(heard[0], MailboxChanged)
        changes = await self.store.mailboxes.read_changes(self.inbox, heard[0].modseq - 1)
        self.assertEqual(list(changes.columns.uids), [4])


class GrantsTests(DatabaseTests):
    """A read endpoint with a role of its own, on the same server."""

    async def _set_up(self) -> None:
        await super()._set_up()
        account = await self.store.accounts.create("alice@example.org", "hash", [NewMailbox("INBOX")])
        self.inbox = (await self.store.mailboxes.find(account, "INBOX")).id
        await self.store.messages.insert([new_message(self.inbox, message("one"))])
        self.sql("CREATE ROLE reader LOGIN")
        self.addCleanup(self.sql, "DROP OWNED BY reader; DROP ROLE reader")
        self.both = PostgresStore(
            self.settings, reactor, reading=server().settings(self.settings.name, user="reader", writable=False)
        )
        await self.both.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(self.both.stop()))
        self.said: list[str] = []
        globalLogPublisher.addObserver(self.record_log_event)
        self.addCleanup(globalLogPublisher.removeObserver, self.record_log_event)

    def record_log_event(self, event: LogEvent) -> None:
        if event.get("log_namespace") == "sora.storage.postgres.mail.replica.ReplicatedMessages":
            self.said.append(formatEvent(event))

    async def read(self) -> int:
        """Read with `fetch` and `fetch_columns`; return the number of round trips to the primary."""
        before = self.both.pool.counters.round_trips
        (row,) = await self.both.messages.fetch(self.inbox, [1], FetchWant(-1))
        self.assertIn(b"Subject: one", row.header)
        listed = await self.both.messages.fetch_columns(self.inbox, [1], FetchWant.LISTED)
        self.assertEqual(list(listed.uids), [1])
        return self.both.pool.counters.round_trips - before

    async def test_reads_fall_back_to_the_primary_if_the_replica_denies_access(self) -> None:
        for _ in range(3):
            self.assertEqual(await self.read(), 2)
        (said,) = self.said
        self.assertIn("permission denied for table", said)
        self.assertEqual(self.both.standby.counters.round_trips if self.both.standby else 0, 1)

    async def test_read_replica_needs_only_the_select_privilege_on_the_documented_tables(self) -> None:
        self.patch(replica, "REFUSED_FOR", 0.0)
        await self.both.messages.fetch(self.inbox, [1], FetchWant.SIZE)
        self.sql(f"GRANT SELECT ON {', '.join(replica.READ_TABLES)} TO reader")
        while len(self.said) < 2:
            await self.read()
        self.assertEqual(await self.read(), 0)
        self.assertEqual(self.said[1:], ["the read endpoint answers again"])

    async def test_only_the_first_read_waits_for_a_silent_standby(self) -> None:
        clock = Clock()
        asked: list[Deferred[None]] = []
        self.patch(self.both.messages, "_clock", clock)
        self.patch(self.both.messages._standby, "fetch", lambda *_: asked.append(Deferred()) or asked[-1])
        first = Deferred.fromCoroutine(self.read())
        clock.advance(replica.ANSWER_TIMEOUT)
        self.assertEqual(await first, 2)
        clock.advance(replica.AWAY_FOR)
        self.assertEqual([await self.read(), await self.read()], [2, 2])
        self.assertEqual([read.called for read in asked], [True, False])

    async def test_read_replica_check_names_the_table_that_the_database_user_may_not_read(self) -> None:
        reading = server().settings(self.settings.name, user="reader", writable=False)
        lacking = await examine_read_endpoint(reading, reactor, replica.READ_TABLES)
        self.assertEqual(lacking, "reader may not read the table messages: run what `sora-admin config grants` prints")
        self.sql(f"GRANT SELECT ON {', '.join(replica.READ_TABLES)} TO reader")
        self.assertIsNone(await examine_read_endpoint(reading, reactor, replica.READ_TABLES))
        away = attrs.evolve(reading, socket_dir="/nowhere")
        self.assertIn("/nowhere/.s.PGSQL.5432: ", str(await examine_read_endpoint(away, reactor, replica.READ_TABLES)))
