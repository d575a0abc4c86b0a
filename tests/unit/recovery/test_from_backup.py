"""Tests of choosing the backup to restore, and of the databases that it may replace."""

from datetime import UTC, datetime, timedelta
from unittest import mock

import attrs
from twisted.internet.defer import fail

from sora import aio
from sora.core.errors import ObjectStoreUnavailable
from sora.recovery import database
from sora.recovery.backup.repository import parse_backup_name
from sora.recovery.errors import BackupFailed
from sora.recovery.restore.plan import RestoreWishes
from sora.recovery.restore.state_choice import ChosenBackup, choose_backup
from sora.recovery.restore.survey import RestoreSurvey
from sora.storage.postgres.connection.settings import DatabaseSettings
from tests.unit.recovery.memory_backups import FIRST, MemoryBackupCase


class ChooseBackupTests(MemoryBackupCase):
    def choose(self, at: datetime | None = None) -> ChosenBackup:
        return self.wait(choose_backup(self.repository, at))

    def test_restore_selects_a_backup_by_its_time_even_if_the_microseconds_are_omitted(self) -> None:
        backups = [self.back_up(day).backup for day in range(3)]
        shown = backups[1].moment.replace(microsecond=0)
        self.assertEqual(self.choose().source.backup, backups[2])
        self.assertEqual(self.choose(shown).source.backup, backups[1])
        self.assertEqual(self.choose(parse_backup_name(backups[1].name)).source.backup, backups[1])
        self.assertEqual(self.choose(shown - timedelta(seconds=1)).source.backup, backups[0])

    def test_restore_to_a_time_before_the_first_backup_fails(self) -> None:
        with self.assertRaisesRegex(BackupFailed, "no backup is complete"):
            self.choose()
        self.back_up(0)
        with self.assertRaisesRegex(BackupFailed, "the first one is of 2026-05-01 12:00:00 UTC"):
            self.choose(datetime(2026, 4, 1, tzinfo=UTC))

    def test_restore_skips_and_reports_a_backup_that_lacks_its_database_dump(self) -> None:
        old = self.back_up(0).backup
        self.add_body(b"mail")
        new = self.back_up(1).backup
        self.remove_files(new.dump[0])
        chosen = self.choose()
        self.assertEqual(chosen.source.backup, old)
        self.assertIn(f"backup {new.name} cannot be restored", chosen.skipped[0])

    def test_restore_does_not_pass_over_a_backup_that_is_only_unavailable(self) -> None:
        old = self.back_up(0).backup
        self.add_body(b"mail")
        new, get = self.back_up(1).backup, self.place.get
        for end in (new.name, new.dump[0]):
            self.patch(
                self.place,
                "get",
                lambda key, end=end: fail(ObjectStoreUnavailable()) if key.endswith(end) else get(key),
            )
            with self.assertRaisesRegex(ObjectStoreUnavailable, f"--at {old.name}"):
                self.choose()
            self.assertEqual(self.choose(old.moment).source.backup, old)

    def test_restore_prefers_the_latest_real_backup_to_a_future_dated_one(self) -> None:
        misdated = self.back_up(5_000).backup
        self.assertEqual(self.wait(choose_backup(self.repository, None, FIRST)).source.backup, misdated)
        outcome = self.back_up(0)
        self.assertIn(misdated.name, outcome.warnings[0])
        chosen = self.wait(choose_backup(self.repository, None, FIRST))
        self.assertEqual(chosen.source.backup, outcome.backup)
        self.assertIn(f"{misdated.name} is dated in the future", chosen.warnings[0])
        self.assertEqual(self.choose(misdated.moment).source.backup, misdated)

    def test_restore_refuses_a_backup_with_a_newer_database_schema(self) -> None:
        self.version = 9999
        self.back_up(0)
        with self.assertRaisesRegex(BackupFailed, "newer version of sora"):
            self.choose()

    def test_restore_waits_until_the_database_has_no_other_connections(self) -> None:
        self.back_up(0)
        counts = iter((2, 1, 0, 7))
        self.patch(database, "read_facts", lambda _: attrs.evolve(self.facts, connections=next(counts)))
        run = RestoreSurvey(
            mock.Mock(reactor=self.reactor), self.choose(), RestoreWishes(), DatabaseSettings(), self.place
        )
        waiting = aio.start(run._wait_until_unused())
        self.assertNoResult(waiting)
        self.reactor.pump([0.1, 0.1])
        self.assertEqual(self.successResultOf(waiting).connections, 0)
