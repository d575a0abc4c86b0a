"""`sora-admin backup`, which makes backups."""

import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import click

from sora.admin.audit_rules import RECORDED_TEXT
from sora.admin.command_audit import begin_record, record_outcome
from sora.admin.invocation import REFUSED, Invocation, pass_invocation
from sora.admin.parameters import make_callback
from sora.admin.terminal import (
    TerminalProgress,
    format_count,
    format_octets,
    json_option,
    print_json,
    print_note,
    print_text,
)
from sora.core.errors import ConfigurationInvalid, StorageFull
from sora.core.formats.units import parse_retention

if TYPE_CHECKING:
    from sora.aio import Reactor
    from sora.app.wiring.storage import OpenStorage
    from sora.config.model import Configuration

PLACE: Final = "DIRECTORY|s3://BUCKET/PREFIX"


def choose_place(configuration: Configuration, given: str | None, option: str) -> str:
    """Return the place of an option, or else of `backup.place`, normalized. Raises `ConfigurationInvalid`."""
    from sora.app.wiring.backups import BUCKET_SCHEME, normalize_place

    location = given if given is not None else configuration.backup.place
    if location is None:
        raise click.UsageError(f"name the backup destination with {option}, or set backup.place")
    normalized = normalize_place(location)
    if given is None and not location.startswith(("/", BUCKET_SCHEME)):
        raise ConfigurationInvalid([f"backup.place: {location} must be an absolute directory or s3://BUCKET/PREFIX"])
    return normalized


@click.command()
@click.option(
    "--to",
    "place",
    metavar=PLACE,
    help="The destination for all backups of this server. Default: backup.place.",
    type=RECORDED_TEXT,
)
@click.option(
    "--keep",
    callback=make_callback(parse_retention),
    help="Then delete backups that are older than this: 30d. The last one stays. Default: backup.keep.",
)
@click.option(
    "--new-place", is_flag=True, help="Begin on a new or emptied disk, or take the destination back from a copy."
)
@json_option
@pass_invocation
def backup(invocation: Invocation, /, *, place: str | None, keep: float | None, new_place: bool, as_json: bool) -> None:
    """Back up accounts, messages and everything else, while the server runs.

    The first backup copies everything. Each later one to the same destination stores only what is new, yet is
    complete. With backup.key, the configuration and its keys are included. The exit code is 1 if anything is
    missing in the backup or on the server; no older backup expires then. A body whose loss was known is only named.
    Between the backups in backup.place, the server copies its changes there.
    """
    invocation.require_mail_store()
    progress = TerminalProgress("backup")

    async def work(reactor: Reactor) -> dict[str, Any]:
        from sora.app.processes.memory_tuning import return_large_blocks
        from sora.app.wiring.closers import Closers, close_all

        return_large_blocks()
        closers: Closers = []
        try:
            async with record_outcome() as record:
                summary = await _make_backup(invocation, place, keep, reactor, closers, progress, new_place=new_place)
                record.has_problems = bool(summary["missing"] or summary["missing_on_server"])
                return summary
        finally:
            progress.clear_line()
            await close_all(closers)

    summary = invocation.run_coroutine(work)
    for warning in summary.pop("warnings"):
        print_note(f"warning: {warning}")
    if as_json:
        print_json(summary)
    else:
        _print_backup(summary)
    if summary["missing"] or summary["missing_on_server"]:
        sys.exit(REFUSED)


