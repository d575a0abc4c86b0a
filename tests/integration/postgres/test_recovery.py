"""Tests of restoring expunged messages during garbage collection and concurrent restores."""

from sora.aio import gather
from sora.core.ids import BodyId
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.recovery import ALL_EXPUNGED, ExpungedChoice
from sora.storage.postgres.mail.deleted_mail import PostgresDeletedMail
from sora.storage.postgres.sql_store import StoragePolicy
from tests.contract.store_cases import PostgresStoreCase
from tests.support.long import long_test

ROUNDS = 12
MESSAGES = 30
DAY = 86_400.0


# Covers P5 of docs/develop/test-cases.md.
class ConcurrentRestoreTests(PostgresStoreCase):
    """Concurrent operations, repeated for several rounds."""

    async def expunge_new_messages(self) -> None:
        """Expunge new messages."""
        await self.store.messages.remove(self.inbox, await self.fill(MESSAGES), self.actor)

    @long_test
    async def test_restoring_expunged_mail_during_garbage_collection_never_loses_its_body(self) -> None:
        restored = 0
        for _ in range(ROUNDS):
            await self.expunge_new_messages()
            work = [self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, self.inbox, limit=7) for _ in range(4)]
            collecting = [self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=5) for _ in range(4)]
            done = await gather([*work, *collecting])
            restored += sum(one.messages for one in done[: len(work)])
        while await self.store.recoveries.count_by_mailbox(self.account):
            await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=1_000)
        for _ in range(4):
            await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=1_000)
        self.assertEqual(len(await self.read_uids()), restored)
        self.assertGreater(restored, 0)
        bodies = await self.store.checks.list_bodies(after=BodyId(0), limit=10_000)
        self.assertEqual(len(bodies), restored)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_concurrent_restores_of_expunged_mail_bring_back_each_message_once(self) -> None:
        for targets in ((self.inbox, self.inbox), (self.inbox, self.work), (self.work, self.inbox)):
            await self.expunge_new_messages()
            done = await gather(
                [self.store.recoveries.restore(self.inbox, ALL_EXPUNGED, one, limit=20) for one in targets * 2]
            )
            self.assertEqual(sum(one.messages for one in done), MESSAGES)
        self.assertEqual(len(await self.read_uids()) + len(await self.read_uids("Work")), 3 * MESSAGES)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    @long_test
    async def test_message_count_of_the_deleted_view_stays_correct_after_concurrent_restores(self) -> None:
        deleted_mail = PostgresDeletedMail(self.store.database, StoragePolicy(), self.store.audit_trail)
        deleted_mail.step = 3
        for number in range(ROUNDS // 2):
            name = f"Round {number}"
            source = (await self.store.mailboxes.create(self.account, NewMailbox(name))).id
            await self.store.messages.remove(source, await self.fill(MESSAGES, source), self.actor)
            later = await self.fill(MESSAGES, source)
            shown, *_ = await gather(
                [
                    deleted_mail.open_view(self.account, source, grace=DAY),
                    deleted_mail.open_view(self.account, source, grace=DAY),
                    *(self.store.messages.remove(source, later[at::5], self.actor) for at in range(5)),
                    *(self.store.recoveries.restore(source, ALL_EXPUNGED, self.inbox, limit=7) for _ in range(2)),
                    self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=5),
                ]
            )
            await gather(
                [
                    self.store.messages.copy(shown.id, range(1, 20), self.work),
                    self.store.recoveries.restore(source, ALL_EXPUNGED, self.work, limit=9),
                    self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=9),
                    self.store.messages.copy(shown.id, range(10, 30), self.inbox),
                ]
            )
            shown = await deleted_mail.open_view(self.account, source, grace=DAY)
            lost = await self.store.recoveries.count_by_mailbox(self.account, ExpungedChoice(mailbox=name))
            self.assertEqual(shown.messages, sum(one.messages for one in lost))
        self.assertEqual(await self.store.checks.find_contradictions(), [])
        for _ in range(20):
            await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=1_000)
        held = len(await self.read_uids()) + len(await self.read_uids("Work"))
        self.assertEqual(len(await self.store.checks.list_bodies(after=BodyId(0), limit=10_000)), held)
