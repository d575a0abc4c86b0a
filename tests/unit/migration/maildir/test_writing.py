"""Tests of the ownership of files that are written into a Maildir."""

import os
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.maildir import writing
from sora.migration.safe_files import open_folder
from tests.support.needs import require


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
        self.assertEqual(len(made), 7)
        self.assertEqual(self.given, dict.fromkeys(made, (owner.st_uid, owner.st_gid)))

    def test_maildir_export_does_not_change_file_owners_when_run_by_a_non_root_user(self) -> None:
        self.patch(os, "geteuid", lambda: 1000)
        self.write()
        self.assertEqual(self.given, {})

    def test_existing_folder_changes_its_owner_only_if_it_is_empty_and_belongs_to_root(self) -> None:
        require("root")
        os.chown(self.path, 8, 8)
        for name in ("cur/private", "new", "tmp"):
            (self.path / name).mkdir(parents=True)
        os.chown(self.path / "new", 9, 9)
        with open_folder(str(self.path)) as root:
            writing.make_mailbox(root, "")
        self.assertEqual(self.given, {(self.path / "tmp").stat().st_ino: (8, 8)})
