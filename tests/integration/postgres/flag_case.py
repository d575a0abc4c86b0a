"""The base of tests that change flags in PostgreSQL."""

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred

from sora.aio import gather
from sora.core.ids import MailboxId
from sora.core.mailbox.flags import FlagChangeMode
from sora.storage.interfaces.model import FlagChange, NewMailbox, StoredFlags
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests

BOXES = [NewMailbox(name) for name in ("INBOX", "Work", "Later")]


class FlagTests(DatabaseTests):
    """Three mailboxes of three messages each."""

    pool_max = 8

    async def _set_up(self) -> None:
        await super()._set_up()
        self.account = await self.store.accounts.create("alice@example.org", "hash", BOXES)
        rows = [await self.store.mailboxes.find(self.account, box.name) for box in BOXES]
        self.inbox, self.work, self.later = self.boxes = [row.id for row in rows]
        await self.store.messages.insert([new_message(box) for box in self.boxes for _ in range(3)])

    def store_flags(
        self, box: MailboxId, uids: tuple[int, ...], bits: int, *words: str, change: FlagChangeMode = FlagChangeMode.ADD
    ) -> Deferred[list[StoredFlags]]:
        return self.store.messages.store_flags(box, [FlagChange(uids, change, bits, words)])

    def flags(self, box: MailboxId) -> list[tuple[int, int]]:
        return self.sql("SELECT uid, flags FROM messages WHERE mailbox_id = %s ORDER BY uid", (box,))

    async def count_round_trips(self, begin: Callable[[], list[Deferred[Any]]]) -> int:
        """Count the round trips of operations that begin at once."""
        before = self.store.pool.counters.round_trips
        await gather(begin())
        return self.store.pool.counters.round_trips - before
