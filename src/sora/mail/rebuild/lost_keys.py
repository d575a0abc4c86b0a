"""Lets a rebuild go on without a sealing key whose loss the operator has accepted."""

from collections.abc import Awaitable, Iterable, Sequence
from typing import TYPE_CHECKING, TypeVar

import attrs

from sora import aio
from sora.core.errors import Corrupt
from sora.storage.interfaces.objects import PackStore
from sora.storage.packs import PackedBody, PackMember
from sora.storage.seal import SealingKeyMissing

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred

T = TypeVar("T")


@attrs.frozen
class LostKeyObjectStore:
    """A `PackStore` in which an object whose sealing key is missing counts as damaged: its reads raise `Corrupt`."""

    _inner: PackStore

    def get(self, key: str) -> "Deferred[bytes | None]":
        return _report_as_damage(self._inner.get(key))

    def get_range(self, key: str, start: int, length: int) -> "Deferred[bytes | None]":
        return _report_as_damage(self._inner.get_range(key, start, length))

    def read_label(self, key: str) -> "Deferred[str | None]":
        return _report_as_damage(self._inner.read_label(key))

    def get_packed_bodies(self, keys: Sequence[str]) -> "Deferred[list[bytes | None]]":
        return _report_as_damage(self._inner.get_packed_bodies(keys))

    def list_packed_bodies(self, pack: str) -> "Deferred[list[PackedBody]]":
        return _report_as_damage(self._inner.list_packed_bodies(pack))

    def read_size(self, key: str) -> "Deferred[int | None]":
        return self._inner.read_size(key)

    def list_keys(
        self, *, prefix: str = "", after: str = "", limit: int = 1000
    ) -> "Deferred[list[tuple[str, int, float]]]":
        return self._inner.list_keys(prefix=prefix, after=after, limit=limit)

    def put(self, key: str, data: bytes, label: str = "") -> "Deferred[None]":
        return self._inner.put(key, data, label)

    def put_pack(self, pack: str, members: Sequence[PackMember]) -> "Deferred[list[str]]":
        return self._inner.put_pack(pack, members)

    def delete(self, keys: Iterable[str]) -> "Deferred[None]":
        return self._inner.delete(keys)


@aio.returns_deferred
async def _report_as_damage(reading: Awaitable[T]) -> T:
    try:
        return await reading
    except SealingKeyMissing as error:
        raise Corrupt(str(error)) from None
