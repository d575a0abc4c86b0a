"""The base of webmail tests that work with folders."""

import imaplib
import json
from collections.abc import Callable

from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from tests.integration.serving import ANNA, HOST, PASSWORD, PASSWORD_HASH, TIMEOUT
from tests.integration.webmail.page_actions import TYPE
from tests.integration.webmail.webmail_user import TABLE, WebmailTests, WebmailUser
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

TEAM = "team@example.org"
SHARING = """
[shared_mailboxes]
enabled = true
[relay]
type = "smtp"
smtp_host = "127.0.0.1:{port}"
smtp_tls = false
"""
REPLY = "References: <one@example.net>\r\n"
FOLDERS = "[...document.querySelectorAll('.mailboxes a')]"


class FolderTests(WebmailTests):
    """What the tests of a user with folders have in common."""

    def connect(self, address: str = ANNA) -> imaplib.IMAP4:
        """Sign in to IMAP."""
        client = imaplib.IMAP4(HOST, self.answers.ports["imap"], timeout=TIMEOUT)
        client.login(address, PASSWORD)
        return client

    def append(self, mailbox: str, *messages: bytes, address: str = ANNA) -> None:
        """Store unread messages, each a minute later than the one before."""
        with self.connect(address) as client:
            client.create(mailbox)
            for number, message in enumerate(messages):
                client.append(mailbox, "", imaplib.Time2Internaldate(1_700_000_000 + 60 * number), message)

    def wait_until(self, question: Callable[[], bool], what: str) -> None:
        """Wait for the server, because the page shows a change before the server has it."""
        wait_until(question, "the server", timeout=TIMEOUT, details=lambda: what)

    def wait_for_count(self, mailbox: str, count: int, key: str = "ALL", *, address: str = ANNA) -> None:
        """Wait until an IMAP search finds a number of messages."""
        with self.connect(address) as client:

            def has_count() -> bool:
                client.select(mailbox, readonly=True)
                return len(client.search(None, key)[1][0].split()) == count

            self.wait_until(has_count, f"{mailbox} never had {count} messages for {key}")

    def open_folder(self, user: WebmailUser, name: str) -> None:
        """Open the last folder of the menu with a name."""
        link = f"{FOLDERS}.findLast((one) => one.querySelector('.name').innerText === {json.dumps(name)})"
        user.wait(link)
        user.browser.run(f"{link}.click()")
        user.wait(f"{link}.ariaCurrent === 'page'")

    def type_into(self, user: WebmailUser, selector: str, text: str) -> None:
        """Replace the value of a field."""
        user.wait(f"document.querySelector('{selector}')")
        user.browser.run(TYPE % json.dumps([selector, text]))

    def search(self, user: WebmailUser, text: str) -> None:
        """Search for a text."""
        # One script, because the results of the previous search may still take the focus.
        typing = f"document.execCommand('insertText', false, {json.dumps(text)})"
        user.browser.run(f"document.querySelector('#search').focus(), {typing}")
        user.browser.press("Enter")

    def select_all(self, user: WebmailUser, count: int) -> None:
        """Select the whole list, once it has a number of conversations."""
        user.wait(f"document.querySelector('.list .total').innerText.startsWith('{count} conversations')")
        user.click("Select all")
        user.wait_for_text(f"{count} of {count} selected")

    def confirm(self, user: WebmailUser, question: str) -> None:
        """Agree to a question."""
        user.wait(f"document.querySelector('dialog[open] h2').innerText === {json.dumps(question)}")
        user.browser.run("document.querySelector('dialog .primary').click()")

    async def create_team(self) -> None:
        """Create an account in whose name the user may send, and a relay."""
        self.sink = sink = self.enterContext(SmtpSink())
        self.tables = TABLE + SHARING.format(port=sink.port)
        team = await self.store.accounts.create(TEAM, PASSWORD_HASH, DEFAULT_MAILBOXES)
        members = (ForwardTarget(ANNA, (await self.store.accounts.read_account(ANNA)).permanent_id),)
        await self.store.accounts.set_forward(team, ForwardRow(targets=members, keep_copy=True, members_may_send=True))
