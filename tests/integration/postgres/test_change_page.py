"""Reads are answered from the cache only while it is valid, regardless of which process makes a change."""

from collections.abc import Awaitable, Callable
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora.aio import sleep
from sora.core.errors import MailboxExists
from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.flags import DELETED, SEEN, FlagChangeMode
from sora.core.processes.events import FeedLost, get_account_feed_id
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.mail.selected.mailbox_state_cache import MailboxStateCache, OpenMailbox
from sora.mail.selected.message_changer import MessageChanger
from sora.storage.interfaces.model import Actor, FlagChange, MailboxByName, NewMailbox
from sora.storage.interfaces.vacations import VacationRow
from sora.storage.postgres.connection.change_page import ChangePage
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests
from tests.support.long import long_test
from tests.support.notices import wait_for_notices

ADDRESS = "anna@example.org"
_ACTOR = Actor(None, "", "", "")


# Covers P11 of docs/develop/test-cases.md.
class CachedReadTests(DatabaseTests):
    """`self.store` reads, while another process of the node makes changes."""

    account: AccountId
    inbox: MailboxId
    selected: OpenMailbox

    async def _set_up(self) -> None:
        await super()._set_up()
        self.account = await self.store.accounts.create(ADDRESS, "x", DEFAULT_MAILBOXES)
        self.inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id
        await wait_for_notices(self.store.feed, self.sql)
        self.other = await self.open()
        self.selected = await self.select(self.store)

    async def select(self, store: PostgresStore) -> OpenMailbox:
        """Open the inbox as a session of a process does."""
        mailbox_states = MailboxStateCache(store.mailboxes, store.feed)
        self.addCleanup(lambda: Deferred.fromCoroutine(mailbox_states.stop()))
        return await mailbox_states.open(self.account, "INBOX", claim_recent=False)

    async def queries_database(self, read: Callable[[], Awaitable[Any]]) -> bool:
        """Read, and return whether the database was queried."""
        before = self.store.pool.counters.round_trips
        await read()
        return self.store.pool.counters.round_trips > before

    async def changes(self) -> list[int]:
        """Refresh the inbox and return all its UIDs."""
        await self.selected.refresh()
        return list(self.selected.version.uids)

    async def wait_until_cached(self, read: Callable[[], Awaitable[Any]]) -> None:
        """Read until the result comes from the cache, which takes at most one database heartbeat."""
        for _ in range(6_000):
            if not await self.queries_database(read):
                return
            await sleep(reactor, 0.01)
        self.fail("the database is always asked")

    async def insert(self, store: PostgresStore) -> None:
        """Put a message into the inbox."""
        [done] = await store.messages.insert([new_message(MailboxByName(self.account, "INBOX"))])
        if isinstance(done, Exception):
            raise done

    def ignore_notifications(self) -> None:
        """Make both stores ignore PostgreSQL's notifications."""
        for store in (self.store, self.other):
            self.patch(store.feed._connection, "on_notify", None)

    async def test_refused_mailbox_creation_does_not_invalidate_the_query_cache(self) -> None:
        await self.wait_until_cached(self.changes)
        with self.assertRaises(MailboxExists):
            await self.other.mailboxes.create(self.account, NewMailbox("Sent"))
        self.assertFalse(await self.queries_database(self.changes))

    async def test_change_by_another_process_invalidates_the_query_cache_at_once(self) -> None:
        self.ignore_notifications()
        boxes = self.store.mailboxes
        reads = {
            "changes": self.changes,
            "find": lambda: boxes.find(self.account, "INBOX"),
            "listing": lambda: boxes.read_listing(self.account),
        }
        await self.insert(self.other)
        flag = FlagChange((1,), FlagChangeMode.ADD, SEEN, ())
        steps: list[Callable[[], Awaitable[Any]]] = [
            lambda: self.insert(self.other),
            lambda: self.other.messages.store_flags(self.inbox, [flag]),
            lambda: self.other.messages.copy(self.inbox, [1], self.inbox),
            lambda: self.other.messages.move(self.inbox, [1], MailboxByName(self.account, "Archive"), _ACTOR),
            lambda: self.other.messages.remove(self.inbox, [2], _ACTOR),
            lambda: self.other.messages.insert_all_or_none([new_message(self.inbox)]),
            lambda: self.other.mailboxes.rename(self.account, "Junk", "Spam"),
            lambda: self.insert(self.store),
        ]
        for number, step in enumerate(steps):
            for read in reads.values():
                await self.wait_until_cached(read)
            await step()
            self.assertEqual(
                {name: await self.queries_database(read) for name, read in reads.items()},
                dict.fromkeys(reads, True),
                number,
            )
        self.assertEqual((await boxes.find(self.account, "INBOX")).messages, 3)

    async def test_expunge_by_one_process_is_visible_in_another_despite_the_query_cache(self) -> None:
        here, there = MessageChanger(self.store.messages), MessageChanger(self.other.messages)
        beside = await self.select(self.other)
        for _ in range(2):
            await self.insert(self.store)
        await self.wait_until_cached(self.changes)
        await here.store(self.selected, [FlagChange((1, 2), FlagChangeMode.ADD, SEEN | DELETED, ())])
        self.assertFalse(await self.queries_database(self.changes))
        await here.expunge(self.selected, (1,), _ACTOR)
        self.assertFalse(await self.queries_database(self.changes))
        await beside.refresh()
        self.assertEqual(list(beside.version.uids), [2])
        await there.expunge(beside, None, _ACTOR)
        self.assertEqual(await self.changes(), [])
        self.assertFalse(await self.queries_database(self.changes))

    async def test_other_processes_know_at_once_of_a_flag_that_a_reader_with_a_private_seen_flag_sets(self) -> None:
        reader = await self.store.accounts.create("ben@example.org", "x", DEFAULT_MAILBOXES)
        await self.insert(self.store)
        await self.wait_until_cached(self.changes)
        self.ignore_notifications()
        change = FlagChange((1,), FlagChangeMode.ADD, DELETED, ())
        await self.other.messages.store_flags(self.inbox, [change], reader=reader)
        self.assertTrue(self.selected.state.is_behind())

    async def test_private_mark_does_not_wake_the_listeners_of_its_process(self) -> None:
        reader = await self.store.accounts.create("ben@example.org", "x", DEFAULT_MAILBOXES)
        await self.insert(self.store)
        woken: list[int] = []
        self.patch(self.store.database, "_notify_listeners", lambda mailbox, _: woken.append(mailbox))
        for flags, expected in ((SEEN, []), (SEEN | DELETED, [self.inbox])):
            await self.store.messages.store_flags(
                self.inbox, [FlagChange((1,), FlagChangeMode.ADD, flags, ())], reader=reader
            )
            self.assertEqual(woken, expected)

    async def test_process_makes_no_database_query_when_it_is_notified_of_its_own_change(self) -> None:
        heard: Deferred[None] = Deferred()
        await self.insert(self.store)
        await wait_for_notices(self.store.feed, self.sql)
        await self.wait_until_cached(self.changes)
        self.addCleanup(self.store.feed.subscribe(self.inbox, lambda _: None if heard.called else heard.callback(None)))
        await MessageChanger(self.store.messages).store(self.selected, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())])
        await heard
        self.assertFalse(await self.queries_database(self.changes))

    async def test_mailbox_names_stay_cached_when_messages_change(self) -> None:
        boxes = self.store.mailboxes
        await self.wait_until_cached(lambda: boxes.read_listing(self.account))
        await self.insert(self.other)
        self.assertFalse(await self.queries_database(lambda: boxes.read_listing(self.account, counted=False)))
        await self.other.mailboxes.rename(self.account, "Junk", "Spam")
        self.assertIn("Spam", [row.name for row in (await boxes.read_listing(self.account, counted=False)).mailboxes])

    async def test_deleted_view_shows_a_message_that_another_process_has_just_expunged(self) -> None:
        self.ignore_notifications()
        for _ in range(2):
            await self.insert(self.store)
        await self.store.messages.remove(self.inbox, [1], _ACTOR)
        shown = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=86_400.0)
        mailbox_states = MailboxStateCache(self.store.mailboxes, self.store.feed)
        self.addCleanup(lambda: Deferred.fromCoroutine(mailbox_states.stop()))
        opened = await mailbox_states.open(AccountId(0), shown.name, claim_recent=False)
        await opened.refresh()
        await self.other.messages.remove(self.inbox, [2], _ACTOR)
        await opened.refresh()
        self.assertEqual(list(opened.version.uids), [1, 2])

    async def test_cached_mailbox_list_stays_valid_when_another_account_receives_mail(self) -> None:
        self.ignore_notifications()
        boss = await self.store.accounts.create("boss@example.org", "x", DEFAULT_MAILBOXES)
        await self.wait_until_cached(lambda: self.store.mailboxes.read_listing(self.account))
        await self.other.messages.insert([new_message(MailboxByName(boss, "INBOX"))])
        self.assertFalse(await self.queries_database(lambda: self.store.mailboxes.read_listing(self.account)))

    async def test_cached_mailbox_picks_up_a_change_from_another_node(self) -> None:
        self.board = ChangePage()
        node = await self.open()
        await self.wait_until_cached(self.changes)
        await self.wait_until_cached(lambda: self.store.mailboxes.read_listing(self.account))
        heard: Deferred[None] = Deferred()
        self.addCleanup(self.store.feed.subscribe(self.inbox, lambda _: None if heard.called else heard.callback(None)))
        await self.insert(node)
        await heard
        self.assertEqual(await self.changes(), [1])
        heard = Deferred()
        self.addCleanup(
            self.store.feed.subscribe(
                get_account_feed_id(self.account), lambda _: None if heard.called else heard.callback(None)
            )
        )
        await node.mailboxes.create(self.account, NewMailbox("Fresh"))
        await heard
        self.assertIn("Fresh", [row.name for row in (await self.store.mailboxes.read_listing(self.account)).mailboxes])

    async def test_cached_recipient_is_invalidated_when_its_sieve_script_or_vacation_reply_changes(self) -> None:
        self.board = ChangePage()
        node = await self.open()
        accounts = self.store.accounts

        async def resolve() -> None:
            if accounts.find_cached_recipient(ADDRESS) is None:
                await accounts.find_recipients([ADDRESS])

        # An inactive script files nothing, so it is not announced.
        await node.scripts.store_script(self.account, "main", b"keep;", count_max=9)
        steps: list[Callable[[], Awaitable[Any]]] = [
            lambda: node.scripts.activate(self.account, "main"),
            lambda: node.scripts.store_script(self.account, "main", b"discard;", count_max=9),
            lambda: node.accounts.add_alias(self.account, "other@example.org"),
            lambda: node.vacations.set_vacation(self.account, VacationRow(text="Away")),
        ]
        for number, step in enumerate(steps):
            await self.wait_until_cached(resolve)
            heard: Deferred[None] = Deferred()
            cancel = self.store.feed.subscribe(
                get_account_feed_id(self.account), lambda _, heard=heard: heard.callback(None)
            )
            await step()
            await heard
            cancel()
            self.assertIsNone(accounts.find_cached_recipient(ADDRESS), number)
        # A vacation starts and ends by time alone, so it is never cached.
        for _ in range(3):
            self.assertTrue(await self.queries_database(resolve))

    async def test_address_that_awaits_an_import_is_not_cached_because_nothing_announces_its_end(self) -> None:
        accounts, awaited = self.store.accounts, "awaited@example.org"
        await self.store.database.change("INSERT INTO awaited_addresses VALUES (%(address)s)", {"address": awaited})

        async def resolve() -> None:
            if accounts.find_cached_recipient(ADDRESS) is None:
                self.assertIn(awaited, await accounts.find_recipients([ADDRESS, awaited]))

        await self.wait_until_cached(resolve)
        self.assertIsNone(accounts.find_cached_recipient(awaited))

    @long_test
    async def test_query_cache_is_invalidated_when_the_change_feed_loses_its_connection(self) -> None:
        await self.wait_until_cached(self.changes)
        back: Deferred[None] = Deferred()
        events: list[Any] = []

        def listen(event: Any) -> None:
            events.append(event)
            if events == [FeedLost(), FeedLost()]:
                back.callback(None)

        self.addCleanup(self.store.feed.subscribe(self.inbox, listen))
        mark = self.board.read_mark((self.inbox,))
        self.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE '%%pg_is_in_recovery%%'"
            " AND pid <> pg_backend_pid()"
        )
        await back
        self.assertNotEqual(self.board.read_mark((self.inbox,)), mark)
        self.assertTrue(await self.queries_database(self.changes))
        await self.wait_until_cached(self.changes)
