"""`sora-admin import-maildir` and `export-maildir`: copy mail between Maildirs and accounts."""

import os
import re
import shlex
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import attrs
import click

from sora.admin.audit_rules import ACCOUNT_TEXT, PRIVATE_TEXT, RECORDED_TEXT, reads_only
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import (
    exclude_option,
    jobs_option,
    make_callback,
    message_max_option,
    parse_listed_address,
    patterns_option,
    progress_option,
    read_user_lines,
)
from sora.admin.terminal import dry_run_option, json_option
from sora.core.addressing.address import format_names
from sora.core.errors import SoraError
from sora.mail.mailbox.mailbox_rules import SPECIAL_USES
from sora.migration.maildir.folder_names import FolderLayout
from sora.migration.maildir.unique_ids import make_unique_id_maker

if TYPE_CHECKING:
    from sora.mail.account_report import AccountReport
    from sora.migration.bulk_run import BulkRun


unique_id_option = click.option(
    "--pop3-uidl-format",
    "make_unique_id",
    callback=make_callback(make_unique_id_maker),
    help="Dovecot's setting of that name, if it is not the default.",
    type=PRIVATE_TEXT,
)


def _parse_day(_: click.Context, parameter: click.Parameter, value: str | None) -> datetime | None:
    if value is None:
        return None
    try:
        day = datetime.strptime(value, "%Y-%m-%d").replace(tzinfo=UTC)
    except ValueError:
        raise click.BadParameter(f"{value!r} is not a date: write it like 2026-12-31") from None
    # The last day is included.
    return day + timedelta(days=1) if parameter.name == "until" else day


