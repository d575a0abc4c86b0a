"""The memory in which large bodies stay at hand while clients read them piece by piece."""

from typing import Final

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from sora.core.toolkit.bounded_cache import BoundedCache
from sora.storage.transfers.budget import is_memory_short

WHOLE_BODY: Final = -1
ENCODED_OUTLINE: Final = -2
"""The slots of a body besides those of its blocks, which count from 0."""
QUIET_TIME: Final = 30.0
"""Seconds without a use after which the memory is emptied."""


class RecentOctets:
    """Keeps verified octets by the hash of their body and a slot, up to `octets_max`.

    While the memory for messages is short, it keeps only the latest whole body.
    """

    def __init__(self, clock: IReactorTime, octets_max: int) -> None:
        self.octets_max = octets_max
        self._clock = clock
        self._cache = BoundedCache[tuple[bytes, int], bytes](octets_max, len)
        self._timer: IDelayedCall | None = None

    def has(self, hash: bytes, slot: int) -> bool:
        """Tell whether a slot is filled. That counts as no use of it."""
        return (hash, slot) in self._cache

    def get(self, hash: bytes, slot: int) -> bytes | None:
        """Return the octets of a slot, or None."""
        data = self._cache.get((hash, slot))
        if data is not None:
            self._postpone_purge()
        return data

    def put(self, hash: bytes, slot: int, data: bytes) -> None:
        """Keep octets in place of the least recently used ones, unless they exceed the whole memory."""
        if slot == WHOLE_BODY and is_memory_short():
            self._cache.drop_where(lambda key: key[1] == WHOLE_BODY)
        if len(data) <= self.octets_max:
            self._cache.put((hash, slot), data)
            self._postpone_purge()

    def purge(self) -> None:
        """Empty the memory."""
        if self._timer is not None and self._timer.active():
            self._timer.cancel()
        self._timer = None
        self._cache = BoundedCache(self.octets_max, len)

    def _postpone_purge(self) -> None:
        if self._timer is None:
            self._timer = self._clock.callLater(QUIET_TIME, self.purge)
        else:
            self._timer.reset(QUIET_TIME)
