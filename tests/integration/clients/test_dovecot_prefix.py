"""doveadm reaches all mailboxes of a user whose namespace has the prefix `INBOX.`, as with cPanel and Plesk."""

import shutil
import subprocess
import tempfile
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.dovecot.doveadm import Dovecot
from tests.integration.clients.dovecot_server import SERVICES, start
from tests.support.long import long_test
from tests.support.programs import free_ports
from tests.unit.migration.maildir.account import ANN

NAMESPACE = "namespace inbox {\ninbox = yes\nseparator = .\nprefix = INBOX.\n}\n"


class NamespacePrefixTests(SynchronousTestCase):
    """Messages are written into the Maildir without Dovecot."""

    @long_test
    def test_all_messages_get_uids_and_are_indexed_and_counted(self) -> None:
        folder = Path(tempfile.mkdtemp(prefix="sora-prefix-"))
        self.addCleanup(shutil.rmtree, folder, ignore_errors=True)
        ports = dict(zip(SERVICES, free_ports(len(SERVICES)), strict=True))
        config = start(self, folder / "dovecot", ports, more=NAMESPACE, mail="maildir:~/Maildir")
        subprocess.run(["doveadm", "-c", config, "mailbox", "create", "-u", ANN, "INBOX.Post"], check=True)
        dovecot, inbox = Dovecot(str(config)), folder / "dovecot/mail" / ANN / "Maildir"
        dovecot.create_inbox(ANN)
        for name, scan in (("1.first", dovecot.assign_uids), ("2.second", dovecot.update_indexes)):
            for mailbox in (inbox, inbox / ".Post"):
                (mailbox / "new" / name).write_bytes(b"\r\ntext\r\n")
                shutil.chown(mailbox / "new" / name, "mail")
            scan(ANN)
            for mailbox in (inbox, inbox / ".Post"):
                self.assertIn(name, (mailbox / "dovecot-uidlist").read_text())
        self.assertEqual(dovecot.count_mail(ANN), (2, 4, 32))
