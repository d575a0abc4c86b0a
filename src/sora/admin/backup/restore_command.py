"""`sora-admin restore`, which lists, checks and restores backups."""

import os
import sys
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict, TypeVar, Unpack

import attrs
import click

from sora.admin.backup.account_command import AccountCommand
from sora.admin.backup.command import PLACE, choose_place
from sora.admin.command_audit import record_command
from sora.admin.invocation import REFUSED, Invocation, exit_refused, exit_with_error, pass_invocation
from sora.admin.parameters import address_callback, make_callback, parse_moment
from sora.admin.terminal import (
    TerminalProgress,
    TerminalTable,
    format_count,
    format_octets,
    json_option,
    print_json,
    print_note,
    print_text,
)
from sora.config.location import HOST_FILE, has_state
from sora.core.errors import ConfigurationInvalid, SoraError

if TYPE_CHECKING:
    from sora.admin.backup.command_host import CommandHost
    from sora.admin.backup.host_files import HostFiles
    from sora.admin.backup.new_host import NewHost
    from sora.aio import Reactor
    from sora.app.wiring.closers import Closers
    from sora.config.model import Configuration
    from sora.recovery.backup.repository import Backup, BackupListing, BackupRepository
    from sora.recovery.restore.account_restore import AccountRestoreResult
    from sora.recovery.restore.from_backup import BackupCheckResult, BackupRestoreResult, RestoreRun
    from sora.recovery.restore.state_choice import ChosenBackup

T = TypeVar("T")


class _RestoreMode(TypedDict):
    """The options that choose what `restore` does."""

    emails: tuple[str, ...]
    into: str | None
    mailboxes: tuple[str, ...]
    flags_only: bool
    dry_run: bool
    replace: bool
    without_later_mail: bool
    rehearse: bool
    new_host: bool
    yes: bool
    bodies: bool
    files: Path | None
    lists: bool
    checks: bool


def _parse_moment_or_name(text: str) -> datetime:
    from sora.recovery.backup.repository import parse_backup_name
    from sora.recovery.restore.state_choice import LATEST

    return LATEST if text == "latest" else parse_backup_name(text) or parse_moment(text)


@click.command()
@click.option("--from", "place", metavar=PLACE, help="Where the backups are. Default: backup.place.")
@click.option(
    "--at",
    callback=make_callback(_parse_moment_or_name),
    help="The moment to return to: latest, 2h (ago), 2026-12-31T08:00 (UTC), or the name of a backup.",
)
@click.option(
    "--key-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="The file with the key of the backups. Default: backup.key.",
)
@click.option(
    "--email", "emails", multiple=True, callback=address_callback, help="Only restore this account (repeatable)."
)
@click.option("--into", callback=address_callback, help="With one --email: the existing account that gets its mail.")
@click.option(
    "--mailbox", "mailboxes", multiple=True, help="With --email: only this mailbox and its subfolders (repeatable)."
)
@click.option("--flags-only", is_flag=True, help="With --email: only put back flags and keywords of present messages.")
@click.option("--dry-run", is_flag=True, help="With --email: show what would be done, and change nothing.")
@click.option("--replace", is_flag=True, help="Replace a database that has accounts.")
@click.option(
    "--without-later-mail", is_flag=True, help="Leave out later mail, and do without damaged parts of the journal."
)
@click.option("--rehearse", is_flag=True, help="Make a copy that only reads the object store, and sends no mail.")
@click.option(
    "--new-host", is_flag=True, help="Also restore configuration and keys, and set up and start all services."
)
@click.option("--yes", "-y", is_flag=True, help="With --new-host, --mailbox or --flags-only: do not ask.")
@click.option("--bodies", is_flag=True, help="Only copy back bodies that the server lacks or has damaged.")
@click.option(
    "--files",
    type=click.Path(path_type=Path, file_okay=False),
    help="Only write the configuration and the keys into this new directory.",
)
@click.option("--list", "lists", is_flag=True, help="Only list the backups.")
@click.option("--check", "checks", is_flag=True, help="Only restore into a temporary place, and read every message.")
@json_option
@pass_invocation
def restore(
    invocation: Invocation,
    /,
    *,
    place: str | None,
    at: datetime | None,
    key_file: Path | None,
    as_json: bool,
    **mode: Unpack[_RestoreMode],
) -> None:
    """Restore the database, or single accounts beside a running server.

    To restore the database, stop the server first. An empty one gets the last state that the journal in the object
    store has. One that has accounts goes back to the last backup, or to the moment of --at, and keeps the mail that
    arrived since. With --email, messages of a backup are added that the account does not have any more; nothing is
    removed, and other accounts do not change. Of a damaged backup, all that is left is restored. The exit code is 1 if
    anything is lost, or if a check finds anything wrong.
    """
    mode_values = (mode["emails"], mode["bodies"], mode["files"], mode["lists"], mode["checks"])
    if sum(map(bool, (*mode_values, mode["replace"] or mode["new_host"]))) > 1:
        raise click.UsageError("choose one of --email, --replace, --new-host, --bodies, --files, --list and --check")
    accounts = AccountCommand.from_options(mode, as_json=as_json)
    if mode["without_later_mail"] and any(mode_values):
        raise click.UsageError("--without-later-mail is only for restoring everything")
    if mode["rehearse"] and (any(mode_values) or mode["new_host"]):
        raise click.UsageError("--rehearse is only for restoring the database")
    request = _RestoreRequest(invocation, place, at, key_file, as_json, not mode["without_later_mail"])
    if mode["lists"]:
        _list_backups(request)
    elif mode["checks"]:
        _check_backup(request)
    elif mode["emails"]:
        _restore_accounts(request, accounts)
    elif mode["bodies"]:
        _restore_bodies(request)
    elif mode["files"]:
        _extract_files(request, mode["files"])
    elif mode["new_host"]:
        _restore_host(request, replace=mode["replace"], asks=not mode["yes"])
    else:
        _restore_everything(request, replace=mode["replace"], is_rehearsal=mode["rehearse"])


