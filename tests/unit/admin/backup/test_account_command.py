"""What `restore --email` prints and asks."""

import io
import json
import os
import sys
from typing import Any

import click
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.admin.backup.account_command import AccountCommand
from sora.admin.terminal import TerminalProgress
from sora.recovery.errors import BackupFailed
from sora.recovery.restore.mail_restore import AccountRestoreResult, MailboxOutcome

ANN = "ann@example.org"
RESULT = AccountRestoreResult(ANN, messages=2, mailboxes=[MailboxOutcome("Work", "Job", False, 2, 0, {"Old": 1})])
LINE = f"{ANN}, Work: 2 messages would be added to Job; 1 message would stay in Old\n"


def make_command(*, as_json: bool = False, **options: Any) -> AccountCommand:
    defaults = {"emails": (ANN,), "into": None, "mailboxes": (), "flags_only": False, "dry_run": False, "yes": False}
    return AccountCommand.from_options(defaults | options, as_json=as_json)


class AccountCommandTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock: Any = Clock()
        self.out = io.StringIO()
        reading, self.keyboard = os.pipe()
        self.addCleanup(os.close, self.keyboard)
        terminal = self.enterContext(os.fdopen(reading))
        self.patch(terminal, "isatty", lambda: True)
        for name, stream in (("stdin", terminal), ("stdout", self.out), ("stderr", io.StringIO())):
            self.patch(sys, name, stream)

    def show(self, result: AccountRestoreResult = RESULT, **options: Any) -> Any:
        wishes = make_command(mailboxes=("Work",), **options).make_wishes(self.clock, TerminalProgress("restore"))
        return aio.start(wishes.approve([result]))

    def test_restore_of_a_mailbox_shows_its_changes_and_goes_on_only_after_yes(self) -> None:
        for answer in (b"y\n", b"\n"):
            question = self.show()
            self.assertNoResult(question)
            os.write(self.keyboard, answer)
            self.clock.advance(1)
            self.successResultOf(question) if answer == b"y\n" else self.failureResultOf(question, BackupFailed)
        self.assertEqual(self.out.getvalue(), LINE * 2)

    def test_restore_skips_its_question_with_yes_without_changes_and_without_a_terminal(self) -> None:
        self.successResultOf(self.show(yes=True, as_json=True))
        self.successResultOf(self.show(AccountRestoreResult(ANN)))
        self.assertEqual(self.out.getvalue(), "")
        self.patch(sys, "stdin", io.StringIO())
        self.successResultOf(self.show())

    def test_restore_of_a_whole_account_prints_one_line_and_asks_nothing(self) -> None:
        self.assertIsNone(make_command().make_wishes(self.clock, TerminalProgress("restore")).approve)
        make_command().report_results([RESULT])
        self.assertEqual(self.out.getvalue(), f"{ANN}: 2 messages restored, 0 present already\n")

    def test_dry_run_prints_each_mailbox_as_text_or_json(self) -> None:
        make_command(dry_run=True).report_results([RESULT])
        make_command(dry_run=True, as_json=True).report_results([RESULT])
        first, summary, values = self.out.getvalue().splitlines(keepends=True)
        self.assertEqual((first, summary), (LINE, f"{ANN}: 2 messages would be restored, 0 present already\n"))
        self.assertEqual(json.loads(values)["mailboxes"][0]["elsewhere"], {"Old": 1})

    def test_options_for_accounts_are_refused_without_email(self) -> None:
        for option in ({"flags_only": True}, {"mailboxes": ("Work",)}, {"into": ANN}):
            self.assertRaises(click.UsageError, make_command, emails=(), **option)
