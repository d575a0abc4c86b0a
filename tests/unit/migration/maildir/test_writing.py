"""Tests of the ownership of files that are written into a Maildir."""

import errno
import os
from pathlib import Path
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.maildir import writing
from sora.migration.safe_files import open_folder


class OwnerTests(SynchronousTestCase):
    """The owner of each new file and folder."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        self.path.mkdir()
        self.given: dict[int, tuple[int, int]] = {}
        self.patch(os, "fchown", self.record_owner)

    def record_owner(self, descriptor: int, uid: int, gid: int) -> None:
        """Record the new owner of a file."""
        self.given[os.fstat(descriptor).st_ino] = uid, gid

    def write(self) -> set[int]:
        """Write a mailbox, and return what was made."""
        with open_folder(str(self.path)) as root:
            writing.make_mailbox(root, ".Work")
            with open_folder(".Work", within=root) as place:
                writing.replace_file("dovecot-uidlist", b"3 V1 N1 Gx\n", within=place)
        writing.write_messages(str(self.path), ".Work", [writing.MessageToWrite("1.a", b"A: b\r\n", ":2,S", 0.0)])
        return {one.stat().st_ino for one in self.path.rglob("*")}

    def test_maildir_export_as_root_chowns_new_files_to_the_owner_of_the_target_directory(self) -> None:
        self.patch(os, "geteuid", lambda: 0)
        made = self.write()
        owner = self.path.stat()
        self.assertEqual(len(made), 8)
        self.assertEqual(self.given, dict.fromkeys(made, (owner.st_uid, owner.st_gid)))

    def test_maildir_export_does_not_change_file_owners_when_run_by_a_non_root_user(self) -> None:
        self.patch(os, "geteuid", lambda: 1000)
        self.write()
        self.assertEqual(self.given, {})

    def test_folder_that_dovecot_creates_at_the_same_time_is_kept(self) -> None:
        self.patch(os, "geteuid", lambda: 0)
        self.patch(os, "fchown", lambda *_: (self.path / ".Work" / "dovecot").mkdir(parents=True, exist_ok=True))
        self.write()
        self.assertLessEqual({"dovecot", "cur", "new", "tmp"}, set(os.listdir(self.path / ".Work")))
        self.assertEqual(os.listdir(self.path / "tmp"), [])

    def test_folder_that_cannot_be_moved_into_place_is_an_error_and_is_removed(self) -> None:
        with mock.patch("os.rename", side_effect=OSError(errno.ENOSPC, "full")):
            self.assertEqual(self.assertRaises(OSError, self.write).errno, errno.ENOSPC)
        self.assertEqual(list(self.path.rglob("*")), [self.path / "tmp"])