@attrs.define
class _OpenBackups:
    """The backups of a request, while the reactor runs."""

    configuration: "Configuration"
    place: str | None
    at: datetime | None
    reactor: "Reactor"
    closers: "Closers"
    progress: TerminalProgress
    repository: "BackupRepository" = attrs.field(init=False)

    async def open_place(self) -> None:
        from sora.admin.backup.backup_location import find_place_nearby, open_place
        from sora.recovery.backup.repository import BackupFailed

        location = choose_place(self.configuration, self.place, "--from")
        self.repository = open_place(self.configuration, location, self.reactor, self.closers)
        try:
            await self.repository.open()
        except BackupFailed as error:
            if (nearby := find_place_nearby(location)) is None:
                raise
            raise BackupFailed(f"{error}; there are backups in {nearby}: name that with --from") from None

    def is_followed(self, configuration: "Configuration") -> bool:
        """Return whether a server with a configuration would copy its journal to this place."""
        from sora.app.wiring.backups import find_followed_place, normalize_place

        followed = find_followed_place(configuration)
        return followed is not None and (self.place is None or normalize_place(self.place) == followed)

    async def choose(self) -> "ChosenBackup":
        from sora.recovery.restore.state_choice import LATEST, choose_backup

        return await choose_backup(self.repository, None if self.at == LATEST else self.at)

    def make_host(self, configuration: "Configuration | None" = None) -> "CommandHost":
        from sora.admin.backup.command_host import CommandHost

        return CommandHost(configuration or self.configuration, self.reactor, self.closers, self.progress.show_step)

    def make_run(self, chosen: "ChosenBackup") -> "RestoreRun":
        from sora.recovery.restore.from_backup import RestoreRun

        return RestoreRun(self.make_host(), chosen, self.at)

    async def read_host_files(self, chosen: "ChosenBackup") -> "HostFiles":
        from sora.admin.backup.host_files import HostFiles
        from sora.recovery.backup.repository import BackupFailed

        backup = chosen.source.backup
        if backup.files is None or not self.repository.is_encrypted:
            raise BackupFailed(
                f"backup {backup.name} has no configuration, because it is not encrypted or an earlier version made it"
            )
        return HostFiles.decode(await self.repository.read_chunk(backup.files))

    async def list_new_host_faults(self, chosen: "ChosenBackup") -> list[str]:
        from sora.admin.backup.new_host import list_new_host_faults
        from sora.recovery.backup.repository import BackupFailed

        if chosen.source.backup.files is None:
            return []
        try:
            return list_new_host_faults(await self.read_host_files(chosen))
        except BackupFailed as error:
            return [str(error)]


