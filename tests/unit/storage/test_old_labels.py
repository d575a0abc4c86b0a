"""The object stores read the labels of earlier versions, and write packs that those versions read."""

from pathlib import Path

from twisted.internet import reactor
from twisted.trial import unittest

from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.packing import PackingObjectStore
from sora.storage.packs import PackMember
from sora.storage.seal import SealedObjectStore
from tests.support import old_labels
from tests.support.memory_objects import MemoryObjects
from tests.support.old_labels import LABEL, NAME, PACK_KEY, PACKED_KEYS


class OldLabelsTests(unittest.TestCase):
    def setUp(self) -> None:
        self.inner = MemoryObjects(reactor)
        self.packing = PackingObjectStore(self.inner)
        self.sealed = SealedObjectStore(self.packing, old_labels.RING, reactor=reactor)

    async def test_new_pack_has_the_octets_of_an_earlier_pack_without_labels(self) -> None:
        keys = await self.packing.put_pack(PACK_KEY, [PackMember(NAME, b"one"), PackMember("global/00/b", b"two")])
        self.assertEqual((keys, await self.inner.get(PACK_KEY)), (PACKED_KEYS, old_labels.UNLABELLED_PACK))

    async def test_labels_are_read_from_the_index_of_a_pack(self) -> None:
        for store, pack in (
            (self.packing, old_labels.LABELLED_PACK),
            (self.sealed, old_labels.LABELLED_PACK),
            (self.sealed, old_labels.PACK_WITH_SEALED_LABEL),
        ):
            await self.inner.put(PACK_KEY, pack)
            self.assertEqual([body.label for body in await store.list_packed_bodies(PACK_KEY)], [LABEL, ""])
            self.assertEqual([await store.read_label(key) for key in PACKED_KEYS], [LABEL, ""])

    async def test_sealed_label_opens_only_for_its_own_object(self) -> None:
        for key, expected in ((NAME, LABEL), ("global/00/b", "")):
            await self.sealed.put(key, b"one")
            self.inner.labels[key] = old_labels.SEALED_LABEL
            self.assertEqual(await self.sealed.read_label(key), expected)

    async def test_directory_store_returns_a_label_until_its_object_is_deleted(self) -> None:
        path = Path(self.mktemp())
        (path / "labels").mkdir(parents=True)
        (path / "labels/2020-01-01").write_bytes(old_labels.LABEL_FILE)
        store = DirectoryObjectStore(path, reactor=reactor)
        self.addCleanup(store.close)
        await store.put(NAME, b"one")
        self.assertEqual(await store.read_label(NAME), LABEL)
        await store.delete([NAME])
        self.assertIsNone(await store.read_label(NAME))
