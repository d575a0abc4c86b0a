"""Damage that a reader has found shows in the health until it is repaired."""

from twisted.internet import reactor

from sora.recovery.known_damage import VERIFYING_JOB, record_damage
from sora.recovery.restore import verification
from tests.integration.recovery.installation import InstallationCase
from tests.support.long import long_test


class KnownDamageTests(InstallationCase):
    @long_test
    async def test_job_does_not_pause_until_all_repaired_bodies_have_left_the_health(self) -> None:
        self.patch(verification, "_RETRIES_AT_ONCE", 2)
        for number in range(5):
            await self.deliver(f"number {number}", is_uploaded=True)
        keys = dict(self.sql("SELECT id, object_key FROM bodies"))
        await record_damage(self.store, keys)
        await self.stored.delete([keys[max(keys)]])
        self.sql("UPDATE stuck_items SET due_at = now()")
        job = verification.BodyVerifier(self.store, self.objects, reactor=reactor)
        job.guard_items(self.store.stuck_items, self.objects)
        while await job.step():
            pass
        self.assertEqual(await self.store.stuck_items.list_items(VERIFYING_JOB), [f"body {max(keys)}"])
