"""The base of the tests of commands on a host with a relay and with sharing."""

import shlex

from click.testing import Result

from sora.mail.delivery.delivery_tracer import DeliveryTracer
from tests.unit.admin.cli_case import CONFIG, CliTestCase
from tests.unit.servers.admin_api import api_case

ANN, TEAM = "ann@example.org", "support@example.org"


class RelayingCliCase(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        relay = '[relay]\ntype = "smtp"\nsmtp_host = "127.0.0.1:9"\n'
        self.config.write_text(f"{CONFIG}{relay}[shared_mailboxes]\nenabled = true\n")
        self.create(ANN)

    def run_words(self, words: str, exit_code: int = 0) -> Result:
        result = self.admin(*shlex.split(words), "-c", str(self.config))
        self.assertEqual(result.exit_code, exit_code, result.output)
        return result

    def deliver_traced_message(self) -> None:
        api = api_case.ApiTestCase()
        api.serve_store(self.storage.store)
        api.services.deliverer._tracer = DeliveryTracer(self.storage.store.deliveries, self.clock)
        message = "From: eve@x.example\r\nSubject: Pay\r\n\r\nnow\r\n"
        api.call_ok("POST", "/mail/deliver", {"recipients": [ANN], "from": "eve@x.example", "message": message})
        self.clock.advance(1)
