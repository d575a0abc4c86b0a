"""`sora-admin import-s3` in a cell whose catalogue has accounts that have moved or were lost."""

import time
from collections.abc import Sequence
from typing import Any
from unittest import mock

import attrs
from blake3 import blake3
from sora.admin.backup.restore import RestoreRun
from sora.admin.rebuild import run as rebuild_run
from sora.admin.rebuild.other_cells import OtherCellFinder
from sora.admin.rebuild.run import RebuildOptions, RebuildTotals, run_rebuild
from sora.mail.catalogue import PREFIX, decode_record, make_mark_key
from sora.mail.catalogue_mark import CatalogueMark
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild.address_review import AddressReview
from sora.mail.rebuild.plan import RebuildPlan
from twisted.internet.defer import fail, succeed

from sora import aio
from sora.admin.migration.bulk_run import open_bulk_run
from sora.core.errors import (
    AccountMoved,
    AddressPassesOn,
    ConfigurationInvalid,
    DatabaseUnavailable,
    Impossible,
    ObjectStoreUnavailable,
)
from sora.mail.append import Appender
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.mail.filing_decision import DeliveryTarget
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.postgres.cells.directory import PostgresCellDirectory
from sora.storage.postgres.cells.own_cell import OwnCell
from sora.storage.postgres.moves.copier import RowCopier
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.mail import message
from tests.integration.admin.test_possible_copies import AGE_MARK
from tests.integration.cells.test_account_moves import BOB
from tests.integration.cells.test_settled_moves import RestoredCellCase


async def run_at_once(function: Any, *arguments: Any) -> Any:
    return function(*arguments)


LATER = "later@example.org"


