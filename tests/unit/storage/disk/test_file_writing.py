"""Tests that files created by root get the owner of their directory."""

import os
from pathlib import Path

from twisted.internet import reactor
from twisted.trial import unittest

from sora.storage.disk.file_writing import make_folders
from sora.storage.disk.object_store import DirectoryObjectStore
from tests.support.needs import require

OTHER_UID = 12_345


class OwnershipTests(unittest.TestCase):
    """Root writes into another user's directory."""

    def setUp(self) -> None:
        require("root")
        self.path = Path(self.mktemp())
        self.path.mkdir()
        os.chown(self.path, OTHER_UID, OTHER_UID)

    def owners(self) -> set[int]:
        return {path.stat().st_uid for path in self.path.rglob("*")}

    def test_new_directory_gets_the_owner_of_the_parent_directory_if_sora_runs_as_root(self) -> None:
        made = make_folders(self.path / "a" / "b")
        self.assertEqual(made, [self.path / "a", self.path / "a" / "b"])
        self.assertEqual(self.owners(), {OTHER_UID})
        (self.path / "a").chmod(0o755)
        make_folders(self.path / "a")
        self.assertEqual((self.path / "a").stat().st_mode & 0o777, 0o755)

    async def test_files_written_by_root_belong_to_the_user_who_owns_the_disk_store(self) -> None:
        store = DirectoryObjectStore(self.path / "objects", reactor=reactor)
        self.addCleanup(store.close)
        await store.put("domain/example.org/key", b"mail")
        self.assertGreater(len(list(self.path.rglob("*"))), 5)
        self.assertEqual(self.owners(), {OTHER_UID})
