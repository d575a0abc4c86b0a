"""Connections end with their sign-ins, also on a node that could not hear the database's notifications."""

import imaplib

from sora.app.wiring.servers import MailListeners
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.masters import NewMaster
from sora.storage.postgres.feed.database_feed import PostgresFeed
from sora.storage.postgres.feed.notices import parse_notices
from tests.integration.serving import (
    ANNA,
    HOST,
    PASSWORD,
    PASSWORD_HASH,
    TIMEOUT,
    RunningServer,
    ServiceTests,
    in_thread,
)
from tests.support.long import long_test

ENDED = b"* BYE your password or access has changed"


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
        self.assertIn(ENDED, await in_thread(earlier.readline))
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
        self.assertIn(ENDED, await in_thread(client.readline))

    async def test_suspension_closes_connections(self) -> None:
        _, running = await self.serve()
        client = await in_thread(running.connect)
        self.addCleanup(client.shutdown)
        await self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED)
        self.assertIn(ENDED, await in_thread(client.readline))

    def test_postgresql_notification_with_an_unknown_payload_is_ignored(self) -> None:
        payloads = ("hello", "", "7", "1:2:3:4", "1:2,-3:0:-4")
        self.assertEqual(list(map(parse_notices, payloads)), [[], [], [], [], [[1, 2], [-3, 0, -4]]])


class MasterEndingTests(ServiceTests):
    async def connect(self, server: RunningServer, login: str) -> imaplib.IMAP4:
        client = await in_thread(imaplib.IMAP4, HOST, server.ports["imap"], TIMEOUT)
        self.addCleanup(client.shutdown)
        await in_thread(client.login, login, PASSWORD)
        return client

    async def connect_master(self, server: RunningServer, name: str, *domains: str) -> imaplib.IMAP4:
        if await self.store.masters.find(name) is None:
            await self.store.masters.add(NewMaster(name=name, hash=PASSWORD_HASH, domains=domains))
        return await self.connect(server, f"{ANNA}*{name}")

    @long_test
    async def test_removal_closes_the_connections_of_that_master_alone_on_both_nodes(self) -> None:
        servers = [(await self.serve(state=self.state / name))[1] for name in ("one", "two")]
        removed = [await self.connect_master(server, "help") for server in servers]
        kept = [await self.connect(servers[0], ANNA), await self.connect_master(servers[0], "backup", "example.org")]
        await self.store.masters.remove("help")
        for client in removed:
            self.assertIn(ENDED, await in_thread(client.readline))
        for client in kept:
            self.assertEqual((await in_thread(client.noop))[0], "OK")

    @long_test
    async def test_master_that_was_replaced_while_the_feed_was_lost_is_closed_afterwards(self) -> None:
        node, server = await self.serve()
        feed = node.roles.storage.store.feed
        assert isinstance(feed, PostgresFeed)
        former = await self.connect_master(server, "help")
        await feed.stop()
        await self.store.masters.remove("help")
        present = await self.connect_master(server, "help")
        await feed.start()
        feed.notify_lost()
        self.assertIn(ENDED, await in_thread(former.readline))
        self.assertEqual((await in_thread(present.noop))[0], "OK")

    @long_test
    async def test_master_is_closed_if_it_loses_the_domain_of_the_account(self) -> None:
        _, server = await self.serve()
        client = await self.connect_master(server, "help", "example.org", "example.net")
        await self.store.masters.withdraw_domain("example.org")
        self.assertIn(ENDED, await in_thread(client.readline))

    @long_test
    async def test_master_is_closed_if_the_account_changes_to_another_domain(self) -> None:
        _, server = await self.serve()
        client = await self.connect_master(server, "help", "example.org")
        await self.store.accounts.add_alias(self.account, "anna@example.net")
        await self.store.accounts.make_primary(self.account, "anna@example.net")
        self.assertIn(ENDED, await in_thread(client.readline))


class PasswordChangeTests(ServiceTests):
    @long_test
    async def test_node_that_changes_a_password_refuses_the_former_one_before_the_notice_arrives(self) -> None:
        self.patch(MailListeners, "_handle_change", lambda *_: None)
        node, server = await self.serve()
        (await in_thread(server.connect)).shutdown()
        await node.roles.storage.store.accounts.set_password(self.account, None)
        client = await in_thread(imaplib.IMAP4, HOST, server.ports["imap"], TIMEOUT)
        self.addCleanup(client.shutdown)
        with self.assertRaisesRegex(imaplib.IMAP4.error, "AUTHENTICATIONFAILED"):
            await in_thread(client.login, ANNA, PASSWORD)
