"""`sora-admin webhooks`."""

from tests.unit.admin.cli_case import CliTestCase

URL = "https://crm.example/hidden"


class WebhookCommandTests(CliTestCase):
    def run_webhooks(self, line: str, stdin: str | None = None) -> str:
        return self.run_ok("webhooks", *line.split(), "-c", str(self.config), stdin=stdin)

    def test_add_reads_the_url_from_standard_input_and_prints_only_the_secret(self) -> None:
        secret = self.run_webhooks("add crm -", stdin=f"{URL}\r\n")
        self.assertEqual(self.storage.store.sql("SELECT url, secret FROM webhooks"), [(URL, secret.strip())])

    def test_url_is_not_in_the_audit_log(self) -> None:
        for line in (f"add crm {URL}", f"set crm --url {URL}", "remove crm"):
            self.run_webhooks(line)
        records = str(self.storage.store.sql("SELECT e::text FROM audit_events AS e"))
        self.assertIn("webhooks set", records)
        self.assertNotIn("hidden", records)

    def test_list_shows_the_waiting_events_their_age_and_the_last_error(self) -> None:
        self.run_webhooks(f"add crm {URL} --type account.changed --domain example.com")
        self.run_webhooks("set crm --pause")
        self.run_webhooks("set crm --new-secret")
        self.create()
        self.storage.store.sql("INSERT INTO webhook_failures SELECT id, 1, 'cannot connect', now(), 2 FROM webhooks")
        self.clock.advance(90)
        self.assertRegex(
            self.run_webhooks("list"),
            r"crm  https://crm.example  paused\n +gets: +account.changed of example.com\n"
            r" +waiting: +1 event, the oldest for 0:01:30\n +last error: .* cannot connect\n +dropped: +2 events\n",
        )
