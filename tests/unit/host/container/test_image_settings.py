"""A newer image updates the volume at /etc."""

import errno
from pathlib import Path
from unittest import mock

from twisted.trial import unittest

from sora.host.container.image_settings import update_settings


class ImageSettingsTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.image, self.volume = Path(self.mktemp()), Path(self.mktemp())
        (self.image / "postfix").mkdir(parents=True)
        self.volume.mkdir()
        for name in ("postfix/main.cf", "postfix/postfix-files", "passwd", "hosts"):
            (self.image / name).write_text("first")
        (self.image / "link").symlink_to("first")
        update_settings(self.image, self.volume)

    def test_unchanged_files_and_links_follow_the_image(self) -> None:
        (self.image / "postfix/main.cf").write_text("second")
        (self.image / "postfix/postfix-files").unlink()
        (self.image / "link").unlink()
        (self.image / "link").symlink_to("second")
        update_settings(self.image, self.volume)
        self.assertEqual([path.read_text() for path in self.volume.glob("postfix/*")], ["second"])
        self.assertEqual((self.volume / "link").readlink(), Path("second"))

    def test_start_with_the_same_image_writes_nothing(self) -> None:
        files = {path: path.lstat().st_ino for path in self.volume.rglob("*")}
        update_settings(self.image, self.volume)
        self.assertEqual({path: path.lstat().st_ino for path in self.volume.rglob("*")}, files)

    def test_older_image_leaves_the_operators_file_in_a_folder_that_it_lacks(self) -> None:
        (self.volume / "postfix/mine").touch()
        (self.image / "postfix").rename(self.mktemp())
        update_settings(self.image, self.volume)
        self.assertEqual([path.name for path in self.volume.glob("postfix/*")], ["mine"])

    def test_changed_and_added_files_survive_several_images(self) -> None:
        names = ("postfix/main.cf", "postfix/postfix-files", "sora.toml")
        for name in names:
            (self.volume / name).write_text("mine")
        (self.image / "postfix/postfix-files").unlink()
        for text in ("second", "third"):
            (self.image / "postfix/main.cf").write_text(text)
            update_settings(self.image, self.volume)
        self.assertEqual({(self.volume / name).read_text() for name in names}, {"mine"})

    def test_accounts_always_follow_the_image_and_files_of_the_engine_never(self) -> None:
        (self.volume / "passwd").write_text("mine")
        update_settings(self.image, self.volume)
        self.assertEqual((self.volume / "passwd").read_text(), "first")
        self.assertFalse((self.volume / "hosts").exists())

    def test_a_mount_of_the_operator_does_not_stop_the_update_but_a_full_disk_does(self) -> None:
        (self.image / "mounted").mkdir()
        for name in ("mounted/file", "passwd"):
            (self.image / name).write_text("second")
        with mock.patch.object(Path, "mkdir", side_effect=OSError(errno.ENOSPC, "full")):
            self.assertRaises(OSError, update_settings, self.image, self.volume)
        with mock.patch.object(Path, "mkdir", side_effect=OSError(errno.EROFS, "read-only")):
            update_settings(self.image, self.volume)
        self.assertEqual((self.volume / "passwd").read_text(), "second")
