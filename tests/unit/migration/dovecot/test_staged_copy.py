"""Tests of the folders below `--staging`, and of what killed runs leave there."""

import errno
import os
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.dovecot.staged_copy import adopt_return_copy, lock_copy, make_return_copy, remove_private_folders


class StagedCopyTests(SynchronousTestCase):
    """Ann's copy has a record, and a message in Work."""

    def setUp(self) -> None:
        self.staging = Path(self.mktemp()).absolute()
        self.copy = self.staging / "ann"
        (self.copy / ".Work/cur").mkdir(parents=True)
        (self.copy / ".Work/cur/one").write_text("mail")
        os.utime(self.copy / ".Work/cur/one", (1_000, 1_000))
        (self.copy / "record").write_text("first")

    def test_changes_of_the_second_copy_reach_the_first_only_when_it_is_adopted(self) -> None:
        for _ in range(2):
            second = Path(make_return_copy(str(self.copy)))
            self.assertEqual((second / "record").read_text(), "first")
            (second / "record").write_text("second")
        self.assertEqual(adopt_return_copy(str(second)), str(self.copy))
        self.assertEqual(((self.copy / "record").read_text(), os.listdir(self.staging)), ("second", ["ann"]))

    def test_without_hard_links_messages_are_copied_with_their_dates(self) -> None:
        def refuse_link(*_: object, **__: object) -> None:
            raise OSError(errno.EPERM, "no links")

        self.patch(os, "link", refuse_link)
        message = Path(make_return_copy(str(self.copy)), ".Work/cur/one")
        self.assertEqual((message.read_text(), message.stat().st_mtime), ("mail", 1_000))

    def test_second_copy_follows_no_links(self) -> None:
        (self.copy / "file").symlink_to("record")
        (self.copy / ".Folder").symlink_to(".Work")
        self.assertCountEqual(os.listdir(make_return_copy(str(self.copy))), [".Work", "record"])

    def test_next_run_completes_a_replacement_that_was_killed(self) -> None:
        Path(make_return_copy(str(self.copy)), "record").write_text("second")
        self.copy.rename(self.staging / "ann,former")
        with lock_copy(str(self.copy), None):
            self.assertEqual(((self.copy / "record").read_text(), os.listdir(self.staging)), ("second", ["ann"]))

    def test_locks_and_unnumbered_messages_of_a_killed_dsync_are_removed(self) -> None:
        work = self.copy / ".Work"
        (self.copy / ".Door.lock").mkdir()
        (work / "dovecot-uidlist").write_text("3 V7 N3\n1 :one\n2 :two,S=4\n")
        for name in ("dovecot-uidlist.lock", "cur/two,S=4:2,S", "cur/three"):
            (work / name).touch()
        with lock_copy(str(self.copy), None):
            self.assertCountEqual(os.listdir(work / "cur"), ["one", "two,S=4:2,S"])
            self.assertEqual([path.name for path in self.copy.rglob("*.lock")], [".Door.lock"])

    def test_private_folders_of_killed_runs_are_removed_unless_dsync_still_runs(self) -> None:
        for user in ("ann", "bob"):
            (self.staging / f"{user},private").mkdir()
        with lock_copy(str(self.copy), None):
            remove_private_folders(str(self.staging))
            self.assertCountEqual(os.listdir(self.staging), ["ann", "ann,private"])
        remove_private_folders(str(self.staging))
        self.assertEqual(os.listdir(self.staging), ["ann"])