@attrs.frozen
class _RestoreRequest:
    """The options that all kinds of restoring share."""

    invocation: Invocation
    place: str | None
    at: datetime | None
    key_file: Path | None
    as_json: bool
    with_later_mail: bool

    def run(self, work: Callable[[_OpenBackups], Awaitable[T]], *, needs_place: bool = True) -> T:
        """Run a function, and close what it has opened. An expected error ends the command.

        With `needs_place`, the place of the backups is opened first.
        """
        progress = TerminalProgress("restore")

        async def main(reactor: "Reactor") -> T:
            from sora.app.wiring.closers import close_all

            closers: Closers = []
            try:
                backups = _OpenBackups(self._load_configuration(), self.place, self.at, reactor, closers, progress)
                if needs_place:
                    await backups.open_place()
                return await work(backups)
            finally:
                progress.clear_line()
                await close_all(closers)

        self.invocation.load_configuration()
        return self.invocation.run_coroutine(main)

    def _load_configuration(self) -> "Configuration":
        from sora.config.kinds import ValueOrigin, read_secret
        from sora.config.secret import decode_key

        configuration = self.invocation.load_configuration()
        if self.key_file is None:
            return configuration
        try:
            key = read_secret(f"file:{self.key_file}", ValueOrigin())
            decode_key(key)
        except ValueError as error:
            raise ConfigurationInvalid([f"{self.key_file}: {error}"]) from None
        missing = tuple(item for item in configuration.missing_references if item[0] != ("backup", "key"))
        return attrs.evolve(
            configuration, backup=attrs.evolve(configuration.backup, key=key), missing_references=missing
        )


def _list_backups(request: _RestoreRequest) -> None:
    async def work(backups: _OpenBackups) -> "tuple[BackupListing, str | None]":
        from sora.recovery.restore.state_choice import describe_copied_journal

        return await backups.repository.list_backups(), await describe_copied_journal(backups.repository)

    listing, extent = request.run(work)
    for unreadable in listing.unreadable:
        print_note(f"warning: backup {unreadable.name} cannot be restored: {unreadable.reason}")
    if not listing.backups:
        exit_refused("no backup is complete")
    if request.as_json:
        for backup in listing.backups:
            values = {"backup": backup.name, "moment": backup.moment, "objects": backup.objects, "octets": backup.size}
            print_json(values | {"bodies_missing": backup.lost})
        return
    TerminalTable("backup", "moment (UTC)", "size", right=(2,)).add_rows(
        (backup.name, f"{backup.moment.astimezone(UTC):%Y-%m-%d %H:%M:%S}", format_octets(backup.size))
        for backup in listing.backups
    )
    if extent is not None:
        print_text(extent)
    for backup in listing.backups:
        if backup.lost:
            print_note(f"warning: backup {backup.name} lacks {backup.lost:,} bodies")
        _print_warnings([f"backup {backup.name} lacks a file: {reason}" for reason in backup.missing_files])


def _check_backup(request: _RestoreRequest) -> None:
    async def work(backups: _OpenBackups) -> "BackupCheckResult":
        choice = await backups.choose()
        _print_warnings(choice.warnings)
        result = await backups.make_run(choice).check()
        _print_warnings([f"--new-host would fail: {fault}" for fault in await backups.list_new_host_faults(choice)])
        return result

    result = request.run(work)
    if request.as_json:
        print_json(result)
    else:
        for finding in result.findings:
            print_text(finding)
        end = f"{len(result.findings)} findings" if result.findings else "nothing is wrong"
        print_text(f"backup {result.backup}: {result.accounts:,} accounts, {result.bodies:,} bodies: {end}")
    if result.findings:
        sys.exit(REFUSED)


def _restore_accounts(request: _RestoreRequest, command: AccountCommand) -> None:
    async def work(backups: _OpenBackups) -> "list[AccountRestoreResult]":
        from sora.app.wiring.storage import open_for_administration

        choice = await backups.choose()
        _print_warnings(choice.warnings)
        storage = await open_for_administration(backups.configuration, backups.reactor)
        backups.closers.append(storage.close)
        await record_command(storage.store)
        site = backups.make_host().make_storage_site(storage)
        wishes = command.make_wishes(backups.reactor, backups.progress)
        return await backups.make_run(choice).restore_accounts(site, command.emails, command.into, wishes)

    command.report_results(request.run(work))


