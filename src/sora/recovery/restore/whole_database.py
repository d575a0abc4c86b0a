"""Replaces a whole database by a backup or a point of the journal.

Nothing is dropped before the object store has it: the replaced database first stores its last changes. Loading is one
transaction, which also makes the database wait. `take_over.py` then ends the waiting.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final, TypeVar, cast

import attrs
import psycopg2

from sora import aio
from sora.core.errors import SoraError
from sora.recovery.backup import database_dump
from sora.recovery.backup.database_dump import DatabaseFacts, pin_primary
from sora.recovery.backup.inventory import COPIES_AT_ONCE, MISSING, ContentDamage, ObjectCopier, read_present_inventory
from sora.recovery.backup.repository import BackupFailed, list_all_objects
from sora.recovery.catalogue.remains import list_catalogue_names
from sora.recovery.import_report import RebuildOptions, RebuildTotals
from sora.recovery.journal.fence import JournalFence, JournalMissing
from sora.recovery.journal.listing import JournalListing, list_journal
from sora.recovery.restore.database_load import LoadPurpose
from sora.recovery.restore.from_backup import BackupRestoreResult, ChosenBackup, RestoreRun, report_damages
from sora.recovery.restore.host import RestoreHost
from sora.recovery.restore.saved_states import (
    JournalIncomplete,
    JournalState,
    ReadableBackup,
    SavedState,
    format_moment,
    load_state,
)
from sora.recovery.restore.take_over import GIVING_UP_ADVICE, LaterMail, TakeOver, open_writer, require_no_writer
from sora.recovery.states import Activity, find_state, is_allowed, list_rehearsal_complaints
from sora.storage.interfaces.account_parts import SECRETS
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.connection.settings import DatabaseSettings

T = TypeVar("T")
LATEST: Final = datetime.max.replace(tzinfo=UTC)
"""The moment that `--at latest` names."""
_CLOCK_DIFFERENCE_MAX: Final = timedelta(minutes=1)
_UNUSED_CHECKS: Final = 20
_UNUSED_INTERVAL: Final = 0.1
_NO_SECRETS: Final = (
    "nobody has a password, because the key of the journal's secrets is missing. A backup of this database has it, and"
    " so does the object store, if this host has the former `backup.key` or sealing key"
)
_CELL_STEPS: Final = "run `sora-admin cells sync` and `sora-admin import-s3` before you start its nodes"


class NoSuchPoint(BackupFailed):
    """No saved state is as early as the wanted moment."""


@attrs.frozen(kw_only=True)
class RestoreWishes:
    """The options of a restore of everything."""

    at: datetime | None = None
    """None: the last point for a database without accounts, and the last backup for any other."""
    replace: bool = False
    """Whether a database that has accounts may be replaced."""
    may_survive: bool = False
    """Whether such a database otherwise stays, if it is the one that was backed up."""
    with_later_mail: bool = True
    is_rehearsal: bool = False


class DatabaseRestore:
    """One restore. Methods raise `BackupFailed`, and the errors of the stores."""

    def __init__(self, host: RestoreHost, chosen: ChosenBackup | None, wishes: RestoreWishes) -> None:
        """`chosen` is the last backup until `wishes.at`; without one, only the journal is used."""
        self._host = host
        self._chosen = chosen
        self._wishes = wishes
        self._stored: ObjectStore
        self._settings: DatabaseSettings
        self._database: DatabaseSettings

    async def _ask(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a blocking function of `database_dump` for the database."""
        reactor = self._host.reactor
        return await aio.run_in_thread(reactor, reactor.getThreadPool(), function, self._database, *arguments)

    async def _open_stores(self, settings: DatabaseSettings) -> None:
        self._settings, self._database = settings, await pin_primary(settings, self._host.reactor)
        self._stored = self._host.open_stored_objects(is_rehearsal=self._wishes.is_rehearsal)

    async def restore_everything(self) -> BackupRestoreResult:
        """Restore the database, and the objects that it lacks. No server may be running.

        A restore that was interrupted after the loading is continued.
        """
        host, chosen, wishes = self._host, self._chosen, self._wishes
        emptiness = host.check_mail_directory(had_objects=bool(chosen and chosen.source.inventory.objects))
        await self._open_stores(await host.start_database())
        facts = await self._wait_until_unused()
        loaded = None if wishes.replace or not facts.is_sora else await self._ask(database_dump.read_loaded_moment)
        if (
            chosen
            and wishes.may_survive
            and facts.accounts
            and not (wishes.replace or loaded)
            and await self._is_original(chosen.source)
        ):
            notice = "the database of the backup still exists, and stays as it is; --replace sets it back to the backup"
            return BackupRestoreResult((await RestoreRun(host, chosen).restore_bodies()).losses, [notice, *emptiness])
        await self._check_target(facts, is_loaded=loaded is not None)
        objects = host.read_bodies_in(self._stored)
        if not wishes.is_rehearsal:
            await require_no_writer(host, objects)
            if facts.is_sora and loaded is None and (wishes.at == LATEST or not facts.accounts):
                await self._complete_journal()
        source = await self._choose_source(objects, is_replacing=bool(facts.accounts) and loaded is None)
        if loaded is not None and loaded != source.moment and chosen is not None and loaded == chosen.source.moment:
            source = chosen.source
        if loaded not in (None, source.moment):
            raise BackupFailed(
                "another restore of this database is not finished: repeat that command, or add --replace"
            )
        advice = await self._check_cell(source)
        if facts.accounts and chosen and chosen.skipped and source is chosen.source and loaded is None:
            step = f"--at {chosen.source.backup.name} replaces the accounts by that earlier backup"
            raise BackupFailed("; ".join([*chosen.skipped, step]))
        # On a new host, an empty directory is no surprise.
        warnings = emptiness if facts.accounts else []
        damages = (
            await RestoreRun(host, chosen).copy_objects(self._stored) if chosen and source is chosen.source else []
        )
        if loaded is None:
            if facts.accounts and not wishes.is_rehearsal:
                warnings += await self._save_replaced_database(source)
            purpose = LoadPurpose.REHEARSAL if wishes.is_rehearsal else LoadPurpose.SERVICE
            await self._load_state(source, purpose)
        later_mail = LaterMail.POSTPONED if advice else LaterMail.EXPECTED
        result = await self._finish(source, damages, later_mail if wishes.with_later_mail else LaterMail.DECLINED)
        return attrs.evolve(result, warnings=[*warnings, *result.warnings, *advice])

    async def import_journal(
        self, settings: DatabaseSettings, listing: JournalListing, options: RebuildOptions
    ) -> RebuildTotals:
        """Load the last point of the journal into a database without accounts, whose server may be running."""
        host = self._host
        await self._open_stores(settings)
        objects = host.read_bodies_in(self._stored)
        source = await self._open_last_point(objects, listing, accepts_earlier=options.accepts_missing_parts)
        advice = await self._check_cell(source)
        await require_no_writer(host, objects)
        await self._load_state(source, LoadPurpose.SERVICE)
        result = await self._finish(source, [], LaterMail.POSTPONED if advice else LaterMail.EXPECTED, options)
        accounts, messages, bodies = await self._ask(database_dump.count_contents)
        for loss in result.losses:
            options.on_problem(loss)
        return RebuildTotals(
            objects=bodies,
            accounts=accounts,
            messages=messages,
            lost=sum(loss.startswith(MISSING) for loss in result.losses),
            problems=result.losses,
            notices=[*result.warnings, *advice],
            not_restored=result.not_restored,
        )

    async def _load_state(self, source: SavedState, purpose: LoadPurpose) -> None:
        try:
            await load_state(source, self._database, self._host.reactor, self._host.show, purpose)
        except JournalIncomplete as error:
            # Only the loading reads the segments, and finds damaged ones.
            raise JournalIncomplete(f"{error}. {GIVING_UP_ADVICE}") from None

    # ------------------------------------------------------------ before the loading

    async def _wait_until_unused(self) -> DatabaseFacts:
        """Return the facts about the database. Waits for connections of a server that has just been stopped."""
        for _ in range(_UNUSED_CHECKS):
            facts = await self._ask(database_dump.read_facts)
            if not facts.connections:
                break
            await aio.sleep(self._host.reactor, _UNUSED_INTERVAL)
        return facts

    async def _is_original(self, source: SavedState) -> bool:
        return (await self._ask(database_dump.read_history)).database == source.database

    async def _check_target(self, facts: DatabaseFacts, *, is_loaded: bool) -> None:
        wishes, configuration = self._wishes, self._host.configuration
        if facts.connections:
            text = f"{len(facts.connections)} other connections, from {', '.join(sorted(set(facts.connections)))}"
            step = "stop every sora server of this database first, and let a pooler close its idle connections"
            raise BackupFailed(f"the database has {text}: {step}")
        if facts.tables and not facts.is_sora:
            raise BackupFailed(f"the schema {facts.schema!r} of the database has tables of another program")
        if facts.accounts and wishes.is_rehearsal != facts.is_rehearsal:
            kind = "a rehearsal" if facts.is_rehearsal else "no rehearsal"
            raise BackupFailed(f"the database has {facts.accounts} accounts, and is {kind}: use an empty database")
        if facts.accounts and not (wishes.replace or is_loaded):
            raise BackupFailed(f"the database has {facts.accounts} accounts: --replace replaces all of them")
        if wishes.is_rehearsal and (complaints := list_rehearsal_complaints(configuration)):
            raise BackupFailed("; ".join(complaints))

    async def _choose_source(self, objects: ObjectStore, *, is_replacing: bool) -> SavedState:
        """Return the later one of the backup and the journal's point, as far as the wishes allow the journal."""
        backup, at = None if self._chosen is None else self._chosen.source, self._wishes.at
        if backup is not None and at is None and is_replacing and not self._wishes.is_rehearsal:
            return backup
        now = datetime.fromtimestamp(self._host.reactor.seconds(), UTC)
        if at is not None and now + _CLOCK_DIFFERENCE_MAX < at < LATEST and not (backup and backup.moment > now):
            raise BackupFailed(
                f"--at names a moment in the future: it is now {now:%Y-%m-%dT%H:%M} in UTC. Or use --at latest"
            )
        listing = await list_journal(objects)
        if at is None or at == LATEST:
            state = await self._open_point_after(backup, objects, listing)
        elif (point := listing.find_last_point(until=at.timestamp())) is None:
            state = None
        else:
            keys, until = await self._list_salt_keys(), at.timestamp()
            state = await JournalState.open(self._host, objects, listing, point.position, salt_keys=keys, until=until)
            if any(one.position > point.position and one.moment <= until for one in listing.segments.values()):
                self._host.tell(f"warning: the journal has a gap after {format_moment(point.moment)}")
        if backup is None and state is None:
            first = min((base.moment for base in listing.bases.values()), default=None)
            extent = "has no point" if first is None else f"begins at {format_moment(first)}"
            raise NoSuchPoint(f"the journal in the object store {extent}")
        if backup is None or state is None:
            return cast(SavedState, backup or state)
        if state.database != backup.database:
            # The journal of another database takes the place of a backup only on request. Otherwise its mail is merged.
            return state if at == LATEST and state.moment > backup.moment else backup
        # A database that was replaced may have made a backup since.
        is_later = state.point.position.number > backup.inventory.journal_number or state.moment > backup.moment
        return state if is_later else backup

    async def _open_point_after(
        self, backup: ReadableBackup | None, objects: ObjectStore, listing: JournalListing
    ) -> JournalState | None:
        """Return the last point of the journal; None if the backup has all that the journal has."""
        if listing.head is None and backup is not None and backup.inventory.journal_number:
            self._host.tell(
                "warning: the object store has no journal, so all changes after the backup are missing. Unless it was"
                " lost, correct `[s3]` or `storage.objects`, and run `restore --replace --at latest` before the start"
            )
        if listing.head is None or (
            backup is not None and listing.head.position.number <= backup.inventory.journal_number
        ):
            return None
        try:
            return await self._open_last_point(objects, listing, accepts_earlier=not self._wishes.with_later_mail)
        except JournalIncomplete:
            if backup is None or not await self._may_do_without(objects, listing):
                raise
            return None

    async def _may_do_without(self, objects: ObjectStore, listing: JournalListing) -> bool:
        """Return whether a backup may take the place of a journal without a whole point."""
        return not self._wishes.with_later_mail or (
            listing.find_last_point() is None and bool(await list_catalogue_names(objects))
        )

    async def _open_last_point(
        self, objects: ObjectStore, listing: JournalListing, *, accepts_earlier: bool
    ) -> JournalState:
        position, keys = max(listing.segments), await self._list_salt_keys()
        try:
            return await JournalState.open(
                self._host, objects, listing, position, salt_keys=keys, accepts_earlier=accepts_earlier
            )
        except JournalIncomplete as error:
            raise error if accepts_earlier else JournalIncomplete(f"{error}. {GIVING_UP_ADVICE}") from None

    async def _list_salt_keys(self) -> list[bytes]:
        """Return the secrets of the backup and of the present database, from which the journal's key may be derived."""
        saved = None if self._chosen is None else self._chosen.source.inventory.keys.get("scram salts")
        return [key for key in (saved, await self._ask(database_dump.read_salt_key)) if key is not None]

    async def _check_cell(self, source: SavedState) -> list[str]:
        """Raise `BackupFailed` if the source would turn a cell into another one. Returns what a restored cell needs."""
        if self._wishes.is_rehearsal:
            return []
        present = await self._ask(database_dump.read_cell_name)
        wanted, saved = present or self._host.configuration.selected_cell, source.cell
        if present and not saved and await self._is_original(source):
            return [f"the backup is older than the cell {wanted}: create the cell directory anew, as after its loss"]
        if wanted not in ("", saved):
            origin = f"the cell {saved}" if saved else "a database that was no cell"
            advice = "--email restores single accounts of it"
            raise BackupFailed(f"the backup is of {origin}, and cannot replace the cell {wanted}; {advice}")
        return [f"this database is now the cell {saved}: {_CELL_STEPS}"] if saved else []

    async def _complete_journal(self) -> None:
        """Make the present state the journal's last point, if the database is its writer and can be read."""
        host = self._host
        with suppress(SoraError, psycopg2.Error):
            async with host.open_store(self._settings) as store:
                if (await store.journal.read_record()).has_begun:
                    with closing(open_writer(host, host.make_site(store, host.read_bodies_in(self._stored)))) as writer:
                        await writer.write_everything()

    async def _save_replaced_database(self, source: SavedState) -> list[str]:
        """Store what only the database has that is about to be dropped. Returns a warning if it is too damaged."""
        host = self._host
        try:
            async with host.open_store(self._settings) as store:
                site = host.make_site(store, host.read_bodies_in(self._stored))
                try:
                    record = await JournalFence(store, site.objects).check()
                except JournalMissing:
                    await store.journal.take_over(0)
                    record = await store.journal.read_record()
                with closing(open_writer(host, site)) as writer:
                    if is_allowed(find_state(record), Activity.WRITE_JOURNAL):
                        await writer.write_everything()
                        position = (await store.journal.read_record()).position
                        if not isinstance(source, JournalState) or str(source.point.position) != position:
                            # The later mail must not depend on older objects, which nothing has read yet.
                            await store.journal.forget_base()
                            await writer.write_everything()
                    elif not record.is_rehearsal:
                        await writer.save_copy((await list_journal(site.objects)).head)
        except (SoraError, psycopg2.Error) as error:
            is_temporary = isinstance(error, SoraError) and error.temporary
            if self._wishes.with_later_mail and (is_temporary or not host.configuration.catalogue.enabled):
                advice = "try again, or give it up with --without-later-mail"
                raise BackupFailed(
                    f"the mail that only the present database has cannot be saved: {error}; {advice}"
                ) from None
            reason = str(error).splitlines()[0]
            return [f"the replaced database cannot be read, so what the journal lacks of it is lost: {reason}"]
        return []

    # ------------------------------------------------------------ after the loading

    async def _finish(
        self,
        source: SavedState,
        damages: list[ContentDamage],
        later_mail: LaterMail,
        options: RebuildOptions | None = None,
    ) -> BackupRestoreResult:
        """Update the schema of the loaded database, bring in what it lacks, and make it the writer."""
        host, chosen = self._host, self._chosen
        losses, not_restored = list(chosen.skipped if chosen and source is chosen.source else ()), []
        warnings = list(chosen.warnings) if chosen else []
        later_changes = f"changes after {format_moment(source.moment.timestamp())} UTC"
        async with host.open_store(self._settings) as store:
            # Their prepared statements and their caches are those of the replaced tables.
            await self._ask(database_dump.disconnect_servers)
            if isinstance(source, JournalState):
                damages = await self._copy_missing_objects()
                losses += source.list_losses()
                warnings += [f"{damage}; an older base has replaced it" for damage in source.damages if not losses]
                warnings += [] if source.has_secrets else [_NO_SECRETS]
                not_restored = [later_changes, *([] if source.has_secrets else SECRETS)]
            total = RebuildTotals(not_restored=[])
            if self._wishes.is_rehearsal:
                await self._ask(database_dump.end_rehearsed_restore)
            else:
                site = host.make_site(store, host.read_bodies_in(self._stored))
                run = TakeOver(host, site, options or RebuildOptions(folder="Recovered"), later_mail)
                total = await run.run(await store.journal.read_record(), is_waiting=True)
            is_left = bool(await store.journal.list_unmerged_sources()) and not self._wishes.is_rehearsal
        losses += await report_damages(damages, self._database, host.reactor)
        if chosen is not None:
            damaged = chosen.source.repository.damaged_files
            warnings += [f"{key} {reason}; nothing was lost by that" for key, reason in damaged.items()]
        warnings += [*await self._ask(database_dump.collect_warnings), *total.problems, *total.notices]
        if not total.complete:
            warnings.append("some later mail is still missing: correct the above, and run `sora-admin import-s3`")
        not_restored = [*not_restored, *total.not_restored] or [later_changes]
        if is_left and later_mail is not LaterMail.EXPECTED:
            fate = "`sora-admin import-s3`" + " after `cells sync`" * bool(source.cell) + " brings it in"
            if later_mail is LaterMail.DECLINED:
                fate = f"its objects stay until `sora-admin check --repair --discard-orphans`; {fate}"
            not_restored.append(f"the mail that arrived since ({fate})")
        is_point = isinstance(source, JournalState)
        since = (
            await self._ask(database_dump.count_saved_since, chosen.source.moment)
            if is_point and chosen
            else total.messages
        )
        point = source.moment if is_point else None
        return BackupRestoreResult(losses, list(dict.fromkeys(warnings)), since, not_restored, point)

    async def _copy_missing_objects(self) -> list[ContentDamage]:
        """Copy from the backup the objects that the loaded database needs and the object store does not list."""
        host, inventory = self._host, await self._ask(read_present_inventory)
        missing = set(inventory.objects)
        async for key, _ in list_all_objects(self._stored):
            missing.discard(key)
        host.configuration.require_references("storage")
        copier = ObjectCopier(inventory, list(host.configuration.storage.sealing.decode_keys().values()), host.reactor)
        offered = self._stored if self._chosen is None else self._chosen.source.repository.objects
        readings = await aio.run_for_each(
            sorted(missing), lambda key: _copy_object(copier, key, offered, self._stored), concurrency=COPIES_AT_ONCE
        )
        return [damage for damages in readings for damage in damages if damage.content.is_required]


async def _copy_object(copier: ObjectCopier, key: str, source: ObjectStore, target: ObjectStore) -> list[ContentDamage]:
    return (await copier.copy_object(key, source, target)).damages
