"""Tests of the store that other tests use: no test sees the rows, the time or the transaction of another one."""

import os

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.storage.interfaces.model import NewMailbox
from tests.support.blocking_store import BlockingStore, StoreReplaced

ANN = "ann@example.org"


class BlockingStoreTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.store = BlockingStore(self.clock)

    def create_account(self, store: BlockingStore) -> int:
        return self.successResultOf(store.accounts.create(ANN, None, [NewMailbox("INBOX")]))

    def test_new_store_is_empty_and_the_earlier_one_refuses_to_work(self) -> None:
        account = self.create_account(self.store)
        self.assertEqual(self.create_account(BlockingStore(self.clock)), account)
        self.failureResultOf(self.store.accounts.read_account(ANN), StoreReplaced)

    def test_transaction_that_an_earlier_store_has_left_open_holds_no_lock(self) -> None:
        self.create_account(self.store)

        async def lock_and_wait(transaction) -> None:
            await transaction.fetch("LOCK TABLE accounts")
            await Deferred()

        self.assertNoResult(self.store.database.transact(lock_and_wait))
        self.assertEqual(BlockingStore(self.clock).sql("SELECT FROM accounts"), [])

    def test_statements_and_defaults_of_columns_have_the_time_of_the_clock(self) -> None:
        self.clock.advance(90)
        self.successResultOf(self.store.accounts.create(ANN, "hash", []))
        self.assertEqual(self.store.sql("SELECT now(), created_at FROM secrets"), [(self.store.now(),) * 2])

    def test_forked_process_cannot_use_the_store_of_its_parent(self) -> None:
        self.create_account(self.store)
        if not (child := os.fork()):
            try:
                self.assertRaises(StoreReplaced, self.store.sql, "DELETE FROM addresses")
                os._exit(0)
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        self.assertEqual(self.store.sql("SELECT address FROM addresses"), [(ANN,)])
