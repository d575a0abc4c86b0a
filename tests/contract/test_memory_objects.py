"""The object store in memory and the plain reader of bodies, which other tests rely on."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.errors import BodyUnavailable, Corrupt, ObjectStoreUnavailable
from sora.storage.interfaces.model import BodyRef
from sora.storage.interfaces.objects import ObjectStore
from tests.contract.mail import message, new_message
from tests.contract.objects import ObjectStoreContract
from tests.contract.store_cases import BlockingStoreCase
from tests.support.memory_objects import MemoryObjects
from tests.support.uncached_reader import UncachedBodyReader


class MemoryObjectsTests(ObjectStoreContract, unittest.TestCase):
    """Objects in memory."""

    async def make_objects(self) -> ObjectStore:
        return MemoryObjects(Clock())

    async def test_reads_and_writes_raise_an_error_while_the_object_store_is_unavailable(self) -> None:
        self.objects.is_unavailable = True
        for attempt in (lambda: self.objects.get("k"), lambda: self.objects.put("k", b""), self.objects.list_keys):
            with self.assertRaises(ObjectStoreUnavailable):
                await attempt()


class PlainReaderTests(BlockingStoreCase):
    """A reader over staging and objects."""

    async def read(self, ref: BodyRef) -> bytes | Exception:
        """Read one body."""
        return (await self.reader.read_bodies([ref]))[ref.id]

    async def setUp(self) -> None:
        await super().setUp()
        self.objects = MemoryObjects(self.clock)
        self.reader = UncachedBodyReader(self.store.bodies, self.objects)
        self.raw = message("Read me")
        (done,) = await self.insert(new_message(self.inbox, self.raw))
        self.ref = done.body

    # Covers D9 of docs/develop/test-cases.md.
    async def test_message_body_is_identical_before_and_after_its_upload(self) -> None:
        self.assertEqual(await self.read(self.ref), self.raw)
        await self.objects.put(self.ref.object_key, self.raw)
        await self.store.bodies.record_uploads([self.ref.id])
        self.assertEqual(await self.read(self.ref), self.raw)

    # Covers D9 of docs/develop/test-cases.md.
    async def test_reading_an_unavailable_message_body_gives_an_error_instead_of_empty_data(self) -> None:
        await self.store.bodies.record_uploads([self.ref.id])
        self.assertIsInstance(await self.read(self.ref), BodyUnavailable)
        self.objects.is_unavailable = True
        self.assertIsInstance(await self.read(self.ref), BodyUnavailable)

    async def test_body_with_a_wrong_hash_is_reported_as_corrupt(self) -> None:
        await self.store.bodies.record_uploads([self.ref.id])
        await self.objects.put(self.ref.object_key, self.raw.replace(b"Read", b"Fake"))
        self.assertIsInstance(await self.read(self.ref), Corrupt)
