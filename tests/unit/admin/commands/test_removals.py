"""The commands that remove delivered mail from all accounts."""

import json
import re

from sora.mail.delivery.delivery_tracer import DeliveryTracer
from tests.support.long import long_test
from tests.unit.admin.commands.relaying_case import ANN, RelayingCliCase
from tests.unit.servers.admin_api import api_case


class RemovalCommandTests(RelayingCliCase):
    def test_removal_without_a_running_server_starts_one_reactor_and_leaves_one_record(self) -> None:
        self.deliver_traced_message()
        [group] = json.loads(self.run_words("messages remove --sender x.example --json").stdout)["groups"]
        removal = f"messages remove --sender x.example --group {group['id']}"
        self.assertIn("Aborted", self.run_words(removal, 1).stderr)
        self.assertIn("removed 1 copy", self.run_words(f"{removal} --yes").stdout)
        self.assertEqual(self.reactor_runs, 1)
        events = map(json.loads, self.run_words("audit --json").stdout.splitlines())
        self.assertEqual([one["status"] for one in events if group["id"] in one["detail"]], [200, 422])

    @long_test
    def test_campaign_of_200_copies_goes_by_one_id_beside_the_partners_mail(self) -> None:
        api = api_case.ApiTestCase()
        api.serve_store(self.storage.store)
        api.services.deliverer._tracer = DeliveryTracer(self.storage.store.deliveries, self.clock)

        def deliver(sender: str, subject: str) -> None:
            message = f"From: billing@partner.example\r\nSubject: {subject}\r\n\r\nPay\r\n"
            api.call_ok("POST", "/mail/deliver", {"recipients": [ANN], "from": sender, "message": message})
            self.clock.advance(1)

        for number in range(200):
            deliver(f"{number}@mailer.example", f"Order {number}")
        deliver("billing@partner.example", "Invoice")
        command = "messages remove --sender billing@partner.example --since 2h"
        shown = self.run_words(command)
        self.assertIn("in all: 201 copies in 201 groups and 1 account", shown.stdout)
        [everything], real = (
            re.findall(r"--group (all-[\w.-]+)", shown.stderr),
            re.findall(r"group (\S+):", shown.stdout)[-1],
        )
        deliver("later@mailer.example", "Order")
        self.run_words(f"{command} --group {everything} --except 12345678-0 --yes", 1)
        done = self.run_words(f"{command} --group {everything} --except {real} --yes").stdout
        self.assertIn("removed 200 copies", done)
        self.assertIn("in all: 2 copies", self.run_words(command).stdout)
        self.assertEqual(self.run_words(f"messages removals {done.split()[-1]}").stdout.count(ANN), 200)
        self.assertIn("messages removals: id=", self.run_words("audit").stdout)
