"""Tells whether the object store has mail that waits for `import-s3`. To the database, such mail looks like orphans."""

from collections.abc import AsyncIterator, Sequence

from sora.aio import Reactor
from sora.core.errors import Impossible
from sora.mail.catalogue import MISSING_PREFIX, PREFIX, SEEN_KEY, UNCLAIMED_KEY, make_completion_key
from sora.mail.catalogue_mark import read_mark
from sora.mail.rebuild.catalogue_listing import read_final_mark
from sora.mail.rebuild.label_reading import ListedObject
from sora.mail.rebuild.late_objects import find_late_object
from sora.storage.interfaces.catalogue import CatalogueOrigin
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import ObjectStore


async def check_no_mail_is_awaited(store: MailStore, objects: ObjectStore) -> None:
    """Raise `Impossible` if mail waits, and a temporary error if the database may be an old copy."""
    await store.accounts.check_addresses()
    origin = await store.catalogue.identify_database()
    async for name in _iterate_catalogues(objects):
        if name != origin.name and not await _is_declined(objects, name, origin):
            raise Impossible(
                "the orphans may be mail that this database lacks: run `sora-admin import-s3` until it is complete. To"
                f" give that mail up, delete the objects below {PREFIX}{name}/accounts/ and {PREFIX}{name}/messages/,"
                f" and {make_completion_key(name)} if it exists"
            )
    if await objects.list_keys(prefix=MISSING_PREFIX, limit=1):
        raise Impossible(
            "the orphans may be bodies that a rebuild has lacked: put them all back, and run `sora-admin import-s3`."
            f" To give that mail up, delete the objects below {MISSING_PREFIX}"
        )
    if await objects.list_keys(prefix=UNCLAIMED_KEY, limit=1):
        raise Impossible(
            "the orphans include messages without a known owner: look at them with"
            f" `sora-admin import-s3 --recovery-account ADDRESS`. To give them up, delete the object {UNCLAIMED_KEY}"
        )


async def check_no_orphan_is_late(
    store: MailStore, objects: ObjectStore, reactor: Reactor, orphans: Sequence[ListedObject]
) -> None:
    """Raise `Impossible` if one of some orphans may be mail that has reached the object store after its import."""

    async def iterate_pages() -> AsyncIterator[Sequence[ListedObject]]:
        yield orphans

    if orphans and (key := await find_late_object(store, objects, reactor, iterate_pages())) is not None:
        raise Impossible(
            f"orphans such as {key} have arrived after the last rebuild or restore, and may be mail that a copy of the"
            f" bucket has brought: run `sora-admin import-s3` first. To give them up, delete the object {SEEN_KEY}"
        )


async def _iterate_catalogues(objects: ObjectStore) -> AsyncIterator[str]:
    """Yield the names of the databases that have records, parts or a list of records, with a few requests for each."""
    after = ""
    while page := await objects.list_keys(prefix=PREFIX, after=after, limit=1):
        name = page[0][0].removeprefix(PREFIX).partition("/")[0]
        prefixes = (f"{PREFIX}{name}/{kind}/" for kind in ("accounts", "messages"))
        has_objects = any([await objects.list_keys(prefix=prefix, limit=1) for prefix in prefixes])
        if has_objects or (await read_final_mark(objects, name))[1]:
            yield name
        # "0" is the character after "/", so this skips the other keys of that name.
        after = f"{PREFIX}{name}0"


async def _is_declined(objects: ObjectStore, name: str, origin: CatalogueOrigin) -> bool:
    """Tell whether a catalogue is from the time that the operator has left out, and not from an earlier loss."""
    lost = origin.lost_time
    if lost is None or lost.declined_since is None:
        return False
    # Marks are whole seconds. The backup's own catalogue is no exception: it may have been made of an old copy.
    return (await read_mark(objects, name) or 0.0) >= int(lost.declined_since)
