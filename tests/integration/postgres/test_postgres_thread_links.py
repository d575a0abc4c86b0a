"""Links of conversations are deleted when their messages are gone."""

from sora.mail.emails.thread_linking import ThreadLinker
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from tests.contract.mail import make_parsed_message
from tests.integration.database import DatabaseTests


class LinkCleanUpTests(DatabaseTests):
    async def test_thread_links_of_deleted_mail_are_purged_once_10000_new_links_have_been_added(self) -> None:
        account = await self.store.accounts.create("ann@example.org", "hash", DEFAULT_MAILBOXES)
        inbox = (await self.store.mailboxes.find(account, "INBOX")).id
        counts = []
        for number, added in enumerate((0, 0, 10_000)):
            self.sql("UPDATE linked_accounts SET links_added = %s", (added,))
            self.sql("DELETE FROM messages WHERE uid = 1")
            await self.store.messages.insert(
                [make_parsed_message(inbox, b"Message-ID: <%d@example.net>\r\n\r\n" % number)]
            )
            await ThreadLinker(self.store.thread_links).link_messages(account)
            counts += self.sql("SELECT count(*) FROM thread_links")[0]
        self.assertEqual(counts, [1, 2, 2])