async def _make_backup(
    invocation: Invocation,
    given: str | None,
    keep: float | None,
    reactor: Reactor,
    closers: Any,
    progress: TerminalProgress,
    *,
    new_place: bool,
) -> dict[str, Any]:
    """Make a backup, and return what the command prints as JSON, and `warnings`."""
    from sora import aio
    from sora.admin.backup.backup_location import (
        explain_emptied_place,
        open_mail_objects,
        open_place,
        prepare_place,
        wait_for_place,
    )
    from sora.admin.backup.host_files import collect_host_files
    from sora.app.wiring.backups import BUCKET_SCHEME
    from sora.app.wiring.storage import open_for_administration
    from sora.recovery.backup.copying import list_lost_bodies
    from sora.recovery.backup.create import VERIFY_DAYS, BackupRun, BackupSource, run_alone
    from sora.recovery.database import pin_primary, read_history
    from sora.recovery.errors import BackupFailed
    from sora.recovery.journal.signs import WriterSigns
    from sora.recovery.known_damage import list_damaged_bodies, record_damage
    from sora.recovery.restore.from_backup import report_damages
    from sora.storage.interfaces.backups import BackupRecord
    from sora.storage.interfaces.objects import BucketFull

    configuration, config = invocation.load_configuration(), invocation.find_config()
    section, location = configuration.backup, choose_place(configuration, given, "--to")
    if keep is None and section.place is not None and location == choose_place(configuration, None, "--to"):
        keep = section.keep
    storage = await open_for_administration(configuration, reactor)
    closers.append(storage.close)
    if storage.store.journal.is_rehearsal:
        raise BackupFailed("this database is a rehearsal, whose backups would replace the real ones")
    await begin_record(storage.store, reactor)
    database = await pin_primary(storage.database, reactor)
    history = await aio.run_in_thread(reactor, reactor.getThreadPool(), read_history, database)
    had_backups = not new_place and location in {earlier_location.rstrip("/") for earlier_location in history.places}
    await wait_for_place(configuration, location, reactor)
    prepare_place(configuration, location, must_exist=had_backups)
    repository = open_place(configuration, location, reactor, closers)
    if had_backups and await repository.is_empty():
        raise explain_emptied_place(location)
    objects = open_mail_objects(configuration, reactor, closers)
    warnings = await _check_for_old_copy(storage, had_backups=had_backups)
    files = collect_host_files(configuration, config) if repository.is_encrypted and config is not None else None
    is_followed = location == configuration.followed_place
    source = BackupSource(
        database=database,
        objects=objects,
        sealing_keys=list(configuration.storage.sealing.decode_keys().values()),
        files=files.encode() if files is not None else None,
        missing_files=tuple(files.problems) if files is not None else (),
        is_followed=is_followed,
        signs=WriterSigns(storage.store.journal, repository.objects, "place") if is_followed else None,
        damaged_bodies=await list_damaged_bodies(storage.store),
    )
    verify_days = section.verify_days or (VERIFY_DAYS if location.startswith(BUCKET_SCHEME) else None)
    run = BackupRun(source, repository, reactor, progress.show_step, keep=keep, verify_days=verify_days)
    async with run_alone(storage.store.leases, reactor) as confirm_lease:
        repository.confirm_lease = confirm_lease
        try:
            await repository.open(create=True)
            if new_place:
                warnings += await run.take_place_back(storage.store)
            outcome = await run.run()
        except StorageFull, BucketFull:
            raise StorageFull(
                f"no space is left in {location}: enlarge it, or delete backups with a shorter --keep"
            ) from None
    new_backup = outcome.backup
    await record_damage(storage.store, list_lost_bodies([*outcome.lost, *outcome.lost_before, *outcome.only_in_backup]))
    lost_before, _ = await report_damages(outcome.lost_before, database, reactor)
    lost, unavailable = await report_damages(outcome.lost, database, reactor)
    missing = [*lost, *unavailable, *(files.problems if files else [])]
    lost_on_server, unavailable_on_server = await report_damages(outcome.only_in_backup, database, reactor)
    if not missing and not outcome.only_in_backup:
        await storage.store.backups.record(BackupRecord(new_backup.moment, location, new_backup.size))
    return {
        "backup": new_backup.name,
        "moment": new_backup.moment,
        "objects": new_backup.objects,
        "octets": new_backup.size,
        "octets_written": repository.written,
        "backups_deleted": outcome.deleted,
        "missing": missing,
        "lost_before": lost_before,
        "missing_on_server": lost_on_server + unavailable_on_server,
        "warnings": warnings + outcome.warnings + (files.warnings if files else []),
    }


def _print_backup(made: dict[str, Any]) -> None:
    for line in made["missing"]:
        print_note(f"not in the backup: {line}")
    for line in made["missing_on_server"]:
        print_note(f"only in the backup: {line}")
    for line in made["lost_before"]:
        print_note(f"lost before this backup: {line}")
    sizes = f"{format_octets(made['octets'])}; {format_octets(made['octets_written'])} were written, with spare copies"
    if made["missing"]:
        print_text(f"backup {made['backup']} is incomplete, and lacks {len(made['missing']):,} items: {sizes}")
    elif made["missing_on_server"]:
        count = len(made["missing_on_server"])
        print_text(f"backup {made['backup']} has {count:,} bodies that the server cannot read: mount their disk, or")
        print_text("copy them back with `sora-admin restore --bodies`")
    elif made["lost_before"]:
        print_text(f"backup {made['backup']} has everything except what was lost before: {sizes}")
    else:
        print_text(f"backup {made['backup']} is complete: {sizes}")
    if made["backups_deleted"]:
        print_text(f"deleted: {format_count(made['backups_deleted'], 'older backup')}")


async def _check_for_old_copy(storage: OpenStorage, *, had_backups: bool) -> list[str]:
    """Return a warning unless the database is known to be the writer, or has never had a journal.

    Raises `BackupFailed` if a database that waits would add to the backups of its successor.
    """
    from sora.core.errors import ConfigurationInvalid, ObjectStoreUnavailable
    from sora.recovery.errors import BackupFailed
    from sora.recovery.states import DatabaseState, explain_state, find_state

    record = await storage.store.journal.read_record()
    with suppress(ObjectStoreUnavailable, ConfigurationInvalid):
        record = await storage.compare_with_journal()
    if had_backups and find_state(record) is DatabaseState.WAITING:
        raise BackupFailed(
            f"this database may be backed up only to a new destination, with --to: {explain_state(record)}"
        )
    is_doubtful = find_state(record) is DatabaseState.WAITING or (record.has_begun and not record.is_checked)
    return ["the database may be an old copy: see `sora-admin doctor journal`"] if is_doubtful else []
