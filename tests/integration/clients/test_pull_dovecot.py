"""Tests of `sora-admin pull` from a real Dovecot: with a master user, with tokens, and with an INBOX. prefix."""

import imaplib
import secrets
import shutil
import tempfile
from pathlib import Path
from typing import Any

from twisted.internet import reactor

from sora.admin.migration.bulk_command import open_bulk_run
from sora.config.load import parse_configuration
from sora.config.secret import Secret
from sora.core.mailbox.flags import FLAGGED, SEEN
from sora.mail.account_report import AccountReport
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.migration.pull.pull_account import pull_accounts
from sora.migration.pull.pull_context import PullOptions
from sora.migration.pull.remote_session import RemoteAccount
from sora.storage.disk.object_store import DirectoryObjectStore
from tests.integration.admin.maildir_case import OpenStores
from tests.integration.clients.dovecot_server import PASSWORD, SERVICES, start
from tests.integration.database import DatabaseTests
from tests.integration.servers.issuer_server import IssuerServer
from tests.integration.serving import HOST, in_thread, message
from tests.support.long import long_test
from tests.support.programs import free_ports

ANNA = "anna@example.org"
MASTER = """
auth_mechanisms = plain login xoauth2 oauthbearer
auth_master_user_separator = *
passdb {{
  driver = static
  args = password=of-the-master
  master = yes
}}
passdb {{
  driver = oauth2
  mechanisms = xoauth2 oauthbearer
  args = {tokens}
}}
namespace inbox {{
  inbox = yes
  prefix = INBOX.
  separator = .
  mailbox Sent {{
    special_use = \\Sent
  }}
}}
"""
TOKENS = """
introspection_mode = post
introspection_url = http://sora:a%20secret@localhost:{port}/realm/introspect
username_attribute = email
active_attribute = active
active_value = true
"""


