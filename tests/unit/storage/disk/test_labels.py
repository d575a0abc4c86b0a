"""Tests of the object labels of a directory store: shared between processes, and expired later."""

import os
import time
from pathlib import Path

from twisted.trial import unittest

from sora.storage.disk.labels import KEPT_SECONDS, DirectoryLabels


class LabelsTests(unittest.SynchronousTestCase):
    """A folder of labels that two processes share."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp())
        self.one, self.other = DirectoryLabels(self.folder), DirectoryLabels(self.folder)

    def test_object_label_written_to_disk_is_visible_to_another_process(self) -> None:
        self.assertEqual(self.other.get("a/b"), "")
        self.one.add({"a/b": "first", "a/c": "its own"})
        self.assertEqual(self.other.get("a/b"), "first")
        self.one.add({"a/b": "second"})
        self.assertEqual((self.other.get("a/b"), self.other.get("a/c"), self.other.get("a")), ("second", "its own", ""))

    def test_disk_store_ignores_half_written_metadata(self) -> None:
        self.one.add({"a": "first"})
        (file,) = self.folder.iterdir()
        with file.open("ab") as writing:
            writing.write(b"b sec")
            writing.flush()
            self.assertEqual(self.other.get("b"), "")
            writing.write(b"ond\n")
        self.assertEqual(self.other.get("b"), "second")

    def test_disk_store_deletes_expired_object_labels_when_a_new_label_is_added(self) -> None:
        self.folder.mkdir()
        (self.folder / "2020-01-01").write_text("old label\n")
        os.utime(self.folder / "2020-01-01", (0, time.time() - KEPT_SECONDS - 60))
        self.one.add({"new": "label"})
        self.assertEqual((self.one.get("old"), self.one.get("new")), ("", "label"))
