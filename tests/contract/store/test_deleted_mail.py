"""`DeletedMailContract` with single tombstones. `test_bulk_tombstones.py` runs it with the other kind."""

from sora.storage.postgres.mail.retention import MessageAgeLimits
from tests.contract.deleted_mail import DeletedMailContract
from tests.contract.store_cases import BlockingStoreCase


class DeletedMailTests(DeletedMailContract, BlockingStoreCase):
    """Views of deleted messages in PostgreSQL."""

    def wait(self) -> None:
        self.clock.advance(1)

    async def test_retention_job_does_not_expunge_messages_from_the_deleted_view(self) -> None:
        await self.expunge(*await self.fill(1))
        row = await self.store.deleted_mail.open_view(self.account, self.inbox, grace=86_400.0)
        await self.store.retention.expire(MessageAgeLimits(0.0, ()), after=0, limit=9)
        self.assertEqual(len((await self.read_view(row)).uids), 1)
