"""`sora-admin import-s3`: rebuilds the database from the object store."""

from typing import TYPE_CHECKING, Any

import click

from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import address_callback, progress_option
from sora.admin.terminal import dry_run_option, json_option, print_json, print_note, print_text

if TYPE_CHECKING:
    from sora.admin.migration.bulk_run import BulkRun
    from sora.admin.rebuild.run import RebuildTotals


@click.command(name="import-s3")
@click.option(
    "--email",
    "emails",
    multiple=True,
    callback=address_callback,
    help="Only this account, by its own address (repeatable).",
)
@click.option(
    "--recovery-folder",
    "folder",
    default="Recovered",
    show_default=True,
    help="The mailbox for messages whose mailbox is unknown.",
)
@click.option(
    "--recovery-account", "owner", callback=address_callback, help="The account for messages without a known owner."
)
@click.option(
    "--accept-missing-parts",
    "accepts_missing_parts",
    is_flag=True,
    help="Do without parts of the catalogue that are lost for good. Deleted mail of their accounts may return.",
)
@click.option("--jobs", type=click.IntRange(1, 64), default=4, show_default=True, help="Accounts at the same time.")
@dry_run_option
@progress_option
@json_option
@pass_invocation
def import_s3(
    invocation: Invocation,
    /,
    *,
    emails: tuple[str, ...],
    as_json: bool,
    jobs: int,
    progress: bool | None,
    **chosen: Any,
) -> None:
    """Rebuild accounts and mail from the object store after a loss of the database.

    Mailboxes keep their UIDs, flags and dates, and accounts their settings, as of the last update of the catalogue in
    the object store. Passwords are not stored there, and have to be set again. Existing data in the database stays
    unchanged. The command can be interrupted and repeated. Messages that cannot be rebuilt are reported, and the exit
    code is 1.
    """
    from sora.admin.migration import bulk_run
    from sora.admin.rebuild.run import RebuildOptions, run_rebuild

    options = RebuildOptions(only=frozenset(emails), on_problem=(lambda _: None) if as_json else print_note, **chosen)

    async def work(run: "BulkRun") -> bool:
        total = await run_rebuild(run, options)
        if as_json:
            print_json(total)
        else:
            print_text(_summarize_totals(total, options.folder))
            if options.dry_run:
                print_note("this was a dry run: nothing was written")
            for notice in total.notices:
                print_note(f"warning: {notice}")
            print_note(f"a rebuild does not bring back: {'; '.join(total.not_restored)}")
        return not (total.problems or total.unclaimed)

    bulk_run.run_bulk_command(
        invocation, work, as_json=as_json, dry_run=options.dry_run, is_repair=True, jobs=jobs, progress=progress
    )


def _summarize_totals(total: "RebuildTotals", folder: str) -> str:
    parts = [f"{total.accounts:,} accounts, {total.messages:,} messages of {total.objects:,} objects"]
    parts += [f"{total.recovered:,} messages of unknown place in {folder}"] if total.recovered else []
    parts += [f"{total.deleted:,} were deleted and stay so"] if total.deleted else []
    parts += [f"{total.lost:,} are lost"] if total.lost else []
    parts += [f"{total.unclaimed:,} have no known owner (--recovery-account)"] if total.unclaimed else []
    return "; ".join(parts)
