"""The script that copies the backups of a running host."""

import gzip
import os
import shutil
import subprocess
from pathlib import Path

from twisted.trial import unittest

from tests.support.host_guard import CHECKOUT
from tests.support.long import long_test
from tests.support.needs import require

OLD, BETWEEN, NEW = "20260101T033000Z", "20260201T033000Z", "20260301T033000Z"
PLAIN = 'exec "$0" copy place'
# After each pass, a message arrives: first its body, then its segment.
WITH_ARRIVING_MAIL = """
rsync() {
    command rsync "$@" || return
    touch place/objects/objects+/{bodies+,journal+}/"$(ls place/objects/objects+/bodies+ | wc -l)"
}
. "$0" copy place
"""
# Root without this capability is treated as on a share with root_squash. In a container it may be inheritable.
WITHOUT_CHOWN = 'exec setpriv --bounding-set=-chown --inh-caps=-chown "$0" copy place'
# The target refuses the file "refused", and rsync goes on with the others.
WITH_REFUSED_FILE = """
rsync() {
    command rsync --exclude=refused "$@" || return
    [[ $* != *--exclude=/objects/backups+* ]] || return 23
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

    def copy_backups(self, script: str = WITH_ARRIVING_MAIL) -> tuple[int, str]:
        command = ["bash", "-c", script, str(CHECKOUT / "etc/host/copy-backups")]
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
        self.expire_backup()
        self.assertEqual(self.copy_backups(), (0, ""))
        self.assertEqual((self.list_copied("backups+"), self.list_copied("chunks+")), ({NEW}, {NEW}))
        self.assertTrue(body.samefile(other))

    def test_target_on_a_disk_of_fstab_that_is_not_mounted_is_refused(self) -> None:
        (self.folder / "usb disk").mkdir()
        (self.folder / "fstab").write_text(f"/dev/sdz1 {self.folder}/usb\\040disk/ ext4 nofail 0 2\n")
        code, error = self.copy_backups('LIBMOUNT_FSTAB=fstab "$0" "usb disk/sora" place')
        self.assertEqual((code, list((self.folder / "usb disk").iterdir())), (1, []))
        self.assertIn("usb disk is not mounted", error)
        self.assertEqual(self.copy_backups('LIBMOUNT_FSTAB=fstab "$0" "usb disk 2" place'), (0, ""))

    def expire_backup(self) -> None:
        for folder in ("backups+", "chunks+"):
            (self.place / folder / OLD).rename(self.place / folder / NEW)
        self.list_deleted("1", f"backups+/{OLD}", f"chunks+/{OLD}")

    def list_deleted(self, name: str, *paths: str) -> None:
        (self.place / "deleted+/20260301+").mkdir(parents=True, exist_ok=True)
        (self.place / "deleted+/20260301+" / name).write_bytes(
            gzip.compress("".join(f"{one}\n" for one in paths).encode())
        )

    def test_file_that_is_lost_after_an_expiry_stays_in_the_copy(self) -> None:
        self.expire_backup()
        (self.place / "objects+/bodies+/0").unlink()
        self.assertEqual((self.copy_backups(PLAIN), self.list_copied("chunks+")), ((0, ""), {NEW}))
        self.assertIn("0", self.list_copied("objects+/bodies+"))

    def test_skipped_run_is_made_up_for_also_if_the_copy_never_had_a_file(self) -> None:
        self.expire_backup()
        (self.place / "objects+/bodies+/0").unlink()
        self.list_deleted("2", "objects+/bodies+/0", "objects+/bodies+/never", "objects+/gone+/a+/never")
        self.assertEqual((self.copy_backups(PLAIN), self.list_copied("chunks+")), ((0, ""), {NEW}))
        self.assertNotIn("0", self.list_copied("objects+/bodies+"))

    def test_expired_file_goes_also_if_the_source_lacks_its_folder(self) -> None:
        shutil.rmtree(self.place / "objects+/bodies+")
        self.list_deleted("1", "objects+/bodies+/0")
        self.assertEqual(self.copy_backups(PLAIN), (0, ""))
        self.assertEqual({"0", "1"} & self.list_copied("objects+/bodies+"), {"1"})

    def test_file_that_was_stored_again_after_its_expiry_stays_also_when_it_is_lost(self) -> None:
        self.list_deleted("1", f"chunks+/{OLD}")
        self.assertEqual(self.copy_backups(), (0, ""))
        (self.place / "chunks+" / OLD).unlink()
        self.list_deleted("2", "chunks+/other")
        self.assertEqual((self.copy_backups(), self.list_copied("chunks+")), ((0, ""), {OLD}))

    def test_list_deletes_nothing_outside_the_folders_of_the_backups(self) -> None:
        files = [self.copy.with_name("notes"), self.copy / "photo"]
        for file in files:
            file.touch()
        self.list_deleted("1", "../notes", "chunks+/../../notes", "photo", "/photo")
        self.assertEqual((self.copy_backups(), [file.exists() for file in files]), ((0, ""), [True, True]))

    def test_damaged_list_stops_neither_the_copy_nor_the_other_lists(self) -> None:
        self.expire_backup()
        (self.place / "deleted+/20260301+/0").write_text("damaged")
        self.assertIn("20260301+/0", self.copy_backups()[1])
        self.assertEqual((self.list_copied("chunks+"), self.copy_backups()), ({NEW}, (0, "")))

    def test_files_that_a_damaged_source_lacks_stay_in_the_copy(self) -> None:
        (self.place / "objects+/bodies+/0").unlink()
        (self.place / "backups+" / NEW).touch()
        self.assertEqual(self.copy_backups(), (0, ""))
        self.assertIn("0", self.list_copied("objects+/bodies+"))

    def test_exchanged_arguments_delete_nothing_in_the_destination(self) -> None:
        (self.place / "objects+/bodies+/later").touch()
        before = set(self.place.rglob("*"))
        self.assertEqual(self.copy_backups('exec "$0" place copy'), (0, ""))
        self.assertEqual(set(self.place.rglob("*")), before)

    def test_host_that_was_restored_from_an_older_copy_deletes_no_later_backup(self) -> None:
        (self.copy / "backups+" / BETWEEN).touch()
        (self.copy / "objects+/bodies+/later").touch()
        (self.place / "backups+" / NEW).touch()
        self.assertEqual((self.copy_backups(), self.list_copied("backups+")), ((0, ""), {OLD, BETWEEN, NEW}))
        self.assertIn("later", self.list_copied("objects+/bodies+"))

    def test_expiry_deletes_no_foreign_folder_of_the_target(self) -> None:
        (self.copy / "photos").mkdir()
        (self.copy / "photos/one").touch()
        self.expire_backup()
        self.assertEqual(self.copy_backups(), (0, ""))
        self.assertEqual((self.list_copied("backups+"), self.list_copied("photos")), ({NEW}, {"one"}))

    def test_file_that_cannot_be_copied_postpones_the_expiry_and_stops_no_other_file(self) -> None:
        (self.place / "objects+/bodies+/refused").touch()
        self.expire_backup()
        status, error = self.copy_backups(WITH_REFUSED_FILE)
        self.assertEqual((status, self.list_copied("backups+"), self.list_copied("chunks+")), (1, *[{OLD, NEW}] * 2))
        self.assertIn("keeps its expired backups", error)
        self.assertEqual((self.copy_backups(), self.list_copied("chunks+")), ((0, ""), {NEW}))

    def test_owners_are_copied_only_where_the_target_allows_that(self) -> None:
        require("root", "setpriv")
        for path in (self.place, *self.place.rglob("*")):
            os.chown(path, 990, 990)
        for script, owner in ((WITHOUT_CHOWN, 0), (WITH_ARRIVING_MAIL, 990)):
            shutil.rmtree(self.copy.parent)
            self.assertEqual(self.copy_backups(script), (0, ""))
            self.assertEqual((self.copy / "backups+" / OLD).stat().st_uid, owner)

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
        self.list_deleted("1", "backups+/20250101T033000Z")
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
