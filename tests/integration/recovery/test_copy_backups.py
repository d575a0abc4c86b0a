"""The script that copies the backups of a running host."""

import os
import subprocess
from pathlib import Path

from twisted.trial import unittest

from tests.support.host_guard import CHECKOUT
from tests.support.long import long_test
from tests.support.needs import require

OLD, NEW = "20260101T033000Z", "20260301T033000Z"
# After each pass, a message arrives: first its body, then its segment.
WITH_ARRIVING_MAIL = """
rsync() {
    command rsync "$@" || return
    touch place/objects/objects+/{bodies+,journal+}/"$(ls place/objects/objects+/bodies+ | wc -l)"
}
. "$0" copy place
"""
# Compose finds the container only beside its file.
WITH_ENGINE = """
docker() {
    if [ "$1" = inspect ]; then echo place; else ls compose.yaml; fi
}
. "$0" copy
"""


@long_test
class CopyBackupsTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        require("rsync")
        self.folder = Path(self.mktemp()).absolute()
        self.place, self.copy = self.folder / "place/objects", self.folder / "copy/objects"
        for name in ("format", f"backups+/{OLD}", f"chunks+/{OLD}", "objects+/bodies+/0", "objects+/journal+/0"):
            (self.place / name).parent.mkdir(parents=True, exist_ok=True)
            (self.place / name).write_text("one")
        self.assertEqual(self.copy_backups(), (0, ""))

    def copy_backups(self) -> tuple[int, str]:
        command = ["bash", "-c", WITH_ARRIVING_MAIL, str(CHECKOUT / "etc/host/copy-backups")]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False)
        return done.returncode, done.stderr

    def list_copied(self, folder: str) -> set[str]:
        return {path.name for path in (self.copy / folder).iterdir()}

    def test_each_copied_segment_has_its_body(self) -> None:
        self.assertLess({"0"}, self.list_copied("objects+/journal+"))
        self.assertLess(self.list_copied("objects+/journal+"), self.list_copied("objects+/bodies+"))

    def test_second_copy_transfers_only_new_files_and_deletes_only_expired_ones(self) -> None:
        body, other = self.copy / "objects+/bodies+/0", self.copy.with_name("notes")
        other.hardlink_to(body)
        for folder in ("backups+", "chunks+"):
            (self.place / folder / OLD).rename(self.place / folder / NEW)
        self.assertEqual(self.copy_backups(), (0, ""))
        self.assertEqual((self.list_copied("backups+"), self.list_copied("chunks+")), ({NEW}, {NEW}))
        self.assertTrue(body.samefile(other))

    def test_neither_an_empty_place_nor_a_new_host_replaces_the_copy(self) -> None:
        (self.place / f"backups+/{OLD}").unlink()
        self.assertIn("has no backup", self.copy_backups()[1])
        (self.place / f"backups+/{NEW}").touch()
        (self.place / "format").write_text("two")
        self.assertIn("another key", self.copy_backups()[1])
        self.assertEqual(self.list_copied("backups+"), {OLD})

    def test_destination_that_was_begun_anew_does_not_replace_the_copy(self) -> None:
        (self.place / "backups+" / OLD).rename(self.place / "backups+" / NEW)
        os.utime(self.place / "format", (0, 0))
        self.assertIn("another destination", self.copy_backups()[1])
        self.assertEqual(self.list_copied("backups+"), {OLD})

    def test_destination_that_was_moved_without_its_times_is_copied(self) -> None:
        (self.copy / "backups+/20250101T033000Z").touch()
        (self.place / "backups+" / NEW).touch()
        os.utime(self.place / "format", (0, 0))
        self.assertEqual((self.copy_backups(), self.list_copied("backups+")), ((0, ""), {OLD, NEW}))

    def test_older_backups_do_not_replace_newer_ones(self) -> None:
        (self.copy / "backups+" / NEW).touch()
        self.assertIn("newer backups", self.copy_backups()[1])
        self.assertEqual(self.list_copied("backups+"), {OLD, NEW})

    def test_link_in_place_of_a_folder_is_refused(self) -> None:
        (self.place / "chunks+").symlink_to((self.place / "chunks+").rename(self.folder / "other-disk"))
        self.assertIn("is a link", self.copy_backups()[1])

    def test_destination_is_not_its_own_copy(self) -> None:
        self.copy.parent.rename(self.folder / "former")
        self.copy.parent.symlink_to("place")
        self.assertIn("destination itself", self.copy_backups()[1])

    def test_link_to_the_script_finds_the_container(self) -> None:
        link = self.folder / "copy-backups"
        link.symlink_to(CHECKOUT / "etc/host/copy-backups")
        (self.place / "backups+" / NEW).touch()
        subprocess.run(["bash", "-c", WITH_ENGINE, str(link)], cwd=self.folder, check=True)
        self.assertEqual(self.list_copied("backups+"), {OLD, NEW})

    def test_copy_has_the_folder_for_new_files_but_no_unfinished_or_foreign_file(self) -> None:
        for name in ("arriving", "photos"):
            self.place.with_name(name).mkdir()
            (self.place.with_name(name) / "file").touch()
        self.assertEqual(self.copy_backups(), (0, ""))
        self.assertEqual((self.list_copied(".."), self.list_copied("../arriving")), ({"arriving", "objects"}, set()))