def _restore_bodies(request: _RestoreRequest) -> None:
    async def work(backups: _OpenBackups) -> "tuple[Backup, BackupRestoreResult]":
        choice = await backups.choose()
        return choice.source.backup, await backups.make_run(choice).restore_bodies()

    backup, result = request.run(work)
    _report_restore(request, backup, result, f"the bodies of backup {backup.name} are restored")


def _restore_everything(request: _RestoreRequest, *, replace: bool, is_rehearsal: bool) -> None:
    uses_defaults = request.invocation.find_config() is None and request.invocation.state is None
    configuration = request.invocation.load_configuration()
    state = configuration.embedded.state
    if is_rehearsal and request.invocation.state is None and request.invocation.find_config() in (None, HOST_FILE):
        raise click.UsageError("a rehearsal must not take the place of the real server: give it its own --config")

    async def work(backups: _OpenBackups) -> "tuple[Backup | None, BackupRestoreResult]":
        from sora.recovery.backup.repository import BackupFailed
        from sora.recovery.restore.state_choice import NoSuchPoint
        from sora.recovery.restore.whole_database import DatabaseRestore, RestoreWishes

        choice, failure = None, None
        # The journal can serve a moment by itself, and a rehearsal too.
        may_lack_backup = request.at is not None or is_rehearsal
        try:
            if not may_lack_backup or request.place is not None or configuration.backup.place is not None:
                await backups.open_place()
                choice = await backups.choose()
        except (BackupFailed, ConfigurationInvalid) as error:
            if not may_lack_backup:
                print_note("without a backup, `restore --at latest` takes the journal in the object store")
                raise
            failure = error
        if uses_defaults and choice is not None and choice.source.backup.files is not None and not has_state(state):
            # Later commands in this directory would use that state directory, even when the host has a configuration.
            raise BackupFailed(
                f"there is no {HOST_FILE}: --new-host brings the lost host back, "
                "and --state DIRECTORY restores only its mail"
            )
        wishes = RestoreWishes(
            at=request.at,
            replace=replace,
            with_later_mail=request.with_later_mail,
            is_rehearsal=is_rehearsal,
            is_place_followed=backups.is_followed(configuration),
        )
        try:
            result = await DatabaseRestore(backups.make_host(), choice, wishes).restore_everything()
        except NoSuchPoint as error:
            raise BackupFailed(f"{failure or 'there is no backup of that time'}, and {error}") from None
        result.warnings[:0] = [f"only the journal was used: {failure}"] if failure else []
        return None if choice is None else choice.source.backup, result

    backup, result = request.run(work, needs_place=False)
    what = _name_state("the database", result) or f"backup {backup.name if backup else ''}"
    text = f"{what} is restored" + f" into {state}" * uses_defaults + " as a rehearsal" * is_rehearsal
    _report_restore(request, backup, result, text, "" if configuration.cells else ": start the server")


def _extract_files(request: _RestoreRequest, folder: Path) -> None:
    from sora.storage.disk.root_access import write_file_safely

    async def work(backups: _OpenBackups) -> "HostFiles":
        choice = await backups.choose()
        _print_warnings([*choice.warnings, *choice.skipped, *choice.source.backup.missing_files])
        return await backups.read_host_files(choice)

    saved = request.run(work)
    files = {folder / path.relative_to("/"): data for path, data in saved.files.items()}
    files |= {folder / "environment": saved.format_environment()} if saved.environment else {}
    try:
        folder.mkdir(mode=0o700)
        for path, data in sorted(files.items()):
            write_file_safely(path, data, 0o600)
    except OSError as error:
        exit_refused(f"{error.filename}: {error.strerror}")
    for path in sorted(files):
        if request.as_json:
            print_json({"file": str(path)})
        else:
            print_text(str(path))


