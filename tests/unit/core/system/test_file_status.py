"""Tests that only a missing file counts as absent."""

import errno
import os
import tempfile
from pathlib import Path

from twisted.trial import unittest

from sora.core.system.file_status import is_folder, is_link, is_present, is_regular_file

QUESTIONS = (is_present, is_folder, is_regular_file, is_link)


class FileStatusTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.folder / "file").touch()
        (self.folder / "link").symlink_to("file")
        (self.folder / "dangling").symlink_to("nothing")

    def test_each_type_of_file_is_recognised(self) -> None:
        expected = {
            ".": [True, True, False, False],
            "file": [True, False, True, False],
            "link": [True, False, True, True],
            "dangling": [False, False, False, True],
            "nothing": [False, False, False, False],
            "file/below": [False, False, False, False],
        }
        self.assertEqual({name: [ask(self.folder / name) for ask in QUESTIONS] for name in expected}, expected)
        self.assertTrue(is_present(self.folder / "dangling", follow_symlinks=False))

    def test_closed_folder_and_failing_disk_raise_their_error(self) -> None:
        for number in (errno.EACCES, errno.EIO):

            def fail(*_: object, number: int = number, **__: object) -> None:
                raise OSError(number, os.strerror(number))

            patch = self.patch(os, "stat", fail)
            errors = [self.assertRaises(OSError, ask, self.folder / "file").errno for ask in QUESTIONS]
            patch.restore()
            self.assertEqual(errors, [number] * len(QUESTIONS))
