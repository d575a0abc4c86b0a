"""`sora-admin import-s3` in a cell whose journal has accounts that have moved or were lost."""

from unittest import mock

from twisted.internet import reactor

from sora import aio
from sora.admin.backup.command_host import CommandHost
from sora.app.wiring.closers import Closers
from sora.core.errors import AccountMoved, AddressPassesOn, ConfigurationInvalid, Impossible
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.mail.filing_decision import DeliveryTarget
from sora.recovery.import_report import RebuildOptions, RebuildTotals
from sora.recovery.restore import merge, temporary_database
from sora.recovery.restore.from_object_store import import_objects
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.postgres.cells.own_cell import OwnCell
from sora.storage.postgres.moves.copier import RowCopier
from sora.storage.postgres.store import PostgresStore
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.mail import message, new_message
from tests.integration.cells.move_case import RestoredCellCase
from tests.integration.recovery.installation import BOB, RESTART_POSTGRESQL, ScratchDatabase, run_in_host
from tests.support.long import long_test

EVE = "eve@two.example"
FORGET_DELETIONS = "DELETE FROM tombstones; DELETE FROM burials; DELETE FROM bodies"


class CellCase(RestoredCellCase):
    timeout = 300

    async def take_snapshot(self, cell: str) -> None:
        await self.write_journal(cell)
        [(self.position,)] = self.sql(cell, "SELECT position FROM journal_position")

    def return_to_snapshot(self, cell: str) -> None:
        """Give a cell its earlier position. The test has removed its later rows."""
        self.sql(cell, f"UPDATE journal_position SET position = '{self.position}'; DELETE FROM journal_notes")  # noqa: S608
        self.sql(cell, RESTART_POSTGRESQL)
        self.note_restore(cell)

    async def import_objects(self, cell: str, **chosen: object) -> RebuildTotals:
        self.patch(temporary_database, "EmbeddedPostgres", ScratchDatabase)
        storage, options = await self.cells.open_cell(cell), RebuildOptions(folder="Recovered", **chosen)

        async def work(host: CommandHost, _: Closers) -> RebuildTotals:
            host.cells = self.cells.stores
            return await import_objects(host, host.make_site(storage.store, storage.objects), options)

        return await run_in_host(self.cells.configuration.select_cell(cell), work)

    async def lose_eve(self) -> None:
        """Set `two` back to before the account of Eve."""
        await self.take_snapshot("two")
        await self.two.accounts.create(EVE, HASH, FIRST)
        await self.write_journal("two")
        self.lose_accounts()
        self.return_to_snapshot("two")
        self.sql("directory", "UPDATE addresses SET reserved_at = 'epoch'")


class MovedAccountTests(CellCase):
    async def lose_mail_after_a_move(self, held_for: str | None = None) -> None:
        await self.take_snapshot("two")
        await self.move("two")
        await self.two.recoveries.set_hold((await self.two.accounts.read_account(ADDRESS)).id, held_for)
        await self.two.messages.insert([new_message(self.inbox, message("later"))])
        await self.write_journal("two")
        self.lose_accounts()
        self.sql("two", FORGET_DELETIONS)
        self.return_to_snapshot("two")
        await self.cells.recover_accounts()

    @long_test
    async def test_revived_account_gets_the_mail_from_after_its_move_once(self) -> None:
        await self.lose_mail_after_a_move()
        for count in (1, 0):
            total = await self.import_objects("two")
            self.assertEqual((total.problems, total.complete, total.messages), ([], True, count))
        self.store = self.one
        await self.assert_served_by("one")
        self.assertEqual((await self.one.accounts.read_account(ADDRESS)).messages, 1)
        await self.one.messages.remove(self.inbox, await self.read_uids(), self.actor)
        self.sql("one", FORGET_DELETIONS)
        self.assertEqual((await self.import_objects("two")).messages, 0)

    @long_test
    async def test_revived_account_gets_the_hold_from_after_its_move(self) -> None:
        await self.lose_mail_after_a_move(held_for="case 17")
        await self.import_objects("two")
        self.assertEqual((await self.one.accounts.read_account(ADDRESS)).held_for, "case 17")

    @long_test
    async def test_import_is_incomplete_until_it_can_open_the_cell_of_an_account(self) -> None:
        await self.lose_mail_after_a_move()
        with mock.patch.object(CommandHost, "find_other_cell", side_effect=ConfigurationInvalid(["no pool"])):
            total = await self.import_objects("two")
        self.assertEqual((total.complete, "no pool" in str(total.problems)), (False, True))
        self.assertEqual((await self.import_objects("two")).messages, 1)

    @long_test
    async def test_accounts_that_have_moved_away_are_left_alone_and_a_purged_one_stays_gone(self) -> None:
        await self.take_snapshot("one")
        bob = await self.one.accounts.create(BOB, HASH, FIRST)
        await self.fill(1)
        await self.write_journal("one")
        for address in (ADDRESS, BOB):
            await self.move("two", address)
        await self.write_journal("one")
        await self.two.messages.remove(self.inbox, [1], self.actor)
        await self.two.accounts.set_status(bob, AccountStatus.DELETED)
        self.sql("two", f"{FORGET_DELETIONS}; DELETE FROM accounts WHERE id = {bob}")  # noqa: S608
        self.sql("one", "SET sora.is_moving = on; DELETE FROM messages; DELETE FROM accounts WHERE id > 0")
        self.return_to_snapshot("one")
        await self.cells.compare_cells()
        total = await self.import_objects("one")
        self.assertEqual((total.problems, total.complete, await self.one.accounts.list_accounts()), ([], True, []))
        self.assertEqual((await self.two.accounts.read_account(ADDRESS)).messages, 0)

    @long_test
    async def test_account_that_has_moved_since_the_restore_gets_its_later_mail(self) -> None:
        await self.take_snapshot("one")
        await self.fill(1)
        await self.write_journal("one")
        await self.one.messages.remove(self.inbox, [1], self.actor)
        self.sql("one", FORGET_DELETIONS)
        self.return_to_snapshot("one")
        await self.import_objects("one", only=frozenset({BOB}))
        await self.cells.compare_cells()
        await self.move("two")
        total = await self.import_objects("one")
        self.assertEqual((total.problems, (await self.two.accounts.read_account(ADDRESS)).messages), ([], 1))

    @long_test
    async def test_account_does_not_leave_a_cell_whose_restore_has_not_ended(self) -> None:
        await self.set_back("one", is_reviewed=False)
        await self.assert_fails(Impossible, self.move("two"), "may have been restored")

    @long_test
    async def test_account_leaves_a_cell_whose_postgresql_was_only_restarted(self) -> None:
        await self.write_journal("one")
        self.sql("one", RESTART_POSTGRESQL)
        self.assertFalse(await OwnCell(self.one.database).is_compared())
        await self.move("two")
        await self.assert_served_by("two")

    @long_test
    async def test_deleted_account_that_is_moving_in_releases_no_address_yet(self) -> None:
        async def release() -> None:
            await self.assert_fails(AccountMoved, self.two.accounts.release_addresses([ADDRESS]))

        await self.one.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.move_with_step(RowCopier, "copy_round", release)

    @long_test
    async def test_rows_that_a_move_has_left_do_not_keep_a_later_address_from_its_account(self) -> None:
        # A restore opens the database without the cell directory.
        store = PostgresStore(self.one.pool.settings, reactor)
        self.addCleanup(lambda: aio.start(store.stop()))
        await store.start()
        self.assertIsNotNone(await merge._find_holder(store, ADDRESS))
        await self.move("two")
        self.assertIsNone(await merge._find_holder(store, ADDRESS))

    @long_test
    async def test_rows_that_a_move_has_left_are_not_marked_and_so_do_not_stop_a_restore(self) -> None:
        await self.move("two")
        self.assertFalse(await self.one.accounts.mark_given_up(self.account, ADDRESS))


