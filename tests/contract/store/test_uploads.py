"""The contract of `FailedUploadStore`."""

from sora.core.ids import BodyId
from tests.contract.store_cases import BlockingStoreCase


class UploadsTests(BlockingStoreCase):
    """Bodies that the object store did not accept."""

    async def test_failed_uploads_to_the_object_store_can_be_listed_and_retried(self) -> None:
        uploads, bodies = self.store.uploads, self.store.bodies
        await self.fill(3)
        claimed = [upload.ref for upload in await bodies.claim_uploads(3, 60.0)]
        self.assertEqual(await uploads.list_failed(after=BodyId(0), limit=9), [])
        for ref in claimed[:2]:
            await bodies.record_upload_failure([ref.id], "no such bucket", 3_600.0)
        await bodies.claim_uploads(9, 60.0)
        first, second = await uploads.list_failed(after=BodyId(0), limit=9)
        told = (first.id, first.content_hash, first.size, first.attempts, first.error)
        self.assertEqual(told, (claimed[0].id, claimed[0].hash.hex(), claimed[0].size, 1, "no such bucket"))
        self.assertGreater(first.next_attempt, first.created_at)
        self.assertEqual(await uploads.list_failed(after=first.id, limit=9), [second])
        self.assertEqual(await uploads.list_failed(attempts=2, after=BodyId(0), limit=9), [])
        self.assertEqual([await uploads.count_failed(), await uploads.count_failed(attempts=2)], [2, 0])
        self.assertEqual(await uploads.retry([first.id, claimed[2].id]), 1)
        self.assertEqual([upload.ref.id for upload in await bodies.claim_uploads(9, 60.0)], [first.id])
        # An upload that is running now is not retried.
        self.assertEqual(await uploads.retry(None), 1)
