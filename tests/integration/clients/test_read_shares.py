"""Mail programs read a share of the level "read", whose owner reads each message first."""

from typing import ClassVar

from tests.integration.clients import corpus, oracle
from tests.integration.clients.client_programs import CONFIGURATION, LIMIT
from tests.support.lab import ClientTestCase
from tests.support.long import long_test

NO_MAIL = 1
POLL = """
set pidfile "{directory}/pid"
poll localhost service {port} protocol IMAP auth password username "{user}" password "{password}"
    folder "{folder}" keep no ssl sslproto "" mda "cat > $(mktemp {directory}/got-XXXXXX)"
"""


@long_test
class ReadShareTests(ClientTestCase):
    programs: ClassVar = ("fetchmail", "mbsync")

    def setUp(self) -> None:
        super().setUp()
        self.owner = self.lab.account()
        share = "--email", self.owner.address, "--mailbox", "INBOX", "--identifier", self.account.address
        self.lab.admin("--config", str(self.lab.config), "acl", "grant", *share, "--rights", "read")
        oracle.append(self.lab, self.owner, corpus.messages(2))
        oracle.change_flags(self.lab, self.owner, [1, 2], "+FLAGS (\\Seen)")
        self.folder = f"Other Users/{self.owner.address.partition('@')[0]}/INBOX"
        self.values = {"user": self.account.address, "password": self.account.password, "directory": self.directory}

    def assert_read_only_for_the_reader(self) -> None:
        oracle.change_flags(self.lab, self.owner, [1, 2], "-FLAGS (\\Seen)")
        for account, folder, flags in ((self.owner, "INBOX", set[str]()), (self.account, self.folder, {"\\Seen"})):
            found = oracle.fetch_messages(self.lab, account, folder)
            self.assertEqual([one.flags for one in found], [flags, flags])

    def test_imaplib_selects_the_share_and_marks_what_it_fetches(self) -> None:
        with oracle.signed_in(self.lab, self.account) as client:
            oracle.checked(client.select(f'"{self.folder}"'))
            self.assertEqual(oracle.checked(client.search(None, "UNSEEN")), [b"1 2"])
            oracle.checked(client.fetch("1:*", "(RFC822)"))
        self.assert_read_only_for_the_reader()

    def test_fetchmail_gets_each_message_once(self) -> None:
        control = self.directory / "fetchmailrc"
        control.touch(mode=0o600)
        control.write_text(POLL.format(port=self.lab.imap, folder=self.folder, **self.values))
        for code in (0, NO_MAIL):
            self.run_program("fetchmail", "-f", str(control), "--nosyslog", expect=code)
        self.assertEqual(len(list(self.directory.glob("got-*"))), 2)
        self.assert_read_only_for_the_reader()

    def test_mbsync_goes_on_after_its_user_has_read_and_starred_shared_mail(self) -> None:
        (self.directory / "mail").mkdir()
        text = CONFIGURATION.format(port=self.lab.imaps, certificate=self.lab.certificate, **self.values)
        (self.directory / "mbsyncrc").write_text(text)
        self.run_program("mbsync", "--config", "mbsyncrc", "both", timeout=LIMIT)
        folder = self.directory / "mail" / self.folder
        self.assertEqual(len(unread := list((folder / "new").iterdir())), 2)
        for path in unread:
            path.rename(folder / "cur" / f"{path.name.partition(':2,')[0]}:2,FS")
        self.run_program("mbsync", "--config", "mbsyncrc", "both", timeout=LIMIT)
        self.assert_read_only_for_the_reader()
