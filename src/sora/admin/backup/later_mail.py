"""Carries the mail that arrived after a backup over a restore, by way of the object store."""

import math
from collections.abc import AsyncIterator, Container
from contextlib import asynccontextmanager, suppress
from typing import Final

import attrs
import psycopg2

from sora.admin.invocation import CommandStorage
from sora.admin.migration.bulk_run import open_bulk_run
from sora.admin.rebuild.run import RebuildOptions, run_rebuild
from sora.aio import Reactor
from sora.app.wiring.closers import Closers, close_all
from sora.app.wiring.database import check_and_migrate
from sora.app.wiring.storage import OpenStorage, open_cell_stores, open_database
from sora.config.host_resources import count_usable_processors
from sora.config.model import Configuration
from sora.core.errors import ObjectStoreUnavailable, SoraError, Temporary
from sora.core.ids import BodyId, PermanentId
from sora.mail.account_report import AccountReport
from sora.mail.catalogue_mark import CatalogueMark, MarkMissing
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.object_labels import encode_label
from sora.mail.rebuild.address_review import AddressReview
from sora.mail.rebuild.late_objects import find_late_object
from sora.storage.interfaces.accounts import iterate_account_pages
from sora.storage.interfaces.objects import iterate_object_pages
from sora.storage.postgres.cells.own_cell import OwnCell
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.store import PostgresStore

_STAGED_PAGE: Final = 100
_ACCOUNTS_AT_ONCE: Final = 4


@attrs.frozen
class LaterMail:
    """What became of the time after a backup."""

    messages: int = 0
    """The number of messages that were brought in."""
    warnings: list[str] = attrs.Factory(list)
    not_restored: list[str] = attrs.Factory(list)


@asynccontextmanager
async def open_storage(
    configuration: Configuration, settings: DatabaseSettings, reactor: Reactor
) -> AsyncIterator[OpenStorage]:
    """Yield a database with an updated schema and its object store, without other cells."""
    closers: Closers = []
    settings = attrs.evolve(settings, silence_max=math.inf)
    try:
        examined = await check_and_migrate(configuration, settings, reactor)
        store = await open_database(configuration, settings, reactor, closers)
        yield OpenStorage(store, configuration, settings, reactor, closers, examined)
    finally:
        await close_all(closers)


async def note_set_back(storage: CommandStorage) -> list[str]:
    """Let an old copy learn its lost time before a backup, whose restore would take that mail for deleted.

    If that is not possible, the backup counts as one of an old copy, and a warning is returned.
    """
    try:
        if await storage.store.catalogue.may_be_copy():
            await CatalogueMark(storage.store, storage.objects, needs_mark=True).detect_set_back()
    except Temporary as error:
        await storage.store.catalogue.record_doubt()
        return [f"the database may be an old copy, so a restore of this backup may bring back deleted mail: {error}"]
    return []


async def find_unnoticed_object(storage: CommandStorage, reactor: Reactor, ignored: Container[str]) -> str | None:
    """Do `find_late_object` for the whole object store, except the `ignored` keys."""
    with suppress(MarkMissing):
        await CatalogueWriter(storage.store, storage.objects, needs_mark=True).confirm_origin()
    pages = ([one for one in page if one[0] not in ignored] async for page in iterate_object_pages(storage.objects))
    return await find_late_object(storage.store, storage.objects, reactor, pages)


async def review_replaced_database(storage: CommandStorage, reactor: Reactor, *, needs_all: bool) -> None:
    """Let a database that was itself set back learn the last addresses, before its records supersede those."""
    try:
        with suppress(MarkMissing):
            await CatalogueMark(storage.store, storage.objects, needs_mark=True).detect_set_back()
        await AddressReview(storage.store, storage.objects, reactor).review_addresses()
    except (SoraError, psycopg2.Error) as error:
        # A damaged database must still be saved and replaced.
        if needs_all and isinstance(error, SoraError) and error.temporary:
            raise


