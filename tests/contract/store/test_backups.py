"""The contract of `Backups`."""

from datetime import UTC, datetime

from sora.storage.interfaces.backups import BackupRecord
from tests.contract.store_cases import BlockingStoreCase


class BackupsTests(BlockingStoreCase):
    """Completed backups."""

    async def test_latest_backup_is_chosen_by_its_creation_time(self) -> None:
        backups = self.store.backups
        self.assertIsNone(await backups.last())
        late, early = [BackupRecord(datetime(2020, 5, day, tzinfo=UTC), "/srv/backup", day) for day in (9, 8)]
        for record in (late, early, late):
            await backups.record(record)
        self.assertEqual(await backups.last(), late)

    async def test_lookup_of_the_last_backup_ignores_backups_dated_in_the_future(self) -> None:
        right, wrong = [BackupRecord(datetime(year, 5, 1, tzinfo=UTC), "/srv/backup", 1) for year in (2020, 2999)]
        for record in (wrong, right):
            await self.store.backups.record(record)
        self.assertEqual(await self.store.backups.last(), right)
