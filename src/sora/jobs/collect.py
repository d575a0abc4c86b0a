"""The cleanup job: the place where deleted mail, deleted accounts and their objects are removed for good.

The principle: each thing is removed only after all that refers to it, and after a wait. An interrupted step may leave
garbage for the next one, but never a message without its body.

1. Tombstones and deleted accounts go after `cleanup.grace_period`, unless the account is on hold. Until then they can
   be restored.
2. A body to which no message, tombstone or outgoing message refers is condemned.
3. One `cleanup.generation` later it is locked and checked again. If it is still unused, its row is deleted.
4. Its object is deleted only when the journal has recorded that nothing needs it. The database keeps the key until the
   object store has confirmed the deletion.

Steps 1 to 3 are `collect_step` in `functions/collection.sql`.

A pack is deleted when all its bodies are unused. If more than half of it is unused, or a part for a long time, the
remaining bodies are moved into a new pack.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from twisted.internet.defer import succeed
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora.config.storage import CleanupSection
from sora.core.errors import Corrupt, ObjectsRemain, ObjectStoreUnavailable
from sora.jobs.item_guard import ObjectAccess
from sora.jobs.packing import BodyPacker
from sora.jobs.worker import BackgroundWorker
from sora.observe import metrics
from sora.storage.interfaces.blobs import UploadedBlobs
from sora.storage.interfaces.mail_store import BodyStore
from sora.storage.interfaces.node_settings import find_longest_period
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.packs import find_pack_to_repack, find_slot, make_repack_key

log = Logger()


class Collector(BackgroundWorker):
    """Deletes unused bodies and expired uploads in limited steps."""

    def __init__(
        self,
        bodies: BodyStore,
        objects: ObjectStore,
        *,
        clock: IReactorTime,
        settings: CleanupSection,
        packer: BodyPacker | None = None,
        blobs: UploadedBlobs | None = None,
        permit_deletion: Callable[[], Awaitable[bool]] = lambda: succeed(True),
    ) -> None:
        """`permit_deletion` returns True once the journal has recorded that nothing needs the objects found so far."""
        super().__init__("collect", clock=clock, interval=settings.wake_interval)
        self._bodies = bodies
        self._objects = objects
        self._packer = packer
        self._blobs = blobs
        self._permit_deletion = permit_deletion
        self._settings = settings

    async def step(self) -> bool:
        """Run one step. Keys stay in the database until their objects are deleted, so a crash loses none."""
        if not await self.may_expire():
            return False
        # The row of an upload goes before its object, so that no backup looks for an object that was deleted.
        expired = 0 if self._blobs is None else await self._blobs.delete_expired(limit=self._settings.batch_size)
        others = await self.list_other_nodes()
        grace = find_longest_period(others, "cleanup.grace_period", self._settings.grace_period)
        generation = find_longest_period(others, "cleanup.generation", self._settings.generation)
        keys = await self._bodies.collect_garbage(grace=grace, generation=generation, limit=self._settings.batch_size)
        packs: dict[str, list[str]] = {}
        objects: list[str] = []
        for key in keys:
            slot = find_slot(key)
            pack = find_pack_to_repack(key) if slot is None else slot.pack
            (objects if pack is None else packs.setdefault(pack, [])).append(key)
        for pack, unused_keys in packs.items():
            # An old pack must stay as long as other deleted bodies, for a restored database.
            clean = partial(self._clean_pack, pack, unused_keys, grace + generation)
            await self.guard.attempt(unused_keys, clean, ObjectAccess.WRITE)
        if objects:
            if not await self._permit_deletion():
                return False
            await self._delete_objects(objects)
        return bool(keys or expired)

    async def _delete_objects(self, keys: Sequence[str]) -> None:
        """Delete objects together. If that fails, delete the rest one by one, and delay those that remain."""
        remaining: frozenset[str] = frozenset()
        try:
            await self._objects.delete(keys)
        except ObjectStoreUnavailable as error:
            remaining = error.keys if isinstance(error, ObjectsRemain) else frozenset(keys)
        deleted = [key for key in keys if key not in remaining]
        await self._record_deleted(deleted)
        await self.guard.forget(deleted)
        for key in sorted(remaining):
            if await self.guard.attempt([key], partial(self._objects.delete, [key]), ObjectAccess.DELETE):
                await self._record_deleted([key])

    async def _clean_pack(self, pack: str, gone: Sequence[str], patience: float) -> None:
        """Forget unused bodies in a pack, and move the rest to a new pack if too much is unused."""
        if self._packer is not None and (remaining_bodies := await self._bodies.list_bodies_in_pack(pack)):
            try:
                await self._packer.repack(pack, remaining_bodies, patience, due=make_repack_key(pack) in gone)
            except Corrupt as error:
                # Reading it again soon would not help. The pack is looked at again after `repack_after`.
                log.error("{pack} stays as it is: {reason}", event="pack-damaged", pack=pack, reason=error)
                await self.guard.delay([pack], error, pause=self._settings.repack_after)
            else:
                await self.guard.forget([pack])
        await self._bodies.forget_discarded_in_pack(pack, gone, self._settings.repack_after)

    async def _record_deleted(self, keys: Sequence[str]) -> None:
        if keys:
            await self._bodies.record_deleted_objects(keys)
            metrics.OBJECTS_DELETED.inc(len(keys))
            log.info("collect: {count} objects deleted", event="collected", count=len(keys))
