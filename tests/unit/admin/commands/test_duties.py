"""The commands for blocked senders, outside forwards, the list of accounts, names, replies and signatures."""

import json
import re
import shlex

from click.testing import Result

from sora.mail.delivery.delivery_tracer import DeliveryTracer
from tests.support.long import long_test
from tests.unit.admin.cli_case import CONFIG, CliTestCase
from tests.unit.servers.admin_api import api_case

ANN, TEAM = "ann@example.org", "support@example.org"


class DutyCommandTests(CliTestCase):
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

    def test_sender_is_blocked_listed_and_unblocked(self) -> None:
        self.assertIn(
            "blocked eve@x.example", self.run_words("senders block 'Eve <Eve@x.example>' --domain example.org").stdout
        )
        self.assertEqual(self.run_words("senders list --domain example.org").stdout.split()[0], "eve@x.example")
        self.assertIn(
            "has no entry x.example", self.run_words("senders unblock x.example --domain example.org", 1).stderr
        )
        self.run_words("senders unblock eve@x.example --domain example.org")
        self.assertIn("eve@x.example", self.run_words("audit --action unblock").stdout)

    def test_file_of_senders_is_blocked_except_for_its_bad_lines_which_are_named(self) -> None:
        file, names = self.folder / "senders.txt", [f"spam{number}.example" for number in range(1_200)]
        block = f"senders block --domain example.org --file {file}"
        file.write_text("\n".join(["top", "a b", "good.example", ANN, *(f"Kim{one}kim@x.example" for one in ",;:")]))
        result = self.run_words(f"{block} --top-level", 1)
        self.assertEqual(result.stdout, "blocked 1 sender for example.org\n")
        for cause in (":1: top: ", ":2: a b: ", ":4: .*own mail", "(:[567]: Kim.*column.*\n.*){3}6 lines skipped"):
            self.assertRegex(result.stderr, cause)
        listed = self.run_words("senders list --domain example.org --json").stdout
        self.assertEqual(json.loads(listed)["sender"], "good.example")
        file.write_text("\r\n".join(["\ufeff# A list", "", *names, " @Spam1.example  # again", '"a#b,c"@x.example']))
        self.assertEqual(self.run_words(block).stdout, "blocked 1,201 senders for example.org\n")
        self.assertIn("blocked already: 1,201", self.run_words(block).stdout)

    def test_ban_names_the_forwards_that_go_on_and_the_list_of_accounts_shows_them(self) -> None:
        self.run_words(f"forwards add {ANN} out@example.net")
        self.assertIn(f"end-outside {ANN}", self.run_words("forwards forbid-outside example.org").stderr)
        self.assertRegex(self.run_words("accounts list").stdout, r"no quota +not since [-\d]+ +mail leaves by forward")
        self.assertEqual(
            json.loads(self.run_words("accounts list --json").stdout)["details"]["mail_leaves_by"], ["forward"]
        )
        self.run_words(f"forwards end-outside {ANN}")
        self.assertRegex(
            self.run_words("accounts list --csv").stdout,
            rf"deleted_storage,protocols_off\s+{ANN},,active,0,0,none,,\S+,no,,no,0",
        )

    def test_explanation_follows_the_ban_and_the_rule_for_spam(self) -> None:
        script, message = self.folder / "main.sieve", self.folder / "spam.eml"
        script.write_text('redirect "out@example.net"; discard;')
        message.write_text("X-Spam: Yes\n\nBuy\n")
        self.run_words("forwards forbid-outside example.org")
        output = self.run_words(f"sieve explain --email {ANN} --script {script} {message} --json").stdout
        filed, unsent = json.loads(output)["actions"]
        self.assertRegex(f"{filed} {unsent}", r"^file into .Junk .* not sent, because the domain forbids")
        self.assertIn(
            "nothing will be sent to out@", self.run_words(f"sieve put --email {ANN} --activate {script}").output
        )
        self.assertNotIn("sends to", self.run_words("forwards list").stdout)

    def test_accounts_are_listed_although_a_script_of_the_server_is_missing(self) -> None:
        script = self.folder / "main.sieve"
        script.write_text('redirect "out@example.net";')
        self.run_words(f"sieve put --email {ANN} --activate {script}")
        self.config.write_text(f'{self.config.read_text()}[sieve]\nbefore = ["{self.folder}/missing.sieve"]\n')
        result = self.run_words("accounts list")
        self.assertIn("mail leaves by script", result.stdout)
        self.assertIn("a script of the server is invalid", result.stderr)

    def test_own_table_is_imported_with_its_states(self) -> None:
        for address in ("off@example.org", "gone@example.org"):
            self.create(address)
        for words in (
            "accounts update --email off@example.org --status suspended",
            "accounts leave --email gone@example.org --yes",
            f"teams create {TEAM} {ANN}",
            f"forwards add all@example.org {ANN}",
        ):
            self.run_words(words)
        table = self.folder / "accounts.csv"
        table.write_text(self.run_words("accounts list --csv").stdout.replace("@example.org", "@example.com"))
        result = self.run_words(f"accounts import {table} --make-up-passwords", 1)
        self.assertIn("all@example.com: it is a list", result.stderr)
        rows = self.run_words("accounts list --csv --domain example.com").stdout.splitlines()[1:]
        self.assertEqual([row.split(",")[2] for row in rows], ["active", "left", "suspended", "team"])

    def test_refused_import_prints_no_hash(self) -> None:
        file = self.folder / "accounts.txt"
        for hash in ("{SHA512-CRYPT}$6$salt$secret", "$2y$05$secret", "secret" * 6):
            for command, text in (
                ("import-passwd", f"bob@example.org|{hash}"),
                ("import", f"email\nbob@example.org {hash}"),
                ("import", f"email,status\n{hash},active\nbob@example.org,{hash}"),
            ):
                file.write_text(text)
                self.assertNotIn("secret", self.run_words(f"accounts {command} {file}", 1).output)

    def test_new_reply_takes_over_nothing_of_an_earlier_absence(self) -> None:
        reply = f"accounts auto-reply {ANN}"
        self.assertIn(
            "until 2099-01-01", self.run_words(f"{reply} --text Away --subject Old --until 2099-01-01").stdout
        )
        self.assertIn("is on from now until it is ended", self.run_words(f"{reply} --text Ill").stdout)
        self.assertIn("is off", self.run_words(f"{reply} --off").stdout)
        self.assertEqual(self.storage.store.sql("SELECT enabled, subject, text FROM vacations"), [(False, "", "Ill")])
        self.run_words(reply, 2)
        self.assertNotIn("Ill", self.run_words("audit --json").stdout)

    def test_account_that_becomes_a_team_loses_its_signature(self) -> None:
        self.create(TEAM)
        store = self.storage.store
        account = self.successResultOf(store.accounts.read_account(TEAM)).id
        [identity] = self.successResultOf(store.identities.list_identities(account))
        self.successResultOf(
            store.identities.set_identity(account, identity.id, identity.settings.with_signature("Kim"))
        )
        self.run_words(f"teams create {TEAM} {ANN} --existing")
        self.assertNotIn("Kim", self.run_words(f"teams signature {TEAM}").output)

    def test_name_and_a_teams_signature_are_set_and_recorded(self) -> None:
        self.assertIn("writes as Ann Bär", self.run_words(f"accounts set-name {ANN} --name 'Ann Bär'").stdout)
        self.run_words(f"teams create {TEAM} {ANN}")
        self.run_words(f"teams signature {TEAM} --set 'Support\nExample Ltd'")
        self.assertEqual(self.run_words(f"teams signature {TEAM}").stdout, "Support\nExample Ltd\n")
        self.assertIn("has no signature", self.run_words(f"teams signature {TEAM} --set ''").stdout)
        self.assertEqual(self.run_words(f"audit --account {TEAM}").stdout.count("teams signature"), 2)
        self.assertIn("team", self.run_words(f"teams signature {ANN} --set x", 1).stderr)
