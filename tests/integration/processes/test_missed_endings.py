"""A node catches up with what it was told while it could not hear the database's notifications."""

from sora.app.wiring.servers import MailListeners
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.postgres.feed.database_feed import PostgresFeed
from sora.storage.postgres.feed.notices import parse_notices
from tests.integration.serving import ServiceTests, in_thread
from tests.support.long import long_test


class MissedEndingTests(ServiceTests):
    @long_test
    async def test_delayed_kick_closes_only_connections_that_were_open_when_the_kick_was_issued(self) -> None:
        node, running = await self.serve()
        assert isinstance(node.roles.servers, MailListeners)
        feed = node.roles.storage.store.feed
        assert isinstance(feed, PostgresFeed)
        earlier = await in_thread(running.connect)
        self.addCleanup(earlier.shutdown)
        await feed.stop()
        await self.store.accounts.disconnect(self.account)
        later = await in_thread(running.connect)
        self.addCleanup(later.shutdown)
        await feed.start()
        feed.notify_lost()
        self.assertIn(b"* BYE the administrator has ended", await in_thread(earlier.readline))
        self.assertEqual((await in_thread(later.noop))[0], "OK")

    @long_test
    async def test_connection_of_a_password_that_was_turned_off_is_closed_when_the_feed_is_back(self) -> None:
        node, running = await self.serve()
        assert isinstance(node.roles.servers, MailListeners)
        feed = node.roles.storage.store.feed
        assert isinstance(feed, PostgresFeed)
        client = await in_thread(running.connect)
        self.addCleanup(client.shutdown)
        await feed.stop()
        await self.store.single_sign_on.set_passwordless("example.org", is_passwordless=True)
        await feed.start()
        feed.notify_lost()
        self.assertIn(b"* BYE the administrator has ended", await in_thread(client.readline))

    async def test_suspension_closes_connections(self) -> None:
        _, running = await self.serve()
        client = await in_thread(running.connect)
        self.addCleanup(client.shutdown)
        await self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED)
        self.assertIn(b"* BYE the administrator has ended", await in_thread(client.readline))

    def test_postgresql_notification_with_an_unknown_payload_is_ignored(self) -> None:
        payloads = ("hello", "", "7", "1:2:3:4", "1:2,-3:0:-4")
        self.assertEqual(list(map(parse_notices, payloads)), [[], [], [], [], [[1, 2], [-3, 0, -4]]])
