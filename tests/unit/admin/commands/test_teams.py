"""`sora-admin teams` and `send-as`."""

from click.testing import Result

from tests.unit.admin.cli_case import CONFIG, CliTestCase

TEAM, ANN, BOB, GROUP = "support@example.org", "ann@example.org", "bob@example.org", "$sales@example.org"


class TeamCommandTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.config.write_text(f"{CONFIG}[shared_mailboxes]\nenabled = true\n")
        self.create(ANN)
        self.create(BOB)

    def run_words(self, words: str, exit_code: int = 0) -> Result:
        result = self.admin(*words.split(), "-c", str(self.config))
        self.assertEqual(result.exit_code, exit_code, result.output)
        return result

    def test_team_is_created_changed_listed_and_dissolved(self) -> None:
        created = self.run_words(f"teams create {TEAM} {ANN} --name Support").stdout
        self.assertEqual(created, f"{TEAM} is a team mailbox\nmembers: {ANN}\nmay send: {ANN}\n")
        self.run_words(f"groups create --group {GROUP}")
        self.run_words(f"groups add --group {GROUP} --email {ANN}")
        self.run_words(f"teams add {TEAM} {GROUP}")
        self.assertIn(f"{ANN} may still send as {TEAM}", self.run_words(f"teams remove {TEAM} {ANN}").stderr)
        self.assertEqual(self.run_words("teams list").stdout.split(), [TEAM, GROUP])
        self.assertIn(f"members: {GROUP}", self.run_words(f"teams show {TEAM}").stdout)
        self.assertIn(f"members={GROUP}", self.run_words(f"audit --account {TEAM}").stdout)
        self.run_words(f"teams dissolve {TEAM} --yes")
        self.assertEqual(self.run_words("teams list --json").stdout, "")

    def test_leaving_of_the_last_active_member_is_reported(self) -> None:
        self.run_words(f"teams create {TEAM} {ANN} {BOB}")
        self.run_words(f"accounts update --email {BOB} --status suspended")
        self.assertIn(f"may send: {ANN}\n", self.run_words(f"teams show {TEAM}").stdout)
        warning = f"nobody reads the mail of the team {TEAM}"
        self.assertIn(warning, self.run_words(f"accounts leave --email {ANN} --yes").stderr)
        self.assertIn(warning, self.run_words(f"teams show {TEAM}").stderr)
        self.run_words(f"accounts update --email {BOB} --status active")
        self.assertEqual(self.run_words(f"teams show {TEAM}").stderr, "")

    def test_list_cannot_be_a_member_and_neither_a_list_nor_a_team_gets_the_folders_of_a_leaver(self) -> None:
        everybody = "all@example.org"
        self.run_words(f"forwards add {everybody} {BOB}")
        self.run_words(f"teams create {TEAM} {BOB}")
        for words in (f"teams add {TEAM} {everybody}", f"send-as grant {ANN} {everybody}"):
            self.assertIn("is a list", self.run_words(words, 1).stderr)
        for successor in (everybody, TEAM):
            words = f"accounts leave --email {ANN} --successor {successor} --open-folders --yes"
            self.assertIn("nobody signs in as", self.run_words(words, 1).stderr)

    def test_group_that_the_shell_has_cut_is_refused_with_a_hint(self) -> None:
        self.assertIn("in quotes", self.run_words(f"teams create {TEAM} @example.org", 2).stderr)

    def test_forward_of_a_suspended_account_warns_that_its_members_cannot_send(self) -> None:
        self.run_words(f"forwards add {BOB} {ANN}")
        self.run_words(f"forwards set {BOB} --members-may-send")
        self.assertNotIn("nobody can send", self.run_words(f"forwards show {BOB}").stderr)
        self.run_words(f"accounts update --email {BOB} --status suspended")
        self.assertIn("nobody can send", self.run_words(f"forwards show {BOB}").stderr)
        self.assertLessEqual(self.reactor_runs, 1)

    def test_right_to_send_is_granted_listed_and_revoked(self) -> None:
        self.assertEqual(self.run_words(f"send-as grant {ANN} {BOB}").stdout, f"may send as {ANN}: {BOB}\n")
        self.assertEqual(self.run_words(f"send-as list {ANN}").stdout.split(), [BOB])
        self.assertEqual(self.run_words(f"send-as revoke {ANN} {BOB}").stdout, f"may send as {ANN}: nobody else\n")
