"""`sora-admin uploader`: shows and retries uploads of bodies to the object store."""

from collections.abc import Sequence

import click

from sora.admin.audit_rules import reads_only
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.terminal import (
    TerminalTable,
    dry_run_option,
    format_time,
    json_option,
    print_json,
    print_note,
    print_text,
)
from sora.administration.operations.uploads import get_uploader_status, resolve_uploads, retry_uploads
from sora.administration.parameters import PAGE_SIZE_MAX


@click.group()
def uploader() -> None:
    """Show and retry uploads to the object store. Until then their data is in the database."""


@reads_only()
@uploader.command()
@click.option("--show-failed/--no-show-failed", default=True, help="List some that failed.")
@click.option("--failed-limit", type=click.IntRange(1, PAGE_SIZE_MAX), default=10, show_default=True, help="How many.")
@json_option
@pass_invocation
def status(invocation: Invocation, *, show_failed: bool, failed_limit: int, as_json: bool) -> None:
    """Show waiting uploads and failed uploads that will be tried again."""
    uploader_status = invocation.call(get_uploader_status, show_failed=show_failed, failed_limit=failed_limit)
    if as_json:
        print_json(uploader_status)
        return
    stats = uploader_status.stats
    rows = (
        ("waiting", f"{stats.total_pending} bodies of {stats.total_pending_size} bytes"),
        ("oldest", format_time(stats.oldest_pending, "-")),
        ("failed", f"{uploader_status.failed_count}, tried again until they succeed"),
    )
    TerminalTable("", "").add_rows(rows)
    if uploader_status.failed_uploads:
        print_text()
        TerminalTable("id", "bytes", "attempts", "next", "reason", right=(0, 1, 2)).add_rows(
            (upload.id, upload.size, upload.attempts, format_time(upload.next_attempt, ""), upload.error)
            for upload in uploader_status.failed_uploads
        )
    if show_failed and uploader_status.failed_count > len(uploader_status.failed_uploads):
        print_note("there are more failed uploads: raise --failed-limit to see them")


@uploader.command()
@click.argument("ids", type=click.IntRange(1), nargs=-1, metavar="[ID...]")
@pass_invocation
def retry(invocation: Invocation, *, ids: Sequence[int]) -> None:
    """Retry failed uploads now: the listed ones, or all."""
    done = invocation.call(retry_uploads, ids=ids or None)
    print_text(f"{done.retried} are tried again now")


@uploader.command()
@click.option(
    "--limit",
    type=click.IntRange(1, PAGE_SIZE_MAX),
    default=100,
    show_default=True,
    help="The maximum number of entries.",
)
@dry_run_option
@json_option
@pass_invocation
def resolve(invocation: Invocation, *, limit: int, dry_run: bool, as_json: bool) -> None:
    """Check whether failed uploads have arrived after all, and retry the others now.

    Nothing is given up: what the object store has not got stays in the database.
    """
    done = invocation.call(resolve_uploads, limit=limit, dry_run=dry_run)
    if as_json:
        print_json(done)
    else:
        would = "would be" if dry_run else "are"
        print_text(f"{done.stored} are in the object store; {done.retried} {would} tried again now")
