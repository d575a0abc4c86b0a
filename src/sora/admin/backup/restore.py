"""Restores a backup: everything while the server is stopped, or single accounts while it runs.

A check restores the database into a temporary server only.
"""

import os
import pwd
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Final

import attrs
import psycopg2
from twisted.internet.defer import Deferred

from sora import aio
from sora.admin.backup.backup_location import check_mail_directory, open_mail_objects
from sora.admin.backup.later_mail import (
    LaterMail,
    bring_later_mail,
    find_restored_copies,
    find_unnoticed_object,
    leave_later_mail,
    open_storage,
    review_replaced_database,
    save_present_mail,
)
from sora.admin.invocation import CommandStorage
from sora.admin.migration.bulk_run import open_bulk_run
from sora.admin.migration.mail_files.reading import examine_all
from sora.admin.quickstart.unit import ACCOUNT
from sora.aio import Reactor
from sora.app.wiring.closers import Closers
from sora.app.wiring.database import find_or_start_database
from sora.app.wiring.objects import mark_state, read_bodies_in
from sora.config.host_resources import count_usable_processors
from sora.config.location import has_state
from sora.config.model import Configuration
from sora.config.storage import EmbeddedSection
from sora.core.errors import SoraError
from sora.embedded.lock import StateInUse
from sora.mail.append import DescribedBody
from sora.mail.body_reader import CachedBodyReader
from sora.mail.importing import count_skipped_numbers
from sora.recovery.backup.create import run_alone
from sora.recovery.backup.database_dump import (
    DatabaseFacts,
    disconnect_other_cells,
    find_messages,
    finish_restore,
    is_restore_unfinished,
    pin_primary,
    read_cell_name,
    read_facts,
    read_history,
)
from sora.recovery.backup.inventory import COPIES_AT_ONCE, ContentDamage, ObjectCopier, read_inventory
from sora.recovery.backup.repository import BackupFailed, BackupRepository, list_all_objects
from sora.recovery.restore.account_restore import AccountRestore, AccountRestoreResult, read_receiving_account
from sora.recovery.restore.temporary_database import ReadableBackup, Show, load_backup, open_scratch_store
from sora.storage.disk.root_access import open_folder_safely
from sora.storage.interfaces.accounts import iterate_account_pages
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema.migrate import load_deltas

_NO_DIRECTORY_WARNING: Final = (
    "the replaced cell had not been compared since its last restore, and the cell directory does not answer."
    " So `import-s3` may give up addresses in other cells, and suspend their holders, although these are the right"
    " ones: check each before you pass it on"
)
_UNUSED_CHECKS: Final = 20
_UNUSED_INTERVAL: Final = 0.1
_CLOCK_ERROR_MAX: Final = timedelta(days=1)
"""A backup that is dated further ahead was made by a host with a wrong clock."""


@attrs.frozen
class BackupCheckResult:
    """The result of a check."""

    backup: str
    accounts: int
    bodies: int
    findings: list[str]


@attrs.frozen
class ChosenBackup:
    """The latest backup that can be restored."""

    source: ReadableBackup
    skipped: list[str]
    """Why later backups cannot be restored."""
    warnings: list[str]


@attrs.frozen
class BackupRestoreResult:
    """The losses of a restore, one line for each, and its warnings."""

    losses: list[str]
    warnings: list[str]
    later: LaterMail = attrs.Factory(LaterMail)


async def choose_backup(repository: BackupRepository, at: datetime | None, now: datetime | None = None) -> ChosenBackup:
    """Return the latest backup whose database can be read, until a second. Raises `BackupFailed` if there is none.

    Without `at`, backups that are dated after `now` are passed over if there are others.
    """
    listing = await repository.list_backups()
    limit = (now or datetime.now(UTC)) + _CLOCK_ERROR_MAX
    misdated = []
    if at is None and listing.backups and listing.backups[0].moment <= limit < listing.backups[-1].moment:
        at = limit
        misdated = [
            f"backup {backup.name} is dated in the future, and was passed over: check the clock, or name it with --at"
            for backup in listing.backups
            if backup.moment > limit
        ]
    # Lists show whole seconds.
    candidates = [backup for backup in listing.backups if at is None or backup.moment.replace(microsecond=0) <= at]
    failures = {
        backup.name: backup.reason
        for backup in listing.unreadable
        if not backup.has_other_key and (at is None or (backup.moment or at) <= at)
    }
    for backup in reversed(candidates):
        try:
            inventory = await read_inventory(repository, backup)
        except BackupFailed as error:
            failures[backup.name] = str(error)
            continue
        if inventory.version > load_deltas()[-1].version:
            raise BackupFailed("the backup was made by a newer version of sora: install that version first")
        later = {name: reason for name, reason in sorted(failures.items()) if name > backup.name}
        others = {one.name: one.reason for one in listing.unreadable if one.name not in later}
        return ChosenBackup(ReadableBackup(repository, backup, inventory), _explain(later), _explain(others) + misdated)
    if listing.backups and not candidates and not failures:
        first = listing.backups[0].moment
        raise BackupFailed(f"there is no backup of that time: the first one is of {first:%Y-%m-%d %H:%M:%S %Z}")
    failures |= {backup.name: backup.reason for backup in listing.unreadable}
    raise BackupFailed("; ".join(["no backup is complete", *_explain(failures)]))