async def find_restored_copies(
    store: PostgresStore, configuration: Configuration, reactor: Reactor
) -> set[PermanentId] | None:
    """Return the accounts of other cells of which a restored cell has copies, until `cells sync` gives these up.

    Returns None if the directory does not answer, since a restore must not depend on it.
    """
    own_cell, copies = OwnCell(store.database), set[PermanentId]()
    try:
        if (cell := await own_cell.read_identity()) is None or not await own_cell.was_loaded():
            return copies
    except (SoraError, psycopg2.Error):
        # The mail of a damaged database must still be saved.
        return copies
    closers: Closers = []
    try:
        directory = (await open_cell_stores(configuration, reactor, closers)).router.directory
        async for rows in iterate_account_pages(store.accounts):
            locations = await directory.locate_accounts([row.permanent_id for row in rows])
            copies.update(id for id, location in locations.items() if location.cell != cell.name)
    except (SoraError, psycopg2.Error):
        return None
    finally:
        await close_all(closers)
    return copies


async def save_present_mail(storage: CommandStorage, copies: Container[PermanentId] = ()) -> list[str]:
    """Put into the object store what only the database has: staged bodies, and places of messages. Returns warnings.

    The accounts in `copies` get no record. It would give their addresses of the backup a later time.
    """
    store, after = storage.store, BodyId(0)
    while waiting := await store.uploads.list_failed(attempts=0, after=after, limit=_STAGED_PAGE):
        ids = [upload.id for upload in waiting]
        after, places = ids[-1], await store.bodies.find_message_locations(ids)
        for body, data in (await store.bodies.read_staged([body for body in ids if places.get(body)])).items():
            [ref] = await store.checks.list_bodies(after=BodyId(body - 1), limit=1)
            await storage.objects.put(ref.object_key, data, encode_label(places[body]))
    cataloguer, warnings = CatalogueWriter(store, storage.objects, needs_mark=True), []
    try:
        await cataloguer.confirm_origin()
    except MarkMissing:
        # Without a new mark, the database stays a possible copy if the restore fails.
        warnings.append("the catalogue was missing: if the replaced database was an old copy, repeat later changes")
    await cataloguer.remove_missing_accounts()
    if (await cataloguer.read_origin()).needs_review:
        # Its records would supersede those with the last addresses.
        return [*warnings, "the replaced database was an old copy, so changes that only it had are lost"]
    await cataloguer.write_final_catalogue(copies)
    return warnings


async def bring_later_mail(
    storage: CommandStorage, configuration: Configuration, reactor: Reactor, earlier_objects: Container[str]
) -> LaterMail:
    """Add the mail of the object store that a restored database lacks. `earlier_objects` are those of the backup."""
    warnings: list[str] = []

    def note_missing_password(report: AccountReport) -> None:
        warnings.extend(
            f"{report.account} is newer than the backup: {remark}" for remark in report.remarks if "password" in remark
        )

    options = RebuildOptions(folder="Recovered", earlier_objects=earlier_objects)
    async with open_bulk_run(
        storage,
        configuration,
        reactor,
        processes=count_usable_processors(),
        jobs=_ACCOUNTS_AT_ONCE,
        on_report=note_missing_password,
    ) as run:
        total = await run_rebuild(run, options)
    warnings += [*total.problems, *total.notices]
    if total.unclaimed:
        warnings.append(f"{total.unclaimed:,} later messages have no known owner: see `import-s3 --recovery-account`")
    elif not total.complete:
        warnings.append("some later mail is still missing: correct the above, and run `sora-admin import-s3`")
    return LaterMail(total.messages + total.recovered, warnings, total.not_restored)


async def leave_later_mail(storage: CommandStorage, reactor: Reactor, step: str, *, is_expected: bool) -> LaterMail:
    """Leave the later mail in the object store, and only review the addresses. `step` says what gets the mail."""
    await storage.store.catalogue.set_later_mail_declined(is_declined=not is_expected)
    review = AddressReview(storage.store, storage.objects, reactor)
    try:
        warnings = await review.review_addresses()
    except ObjectStoreUnavailable as error:
        warnings = [f"the catalogue cannot be read, and new mail waits until it can: {error}"]
    fate = f"{step} brings it in"
    if not is_expected:
        fate = f"its objects stay until `sora-admin check --repair --discard-orphans`; {fate}"
    return LaterMail(0, warnings, ["all changes after the backup", f"the mail that arrived since ({fate})"])
