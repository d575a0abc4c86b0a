"""Catalogues are found with few requests, and removed so that nothing reads half of one."""

from typing import Any

from twisted.internet.defer import fail
from twisted.trial import unittest

from sora.core.errors import ObjectStoreUnavailable
from sora.recovery.catalogue.layout import list_catalogue
from sora.recovery.catalogue.remains import list_catalogue_names, read_mark, remove_catalogues
from tests.integration.recovery.catalogue.saved_bucket import DATABASE, SavedBucket

MARK = f"catalogue/{DATABASE}/mark"


class RemainsTests(unittest.TestCase):
    def setUp(self) -> None:
        self.bucket = SavedBucket(self)
        self.objects = self.bucket.objects

    async def test_databases_with_records_parts_or_a_list_of_records_are_named(self) -> None:
        for key in ("00/mark", "01/messages/1/0/0", "02/supplements/1", "03/whole", "05/accounts/1", "05/retired"):
            await self.objects.put(f"catalogue/{key}", b"")
        await self.objects.put("catalogue/04/whole", b'{"at": 1.0, "accounts": [1]}')
        self.assertEqual(await list_catalogue_names(self.objects), sorted(["01", "04", DATABASE]))

    async def test_mark_that_is_absent_or_cut_off_is_unknown(self) -> None:
        self.assertGreater(await read_mark(self.objects, DATABASE), 1e9)
        self.assertIsNone(await read_mark(self.objects, "00"))
        await self.objects.put(MARK, b"1798")
        self.assertIsNone(await read_mark(self.objects, DATABASE))

    async def test_removal_of_the_last_catalogue_leaves_only_its_mark_and_the_bodies(self) -> None:
        bodies = [key for key in await self.bucket.list_keys("") if not key.startswith("catalogue/")]
        for key in ("since", "seen", "unclaimed", "heirs/a", "missing/a/1/b", "02/supplements/1"):
            await self.objects.put(f"catalogue/{key}", b"")
        for _ in range(2):
            await remove_catalogues(self.objects, [DATABASE])
            self.assertEqual(await self.bucket.list_keys(""), [MARK, *bodies])

    async def test_shared_objects_stay_while_another_catalogue_is_left(self) -> None:
        before = await self.bucket.list_keys("")
        await self.objects.put("catalogue/01/accounts/1", b"")
        await remove_catalogues(self.objects, ["01"])
        self.assertEqual(await self.bucket.list_keys(""), before)

    async def test_half_removed_catalogue_is_not_read_and_the_next_call_removes_it(self) -> None:
        delete = self.objects.delete

        def fail_at_parts(keys: list[str]) -> Any:
            return fail(ObjectStoreUnavailable("it is down")) if "/messages/" in keys[0] else delete(keys)

        failing = self.patch(self.objects, "delete", fail_at_parts)
        with self.assertRaises(ObjectStoreUnavailable):
            await remove_catalogues(self.objects, [DATABASE])
        failing.restore()
        self.assertEqual(await list_catalogue_names(self.objects), [])
        self.assertEqual((await list_catalogue(self.objects)).list_sources(), [])
        await remove_catalogues(self.objects, [])
        self.assertEqual(await self.bucket.list_keys("catalogue/"), [MARK])
