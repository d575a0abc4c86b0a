"""The view of deleted mail while a client idles in it: restores by an administrator, and the end of the grace."""

from twisted.trial import unittest

from sora.storage.interfaces.recovery import ALL_EXPUNGED, ExpungedChoice
from tests.dialogs.connections import MemoryClient
from tests.dialogs.script import Account, Dialog, make_numbered_message
from tests.dialogs.world import MemoryDialogServer


class DeletedMailTests(unittest.TestCase):
    async def setUp(self) -> None:
        account = Account("ann@example.org", "secret", [])
        account.messages = [("INBOX", ["\\Deleted"], b"", make_numbered_message(number)) for number in (1, 2, 3)]
        self.world = world = MemoryDialogServer(Dialog("deleted", [account], {"deleted_view": "yes"}, (), []))
        await world.set_up()
        world.factory = world.imap()
        self.account = world.ids[account.address]
        self.client: MemoryClient = await world.connect()
        self.addCleanup(self.client.hang_up)
        await self.client.send(b"a LOGIN ann@example.org secret\r\nb SELECT INBOX\r\nc EXPUNGE\r\n")
        await self.client.send(b'd SELECT "Recently Deleted/INBOX"\r\ne IDLE\r\n')
        self.told = 0
        self.assertTrue(self.read_new_responses().endswith(b"+ idling\r\n"))

    def read_new_responses(self) -> bytes:
        """Return what the client has received since the last call."""
        self.client.rest()
        told, self.told = self.told, len(self.client.heard)
        return bytes(self.client.heard[told:])

    async def test_session_in_the_deleted_view_gets_an_expunge_response_when_a_message_is_restored(self) -> None:
        store = self.world.store
        inbox = (await store.mailboxes.find(self.account, "INBOX")).id
        await store.recoveries.restore(inbox, ExpungedChoice(ids=((inbox, 2),)), inbox, limit=9)
        self.assertEqual(self.read_new_responses(), b"* 2 EXPUNGE\r\n")
        await store.recoveries.restore(inbox, ALL_EXPUNGED, inbox, limit=9)
        self.assertEqual(self.read_new_responses(), b"* 2 EXPUNGE\r\n* 1 EXPUNGE\r\n")

    async def test_deleted_view_stops_showing_expired_messages_even_if_the_account_is_on_hold(self) -> None:
        store = self.world.store
        await store.recoveries.set_hold(self.account, "a case")
        self.world.advance(1)
        await store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=9)
        self.assertEqual(self.read_new_responses(), b"* 3 EXPUNGE\r\n* 2 EXPUNGE\r\n* 1 EXPUNGE\r\n")
        self.assertEqual([one.messages for one in await store.recoveries.count_by_mailbox(self.account)], [3])