class DovecotPullTests(DatabaseTests):
    """Anna's mail lies on a Dovecot whose mailboxes are all below INBOX."""

    timeout = 300

    async def _set_up(self) -> None:
        await super()._set_up()
        self.folder = Path(tempfile.mkdtemp(prefix="sora-pull-"))
        self.addCleanup(shutil.rmtree, self.folder, ignore_errors=True)
        self.issuer = IssuerServer()
        self.issuer.__enter__()
        self.addCleanup(self.issuer.__exit__)
        tokens = self.folder / "tokens.conf"
        tokens.write_text(TOKENS.format(port=self.issuer.url.rpartition(":")[2].partition("/")[0]))
        self.ports = dict(zip(SERVICES, free_ports(len(SERVICES)), strict=True))
        start(self, self.folder / "dovecot", self.ports, more=MASTER.format(tokens=tokens))
        self.account = await self.store.accounts.create(ANNA, None, DEFAULT_MAILBOXES)
        await in_thread(self.fill)

    def connect(self) -> imaplib.IMAP4:
        """Sign in to Dovecot as Anna."""
        client = imaplib.IMAP4(HOST, self.ports["imap"], timeout=60)
        client.login(ANNA, PASSWORD)
        return client

    def fill(self) -> None:
        """Fill Anna's mailboxes on Dovecot."""
        with self.connect() as client:
            for name in ("INBOX.Sent", '"INBOX.Entw&APw-rfe.2026"'):
                client.create(name)
                client.subscribe(name)
                client.append(name, r"(\Seen)", None, message(name))
            for number in range(5):
                client.append("INBOX", r"(\Seen $Label1)", '"01-Jan-2024 10:00:00 +0000"', message(f"Number {number}"))

    async def run_pull(self, **chosen: Any) -> AccountReport:
        """Pull, and return the report."""
        signing_in = {name: chosen.pop(name) for name in ("master", "oauth", "secret") if name in chosen}
        account = {"host": HOST, "port": self.ports["imap"], "tls": "none", "secret": Secret(PASSWORD)}
        server = RemoteAccount(**account | signing_in)
        options = PullOptions(**{"size_max": 100_000, "strip": "INBOX/", "preserve_uids": True} | chosen)
        objects = DirectoryObjectStore(self.folder / "objects", reactor=reactor)
        reports: list[AccountReport] = []
        try:
            here = OpenStores(self.store, objects)
            async with open_bulk_run(here, parse_configuration(""), reactor, on_report=reports.append) as run:
                await pull_accounts(run, [(ANNA, ANNA)], server, options)
        finally:
            await objects.close()
        return reports[0]

    async def count_messages(self) -> dict[str, int]:
        """Return the message count of each non-empty mailbox."""
        rows = (await self.store.mailboxes.read_listing(self.account)).mailboxes
        return {row.name: row.messages for row in rows if row.messages}

    @long_test
    async def test_repeated_import_from_dovecot_over_imap_copies_only_the_changes(self) -> None:
        report = await self.run_pull(master="admin", secret=Secret("wrong"))
        self.assertRegex(report.problems[0], f"{HOST} does not let {ANNA} in: ")
        report = await self.run_pull(master="admin", secret=Secret("of-the-master"))
        self.assertEqual((report.messages, report.problems), (7, []))
        self.assertEqual(await self.count_messages(), {"INBOX": 5, "Sent": 1, "Entwürfe/2026": 1})
        self.assertIn("Entwürfe/2026", (await self.store.mailboxes.read_listing(self.account)).subscriptions)

        def change() -> None:
            with self.connect() as client:
                client.select("INBOX")
                client.uid("STORE", "2", "+FLAGS", r"(\Flagged)")
                client.uid("STORE", "3", "-FLAGS", "($Label1)")
                client.uid("STORE", "4", "+FLAGS", r"(\Deleted)")
                client.expunge()
                client.append("INBOX", None, None, message("New"))
                client.rename('"INBOX.Entw&APw-rfe.2026"', "INBOX.Old")

        await in_thread(change)
        report = await self.run_pull(delete=True)
        self.assertEqual((report.messages, report.flagged, report.deleted, report.problems), (2, 2, 2, []))
        self.assertEqual(await self.count_messages(), {"INBOX": 5, "Sent": 1, "Old": 1})
        columns = (await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)).columns
        self.assertEqual(list(columns.uids), [1, 2, 3, 5, 6])
        self.assertEqual(list(columns.flags), [SEEN, SEEN | FLAGGED, SEEN, SEEN, 0])
        self.assertNotIn(3, columns.keywords)
        report = await self.run_pull(delete=True)
        self.assertEqual((report.messages, report.flagged, report.deleted, report.known), (0, 0, 0, 0))

    @long_test
    async def test_import_from_an_imap_server_requests_a_new_oauth_token_for_each_login(self) -> None:
        tokens = iter(["stale", *(secrets.token_hex(8) for _ in range(2))])

        def token(user: str) -> Secret:
            found = next(tokens)
            if found != "stale":
                self.issuer.active[found] = {"email": user}
            return Secret(found)

        report = await self.run_pull(oauth=True, secret=token)
        self.assertRegex(report.problems[0], f"{HOST} does not let {ANNA} in: ")
        self.assertEqual((await self.run_pull(oauth=True, secret=token)).messages, 7)
        self.assertEqual((await self.run_pull(oauth=True, secret=token)).problems, [])


class BearerPullTests(DovecotPullTests):
    """The same tests with a Dovecot that offers only OAUTHBEARER (RFC 7628)."""

    async def _set_up(self) -> None:
        self.patch(imaplib.IMAP4, "_get_capabilities", _without_xoauth2)
        await super()._set_up()


_GET_CAPABILITIES = imaplib.IMAP4._get_capabilities  # type: ignore[attr-defined]


def _without_xoauth2(client: Any) -> None:
    _GET_CAPABILITIES(client)
    client.capabilities = tuple(one for one in client.capabilities if one != "AUTH=XOAUTH2")
