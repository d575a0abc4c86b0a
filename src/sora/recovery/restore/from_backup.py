"""Chooses a backup, and uses it beside a running server: for single accounts, for lost bodies, and for a check."""

from collections.abc import Sequence
from contextlib import closing
from datetime import UTC, datetime, timedelta
from typing import Final

import attrs

from sora import aio
from sora.aio import Reactor
from sora.mail.body_reader import CachedBodyReader
from sora.mail.importing import count_skipped_numbers
from sora.recovery.backup.create import run_alone
from sora.recovery.backup.database_dump import find_messages
from sora.recovery.backup.inventory import COPIES_AT_ONCE, ContentDamage, ObjectCopier, read_inventory
from sora.recovery.backup.repository import BackupFailed, BackupRepository, list_all_objects
from sora.recovery.import_report import RebuildSite
from sora.recovery.restore.account_restore import (
    AccountRestore,
    AccountRestoreResult,
    AccountWishes,
    read_receiving_account,
)
from sora.recovery.restore.host import RestoreHost
from sora.recovery.restore.saved_states import ReadableBackup
from sora.recovery.restore.temporary_database import open_scratch_store
from sora.storage.interfaces.accounts import iterate_account_pages
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.schema.migrate import load_deltas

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
    later_messages: int = 0
    """The number of restored messages that are newer than the backup."""
    not_restored: list[str] = attrs.Factory(list)
    point: datetime | None = None
    """The moment of the journal's point, if that was loaded in place of the backup."""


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


class RestoreRun:
    """Uses a backup without replacing the database."""

    def __init__(self, host: RestoreHost, chosen: ChosenBackup) -> None:
        self._host = host
        self._configuration = host.configuration
        self._chosen = chosen
        self._source = chosen.source
        self._repository = chosen.source.repository
        self._reactor = host.reactor
        self._show = host.show

    async def restore_bodies(self) -> BackupRestoreResult:
        """Copy back the objects that are missing or damaged in the object store."""
        emptiness = self._host.check_mail_directory(had_objects=bool(self._source.inventory.objects))
        damages = await self.copy_objects(self._host.open_stored_objects())
        return BackupRestoreResult([*self._chosen.skipped, *map(str, damages)], [*self._chosen.warnings, *emptiness])

    async def copy_objects(self, target: ObjectStore | None) -> list[ContentDamage]:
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
        self, site: RebuildSite, addresses: Sequence[str], into: str | None, wishes: AccountWishes
    ) -> list[AccountRestoreResult]:
        """Restore what some accounts lack, while the server runs. Raises `BackupFailed`."""
        if into is not None:
            # Loading the backup takes long, so a mistyped address is refused first.
            await read_receiving_account(site.store, into)
        embedded = self._configuration.embedded
        async with (
            # Two runs at once would each add all that is missing.
            run_alone(site.store.leases, self._reactor, "restore"),
            open_scratch_store(self._source, embedded, self._reactor, self._show, with_moved=True) as (source, _),
        ):
            objects = self._host.read_bodies_in(self._repository.objects)
            skipped = count_skipped_numbers((datetime.now(UTC) - self._source.backup.moment).total_seconds())
            with closing(CachedBodyReader(source.bodies, objects, None, clock=self._reactor, memory_max=0)) as bodies:
                restore = AccountRestore(
                    source, bodies, site.store, site.appender, site.describe, self._show, skipped=skipped
                )
                results = await restore.run_each(addresses, into=into, wishes=wishes)
        for result in results:
            result.problems += self._chosen.skipped
        return results

    async def check(self) -> BackupCheckResult:
        """Do what a restore does, but into a temporary server and without copying objects, and recount everything."""
        damages = await self.copy_objects(None)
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
