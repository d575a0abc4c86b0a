"""Operations on the body caches of this server's processes."""

from datetime import datetime

import attrs

from sora.administration.caller import AdministrationCaller
from sora.core.processes.process_requests import CACHE_PURGE, CACHE_STATS, CacheFigures, NoDetails
from sora.rest.operation import NoParameters, OperationList, query
from sora.rest.value_kinds import text

OPERATIONS = OperationList()


@attrs.frozen
class CacheStats:
    """The contents of all caches together, and their hits."""

    total_size_bytes: int
    object_count: int
    capacity_bytes: int
    hits: int
    misses: int


def _sum_stats(answers: list[CacheFigures | None]) -> CacheStats:
    caches = [answer for answer in answers if answer]
    return CacheStats(
        total_size_bytes=sum(cache["octets"] for cache in caches),
        object_count=sum(cache["objects"] for cache in caches),
        capacity_bytes=sum(cache["capacity"] for cache in caches),
        hits=sum(cache["hits"] for cache in caches),
        misses=sum(cache["misses"] for cache in caches),
    )


@OPERATIONS.add("GET", "/cache/stats", in_domain=False)
async def get_cache_stats(caller: AdministrationCaller, command: NoParameters) -> CacheStats:
    """Show the contents of this server's caches."""
    return _sum_stats(await caller.services.ask_processes(CACHE_STATS, NoDetails()))


@attrs.frozen
class CacheMetric:
    """The figures of one process since it started."""

    instance_id: str
    server_hostname: str
    hits: int
    misses: int
    hit_rate: float
    """From 0 to 1."""
    total_operations: int
    uptime_seconds: int
    recorded_at: datetime


@attrs.frozen
class CacheMetrics:
    """The figures of all processes that serve mail."""

    metrics: tuple[CacheMetric, ...]
    count: int


@attrs.frozen
class CacheSelection:
    instance_id: str | None = query(text(1, 20), "Only the caches of this process.", None)


@OPERATIONS.add("GET", "/cache/metrics", in_domain=False)
async def get_cache_metrics(caller: AdministrationCaller, command: CacheSelection) -> CacheMetrics:
    """Show the hit rates of this server's caches for each process."""
    now = caller.current_time
    cache_metrics = []
    for statistics in await caller.services.ask_processes(CACHE_STATS, NoDetails()):
        if statistics and command.instance_id in (None, str(statistics["process"])):
            hits, reads = statistics["hits"], statistics["hits"] + statistics["misses"]
            rate = round(hits / reads, 4) if reads else 0.0
            hostname = caller.services.hostname
            metric = (
                str(statistics["process"]),
                hostname,
                hits,
                statistics["misses"],
                rate,
                reads,
                int(statistics["uptime"]),
                now,
            )
            cache_metrics.append(CacheMetric(*metric))
    return CacheMetrics(tuple(cache_metrics), len(cache_metrics))


@attrs.frozen
class CachePurged:
    """The contents of the caches before and after they were emptied."""

    message: str
    stats_before: CacheStats
    stats_after: CacheStats


@OPERATIONS.add("POST", "/cache/purge", in_domain=False, also_recorded_as=("cache purge",))
async def purge_cache(caller: AdministrationCaller, command: NoParameters) -> CachePurged:
    """Empty the caches of this server."""
    before = _sum_stats(await caller.services.ask_processes(CACHE_PURGE, NoDetails()))
    after = _sum_stats(await caller.services.ask_processes(CACHE_STATS, NoDetails()))
    return CachePurged("the caches are empty", before, after)
