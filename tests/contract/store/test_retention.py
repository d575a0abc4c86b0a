"""Tests of `PostgresRetention`."""

from sora.core.ids import MailboxId
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.mail.retention import MessageAgeLimits
from tests.contract.store_cases import BlockingStoreCase

YOUNG, OLD = 3_600.0, -1.0
"""An age that no message of these tests has reached, and one that every message has reached."""
A_DAY_PASSES = "UPDATE messages SET save_date = save_date - interval '1 day'"


class RetentionTests(BlockingStoreCase):
    """Messages are deleted at their maximum age."""

    async def expire(self, ages: MessageAgeLimits, *, limit: int = 100) -> list[int]:
        """Examine all mailboxes; return how many messages each step deleted."""
        after, found = MailboxId(0), []
        while True:
            done = await self.store.retention.expire(ages, after=after, limit=limit)
            found.append(done.messages)
            if done.upto is None:
                return found
            after = done.upto

    async def counts(self) -> dict[str, int]:
        """Return the number of messages in each mailbox that has any."""
        rows = (await self.store.mailboxes.read_listing(self.account)).mailboxes
        return {row.name: row.messages for row in rows if row.messages}

    async def test_retention_job_expunges_old_messages_in_batches_and_keeps_them_restorable(self) -> None:
        await self.fill(3)
        await self.fill(2, self.work)
        self.assertEqual(sum(await self.expire(MessageAgeLimits(YOUNG))), 0)
        self.assertEqual(await self.counts(), {"INBOX": 3, "Work": 2})
        steps = await self.expire(MessageAgeLimits(OLD), limit=2)
        self.assertEqual((max(steps), sum(steps), await self.counts()), (2, 5, {}))
        rows = await self.store.recoveries.list_expunged_messages(self.account, limit=9)
        self.assertEqual({(row.by.protocol, row.by.account) for row in rows}, {("cleanup", None)})
        self.assertEqual(len(rows), 5)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_age_of_a_folder_in_trash_counts_from_its_arrival_there(self) -> None:
        for name, use in (("Bin", "\\Trash"), ("Bin/Older", None), ("Work/Now", None)):
            await self.fill(1, (await self.store.mailboxes.create(self.account, NewMailbox(name, use))).id)
        await self.store.database.change(A_DAY_PASSES)
        for old, new in (("Work", "Bin/Work"), ("Bin/Work", "Bin/Job"), ("Bin/Older", "Bin/Old"), ("Bin", "Basket")):
            await self.store.mailboxes.rename(self.account, old, new)
        await self.expire(MessageAgeLimits(None, (("Trash", YOUNG),)))
        self.assertEqual(await self.counts(), {"Basket/Job/Now": 1})
        await self.expire(MessageAgeLimits(None, (("Trash", OLD),)))
        self.assertEqual(await self.counts(), {})

    async def test_renaming_does_not_put_off_the_maximum_age_for_all_mail(self) -> None:
        await self.fill(1, self.work)
        await self.store.database.change(A_DAY_PASSES)
        await self.store.mailboxes.rename(self.account, "Work", "Job")
        await self.expire(MessageAgeLimits(YOUNG, (("Job", YOUNG / 2),)))
        self.assertEqual(await self.counts(), {})

    async def test_retention_rule_also_covers_child_mailboxes(self) -> None:
        for name, use in (("Bin", "\\Trash"), ("Bin/Older", None), ("Work/Now", None), ("Workshop", None)):
            made = await self.store.mailboxes.create(self.account, NewMailbox(name, use))
            await self.fill(1, made.id)
        await self.fill(1)
        everything = {"INBOX": 1, "Bin": 1, "Bin/Older": 1, "Work/Now": 1, "Workshop": 1}
        await self.expire(MessageAgeLimits())
        await self.expire(MessageAgeLimits(YOUNG, (("Trash", YOUNG), ("Nowhere", OLD))))
        self.assertEqual(await self.counts(), everything)
        await self.expire(MessageAgeLimits(None, (("Trash", OLD),)))
        self.assertEqual(await self.counts(), {"INBOX": 1, "Work/Now": 1, "Workshop": 1})
        await self.expire(MessageAgeLimits(YOUNG, (("Work", YOUNG), ("Work", OLD))))
        self.assertEqual(await self.counts(), {"INBOX": 1, "Workshop": 1})