def _restore_host(request: _RestoreRequest, *, replace: bool, asks: bool) -> None:
    from sora.admin.quickstart.host import has_systemd

    if os.geteuid() != 0:
        exit_refused("only root sets up a host; --files shows what the backup has")
    if asks and not sys.stdin.isatty():
        raise click.UsageError("no terminal to ask on: use --yes, or --files to look first")
    # Services and their accounts must be able to enter the folders that are made.
    os.umask(0o022)

    async def work(backups: _OpenBackups) -> "tuple[Backup, BackupRestoreResult, NewHost]":
        from sora.admin.backup.new_host import plan_new_host, prepare_nightly_backups
        from sora.recovery.backup.repository import BackupFailed
        from sora.recovery.restore.whole_database import DatabaseRestore, RestoreWishes

        choice = await backups.choose()
        planned = plan_new_host(await backups.read_host_files(choice))
        if obstacles := list(planned.find_obstacles(replace=replace)):
            raise BackupFailed("; ".join(obstacles))
        for line in planned.format_changes():
            print_text(line, err=request.as_json)
        if asks and not click.confirm(f"Restore backup {choice.source.backup.name}?", default=True):
            raise BackupFailed("nothing was changed")
        configuration = planned.install_files()
        wishes = RestoreWishes(
            at=request.at,
            replace=replace,
            may_survive=True,
            with_later_mail=request.with_later_mail,
            is_place_followed=backups.is_followed(configuration),
        )
        result = await DatabaseRestore(backups.make_host(configuration), choice, wishes).restore_everything()
        await prepare_nightly_backups(configuration, backups.reactor, backups.closers)
        losses = [*result.losses, *choice.source.backup.missing_files]
        warnings = [*result.warnings, *planned.list_warnings()]
        return choice.source.backup, attrs.evolve(result, losses=losses, warnings=warnings), planned

    try:
        backup, result, planned = request.run(work)
        try:
            planned.start_services()
        except BaseException:
            _print_warnings(result.warnings)
            _print_losses(result)
            # This command needs a stopped server, and without systemd quickstart needs a running one.
            step = "the command again without --replace"
            if planned.domains and not has_systemd():
                step = f"`sora-admin quickstart {planned.domains[-1]}`, not this command"
            print_note(f"the mail is restored; when the following is corrected, run {step}")
            raise
    except SoraError as error:
        exit_with_error(error)
    except OSError as error:
        exit_refused(f"{error.filename}: {error.strerror}")
    step = ": let the DNS lead to this host, and run `sora-admin doctor`"
    what = _name_state("the host", result) or f"the host of backup {backup.name}"
    _report_restore(request, backup, result, f"{what} is restored", step)


def _name_state(subject: str, result: "BackupRestoreResult") -> str | None:
    """Return the words for a restored point of the journal; None if a backup was restored."""
    from sora.recovery.restore.saved_states import format_moment

    return None if result.point is None else f"{subject} of {format_moment(result.point.timestamp())} UTC"


def _print_warnings(warnings: list[str]) -> None:
    for warning in warnings:
        print_note(f"warning: {warning}")


def _print_losses(result: "BackupRestoreResult") -> None:
    for loss in result.losses:
        print_note(f"lost: {loss}")
    for body in result.unavailable:
        print_note(f"not read: {body}")


def _report_restore(
    request: _RestoreRequest, backup: "Backup | None", result: "BackupRestoreResult", text: str, next_step: str = ""
) -> None:
    _print_warnings(result.warnings)
    if request.as_json:
        later = {
            "later_messages": result.later_messages,
            "not_restored": result.not_restored,
            "unavailable": result.unavailable,
        }
        name, moment = ("", None) if backup is None else (backup.name, backup.moment)
        print_json({"backup": name, "moment": result.point or moment, "losses": result.losses} | later)
    else:
        _print_losses(result)
        text += (
            f", with {format_count(result.later_messages, 'message')} from after the backup"
            if result.later_messages
            else ""
        )
        _print_outcome(result, text, next_step)
    if result.losses or result.unavailable:
        sys.exit(REFUSED)


def _print_outcome(result: "BackupRestoreResult", text: str, next_step: str) -> None:
    for part in result.not_restored:
        print_note(f"not restored: {part}")
    print_text(text + (f", except for {len(result.losses):,} losses" if result.losses else "") + next_step)
    if result.unavailable:
        print_text(
            "the bodies that were not read are not lost: correct the above, and run `sora-admin restore --bodies`"
        )
    elif result.contents.accounts and not result.losses:
        accounts, messages = result.contents.accounts, result.contents.messages
        print_text(
            f"it has {format_count(accounts, 'account')} and {format_count(messages, 'message')}; no body is missing"
        )
    if result.is_verifying:
        print_text(
            "the server will read all bodies once while it runs, and `sora-admin health` would show damaged ones"
        )
