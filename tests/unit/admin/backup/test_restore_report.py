"""What a restore prints at its end."""

from twisted.trial import unittest

from sora.admin.backup import restore_report
from sora.recovery.restore.from_backup import BackupRestoreResult


class RestoreReportTests(unittest.SynchronousTestCase):
    def report(self, result: BackupRestoreResult) -> str:
        lines: list[str] = []
        for name in ("print_text", "print_note"):
            self.patch(restore_report, name, lines.append)
        self.assertRaises(SystemExit, restore_report.report_restore, False, None, result, "the database is restored")
        return "\n".join(lines)

    def test_missing_body_is_reported_with_both_ways_out(self) -> None:
        text = self.report(BackupRestoreResult(["body 7 is missing"], [], missing_count=1))
        self.assertRegex(text, "complete the copy and run `sora-admin restore --bodies`.* delete these messages")

    def test_other_loss_brings_no_advice_to_delete_messages(self) -> None:
        self.assertNotIn("delete", self.report(BackupRestoreResult(["a segment is damaged"], [])))
