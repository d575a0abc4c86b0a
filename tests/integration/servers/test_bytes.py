"""V13 over PostgreSQL and TCP: malformed mail that is appended or delivered is fetched unchanged."""

from twisted.internet import reactor

from tests.dialogs.world import TcpDialogServer
from tests.integration.database import DatabaseTests
from tests.property import bytes_kept
from tests.property.odd_mail import corpus
from tests.support.long import long_test

COUNT = 24


class BytesInPostgresTests(DatabaseTests):
    """The same check as in `tests.property.test_bytes`, with fewer messages."""

    # Covers V13 of docs/develop/test-cases.md.
    @long_test
    async def test_delivered_and_appended_mail_is_fetched_unchanged(self) -> None:
        world = TcpDialogServer(self.store, bytes_kept.SCENE, reactor)
        await world.set_up()
        self.addCleanup(world.wheel.stop)
        mails = corpus(COUNT)
        lmtp = reactor.listenTCP(0, world.lmtp(), interface="127.0.0.1")
        self.addCleanup(lmtp.stopListening)
        world.port = lmtp
        peer = await bytes_kept.greeted(world)
        for raw in mails:
            await bytes_kept.deliver(peer, raw)
        await peer.hang_up()
        world.listen(world.imap())
        self.addCleanup(world.port.stopListening)
        client = await bytes_kept.signed_in(world)
        try:
            for uid, raw in enumerate(mails, 1):
                await bytes_kept.check(self, client, uid, raw, delivered=True)
            # An empty message would cancel the command (RFC 3502 6.3.11).
            for uid, raw in enumerate(filter(None, mails), COUNT + 1):
                await bytes_kept.append(client, raw)
                await bytes_kept.check(self, client, uid, raw)
        finally:
            await client.hang_up()
            await world.authenticator.stop()
