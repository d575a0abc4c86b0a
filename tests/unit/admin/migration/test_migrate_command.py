"""`sora-admin migrate-dovecot`, with a doveadm that answers as the real one does."""

import os

from twisted.internet.defer import maybeDeferred

from sora.storage.disk.file_threads import FileThreads
from tests.unit.admin.cli_case import USER, CliTestCase

DOVEADM = """#!/bin/sh
case "$*" in
*"user nobody@example.com" | *"user {user}") printf 'field\\tvalue\\nhome\\t/home/user\\nmail\\tmdbox:~/mdbox\\n' ;;
*"-f tab mailbox status"*) printf 'mailbox\\tmessages\\tvsize\\nINBOX\\t2\\t72\\nWork\\t1\\t36\\n' ;;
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

    def test_dovecot_migration_reports_a_missing_target_account(self) -> None:
        result = self.admin(*self.words, "--user", "nobody@example.com")
        self.assertEqual(result.exit_code, 1, result.output)
        self.assertRegex(result.stderr, "nobody@example.com: .*no account has this address")