def _parse_special_uses(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    names_by_use = {}
    for value in values:
        use, _sign, name = value.partition("=")
        use = "\\" + use.removeprefix("\\").capitalize()
        if use not in SPECIAL_USES or not name:
            names = ", ".join(use_name.removeprefix("\\") for use_name in sorted(SPECIAL_USES))
            raise click.BadParameter(f"{value!r}: write USE=MAILBOX, with one of {names}")
        names_by_use[use] = name
    return names_by_use


special_use_option = click.option(
    "--special-use",
    "special_uses",
    multiple=True,
    callback=_parse_special_uses,
    metavar="USE=MAILBOX",
    help="The mailbox for Sent, Drafts, Trash, Junk or Archive, if its name does not show it (repeatable).",
)


def read_users(email: str | None, path: str | None, users: Any) -> list[tuple[str, str]]:
    """Return pairs of account address and Maildir path from the options. Raises `click.UsageError`."""
    if users is None:
        if email is None or path is None:
            raise click.UsageError("name an account and a Maildir: --email and --path, or many by --users")
        return [(parse_listed_address(email), str(Path(path)))]
    if email is not None or path is not None:
        raise click.UsageError("--users excludes --email and --path")
    pairs = []
    for number, line in enumerate(read_user_lines(users), 1):
        try:
            words = shlex.split(line, comments=True)
        except ValueError as error:
            raise click.UsageError(f"{users.name}:{number}: {error}") from None
        if not words:
            continue
        if len(words) != 2:
            raise click.UsageError(f"{users.name}:{number}: write an address and a path, in quotes if it has spaces")
        pairs.append((parse_listed_address(words[0]), str(Path(words[1]))))
    paths = [str(Path(maildir).resolve()) for _, maildir in pairs]
    if twice := [name for name, count in Counter([*(name for name, _ in pairs), *paths]).items() if count > 1]:
        raise click.UsageError(f"{users.name}: an account or a path is named twice: {format_names(twice)}")
    return pairs


def find_sieve_paths(template: str | None, accounts: Sequence[tuple[str, str]]) -> dict[str, str]:
    """Return the path of each account's filter scripts. Raises `click.UsageError` if two would share one."""
    if template is None:
        return {}
    has_fields = re.search(r"\{(user|name|domain)\}", template) is not None
    paths = {}
    for address, _ in accounts:
        name, _sign, domain = (user := re.sub(r"/|\A\.|\{", "_", address)).rpartition("@")
        path = template.replace("{user}", user).replace("{name}", name).replace("{domain}", domain)
        own_path = os.path.join(path, user)
        paths[address] = own_path if not has_fields and (len(accounts) > 1 or os.path.isdir(own_path)) else path
    if len(set(map(os.path.realpath, paths.values()))) < len(paths):
        raise click.UsageError(f"--sieve-path is the same for several accounts. {_SIEVE_FIELDS_TEXT}")
    return paths


_SIEVE_FIELDS_TEXT: Final = "In the path, {user} stands for the address, and {name} and {domain} for its parts."
separator_option = click.option(
    "--sieve-separator",
    type=click.Choice([".", "/"]),
    help="The other server's hierarchy separator, for the names of mailboxes in filter scripts.",
)
users_options: Final = (
    click.option("--email", help="The account, by any of its addresses.", type=ACCOUNT_TEXT),
    click.option("--path", "--maildir-path", "path", type=click.Path(file_okay=False), help="The Maildir."),
    click.option(
        "--users", type=click.File("rb"), help="A file with several accounts: an address and a path on each line."
    ),
    jobs_option,
    patterns_option,
    click.option(
        "--start-date", "since", callback=_parse_day, metavar="DAY", help="Only mail that arrived since then (UTC)."
    ),
    click.option(
        "--end-date", "until", callback=_parse_day, metavar="DAY", help="Only mail that arrived up to then (UTC)."
    ),
    dry_run_option,
    progress_option,
)


def with_options[F: Callable[..., Any]](options: Sequence[Callable[[F], F]]) -> Callable[[F], F]:
    """Return a decorator that adds options to a command, in their order."""

    def decorate(command: F) -> F:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


@click.command(name="import-maildir")
@with_options(users_options)
@click.option(
    "--preserve-uids",
    is_flag=True,
    help="Keep UIDs and UIDVALIDITY, so that mail clients need not fetch all mail again.",
)
@click.option(
    "--sieve-path",
    "--sieve",
    "sieve_path",
    help=f"A filter script, or a folder of them. {_SIEVE_FIELDS_TEXT}",
    type=RECORDED_TEXT,
)
@separator_option
@exclude_option
@click.option(
    "--prefix",
    default="",
    help="The prefix of mailbox names, as in the old server's namespace: INBOX/.",
    type=RECORDED_TEXT,
)
@special_use_option
@click.option("--public", is_flag=True, help="The path is that of a public namespace of Dovecot, without an INBOX.")
@unique_id_option
@message_max_option
@click.option(
    "--force-reimport",
    "again",
    is_flag=True,
    help="Compare all mail with the account's, also what was imported earlier.",
)
@click.option("--delete", is_flag=True, help="Delete messages here that were copied earlier and no longer exist there.")
@click.option(
    "--cleanup-db",
    "clean",
    is_flag=True,
    help="Delete the state database in the Maildir. The next run reads everything again.",
)
@json_option
@pass_invocation
def import_maildir(
    invocation: Invocation,
    /,
    *,
    email: str | None,
    path: str | None,
    users: Any,
    message_max: int | None,
    as_json: bool,
    jobs: int,
    progress: bool | None,
    **chosen: Any,
) -> None:
    """Import the mail of Maildirs (Dovecot, Courier, Maildir++ or LAYOUT=fs) into accounts.

    Flags, keywords, dates, subscriptions, rights and POP3's unique ids are kept. Both servers may run meanwhile. The
    command can be interrupted and repeated: sora-maildir.db in the Maildir records what was done, so that only changes
    are read again. Messages that cannot be imported are reported, and the exit code is 1.
    """
    from sora.admin.migration.bulk_command import run_bulk_command
    from sora.migration.maildir.import_account import import_maildir as import_account
    from sora.migration.maildir.import_options import ImportOptions
    from sora.migration.maildir.script_translation import ForeignNaming
    from sora.migration.maildir.scripts import check_user_path

    accounts = read_users(email, path, users)
    size_max = message_max or invocation.load_configuration().limits.message_max
    sieve_paths = find_sieve_paths(chosen.pop("sieve_path"), accounts)
    if len(sieve_paths) > 1 and not any(map(os.path.lexists, sieve_paths.values())):
        raise click.UsageError(
            f"no account has filters of its own at a path such as {min(sieve_paths.values())}. {_SIEVE_FIELDS_TEXT}"
        )
    options = ImportOptions(size_max=size_max, naming=ForeignNaming(chosen.pop("sieve_separator")), **chosen)

    def import_with_scripts(run: BulkRun, report: AccountReport) -> Awaitable[None]:
        own_path = sieve_paths.get(report.account)
        if own_path is not None and len(accounts) > 1 and (listing := check_user_path(Path(own_path))):
            return import_account(run, attrs.evolve(options, scripts=listing), report)
        return import_account(run, attrs.evolve(options, sieve_path=own_path), report)

    async def work(run: BulkRun) -> bool:
        await run.refuse_shared_accounts(accounts)
        return await run.run_for_all(accounts, partial(import_with_scripts, run))

    run_bulk_command(invocation, work, as_json=as_json, jobs=jobs, progress=progress)


def _require_volumes(paths: Iterable[str | None]) -> None:
    """Refuse paths whose files would end with the container, which `etc/host/bin/sora-host` runs for one command."""
    for path in filter(None, paths):
        folder = Path(path).resolve()
        if not any(os.path.ismount(one) for one in (folder, *folder.parents) if one != one.parent):
            raise click.UsageError(f"{path} would end with this container: export into a --volume")


@reads_only()
@click.command(name="export-maildir")
@with_options(users_options)
@click.option(
    "--layout",
    type=click.Choice([layout.value for layout in FolderLayout]),
    default=FolderLayout.DOTS.value,
    show_default=True,
    help="Mailboxes side by side (Maildir++), or within each other (LAYOUT=fs).",
)
@click.option("--sieve-path", "--sieve", "sieve_path", help=f"The folder for filter scripts. {_SIEVE_FIELDS_TEXT}")
@separator_option
@click.option("--delete", is_flag=True, help="Remove copied files whose messages no longer exist.")
@click.option("--with-held-mail", is_flag=True, help="Add the deleted mail that a legal hold keeps, as for an auditor.")
@click.option("--without-held-mail", is_flag=True, help="Leave that mail out, as for the account's user.")
@json_option
@pass_invocation
def export_maildir(
    invocation: Invocation,
    /,
    *,
    email: str | None,
    path: str | None,
    users: Any,
    layout: str,
    as_json: bool,
    jobs: int,
    progress: bool | None,
    **chosen: Any,
) -> None:
    """Export the mail of accounts as Maildirs for Dovecot.

    UIDs, flags, keywords, dates, subscriptions, rights and POP3's unique ids are kept, so that mail clients need not
    fetch all mail again. The command can be interrupted and repeated, and then writes only changes. Messages that
    cannot be written are reported, and the exit code is 1.

    An account with deleted mail on hold needs --with-held-mail, which puts that into the folder "Deleted on hold", or
    --without-held-mail. The audit log records each account.
    """
    from sora.admin.command_audit import record_export
    from sora.admin.migration.bulk_command import run_bulk_command
    from sora.migration.maildir.export_account import export_maildir as export_account
    from sora.migration.maildir.export_mailbox import ExportOptions
    from sora.migration.maildir.held_mail import refuse_held_mail

    if chosen["without_held_mail"] and chosen["with_held_mail"]:
        raise click.UsageError("--with-held-mail excludes --without-held-mail")
    accounts = read_users(email, path, users)
    sieve_paths = find_sieve_paths(chosen.pop("sieve_path"), accounts)
    if os.environ.get("SORA_ONE_COMMAND") and not chosen["dry_run"]:
        _require_volumes([*(folder for _, folder in accounts), *sieve_paths.values()])
    options = ExportOptions(layout=FolderLayout(layout), **chosen)

    async def record_and_export(run: BulkRun, report: AccountReport) -> None:
        if not (options.with_held_mail or options.without_held_mail):
            await refuse_held_mail(run.storage.store, report.account)
        if not options.dry_run:
            try:
                await record_export(run.storage.store, report.account, report.path)
            except SoraError as error:
                # An export must still rescue the mail of a database that takes no changes.
                report.add_problem("audit log", f"the export is not recorded: {error}")
        await export_account(run, attrs.evolve(options, sieve_path=sieve_paths.get(report.account)), report)

    def work(run: BulkRun) -> Awaitable[bool]:
        return run.run_for_all(accounts, partial(record_and_export, run))

    run_bulk_command(invocation, work, as_json=as_json, jobs=jobs, progress=progress)
