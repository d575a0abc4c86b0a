"""The directory of the backups lists what it deletes."""

import gzip
from pathlib import Path
from unittest import mock

from twisted.internet import reactor
from twisted.trial import unittest

from sora.core.errors import StorageFull
from sora.storage.disk.deletion_lists import DirectoryWithDeletionLists


class DeletionListTests(unittest.TestCase):
    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        self.path.mkdir()
        self.store = DirectoryWithDeletionLists(self.path, reactor=reactor)
        self.addCleanup(self.store.close)

    def read_lists(self) -> list[list[str]]:
        return [gzip.decompress(one.read_bytes()).decode().split() for one in self.path.glob("objects/deleted+/*/*")]

    async def test_deleted_objects_are_listed_by_their_paths(self) -> None:
        for key in ("chunks/ab/a b", "chunks/ab/kept"):
            await self.store.put(key, b"x")
        await self.store.delete([])
        await self.store.delete(["chunks/ab/a b"])
        self.assertEqual(self.read_lists(), [["chunks+/ab+/a%20b"]])
        self.assertEqual([one.name for one in self.path.glob("objects/chunks+/ab+/*")], ["kept"])

    async def test_full_disk_stops_no_deletion_and_the_next_list_has_those_files(self) -> None:
        await self.store.put("backups/1", b"x")
        with mock.patch.object(self.store, "put", side_effect=StorageFull("full")):
            await self.store.delete(["backups/1"])
        self.assertIsNone(await self.store.get("backups/1"))
        await self.store.delete(["chunks/1"])
        self.assertEqual(self.read_lists(), [["backups+/1", "chunks+/1"]])

    async def test_only_old_lists_are_deleted_and_listed_in_their_turn(self) -> None:
        for day in ("19700101", "29990101"):
            await self.store.put(f"deleted/{day}/a", gzip.compress(day.encode()))
        await self.store.delete(["chunks/1"])
        self.assertCountEqual(self.read_lists(), [["29990101"], ["chunks+/1", "deleted+/19700101+/a"]])
