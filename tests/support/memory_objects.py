"""An object store in memory."""

from collections.abc import Iterable

from twisted.internet.interfaces import IReactorTime

from sora.aio import returns_deferred
from sora.core.errors import ObjectStoreUnavailable


class MemoryObjects:
    """`ObjectStore` in memory. While `is_unavailable` is set, all operations raise `ObjectStoreUnavailable`."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self.is_unavailable = False
        self.objects: dict[str, tuple[bytes, float]] = {}
        self.labels: dict[str, str] = {}
        """The labels that an earlier version has written, by key."""

    def _get_objects(self) -> dict[str, tuple[bytes, float]]:
        if self.is_unavailable:
            raise ObjectStoreUnavailable("the object store is away")
        return self.objects

    @returns_deferred
    async def put(self, key: str, data: bytes) -> None:
        self._get_objects()[key] = (bytes(data), float(self._clock.seconds()))

    @returns_deferred
    async def read_label(self, key: str) -> str | None:
        return self.labels.get(key, "") if key in self._get_objects() else None

    @returns_deferred
    async def get(self, key: str) -> bytes | None:
        held = self._get_objects().get(key)
        return None if held is None else held[0]

    @returns_deferred
    async def get_range(self, key: str, start: int, length: int) -> bytes | None:
        held = self._get_objects().get(key)
        return None if held is None else held[0][start : start + length]

    @returns_deferred
    async def read_size(self, key: str) -> int | None:
        held = self._get_objects().get(key)
        return None if held is None else len(held[0])

    @returns_deferred
    async def delete(self, keys: Iterable[str]) -> None:
        objects = self._get_objects()
        for key in keys:
            objects.pop(key, None)

    @returns_deferred
    async def list_keys(self, *, prefix: str = "", after: str = "", limit: int = 1000) -> list[tuple[str, int, float]]:
        objects = self._get_objects()
        chosen = sorted(key for key in objects if key.startswith(prefix) and key > after)[:limit]
        return [(key, len(objects[key][0]), objects[key][1]) for key in chosen]
