"""`sora-admin migrate-dovecot`: moves users between the Dovecot on this host and sora."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from sora.admin.audit_rules import RECORDED_TEXT
from sora.admin.invocation import Invocation, exit_refused, pass_invocation
from sora.admin.migration.maildir_commands import special_use_option, unique_id_option
from sora.admin.parameters import (
    exclude_option,
    jobs_option,
    message_max_option,
    parse_listed_address,
    progress_option,
)
from sora.admin.terminal import dry_run_option, json_option, print_json, print_note, print_text

if TYPE_CHECKING:
    from sora.migration.bulk_run import BulkRun
    from sora.migration.dovecot.doveadm import Dovecot
    from sora.migration.dovecot.moves import MovePlan

DEFAULT_STAGING: Final = "/var/lib/sora/dovecot"


@click.command(name="migrate-dovecot")
@click.option("--user", "users", multiple=True, help="A user's address (repeatable).", type=RECORDED_TEXT)
@click.option("--all", "everybody", is_flag=True, help="All users that Dovecot can list.")
@click.option(
    "--dovecot-config",
    metavar="FILE",
    help="Dovecot's configuration, if it is not in the usual place.",
    type=RECORDED_TEXT,
)
@click.option(
    "--staging",
    default=DEFAULT_STAGING,
    show_default=True,
    metavar="FOLDER",
    help="The folder for copies of mail in other formats (mdbox, sdbox). Dovecot's mail user must be able to enter it.",
    type=RECORDED_TEXT,
)
@exclude_option
@special_use_option
@unique_id_option
@jobs_option
@message_max_option
@click.option(
    "--switch-to",
    "backend",
    metavar="BACKEND",
    help="Switch the users to this server, by the proxies' name for it; '' if it is the default or there are none.",
    type=RECORDED_TEXT,
)
@click.option("--back", is_flag=True, help="Move users back to Dovecot, with its name in --switch-to.")
@click.option("--despite-problems", "despite", is_flag=True, help="Also switch users with mail that cannot be copied.")
@click.option("--despite-lost-settings", is_flag=True, help="Also switch users with settings that stay behind.")
@click.option(
    "--despite-sharing", is_flag=True, help="Also switch users who share mailboxes with people on the old server."
)
@dry_run_option
@progress_option
@json_option
@pass_invocation
def migrate_dovecot(
    invocation: Invocation,
    /,
    *,
    users: tuple[str, ...],
    everybody: bool,
    dovecot_config: str | None,
    staging: str,
    jobs: int,
    backend: str | None,
    back: bool,
    despite: bool,
    despite_lost_settings: bool,
    despite_sharing: bool,
    message_max: int | None,
    dry_run: bool,
    as_json: bool,
    progress: bool | None,
    **chosen: Any,
) -> None:
    """Copy users of the Dovecot on this host, or update their copies.

    The first pass copies everything, later ones only changes. The accounts must exist here. With --switch-to,
    connections and deliveries wait for some seconds at the end, and then the other server serves the users. The command
    can be interrupted and repeated. docs/operate/migrate-from-dovecot.md describes the whole migration.
    """
    from sora.admin.migration.bulk_command import run_bulk_command
    from sora.mail.account_report import format_places
    from sora.migration.dovecot import doveadm, move_directions, moves
    from sora.migration.dovecot.staged_copy import remove_private_folders
    from sora.migration.maildir.import_options import ImportOptions
    from sora.migration.maildir.move_record import list_omitted_users
    from sora.migration.safe_files import PathUnreadable

    if everybody is bool(users):
        raise click.UsageError("name users with --user, or use --all")
    configuration = invocation.load_configuration()
    plan = _make_plan(
        configuration.list_backend_names(),
        backend,
        back=back,
        despite=despite,
        despite_lost_settings=despite_lost_settings,
        despite_sharing=despite_sharing,
        dry_run=dry_run,
    )
    remove_private_folders(staging)
    source = doveadm.Dovecot(dovecot_config)
    try:
        user_names = source.list_users() if everybody else users
    except PathUnreadable as error:
        exit_refused(str(error))
    size_max = message_max or configuration.limits.message_max
    options = ImportOptions(
        size_max=size_max,
        preserve_uids=True,
        delete=True,
        is_part_of_move=True,
        copied_users=frozenset(map(str.lower, user_names)),
        dry_run=dry_run,
        **chosen,
    )

    async def work(run: BulkRun) -> bool:
        await _refuse_shared_accounts(run, source, user_names)
        tools = move_directions.MoveTools(
            run=run,
            dovecot=source,
            staging=staging,
            options=options,
            report_step=partial(_print_step, as_json=as_json),
        )
        if everybody and (omitted := await list_omitted_users(run.storage.store.import_progress, user_names)):
            print_note(
                "these users were copied earlier and not switched, but this Dovecot does not list them: "
                f"{format_places(omitted)}"
            )
        if plan is not None:
            return await moves.AccountMoves(tools, plan).move_users(list(map(parse_listed_address, user_names)))
        return await run.run_for_all([(user, "Dovecot") for user in user_names], tools.copy_user)

    run_bulk_command(invocation, work, as_json=as_json, jobs=jobs, progress=progress)


async def _refuse_shared_accounts(run: BulkRun, source: Dovecot, users: Sequence[str]) -> None:
    """Do as `BulkRun.refuse_shared_accounts`. A user whose name is an alias also clashes with those not named."""
    from sora.migration.safe_files import PathUnreadable

    named = [(user, "Dovecot") for user in users]
    groups = await run.group_by_account(named)
    if aliased := [account for account, group in groups.items() if (account, "Dovecot") not in group]:
        # Some user databases cannot be listed.
        with suppress(PathUnreadable):
            listed = await run.group_by_account((user, "Dovecot") for user in await run.threads.run(source.list_users))
            named += [user for account in aliased for user in listed.get(account, ())]
    await run.refuse_shared_accounts(named)


def _make_plan(
    backends: Collection[str],
    backend: str | None,
    *,
    back: bool,
    despite: bool,
    despite_lost_settings: bool,
    despite_sharing: bool,
    dry_run: bool,
) -> MovePlan | None:
    """Return the plan for a switch to another server, or None without `--switch-to`. Raises `click.UsageError`."""
    from sora.migration.dovecot.moves import MovePlan

    if backend is None:
        if back or despite or despite_lost_settings or despite_sharing:
            raise click.UsageError("--back and the options --despite-… go with --switch-to")
        return None
    if dry_run:
        raise click.UsageError("--dry-run only shows what would be copied, and switches nobody: leave out --switch-to")
    if backend and backends and backend not in backends:
        raise click.UsageError(f"no proxy has {backend} behind it; --switch-to accepts {', '.join(sorted(backends))}")
    return MovePlan(
        backend=backend,
        to_dovecot=back,
        ignores_problems=despite,
        ignores_lost_settings=despite_lost_settings,
        ignores_sharing=despite_sharing,
    )


def _print_step(user: str, text: str, *, as_json: bool) -> None:
    """Print the state of a user's move."""
    if as_json:
        print_json({"account": user, "state": text})
    else:
        print_text(f"{user}: {text}")
