"""Tests of the job that moves the directory queue of earlier releases into the database."""

import json
import os
from pathlib import Path
from typing import Any, Final

from twisted.internet.defer import fail, maybeDeferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.core.errors import Corrupt, DatabaseUnavailable
from sora.jobs.left_queue import LeftQueueMover
from sora.storage.interfaces.outbox import DsnOptions, OutgoingMessage, OutgoingReason
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects

NOW: Final = 1_800_000_000.0
RELEASED_ENTRY: Final = {
    "account": None,
    "reason": "redirect",
    "sender": "ann@example.org",
    "recipient": "bob@example.net",
    "wishes": {"notify": "FAILURE", "ret": None, "envid": None, "orcpt": None, "by": None},
    "attempts": 2,
    "created_at": NOW - 100,
    "next_at": NOW + 60,
    "expires_at": None,
    "leased_until": 0.0,
    "failed_at": None,
    "error": "451 later",
    "tried_at": NOW - 100,
}
"""A `.json` file as the releases up to schema 86 write it."""


class LeftQueueTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock, self.path = Clock(), Path(self.mktemp())
        self.clock.advance(NOW)
        self.store = BlockingStore(self.clock)
        self.job = LeftQueueMover(
            self.path,
            self.store.outbox,
            run_in_thread=maybeDeferred,
            clock=self.clock,
            interval=60,
            now=self.clock.seconds,
        )

    def leave(self, folder: str, id: int, **changes: Any) -> None:
        (self.path / folder).mkdir(parents=True, exist_ok=True)
        (self.path / folder / f"{id}.eml").write_bytes(b"Subject: %d\r\n\r\n" % id)
        (self.path / folder / f"{id}.json").write_text(json.dumps(RELEASED_ENTRY | changes))

    def move(self) -> list[OutgoingMessage]:
        self.successResultOf(aio.start(self.job.step()))
        return self.successResultOf(self.store.outbox.list_messages())

    def list_files(self) -> list[str]:
        return sorted(str(file.relative_to(self.path)) for file in self.path.glob("*/*"))

    def test_waiting_messages_are_queued_once_in_their_order_and_their_files_are_deleted(self) -> None:
        self.leave("pending", 10)
        self.leave("pending", 9)
        self.leave("processing", 9, leased_until=NOW - 1)
        self.move()
        first, second = self.move()
        self.assertEqual((first.head, second.head), (b"Subject: 9\r\n\r\n", b"Subject: 10\r\n\r\n"))
        self.assertEqual(
            (first.reason, first.sender, first.recipient, first.dsn_options, first.expires_at),
            (OutgoingReason.REDIRECT, "ann@example.org", "bob@example.net", DsnOptions(notify="FAILURE"), None),
        )
        self.assertEqual(self.list_files(), [])

    def test_missing_directory_is_no_error(self) -> None:
        self.assertEqual(self.move(), [])

    def test_message_that_was_given_up_is_not_sent(self) -> None:
        self.leave("processing", 1)
        self.leave("failed", 1, failed_at=NOW)
        self.assertEqual(self.move(), [])

    def test_time_limits_keep_their_ends(self) -> None:
        self.leave("pending", 1, expires_at=NOW + 50, wishes={"by": "600;R"})
        [message] = self.move()
        assert message.expires_at is not None
        self.assertEqual((message.expires_at.timestamp(), message.dsn_options.by), (NOW + 50, "500;R"))

    def test_files_stay_if_the_database_does_not_take_the_message(self) -> None:
        self.leave("pending", 1)
        self.patch(self.store.outbox, "add", lambda _: fail(DatabaseUnavailable("away")))
        self.failureResultOf(aio.start(self.job.step()), DatabaseUnavailable)
        self.assertEqual(self.list_files(), ["pending/1.eml", "pending/1.json"])

    def test_message_is_not_queued_if_its_files_cannot_be_deleted(self) -> None:
        self.leave("pending", 1)
        self.patch(os, "access", lambda *_: False)
        self.assertIn("not writable", str(self.failureResultOf(aio.start(self.job.step()), Corrupt).value))
        self.assertEqual(self.successResultOf(self.store.outbox.list_messages()), [])

    def test_damaged_file_stays_and_does_not_hold_up_the_others(self) -> None:
        self.job.guard_items(self.store.stuck_items, MemoryObjects(self.clock))
        self.leave("pending", 1)
        self.leave("pending", 2)
        (self.path / "pending" / "1.json").write_text('{"half')
        self.assertEqual([message.head for message in self.move()], [b"Subject: 2\r\n\r\n"])
        self.assertEqual(self.list_files(), ["pending/1.eml", "pending/1.json"])
