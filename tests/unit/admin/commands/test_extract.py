"""`sora-admin extract` beside a server whose progress is given."""

from types import SimpleNamespace

from twisted.internet.defer import succeed

from sora.admin.commands import extract
from tests.unit.admin.cli_case import CliTestCase


class ExtractCommandTests(CliTestCase):
    def run_extract(self, counts: list[tuple[int, int]], *options: str) -> tuple[int, str]:
        self.patch(extract, "_POLL_INTERVAL", 0)
        self.pages = {0: 7, 7: None}
        self.storage.store.texts = SimpleNamespace(
            count_waiting_attachments=lambda: succeed(counts.pop(0)),
            queue_attachments=lambda after: succeed(self.pages.pop(after)),
        )
        result = self.admin("extract", *options, "-c", str(self.config))
        self.assertEqual(counts, [])
        return result.exit_code, result.output

    def test_all_mail_is_queued_and_waited_for(self) -> None:
        code, output = self.run_extract([(2, 0), (1, 0), (0, 0)], "--all")
        self.assertEqual((code, self.pages), (0, {}))
        self.assertIn("no attachments wait", output)

    def test_failed_bodies_end_the_command_with_an_error(self) -> None:
        code, output = self.run_extract([(2, 0), (1, 1)])
        self.assertEqual((code, len(self.pages)), (1, 2))
        self.assertIn("1 bodies have failed", output)

    def test_no_progress_ends_the_command_with_the_reason(self) -> None:
        code, output = self.run_extract([(2, 0)], "--patience", "0")
        self.assertEqual(code, 1)
        self.assertIn("attachments.enabled", output)
