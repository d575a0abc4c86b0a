"""Processes without their own LISTEN connection are notified of all changes, local or from other nodes."""

import os
from functools import partial

from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora.app.processes.feed_listener import SharedFeedListener
from sora.core.ids import AccountId
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.core.processes.events import AccountChanged, FeedLost, get_account_feed_id
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.searching.shared_search_cache import SharedSearchCache
from sora.mail.selected.mailbox_state_cache import MailboxStateCache, OpenMailbox
from sora.mail.selected.message_changer import MessageChanger
from sora.storage.interfaces.model import FlagChange, MailboxByName, NewMailbox
from sora.storage.postgres.connection.change_page import ChangePage, create_page
from sora.storage.postgres.feed.forwarded_feed import ForwardedFeed
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests


# Covers P11 of docs/develop/test-cases.md.
class ForwardedFeedTests(DatabaseTests):
    """`self.store` belongs to another node; two more stores are processes of one server."""

    account: AccountId

    async def _set_up(self) -> None:
        await super()._set_up()
        descriptor = create_page(watchers=2)
        self.addCleanup(os.close, descriptor)
        self.account = await self.store.accounts.create("anna@example.org", "x", DEFAULT_MAILBOXES)
        await self.insert(self.store)
        self.hearing = SharedFeedListener(reactor, ChangePage(descriptor), SharedSearchCache())
        await self.hearing.start(self.settings)
        self.addCleanup(lambda: Deferred.fromCoroutine(self.hearing.stop()))
        self.one, self.other = await self.process(descriptor), await self.process(descriptor)

    async def process(self, descriptor: int) -> PostgresStore:
        """Start a store as a worker does; its channel is a call."""
        feeds: list[ForwardedFeed] = []
        place = self.hearing.add_process(lambda changes: feeds[0].receive_changes(changes.decode()))
        board = ChangePage(descriptor, slot=place)
        feeds.append(ForwardedFeed(board))
        store = PostgresStore(self.settings, reactor, change_page=board, forwarded_feed=feeds[0])
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        return store

    async def select(self, store: PostgresStore) -> OpenMailbox:
        """Open the inbox as a session does."""
        mailbox_states = MailboxStateCache(store.mailboxes, store.feed)
        self.addCleanup(lambda: Deferred.fromCoroutine(mailbox_states.stop()))
        return await mailbox_states.open(self.account, "INBOX", claim_recent=False)

    async def insert(self, store: PostgresStore) -> None:
        """Put a message into the inbox."""
        [done] = await store.messages.insert([new_message(MailboxByName(self.account, "INBOX"))])
        if isinstance(done, Exception):
            raise done

    def wait_for_change(self, mailbox: OpenMailbox) -> Deferred[None]:
        """Return a Deferred that fires when an idling session would be notified."""
        told: Deferred[None] = Deferred()
        self.addCleanup(mailbox.listen(lambda: None if told.called else told.callback(None)))
        return told

    async def test_flag_change_reaches_another_worker_without_an_extra_database_query(self) -> None:
        here, there = await self.select(self.one), await self.select(self.other)
        heard, before = self.wait_for_change(there), self.one.pool.counters.round_trips
        await MessageChanger(self.one.messages).store(here, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())])
        await heard
        self.assertEqual(there.version.flags[0] & SEEN, SEEN)
        self.assertEqual(self.one.pool.counters.round_trips, before + 1)

    async def test_delivery_notifies_all_processes_and_nodes(self) -> None:
        for store in (self.one, self.store):
            boxes = [await self.select(one) for one in (self.one, self.other, self.store)]
            heard = [self.wait_for_change(one) for one in boxes]
            count = len(boxes[0].version.uids)
            await self.insert(store)
            for one in heard:
                await one
            self.assertEqual([len(one.version.uids) for one in boxes], [count + 1] * 3)

    async def test_every_worker_is_told_when_the_change_feed_is_interrupted(self) -> None:
        events: list[list[object]] = [[], []]
        steps: list[Deferred[None]] = [Deferred(), Deferred()]

        def record_event(heard: list[object], event: object) -> None:
            heard.append(event)
            for step, count in zip(steps, (1, 3), strict=True):
                if not step.called and min(map(len, events)) == count:
                    step.callback(None)

        for store, heard in zip((self.one, self.other), events, strict=True):
            self.addCleanup(store.feed.subscribe(get_account_feed_id(self.account), partial(record_event, heard)))
        await self.store.mailboxes.create(self.account, NewMailbox("Fresh"))
        await steps[0]
        self.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
            " WHERE query LIKE 'LISTEN%%' AND pid <> pg_backend_pid()"
        )
        await steps[1]
        changed = AccountChanged(self.account)
        self.assertEqual(events, [[changed, FeedLost(), FeedLost()]] * 2)
        self.assertTrue(self.one.feed.is_connected)
