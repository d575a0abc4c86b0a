"""The contract of `UploadedBlobs`."""

from sora.core.errors import LimitReached
from sora.core.ids import AccountId
from sora.storage.interfaces.blobs import UploadedBlob
from tests.contract.store_cases import BlockingStoreCase


class UploadedBlobsTests(BlockingStoreCase):
    """A blob is visible only to its account, and expires."""

    async def add(self, id: str, data: bytes, *, lasts: float = 3_600.0) -> UploadedBlob:
        """Store a blob."""
        blob = UploadedBlob(id=id, media_type="text/plain", size=len(data), data=data)
        await self.store.blobs.add(self.account, blob, lasts=lasts, size_max=100)
        return blob

    async def test_only_expired_uploads_are_deleted_and_in_limited_steps(self) -> None:
        for id, lasts in (("U1", -1.0), ("U2", -1.0), ("U3", 60.0)):
            blob = UploadedBlob(id=id, media_type="text/plain", size=1, data=b"x")
            await self.store.blobs.add(self.account, blob, lasts=lasts, size_max=100)
        self.assertEqual([await self.store.blobs.delete_expired(limit=1) for _ in range(3)], [1, 1, 0])
        self.assertIsNotNone(await self.store.blobs.find(self.account, "U3"))

    async def test_uploaded_jmap_blob_is_visible_only_to_its_own_account(self) -> None:
        blob = await self.add("U1", b"\0\xff'\\")
        self.assertEqual(await self.store.blobs.find(self.account, "U1"), blob)
        self.assertIsNone(await self.store.blobs.find(AccountId(self.account + 1), "U1"))
        self.assertIsNone(await self.store.blobs.find(self.account, "U2"))

    async def test_expired_jmap_blob_disappears_and_no_longer_counts_towards_the_upload_quota(self) -> None:
        await self.add("U1", b"x" * 100, lasts=0.0)
        self.assertIsNone(await self.store.blobs.find(self.account, "U1"))
        await self.add("U2", b"x" * 100)

    async def test_jmap_blob_upload_is_refused_if_it_exceeds_the_accounts_upload_quota(self) -> None:
        await self.add("U1", b"x" * 60)
        with self.assertRaises(LimitReached):
            await self.add("U2", b"x" * 41)
        await self.add("U3", b"x" * 40)

    async def test_even_an_empty_jmap_blob_uses_up_some_of_the_upload_quota(self) -> None:
        await self.add("U1", b"")
        blob = UploadedBlob(id="U2", media_type="text/plain", size=0, data=b"")
        with self.assertRaises(LimitReached):
            await self.store.blobs.add(self.account, blob, lasts=60.0, size_max=100, size_min=51)
        await self.store.blobs.add(self.account, blob, lasts=60.0, size_max=100, size_min=50)

    async def test_uploaded_jmap_blob_can_be_removed_only_by_its_own_account(self) -> None:
        blob = await self.add("U1", b"x")
        await self.store.blobs.remove(AccountId(self.account + 1), "U1")
        self.assertEqual(await self.store.blobs.find(self.account, "U1"), blob)
        await self.store.blobs.remove(self.account, "U1")
        self.assertIsNone(await self.store.blobs.find(self.account, "U1"))

    async def test_large_jmap_blob_is_stored_outside_the_database(self) -> None:
        blob = UploadedBlob(id="U1", media_type="image/png", size=7, object_key="account/1/x")
        await self.store.blobs.add(self.account, blob, lasts=60.0, size_max=100)
        self.assertEqual(await self.store.blobs.find(self.account, "U1"), blob)
