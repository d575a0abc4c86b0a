"""Metrics that are counted while dialogs run."""

from twisted.trial import unittest

from sora.core import limits
from sora.core.ids import AccountId
from tests.dialogs import script
from tests.dialogs.every import FOLDER, run_in_memory
from tests.dialogs.script import Dialog
from tests.dialogs.world import MemoryDialogServer
from tests.support.metric_values import read_metric
from tests.support.prepared_body import prepare_body

SERVER = {"protocol": "imap", "server_name": "imap", "hostname": ""}


class MetricsTests(unittest.TestCase):
    async def measure_increase(self, name: str, dialog: str, **labels: str) -> float:
        """Return what one dialog adds to a metric."""
        before = read_metric(name, **labels)
        await run_in_memory("imap", script.read(next((FOLDER / "imap").rglob(f"{dialog}.txt"))), piece=None)
        return read_metric(name, **labels) - before

    async def test_metric_counts_imap_notify_responses_by_type(self) -> None:
        name = "sora_imap_notify_events_sent_total"
        for kind, dialog in (
            ("status", "notify_other_mailboxes"),
            ("list", "notify_mailbox_names"),
            ("fetch", "notify_selected"),
            ("metadata", "notify_metadata"),
        ):
            self.assertGreater(await self.measure_increase(name, dialog, type=kind), 0, kind)
        self.assertEqual(await self.measure_increase(name, "noop_reports_changes", type="status"), 0)

    async def test_peak_memory_use_of_a_finished_session_is_reported_as_a_metric(self) -> None:
        for dialog in ("fetch_sections", "append"):
            self.assertEqual(await self.measure_increase("sora_session_memory_peak_bytes", dialog, **SERVER), 1, dialog)
        self.assertEqual(await self.measure_increase("sora_session_memory_peak_bytes", "list", **SERVER), 0)

    async def test_metric_counts_commands_that_exceed_the_session_memory_limit(self) -> None:
        name = "sora_session_memory_limit_exceeded_total"
        self.assertGreater(await self.measure_increase(name, "fetch_over_session_memory_limit", **SERVER), 0)
        self.assertEqual(await self.measure_increase(name, "append_too_big", **SERVER), 0)

    async def test_metric_counts_messages_whose_text_exceeds_the_size_limit_for_search(self) -> None:
        world = MemoryDialogServer(Dialog("texts", [], {}, (), []))
        name = "sora_large_body_storage_skipped_total"
        for text, more in ((b"short\r\n", 0), (b"word " * (limits.TEXT_MAX // 4), 1)):
            before = read_metric(name)
            await prepare_body(
                world.appender, b"Subject: x\r\n\r\n" + text, account=AccountId(1), address="a@example.org"
            )
            self.assertEqual(read_metric(name) - before, more)
