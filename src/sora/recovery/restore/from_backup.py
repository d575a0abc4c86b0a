"""Uses the place of the backups beside a running server: for single accounts, for lost bodies, and for a check."""

import math
from collections.abc import Sequence
from contextlib import AsyncExitStack, closing, suppress
from datetime import UTC, datetime
from itertools import chain, count

import attrs

from sora import aio
from sora.aio import Reactor
from sora.core.errors import SoraError
from sora.mail.body_reader import CachedBodyReader
from sora.mail.importing import count_skipped_numbers
from sora.recovery.backup.copying import (
    MISSING,
    UNAVAILABLE,
    ContentDamage,
    ListedObject,
    ObjectCopier,
    ObjectReading,
    compare_listings,
)
from sora.recovery.backup.create import run_alone
from sora.recovery.backup.database_dump import DatabaseContents, count_contents, find_messages
from sora.recovery.backup.inventory import ObjectInventory, find_object_key, read_dump, read_present_objects
from sora.recovery.import_report import RebuildSite
from sora.recovery.journal.listing import list_journal
from sora.recovery.journal.names import BaseName, SegmentName
from sora.recovery.journal.replay import JournalDamaged, JournalReader
from sora.recovery.restore.account_restore import (
    AccountRestore,
    AccountRestoreResult,
    AccountWishes,
    read_receiving_account,
)
from sora.recovery.restore.host import RestoreHost
from sora.recovery.restore.saved_states import JournalState, SavedState, format_moment
from sora.recovery.restore.state_choice import ChosenBackup, StateChoice, load_chosen_state
from sora.recovery.restore.temporary_database import open_scratch_store
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.overlay import OverlayObjectStore
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.store import PostgresStore


@attrs.frozen
class BackupCheckResult:
    """The result of a check."""

    backup: str
    accounts: int
    bodies: int
    findings: list[str]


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
    unavailable: list[str] = attrs.Factory(list)
    """The bodies that could not be read this time. They are not lost."""
    contents: DatabaseContents = attrs.Factory(DatabaseContents)
    is_verifying: bool = False
    """Whether the server will read the bodies that the restore has not read."""


def make_copier(host: RestoreHost, salt_key: bytes) -> ObjectCopier:
    """Return a copier with the sealing keys of a host. Raises `ConfigurationInvalid`."""
    host.configuration.require_references("storage")
    return ObjectCopier(salt_key, list(host.configuration.storage.sealing.decode_keys().values()), host.reactor)


def list_reported_damages(reading: ObjectReading) -> list[ContentDamage]:
    """Leave out the missing contents that the server may have deleted before a backup could copy them."""
    return [damage for damage in reading.damages if damage.content.is_required or damage.kind != MISSING]


async def report_damages(
    damages: Sequence[ContentDamage], database: DatabaseSettings | None, reactor: Reactor
) -> tuple[list[str], list[str]]:
    """Return a line for each lost content, and for each unavailable one. It names the messages in a database."""
    bodies = [damage.content.body for damage in damages if damage.content.body is not None]
    places: dict[int | None, list[str]] = {}
    if database is not None:
        for message in await aio.run_in_thread(reactor, reactor.getThreadPool(), find_messages, database, bodies):
            places.setdefault(message.body, []).append(f"; {message.account}, {message.mailbox}, UID {message.uid}")
    lines: tuple[list[str], list[str]] = ([], [])
    for damage in sorted(damages, key=lambda damage: damage.content.body or 0):
        lines[damage.kind == UNAVAILABLE].append(str(damage) + "".join(places.get(damage.content.body, ())))
    return lines