def _explain(failures: dict[str, str]) -> list[str]:
    return [f"backup {name} cannot be restored: {reason}" for name, reason in failures.items()]


async def report_damages(damages: Sequence[ContentDamage], database: DatabaseSettings, reactor: Reactor) -> list[str]:
    """Return a line for each damage, with the messages in a database that it affects."""
    bodies = [damage.content.body for damage in damages if damage.content.body is not None]
    messages = await aio.run_in_thread(reactor, reactor.getThreadPool(), find_messages, database, bodies)
    places: dict[int | None, list[str]] = {}
    for message in messages:
        places.setdefault(message.body, []).append(f"; {message.account}, {message.mailbox}, UID {message.uid}")
    ordered = sorted(damages, key=lambda damage: damage.content.body or 0)
    return [str(damage) + "".join(places.get(damage.content.body, ())) for damage in ordered]


def make_state_directory(section: EmbeddedSection) -> None:
    """Create the state directory for the server's account if root runs the command. Files in it get the same owner.

    The directory gets the owner of the one above it. If that is root, it gets the account that is configured for
    PostgreSQL, or the one that quickstart creates for the server. Raises `BackupFailed`, also for a link of
    another account.
    """
    state = section.state
    if os.geteuid() != 0 or has_state(state):
        return
    if state.exists() and state.stat().st_uid != 0:
        return
    try:
        with open_folder_safely(state, create=True) as folder:
            above = state.parent.stat()
            uid, gid = above.st_uid, above.st_gid
            if uid == 0:
                with suppress(KeyError):
                    account = pwd.getpwnam(section.account or ACCOUNT)
                    uid, gid = account.pw_uid, account.pw_gid
            os.chown(".", uid, gid, dir_fd=folder)
    except OSError as error:
        raise BackupFailed(f"the state directory cannot be made: {error.filename}: {error.strerror}") from None


