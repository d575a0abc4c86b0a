"""A whole server with the settings of the guides: the work of a minute with one message, or with steady mail."""

from functools import partial
from typing import Final

from bench.guide_settings import read_domain_quota, read_guide_settings
from bench.messages import make_message
from twisted.internet import reactor
from twisted.internet.task import Clock

from sora.jobs.worker import BackgroundWorker
from sora.recovery.journal import keeper
from sora.storage import batched_ledger
from tests.integration.serving import ServiceTests, in_thread
from tests.support import warm
from tests.support.long import long_test
from tests.support.notices import wait_for_notices

STATEMENTS_MAX: Final = 110
"""Of the pool. A segment takes about 20 more on the journal's own connection, and the change feed 5 or 60."""
# PostgreSQL's own clock must not decide whether a period has passed.
SET_AGES: Final = """
UPDATE journal_watch SET alive_at = now() - interval '20 s' WHERE alive_at IS NOT NULL;
UPDATE domain_quotas SET counted_at = now() - interval '1 min' WHERE counted_at IS NOT NULL
"""


@long_test
class QuietMinuteTests(ServiceTests):
    """The jobs run on a clock that the test advances when none of them works."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.clock = Clock()
        self.clock.advance(reactor.seconds())
        self.jobs: dict[str, BackgroundWorker] = {}
        start_job = BackgroundWorker.startService

        def start_on_clock(job: BackgroundWorker) -> None:
            self.jobs[job.name], job._clock, job.pacer = job, self.clock, None
            start_job(job)

        self.patch(BackgroundWorker, "startService", start_on_clock)
        self.patch(batched_ledger, "WRITE_DELAY", 0.0)
        self.patch(keeper, "_TRACE_TIME", 0.0)
        text = self.text("min_connections = 1\nmax_connections = 1", read_guide_settings(self.state / "backup"))
        config = self.state / "sora.toml"
        config.write_text(text.replace('wake_interval = "0.1s"', ""))
        self.sora, self.answers = await self.start(config.read_text())
        self.served_store = self.sora.roles.storage.store
        await self.deliver(1)
        await self.pass_seconds(1)
        for command in (("quota", "set", "--domain", "example.org", "--storage", read_domain_quota()), ("backup",)):
            await in_thread(partial(warm.run, "sora-admin", "--config", str(config), *command, expect=0))
        await self.pass_seconds(30)

    def are_jobs_idle(self) -> bool:
        self.clock.advance(0)
        is_storing = self.jobs["upload"]._running_uploads or self.jobs["catalogue"]._base
        return not is_storing and all(job._round is None for job in self.jobs.values())

    async def pass_seconds(self, count: int) -> None:
        for _ in range(count):
            self.sql(SET_AGES)
            self.clock.advance(1)
            await self.until(self.are_jobs_idle)

    async def deliver(self, number: int) -> int:
        """Deliver a message with a photograph, and return its size."""
        content, traced = make_message(number, 30_000), len(self.sql("SELECT 1 FROM deliveries"))
        self.assertEqual(await in_thread(self.answers.deliver, content), {})
        await self.until(lambda: len(self.sql("SELECT 1 FROM deliveries")) > traced)
        await wait_for_notices(self.served_store.feed, self.sql)
        return len(content)

    def measure_segments(self) -> list[int]:
        files = sorted((self.state / "objects").glob("objects/journal+/log+/*/*"))
        return [file.stat().st_size for file in files]

    async def test_minute_with_one_message_has_one_segment_and_few_statements(self) -> None:
        counters = self.served_store.pool.counters
        statements, segments = counters.round_trips, len(self.measure_segments())
        await self.deliver(2)
        await self.pass_seconds(5)
        self.assertTrue((await self.store.backups.read_progress()).is_current)
        await self.pass_seconds(55)
        self.assertEqual(len(self.measure_segments()) - segments, 1)
        self.assertLessEqual(counters.round_trips - statements, STATEMENTS_MAX)

    async def test_segments_of_steady_mail_contain_no_bodies(self) -> None:
        before = len(self.measure_segments())
        for number in range(2, 17):
            size = await self.deliver(number)
            await self.pass_seconds(1)
        sizes = self.measure_segments()[before:]
        self.assertEqual(len(sizes), 3)
        self.assertLess(max(sizes), size / 2)