class CellRebuildTests(RestoredCellCase):
    async def write_catalogue(self, cell: str) -> None:
        storage = await self.cells.open_cell(cell)
        await CatalogueWriter(storage.store, storage.objects).write_all_accounts()

    async def import_objects(self, cell: str) -> RebuildTotals:
        storage: Any = attrs.evolve(await self.cells.open_cell(cell), cells=self.cells.stores)
        async with open_bulk_run(storage, self.cells.configuration, aio.get_reactor()) as run:
            return await run_rebuild(run, RebuildOptions(folder="Recovered"))

    async def test_accounts_that_have_moved_away_are_left_alone_and_a_purged_one_stays_gone(self) -> None:
        bob = await self.one.accounts.create(BOB, HASH, FIRST)
        await self.write_catalogue("one")
        for address in (ADDRESS, BOB):
            await self.move("two", address)
        await self.two.accounts.set_status(bob, AccountStatus.DELETED)
        self.sql("two", f"DELETE FROM accounts WHERE id = {bob}")  # noqa: S608
        self.sql("one", "SET sora.is_moving = on; DELETE FROM accounts WHERE id > 0")
        await self.cells.compare_cells()
        await self.set_back("one")
        total = await self.import_objects("one")
        self.assertEqual((total.problems, total.complete, await self.one.accounts.list_accounts()), ([], True, []))

    async def import_newcomer(self, *, is_holder_restored: bool) -> tuple[AccountStatus, tuple[str, ...]]:
        """Import an account of `two` whose address an older account of `one` has, and describe that one."""
        address = "eve@two.example"
        holder = await self.one.accounts.create(BOB, HASH, FIRST)
        moment = time.time()
        await self.two.accounts.create(address, HASH, FIRST)
        await self.write_catalogue("two")
        self.lose_accounts()
        await self.set_back("two", moment)
        self.sql("directory", "UPDATE addresses SET reserved_at = 'epoch'")
        await self.cells.compare_cells()
        await self.one.accounts.add_alias(holder, address)
        if is_holder_restored:
            self.sql("one", "UPDATE addresses SET given_at = NULL")
        self.assertIn("another account has this address", str((await self.import_objects("two")).problems))
        row = await self.one.accounts.read_account(BOB)
        return row.status, row.given_up_addresses

    async def test_former_holder_of_the_address_of_a_newcomer_has_given_it_up_also_in_another_restored_cell(
        self,
    ) -> None:
        self.assertEqual(
            await self.import_newcomer(is_holder_restored=True), (AccountStatus.ACTIVE, ("eve@two.example",))
        )

    async def test_account_of_an_intact_cell_stays_active_if_it_has_got_the_address_of_a_lost_one(self) -> None:
        self.assertEqual(await self.import_newcomer(is_holder_restored=False), (AccountStatus.ACTIVE, ()))

    async def test_record_of_a_moved_account_gives_its_address_up_for_an_earlier_holder(self) -> None:
        holder = await self.one.accounts.create(BOB, HASH, FIRST)
        await self.move("two")
        await self.write_catalogue("two")
        await self.move("one")
        accounts = self.one.accounts
        await accounts.add_alias(self.account, LATER)
        await accounts.make_primary(self.account, LATER)
        await accounts.remove_alias(self.account, ADDRESS)
        await accounts.add_alias(holder, ADDRESS)
        await accounts.make_primary(holder, ADDRESS)
        self.sql("one", "UPDATE addresses SET given_at = 'epoch'")
        await self.set_back("two")
        await self.cells.compare_cells()
        await self.import_objects("two")
        self.assertEqual((await accounts.read_account(ADDRESS)).given_up_addresses, (ADDRESS,))

    async def list_accounts_that_a_restore_saves(self) -> list[str]:
        """Let a restore save the cell `one`, and return the addresses of the records that it has written."""
        storage = await self.cells.open_cell("one")
        await CatalogueWriter(storage.store, storage.objects).delete_objects(PREFIX)
        run = RestoreRun(
            self.cells.configuration.select_cell("one"), mock.MagicMock(), aio.get_reactor(), lambda *_: None
        )
        self.warnings = await run._save_replaced_database(storage.database, needs_all=False)
        keys = [key for key, _, _ in await storage.objects.list_keys(prefix=PREFIX) if "/accounts/" in key]
        return sorted([decode_record(await storage.objects.get(key)).address for key in keys])

    async def restore_copy_of_moved_account(self) -> None:
        await self.one.accounts.create(BOB, HASH, FIRST)
        await self.move("two")
        self.sql("one", "SET sora.is_moving = on; DELETE FROM move_marks")
        self.note_restore("one")
        await self.set_back("one")

    async def test_restore_that_is_repeated_before_the_comparison_writes_no_record_of_a_moved_account(self) -> None:
        await self.restore_copy_of_moved_account()
        self.assertEqual(await self.list_accounts_that_a_restore_saves(), [BOB])
        self.assertEqual(self.warnings, [])

    async def test_restore_saves_all_accounts_of_a_compared_cell_whatever_the_directory_says(self) -> None:
        await self.restore_copy_of_moved_account()
        await OwnCell(self.one.database).mark_compared()
        self.assertEqual(await self.list_accounts_that_a_restore_saves(), [ADDRESS, BOB])

    async def test_repeated_restore_saves_all_accounts_and_warns_if_the_directory_does_not_answer(self) -> None:
        await self.restore_copy_of_moved_account()
        self.patch(PostgresCellDirectory, "locate_accounts", lambda *_: fail(DatabaseUnavailable("it is away")))
        self.assertEqual(await self.list_accounts_that_a_restore_saves(), [ADDRESS, BOB])
        self.assertIn("may give up addresses in other cells", self.warnings[0])

    async def review_addresses(self, cell: str) -> None:
        storage = await self.cells.open_cell(cell)
        await AddressReview(storage.store, storage.objects, aio.get_reactor()).review_addresses()

    async def test_address_of_a_later_account_keeps_its_route_and_its_mail_waits_for_the_import(self) -> None:
        address = "eve@two.example"
        await self.two.accounts.create(address, HASH, FIRST)
        await CatalogueWriter(self.two, (await self.cells.open_cell("two")).objects).confirm_origin()
        await self.write_catalogue("two")
        self.lose_accounts()
        # Other tools have restored the cell, so only the mark in its object store shows that.
        self.sql("two", "DELETE FROM keys WHERE name = 'catalogue state'")
        self.addCleanup(self.sql, "two", "DELETE FROM keys WHERE name = 'catalogue state'")
        self.sql("directory", "UPDATE addresses SET reserved_at = 'epoch'")
        outage = self.patch(CatalogueMark, "detect_set_back", lambda _: fail(ObjectStoreUnavailable("it is away")))
        self.assertEqual(await self.cells.compare_cells(), [])
        outage.restore()
        for _ in range(2):
            self.assertEqual(await self.cells.compare_cells(), [])
            self.assertEqual(await self.cells.directory.find_reservation(address), "two")
            await self.review_addresses("two")
        for accounts, error in ((self.one.accounts, AccountMoved), (self.two.accounts, AddressPassesOn)):
            self.assertIsInstance((await resolve_recipients(accounts, [address]))[0], error)
        await self.import_objects("two")
        self.assertIsInstance((await resolve_recipients(self.two.accounts, [address]))[0], DeliveryTarget)
        self.assertEqual(self.sql("two", "TABLE awaited_addresses"), [])

    async def test_copy_of_a_stopped_cell_keeps_its_routes_while_this_host_lacks_its_object_store(self) -> None:
        address, storage = "eve@two.example", await self.cells.open_cell("two")
        await self.two.accounts.create(address, HASH, FIRST)
        await self.cells.compare_cells()
        name = (await CatalogueWriter(self.two, storage.objects).confirm_origin()).name
        self.addCleanup(self.sql, "two", "DELETE FROM keys WHERE name = 'catalogue state'")
        self.addCleanup(self.sql, "two", "UPDATE own_cell SET objects = NULL")
        await storage.objects.put(make_mark_key(name), b"99999999999.0")
        self.sql("two", "DELETE FROM accounts WHERE id > 0; UPDATE own_cell SET objects = 'elsewhere'")
        self.sql("two", AGE_MARK)
        self.sql("directory", "UPDATE addresses SET reserved_at = 'epoch'")
        await self.cells.compare_cells()
        self.assertFalse((await self.two.catalogue.identify_database()).needs_review)
        self.assertEqual(await self.cells.list_unreviewed_cells(), ["two"])
        self.assertEqual(await self.cells.directory.find_reservation(address), "two")
        await self.cells.add_cell("two")
        self.assertIsInstance((await resolve_recipients(self.two.accounts, [address]))[0], AccountMoved)
        self.sql("two", "UPDATE own_cell SET objects = NULL")
        await self.cells.check_cells_for_set_back()
        self.assertTrue((await self.two.catalogue.identify_database()).needs_review)
        self.assertEqual(await self.cells.list_unreviewed_cells(), ["two"])
        self.assertFalse(await OwnCell(self.two.database).is_compared())

    async def test_account_that_is_moving_in_is_due_for_the_catalogue_only_after_its_arrival(self) -> None:
        async def claim_accounts(age: float) -> list[str | None]:
            return [one.address for one in await self.two.catalogue.claim_accounts(age=age, limit=9)]

        async def assert_none_is_due() -> None:
            self.assertEqual(await claim_accounts(0.0), [])

        await self.move_with_step(RowCopier, "copy_round", assert_none_is_due)
        self.assertEqual(await claim_accounts(600.0), [ADDRESS])
        await self.move("one")
        await self.move_with_step(RowCopier, "copy_round", assert_none_is_due)
        self.assertEqual(await claim_accounts(600.0), [ADDRESS])

    async def test_account_does_not_leave_a_cell_whose_addresses_need_a_review(self) -> None:
        await self.set_back("one", is_reviewed=False)
        await self.assert_fails(Impossible, self.move("two"), "may have been restored")

    async def test_account_leaves_a_cell_whose_postgresql_was_only_restarted(self) -> None:
        await CatalogueWriter(self.one, (await self.cells.open_cell("one")).objects).confirm_origin()
        self.addCleanup(self.sql, "one", "DELETE FROM keys WHERE name = 'catalogue state'")
        self.sql("one", AGE_MARK)
        self.assertFalse(await OwnCell(self.one.database).is_compared())
        await self.move("two")
        await self.assert_served_by("two")

    async def restore_both_cells_after_a_later_alias(self, *, given_up: Sequence[str] = ()) -> None:
        """Let `one` lose an account that had the alias, while `two` has an older copy of it."""
        await self.move("two")
        await self.move("one")
        await self.one.accounts.add_alias(self.account, LATER)
        for address in given_up:
            await self.one.accounts.mark_given_up(self.account, address)
        await self.write_catalogue("one")
        self.restore_copies("two")
        self.note_restore("two")
        self.sql("one", "DELETE FROM accounts WHERE id > 0")
        await self.set_back("one", is_reviewed=False)
        await self.review_addresses("one")

    async def test_import_is_incomplete_until_it_can_open_the_cell_of_a_former_holder(self) -> None:
        address = "eve@two.example"
        holder = await self.one.accounts.create(BOB, HASH, FIRST)
        await self.two.accounts.create(address, HASH, FIRST)
        await self.write_catalogue("two")
        self.lose_accounts()
        await self.set_back("two")
        self.sql("directory", "UPDATE addresses SET reserved_at = 'epoch'")
        await self.cells.compare_cells()
        await self.one.accounts.add_alias(holder, address)
        await self.one.accounts.make_primary(holder, address)
        self.sql("one", "UPDATE addresses SET given_at = NULL")
        fault = self.patch(OtherCellFinder, "find_accounts", mock.Mock(side_effect=ConfigurationInvalid(["no pool"])))
        total = await self.import_objects("two")
        self.assertRegex(str(total.problems), f"{address}: the account that has it in another cell .*no pool")
        self.assertFalse(total.complete)
        fault.restore()
        # The next run does not end the rebuild either.
        fault = self.patch(rebuild_run, "_renew_catalogue", mock.Mock(side_effect=InterruptedError))
        with self.assertRaises(InterruptedError):
            await self.import_objects("two")
        self.assertEqual(await self.one.accounts.list_given_up_addresses(limit=9), [address])
        self.assertIs((await self.one.accounts.read_account(address)).status, AccountStatus.SUSPENDED)
        fault.restore()
        await self.one.accounts.set_status(holder, AccountStatus.ACTIVE)
        self.assertTrue((await self.import_objects("two")).complete)
        self.assertIs((await self.one.accounts.read_account(address)).status, AccountStatus.ACTIVE)

    async def test_deleted_account_that_is_moving_in_releases_no_address_yet(self) -> None:
        async def release() -> None:
            await self.assert_fails(AccountMoved, self.two.accounts.release_addresses([ADDRESS]))

        await self.one.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.move_with_step(RowCopier, "copy_round", release)

    async def test_former_holder_in_another_restored_cell_has_given_up_the_later_alias_of_a_lost_account(self) -> None:
        holder = await self.two.accounts.create("eve@two.example", HASH, FIRST)
        await self.restore_both_cells_after_a_later_alias()
        columns = "address, account_id, is_primary, given_at"
        self.sql("two", f"INSERT INTO addresses ({columns}) VALUES ('{LATER}', {holder}, false, NULL)")  # noqa: S608
        await self.cells.compare_cells()
        self.assertIn(f"{LATER} had passed to {ADDRESS}", str((await self.import_objects("one")).problems))
        self.assertEqual(await self.two.accounts.list_given_up_addresses(limit=9), [LATER])

    async def test_copy_in_another_restored_cell_gets_the_later_alias_of_a_lost_account(self) -> None:
        await self.restore_both_cells_after_a_later_alias()
        self.assertEqual(await self.cells.compare_cells(), [])
        self.assertEqual([await self.cells.directory.find_reservation(one) for one in (ADDRESS, LATER)], ["two", "one"])
        self.assertEqual((await self.import_objects("one")).problems, [])
        self.assertIn(LATER, (await self.two.accounts.read_account(ADDRESS)).aliases)

    async def test_undecided_addresses_of_a_lost_account_are_given_up_for_its_copy_in_another_cell(self) -> None:
        await self.restore_both_cells_after_a_later_alias(given_up=[ADDRESS, LATER])
        await self.cells.compare_cells()
        fault = self.patch(OtherCellFinder, "find_tools", mock.Mock(side_effect=ConfigurationInvalid(["no pool"])))
        self.assertFalse((await self.import_objects("one")).complete)
        fault.restore()
        problems = (await self.import_objects("one")).problems
        self.assertEqual(await self.two.accounts.list_given_up_addresses(limit=9), sorted([ADDRESS, LATER]))
        self.assertIn(f"{LATER} may have passed", str(problems))

    async def test_disputed_address_is_given_up_for_a_newer_account_of_another_cell(self) -> None:
        await self.one.accounts.add_alias(self.account, LATER)
        await self.write_catalogue("one")
        await self.one.accounts.remove_alias(self.account, LATER)
        await self.cells.directory.release_addresses("one", [LATER], checked=0.0)
        await self.set_back("one")
        await self.two.accounts.add_alias(await self.two.accounts.create("eve@two.example", HASH, FIRST), LATER)
        list_accounts = RebuildPlan.list_accounts
        self.patch(
            RebuildPlan,
            "list_accounts",
            lambda plan: [attrs.evolve(one, disputed_addresses=(LATER,)) for one in list_accounts(plan)],
        )
        self.assertIn(f"{LATER} may have passed", str((await self.import_objects("one")).notices))
        self.assertEqual(await self.two.accounts.list_given_up_addresses(limit=9), [LATER])
        await self.set_back("one")
        self.assertNotIn("eve@two.example", str((await self.import_objects("one")).notices))

    async def test_copy_in_another_restored_cell_does_not_get_a_later_alias_that_has_passed_on_since(self) -> None:
        await self.restore_both_cells_after_a_later_alias()
        await self.cells.compare_cells()
        await self.one.accounts.create(LATER, HASH, FIRST)
        await self.cells.compare_cells()
        await self.import_objects("one")
        self.assertNotIn(LATER, (await self.two.accounts.read_account(ADDRESS)).aliases)
        self.assertEqual(await self.cells.directory.find_reservation(LATER), "one")

    async def test_rows_that_a_move_has_left_are_not_marked_and_so_do_not_stop_a_restore(self) -> None:
        await self.move("two")
        self.assertFalse(await self.one.accounts.mark_given_up(self.account, ADDRESS))

    async def append_later_mail(self, cell: str) -> None:
        """Store a message that the catalogue has, and one that only its label names."""
        storage = await self.cells.open_cell(cell)
        store, objects = storage.store, storage.objects
        appender = Appender(
            store.messages,
            store.mailboxes,
            objects=objects,
            catalogue=store.catalogue,
            background=run_at_once,
            staging_max=0,
        )
        await appender.append(self.inbox, message("later"), account=self.account, address=ADDRESS)
        await self.write_catalogue(cell)
        await appender.append(self.inbox, message("last"), account=self.account, address=ADDRESS)

    async def assert_gets_later_mail(self, source: str, cell: str) -> None:
        for count in (1, 0):
            total = await self.import_objects(source)
            self.assertEqual((total.problems, total.complete), ([], True))
            self.assertEqual((total.messages, total.recovered), (count, count))
        store = (await self.cells.open_cell(cell)).store
        self.assertEqual((await store.accounts.read_account(ADDRESS)).messages, 2)
        await self.assert_served_by(cell)

    async def test_revived_account_gets_the_mail_from_after_its_move_but_not_again_after_a_second_restore(self) -> None:
        await self.move("two")
        await self.append_later_mail("two")
        self.lose_accounts()
        self.sql("two", "DELETE FROM bodies")
        await self.set_back("two")
        await self.cells.recover_accounts()
        await self.assert_gets_later_mail("two", "one")
        self.sql("one", "DELETE FROM messages")
        await self.set_back("two")
        total = await self.import_objects("two")
        self.assertEqual((total.problems, total.messages, total.recovered), ([], 0, 0))

    async def test_account_that_has_moved_since_the_restore_gets_its_later_mail(self) -> None:
        await self.append_later_mail("one")
        await self.store.messages.remove(self.inbox, [1, 2], self.actor)
        self.sql("one", "DELETE FROM tombstones; DELETE FROM burials; DELETE FROM bodies")
        await self.set_back("one")
        await self.move("two")
        await self.assert_gets_later_mail("one", "two")

    async def test_intact_cell_does_not_bring_back_mail_that_was_deleted_after_a_move(self) -> None:
        await self.append_later_mail("one")
        await self.write_catalogue("one")
        await self.move("two")
        await self.two.messages.remove(self.inbox, [1, 2], self.actor)
        self.sql("two", "DELETE FROM tombstones; DELETE FROM burials; DELETE FROM bodies")
        self.sql("one", "SET sora.is_moving = on; DELETE FROM messages; DELETE FROM mailboxes")
        self.sql("one", "SET sora.is_moving = on; DELETE FROM bodies; DELETE FROM accounts WHERE id > 0")
        total = await self.import_objects("one")
        self.assertEqual((total.problems, (await self.two.accounts.read_account(ADDRESS)).messages), ([], 0))

    async def test_repetition_does_not_bring_back_mail_that_was_deleted_in_another_cell(self) -> None:
        await self.move("two")
        await self.append_later_mail("two")
        self.lose_accounts()
        self.sql("two", "DELETE FROM bodies")
        await self.set_back("two")
        await self.cells.recover_accounts()
        await self.assert_gets_later_mail("two", "one")
        for row in (await self.one.mailboxes.read_listing(self.account)).mailboxes:
            uids = (await self.one.mailboxes.open(self.account, row.name, claim_recent=False)).columns.uids
            await self.one.messages.remove(row.id, list(uids), self.actor)
        self.sql("one", "DELETE FROM tombstones; DELETE FROM burials; DELETE FROM bodies")
        total = await self.import_objects("two")
        self.assertEqual((total.problems, (await self.one.accounts.read_account(ADDRESS)).messages), ([], 0))

    async def test_late_body_reaches_its_account_in_another_cell(self) -> None:
        await self.append_later_mail("one")
        await self.write_catalogue("one")
        await self.store.messages.remove(self.inbox, [1, 2], self.actor)
        self.sql("one", "DELETE FROM tombstones; DELETE FROM burials; DELETE FROM bodies")
        await self.set_back("one")
        await self.move("two")
        self.sql("one", "SET sora.is_moving = on; DELETE FROM mailboxes; DELETE FROM accounts WHERE id > 0")
        objects, raw = (await self.cells.open_cell("one")).objects, message("later")
        [key] = [key for key, _, _ in await objects.list_keys() if blake3(raw).hexdigest() in key]
        await objects.delete([key])
        self.assertEqual((await self.import_objects("one")).lost, 1)
        # A label would name the account, but a directory keeps labels only for a week.
        self.patch(type(objects), "read_label", lambda *_: succeed(None))
        await objects.put(key, raw)
        self.assertEqual([(await self.import_objects("one")).messages for _ in range(2)], [1, 0])
        self.assertEqual((await self.two.mailboxes.find(self.account, "INBOX")).messages, 2)

    async def test_body_that_only_its_label_names_and_that_arrives_during_an_import_reaches_another_cell(self) -> None:
        await self.append_later_mail("one")
        await self.store.messages.remove(self.inbox, [1, 2], self.actor)
        self.sql("one", "DELETE FROM tombstones; DELETE FROM burials; DELETE FROM bodies")
        await self.set_back("one")
        await self.move("two")
        self.sql("one", "SET sora.is_moving = on; DELETE FROM mailboxes; DELETE FROM accounts WHERE id > 0")
        objects, raw = (await self.cells.open_cell("one")).objects, message("last")
        [key] = [key for key, _, _ in await objects.list_keys() if blake3(raw).hexdigest() in key]
        label = await objects.read_label(key)
        await objects.delete([key])
        await self.import_objects("one")
        await objects.put(key, raw, label)
        # This is the last step of the first import.
        await CatalogueWriter(self.one, objects).outdate_labels(await self.read_id())
        self.assertEqual([(await self.import_objects("one")).recovered for _ in range(2)], [1, 0])
