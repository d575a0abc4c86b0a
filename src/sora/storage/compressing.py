"""Compresses the bodies whose keys ask for it, above sealing and packs. All other objects pass unchanged."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

from twisted.internet.defer import Deferred

from sora import aio
from sora.core.errors import Corrupt
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.storage import compression
from sora.storage.compression import FRAME_CONTENT, FrameIndex, is_compressed_key
from sora.storage.interfaces.objects import PackStore, PeculiarStore
from sora.storage.packs import PackedBody, PackMember

_INLINE_MAX: Final = 524_288
"""Octets of bodies that are compressed or expanded in the reactor's thread: about 2 ms."""
_INDEX_GUESS: Final = 4_096
"""Octets that are read for an index at first: enough for a body of 63 MiB."""
_CACHED_INDEXES: Final = 256


class CompressingObjectStore:
    """Implements `PackStore` around another one. Reading also raises `Corrupt`."""

    def __init__(self, inner: PackStore, reactor: aio.Reactor) -> None:
        self._inner = inner
        self._reactor = reactor
        self._indexes = BoundedCache[str, FrameIndex](_CACHED_INDEXES)

    @property
    def peculiarities(self) -> list[str]:
        """The known differences of the inner store from AWS."""
        return self._inner.peculiarities if isinstance(self._inner, PeculiarStore) else []

    @aio.returns_deferred
    async def put(self, key: str, data: bytes) -> None:
        """Store an object."""
        if is_compressed_key(key):
            data = await self._run_by_size(len(data), partial(compression.compress_body, data))
        await self._inner.put(key, data)

    @aio.returns_deferred
    async def put_pack(self, pack: str, members: Sequence[PackMember]) -> list[str]:
        """Compress each body separately, store all in one pack, and return their keys."""
        octets = sum(len(member.data) for member in members if is_compressed_key(member.name))
        compressed = await self._run_by_size(octets, lambda: list(map(_compress_member, members)))
        return await self._inner.put_pack(pack, compressed)

    def get(self, key: str) -> Deferred[bytes | None]:
        """Return an object or a packed body; None if it does not exist."""
        return aio.start(self._read_body(key)) if is_compressed_key(key) else self._inner.get(key)

    @aio.returns_deferred
    async def get_packed_bodies(self, keys: Sequence[str]) -> list[bytes | None]:
        """Return bodies of one pack, and None for each missing one. A pack takes a few milliseconds at most."""
        return [
            compression.expand_body(data) if data is not None and is_compressed_key(key) else data
            for key, data in zip(keys, await self._inner.get_packed_bodies(keys), strict=True)
        ]

    def get_range(self, key: str, start: int, length: int) -> Deferred[bytes | None]:
        """Return part of a body or object. The first range from the middle of a body takes two round trips."""
        if is_compressed_key(key):
            return aio.start(self._read_range(key, start, start + length))
        return self._inner.get_range(key, start, length)

    def read_size(self, key: str) -> Deferred[int | None]:
        """Return the stored size. For a compressed body, it is that of the body, or 0 if the object is incomplete."""
        return aio.start(self._read_body_size(key)) if is_compressed_key(key) else self._inner.read_size(key)

    def read_label(self, key: str) -> Deferred[str | None]:
        return self._inner.read_label(key)

    def list_packed_bodies(self, pack: str) -> Deferred[list[PackedBody]]:
        return self._inner.list_packed_bodies(pack)

    def delete(self, keys: Iterable[str]) -> Deferred[None]:
        return self._inner.delete(keys)

    def list_keys(
        self, *, prefix: str = "", after: str = "", limit: int = 1000
    ) -> Deferred[list[tuple[str, int, float]]]:
        return self._inner.list_keys(prefix=prefix, after=after, limit=limit)

    async def _read_body(self, key: str) -> bytes | None:
        data = await self._inner.get(key)
        if data is None:
            return None
        return await self._run_by_size(compression.parse_index(data).body_size, partial(compression.expand_body, data))

    async def _read_range(self, key: str, start: int, end: int) -> bytes | None:
        first = start // FRAME_CONTENT
        beginning: bytes | None = b""
        index = self._indexes.get(key)
        if index is None:
            # The header and the text of a message come with the index.
            frames_size = 0 if first else compression.count_frames(end) * compression.FRAME_MAX
            if (beginning := await self._read_beginning(key, frames_size)) is None:
                return None
            index = compression.parse_index(beginning)
            self._indexes.put(key, index)
        end = min(end, index.body_size)
        if end <= start:
            return b""
        stop = compression.count_frames(end)
        span = range(index.offsets[first], index.offsets[stop])
        frames: bytes | None
        if beginning and span.stop <= len(beginning):
            frames = beginning[span.start : span.stop]
        elif (frames := await self._inner.get_range(key, span.start, len(span))) is None:
            return None
        skipped = first * FRAME_CONTENT
        size = min(stop * FRAME_CONTENT, index.body_size) - skipped
        blocks = await self._run_by_size(size, partial(compression.expand_frames, frames, size))
        return blocks[start - skipped : end - skipped]

    async def _read_body_size(self, key: str) -> int | None:
        try:
            if (beginning := await self._read_beginning(key, 0)) is None:
                return None
            index = compression.parse_index(beginning)
            last = index.offsets[-1] - 1
            is_whole = len(beginning) < _INDEX_GUESS
            ending = beginning[last:] if is_whole else await self._inner.get_range(key, last, 2)
        except Corrupt:
            return 0
        return index.body_size if len(ending or b"") == 1 else 0

    async def _read_beginning(self, key: str, frames_size: int) -> bytes | None:
        """Return the index of an object, and usually `frames_size` octets after it."""
        beginning = await self._inner.get_range(key, 0, _INDEX_GUESS + frames_size)
        if beginning is not None and (length := compression.measure_index(beginning)) > len(beginning):
            return await self._inner.get_range(key, 0, length)
        return beginning

    async def _run_by_size[T](self, octets: int, function: Callable[[], T]) -> T:
        if octets <= _INLINE_MAX:
            return function()
        return await aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), function)


def _compress_member(member: PackMember) -> PackMember:
    return PackMember(member.name, compression.compress_body(member.data)) if is_compressed_key(member.name) else member
