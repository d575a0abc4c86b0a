"""Moves between cells while a node hears no notifications, and between databases with different defaults."""

import imaplib
from unittest import mock

import bcrypt

from sora.admin.move.mover import AccountMover, find_subject
from sora.aio import get_reactor, returns_deferred
from sora.app.processes import memory_tuning
from sora.app.single_process import SingleProcessServer
from sora.app.wiring.servers import MailListeners
from sora.app.wiring.storage import open_storage
from sora.core.errors import ConfigurationInvalid, DatabaseUnavailable
from sora.core.ids import AccountId
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.accounts.administration import PostgresAccounts
from sora.storage.postgres.cells.directory import PostgresCellDirectory
from sora.storage.postgres.feed.database_feed import PostgresFeed
from tests.integration import database
from tests.integration.cells.cells import CellTests
from tests.integration.serving import RunningServer, in_thread
from tests.support.long import long_test

ANN, BEN, PASSWORD = "ann@example.org", "ben@example.org", "correct horse battery"
_SERVER = '[servers.imap]\naddr = "127.0.0.1:0"\n[local_cache]\nenabled = false\n'
_LAST_LOCKER = "SELECT max(xmax::text::bigint) FROM schema_version"


class MoveSurroundingTests(CellTests):
    timeout = 300

    async def create_account(self, address: str) -> AccountId:
        accounts = (await self.cells.open_cell("one")).store.accounts
        return await accounts.create(
            address, bcrypt.hashpw(PASSWORD.encode(), bcrypt.gensalt(4)).decode(), [NewMailbox("INBOX")]
        )

    async def move_ann(self) -> None:
        await self.pretend_node("two")
        await AccountMover(self.cells, await find_subject(self.cells, ANN), "two", get_reactor()).move()

    def sign_in(self, port: int, address: str) -> imaplib.IMAP4:
        client = imaplib.IMAP4("127.0.0.1", port, timeout=60)
        self.addCleanup(client.shutdown)
        client.login(address, PASSWORD)
        client.select("INBOX")
        return client

    @long_test
    @returns_deferred
    async def test_node_disconnects_a_moved_account_even_if_the_move_notification_was_lost(self) -> None:
        self.patch(memory_tuning, "freeze_objects", lambda: None)
        for address in (ANN, BEN):
            await self.create_account(address)
        node = SingleProcessServer(self.make_configuration(self.write_node("one") + _SERVER), reactor=get_reactor())
        self.addCleanup(node.stopService)
        node.startService()
        await node.ready
        port = RunningServer(node).ports["imap"]
        ann, ben = [await in_thread(self.sign_in, port, address) for address in (ANN, BEN)]
        assert isinstance(node.roles.servers, MailListeners)
        feed = node.roles.storage.store.feed
        assert isinstance(feed, PostgresFeed)
        await feed.stop()
        await self.move_ann()
        find_absent = PostgresAccounts.find_absent_accounts
        failures = [DatabaseUnavailable("the fail-over has not ended")]

        def fail_once(accounts: PostgresAccounts, ids: set[AccountId]) -> object:
            if failures:
                raise failures.pop()
            return find_absent(accounts, ids)

        with mock.patch.object(PostgresAccounts, "find_absent_accounts", fail_once):
            await feed.start()
            feed.notify_lost()
            self.assertIn(b"* BYE your mail is on another server", await in_thread(ann.readline))
        self.assertEqual((await in_thread(ben.noop))[0], "OK")

    @long_test
    @returns_deferred
    async def test_node_disconnects_a_user_whose_account_was_moved_to_another_cell(self) -> None:
        self.patch(memory_tuning, "freeze_objects", lambda: None)
        await self.create_account(ANN)
        node = SingleProcessServer(self.make_configuration(self.write_node("one") + _SERVER), reactor=get_reactor())
        self.addCleanup(node.stopService)
        node.startService()
        await node.ready
        port = RunningServer(node).ports["imap"]
        ann = await in_thread(self.sign_in, port, ANN)
        await self.move_ann()
        self.assertIn(b"* BYE your mail is on another server", await in_thread(ann.readline))
        with self.assertRaisesRegex(imaplib.IMAP4.error, "UNAVAILABLE"):
            await in_thread(self.sign_in, port, ANN)

    @returns_deferred
    async def test_node_refuses_to_start_if_its_object_store_belongs_to_another_database(self) -> None:
        copied = self.write_node("two").replace(
            f'[storage]\nobjects = "{self.home / "two"}"', f'[storage]\nobjects = "{self.home / "one"}"'
        )
        with self.assertRaisesRegex(ConfigurationInvalid, "which belongs to the pool one"):
            await open_storage(self.make_configuration(copied), get_reactor())
        self.assertEqual(self.sql("two", "SELECT objects FROM own_cell"), [(None,)])

    @returns_deferred
    async def test_cell_reports_which_of_the_given_account_ids_do_not_exist(self) -> None:
        present, collected = await self.create_account(ANN), AccountId(2**41)
        accounts = (await self.cells.open_cell("one")).store.accounts
        self.assertEqual(await accounts.find_absent_accounts([present, collected]), {collected})

    @long_test
    @returns_deferred
    async def test_moving_an_account_works_even_if_the_target_database_has_a_different_datestyle(self) -> None:
        account = await self.create_account(ANN)
        self.sql("one", f"INSERT INTO annotations VALUES (NULL, {account}, '/private/a', '\\x00ff41')")  # noqa: S608  an id
        # Only new connections get the defaults of a database.
        database.server().close_kept_connections()
        target = f"ALTER DATABASE {self.databases['two']}"
        self.addCleanup(self.sql, "two", f"{target} RESET ALL")
        for default in ("bytea_output = escape", "datestyle = German", "timezone = 'Asia/Kolkata'"):
            self.sql("two", f"{target} SET {default}")
        self.cells = await self.open_cells()
        await self.move_ann()
        self.assertEqual(self.sql("two", "SELECT encode(value, 'hex') FROM annotations"), [("00ff41",)])

    @long_test
    @returns_deferred
    async def test_uidvalidity_keeps_increasing_after_an_account_is_moved(self) -> None:
        account = await self.create_account(ANN)
        # Stands for a mailbox that was deleted and collected, so that no row has its UIDVALIDITY.
        ((forgotten,),) = self.sql("one", "SELECT setval('uid_validities', nextval('uid_validities') + 5000000)")
        await self.move_ann()
        new = f"INSERT INTO mailboxes (account_id, name) VALUES ({account}, 'Again') RETURNING uid_validity"  # noqa: S608  an id
        self.assertGreater(self.sql("two", new), [(forgotten,)])

    @long_test
    @returns_deferred
    async def test_resumed_account_move_writes_to_both_cells_before_updating_the_cell_directory(self) -> None:
        await self.create_account(ANN)
        lockers = []
        with mock.patch.object(PostgresCellDirectory, "place", side_effect=DatabaseUnavailable("it is away")):
            for _ in range(2):
                with self.assertRaises(DatabaseUnavailable):
                    await self.move_ann()
                lockers.append(self.sql("one", _LAST_LOCKER) + self.sql("two", _LAST_LOCKER))
        for first, second in zip(*lockers, strict=True):
            self.assertNotEqual(first, second)
