"""With a synchronous standby, notices are sent after the commit, so that commits do not wait for each other."""

import atexit
import os
import signal
from functools import cache
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora import aio
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.core.processes.events import AccountChanged, FeedEvent
from sora.storage.interfaces.model import Actor, FlagChange, NewMailbox
from sora.storage.postgres.connection.change_page import ChangePage
from sora.storage.postgres.schema.migrate import migrate_database
from sora.storage.postgres.store import PostgresStore
from tests.contract.mail import new_message
from tests.faults.standby import start_pair
from tests.integration.database import Server
from tests.support.long import long_test
from tests.support.waiting import poll_until

ACTOR = Actor(None, "", "test", "")
WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
REMOVE = "SELECT remove_messages(%s, '{1,1}', NULL, '', '', '')"
CHANGE_PASSWORD = "UPDATE secrets SET hash = 'other' WHERE account_id = %s"
QUEUING = "SET sora.sends_queued_notices = on; "


@cache
def start_servers() -> tuple[Server, Server]:
    """Return the primary and the standby that the tests of this module share."""
    primary, standby = start_pair()
    atexit.register(standby.stop)
    atexit.register(primary.stop)
    return primary, standby


# Covers P11 of docs/develop/test-cases.md.
class QueuedNoticeTests(unittest.TestCase):
    """An account with four mailboxes of one message each, and a second node that listens."""

    def setUp(self) -> Deferred[None]:
        return Deferred.fromCoroutine(self._set_up())

    async def _set_up(self) -> None:
        self.primary, self.standby = start_servers()
        await migrate_database(self.primary.settings("postgres"), reactor)
        self.store = await self.open_node()
        names = ("INBOX", "A", "B", "C")
        address = f"{self._testMethodName[-60:]}@example.org"
        self.account = await self.store.accounts.create(address, "hash", [NewMailbox(name) for name in names])
        self.boxes = [(await self.store.mailboxes.find(self.account, name)).id for name in names]
        await self.store.messages.insert([new_message(box) for box in self.boxes])
        self.heard: list[FeedEvent] = []
        self.other = await self.open_node()
        self.other.feed.subscribe_to_all(self.heard.append)

    async def open_node(self, page: ChangePage | None = None) -> PostgresStore:
        """Open a store. Without a change page, its feed does not send the notices that others have left."""
        store = PostgresStore(self.primary.settings("postgres", max_connections=8), reactor, change_page=page)
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        return store

    def sql(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        return self.primary.execute("postgres", statement, values)

    def list_queued(self) -> list[str]:
        return [payload for (payload,) in self.sql("SELECT payload FROM queued_notices")]

    async def wait_for_notice(self, mailbox: int) -> None:
        await poll_until(lambda: any(getattr(event, "mailbox", None) == mailbox for event in self.heard))

    @long_test
    async def test_concurrent_commits_wait_for_the_database_standby_without_blocking_each_other(self) -> None:
        ((receiver,),) = self.standby.execute("postgres", "SELECT pid FROM pg_stat_wal_receiver")
        os.kill(receiver, signal.SIGSTOP)
        try:
            changes = [
                self.store.messages.insert([new_message(self.boxes[0])]),
                self.store.messages.remove(self.boxes[1], [1], ACTOR),
                self.store.transact(lambda store: store.messages.insert([new_message(self.boxes[2])])),
                self.store.mailboxes.create(self.account, NewMailbox("New")),
            ]
            await poll_until(lambda: self.sql(WAITING)[0][0] >= len(changes))
            await self.other.messages.store_flags(self.boxes[3], [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())])
            await self.wait_for_notice(self.boxes[3])
            self.assertEqual(len(self.heard), 1)
        finally:
            os.kill(receiver, signal.SIGCONT)
        await aio.gather(changes)
        self.assertEqual(self.list_queued(), [])
        for mailbox in self.boxes:
            await self.wait_for_notice(mailbox)
        await poll_until(lambda: AccountChanged(self.account) in self.heard)

    @long_test
    async def test_node_sends_queued_change_notifications_on_behalf_of_a_dead_process(self) -> None:
        await self.open_node(ChangePage())
        for box in self.boxes[:2]:
            self.sql(QUEUING + REMOVE, box)
            await self.wait_for_notice(box)
        self.assertEqual(self.list_queued(), [])

    @long_test
    async def test_change_feed_announces_a_password_change_without_waiting_in_the_notification_queue(self) -> None:
        self.sql(REMOVE, self.boxes[0])
        self.sql(QUEUING + CHANGE_PASSWORD, self.account)
        self.assertEqual(self.list_queued(), [])
        await self.wait_for_notice(self.boxes[0])
        await poll_until(lambda: AccountChanged(self.account) in self.heard)
