"""Replaces a whole database by a backup or a point of the journal.

Nothing is dropped before the object store has it: the replaced database first stores its last changes. Loading is one
transaction, which also makes the database wait. `take_over.py` then ends the waiting.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from datetime import datetime
from functools import partial
from itertools import count
from typing import Any, Final, TypeVar

import attrs
import psycopg2

from sora import aio
from sora.core.errors import SoraError
from sora.recovery import database
from sora.recovery.backup.copying import MISSING, UNAVAILABLE, ContentDamage, ListedObject, compare_listings
from sora.recovery.backup.inventory import ObjectInventory, read_present_objects
from sora.recovery.backup.ownership import identify_store
from sora.recovery.comparison import JournalMissing
from sora.recovery.database import DatabaseFacts, pin_primary
from sora.recovery.errors import BackupFailed
from sora.recovery.import_report import RebuildOptions, RebuildTotals
from sora.recovery.journal.fence import JournalFence
from sora.recovery.journal.listing import JournalListing, list_journal
from sora.recovery.restore.database_load import LoadPurpose
from sora.recovery.restore.from_backup import (
    BackupRestoreResult,
    RestoreRun,
    check_mail_directory,
    list_reported_damages,
    make_copier,
    report_damages,
)
from sora.recovery.restore.host import RestoreHost
from sora.recovery.restore.place_handover import TWO_HISTORIES, PlaceHandover
from sora.recovery.restore.saved_states import (
    JournalState,
    SavedState,
    format_moment,
    load_state,
)
from sora.recovery.restore.state_choice import LATEST, ChosenBackup, StateChoice, load_chosen_state
from sora.recovery.restore.take_over import LaterMail, TakeOver, open_writer, require_no_writer
from sora.recovery.states import Activity, find_state, is_allowed, list_rehearsal_complaints
from sora.recovery.storage_check import FIRST_OBJECTS
from sora.storage.interfaces.account_parts import SECRETS
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.overlay import OverlayObjectStore
from sora.storage.postgres.connection.settings import DatabaseSettings

T = TypeVar("T")
_UNUSED_CHECKS: Final = 20
_UNUSED_INTERVAL: Final = 0.1
_NO_SECRETS: Final = (
    "nobody has a password, because the key of the journal's secrets is missing. A backup of this database has it, and"
    " so does the object store, if this host has the former `backup.key` or sealing key"
)
_CELL_STEPS: Final = "run `sora-admin cells sync` and `sora-admin import-s3` before you start its nodes"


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
    is_own_place: bool = False
    """Whether the restored server will use the place of the backup for its own backups."""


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
        """Call a blocking function of `recovery.database` for the database."""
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
        emptiness = await check_mail_directory(host, chosen)
        await self._open_stores(await host.start_database())
        facts = await self._wait_until_unused()
        loaded = None if wishes.replace or not facts.is_sora else await self._ask(database.read_loaded_moment)
        if (
            chosen
            and wishes.may_survive
            and facts.accounts
            and not (wishes.replace or loaded)
            and await self._is_original(chosen.source)
        ):
            notice = "the database of the backup still exists, and stays as it is; --replace sets it back to the backup"
            return attrs.evolve(await RestoreRun(host, chosen).restore_bodies(), warnings=[notice, *emptiness])
        await self._check_target(facts, is_loaded=loaded is not None)
        objects = host.read_bodies_in(self._stored)
        is_original = bool(chosen and facts.accounts and await self._is_original(chosen.source))
        is_returning = False
        if not wishes.is_rehearsal:
            await require_no_writer(host, objects)
            if (handover := self._handover) is not None:
                await handover.require_no_follower()
                is_returning = loaded is None and await self._is_returning(handover, facts)
            if facts.is_sora and loaded is None and (wishes.at == LATEST or not facts.accounts):
                await self._complete_journal()
        is_replacing = bool(facts.accounts) and loaded is None
        source = await self._choose_source(
            objects, is_replacing=is_replacing or is_returning, is_original=is_original and not is_returning
        )
        if loaded is not None and loaded != source.moment and chosen is not None and loaded == chosen.source.moment:
            source = chosen.source
        latest = None if is_original and loaded is None else await self._find_later_copy(source)
        if loaded not in (None, source.moment, latest and latest.moment):
            raise BackupFailed(
                "another restore of this database is not finished: repeat that command, or add --replace"
            )
        advice = await self._check_cell(source)
        if is_replacing and chosen and chosen.skipped and source is chosen.source:
            step = f"--at {chosen.source.backup.name} replaces the accounts by that earlier backup"
            raise BackupFailed("; ".join([*chosen.skipped, step]))
        # On a new host, an empty directory is no surprise.
        warnings = emptiness if facts.accounts else []
        if loaded != source.moment:
            if latest is not None:
                # The later mail can be merged only from the object store, so the latest state goes there first.
                first, saving = (latest, []) if loaded else await self._replace_database(latest, is_replacing)
                warnings += [*saving, *(await self._finish(first, LaterMail.POSTPONED)).warnings]
            source, saving = await self._replace_database(source, is_replacing or latest is not None)
            warnings += saving
        later_mail = LaterMail.POSTPONED if advice else LaterMail.EXPECTED
        result = await self._finish(source, later_mail if wishes.with_later_mail else LaterMail.DECLINED)
        return attrs.evolve(result, warnings=[*warnings, *result.warnings, *advice])

    async def _find_later_copy(self, source: SavedState) -> JournalState | None:
        """Return the last point in the place, if only that has the mail after an earlier moment."""
        wishes = self._wishes
        if wishes.at in (None, LATEST) or wishes.is_rehearsal or not wishes.with_later_mail:
            return None
        if (
            self._chosen is None
            or not await PlaceHandover(self._host, self._chosen.source, self._stored).is_place_ahead()
        ):
            return None
        return await (await self._make_choice(None, gives_up_damage=False)).open_copied_point(after=source)

    async def _replace_database(self, source: SavedState, has_accounts: bool) -> tuple[SavedState, list[str]]:
        """Load a state. Returns the one that was loaded, and a warning if the former database could not be saved."""
        is_rehearsal = self._wishes.is_rehearsal
        warnings = await self._save_replaced_database(source) if has_accounts and not is_rehearsal else []
        purpose = LoadPurpose.REHEARSAL if is_rehearsal else LoadPurpose.SERVICE
        load = partial(
            load_state, database=self._database, reactor=self._host.reactor, show=self._host.show, purpose=purpose
        )
        return (await load_chosen_state(source, self._chosen, load))[0], warnings

    async def import_journal(
        self, settings: DatabaseSettings, listing: JournalListing, options: RebuildOptions
    ) -> RebuildTotals:
        """Load the last point of the journal into a database without accounts, whose server may be running."""
        host = self._host
        await self._open_stores(settings)
        objects = host.read_bodies_in(self._stored)
        choice = await self._make_choice(None, gives_up_damage=options.accepts_missing_parts)
        source = await choice.open_last_point(objects, listing)
        advice = await self._check_cell(source)
        await require_no_writer(host, objects)
        await self._replace_database(source, has_accounts=False)
        result = await self._finish(source, LaterMail.POSTPONED if advice else LaterMail.EXPECTED, options)
        for loss in result.losses:
            options.on_problem(loss)
        return RebuildTotals(
            objects=result.contents.bodies,
            accounts=result.contents.accounts,
            messages=result.contents.messages,
            lost=result.missing_count,
            problems=result.losses,
            notices=[*result.warnings, *advice],
            not_restored=result.not_restored,
        )

    # ------------------------------------------------------------ before the loading

    async def _wait_until_unused(self) -> DatabaseFacts:
        """Return the facts about the database. Waits for connections of a server that has just been stopped."""
        for _ in range(_UNUSED_CHECKS):
            facts = await self._ask(database.read_facts)
            if not facts.connections:
                break
            await aio.sleep(self._host.reactor, _UNUSED_INTERVAL)
        return facts

    async def _is_original(self, source: SavedState) -> bool:
        return (await self._ask(database.read_history)).database == source.database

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

    @property
    def _handover(self) -> PlaceHandover | None:
        """None unless the restored server will use the place of the backup."""
        if self._chosen is None or not self._wishes.is_own_place:
            return None
        return PlaceHandover(self._host, self._chosen.source, self._stored)

    async def _is_returning(self, handover: PlaceHandover, facts: DatabaseFacts) -> bool:
        """Return whether this host had the database before the server that owns the place now.

        Raises `BackupFailed` unless it is clear that the place's state is wanted, and that no mail is dropped for it.
        """
        wishes = self._wishes
        if (parting := await handover.find_parting(has_accounts=bool(facts.accounts))) is None:
            return False
        if wishes.at is not None or not wishes.replace or (wishes.with_later_mail and not facts.accounts):
            raise BackupFailed(TWO_HISTORIES)
        if wishes.with_later_mail and (unsaved := await self._ask(database.count_unsaved, parting)):
            raise BackupFailed(
                f"this database has messages that the other server never got ({unsaved:,}). Export them"
                " with `sora-admin export-maildir`, and repeat the command with --without-later-mail"
            )
        return True

    async def _make_choice(self, at: datetime | None, *, gives_up_damage: bool) -> StateChoice:
        present = await self._ask(database.read_salt_key)
        return StateChoice(self._host, self._chosen, at, [] if present is None else [present], gives_up_damage)

    async def _choose_source(self, objects: ObjectStore, *, is_replacing: bool, is_original: bool) -> SavedState:
        chosen, wishes = self._chosen, self._wishes
        choice = await self._make_choice(wishes.at, gives_up_damage=not wishes.with_later_mail)
        if chosen is None or wishes.at is not None or not is_replacing or wishes.is_rehearsal:
            return await choice.choose_state(objects)
        # Replacing a database by its own backup is meant to undo a mistake.
        return chosen.source if is_original else await choice.choose_state(None)

    async def _check_cell(self, source: SavedState) -> list[str]:
        """Raise `BackupFailed` if the source would turn a cell into another one. Returns what a restored cell needs."""
        if self._wishes.is_rehearsal:
            return []
        present = await self._ask(database.read_cell_name)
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
        self, source: SavedState, later_mail: LaterMail, options: RebuildOptions | None = None
    ) -> BackupRestoreResult:
        """Update the schema of the loaded database, bring in what it lacks, and make it the writer."""
        host, chosen = self._host, self._chosen
        is_of_place = not isinstance(source, JournalState) or source.is_copy
        # A later backup that cannot be read loses nothing if the journal in the place reaches further.
        losses = list(chosen.skipped if chosen and source is chosen.source else ())
        warnings = (
            [*chosen.warnings, *(one for one in chosen.skipped if is_of_place and one not in losses)] if chosen else []
        )
        later_changes, not_restored = f"changes after {format_moment(source.moment.timestamp())} UTC", []
        surprises: list[str] = []
        has_merged = False
        # Opening the store updates the schema. It is closed again, so that it loses no connection in the next step.
        async with host.open_store(self._settings):
            pass
        # Their prepared statements and their caches are those of the replaced tables.
        await self._ask(database.disconnect_servers)
        async with host.open_store(self._settings) as store:
            damages, unread_count = await self._copy_missing_objects()
            if isinstance(source, JournalState):
                losses += source.list_losses()
                warnings += [f"{damage}; an older base has replaced it" for damage in source.damages if not losses]
                warnings += [] if source.has_secrets else [_NO_SECRETS]
                surprises += [] if source.has_secrets else SECRETS
                not_restored = [later_changes, *surprises]
            total = RebuildTotals(not_restored=[])
            if self._wishes.is_rehearsal:
                await self._ask(database.end_rehearsed_restore)
            else:
                await identify_store(self._stored)
                warnings += await self._handover.claim_place(store) if self._handover else []
                site = host.make_site(store, host.read_bodies_in(self._stored))
                run = TakeOver(host, site, options or RebuildOptions(folder="Recovered"), later_mail)
                run.bodies = host.read_bodies_in(self._offer_all_objects())
                total = await run.run(await store.journal.read_record(), is_waiting=True)
                has_merged, surprises = run.has_merged, [*surprises, *run.surprises]
            is_unread = unread_count or any(damage.kind == UNAVAILABLE for damage in damages)
            is_verifying = bool(is_unread and options is None and not self._wishes.is_rehearsal)
            await store.journal.record_unverified(FIRST_OBJECTS if is_verifying else None)
            is_left = bool(await store.journal.list_unmerged_sources()) and not self._wishes.is_rehearsal
        lost, unavailable = await report_damages(damages, self._database, host.reactor)
        if chosen is not None:
            damaged = chosen.source.repository.damaged_files
            warnings += [f"{key} {reason}; nothing was lost by that" for key, reason in damaged.items()]
        warnings += [*await self._ask(database.collect_warnings), *total.problems, *total.notices]
        if not total.complete:
            warnings.append("some later mail is still missing: correct the above, and run `sora-admin import-s3`")
        not_restored = [*not_restored, *total.not_restored] or [later_changes]
        if is_left and later_mail is not LaterMail.EXPECTED:
            fate = f"`sora-admin import-s3`{' after `cells sync`' if source.cell else ''} brings it in"
            if later_mail is LaterMail.DECLINED:
                fate = f"its objects stay until `sora-admin check --repair --discard-orphans`; {fate}"
            surprises.append(f"the mail that arrived since ({fate})")
            not_restored.append(surprises[-1])
        is_point = isinstance(source, JournalState)
        since = (
            await self._ask(database.count_saved_since, chosen.source.moment) if is_point and chosen else total.messages
        )
        return BackupRestoreResult(
            losses + lost,
            list(dict.fromkeys(warnings)),
            since,
            not_restored,
            surprises=surprises,
            has_merged=has_merged,
            missing_count=sum(damage.kind == MISSING for damage in damages),
            point=source.moment if is_point else None,
            unavailable=unavailable,
            contents=await self._ask(database.count_contents),
            is_verifying=is_verifying,
        )

    def _offer_all_objects(self) -> ObjectStore:
        """Return the object store, with the place of the backups behind it for what it lacks."""
        return (
            self._stored
            if self._chosen is None
            else OverlayObjectStore(self._stored, self._chosen.source.repository.objects)
        )

    async def _copy_missing_objects(self) -> tuple[list[ContentDamage], int]:
        """Copy the needed objects that the object store does not list with the size that they have in the place.

        Returns what stays damaged, and the number of objects that were not read.
        """
        host, inventory, unread_count = self._host, ObjectInventory(), 0
        copier = make_copier(host, (await self._ask(read_present_objects, inventory)).salt_key)
        offered = self._stored if self._chosen is None else self._chosen.source.repository.objects
        damages: list[ContentDamage] = []
        done = count(1)

        async def copy(listed: ListedObject) -> None:
            nonlocal unread_count
            if listed.target_size is not None and listed.source_size in (None, listed.target_size):
                unread_count += 1
                return
            reading = await copier.copy_object(listed.needed, offered, self._stored, is_new=listed.target_size is None)
            damages.extend(list_reported_damages(reading))
            host.show("objects", next(done))

        await compare_listings(inventory, offered, self._stored, host.reactor, copy)
        return damages, unread_count
