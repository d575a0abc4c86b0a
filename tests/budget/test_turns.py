"""Few requests to the object store go before a single read of a client."""

from typing import Any

from twisted.internet.address import IPv4Address
from twisted.internet.error import ConnectionDone
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure

from sora.mail.reading.body_reader import CachedBodyReader
from sora.storage.requester import RequestUrgency, get_requester
from tests.contract.mail import new_message
from tests.dialogs.script import Account, Dialog
from tests.dialogs.world import MemoryDialogServer
from tests.integration.postgres.text_pack_case import make_numbered_mail
from tests.unit.storage.s3.scripted_s3_case import ScriptedS3Case

ANN, BOB = "ann@example.org", "bob@example.org"


class TurnTests(ScriptedS3Case):
    """Ann downloads 100 messages from a store that has not answered yet."""

    def setUp(self) -> None:
        super().setUp()
        self.respond = lambda _: []
        accounts = [Account(ANN, "tide", []), Account(BOB, "tide", [])]
        self.world = world = MemoryDialogServer(Dialog("turns", accounts, {}, (), []))
        self.successResultOf(world.set_up())
        mail = make_numbered_mail(101)
        for user, messages in ((ANN, mail[:100]), (BOB, mail[100:])):
            inbox = self.successResultOf(world.store.mailboxes.find(world.ids[user], "INBOX")).id
            self.successResultOf(world.store.messages.insert([new_message(inbox, one) for one in messages]))
        world.store.sql("UPDATE bodies SET stored = true; DELETE FROM staged_bodies")
        world.reader = CachedBodyReader(world.store.bodies, self.store, clock=world.clock)
        self.download = self.fetch(ANN, "1:*")

    def fetch(self, user: str, numbers: str) -> Any:
        peer = IPv4Address("TCP", "192.0.2.1", 1)
        session = self.world.imap().buildProtocol(peer)
        session.makeConnection(StringTransport(peerAddress=peer))
        for command in (f"LOGIN {user} tide", "EXAMINE INBOX", f"FETCH {numbers} BODY[]"):
            session.dataReceived(f"a {command}\r\n".encode())
            self.world.clock.advance(0)
        return session

    def test_no_queued_request_goes_before_the_single_read_of_another_account_or_connection(self) -> None:
        self.assertEqual(len(self.sent_at), 28)
        self.fetch(BOB, "1")
        self.assertEqual(len(self.sent_at), 29)
        self.fetch(ANN, "100")
        self.assertEqual(len(self.sent_at), 30)

    def test_queued_reads_of_a_closed_connection_are_not_sent(self) -> None:
        self.download.connectionLost(Failure(ConnectionDone()))
        self.assertEqual(self.store._requests._scheduler._queue_length, 0)

    def test_imap_session_reads_for_its_account(self) -> None:
        requesters, get = [], self.store.get
        self.patch(self.store, "get", lambda key: requesters.append(get_requester()[:2]) or get(key))
        self.fetch(BOB, "1")
        self.assertEqual(requesters, [(RequestUrgency.CLIENT, self.world.ids[BOB])])
