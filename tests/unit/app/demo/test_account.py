"""Tests of the demo account: when it is created, and which commands are printed."""

import io
import shlex
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.app.demo.account import DEMO_ADDRESS, create_demo_accounts, print_demo_commands
from sora.app.demo.settings import add_trial_settings
from sora.config.load import parse_configuration
from sora.core.network.listening import TcpAddress
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.observe.log import log_settings
from sora.protocols.sasl.passwords import verify_password
from tests.support.blocking_store import BlockingStore

COST = "[auth]\nbcrypt_cost = 10\n"
DATABASE = '[database]\nhosts = ["db.example.org"]\n'
S3 = '[s3]\nendpoint = "https://s3.example.org"\nbucket = "mail"\n'


class Terminal(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


class DemoAccountTests(unittest.SynchronousTestCase):
    is_terminal = False
    is_trial = False

    def setUp(self) -> None:
        self.state = Path(self.mktemp())
        self.state.mkdir()
        self.patch(log_settings, "info_events", None)
        self.store = BlockingStore(Clock())
        self.addresses = {"lmtp": TcpAddress("127.0.0.1", 2003), "imap": TcpAddress("", 1143)}

    def start_demo(self, tables: str = "") -> list[str]:
        """Create the demo account and return the printed lines."""
        printed = Terminal() if self.is_terminal else io.StringIO()
        self.patch(sys, "__stdout__", printed)
        places: Any = SimpleNamespace(find_plain_address=self.addresses.get)
        configuration = parse_configuration(COST + tables).with_state_directory(self.state)
        if self.is_trial:
            configuration = add_trial_settings(configuration)
        self.successResultOf(Deferred.fromCoroutine(create_demo_accounts(configuration, self.store)))
        print_demo_commands(configuration, places)
        return [line for line in printed.getvalue().splitlines() if line[:1] not in "#"]

    def accounts(self) -> list[str]:
        return [row.address for row in self.successResultOf(self.store.accounts.list_accounts())]

    def test_first_start_of_the_demo_creates_an_account_and_a_password_file_with_mode_600(self) -> None:
        lines = self.start_demo()
        file = self.state / "demo-password"
        self.assertEqual(self.accounts(), [DEMO_ADDRESS])
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        login = self.successResultOf(self.store.accounts.find_login_account(DEMO_ADDRESS))
        assert login is not None
        [credential] = login.credentials
        self.assertTrue(verify_password(file.read_text().strip().encode(), credential.hash))
        self.assertEqual(len(lines), 3)
        self.assertIn("smtplib.LMTP('127.0.0.1', 2003)", lines[0])
        self.assertIn("imaplib.IMAP4('127.0.0.1', 1143)", lines[1])
        self.assertIn(str(self.state.absolute()), lines[2])
        self.assertNotIn(file.read_text().strip(), "".join(lines))

    def test_webmail_link_of_the_demo_includes_the_password_only_if_the_output_is_a_terminal(self) -> None:
        self.addresses["http_user_api"] = TcpAddress("127.0.0.1", 1080)
        self.assertEqual(self.start_demo()[0], "http://127.0.0.1:1080/")
        password = (self.state / "demo-password").read_text().strip()
        self.is_terminal = True
        self.assertEqual(self.start_demo()[0], f"http://127.0.0.1:1080/#{DEMO_ADDRESS}:{password}")

    def test_trial_prints_links_for_both_people_and_for_the_admin_page(self) -> None:
        self.is_trial = self.is_terminal = True
        self.addresses["http_user_api"] = TcpAddress("127.0.0.1", 1080)
        links = self.start_demo()[:3]
        password = (self.state / "demo-password").read_text().strip()
        self.assertEqual(
            [link.removesuffix(f"@example.org:{password}") for link in links],
            ["http://127.0.0.1:1080/#demo", "http://localhost:1080/#ben", "http://127.0.0.1:1081/dashboard#demo"],
        )

    def test_trial_has_an_administrator_a_colleague_and_their_team(self) -> None:
        self.is_trial = True
        self.start_demo()
        rights = self.store.sending_rights
        [(team, address)] = self.successResultOf(rights.list_teams(domain=None, after="", limit=9))
        self.assertEqual(address, "support@example.org")
        self.assertCountEqual(self.successResultOf(rights.list_active_senders(team)), [DEMO_ADDRESS, "ben@example.org"])
        [administrator] = self.successResultOf(self.store.administrators.list_administrators())
        self.assertEqual((administrator.email, administrator.domains), (DEMO_ADDRESS, None))

    def count_messages(self, mailbox: str) -> int:
        [account] = self.successResultOf(self.store.accounts.list_accounts())
        return self.successResultOf(self.store.mailboxes.find(account.id, mailbox)).messages

    def test_demo_account_gets_sample_messages_for_the_webmail(self) -> None:
        self.start_demo()
        self.assertEqual([self.count_messages(name) for name in ("INBOX", "Sent")], [5, 1])

    def test_demo_account_gets_no_sample_messages_if_webmail_is_off(self) -> None:
        self.start_demo('[servers.imap]\naddr = "127.0.0.1:1143"\n')
        self.assertEqual(self.count_messages("INBOX"), 0)

    def test_demo_quotes_the_path_in_its_example_shell_command(self) -> None:
        self.state = self.state / "it's mine"
        self.state.mkdir()
        look = self.start_demo()[2]
        self.assertEqual(shlex.split(look), ["ls", str(self.state.absolute())])

    def test_demo_makes_an_existing_password_file_private(self) -> None:
        file = self.state / "demo-password"
        file.write_text("")
        file.chmod(0o644)
        self.start_demo()
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)

    def test_restarting_the_demo_keeps_the_account_and_its_password(self) -> None:
        first = self.start_demo()
        made = (self.state / "demo-password").read_text()
        self.assertEqual(self.start_demo(), first)
        self.assertEqual((self.state / "demo-password").read_text(), made)
        self.assertEqual(self.accounts(), [DEMO_ADDRESS])

    def test_demo_account_is_not_created_if_other_accounts_exist(self) -> None:
        self.successResultOf(self.store.accounts.create("anna@example.org", "x", DEFAULT_MAILBOXES))
        self.assertEqual(self.start_demo(), [])
        self.assertEqual(self.accounts(), ["anna@example.org"])
        self.assertFalse((self.state / "demo-password").exists())

    def test_demo_account_is_not_created_if_a_database_or_s3_is_configured(self) -> None:
        for tables in (DATABASE, S3, DATABASE + S3):
            self.assertEqual(self.start_demo(tables), [])
            self.assertEqual(self.accounts(), [])

    def test_demo_prints_no_example_commands_if_the_lmtp_or_imap_server_is_missing(self) -> None:
        for missing in ("lmtp", "imap"):
            kept = dict(self.addresses)
            del self.addresses[missing]
            self.assertEqual(self.start_demo(), [])
            self.addresses = kept
