"""The file in which a node keeps the latest timeline."""

from pathlib import Path

from twisted.trial import unittest

from sora.storage.postgres.connection.timeline_record import TimelineRecord


class TimelineRecordTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.file = Path(self.mktemp())
        self.record = TimelineRecord(str(self.file))

    def test_postgres_timeline_file_holds_the_timeline_id_that_was_saved_last(self) -> None:
        for timeline in (2, 3):
            self.record.save_timeline("7", timeline)
        self.assertEqual(TimelineRecord(str(self.file)).read_timelines(), {"7": 3})

    def test_saved_postgresql_timeline_number_never_decreases(self) -> None:
        for system, timeline in (("7", 3), ("8", 1), ("7", 2)):
            self.record.save_timeline(system, timeline)
        self.assertEqual(list(self.record.read_timelines().items()), [("7", 3), ("8", 1)])

    def test_saved_postgresql_timeline_is_forgotten_when_its_file_is_deleted(self) -> None:
        self.record.save_timeline("7", 3)
        self.file.unlink()
        self.assertEqual(self.record.read_timelines(), {})

    def test_postgres_timeline_id_is_kept_in_memory_if_it_cannot_be_saved_to_disk(self) -> None:
        record = TimelineRecord(str(self.file / "missing"))
        record.save_timeline("7", 3)
        self.assertEqual((record.read_timelines(), self.file.exists()), ({"7": 3}, False))

    def test_postgres_timeline_is_not_saved_if_the_system_identifier_is_empty(self) -> None:
        self.record.save_timeline("", 0)
        self.assertFalse(self.file.exists())

    def test_database_client_does_not_follow_a_symlink_when_it_writes_the_timeline_file(self) -> None:
        target = self.file.with_name("target")
        target.write_text('{"7": 9}')
        self.file.symlink_to("target")
        self.record.save_timeline("7", 2)
        self.assertEqual((self.record.read_timelines(), target.read_text()), ({"7": 2}, '{"7": 9}'))
