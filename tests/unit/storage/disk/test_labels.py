"""Tests of reading the object labels that earlier versions have written into a directory store."""

from pathlib import Path

from twisted.trial import unittest

from sora.storage.disk.labels import DirectoryLabels


class LabelsTests(unittest.SynchronousTestCase):
    """A folder of labels to which a process of an earlier version still writes."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp())
        self.labels = DirectoryLabels(self.folder)

    def append(self, day: str, octets: bytes) -> None:
        self.folder.mkdir(exist_ok=True)
        with (self.folder / day).open("ab") as file:
            file.write(octets)

    def test_latest_label_of_an_object_is_returned(self) -> None:
        self.assertEqual(self.labels.get("a/b"), "")
        self.append("2020-01-01", b"a/b first\na/c its own\n")
        self.assertEqual(self.labels.get("a/b"), "first")
        self.append("2020-01-02", b"a/b second\n")
        self.assertEqual([self.labels.get(key) for key in ("a/b", "a/c", "a")], ["second", "its own", ""])

    def test_half_written_label_is_ignored(self) -> None:
        self.append("2020-01-01", b"a first\nb sec")
        self.assertEqual(self.labels.get("b"), "")
        self.append("2020-01-01", b"ond\n")
        self.assertEqual(self.labels.get("b"), "second")
