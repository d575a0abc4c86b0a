"""`sora-admin migrate-dovecot`, with a doveadm that answers as the real one does."""

import os

from twisted.internet.defer import maybeDeferred

from sora.storage.disk.file_threads import FileThreads
from tests.unit.admin.cli_case import USER, CliTestCase

DOVEADM = """#!/bin/sh
case "$*" in
*"user nobody@example.com" | *"user {user}") printf 'field\\tvalue\\nhome\\t/home/user\\nmail\\tmdbox:~/mdbox\\n' ;;
*"-f tab mailbox status"*) printf 'mailbox\\tmessages\\tvsize\\nINBOX\\t2\\t72\\nWork\\t1\\t36\\n' ;;
*"user *") printf 'former@example.com\\n{user}\\n' ;;
"config "*) ;;
*) exit 64 ;;
esac
"""


class DryRunTests(CliTestCase):
    """What a first pass would do, before Dovecot has copied anything."""

    def setUp(self) -> None:
        super().setUp()
        program = self.folder / "doveadm"
        program.write_text(DOVEADM.format(user=USER))
        program.chmod(0o755)
        self.patch(os, "environ", {**os.environ, "PATH": f"{self.folder}:{os.environ['PATH']}"})
        self.patch(FileThreads, "run", lambda _, function, *args: maybeDeferred(function, *args))
        self.words = ("migrate-dovecot", "-c", str(self.config), "--dry-run", "--staging", str(self.folder))

    def test_migration_dry_run_asks_doveadm_for_the_message_count_of_an_mdbox(self) -> None:
        self.create()
        result = self.admin(*self.words, "--user", USER)
        self.assertEqual(result.exit_code, 0, result.output)
        self.assertIn("3 messages (108 bytes) in 2 mailboxes would be copied\n", result.stdout)
        self.assertIn("messages: 3 at the source, 0 here, 0 left out, 3 missing\n", result.stdout)
        self.assertIn(f"note: {self.folder}/{USER}: Dovecot copies the mail there before", result.stderr)

    def test_former_person_is_not_copied_into_the_account_that_has_her_address_as_an_alias(self) -> None:
        self.create()
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "former@example.com")
        for options in (("--all",), ("--user", "Former@example.com"), ("--user", USER, "--user", "former@example.com")):
            result = self.admin(*self.words, *options)
            self.assertEqual((result.exit_code, result.stdout), (1, ""))
            self.assertIn(f"former@example.com (Dovecot), {USER} (Dovecot) would share", result.stderr)
        self.assertIn("would be copied", self.run_ok(*self.words, "--user", USER))

    def test_user_is_copied_into_an_account_that_was_renamed(self) -> None:
        self.create()
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "new@example.com")
        self.run_ok("accounts", "update", "--email", "new@example.com", "--make-primary")
        self.assertIn("would be copied", self.run_ok(*self.words, "--user", USER))

    def test_dovecot_migration_reports_a_missing_target_account(self) -> None:
        result = self.admin(*self.words, "--user", "nobody@example.com")
        self.assertEqual(result.exit_code, 1, result.output)
        self.assertRegex(result.stderr, "nobody@example.com: .*no account has this address")
