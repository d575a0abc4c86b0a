"""`sora-admin audit` and `sora-admin messages trace`."""

import csv
import io
import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from sora.admin.command_audit import find_caller
from sora.storage.interfaces.audit_trail import AuditEvent
from sora.storage.interfaces.deliveries import Delivery, DeliveryFate
from tests.unit.admin.cli_case import USER, CliTestCase
from tests.unit.admin.client.caller_cases import RunningServerTestCase

AT = datetime(1970, 1, 11, 12, tzinfo=UTC)


class AuditTests(CliTestCase):
    """The audit trail and the delivery trace."""

    def setUp(self) -> None:
        super().setUp()
        self.create()

    def command(self, *arguments: str, code: int = 0) -> str:
        result = self.admin(*arguments, "-c", str(self.config))
        self.assertEqual(result.exit_code, code, result.output)
        return result.stdout

    def events(self, *arguments: str) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.command("audit", "--json", *arguments).splitlines()]

    def write(self, **fields: Any) -> None:
        event = AuditEvent(**{"at": AT, "action": "expunge", "who": "bob", "protocol": "imap", **fields})
        self.successResultOf(self.storage.store.audit_trail.write_events([event]))

    def test_admin_changes_are_audited_without_secrets(self) -> None:
        self.command("accounts", "update", "--email", USER, "--password", "geheim", "--add-alias", "a@example.com")
        self.command("accounts", "list")
        self.command("accounts", "show", "--email", USER)
        update, create = self.events()
        self.assertEqual(
            (create["action"], create["who"], create["protocol"]), ("accounts create", find_caller(), "admin")
        )
        self.assertEqual((update["action"], update["email"]), ("accounts update", USER))
        self.assertNotIn("geheim", json.dumps([update, create]))

    def test_audit_log_records_the_path_of_a_file_given_to_an_admin_command(self) -> None:
        script = Path(self.mktemp()).absolute()
        script.write_text("keep;")
        self.command("sieve", "put", "--email", USER, str(script))
        self.assertIn(f"file={script}", self.events()[0]["detail"])

    def test_cli_can_filter_the_audit_log_by_criteria_such_as_user_or_date(self) -> None:
        self.write(email=USER, peer="::1")
        self.write(email="x@example.org", action="sign in")
        self.assertEqual([one["action"] for one in self.events("--who", "bob")], ["sign in", "expunge"])
        for filter in (("--peer", "::1"), ("--protocol", "imap", "--account", USER), ("--action", "expu")):
            self.assertEqual([one["action"] for one in self.events(*filter)], ["expunge"], filter)
        self.assertEqual(len(self.events("--domain", "example.org")), 1)
        self.assertEqual(len(self.events("--limit", "1")), 1)
        self.assertEqual(self.events("--since", "2999-01-01"), [])

    def test_cli_escapes_formulas_and_control_characters_when_it_prints_the_audit_log_as_csv(self) -> None:
        for text in ("=1+1", "+1", "-1", "@x", 'a,b\n"c"', "\x1b[2J"):
            self.write(mailbox=text)
        header, *rows = csv.reader(io.StringIO(self.command("audit", "--csv", "--who", "bob")))
        shown = [row[header.index("mailbox")] for row in rows][::-1]
        self.assertEqual(shown, ["'=1+1", "'+1", "'-1", "'@x", 'a,b "c"', " [2J"])

    def test_csv_has_a_byte_order_mark_and_no_formula_after_a_semicolon(self) -> None:
        self.write(mailbox='a;=1+1; "@b')
        printed = self.command("audit", "--csv", "--who", "bob")
        self.assertEqual(printed[0], "\ufeff")
        self.assertIn("""a;'=1+1; ""'@b""", printed)

    def test_audit_text_output_replaces_control_characters(self) -> None:
        self.write(email=USER, mailbox="In\x1b[2Jbox", uids="1:3", messages=3, peer="192.0.2.7", session="s1")
        line, _ = self.command("audit").splitlines()
        self.assertEqual(
            line, f"1970-01-11 12:00:00 bob [imap 192.0.2.7 s1] expunge: {USER}; In [2Jbox; 3 messages, UID 1:3"
        )

    def test_cli_traces_a_delivery_by_queue_id_or_by_message_id_or_by_recipient(self) -> None:
        account = self.successResultOf(self.storage.store.accounts.read_account(USER)).id
        delivery = Delivery(
            at=AT,
            queue_id="4VfX",
            message_id="1@x",
            sender="eve@example.net",
            recipient=USER,
            account=account,
            address=USER,
            peer="",
            protocol="LMTP",
            fate=DeliveryFate.REFUSED,
            reasons=("refuse: no (main:3)",),
            error="no",
        )
        self.successResultOf(self.storage.store.deliveries.add([delivery]))
        for known in (
            ("--queue-id", "4VfX"),
            ("--message-id", "<1@x>"),
            ("--recipient", USER.replace("@", "+x@")),
            ("--sender", "example.net"),
        ):
            first, second = self.command("messages", "trace", *known).splitlines()
            self.assertEqual(first, f"1970-01-11 12:00:00 4VfX from <eve@example.net> to {USER}: refused: no")
            self.assertEqual(second, "    filter: refuse: no (main:3)")
        fields = json.loads(self.command("messages", "trace", "--queue-id", "4VfX", "--json"))
        self.assertEqual((fields["outcome"], fields["now"], fields["removed"]), ("refused", [], None))
        self.command("messages", "trace", "--queue-id", "x", code=1)
        self.command("messages", "trace", code=2)


class RunningServerAuditTests(AuditTests, RunningServerTestCase):
    """The audit trail, by way of the server."""
