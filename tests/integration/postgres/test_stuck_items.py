"""The collector and the text packer go on after one item that fails."""

from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import fail

from sora.config.storage import CleanupSection
from sora.core.errors import ObjectStoreUnavailable
from sora.jobs.collect import Collector
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.blobs import UploadedBlob
from tests.integration.postgres.text_pack_case import PackJobCase


class StuckItemTests(PackJobCase):
    async def run_job(self, job: Any) -> list[str]:
        """Run a job until it is idle, and return the stuck items."""
        job.guard_items(self.store.stuck_items, self.objects)
        for _ in range(20):
            if not await job.step():
                return [item for (item,) in self.sql("SELECT item FROM stuck_items ORDER BY item")]
        self.fail("the job does not come to an end")

    def make_collector(self) -> Collector:
        settings = CleanupSection(grace_period=0.0, batch_size=2)
        return Collector(self.store.bodies, self.objects, clock=reactor, settings=settings, blobs=self.store.blobs)

    def refuse(self, method: str, *keys: str) -> Any:
        """Let a method of the object store fail for some keys."""
        original = getattr(self.objects, method)

        def call(asked: Any, *more: Any) -> Any:
            return fail(ObjectStoreUnavailable("500")) if any(key in asked for key in keys) else original(asked, *more)

        return self.patch(self.objects, method, call)

    async def test_unreadable_text_pack_is_kept_and_newer_texts_get_another(self) -> None:
        await self.add_uploaded(2)
        await self.settle()
        [(bad,)] = self.sql("SELECT object_key FROM text_packs")
        self.empty_caches()
        await self.add_uploaded(3, 2)
        refusal = self.refuse("get_range", bad)
        self.assertEqual(await self.run_job(self.make_job()), [bad])
        self.assertEqual(self.sql("SELECT bodies FROM text_packs ORDER BY id"), [(2,), (3,)])
        refusal.restore()
        self.sql("UPDATE stuck_items SET due_at = now()")
        self.assertEqual(await self.run_job(self.make_job()), [])

    async def test_full_batch_of_undeletable_objects_does_not_keep_later_ones(self) -> None:
        self.sql("INSERT INTO discarded_objects SELECT 'k' || n, to_timestamp(n) FROM generate_series(1, 5) AS n")
        refusal = self.refuse("delete", "k1", "k3")
        self.assertEqual(await self.run_job(self.make_collector()), ["k1", "k3"])
        self.assertEqual(self.sql("SELECT object_key FROM discarded_objects ORDER BY 1"), [("k1",), ("k3",)])
        refusal.restore()
        self.sql("UPDATE stuck_items SET due_at = now()")
        self.assertEqual(await self.run_job(self.make_collector()), [])

    async def test_account_that_cannot_be_purged_does_not_keep_the_next_one_or_its_uploads(self) -> None:
        other = await self.store.accounts.create("other@example.org", None, ())
        blob = UploadedBlob(id="U1", media_type="text/plain", size=1, object_key="upload")
        await self.store.blobs.add(other, blob, lasts=60.0, size_max=9)
        await self.store.bodies.announce_pack("upload", 60.0)
        await self.objects.put("upload", b"x")
        self.sql(
            "CREATE TABLE obstacle (id bigint REFERENCES accounts); INSERT INTO obstacle SELECT max(id) FROM accounts"
            " WHERE id NOT IN (SELECT account_id FROM uploaded_blobs)"
        )
        self.addCleanup(self.sql, "DROP TABLE obstacle")
        for account in (self.account, other):
            await self.store.accounts.set_status(account, AccountStatus.DELETED)
        for _ in range(2):
            self.assertEqual(await self.run_job(self.make_collector()), [f"account {self.account}"])
        self.assertEqual(self.sql("SELECT id FROM accounts WHERE id > 0"), [(self.account,)])
        self.assertIsNone(await self.objects.get("upload"))

    async def test_collector_deletes_expired_uploads_without_another_upload(self) -> None:
        for number in range(3):
            blob = UploadedBlob(id=f"U{number}", media_type="text/plain", size=1, data=b"x")
            await self.store.blobs.add(self.account, blob, lasts=-1.0, size_max=9)
        await self.run_job(self.make_collector())
        self.assertEqual(self.sql("SELECT id FROM uploaded_blobs"), [])
