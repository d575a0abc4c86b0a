"""`sora-admin audit` and `sora-admin messages trace`."""

import csv
import io
import json
import shlex
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from twisted.internet.defer import fail

from sora.admin.command_audit import find_caller
from sora.core.errors import DatabaseUnavailable, NoSuchAccount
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

    def test_record_of_a_command_has_the_operations_that_it_has_called(self) -> None:
        self.command("accounts", "update", "--email", USER, "--password", "geheim", "--add-alias", "a@example.com")
        event = self.events()[0]
        called = {one["name"]: one["values"] for one in event["operations"]}
        self.assertEqual((event["action"], called["add_alias"]["alias"]), ("accounts update", "a@example.com"))
        self.assertEqual(called["update_account"], {"email": USER, "password": None})

    def test_search_by_domain_finds_the_commands_about_its_organisation(self) -> None:
        self.assertIn("example.com is a customer", self.command("organisations", "set-default", "--owner", "customer"))
        self.command("organisations", "create", "new.example")
        shown = json.loads(self.command("organisations", "set", "new.example", "--owner", "operator", "--json"))
        self.assertFalse(shown["is_customer"])
        self.assertEqual(
            [one["organisation"] for one in self.events("--domain", "new.example")], [shown["permanent_id"]] * 2
        )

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

    def run_recorded(self, words: str, code: int = 0) -> tuple[str, int]:
        """Run a command, and return the detail and the status of the latest record."""
        self.command(*shlex.split(words), code=code)
        [event] = self.events("--limit", "1")
        return event["detail"], event["status"]

    def test_record_has_the_given_options(self) -> None:
        for words, detail in (
            ("second-factor require example.com", "domain=example.com"),
            ("second-factor require example.com --off", "domain=example.com off=True"),
            ("organisations set example.com --max-accounts 50", "domain=example.com max_accounts=50"),
            ("organisations set example.com --colleagues", "domain=example.com strangers=False"),
            (f"accounts update --email {USER} --add-alias a@example.com", "added=a@example.com"),
            (f"accounts update --email {USER} --quota none --json", "quota=none"),
            ("credentials delete --email a@example.com --yes", "email=a@example.com"),
            (f"accounts delete --email {USER} --yes --purge", "purge=True"),
        ):
            self.assertEqual(self.run_recorded(words), (detail, 200))

    def test_values_keep_their_published_spelling_and_order(self) -> None:
        for words, detail in (
            ("mailboxes create --mailbox 'Old projects, 2020'", "mailbox=Old projects, 2020"),
            ("accounts update --password 'very geheim' --status active", "status=active password"),
            ("accounts update --password-stdin", "password"),
            ("sieve activate", "name=main"),
            ("messages restore --since 2020-01-01T00:00:00Z", "since=2020-01-01 00:00:00+00:00"),
        ):
            self.admin(*shlex.split(words), "--email", USER, stdin="very geheim")
            self.assertEqual(self.events("--limit", "1")[0]["detail"], detail)

    def test_value_neither_poses_as_a_parameter_nor_shows_the_password_of_a_url(self) -> None:
        for reason, recorded in (("a purge=True", "a purge%3DTrue"), ("S3+https://a:geheim@b/c", "S3+https://b/c")):
            words = f"accounts hold --email {USER} --reason '{reason}'"
            self.assertEqual(self.run_recorded(words), (f"reason={recorded}", 200))

    def test_refused_command_is_marked(self) -> None:
        self.assertEqual(self.run_recorded(f"accounts create --email {USER} --no-password", 1)[1], 409)
        self.assertEqual(self.run_recorded("accounts delete --email no@example.com --yes", 1), ("", 404))
        self.assertIn("accounts delete: no@example.com; refused (404)", self.command("audit"))
        # This command goes on after the refusal.
        self.assertEqual(self.run_recorded("relay delete 7", 1), ("ids=7", 422))

    def test_command_that_is_refused_after_a_change_is_marked_as_incomplete(self) -> None:
        self.patch(type(self.storage.store.quotas), "update_limits", lambda *_: fail(NoSuchAccount("it was purged")))
        words = f"accounts update --email {USER} --add-alias a@example.com --quota 1gb"
        self.assertEqual(self.run_recorded(words, 1)[1], 207)

    def test_command_succeeds_and_stays_unfinished_if_its_outcome_cannot_be_written(self) -> None:
        def refuse(*_: Any) -> Any:
            return fail(DatabaseUnavailable("the database is away"))

        self.patch(type(self.storage.store.audit_trail), "end_event", refuse)
        self.assertEqual(self.run_recorded("second-factor require example.com")[1], 102)

    def test_dry_run_is_not_recorded(self) -> None:
        self.command("uploader", "resolve", "--dry-run")
        self.assertEqual([event["action"] for event in self.events()], ["accounts create"])

    def test_import_leaves_a_record_for_each_account(self) -> None:
        table = self.folder / "people.csv"
        table.write_text(f"email,password\nbob@example.com,very geheim\n{USER},very geheim\n")
        self.command("accounts", "import", str(table))
        [event] = self.events("--account", "bob@example.com")
        self.assertEqual((event["action"], event["who"], event["status"]), ("create account", find_caller(), 201))
        self.assertEqual(self.events("--action", "accounts import")[0]["status"], 200)
        self.assertNotIn("geheim", self.command("audit"))

    def test_filter_finds_an_action_under_all_its_names(self) -> None:
        for action in ("create account", "create profile", "set quota", "add alias"):
            self.write(action=action)
        self.write(action="accounts update", detail="added=a@example.com")
        self.write(action="accounts update", detail="removed=added@example.com")
        names = ["create profile", "create account", "accounts create"]
        for name in names:
            self.assertEqual([event["action"] for event in self.events("--action", name)], names)
        self.assertEqual([one["detail"] for one in self.events("--action", "add alias")], ["added=a@example.com", ""])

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
            self.assertLessEqual(self.reactor_runs, 1)
            self.assertEqual(first, f"1970-01-11 12:00:00 4VfX from <eve@example.net> to {USER}: refused: no")
            self.assertEqual(second, "    filter: refuse: no (main:3)")
        fields = json.loads(self.command("messages", "trace", "--queue-id", "4VfX", "--json"))
        self.assertEqual((fields["outcome"], fields["now"], fields["removed"]), ("refused", [], None))
        self.command("messages", "trace", "--queue-id", "x", code=1)
        self.command("messages", "trace", code=2)


class RunningServerAuditTests(AuditTests, RunningServerTestCase):
    """The audit trail, by way of the server."""