class AddressTests(CellCase):
    @long_test
    async def test_address_of_a_later_account_keeps_its_route_and_its_mail_waits_for_the_import(self) -> None:
        await self.lose_eve()
        self.assertEqual(await self.cells.compare_cells(), [])
        self.assertEqual(await self.cells.directory.find_reservation(EVE), "two")
        await self.import_objects("two", only=frozenset({BOB}))
        self.assertEqual(await self.cells.compare_cells(), [])
        for accounts, error in ((self.one.accounts, AccountMoved), (self.two.accounts, AddressPassesOn)):
            self.assertIsInstance((await resolve_recipients(accounts, [EVE]))[0], error)
        await self.import_objects("two")
        self.assertIsInstance((await resolve_recipients(self.two.accounts, [EVE]))[0], DeliveryTarget)
        self.assertEqual(self.sql("two", "TABLE awaited_addresses"), [])

    @long_test
    async def test_address_that_an_account_had_lost_is_given_up_because_another_cell_may_have_it(self) -> None:
        eve, alias = await self.two.accounts.create(EVE, HASH, FIRST), "sales@" + EVE.partition("@")[2]
        await self.two.accounts.add_alias(eve, alias)
        await self.take_snapshot("two")
        await self.two.accounts.remove_alias(eve, alias)
        await self.write_journal("two")
        await self.two.accounts.add_alias(eve, alias)
        self.return_to_snapshot("two")
        await self.import_objects("two")
        self.assertEqual(await self.two.accounts.list_given_up_addresses(limit=9), [alias])

    @long_test
    async def test_copy_of_a_stopped_cell_keeps_its_routes_while_this_host_lacks_its_object_store(self) -> None:
        await self.lose_eve()
        self.sql("two", "UPDATE own_cell SET objects = 'elsewhere'")
        await self.cells.compare_cells()
        self.assertIsNone((await self.two.journal.read_record()).hold)
        self.assertEqual(await self.cells.list_unreviewed_cells(), ["two"])
        self.assertEqual(await self.cells.directory.find_reservation(EVE), "two")
        self.sql("two", "UPDATE own_cell SET objects = NULL")
        await self.cells.check_cells_for_set_back()
        self.assertIsNotNone((await self.two.journal.read_record()).hold)
        self.assertEqual(await self.cells.list_unreviewed_cells(), ["two"])

    @long_test
    async def test_later_account_whose_address_another_cell_has_now_is_parked(self) -> None:
        holder = await self.one.accounts.create(BOB, HASH, FIRST)
        await self.lose_eve()
        await self.cells.directory.release_addresses("two", [EVE], checked=0.0)
        await self.one.accounts.add_alias(holder, EVE)
        self.assertIn("another account has this address", str((await self.import_objects("two")).notices))
        self.assertEqual([row.status for row in await self.two.accounts.list_accounts()], [AccountStatus.SUSPENDED])
        self.assertIs((await self.one.accounts.read_account(EVE)).status, AccountStatus.ACTIVE)
