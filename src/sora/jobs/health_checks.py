"""Checks the server's parts regularly, and updates the metrics for their health and for totals."""

import math
import shutil
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from twisted.internet.defer import CancelledError
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.core.errors import SoraError, Temporary
from sora.core.processes.events import FeedUrgency
from sora.jobs.worker import BackgroundWorker
from sora.observe import metrics, storage_metrics
from sora.storage.interfaces.accounts import AccountStore
from sora.storage.interfaces.backups import Backups
from sora.storage.interfaces.mail_store import ChangeFeed
from sora.storage.interfaces.replication import ReplicationReader
from sora.storage.interfaces.stuck_items import StuckItemStore
from sora.storage.requester import CHECK_REQUESTER, start_for

CHECK_TIMEOUT: Final = 5.0
"""Seconds within which a part must answer."""
UNHEALTHY_FROM: Final = 3
"""Failures in a row after which a part counts as unhealthy."""
_TOTALS_INTERVAL: Final = 3_600.0
"""Seconds after which the totals are read although no account or name has changed: estimates follow later."""
_DISK_INTERVAL: Final = 60.0
_DISK_LOG_INTERVAL: Final = 600.0
_LEVELS: Final = {"healthy": 3, "degraded": 2, "unhealthy": 1, "unreachable": 0}

HealthCheck = Callable[[], Awaitable[object]]

log = Logger()


class HealthWatcher(BackgroundWorker):
    """Sends a small request to each part every `interval` seconds."""

    def __init__(
        self,
        checks: Mapping[str, HealthCheck],
        accounts: AccountStore,
        backups: Backups,
        *,
        clock: IReactorTime,
        hostname: str,
        feed: ChangeFeed,
        interval: float = 60.0,
    ) -> None:
        """`checks`: by part, a function that raises a `SoraError` if the part fails."""
        super().__init__("watch", clock=clock, interval=interval)
        self._checks = checks
        self._accounts = accounts
        self._backups = backups
        self._hostname = hostname
        self._failed: dict[str, int] = dict.fromkeys(checks, 0)
        self._answered: set[str] = set()
        self._feed = feed
        self._totals_due_at = -math.inf

    def subscribe_to_feed(self) -> Callable[[], None]:
        """Follow the changes of accounts and of the names of mailboxes."""
        return self._feed.subscribe_to_all(self._forget_totals, urgency=FeedUrgency.NEVER)

    def _forget_totals(self, _: object = None) -> None:
        self._totals_due_at = -math.inf

    async def step(self) -> bool:
        """Check all parts simultaneously, then count accounts and mailboxes."""
        await aio.gather([aio.start(self._check_part(part)) for part in self._checks])
        last = await self._backups.last()
        if last is not None:
            metrics.LAST_BACKUP.set(last.moment.timestamp())
        if self._clock.seconds() >= self._totals_due_at:
            await self._update_totals()
        return False

    async def _update_totals(self) -> None:
        self._totals_due_at = self._clock.seconds() + _TOTALS_INTERVAL
        try:
            totals = await self._accounts.estimate_totals()
        except BaseException:
            self._forget_totals()
            raise
        storage_metrics.ACCOUNTS.set(totals.accounts)
        storage_metrics.MAILBOXES.set(totals.mailboxes)

    async def _check_part(self, part: str) -> None:
        since = self._clock.seconds()
        try:
            await aio.timeout(
                start_for(CHECK_REQUESTER, self._checks[part]),
                CHECK_TIMEOUT,
                self._clock,
                lambda: Temporary("no answer"),
            )
        except CancelledError:
            raise
        except SoraError:
            self._failed[part] += 1
        else:
            self._failed[part] = 0
            self._answered.add(part)
        status = self._find_status(part)
        storage_metrics.HEALTH.labels(part, self._hostname).set(_LEVELS[status])
        storage_metrics.HEALTH_CHECKS.labels(part, self._hostname, status).inc()
        storage_metrics.HEALTH_SECONDS.labels(part, self._hostname).observe(self._clock.seconds() - since)

    def _find_status(self, part: str) -> str:
        if part not in self._answered:
            return "unreachable"
        failed = self._failed[part]
        return "healthy" if not failed else "degraded" if failed < UNHEALTHY_FROM else "unhealthy"


class FullDiskWatcher(BackgroundWorker):
    """Logs an error while a disk is full. Postfix then refuses mail itself, so no delivery would log one."""

    def __init__(
        self,
        directories: Sequence[Path],
        needed: int,
        *,
        run_in_thread: Callable[..., Awaitable[int]],
        clock: IReactorTime,
    ) -> None:
        """`needed`: the octets that must be free."""
        super().__init__("disk", clock=clock, interval=_DISK_INTERVAL)
        self._directories = directories
        self._needed = needed
        self._run_in_thread = run_in_thread
        self._next_line_at = -math.inf

    async def step(self) -> bool:
        """Measure the directories that exist."""
        for directory in self._directories:
            with suppress(OSError):
                free = await self._run_in_thread(_measure_free_space, directory)
                if free < self._needed and self._clock.seconds() >= self._next_line_at:
                    self._next_line_at = self._clock.seconds() + _DISK_LOG_INTERVAL
                    log.error(
                        "only {free} MiB are free at {directory}, so mail may be refused",
                        event="disk-full",
                        free=free >> 20,
                        directory=directory,
                    )
        return False


def _measure_free_space(directory: Path) -> int:
    return shutil.disk_usage(directory).free


async def update_stuck_metrics(stuck: StuckItemStore) -> None:
    """Replace the metric of stuck items, and delete those that are gone."""
    summary = await stuck.summarize()
    metrics.JOB_STUCK_ITEMS.clear()
    for work in summary:
        metrics.JOB_STUCK_ITEMS.labels(work.job).set(work.count)
    await stuck.delete_expired()


async def update_replication_metrics(replication: ReplicationReader) -> None:
    """Ask the database's servers, and replace the metrics of their replication."""
    state = await replication.read_state()
    for gauge in storage_metrics.REPLICATION_GAUGES:
        gauge.clear()
    if not state.is_replicated:
        return
    for host in state.hosts:
        storage_metrics.HOST_ROLE.labels(host.host).set(0 if host.failure else 2 if host.is_primary else 1)
        if host.timeline:
            storage_metrics.HOST_TIMELINE.labels(host.host).set(host.timeline)
    for standby in () if state.primary is None else state.primary.standbys:
        for gauge, figure in (
            (storage_metrics.STANDBY_SYNCHRONOUS, standby.is_synchronous),
            (storage_metrics.STANDBY_LAG_OCTETS, standby.lag_octets),
            (storage_metrics.STANDBY_LAG_SECONDS, standby.lag_seconds),
        ):
            if figure is not None:
                gauge.labels(standby.name).set(figure)
    for kind, count in Counter(problem.kind for problem in state.find_problems()).items():
        storage_metrics.REPLICATION_PROBLEMS.labels(kind).set(count)
