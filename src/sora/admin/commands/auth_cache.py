"""`sora-admin auth-cache`: shows how many successful sign-ins the running server remembers."""

import click

from sora.admin.audit_rules import reads_only
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.terminal import TerminalTable, json_option, print_json
from sora.administration.operations.throttle import get_sign_in_cache


@click.group("auth-cache")
def auth_cache() -> None:
    """Show how many sign-ins the running server remembers."""


@reads_only()
@auth_cache.command()
@json_option
@pass_invocation
def status(invocation: Invocation, *, as_json: bool) -> None:
    """Show the number of remembered sign-ins and their hit rate."""
    cache_stats = invocation.call_server(get_sign_in_cache)
    if as_json:
        print_json(cache_stats)
        return
    rows = (
        ("enabled", "yes" if cache_stats.enabled else "no"),
        ("remembered", cache_stats.total_entries),
        ("hits", f"{cache_stats.hits} ({100 * cache_stats.hit_rate:.1f} %)"),
        ("misses", cache_stats.misses),
    )
    TerminalTable("", "").add_rows(rows)
