"""Tests of the validation of backup locations."""

from pathlib import Path

from twisted.trial import unittest

from sora.admin.backup import backup_location
from sora.admin.backup.backup_location import prepare_place
from sora.app.wiring.backups import normalize_place
from sora.config.load import parse_configuration
from sora.core.errors import ConfigurationInvalid
from sora.recovery.errors import BackupFailed

BUCKET = '[s3]\nendpoint = "s3.example.org"\nbucket = "mail"\naccess_key = "a"\nsecret_key = "b"\n'


class PlaceTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        self.patch(backup_location, "FILE_SYSTEM_TABLE", self.folder / "fstab")

    def prepare(self, location: object, text: str = "", *, must_exist: bool = False) -> None:
        configuration = parse_configuration(text).with_state_directory(self.folder / "state")
        prepare_place(configuration, str(location), must_exist=must_exist)

    def test_backup_location_must_be_a_local_path_or_an_s3_url(self) -> None:
        for text in ("ann@host:/srv", "host:backups", "sftp://host/a", "S3://a", "s3:/a", "//host/share", ""):
            self.assertRaises(ConfigurationInvalid, normalize_place, text)
        self.assertEqual([normalize_place(text) for text in ("/a/b:c/", "s3://a/b/")], ["/a/b:c", "s3://a/b"])

    def test_backup_location_overlapping_the_mail_storage_is_refused(self) -> None:
        for location, text in (
            ("s3://mail/backup", BUCKET),
            ("s3://mail", f'{BUCKET}prefix = "live/"'),
            (self.folder / "state/objects/backup", ""),
            (self.folder / "state", ""),
        ):
            with self.assertRaisesRegex(ConfigurationInvalid, "overlaps"):
                self.prepare(location, text)
        self.prepare("s3://mail/backup", f'{BUCKET}prefix = "live/"')
        self.prepare("s3://other/backup", BUCKET)

    def test_backup_creates_no_directory_on_an_unmounted_disk(self) -> None:
        disk = self.folder / "disk"
        with self.assertRaisesRegex(ConfigurationInvalid, "mount its disk"):
            self.prepare(disk / "sora")
        disk.mkdir()
        with self.assertRaisesRegex(BackupFailed, "had backups"):
            self.prepare(disk / "sora", must_exist=True)
        (self.folder / "fstab").write_text(f"/dev/a / ext4\n/dev/b {disk} ext4 defaults\n")
        with self.assertRaisesRegex(BackupFailed, "is not mounted"):
            self.prepare(disk / "sora")
        self.assertEqual(list(disk.iterdir()), [])
        self.prepare(self.folder / "sora")
        self.assertEqual((self.folder / "sora").stat().st_mode & 0o777, 0o700)
