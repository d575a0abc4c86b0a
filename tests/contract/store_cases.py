"""Test cases with a store on PostgreSQL, with or without a reactor."""

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.core.ids import MailboxId
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.postgres.connection.change_page import ChangePage
from sora.storage.postgres.sql_store import StoragePolicy
from sora.storage.postgres.store import PostgresStore
from tests.contract.base import StoreContract
from tests.integration.database import migrated, server
from tests.support.blocking_store import BlockingStore, TickingClock
from tests.support.notices import wait_for_notices


class BlockingStoreCase(StoreContract, unittest.TestCase):
    """Creates stores whose calls block, with a clock that tests control."""

    async def make_store(self) -> MailStore:
        self.clock = TickingClock()
        self.clock.advance(1_800_000_000)
        return BlockingStore(self.clock, quota=self.defaults)

    async def wait_for_notices(self) -> None:
        """Return at once: the feed announces a change before the call returns."""

    async def set_uid_next(self, mailbox: MailboxId, number: int) -> None:
        self.store.sql("UPDATE mailboxes SET uid_next = %s WHERE id = %s", (number, mailbox))


class PostgresStoreCase(StoreContract, unittest.TestCase):
    """Creates stores on the reactor, with their own pool, feed and timers, and with the real time."""

    async def make_store(self) -> MailStore:
        server().reuse_connections(self)
        settings = await migrated()
        self.database_name = settings.name
        self.addCleanup(server().recycle, settings.name)
        store = PostgresStore(settings, reactor, policy=StoragePolicy(quota=self.defaults), change_page=ChangePage())
        await store.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(store.stop()))
        return store

    async def wait_for_notices(self) -> None:
        await wait_for_notices(self.store.feed, lambda statement: server().execute(self.database_name, statement))

    async def set_uid_next(self, mailbox: MailboxId, number: int) -> None:
        server().execute(self.database_name, "UPDATE mailboxes SET uid_next = %s WHERE id = %s", (number, int(mailbox)))
