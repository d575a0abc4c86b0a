"""Only volumes without a trace of a host get a new database."""

import shutil
from itertools import combinations
from pathlib import Path

from twisted.trial import unittest

from sora.core.errors import Impossible
from sora.host.container import volumes
from sora.host.container.volumes import MOUNT_POINTS, UNFINISHED_FILE, needs_quickstart, require_mounts

SETTINGS, RECORD = "etc/sora.toml", "etc/sora/dkim/example.org.txt"
MAIL, KEY = "var/lib/sora/postgres/data", "var/lib/rspamd/dkim/example.org.sora.key"
QUEUE, BACKUPS = "var/spool/postfix/sora/lmtp", "var/backups/sora/objects/format"


class VolumeTests(unittest.SynchronousTestCase):
    def is_new(self, *files: str, root: Path | None = None) -> bool:
        root = root or Path(self.mktemp())
        for name in files:
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).touch()
        return needs_quickstart(root)

    def test_new_disks_and_an_interrupted_first_start_get_quickstart(self) -> None:
        self.assertTrue(self.is_new("var/backups/sora/lost+found", "var/lib/sora/lost+found"))
        self.assertTrue(self.is_new(UNFINISHED_FILE, SETTINGS, KEY, QUEUE))
        self.assertTrue(self.is_new(UNFINISHED_FILE, SETTINGS, KEY, QUEUE, MAIL, BACKUPS))

    def test_any_used_volume_prevents_a_new_database(self) -> None:
        for count in range(1, 5):
            for files in combinations((SETTINGS, KEY, QUEUE, BACKUPS), count):
                self.assertRaisesRegex(Impossible, "`mail` is empty", self.is_new, *files)
        self.assertRaisesRegex(Impossible, "`mail` is empty", self.is_new, UNFINISHED_FILE, BACKUPS)

    def test_host_without_its_settings_or_keys_is_refused(self) -> None:
        self.assertRaisesRegex(Impossible, "`settings` is empty", self.is_new, MAIL, KEY)
        self.assertRaisesRegex(Impossible, "`rspamd` is empty", self.is_new, MAIL, SETTINGS, RECORD)

    def test_host_starts_without_queue_and_backups_and_without_keys_that_it_never_had(self) -> None:
        self.assertFalse(self.is_new(MAIL, SETTINGS, RECORD, KEY))
        self.assertFalse(self.is_new(MAIL, SETTINGS))

    def test_half_restored_host_does_not_start_and_a_restored_one_gets_no_quickstart(self) -> None:
        root = Path(self.mktemp())
        volumes.record_restore_start("settings", "mail", root=root)
        with self.assertRaisesRegex(Impossible, "restore has not finished"):
            self.is_new(UNFINISHED_FILE, SETTINGS, MAIL, root=root)
        volumes.record_restore_end("mail", root=root)
        self.assertRaisesRegex(Impossible, "restore has not finished", needs_quickstart, root)
        volumes.record_restore_end("settings", "mail", root=root)
        self.assertFalse(needs_quickstart(root))

    def test_host_whose_lost_mail_is_half_restored_does_not_start(self) -> None:
        root = Path(self.mktemp())
        self.assertRaises(Impossible, self.is_new, SETTINGS, root=root)
        volumes.record_restore_start("settings", "mail", root=root)
        self.assertRaisesRegex(Impossible, "restore has not finished", self.is_new, MAIL, root=root)

    def test_existing_host_starts_after_a_refused_restore(self) -> None:
        root = Path(self.mktemp())
        self.assertFalse(self.is_new(SETTINGS, MAIL, root=root))
        volumes.record_restore_start("settings", "mail", root=root)
        self.assertFalse(needs_quickstart(root))

    def make_host_without_mail(self, trace: str) -> Path:
        root = Path(self.mktemp())
        volumes.record_host_start(root)
        self.assertRaises(Impossible, self.is_new, trace, root=root)
        volumes.guard_mail_volume(root)
        return root

    def test_database_that_a_command_leaves_starts_only_after_a_restore(self) -> None:
        for trace in (SETTINGS, BACKUPS):
            root = self.make_host_without_mail(trace)
            self.assertRaisesRegex(Impossible, "`mail` was empty", self.is_new, SETTINGS, MAIL, root=root)
            volumes.guard_mail_volume(root)
            self.assertRaisesRegex(Impossible, "`mail` was empty", needs_quickstart, root)
            volumes.record_restore_end("mail", root=root)
            volumes.guard_mail_volume(root)
            self.assertFalse(needs_quickstart(root))

    def test_copy_of_a_whole_volume_starts_in_a_marked_one(self) -> None:
        original, root = Path(self.mktemp()), self.make_host_without_mail(SETTINGS)
        self.assertFalse(self.is_new(SETTINGS, MAIL, root=original))
        volumes.record_host_start(original)
        shutil.copytree(original, root, dirs_exist_ok=True)
        self.assertFalse(needs_quickstart(root))

    def test_new_host_starts_once_the_backups_of_a_refused_restore_are_gone(self) -> None:
        root = self.make_host_without_mail(BACKUPS)
        (root / BACKUPS).unlink()
        self.assertTrue(needs_quickstart(root))
        volumes.record_host_start(root)
        self.assertFalse(self.is_new(SETTINGS, MAIL, root=root))

    def test_command_may_set_up_a_new_host(self) -> None:
        root = Path(self.mktemp())
        volumes.guard_mail_volume(root)
        self.assertFalse(self.is_new(SETTINGS, MAIL, root=root))

    def test_forgotten_volume_is_named(self) -> None:
        table = "".join(f"/dev/vda {path} ext4 rw 0 0\n" for path in MOUNT_POINTS.values())
        require_mounts(table)
        self.assertRaisesRegex(Impossible, "`queue`", require_mounts, table.replace("/var/spool/postfix", "/mnt"))
