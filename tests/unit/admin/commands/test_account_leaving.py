"""Tests of `sora-admin accounts leave`, and of what other commands say about leavers and lost devices."""

from tests.unit.admin.cli_case import USER, CliTestCase

OTHER, GONE, LIST = "other@example.com", "gone@example.com", "list@example.com"


class LeaveCommandTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.create()
        self.create(OTHER)

    def test_command_says_where_new_mail_goes_and_which_list_reaches_nobody(self) -> None:
        self.run_ok("forwards", "set", LIST, USER)
        result = self.admin("accounts", "leave", "--email", USER, "--successor", OTHER, "--yes")
        self.assertEqual(result.stdout, f"{USER} has left; new mail goes to {OTHER}\n")
        self.assertIn(f"{LIST} reaches nobody", result.stderr)
        self.assertRegex(self.run_ok("accounts", "show", "--email", USER), "state: +left")

    def test_command_names_forwards_and_addresses_of_the_domain_that_no_successor_takes(self) -> None:
        self.create(GONE)
        self.run_ok("forwards", "set", GONE, USER)
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "postmaster@example.com")
        leave = ("accounts", "leave", "--email", USER, "--yes")
        self.assertEqual(self.admin(*leave, "--successor", OTHER).stderr, "")
        self.assertRegex(self.admin(*leave, "--refuse").stderr, f"{GONE} forwards to .*\n.* postmaster@example.com")

    def test_forward_of_a_list_member_points_to_the_leave_command(self) -> None:
        self.run_ok("forwards", "set", LIST, USER)
        self.assertIn("accounts leave", self.admin("forwards", "set", USER, OTHER).stderr)

    def test_command_for_a_namesake_warns_of_the_leaver(self) -> None:
        self.run_ok("accounts", "leave", "--email", USER, "--yes")
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", GONE)
        self.run_ok("accounts", "update", "--email", GONE, "--make-primary", "--remove-alias", USER)
        self.run_ok("accounts", "update", "--email", OTHER, "--add-alias", USER)
        self.assertEqual(self.admin("accounts", "show", "--email", USER).exit_code, 1)
        self.run_ok("accounts", "update", "--email", USER, "--make-primary")
        result = self.admin("accounts", "show", "--email", USER)
        self.assertEqual((result.exit_code, GONE in result.stderr), (0, True))
        self.assertIn(GONE, self.run_ok("accounts", "list", "--search", USER))

    def test_command_for_an_alias_that_a_deleted_account_had_is_refused(self) -> None:
        self.run_ok("accounts", "delete", "--email", USER, "--yes")
        self.run_ok("accounts", "update", "--email", OTHER, "--add-alias", USER)
        grant = ("acl", "grant", "--mailbox", "INBOX", "--identifier", "anyone", "--rights", "read")
        for command in (("accounts", "show"), grant, ("export-maildir", "--path", self.mktemp())):
            result = self.admin(*command, "--email", USER)
            self.assertEqual(result.exit_code, 1, command)
            self.assertRegex(result.output, f"{USER} names {OTHER} now; .*deleted-")

    def test_reset_of_second_factors_names_the_app_passwords_that_stay(self) -> None:
        self.assertEqual(self.admin("second-factor", "reset", USER, "--yes").stderr, "")
        self.run_ok("credentials", "add", USER, "--name", "phone")
        self.assertIn("still open the account: phone", self.admin("second-factor", "reset", USER, "--yes").stderr)