class RestoreRun:
    """Restores a backup. `show` is called with the name of the step and the amount that is done."""

    def __init__(self, configuration: Configuration, chosen: ChosenBackup, reactor: Reactor, show: Show) -> None:
        self._configuration = configuration
        self._chosen = chosen
        self._source = chosen.source
        self._repository = chosen.source.repository
        self._reactor = reactor
        self._show = show

    async def restore_everything(
        self, closers: Closers, *, replace: bool, may_survive: bool = False, with_later_mail: bool = True
    ) -> BackupRestoreResult:
        """Restore the database, and the objects that are missing or damaged. No server may be running.

        `replace` allows replacing a database that has accounts. `may_survive`: otherwise keep such a database if it is
        the one that was backed up. Raises `BackupFailed`; the accounts are then unchanged. A restore that was
        interrupted after the loading is continued.
        """
        configuration = self._configuration
        configuration.require_references("database")
        emptiness = self._check_mail_directory()
        if configuration.database is None or configuration.s3 is None:
            make_state_directory(configuration.embedded)
        try:
            settings = await find_or_start_database(configuration, self._reactor, closers, serving=True)
        except StateInUse as error:
            raise StateInUse([f"{error}: stop the server first, with `systemctl stop sora`"]) from None
        database = await pin_primary(settings, self._reactor)
        facts = await self._wait_until_unused(database)
        pool, moment = self._reactor.getThreadPool(), self._source.backup.moment
        is_loaded = not replace and await aio.run_in_thread(
            self._reactor, pool, is_restore_unfinished, database, moment
        )
        if may_survive and facts.accounts and not (replace or is_loaded) and await self._is_original(database):
            notice = "the database of the backup still exists, and stays as it is; --replace sets it back to the backup"
            return BackupRestoreResult((await self.restore_bodies(closers)).losses, [notice, *emptiness])
        advice = await self._check_cell(database)
        self._check_target(attrs.evolve(facts, accounts=0) if is_loaded else facts, replace=replace)
        mark_state(configuration)
        damages = await self._verify_objects(open_mail_objects(configuration, self._reactor, closers))
        # On a new host, an empty directory is no surprise.
        warnings = emptiness if facts.accounts else []
        if not is_loaded:
            if facts.accounts:
                warnings += await self._save_replaced_database(settings, needs_all=with_later_mail)
            await load_backup(self._source, database, self._reactor, self._show)
        async with open_storage(configuration, settings, self._reactor) as storage:
            if with_later_mail and not advice:
                later = await bring_later_mail(storage, configuration, self._reactor, self._source.inventory.objects)
            else:
                # Only the cell directory knows which accounts have left or come since.
                step = "`sora-admin import-s3`" + " after `cells sync`" * bool(advice)
                later = await leave_later_mail(storage, self._reactor, step, is_expected=with_later_mail)
        await aio.run_in_thread(self._reactor, pool, disconnect_other_cells, database)
        losses = await report_damages(damages, database, self._reactor)
        warnings += await aio.run_in_thread(self._reactor, pool, finish_restore, database)
        copies = [f"{key} {reason}; nothing was lost by that" for key, reason in self._repository.damaged_files.items()]
        warnings = [*self._chosen.warnings, *copies, *warnings, *later.warnings, *advice]
        return BackupRestoreResult([*self._chosen.skipped, *losses], warnings, later)

    async def _save_replaced_database(self, settings: DatabaseSettings, *, needs_all: bool) -> list[str]:
        """Save the mail of the database that is about to be dropped; returns a warning if it is too damaged."""
        try:
            async with open_storage(self._configuration, settings, self._reactor) as storage:
                if needs_all:
                    await self._check_no_late_objects(storage)
                await review_replaced_database(storage, self._reactor, needs_all=needs_all)
                copies = await find_restored_copies(storage.store, self._configuration, self._reactor)
                return await save_present_mail(storage, copies or ()) + [_NO_DIRECTORY_WARNING] * (copies is None)
        except BackupFailed:
            raise
        except (SoraError, psycopg2.Error) as error:
            if needs_all and isinstance(error, SoraError) and error.temporary:
                advice = "try again, or give it up with --without-later-mail"
                raise BackupFailed(
                    f"the mail that only the present database has cannot be saved: {error}; {advice}"
                ) from None
            return [
                f"the replaced database cannot be read, so mail that only it had is lost: {str(error).splitlines()[0]}"
            ]

    async def _check_no_late_objects(self, storage: CommandStorage) -> None:
        """Refuse while an object has arrived unnoticed. After the restore, its mail would count as deleted."""
        try:
            key = await find_unnoticed_object(storage, self._reactor, self._source.inventory.objects)
        except (SoraError, psycopg2.Error) as error:
            if isinstance(error, SoraError) and error.temporary:
                raise
            # The mail of a damaged database must still be saved.
            return
        if key is not None:
            raise BackupFailed(
                f"objects such as {key} have arrived after the last rebuild or restore, and may be mail that a copy of"
                " the bucket has brought: run `sora-admin import-s3` first, and correct what it reports. To give them"
                " up, restore with --without-later-mail, and run `sora-admin import-s3` afterwards"
            )

    async def restore_bodies(self, closers: Closers) -> BackupRestoreResult:
        """Copy back the objects that are missing or damaged in the object store. The server may be running."""
        warnings = [*self._chosen.warnings, *self._check_mail_directory()]
        damages = await self._verify_objects(open_mail_objects(self._configuration, self._reactor, closers))
        return BackupRestoreResult([*self._chosen.skipped, *map(str, damages)], warnings)

    def _check_mail_directory(self) -> list[str]:
        return check_mail_directory(self._configuration, had_objects=bool(self._source.inventory.objects))

    async def _is_original(self, database: DatabaseSettings) -> bool:
        history = await aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), read_history, database)
        return history.database == self._source.inventory.database

    def _check_target(self, facts: DatabaseFacts, *, replace: bool) -> None:
        if facts.connections:
            text = f"{len(facts.connections)} other connections, from {', '.join(sorted(set(facts.connections)))}"
            raise BackupFailed(f"the database has {text}: stop every sora server of this database first")
        if facts.tables and not facts.is_sora:
            raise BackupFailed(f"the schema {facts.schema!r} of the database has tables of another program")
        if facts.accounts and not replace:
            raise BackupFailed(f"the database has {facts.accounts} accounts: --replace replaces all of them")
        if facts.accounts and self._chosen.skipped:
            step = f"--at {self._source.backup.name} replaces the accounts by that earlier backup"
            raise BackupFailed("; ".join([*self._chosen.skipped, step]))

    async def _check_cell(self, database: DatabaseSettings) -> list[str]:
        """Raise `BackupFailed` if the backup would turn a cell into another one. Returns what a restored cell needs."""
        present = await aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), read_cell_name, database)
        wanted, saved = present or self._configuration.selected_cell, self._source.inventory.cell
        if present and not saved and await self._is_original(database):
            return [f"the backup is older than the cell {wanted}: create the cell directory anew, as after its loss"]
        if wanted not in ("", saved):
            origin = f"the cell {saved}" if saved else "a database that was no cell"
            advice = "--email restores single accounts of it"
            raise BackupFailed(f"the backup is of {origin}, and cannot replace the cell {wanted}; {advice}")
        steps = "run `sora-admin cells sync` and `sora-admin import-s3` before you start its nodes"
        return [f"this database is now the cell {saved}: {steps}"] if saved else []

    async def _wait_until_unused(self, database: DatabaseSettings) -> DatabaseFacts:
        """Return the facts about a database. Waits for connections of a server that has just been stopped."""
        for _ in range(_UNUSED_CHECKS):
            facts = await aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), read_facts, database)
            if not facts.connections:
                break
            await aio.sleep(self._reactor, _UNUSED_INTERVAL)
        return facts

    async def _verify_objects(self, target: ObjectStore | None) -> list[ContentDamage]:
        """Return what cannot be read of the backup's objects. With a target, copy them to it first."""
        self._configuration.require_references("storage")
        inventory, objects = self._source.inventory, self._repository.objects
        keys = list(self._configuration.storage.sealing.decode_keys().values())
        copier = ObjectCopier(inventory, keys, self._reactor)
        stored = {key async for key, _ in list_all_objects(objects)}
        damages: list[ContentDamage] = []
        done = 0

        async def verify(key: str) -> None:
            nonlocal done
            verification = await (
                copier.read_object(objects, key) if target is None else copier.copy_object(key, objects, target)
            )
            # The server may have deleted what is not required before the backup could copy it.
            damages.extend(damage for damage in verification.damages if damage.content.is_required or key in stored)
            if not verification.is_intact and not verification.damages:
                self._repository.damaged_files[f"objects/{key}"] = "is damaged"
            done += 1
            self._show("objects", done)

        await aio.run_for_each(list(inventory.objects), verify, concurrency=COPIES_AT_ONCE)
        return damages

    async def restore_accounts(
        self, storage: CommandStorage, addresses: Sequence[str], into: str | None
    ) -> list[AccountRestoreResult]:
        """Restore what some accounts lack, while the server runs. Raises `BackupFailed`."""
        if into is not None:
            # Loading the backup takes long, so a mistyped address is refused first.
            await read_receiving_account(storage.store, into)
        embedded = self._configuration.embedded
        async with (
            # Two runs at once would each add all that is missing.
            run_alone(storage.store.leases, self._reactor, "restore"),
            open_scratch_store(self._source, embedded, self._reactor, self._show, with_moved=True) as (source, _),
            open_bulk_run(storage, self._configuration, self._reactor, processes=count_usable_processors()) as run,
        ):
            objects = read_bodies_in(self._repository.objects, self._configuration, self._reactor)
            bodies = CachedBodyReader(source.bodies, objects, None, clock=self._reactor, memory_max=0)

            def describe(messages: Sequence[bytes]) -> "Deferred[list[DescribedBody]]":
                return run.workers.run(examine_all, messages)

            skipped = count_skipped_numbers((datetime.now(UTC) - self._source.backup.moment).total_seconds())
            appender = run.make_appender()
            restore = AccountRestore(source, bodies, storage.store, appender, describe, self._show, skipped=skipped)
            try:
                results = await restore.run_each(addresses, into=into)
            finally:
                bodies.close()
        for result in results:
            result.problems += self._chosen.skipped
        return results

    async def check(self) -> BackupCheckResult:
        """Do what a restore does, but into a temporary server and without copying objects, and recount everything."""
        damages = await self._verify_objects(None)
        await self._repository.find_damaged_copies(self._source.backup)
        findings = [f"backup-damaged: {text}" for text in self._chosen.skipped]
        findings += [f"file-missing: {reason}" for reason in self._source.backup.missing_files]
        findings += [f"file-damaged: {key} {reason}" for key, reason in self._repository.damaged_files.items()]
        scratch = open_scratch_store(self._source, self._configuration.embedded, self._reactor, self._show)
        async with scratch as (store, database):
            findings += await report_damages(damages, database, self._reactor)
            among = None
            while (among := await store.checks.find_next_slice(among)) is not None:
                for finding in await store.checks.find_contradictions(among):
                    # A body that still waited for its upload is normal in a backup.
                    if finding.kind != "staged-late":
                        findings.append(f"{finding.kind}: {finding.where}: {finding.detail}")
            accounts = sum([len(rows) async for rows in iterate_account_pages(store.accounts)])
        return BackupCheckResult(self._source.backup.name, accounts, self._source.inventory.bodies, findings)
