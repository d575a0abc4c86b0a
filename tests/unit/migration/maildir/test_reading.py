"""A mailbox is read while others use it."""

import errno
import os
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.maildir import reading, writing
from sora.migration.maildir.reading import LoadedMessage, MaildirFile, UnreadableMessage
from sora.migration.safe_files import PathUnreadable, open_folder


class ReadingTests(SynchronousTestCase):
    """Files that move, and files that go."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        for name in ("cur", "new", "tmp"):
            (self.path / name).mkdir(parents=True)

    def load(self, *files: MaildirFile) -> list[LoadedMessage | UnreadableMessage]:
        return reading.load_messages(str(self.path), "", files, 1_000)

    def test_maildir_file_renamed_during_import_is_found(self) -> None:
        (self.path / "cur" / "1.a.mx,S=5:2,RS").write_bytes(b"A: b\n\n")
        (found,) = self.load(MaildirFile("new", "1.a.mx,S=5", 7))
        assert isinstance(found, LoadedMessage)
        self.assertEqual((found.file, found.examined.raw), (MaildirFile("cur", "1.a.mx,S=5:2,RS", 7), b"A: b\r\n\r\n"))

    def test_maildir_import_treats_a_message_as_deleted_if_its_file_has_disappeared(self) -> None:
        (found,) = self.load(MaildirFile("cur", "1.a.mx:2,"))
        self.assertTrue(isinstance(found, UnreadableMessage) and found.is_deleted)

    def test_maildir_import_reports_an_unreadable_folder(self) -> None:
        (self.path / "new").rmdir()
        (self.path / "new").symlink_to("/etc")
        (self.path / "cur" / "1.a:2,").write_bytes(b"A: b\n")
        with open_folder(str(self.path)) as root:
            files = reading.list_mailbox(root, "")
        self.assertEqual([file.name for file in files.files], ["1.a:2,"])
        self.assertEqual([name for name, _ in files.complaints], ["new"])
        with self.assertRaises(PathUnreadable), open_folder(str(self.path / "none")):
            pass

    def test_maildir_export_leaves_no_files_after_a_failed_write(self) -> None:
        def raise_disk_full(*_: Any) -> int:
            raise OSError(errno.ENOSPC, "No space left on device")

        self.patch(os, "write", raise_disk_full)
        (error,) = writing.write_messages(str(self.path), "", [writing.MessageToWrite("1.a", b"A: b\r\n", ":2,S", 0.0)])
        self.assertIsInstance(error, OSError)
        self.assertEqual([os.listdir(self.path / name) for name in ("cur", "new", "tmp")], [[], [], []])
