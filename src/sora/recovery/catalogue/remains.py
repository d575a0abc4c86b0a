"""Finds and removes the catalogues in an object store. Functions raise `ObjectStoreUnavailable`.

The principle: a part of a catalogue must never pass for a whole one. So all catalogues that go are first retired, after
which nothing reads them, and only then are their objects deleted.
"""

import re
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from typing import Final

from sora.core.errors import Corrupt
from sora.recovery.catalogue import layout
from sora.recovery.catalogue.layout import PREFIX
from sora.storage.interfaces.journal import JournalStore
from sora.storage.interfaces.objects import ObjectStore, iterate_object_pages

_WHOLE_MARK: Final = re.compile(rb"0|[0-9]+\.0")
"""A mark that was cut off would be a lower number."""
_CLOCK_DIFFERENCE_MAX: Final = 10.0
_DATABASE_NAME: Final = re.compile(r"[0-9a-f]+")
_SHARED_PREFIXES: Final = (
    *(layout.GONE_PREFIX, layout.PURGED_PREFIX, layout.HEIR_PREFIX, layout.MISSING_PREFIX),
    *(layout.SINCE_KEY, layout.SEEN_KEY, layout.UNCLAIMED_KEY),
)


async def list_catalogue_names(objects: ObjectStore) -> list[str]:
    """Return the databases that have records, parts or a list of records, with a few requests for each.

    A retired catalogue is not among them, because nothing reads it.
    """
    return [
        name
        async for name in _iterate_databases(objects)
        if await _has_catalogue(objects, name) and not await _has_objects(objects, name, "retired")
    ]


async def list_earlier_catalogues(journal: JournalStore, objects: ObjectStore) -> list[str]:
    """Return the catalogues of other databases than this one, which may have mail that it lacks."""
    own = (await journal.read_catalogue_state())["name"]
    return [name for name in await list_catalogue_names(objects) if name != own]


async def has_catalogue_after(objects: ObjectStore, moment: float) -> bool:
    """Return whether an earlier release has written to a catalogue well after a moment."""
    for name in await list_catalogue_names(objects):
        async for page in iterate_object_pages(objects, f"{PREFIX}{name}/"):
            if any(written > moment + _CLOCK_DIFFERENCE_MAX for _, _, written in page):
                return True
    return False


async def read_mark(objects: ObjectStore, name: str) -> float | None:
    """Return the mark of a database; None if it is absent, or damaged, which proves as little."""
    with suppress(Corrupt):
        if (data := await objects.get(f"{PREFIX}{name}/mark")) is not None and _WHOLE_MARK.fullmatch(data):
            return float(data)
    return None


async def remove_catalogues(objects: ObjectStore, names: Iterable[str]) -> None:
    """Delete the catalogues of some databases, and all shared objects once no catalogue is left.

    The marks stay, for the day on which a dump of such a database is loaded again. Any call, also without names,
    completes an interrupted one.
    """
    # All are retired first: an older catalogue without its successor would bring back deleted mail.
    for name in names:
        await objects.put(f"{PREFIX}{name}/retired", b"")
    is_last = not await list_catalogue_names(objects)
    async for name in _iterate_databases(objects):
        # A database can have supplements without a catalogue.
        if is_last or await _has_objects(objects, name, "retired"):
            for part in ("whole", "accounts/", "messages/", "supplements/", "retired"):
                await _delete_objects(objects, f"{PREFIX}{name}/{part}")
    for prefix in _SHARED_PREFIXES if is_last else ():
        await _delete_objects(objects, prefix)


async def _iterate_databases(objects: ObjectStore) -> AsyncIterator[str]:
    after = ""
    while page := await objects.list_keys(prefix=PREFIX, after=after, limit=1):
        key = page[0][0]
        name, slash, _ = key.removeprefix(PREFIX).partition("/")
        if slash and _DATABASE_NAME.fullmatch(name):
            yield name
        # "0" is the character after "/", so this skips the other keys of that name.
        after = f"{PREFIX}{name}0" if slash else key


async def _has_catalogue(objects: ObjectStore, name: str) -> bool:
    if await _has_objects(objects, name, "accounts/") or await _has_objects(objects, name, "messages/"):
        return True
    try:
        return bool(layout.decode_final_mark(await objects.get(f"{PREFIX}{name}/whole"))[1])
    except Corrupt:
        return False


async def _has_objects(objects: ObjectStore, name: str, part: str) -> bool:
    return bool(await objects.list_keys(prefix=f"{PREFIX}{name}/{part}", limit=1))


async def _delete_objects(objects: ObjectStore, prefix: str) -> None:
    while listed := await objects.list_keys(prefix=prefix):
        await objects.delete([key for key, _, _ in listed])
