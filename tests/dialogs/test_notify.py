"""NOTIFY (RFC 5465) with a lost change feed, exceeded limits and a failing store."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.core import limits
from sora.core.errors import DatabaseUnavailable
from sora.mail.mailbox.mailboxes import MailboxUseCases
from tests.dialogs.connections import MemoryClient
from tests.dialogs.script import Account, Dialog
from tests.dialogs.world import MemoryDialogServer

SET = b"b NOTIFY SET (personal (MessageNew MessageExpunge MailboxName))\r\n"
NEWS = b'* STATUS "INBOX" (UIDNEXT 2 MESSAGES 1)\r\n'


class NotifyTests(unittest.TestCase):
    async def setUp(self) -> None:
        self.account = Account("demo@example.org", "secret", [])
        self.world = MemoryDialogServer(Dialog("notify", [self.account], {}, (), []))
        await self.world.set_up()
        self.world.factory = self.world.imap()

    async def client(self) -> MemoryClient:
        """Return a client that has signed in."""
        client = await self.world.connect()
        self.addCleanup(client.hang_up)
        await client.send(b"a LOGIN demo@example.org secret\r\n")
        await self.until(client, b"a OK")
        return client

    async def until(self, client: MemoryClient, start: bytes) -> bytes:
        """Return the responses up to the line that begins with `start`."""
        said = b""
        while (line := await client.line()) is not None:
            said += line + b"\r\n"
            if line.startswith(start):
                return said
        raise AssertionError(said)

    async def deliver(self) -> None:
        """Store a message in INBOX."""
        await self.world._insert(self.account, "INBOX", [], b"", b"Subject: x\r\n\r\n")

    def listeners(self) -> int:
        """Return the number of listeners of the feed."""
        return self.world.store.feed.listener_count

    async def test_imap_notify_catches_up_after_database_notifications_were_lost(self) -> None:
        client = await self.client()
        await client.send(SET)
        await self.until(client, b"b OK")
        self.world.store.feed.is_muted = True
        await self.deliver()
        self.assertEqual(client.rest(), b"")
        self.world.store.feed.notify_lost()
        self.assertEqual(client.rest(), NEWS)

    async def test_imap_notify_reports_a_missed_change_with_the_next_event_after_a_database_outage(self) -> None:
        client = await self.client()
        await client.send(SET)
        await self.until(client, b"b OK")
        listing = MailboxUseCases.list_mailboxes

        async def fail_unavailable(*_: Any, **__: Any) -> Any:
            raise DatabaseUnavailable("gone")

        self.patch(MailboxUseCases, "list_mailboxes", fail_unavailable)
        await self.deliver()
        self.assertEqual(client.rest(), b"")
        self.patch(MailboxUseCases, "list_mailboxes", listing)
        await self.deliver()
        self.assertEqual(client.rest(), b'* STATUS "INBOX" (UIDNEXT 3 MESSAGES 2)\r\n')

    # Covers L4 of docs/develop/test-cases.md.
    async def test_imap_notify_on_too_many_mailboxes_gets_notificationoverflow(self) -> None:
        client, other = await self.client(), await self.client()
        self.patch(limits, "IMAP_NOTIFY_MAILBOXES_MAX", 0)
        await client.send(SET)
        self.assertIn(b"b NO [NOTIFICATIONOVERFLOW]", await self.until(client, b"b "))
        self.patch(limits, "IMAP_NOTIFY_MAILBOXES_MAX", 1)
        await client.send(SET)
        await self.until(client, b"b OK")
        await other.send(b"c CREATE one\r\nd CREATE two\r\n")
        await self.until(other, b"d OK")
        self.assertIn(b"* OK [NOTIFICATIONOVERFLOW]", client.rest())
        await self.deliver()
        self.assertNotIn(b"STATUS", client.rest())

    # Covers L4 of docs/develop/test-cases.md.
    async def test_imap_notify_reports_an_overflow_if_a_mailbox_has_too_many_metadata_entries(self) -> None:
        watch = b"b NOTIFY SET (personal (MailboxMetadataChange))\r\n"
        for bound, most in (("IMAP_NOTIFY_ENTRIES_MAX", 1), ("METADATA_READ_MAX", 12)):
            self.patch(limits, bound, most)
            client, other = await self.client(), await self.client()
            await other.send(b'c SETMETADATA INBOX (/private/a "1" /private/b "2")\r\n')
            await self.until(other, b"c OK")
            await client.send(watch)
            self.assertIn(b"b NO [NOTIFICATIONOVERFLOW]", await self.until(client, b"b "))
            await other.send(b"d SETMETADATA INBOX (/private/b NIL)\r\n")
            await self.until(other, b"d OK")
            await client.send(watch)
            await self.until(client, b"b OK")
            await other.send(b'e SETMETADATA INBOX (/private/b "2")\r\n')
            await self.until(other, b"e OK")
            self.assertIn(b"* OK [NOTIFICATIONOVERFLOW]", client.rest())
            self.patch(limits, bound, 1_000_000)

    async def test_imap_notify_subscription_ends_when_the_client_cancels_it_or_disconnects(self) -> None:
        client = await self.client()
        before = self.listeners()
        await client.send(SET)
        await self.until(client, b"b OK")
        self.assertGreater(self.listeners(), before)
        await client.send(b"c NOTIFY NONE\r\n")
        await self.until(client, b"c OK")
        self.assertEqual(self.listeners(), before)
        await client.send(SET)
        await self.until(client, b"b OK")
        await client.send(b"d UNAUTHENTICATE\r\n")
        await self.until(client, b"d OK")
        self.assertEqual(self.listeners(), before)
        again = await self.client()
        await again.send(SET)
        await self.until(again, b"b OK")
        await again.hang_up()
        self.assertEqual(self.listeners(), before)

    async def test_imap_notify_sends_one_status_response_for_a_burst_of_deliveries(self) -> None:
        client = await self.client()
        await client.send(SET)
        await self.until(client, b"b OK")
        gate: Deferred[None] = Deferred()
        listing = MailboxUseCases.list_mailboxes

        async def late(*args: Any, **chosen: Any) -> Any:
            if not gate.called:
                await gate
            return await listing(*args, **chosen)

        self.patch(MailboxUseCases, "list_mailboxes", late)
        for _ in range(50):
            await self.deliver()
        self.assertEqual(client.rest(), b"")
        gate.callback(None)
        self.assertEqual(client.rest(), b'* STATUS "INBOX" (UIDNEXT 51 MESSAGES 50)\r\n')
