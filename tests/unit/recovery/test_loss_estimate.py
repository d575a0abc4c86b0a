"""Tests of the sentence that says what would be lost with the host."""

from datetime import UTC, datetime, timedelta
from typing import Any

import attrs
from twisted.internet.defer import succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.config.load import parse_configuration
from sora.observe import metrics
from sora.observe.meters import read_value
from sora.recovery.backup.disks import PlaceDistance
from sora.recovery.backup.loss_estimate import LossEstimate, estimate_loss, make_backup_setup, update_backup_lag
from sora.storage.interfaces.backups import BackupRecord, BackupRisk, FollowingProgress
from sora.storage.interfaces.journal import JournalRecord
from tests.support.blocking_store import BlockingStore

NOW = datetime(2026, 5, 1, 12, tzinfo=UTC)
BUCKET, DIRECTORY = "s3://backups/mail", "/mnt/backup/sora"
REMOTE_MAIL = '[s3]\nendpoint = "https://s3.example.org"\nbucket = "mail"\n'
SINCE_THE_BACKUP = "mail and changes since 2026-05-01 04:00 UTC would be lost"


def make_settings(place: str = BUCKET, more: str = "", endpoint: str = "https://s3.example.org") -> str:
    return f'[backup]\nplace = "{place}/"\n{more}\n[backup.s3]\nendpoint = "{endpoint}"\n'


class LossEstimateTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        clock = Clock()
        clock.advance(NOW.timestamp())
        self.store = BlockingStore(clock)
        self.journal_record = JournalRecord(has_base=True)
        self.patch(self.store.journal, "read_record", lambda: succeed(self.journal_record))
        self.settings = make_settings()
        self.distance = PlaceDistance.UNKNOWN

    def back_up(self, place: str = BUCKET, hours_ago: float = 8) -> None:
        self.store.backups.record(BackupRecord(NOW - timedelta(hours=hours_ago), place, 1))

    def follow(self, place: str = BUCKET, *, behind: float = 4, **changes: Any) -> None:
        progress = FollowingProgress(place, "1", NOW - timedelta(seconds=behind), False, NOW, None, 0)
        self.patch(self.store.backups, "read_progress", lambda: succeed(attrs.evolve(progress, **changes)))

    def estimate(self) -> LossEstimate:
        clock: Any = Clock()
        setup = make_backup_setup(parse_configuration(self.settings), clock)
        setup = attrs.evolve(setup, find_directory_distance=lambda _: succeed(self.distance))
        self.successResultOf(aio.start(update_backup_lag(self.store, setup, NOW.timestamp)))
        return self.successResultOf(aio.start(estimate_loss(self.store, setup, NOW)))

    def assert_estimate(self, text: str, *, needs_attention: bool = False, step: str | None = None) -> None:
        estimate = self.estimate()
        self.assertIn(text, estimate.sentence)
        self.assertEqual(estimate.needs_attention, needs_attention)
        self.assertEqual(estimate.next_step is None, step is None, estimate)
        self.assertIn(step or "", estimate.next_step or "")

    def test_host_without_a_backup_loses_all_mail(self) -> None:
        self.assert_estimate("all mail would be lost", step="run `sora-admin backup`")
        self.settings = ""
        self.assert_estimate("all mail would be lost", step="backup --to")

    def test_new_place_without_a_backup_is_named_beside_the_old_one_on_the_same_disk(self) -> None:
        self.back_up(DIRECTORY)
        self.distance = PlaceDistance.SAME_DISK
        self.assertIn(f"{BUCKET} has no backup yet", self.estimate().sentence)
        self.assertIn("run `sora-admin backup`", self.estimate().next_step)

    def test_followed_bucket_loses_seconds(self) -> None:
        self.back_up()
        self.follow()
        self.assert_estimate(f"the last 4 s of mail and changes would be lost with a restore from {BUCKET};")
        self.assertEqual(read_value(metrics.BACKUP_LAG), 4)

    def test_current_place_loses_nothing_only_while_the_journal_records_changes(self) -> None:
        self.back_up()
        self.follow(behind=600, is_current=True)
        self.assert_estimate("no mail would be lost")
        self.journal_record = JournalRecord()
        self.assert_estimate("600 s behind", needs_attention=True, step="doctor journal")

    def test_backup_counts_if_it_is_later_than_the_copying(self) -> None:
        self.back_up(hours_ago=0.01)
        self.follow(behind=600)
        self.assert_estimate("the last 36 s")

    def test_following_that_is_off_needs_no_attention(self) -> None:
        self.back_up()
        self.follow(behind=90_000, visited_at=NOW - timedelta(days=1), problem="long ago")
        for self.settings in (make_settings(more="follow = false"), f"{make_settings()}[catalogue]\nenabled = false"):
            self.assert_estimate(SINCE_THE_BACKUP)
            self.assertEqual(read_value(metrics.BACKUP_LAG), 0)

    def test_failing_place_shows_its_reason_at_once(self) -> None:
        self.back_up()
        self.follow(problem="no space is left")
        self.assert_estimate(f"copied to {BUCKET}: no space is left", needs_attention=True, step="correct that")

    def test_failure_of_another_node_shows_on_a_node_without_the_settings(self) -> None:
        self.settings = REMOTE_MAIL
        self.back_up()
        self.follow(problem="no space is left")
        self.assert_estimate("no space is left", needs_attention=True, step="correct that")

    def test_read_only_place_names_the_setting_of_the_unit(self) -> None:
        self.settings = make_settings(DIRECTORY)
        self.back_up(DIRECTORY)
        self.follow(DIRECTORY, complete_at=None, problem="it failed: Read-only file system")
        self.assert_estimate(SINCE_THE_BACKUP, needs_attention=True, step="`ReadWritePaths=-/mnt`")
        self.assertIn("repair the file system", self.estimate().next_step)

    def test_outage_of_the_mail_bucket_is_not_blamed_on_the_backups(self) -> None:
        self.back_up()
        self.follow(problem="the mail's own object store cannot be read: 503")
        self.assert_estimate(f"a restore from {BUCKET};", needs_attention=True, step="doctor storage")
        self.follow(behind=90)
        self.patch(self.store.journal, "measure_lag", lambda: succeed(80.0))
        self.assert_estimate("the journal is behind too", needs_attention=True, step="doctor server storage")

    def test_figures_of_an_exchanged_disk_count_only_once_it_has_caught_up(self) -> None:
        self.back_up()
        self.follow(position=None)
        self.assert_estimate("once the server has copied what is missing there")

    def test_place_needs_attention_from_a_minute_behind(self) -> None:
        self.back_up()
        self.follow(behind=60)
        self.assert_estimate("the last 60 s")
        self.follow(behind=61)
        self.assert_estimate("61 s behind", needs_attention=True, step="check the connection")

    def test_place_that_no_server_follows_needs_attention(self) -> None:
        self.back_up()
        self.assert_estimate("no server copies there", needs_attention=True, step="start the server")
        self.assertEqual(read_value(metrics.BACKUP_LAG), 8 * 3600)

    def test_rehearsal_is_not_expected_to_copy(self) -> None:
        self.back_up()
        self.journal_record = JournalRecord(has_base=True, is_rehearsal=True)
        self.assert_estimate(SINCE_THE_BACKUP)

    def test_new_place_asks_for_its_first_backup(self) -> None:
        self.back_up(DIRECTORY)
        self.assert_estimate(f"{BUCKET} has no backup yet", step="`sora-admin backup`")

    def test_bodies_that_were_not_copied_need_attention(self) -> None:
        self.back_up()
        self.follow(lacking=2)
        self.assert_estimate("could not be copied (2)", needs_attention=True, step="copies them")

    def test_old_backup_needs_attention_although_the_place_follows(self) -> None:
        self.back_up(hours_ago=49)
        self.follow()
        self.assert_estimate("the host's files in it are old", needs_attention=True, step=f"backup --to {BUCKET}")

    def test_directory_warns_only_on_the_disk_of_the_mail(self) -> None:
        self.settings = make_settings(DIRECTORY)
        self.back_up(DIRECTORY)
        self.follow(DIRECTORY)
        self.assert_estimate("provided that its disk survives")
        self.distance = PlaceDistance.SAME_DISK
        self.assert_estimate(f"all mail would be lost, because {DIRECTORY} is on the same disk", step="backup.place")
        self.assertTrue(self.estimate().sentence.startswith("warning: "))
        self.assertIs(self.estimate().risk, BackupRisk.LOCAL_BACKUP)

    def test_older_backup_elsewhere_counts_before_a_place_on_the_same_disk(self) -> None:
        self.settings, self.distance = make_settings(DIRECTORY), PlaceDistance.SAME_DISK
        self.back_up(BUCKET)
        self.follow(DIRECTORY)
        self.assert_estimate(f"{SINCE_THE_BACKUP} with a restore from {BUCKET}")

    def test_bucket_on_loopback_is_lost_with_the_host(self) -> None:
        self.settings = make_settings(endpoint="https://[::1]:9000")
        self.back_up()
        self.follow()
        self.assert_estimate(f"all mail would be lost, because {BUCKET} is on this host", step="backup.place")

    def test_mail_in_a_remote_object_store_survives_only_with_a_journal_or_a_remote_database(self) -> None:
        self.settings = REMOTE_MAIL
        self.patch(self.store.journal, "measure_lag", lambda: succeed(3.0))
        self.assert_estimate("its keys would be lost, and the last 3 s of mail", step="backup --to")
        self.journal_record = JournalRecord()
        self.assert_estimate("all mail would be lost", step="backup --to")
        self.settings += '[database]\nhosts = ["db.example.org"]'
        self.assert_estimate("no mail would be lost", step="backup --to")
