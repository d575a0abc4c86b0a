"""Only volumes without a trace of a host get a new database."""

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
        volumes.record_restore_start(root)
        with self.assertRaisesRegex(Impossible, "restore has not finished"):
            self.is_new(UNFINISHED_FILE, SETTINGS, MAIL, root=root)
        volumes.record_restore_end(root)
        self.assertFalse(needs_quickstart(root))

    def test_existing_host_starts_after_a_refused_restore(self) -> None:
        root = Path(self.mktemp())
        self.assertFalse(self.is_new(SETTINGS, MAIL, root=root))
        volumes.record_restore_start(root)
        self.assertFalse(needs_quickstart(root))

    def test_forgotten_volume_is_named(self) -> None:
        table = "".join(f"/dev/vda {path} ext4 rw 0 0\n" for path in MOUNT_POINTS.values())
        require_mounts(table)
        self.assertRaisesRegex(Impossible, "`queue`", require_mounts, table.replace("/var/spool/postfix", "/mnt"))
