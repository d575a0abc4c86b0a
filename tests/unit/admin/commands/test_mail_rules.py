"""The commands for blocked senders and for the ban of outside forwards."""

import json

from tests.unit.admin.commands.relaying_case import ANN, RelayingCliCase


class MailRuleCommandTests(RelayingCliCase):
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
