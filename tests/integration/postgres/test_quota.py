"""Quotas hold across processes: two concurrent deliveries cannot both use the last of the quota."""

from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora.aio import gather
from sora.core.errors import OverQuota
from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.quota import QuotaLimits
from sora.storage.interfaces.model import InsertedMessage, NewMailbox
from sora.storage.postgres.store import PostgresStore
from tests.contract.base import HASH
from tests.contract.mail import message, new_message
from tests.integration.database import DatabaseTests

ROUNDS = 8


class SeveralProcessesTests(DatabaseTests):
    """Two stores on one database, as two processes have them."""

    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.other: PostgresStore = PostgresStore(self.settings, reactor)
        await self.other.start()
        self.addCleanup(lambda: Deferred.fromCoroutine(self.other.stop()))
        boxes = [NewMailbox("INBOX"), NewMailbox("a"), NewMailbox("b")]
        self.account: AccountId = await self.store.accounts.create("a@example.org", HASH, boxes)
        self.boxes: list[MailboxId] = [
            (await self.store.mailboxes.find(self.account, name)).id for name in ("a", "b", "INBOX")
        ]

    async def test_only_one_of_two_concurrent_deliveries_succeeds_if_the_quota_has_room_for_one(self) -> None:
        for number in range(ROUNDS):
            await self.store.quotas.set_limits(self.account, QuotaLimits(messages=number + 1))
            results = await gather(
                [
                    store.messages.insert([new_message(box, message(f"{number} {box}"))])
                    for store, box in ((self.store, self.boxes[0]), (self.other, self.boxes[1]))
                ]
            )
            kinds = sorted(type(one).__name__ for (one,) in results)
            self.assertEqual(kinds, [InsertedMessage.__name__, OverQuota.__name__])
        self.assertEqual((await self.store.quotas.read_account_usage(self.account)).messages, ROUNDS)

    async def test_deliveries_do_not_deadlock_with_concurrent_copies_and_mailbox_renames(self) -> None:
        await self.store.quotas.set_limits(self.account, QuotaLimits(messages=10_000, mailboxes=1_000))
        (first,) = await self.store.messages.insert([new_message(self.boxes[0], message("first"))])
        assert isinstance(first, InsertedMessage)
        for number in range(ROUNDS):
            work = [
                self.store.messages.insert([new_message(box, message(f"{number} {box}")) for box in self.boxes]),
                self.other.messages.copy(self.boxes[0], [first.uid], self.boxes[1]),
                self.other.mailboxes.create(self.account, NewMailbox(f"n{number}")),
                self.other.mailboxes.rename(self.account, f"n{number - 1}", f"m{number}") if number else None,
            ]
            await gather([one for one in work if one is not None])
        usage = await self.store.quotas.read_account_usage(self.account)
        self.assertEqual((usage.messages, usage.mailboxes), (1 + 4 * ROUNDS, 3 + ROUNDS))
