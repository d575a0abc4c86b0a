"""`sora-admin cache`: shows and empties the server's caches of message bodies."""

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.terminal import TerminalTable, confirm, json_option, print_json, print_rows, print_text, yes_option
from sora.administration.operations.cache import CacheMetric, get_cache_metrics, get_cache_stats, purge_cache
from sora.core.formats.units import format_duration


@click.group()
def cache() -> None:
    """Show and empty the caches of the running server."""


def _format_share(part: float, whole: float) -> str:
    return f"{100 * part / whole:.1f} %" if whole else "-"


@reads_only()
@cache.command()
@json_option
@pass_invocation
def stats(invocation: Invocation, *, as_json: bool) -> None:
    """Show the contents of the caches."""
    cache_stats = invocation.call_server(get_cache_stats)
    if as_json:
        print_json(cache_stats)
        return
    reads = cache_stats.hits + cache_stats.misses
    rows = (
        ("bodies", cache_stats.object_count, ""),
        (
            "octets",
            cache_stats.total_size_bytes,
            f"{_format_share(cache_stats.total_size_bytes, cache_stats.capacity_bytes)} of the capacity",
        ),
        ("capacity", cache_stats.capacity_bytes, ""),
        ("hits", cache_stats.hits, f"{_format_share(cache_stats.hits, reads)} of what was read"),
        ("misses", cache_stats.misses, ""),
    )
    TerminalTable("", "", "", right=(1,)).add_rows(rows)


@cache.command()
@click.option("--instance", help="Only those of this process.", type=RECORDED_TEXT)
@json_option
@pass_invocation
def metrics(invocation: Invocation, *, instance: str | None, as_json: bool) -> None:
    """Show the hit rates of each process since its start.

    With --json one object a line.
    """
    rows = invocation.call_server(get_cache_metrics, instance_id=instance).metrics
    heads = ("process", "hits", "misses", "hit rate", "for")
    print_rows(rows, heads, _format_row, as_json=as_json, right=(1, 2, 3))


def _format_row(row: CacheMetric) -> tuple[object, ...]:
    uptime = format_duration(row.uptime_seconds - row.uptime_seconds % 60 or row.uptime_seconds or 1)
    return row.instance_id, row.hits, row.misses, _format_share(row.hits, row.total_operations), uptime


@cache.command()
@yes_option
@json_option
@pass_invocation
def purge(invocation: Invocation, *, yes: bool, as_json: bool) -> None:
    """Empty the caches."""
    confirm("Empty the caches of the running server?", yes=yes)
    done = invocation.call_server(purge_cache)
    if as_json:
        print_json(done)
    else:
        before = done.stats_before
        print_text(f"the caches are empty; they held {before.object_count} bodies of {before.total_size_bytes} bytes")