class RestoreRun:
    """Uses a backup, and the journal in its place, without replacing the database."""

    def __init__(self, host: RestoreHost, chosen: ChosenBackup, at: datetime | None = None) -> None:
        """`at` is the moment for which the backup was chosen."""
        self._host = host
        self._chosen = chosen
        self._at = at
        self._source = chosen.source
        self._repository = chosen.source.repository
        self._reactor = host.reactor
        self._show = host.show

    async def _open_scratch(
        self, stack: AsyncExitStack, source: SavedState, *, with_moved: bool = False
    ) -> tuple[SavedState, tuple[PostgresStore, DatabaseSettings]]:
        """Load a state into a temporary server; returns the one that was loaded, and that server."""
        section = self._host.configuration.embedded
        return await load_chosen_state(
            source,
            self._chosen,
            lambda one: stack.enter_async_context(
                open_scratch_store(one, section, self._reactor, self._show, with_moved=with_moved)
            ),
        )

    async def restore_bodies(self) -> BackupRestoreResult:
        """Read all objects of the backup and after it in the object store, and copy back missing and damaged ones."""
        emptiness = self._host.check_mail_directory(had_objects=bool(self._source.backup.objects))
        await read_dump(self._repository, self._source.backup, inventory := ObjectInventory())
        warnings = [*self._chosen.warnings, *emptiness, *await self._add_later_objects(inventory)]
        damages = await self._verify_objects(inventory, self._host.open_stored_objects())
        lost, unavailable = await report_damages(damages, None, self._reactor)
        return BackupRestoreResult([*self._chosen.skipped, *lost], warnings, unavailable=unavailable)

    async def _add_later_objects(self, inventory: ObjectInventory) -> list[str]:
        """Add the objects that the journal in the place names after the backup. Returns a warning for each damage."""
        reader = JournalReader(self._host.read_bodies_in(self._repository.objects), self._reactor)
        listing, warnings = await list_journal(reader.objects, first=self._source.facts.journal_number), []
        names: list[BaseName | SegmentName] = [*listing.bases.values(), *listing.segments.values()]
        until = math.inf if self._at is None else self._at.timestamp()
        for name in names:
            if self._source.moment.timestamp() <= name.moment <= until:
                try:
                    async for header, blocks in reader.iterate_entries([name.key]):
                        # The server may have deleted them since.
                        inventory.add_blocks(header, blocks, are_required=False)
                except JournalDamaged as error:
                    warnings.append(f"{error}, so its bodies were not looked at")
        return warnings

    async def _verify_objects(self, inventory: ObjectInventory, target: ObjectStore | None) -> list[ContentDamage]:
        """Return what cannot be read of some objects in the place. With a target, copy them to it first."""
        copier, objects = make_copier(self._host, self._source.facts.salt_key), self._repository.objects
        damages: list[ContentDamage] = []
        done = count(1)

        async def verify(listed: ListedObject) -> None:
            needed = listed.needed
            reading = await (
                copier.read_object(objects, needed)
                if target is None
                else copier.copy_object(needed, objects, target, is_new=listed.target_size is None)
            )
            damages.extend(list_reported_damages(reading))
            if not reading.is_intact and not reading.damages:
                self._repository.damaged_files[objects.find_file(needed.key)] = "is damaged"
            self._show("objects", next(done))

        await compare_listings(inventory, objects, target or objects, self._reactor, verify)
        return damages

    async def restore_accounts(
        self, site: RebuildSite, addresses: Sequence[str], into: str | None, wishes: AccountWishes
    ) -> list[AccountRestoreResult]:
        """Restore what some accounts lack, while the server runs. Raises `BackupFailed`."""
        if into is not None:
            # Loading the backup takes long, so a mistyped address is refused first.
            await read_receiving_account(site.store, into)
        async with AsyncExitStack() as stack:
            # Two runs at once would each add all that is missing.
            await stack.enter_async_context(run_alone(site.store.leases, self._reactor, "restore"))
            saved, (source, _) = await self._open_scratch(
                stack, await self._choose_account_state(site), with_moved=True
            )
            stored = self._host.open_stored_objects(is_rehearsal=bool(site.store.journal.is_rehearsal))
            objects = self._host.read_bodies_in(OverlayObjectStore(self._repository.objects, stored))
            skipped = count_skipped_numbers((datetime.now(UTC) - saved.moment).total_seconds())
            reader = CachedBodyReader(
                source.bodies, objects, None, clock=self._reactor, memory_max=0, deadline=math.inf
            )
            with closing(reader) as bodies:
                restore = AccountRestore(
                    source, bodies, site.store, site.appender, site.describe, self._show, skipped=skipped
                )
                results = await restore.run_each(addresses, into=into, wishes=wishes)
        for result in results:
            result.problems += self._chosen.skipped if saved is self._source else []
        return results

    async def _choose_account_state(self, site: RebuildSite) -> SavedState:
        """Return the state at the wanted moment, or else the backup: the latest state lacks what the account lacks."""
        if self._at is None:
            return self._source
        state = await StateChoice(self._host, self._chosen, self._at).choose_state(site.objects)
        self._host.tell(f"using the state of {format_moment(state.moment.timestamp())} UTC")
        return state

    async def check(self) -> BackupCheckResult:
        """Do what a restore does, but into a temporary server and without copying objects, and recount everything."""
        repository, inventory, findings = self._repository, ObjectInventory(), []
        await repository.find_damaged_copies(self._source.backup)
        later = await StateChoice(self._host, self._chosen, self._at).open_copied_point(after=self._source)
        states: list[SavedState] = [self._source] if later is None else [self._source, later]
        for state in states:
            async with AsyncExitStack() as stack:
                loaded, (store, database) = await self._open_scratch(stack, state)
                await aio.run_in_thread(
                    self._reactor, self._reactor.getThreadPool(), read_present_objects, database, inventory
                )
                findings += await _list_contradictions(store)
                if isinstance(loaded, JournalState):
                    findings += [f"file-damaged: {text}" for text in (*loaded.damages, *loaded.list_losses())]
                if state is states[-1]:
                    damages = await self._verify_objects(inventory, None)
                    findings += chain.from_iterable(await report_damages(damages, database, self._reactor))
                    contents = await aio.run_in_thread(
                        self._reactor, self._reactor.getThreadPool(), count_contents, database
                    )
        findings += [f"backup-damaged: {text}" for text in self._chosen.skipped]
        findings += [f"file-missing: {reason}" for reason in self._source.backup.missing_files]
        findings += [f"file-damaged: {key} {reason}" for key, reason in repository.damaged_files.items()]
        # A place that is only readable here cannot be repaired from here either.
        with suppress(SoraError):
            files = {
                repository.objects.find_file(find_object_key(one.content.key)) for one in damages if one.kind != MISSING
            }
            await repository.add_doubts(files | repository.damaged_files.keys())
        return BackupCheckResult(
            self._source.backup.name, contents.accounts, contents.bodies, list(dict.fromkeys(findings))
        )


async def _list_contradictions(store: PostgresStore) -> list[str]:
    findings, among = [], None
    while (among := await store.checks.find_next_slice(among)) is not None:
        for finding in await store.checks.find_contradictions(among):
            # A body that still waited for its upload is normal in a backup.
            if finding.kind != "staged-late":
                findings.append(f"{finding.kind}: {finding.where}: {finding.detail}")
    return findings
