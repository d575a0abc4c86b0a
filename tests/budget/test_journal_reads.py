"""Rows that the journal reads for a segment: they grow no faster than the changes."""

from typing import Any, Final

from sora.recovery.journal.snapshots import SnapshotReader
from tests.integration.recovery.installation import InstallationCase
from tests.support.long import long_test

CHANGES: Final = 200
BURST: Final = """
INSERT INTO discarded_objects (object_key) SELECT n FROM generate_series(1, %s) AS n; ANALYZE discarded_objects
"""
ROWS_READ: Final = """
SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'discarded_objects'
"""


class JournalReadTests(InstallationCase):
    @long_test
    async def test_segment_reads_each_changed_row_of_a_small_table_once(self) -> None:
        await self.write_journal()
        self.sql(BURST, (CHANGES,))
        copy_rows, counts = SnapshotReader._copy_noted_rows, []

        def copy_and_count(reader: SnapshotReader, cursor: Any, sink: Any) -> dict[str, Any]:
            fields = copy_rows(reader, cursor, sink)
            cursor.execute(ROWS_READ)
            counts.extend(cursor.fetchone())
            return fields

        self.patch(SnapshotReader, "_copy_noted_rows", copy_and_count)
        await self.write_journal()
        self.assertTrue(CHANGES <= counts[0] <= 2 * CHANGES, counts)
