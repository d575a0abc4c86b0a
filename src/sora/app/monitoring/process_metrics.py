"""Updates the metrics that are measured on request: database pool, connections, memory, time and disk space."""

import os
import resource
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sora import __version__
from sora.aio import Reactor, run_in_own_thread
from sora.app.processes.process_limits import find_cache_directory
from sora.config.model import Configuration
from sora.config.servers import MAIL
from sora.core.system.file_status import is_present
from sora.embedded.postgres import find_data_directory
from sora.observe import metrics, server_metrics, storage_metrics
from sora.observe.meters import Series, Snapshot, set_total
from sora.observe.tenant_metrics import TENANTS

if TYPE_CHECKING:
    from sora.app.wiring.proxy_listeners import ProxyListeners
    from sora.app.wiring.storage import OpenStorage


_FEED_SERIES: Final = Series("sora_feed_connected", "sora_feed_connected")
_MEMORY_FILE: Final = Path("/proc/self/statm")
_DESCRIPTOR_DIRECTORY: Final = Path("/proc/self/fd")


class ProcessFigures:
    """The metrics of this process itself; `slot` is its name among the server's processes."""

    def __init__(self, slot: str) -> None:
        self._slot = slot
        self._started = time.time()

    def update_metrics(self) -> None:
        """Update processor time, version, memory and descriptors."""
        slot, used = self._slot, resource.getrusage(resource.RUSAGE_SELF)
        set_total(metrics.PROCESS_SECONDS.labels(slot), used.ru_utime + used.ru_stime)
        metrics.PROCESS_START.labels(slot).set(self._started)
        metrics.BUILD_INFO.labels(__version__).set(1)
        if is_present(_MEMORY_FILE):
            pages = int(_MEMORY_FILE.read_text().split()[1])
            metrics.PROCESS_OCTETS.labels(slot).set(pages * resource.getpagesize())
            # Since Linux 6.2 the directory's size is the number of descriptors.
            count = os.stat(_DESCRIPTOR_DIRECTORY).st_size or len(os.listdir(_DESCRIPTOR_DIRECTORY))
            metrics.PROCESS_DESCRIPTORS.labels(slot).set(count)


class DiskFigures:
    """The free space on the disks that the server writes to."""

    def __init__(self, configuration: Configuration) -> None:
        self._state = configuration.embedded.state
        self._cache = find_cache_directory(configuration) if configuration.local_cache.is_used else None

    def update_metrics(self) -> None:
        """Update the space of the state directory (or of the embedded PostgreSQL's data) and of the cache."""
        for directory, path in (("state", find_data_directory(self._state) or self._state), ("cache", self._cache)):
            if path is None:
                continue
            try:
                usage = os.statvfs(path)
            except OSError:
                continue  # the directory does not exist yet
            metrics.DISK_OCTETS.labels(directory).set(usage.f_blocks * usage.f_frsize)
            metrics.DISK_FREE.labels(directory).set(usage.f_bavail * usage.f_frsize)


def update_storage_metrics(storage: OpenStorage) -> None:
    """Update the state of the database connections and of the change feed."""
    store = storage.store
    pools = {"primary": store.pool} if store.standby is None else {"primary": store.pool, "read": store.standby}
    for which, pool in pools.items():
        role = "write" if which == "primary" else "read"
        storage_metrics.POOL_CONNECTIONS.labels(role).set(len(pool.connections))
        storage_metrics.POOL_IN_USE.labels(role).set(pool.in_use_count)
        storage_metrics.POOL_IDLE.labels(role).set(len(pool.connections) - pool.in_use_count)
        set_total(storage_metrics.POOL_EXHAUSTED.labels(role), pool.counters.waits)
        metrics.DATABASE_CONNECTIONS.labels(which).set(len(pool.connections))
        metrics.DATABASE_CONNECTIONS_MAX.labels(which).set(pool.settings.max_connections)
        metrics.DATABASE_IN_USE.labels(which).set(pool.in_use_count)
        metrics.DATABASE_WAITING.labels(which).set(pool.waiting_count)
        for field, counter in metrics.DATABASE_COUNTED.items():
            set_total(counter.labels(which), getattr(pool.counters, field))
    metrics.FEED_CONNECTED.set(int(store.feed.is_connected))


def update_listener_metrics(servers: ProxyListeners) -> None:
    """Update the numbers of connections to the mail servers."""
    for protocol in servers.server_kinds:
        factories = list(servers.find_factories(protocol))
        metrics.CONNECTIONS.labels(protocol).set(sum(len(factory.connections) for factory in factories))
        for factory in factories:
            for connection in factory.connections:
                connection.count_traffic()
    states = dict.fromkeys(("not_authenticated", "authenticated", "selected", "idle"), 0)
    for factory in servers.find_factories("imap"):
        for session in factory.connections:
            if session.idling:
                states["idle"] += 1
            elif session.selected is not None:
                states["selected"] += 1
            else:
                states["authenticated" if session.user is not None else "not_authenticated"] += 1
    for state, count in states.items():
        metrics.IMAP_SESSIONS.labels(state).set(count)
    server_metrics.NOTIFY_SESSIONS.set(
        sum(session.notify is not None for factory in servers.find_factories("imap") for session in factory.connections)
    )
    for server in servers.configuration.list_started_servers():
        if server.type in MAIL:
            server_metrics.COMMAND_TIMEOUT.labels(server.type).set(server.command_timeout)
    storage_metrics.LOOKUP_CACHE_ENTRIES.set(sum(pool.cached_lookups for pool in servers.pools.values()))
    server_metrics.TIMED_CONNECTIONS.set(servers.timer_wheel.member_count)
    server_metrics.AFFINITY_ENTRIES.set(len(servers.affinities))
    servers.authenticator.update_metrics(servers.hostname)


async def read_process_metrics(
    reactor: Reactor,
    process: ProcessFigures,
    storage: OpenStorage | None = None,
    servers: ProxyListeners | None = None,
) -> Snapshot:
    """Return all metrics of this process."""
    process.update_metrics()
    if storage is not None:
        update_storage_metrics(storage)
    if servers is not None:
        update_listener_metrics(servers)
    snapshot = await run_scrape_step(reactor, metrics.REGISTRY.take_snapshot)
    if storage is None:
        # A proxy without a database has no feed that it could lose.
        del snapshot[_FEED_SERIES]
    return snapshot


async def run_scrape_step[T](reactor: Reactor, step: Callable[[], T]) -> T:
    """Run a step that visits every sample; in a thread if domains or users are counted.

    A sample takes 10 µs, and a thousand domains have 15,000 of them.
    """
    return await run_in_own_thread(reactor, step) if TENANTS.is_counting else step()
