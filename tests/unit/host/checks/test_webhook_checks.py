"""The doctor's warnings about receivers of webhooks."""

import re
import shlex

import attrs

from sora.host.checks.webhook_checks import compare_receivers
from tests.unit.host.checks.healthy_service import DoctorTestCase


class WebhookCheckTests(DoctorTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.run_command("webhooks add crm http://crm.example/")

    def run_command(self, line: str) -> None:
        self.run_ok(*shlex.split(line), "-c", str(self.config))

    def test_advice_for_a_paused_receiver_resumes_it(self) -> None:
        self.run_command("webhooks set crm --pause")
        [finding] = self.examine("webhooks")
        self.run_command(re.findall("`sora-admin (.*?)`", finding.next_step)[0])
        self.assertEqual(self.examine("webhooks"), [])

    def test_waiting_event_is_a_warning_after_an_hour(self) -> None:
        self.create("new@example.org")
        self.assertEqual(self.examine("webhooks"), [])
        self.storage.store.sql("UPDATE webhook_events SET at = at - interval '61 minutes'")
        self.assertIn("more than an hour behind; waiting events: 1", self.examine("webhooks")[0].text)

    def test_dropped_events_are_a_warning_for_a_week(self) -> None:
        sql = self.storage.store.sql
        sql("INSERT INTO webhook_failures SELECT id, 0, NULL, NULL, 3, pg_catalog.now() FROM webhooks")
        self.assertIn("dropped after webhooks.max_age: 3", self.examine("webhooks")[0].text)
        sql("UPDATE webhook_failures SET dropped_at = dropped_at - interval '8 days'")
        self.assertEqual(self.examine("webhooks"), [])

    def test_cells_that_lack_a_receiver_or_differ_in_more_than_its_secret_are_named(self) -> None:
        [crm] = self.successResultOf(self.storage.store.webhooks.list_receivers())
        same, other = attrs.evolve(crm, secrets=("own",)), attrs.evolve(crm, domains=("example.org",))
        [finding] = compare_receivers({"one": [], "two": [crm], "three": [same], "four": [other]})
        self.assertEqual(finding.text, "the webhook crm of two is missing or different in one, four")
