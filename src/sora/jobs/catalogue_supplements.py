"""Writes supplements to the catalogue, and deletes old ones. Two nodes may write the same, which does no harm."""

import time
from collections.abc import Callable
from typing import Final

from twisted.internet.interfaces import IReactorTime

from sora.jobs.worker import BackgroundWorker
from sora.mail.catalogue_supplements import encode_supplement, make_supplement_key, make_supplements_prefix
from sora.mail.catalogue_writer import CatalogueWriter
from sora.storage.interfaces.catalogue import CatalogueStore
from sora.storage.interfaces.objects import ObjectStore

_INTERVAL: Final = 30.0
_BODIES_PAGE: Final = 500
_KEYS_PAGE: Final = 1_000
_CLEANUP_INTERVAL: Final = 3_600.0
_KEPT_TIME_MIN: Final = 7 * 86_400.0
"""Seconds for which a supplement stays. That outlasts an outage in which the accounts' records cannot be written."""


class SupplementWriter(BackgroundWorker):
    """Writes a supplement whenever messages are unlabelled."""

    def __init__(
        self,
        catalogue: CatalogueStore,
        cataloguer: CatalogueWriter | None,
        objects: ObjectStore,
        *,
        clock: IReactorTime,
        age: float,
        now: Callable[[], float] = time.time,
    ) -> None:
        """`age` is the catalogue's interval. Without a `cataloguer`, the job only forgets what no node has written."""
        super().__init__("catalogue-supplements", clock=clock, interval=min(_INTERVAL, age), backoff_max=_INTERVAL)
        self._catalogue = catalogue
        self._cataloguer = cataloguer
        self._objects = objects
        self._kept_time = max(_KEPT_TIME_MIN, 2 * age)
        self._now = now
        self._cleanup_time = clock.seconds() + _CLEANUP_INTERVAL

    async def step(self) -> bool:
        """Write one supplement, or else clean up."""
        if self._cataloguer is not None and await self._write_supplement(self._cataloguer):
            return True
        if self._clock.seconds() >= self._cleanup_time:
            self._cleanup_time = self._clock.seconds() + _CLEANUP_INTERVAL
            await self._catalogue.expire_unlabelled(age=self._kept_time)
            if self._cataloguer is not None:
                await self._delete_old_supplements((await self._cataloguer.read_origin()).name)
        return False

    async def _write_supplement(self, cataloguer: CatalogueWriter) -> bool:
        """Return whether more messages may be waiting."""
        page = await self._catalogue.read_unlabelled(bodies_max=_BODIES_PAGE)
        if page.supplement.messages:
            name = (await cataloguer.confirm_origin()).name
            await self._objects.put(make_supplement_key(name, page.supplement.at), encode_supplement(page.supplement))
        if page.ids:
            await self._catalogue.forget_unlabelled(page.ids)
        return page.has_more

    async def _delete_old_supplements(self, database: str) -> None:
        prefix, first_kept = (
            make_supplements_prefix(database),
            make_supplement_key(database, self._now() - self._kept_time),
        )
        while True:
            listed = await self._objects.list_keys(prefix=prefix, limit=_KEYS_PAGE)
            if not (old := [key for key, _, _ in listed if key < first_kept]):
                return
            await self._objects.delete(old)
