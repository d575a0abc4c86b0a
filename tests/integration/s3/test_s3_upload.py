"""D8 from end to end: staged bodies, an uploader, S3's client and an S3 that misbehaves on a seed."""

from typing import Any

from twisted.internet import reactor

from sora import aio
from sora.config.storage import UploaderSection
from sora.jobs.upload import Uploader
from sora.storage.postgres.feed.listeners import FeedListeners
from tests.integration.s3.fake_s3 import Chaos, Fault
from tests.integration.s3.s3_case import S3Case
from tests.support.long import long_test
from tests.unit.jobs.fake_bodies import FakeBodies

FAULTS = (
    Fault.UNAVAILABLE,
    Fault.INTERNAL,
    Fault.THROTTLED,
    Fault.FORBIDDEN,
    Fault.RESET,
    Fault.WRONG_TAG,
    Fault.DROPPED,
)
"""A reset stands for a stall too. That would need a short timeout, which all requests exceed on a busy host."""


class RetryingBodies(FakeBodies):
    """Staged bodies that are due again at once when an upload failed."""

    def __init__(self, check: Any) -> None:
        super().__init__()
        self.check = check
        self.bytes: dict[int, bytes] = {}

    def stage(self, number: int, data: bytes, **rest: Any) -> None:
        self.bytes[number] = data
        super().stage(number, data, **rest)

    def claim_uploads(self, *args: Any, uploaded: Any = (), **rest: Any) -> Any:
        self.checked(uploaded)
        return super().claim_uploads(*args, uploaded=uploaded, **rest)

    def record_uploads(self, bodies: Any) -> Any:
        self.checked(bodies)
        return super().record_uploads(bodies)

    def checked(self, bodies: Any) -> None:
        for body in bodies:
            self.check(body, self.bytes[body])

    def record_upload_failure(self, bodies: Any, reason: str, retry_after: float) -> Any:
        for body in bodies:
            self.stage(body, self.bytes[body])
        return super().record_upload_failure(bodies, reason, retry_after)


class UploadUnderFaultsTests(S3Case):
    """Under any S3 fault, a body is recorded as uploaded only after it is stored."""

    # Covers D8 of docs/develop/test-cases.md.
    @long_test
    async def test_upload_job_marks_a_body_as_uploaded_only_after_s3_has_stored_it(self) -> None:
        def check(body: int, data: bytes) -> None:
            self.assertEqual(self.s3.objects[f"key/{body}"][0], data)

        for seed in (11, 12, 13):
            bodies = RetryingBodies(check)
            self.s3.faults = Chaos(seed, 0.4, FAULTS)
            self.s3.objects.clear()
            for number in range(30):
                bodies.stage(number, b"%d/%d" % (seed, number) * 100)
            store = self.store(breaker_failures=1000, attempts_max=2)
            uploader = Uploader(
                bodies,
                store,
                clock=reactor,
                settings=UploaderSection(wake_interval=0.02, concurrency=4),
                feed=FeedListeners(),
                failed_uploads=bodies,
            )
            uploader.startService()
            while len(recorded := {entry[1] for entry in bodies.log if entry[0] == "uploaded"}) < 30:
                await aio.sleep(reactor, 0.01)
            await uploader.stopService()
            self.assertEqual(recorded, set(range(30)))
            self.assertIn("failed", {entry[0] for entry in bodies.log})
