"""Verifies objects, and copies them between the object store and the place of the backups, in either direction.

Content that is right is never replaced. And unavailable is never damaged: only what was read and is wrong, or what the
store denies having, is lost.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final

import attrs
from blake3 import blake3

from sora import aio
from sora.aio import Reactor
from sora.certificates.vault import VAULT_PREFIX, make_vault_ring
from sora.core.errors import Corrupt, ObjectStoreUnavailable
from sora.recovery.backup.inventory import NeededContent, NeededObject, ObjectInventory
from sora.recovery.backup.repository import BackedUpObjects, ListingCursor
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.packs import find_object_name, find_slot, is_pack_key
from sora.storage.seal import KEY_SIZE, KeyRing, concerns_one_object, open_sealed_object

MISSING: Final = "object-missing"
DAMAGED: Final = "object-hash"
SEALED: Final = "object-sealed"
UNAVAILABLE: Final = "object-unavailable"
COPIES_AT_ONCE: Final = 32
_OCTETS_AT_ONCE: Final = 67_108_864
"""Fewer objects are copied at the same time if they would have more octets together."""


@attrs.frozen
class ContentDamage:
    """Why some content cannot be read."""

    content: NeededContent
    kind: str
    reason: str

    def __str__(self) -> str:
        label = self.content.key if self.content.body is None else f"body {self.content.body} ({self.content.key})"
        return f"{self.kind}: {label}: {self.reason}"


def list_lost_bodies(damages: Iterable[ContentDamage]) -> list[int]:
    """Return the bodies that are missing or damaged, without those that only lack a key or cannot be read now."""
    return [one.content.body for one in damages if one.kind in (DAMAGED, MISSING) and one.content.body is not None]


@attrs.frozen
class ObjectReading:
    """The state of an object in a store."""

    data: bytes | None
    damages: list[ContentDamage]
    is_intact: bool = True
    """False if the store could not return the object as it was written."""

    @property
    def is_right(self) -> bool:
        """Whether nothing is wrong with it."""
        return self.is_intact and not self.damages

    @property
    def is_unavailable(self) -> bool:
        """Whether the store has neither returned the object, nor denied having it."""
        return any(damage.kind == UNAVAILABLE for damage in self.damages)

    @property
    def losses(self) -> list[ContentDamage]:
        """The damages of contents that the server can neither delete soon nor make again."""
        return [damage for damage in self.damages if damage.content.is_required]


@attrs.frozen
class ListedObject:
    """A needed object, with its size in the listings of two stores. None: it is not listed."""

    needed: NeededObject
    source_size: int | None
    target_size: int | None


async def compare_listings(
    inventory: ObjectInventory,
    source: ObjectStore,
    target: ObjectStore,
    reactor: Reactor,
    work: Callable[[ListedObject], Awaitable[None]],
) -> None:
    """Do some work for each object of an inventory, for several at the same time."""
    cursors = ListingCursor(source), ListingCursor(target)

    async def find_sizes(cursor: ListingCursor, page: list[NeededObject]) -> list[int | None]:
        return [await cursor.find_size(one.key) for one in page]

    async for page in inventory.iterate_pages(reactor):
        sizes = await aio.gather([aio.start(find_sizes(cursor, page)) for cursor in cursors])
        by_width: dict[int, list[ListedObject]] = {}
        for one in map(ListedObject, page, *sizes):
            fitting = _OCTETS_AT_ONCE // (one.source_size or one.target_size or 1)
            by_width.setdefault(min(2 ** max(fitting.bit_length() - 1, 1), COPIES_AT_ONCE), []).append(one)
        for width, objects in by_width.items():
            await aio.run_for_each(objects, work, concurrency=width)


class ObjectCopier:
    """Verifies and copies objects. Methods raise `ObjectStoreUnavailable` only if a whole store is away."""

    def __init__(self, salt_key: bytes, sealing_keys: Sequence[bytes], reactor: Reactor) -> None:
        """`salt_key` is the secret of the database, and `sealing_keys` are those of `storage.sealing`."""
        # A ring needs a key. This one has sealed nothing.
        self.ring = KeyRing(sealing_keys or [bytes(KEY_SIZE)])
        self._vault_ring = make_vault_ring(salt_key)
        self._reactor = reactor
        self.repaired_count = 0
        """The objects that a target had damaged or could not read, and that were replaced."""

    async def read_object(self, store: ObjectStore, needed: NeededObject) -> ObjectReading:
        """Read an object and verify its contents. Of a damaged pack in a backup, the undamaged parts are returned."""
        try:
            data = await store.get(needed.key)
        except Corrupt as error:
            if isinstance(store, BackedUpObjects) and is_pack_key(needed.key):
                data = await store.salvage(needed.key)
                return ObjectReading(data, await self._find_damages(needed, data), is_intact=False)
            return _make_failed_reading(needed, DAMAGED, error)
        except ObjectStoreUnavailable as error:
            if not concerns_one_object(error):
                raise
            # This raises again if the whole store is away, and not only one object is unreadable.
            await store.list_keys(limit=1)
            return _make_failed_reading(needed, UNAVAILABLE, error)
        return ObjectReading(data, await self._find_damages(needed, data))

    async def copy_object(
        self, needed: NeededObject, source: ObjectStore, target: ObjectStore, *, is_new: bool = False
    ) -> ObjectReading:
        """Give the target all contents of an object that are right in either store; returns what it has then.

        `is_new`: the target seems to lack the object, so it is not asked first.
        """
        offered = await self.read_object(source, needed) if is_new else None
        if offered is not None and offered.is_right:
            await target.put(needed.key, offered.data or b"")
            return offered
        present = await self.read_object(target, needed)
        if present.is_right:
            return present
        offered = offered or await self.read_object(source, needed)
        if offered.data is None:
            has_some = present.data is not None or not present.is_intact
            return present if has_some and not (offered.is_unavailable and present.damages) else offered
        if present.data is None:
            # An object that cannot be read now may be right.
            if offered.damages and not present.is_intact:
                return present
            best = offered
        else:
            merged = _merge_readings(present, offered)
            best = ObjectReading(merged, await self._find_damages(needed, merged))
            if best.damages and len(best.damages) >= len(present.damages):
                return present
        await target.put(needed.key, best.data or b"")
        self.repaired_count += present.data is not None or not present.is_intact
        return best

    async def _find_damages(self, needed: NeededObject, data: bytes | None) -> list[ContentDamage]:
        if data is None:
            return [ContentDamage(content, MISSING, "the object is missing") for content in needed.contents]
        checking = self._verify_contents(needed, data)
        return await aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), list, checking)

    def _verify_contents(self, needed: NeededObject, data: bytes) -> Iterator[ContentDamage]:
        for content in needed.contents:
            slot = find_slot(content.key)
            try:
                self._verify_content(content, data if slot is None else data[slot.start : slot.end])
            except Corrupt as error:
                yield ContentDamage(content, DAMAGED, str(error))
            except ObjectStoreUnavailable as error:
                yield ContentDamage(content, SEALED, f"{error}: storage.sealing.keys lacks that key")

    def _verify_content(self, content: NeededContent, data: bytes) -> None:
        """Raise `Corrupt`, or `ObjectStoreUnavailable` for content that is sealed with an unknown key."""
        name = find_object_name(content.key)
        if name.startswith(VAULT_PREFIX):
            try:
                opened = open_sealed_object(self._vault_ring, name, data)
            except ObjectStoreUnavailable:
                opened = open_sealed_object(self._vault_ring, name, open_sealed_object(self.ring, name, data) or b"")
            if opened is None:
                raise Corrupt("the object is not a valid private key")
            return
        opened = open_sealed_object(self.ring, name, data)
        if blake3(data if opened is None else opened).digest() != content.hash:
            raise Corrupt("the object does not have the body's hash")


def _merge_readings(first: ObjectReading, second: ObjectReading) -> bytes:
    """Return the better of two versions of an object, with the bodies that are right only in the other one."""
    worse, better = sorted((first, second), key=lambda one: (-len(one.damages), len(one.data or b""), one.is_intact))
    merged, wrong_in_both = bytearray(better.data or b""), {damage.content for damage in worse.damages}
    for damage in better.damages:
        if damage.content not in wrong_in_both and (slot := find_slot(damage.content.key)) is not None:
            merged.extend(bytes(max(slot.end - len(merged), 0)))
            merged[slot.start : slot.end] = (worse.data or b"")[slot.start : slot.end]
    return bytes(merged)


def _make_failed_reading(needed: NeededObject, kind: str, error: Exception) -> ObjectReading:
    return ObjectReading(None, [ContentDamage(one, kind, str(error)) for one in needed.contents], is_intact=False)
