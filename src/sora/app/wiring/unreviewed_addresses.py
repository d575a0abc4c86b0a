"""Holds the mail of a server that starts on a database which was set back, until its addresses are reviewed."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from sora import aio
from sora.aio import Reactor, returns_deferred
from sora.core.errors import AddressPassesOn, ObjectStoreUnavailable
from sora.core.quota import QuotaRoom
from sora.mail.catalogue_writer import CatalogueWriter
from sora.storage.interfaces.accounts import AddressLookup, RecipientRow
from sora.storage.interfaces.catalogue import CatalogueStore
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.lookup_wrapper import LookupWrapper
from sora.storage.postgres.store import PostgresStore

_MARK_TIME_MAX: Final = 3.0
"""Seconds for which a start waits for the object store. A server must also take mail while that is away."""


class UnreviewedLookup(LookupWrapper):
    """An `AddressLookup` that raises `AddressPassesOn` for all recipients until the review is done."""

    def __init__(self, lookup: AddressLookup, catalogue: CatalogueStore) -> None:
        super().__init__(lookup)
        self._catalogue = catalogue
        self._is_reviewed = False

    async def _check_review(self) -> None:
        if not self._is_reviewed and (await self._catalogue.identify_database()).needs_review:
            raise AddressPassesOn("the database was restored, and its addresses are being checked")
        self._is_reviewed = True

    @returns_deferred
    async def find_recipients(self, addresses: Sequence[str]) -> dict[str, RecipientRow]:
        await self._check_review()
        return await self.lookup.find_recipients(addresses)

    @returns_deferred
    async def read_rooms(self, addresses: Sequence[str]) -> dict[str, QuotaRoom | None]:
        await self._check_review()
        return await self.lookup.read_rooms(addresses)


async def hold_mail_until_review(store: PostgresStore, objects: ObjectStore | None, reactor: Reactor) -> None:
    """Stack an `UnreviewedLookup` if it is needed. With `objects`, also detect a restore by other tools."""
    if objects is not None:
        detection = aio.start(CatalogueWriter(store, objects).detect_set_back())
        with suppress(ObjectStoreUnavailable):
            await aio.timeout(detection, _MARK_TIME_MAX, reactor, lambda: ObjectStoreUnavailable("it does not answer"))
    if (await store.catalogue.identify_database()).needs_review:
        store.accounts.lookup = UnreviewedLookup(store.accounts.lookup, store.catalogue)
