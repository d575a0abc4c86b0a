"""Tests of concurrent REPLACE between two mailboxes in both directions, alongside deliveries."""

from sora.aio import gather
from sora.core.mailbox.quota import QuotaLimits
from sora.storage.interfaces.model import Actor, NewMailbox
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests

ROUNDS = 12


class ConcurrentReplaceTests(DatabaseTests):
    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        boxes = [NewMailbox("INBOX"), NewMailbox("Work")]
        self.account = await self.store.accounts.create("alice@example.org", "hash", boxes)
        self.boxes = [(await self.store.mailboxes.find(self.account, box.name)).id for box in boxes]
        self.actor = Actor(self.account, "alice@example.org", "imap", "s")

    async def exchange(self) -> None:
        """Replace messages of either mailbox by ones in the other, and insert others meanwhile."""
        one, other = self.boxes
        messages = self.store.messages
        for box in self.boxes:
            await messages.insert([new_message(box) for _ in range(ROUNDS)])
        work = []
        for uid in range(1, ROUNDS + 1):
            work.append(messages.replace(one, uid, new_message(other), self.actor))
            work.append(messages.replace(other, uid, new_message(one), self.actor))
            work.append(messages.insert([new_message(one), new_message(other)]))
            work.append(messages.insert_all_or_none([new_message(other), new_message(one)]))
        await gather(work)
        for box in (await self.store.mailboxes.read_listing(self.account)).mailboxes:
            self.assertEqual((box.messages, box.uid_next), (3 * ROUNDS, 4 * ROUNDS + 1), box.name)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_concurrent_imap_replace_commands_in_opposite_directions_do_not_deadlock(self) -> None:
        await self.exchange()

    async def test_concurrent_imap_replace_commands_do_not_deadlock_when_a_quota_is_set(self) -> None:
        await self.store.quotas.set_limits(self.account, QuotaLimits(storage=10_000_000, messages=1_000))
        await self.exchange()

    async def test_imap_replace_works_when_the_account_is_at_its_quota(self) -> None:
        inbox = self.boxes[0]
        await self.store.messages.insert([new_message(inbox), new_message(inbox)])
        await self.store.quotas.set_limits(self.account, QuotaLimits(messages=2))
        done = await self.store.messages.replace(inbox, 1, new_message(inbox), self.actor)
        self.assertEqual(done.uid, 3)
        (refused,) = await self.store.messages.insert([new_message(inbox)])
        self.assertIsInstance(refused, Exception)
