"""Tells from the mark in the object store whether a database was set back, and keeps that mark rising."""

import math
import re
from contextlib import suppress
from typing import Final

import attrs

from sora.core.errors import Corrupt, ObjectStoreUnavailable, Temporary
from sora.mail.catalogue import PREFIX, make_mark_key
from sora.storage.interfaces.catalogue import CatalogueOrigin
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.seal import SealingKeyMissing

_WHOLE_MARK: Final = re.compile(rb"0|[0-9]+\.0")
"""A mark that was cut off would be a lower number."""


class MarkMissing(ObjectStoreUnavailable):
    """The object store lacks the mark of a database that may be a copy."""


async def read_mark(objects: ObjectStore, database: str) -> float | None:
    """Return the mark of a database; None if it is absent, or damaged, which proves as little."""
    with suppress(Corrupt):
        if (data := await objects.get(make_mark_key(database))) is not None and _WHOLE_MARK.fullmatch(data):
            return float(data)
    return None


@attrs.frozen
class CatalogueMark:
    """The mark of one database. Methods raise the errors of the stores."""

    store: MailStore
    objects: ObjectStore
    needs_mark: bool = False
    """Whether a store that lacks the catalogue of a possible copy counts as unavailable. It may be half copied."""

    async def detect_set_back(self) -> None:
        """Give a database that was set back a new name, and record of any other that it is no outdated copy."""
        catalogue = self.store.catalogue
        origin = await catalogue.identify_database()
        if await self.is_set_back(origin):
            await self.advance(origin)
        elif await catalogue.may_be_copy():
            # A read-only database stays a possible copy.
            with suppress(Temporary):
                await catalogue.rule_out_copy(origin)

    async def give_up_unreadable_mark(self) -> bool:
        """Treat a possible copy as set back if its mark cannot be read, and return whether that was done."""
        origin = await self.store.catalogue.identify_database()
        try:
            await self._read(origin)
        except (MarkMissing, SealingKeyMissing):
            if await self.store.catalogue.may_be_copy():
                await self.store.catalogue.advance_mark(origin.name, math.inf)
                return True
        return False

    async def is_set_back(self, origin: CatalogueOrigin) -> bool:
        """Return whether the object store knows a later state of a database. Nothing is written."""
        found = await self._read(origin)
        if found is None and self.needs_mark and await self.has_replaced_lost_database(origin):
            raise ObjectStoreUnavailable(
                "the database has no accounts, but the object store has the catalogue of another one:"
                " run `sora-admin restore` or `import-s3`, or create an account to start anew"
            )
        return (found or 0.0) > origin.mark

    async def advance(self, origin: CatalogueOrigin) -> bool:
        """Raise the mark. Returns False instead if the database has got a new name, because it was set back."""
        found, key = await self._read(origin), make_mark_key(origin.name)
        if found is None:
            # The object exists before the database knows a mark, so that its absence has a meaning.
            await self.objects.put(key, b"0")
        mark = await self.store.catalogue.advance_mark(origin.name, found or 0.0)
        if mark is not None:
            await self.objects.put(key, str(mark).encode())
        return mark is not None

    async def _read(self, origin: CatalogueOrigin) -> float | None:
        if (mark := await read_mark(self.objects, origin.name)) is not None:
            return mark
        if self.needs_mark and origin.mark and await self.store.catalogue.may_be_copy():
            raise MarkMissing(
                f"the object store lacks {make_mark_key(origin.name)}: mount it, or wait until it is copied."
                " If its catalogue is lost for good, run `sora-admin import-s3 --accept-missing-parts`"
            )
        return None

    async def has_replaced_lost_database(self, origin: CatalogueOrigin) -> bool:
        """Return whether the database is new and empty, while the object store has the catalogue of another."""
        if origin.mark or not await self.store.catalogue.may_be_copy():
            return False
        if await self.store.accounts.list_accounts(limit=1):
            return False
        # An empty database has at most one object of its own.
        listed = await self.objects.list_keys(prefix=PREFIX, limit=2)
        return any(not key.startswith(f"{PREFIX}{origin.name}/") for key, _, _ in listed)
