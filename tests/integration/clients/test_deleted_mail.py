"""Tests of the Recently Deleted mailboxes with real mail clients."""

import imaplib
import tempfile
from contextlib import ExitStack
from pathlib import Path

from twisted.trial import unittest

from tests.integration.clients import corpus, maildirs, oracle
from tests.integration.clients.client_programs import CONFIGURATION, LIMIT, MARK
from tests.integration.clients.oracle import checked
from tests.support.lab import Lab
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.package_resources import share_in_package
from tests.support.programs import run

DELETED_MAILBOX = '"Recently Deleted/INBOX"'


@share_in_package
def get_server(stack: ExitStack) -> Lab:
    """Return a server that shows deleted mail, starting it on first use."""
    return stack.enter_context(Lab("[cleanup]\nshow_deleted = true\n"))


@long_test
class DeletedMailTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.lab = get_server()
        self.account = self.lab.account()
        self.mails = corpus.messages(12)
        oracle.append(self.lab, self.account, self.mails)
        self.client = imaplib.IMAP4("127.0.0.1", self.lab.imap, timeout=60)
        self.addCleanup(self.client.logout)
        checked(self.client.login(self.account.address, self.account.password))
        checked(self.client.select("INBOX"))
        checked(self.client.store("1:5", "+FLAGS.SILENT", r"(\Deleted)"))
        checked(self.client.expunge())

    def restore(self) -> str:
        """Restore the deleted messages of INBOX with `sora-admin`."""
        config = ("--config", str(self.lab.config))
        return self.lab.admin(*config, "messages", "restore", self.account.address, "--mailbox", "INBOX")

    def test_imaplib_reads_deleted_mail_and_copies_it_back(self) -> None:
        self.assertRaises(imaplib.IMAP4.readonly, self.client.select, DELETED_MAILBOX)
        self.assertEqual(checked(self.client.select(DELETED_MAILBOX, readonly=True)), [b"5"])
        found = checked(self.client.fetch("1:*", "(BODY.PEEK[])"))
        self.assertEqual([part[1] for part in found if isinstance(part, tuple)], self.mails[:5])
        self.assertEqual(self.client.store("1", "+FLAGS", r"(\Seen)")[0], "NO")
        checked(self.client.copy("1:3", "INBOX"))
        self.assertEqual(checked(self.client.select("INBOX")), [b"10"])
        self.assertEqual(self.restore(), "2 messages of INBOX: restored\n")

    def test_mbsync_can_download_expunged_messages_from_the_deleted_view(self) -> None:
        require("mbsync")
        made = tempfile.TemporaryDirectory(prefix="sora-client-")
        self.addCleanup(made.cleanup)
        directory = Path(made.name)
        mail = directory / "mail"
        mail.mkdir()
        (directory / "mbsyncrc").write_text(
            CONFIGURATION.format(
                port=self.lab.imaps,
                user=self.account.address,
                password=self.account.password,
                certificate=self.lab.certificate,
                directory=directory,
            )
        )
        shown, wanted = mail / "Recently Deleted" / "INBOX", {oracle.digest(data) for data in self.mails[:5]}
        for expected in (wanted, wanted, set()):
            if not expected:
                self.restore()
            run("mbsync", "--config", "mbsyncrc", "both", home=directory, timeout=LIMIT)
            self.assertEqual(set(maildirs.by_content(shown, strip=MARK)), expected)
        self.assertEqual(len(maildirs.by_content(mail / "INBOX", strip=MARK)), 12)
