"""Compares all accounts with the user directory at intervals, on one node."""

import math
import time
from typing import Final

from twisted.logger import Logger

from sora.core.errors import Temporary
from sora.directory.sync import DirectorySync, DirectorySyncReport
from sora.directory.user_directory import UserDirectory
from sora.jobs.worker import BackgroundWorker
from sora.observe import metrics
from sora.storage.held_lease import hold_lease
from sora.storage.interfaces.directory_links import SyncOutcome

LEASE: Final = "user directory"
_LEASE_SECONDS: Final = 300.0
_PROBLEMS_LOGGED_MAX: Final = 10
_LOOK_INTERVAL_MAX: Final = 60.0
"""Seconds after which a node looks again at the last sync, which another node or a command may have run."""


class DirectorySyncJob(BackgroundWorker):
    """Runs a sync every `sync_interval`."""

    log = Logger()

    def __init__(self, directory: UserDirectory) -> None:
        interval = directory.section.sync_interval
        pause = interval / math.ceil(interval / _LOOK_INTERVAL_MAX)
        super().__init__("user_directory", clock=directory.reactor, interval=pause, backoff_max=pause)
        self._is_first_round = True
        self._directory = directory
        self._logged_problems: set[str] = set()

    async def step(self) -> bool:
        """Run a sync if one is due. It is after a start, which may have brought new settings, and after a failure."""
        last = await self._update_metrics()
        is_recent = last is not None and not last[0].failure and last[1] < 0.9 * self._directory.section.sync_interval
        if self._is_first_round or not is_recent:
            try:
                await self._sync_alone()
            except Temporary:
                await self._update_metrics()
                raise
            await self._update_metrics()
        return False

    async def _update_metrics(self) -> tuple[SyncOutcome, float] | None:
        """Show the outcome of the last sync in the metrics, and return it with its age."""
        last = await self._directory.links.read_outcome()
        if last is not None:
            outcome, age = last
            metrics.LAST_DIRECTORY_SYNC.set(time.time() - age)
            counts = {"failed": bool(outcome.failure), "held": outcome.held, "conflicts": outcome.problem_count}
            for kind, count in counts.items():
                metrics.DIRECTORY_SYNC_PROBLEMS.labels(kind).set(int(count))
        return last

    async def _sync_alone(self) -> None:
        """Run a sync, unless another node runs one."""
        # A database that stands in for a lost one must not get its first account from here.
        await self._directory.store.accounts.require_accounts()
        leases = self._directory.store.leases
        async with hold_lease(leases, LEASE, seconds=_LEASE_SECONDS, clock=self._clock) as lease:
            if lease is not None:
                self._is_first_round = False
                self._log_report(await DirectorySync(self._directory, lease.confirm_if_old).run())

    def _log_report(self, report: DirectorySyncReport) -> None:
        if report.held:
            self.log.warn(
                "{count} accounts would be suspended or lose addresses or groups at once, so that waits",
                event="user-directory-held",
                count=report.held,
            )
        for problem in sorted(set(report.problems) - self._logged_problems)[:_PROBLEMS_LOGGED_MAX]:
            self.log.warn("the sync has skipped a change: {problem}", event="user-directory-skipped", problem=problem)
        self._logged_problems = set(report.problems)
