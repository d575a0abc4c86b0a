"""The question whether the place of the backups belongs to another database."""

from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.core.errors import ObjectStoreUnavailable
from sora.recovery.backup.foreign_backups import ForeignBackupCheck
from tests.support.blocking_store import BlockingStore


class ForeignBackupTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock: Any = Clock()
        store = BlockingStore(self.clock)
        self.own = self.successResultOf(store.journal.read_database_name())
        self.repository: Any = SimpleNamespace()
        self.check = ForeignBackupCheck(store, lambda: self.repository, self.clock)

    def put_backups(self, *databases: str, unreadable: int = 0) -> None:
        backups = [SimpleNamespace(database=name) for name in databases]
        self.repository.list_backups = lambda: succeed(SimpleNamespace(backups=backups, unreadable=[None] * unreadable))

    def ask_after(self, seconds: float) -> bool:
        self.clock.advance(seconds)
        return self.successResultOf(aio.start(self.check.has_foreign_backups()))

    def test_latest_readable_backup_decides(self) -> None:
        for databases, unreadable, expected in (
            ((), 0, False),
            ((self.own,), 1, False),
            ((self.own, "other"), 0, True),
            (("other", self.own), 0, False),
            ((), 1, True),
        ):
            self.put_backups(*databases, unreadable=unreadable)
            self.assertEqual(self.ask_after(60), expected)

    def test_answer_holds_for_a_while_and_while_the_place_fails(self) -> None:
        self.put_backups("other")
        self.assertTrue(self.ask_after(0))
        self.put_backups(self.own)
        self.assertTrue(self.ask_after(1))
        self.repository.list_backups = lambda: fail(ObjectStoreUnavailable("it is not mounted"))
        self.assertTrue(self.ask_after(60))

    def test_place_that_never_answers_does_not_stop_a_new_host(self) -> None:
        self.repository.list_backups = Deferred
        asking = aio.start(self.check.has_foreign_backups())
        self.clock.advance(5)
        self.assertFalse(self.successResultOf(asking))
