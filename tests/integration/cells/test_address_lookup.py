"""The cell directory decides who has an address, whatever rows a move or a restore has left in a cell."""

from functools import partial
from importlib import resources
from typing import Any

import attrs
import bcrypt
from twisted.internet.task import Clock

from sora import aio
from sora.app.cells.cell_lookups import AllCellsSignIns, CellQueries
from sora.auth.build import make_authenticator
from sora.core.errors import (
    AccountElsewhere,
    AccountExists,
    AccountMoved,
    DatabaseUnavailable,
    Impossible,
)
from sora.core.ids import PermanentId
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.jobs.cell_addresses import CellAddressKeeper
from sora.storage.interfaces.accounts import AccountLocation, AccountStatus
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from sora.storage.postgres.accounts.lookup import DatabaseLookup
from sora.storage.postgres.moves.marks import SourceMarks
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.integration.cells.move_case import BOB, CATCH_ALL, DOMAIN, NEW, LookupCase
from tests.support.long import long_test

UNKNOWN_ID = PermanentId("12345678-1234-1234-1234-123456789012")
OLDER_DIRECTORY = """
CREATE TABLE directory_version AS SELECT 1 AS version;
INSERT INTO cells VALUES ('one', 0, true), ('two', 1, false);
INSERT INTO addresses (address, cell) VALUES ('alice@example.org', 'one');
UPDATE directory_state SET is_ready = true
"""

REMEDY = ": if both have it, take it from one of the accounts"


class AccountLocationTests(LookupCase):
    @long_test
    async def test_any_cell_locates_an_account_after_a_move_a_rename_and_a_deletion(self) -> None:
        id = await self.read_id()
        self.assertEqual(await self.two.accounts.locate_address(ADDRESS), AccountLocation(id, ADDRESS, "one"))
        self.assertEqual(await self.one.accounts.locate_address(ADDRESS), AccountLocation(id, ADDRESS))

        async def locate_during_the_switch() -> None:
            await self.assert_fails(AccountMoved, self.one.accounts.locate_address(ADDRESS))
            self.assertTrue((await self.one.accounts.locate_accounts([id]))[id].is_lost)

        await self.move_with_step(SourceMarks, "leave", locate_during_the_switch)
        await self.rename()
        self.assertEqual(
            await self.one.accounts.locate_accounts([id, UNKNOWN_ID]), {id: AccountLocation(id, NEW, "two")}
        )
        await self.two.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertTrue((await self.one.accounts.locate_accounts([id]))[id].is_deleted)

    @long_test
    async def test_account_cannot_be_restored_in_a_second_cell_until_its_own_has_lost_it(self) -> None:
        id = await self.read_id()
        await self.assert_fails(AccountExists, self.two.accounts.create("a@b.example", HASH, FIRST, permanent_id=id))
        self.sql("one", "DELETE FROM accounts WHERE id > 0")
        await self.cells.compare_cells()
        self.assertTrue((await self.two.accounts.locate_accounts([id]))[id].is_lost)
        await self.two.accounts.create("a@b.example", HASH, FIRST, permanent_id=id)
        location = AccountLocation(id, "a@b.example", "two")
        self.assertEqual(await self.one.accounts.locate_accounts([id]), {id: location})

    @long_test
    async def test_directory_of_an_older_program_gets_its_tables_and_is_filled_from_the_cells(self) -> None:
        id = await self.read_id()
        first_delta = (resources.files("sora.storage.postgres.cells") / "deltas" / "0001_directory.sql").read_text()
        self.sql("directory", f"DROP SCHEMA public CASCADE; CREATE SCHEMA public; {first_delta}; {OLDER_DIRECTORY}")
        await self.assert_fails(DatabaseUnavailable, self.two.accounts.locate_accounts([id]), "cells sync")
        await self.assert_fails(DatabaseUnavailable, self.two.accounts.locate_address(ADDRESS), "cells sync")
        self.assertEqual(await self.cells.compare_cells(), [])
        self.assertEqual(await self.two.accounts.locate_address(ADDRESS), AccountLocation(id, ADDRESS, "one"))

    @long_test
    async def test_job_compares_at_the_start_of_a_node_although_another_node_has_the_lease(self) -> None:
        rounds: list[Any] = []

        async def compare() -> dict[str, str]:
            rounds.append(None)
            return {}

        for _ in range(2):
            keeper = CellAddressKeeper(compare, self.one.leases, clock=Clock(), interval=600)
            await keeper.step()
            await keeper.step()
        self.assertEqual(len(rounds), 2)


class AllCellsSignInTests(LookupCase):
    @long_test
    async def test_only_a_server_that_verifies_for_others_signs_in_an_account_of_another_cell(self) -> None:
        password_hash = bcrypt.hashpw(b"word", bcrypt.gensalt(4)).decode()
        await self.one.accounts.set_password(self.account, password_hash)
        ben = await self.two.accounts.create("ben@b.example", password_hash, FIRST)
        reactor = aio.get_reactor()
        accounts = AllCellsSignIns(CellQueries(self.cells.stores, "one", self.one, reactor), self.one.accounts)
        authenticator = make_authenticator(
            attrs.evolve(self.cells.configuration.auth, bcrypt_cost=10), accounts, reactor
        )
        authenticator.start()
        self.addCleanup(aio.returns_deferred(authenticator.stop))
        sign_in = partial(authenticator.sign_in, password="word", mechanism="PLAIN", protocol="imap", peer="")
        self.assertEqual((await sign_in("ben@b.example", for_all_cells=True)).account, ben)
        await self.assert_fails(AccountMoved, sign_in("ben@b.example"))
        self.sql("directory", "UPDATE directory_state SET is_ready = false")
        self.assertEqual((await sign_in(ADDRESS)).account, self.account)


class ProviderUserTests(LookupCase):
    @long_test
    async def test_user_of_a_provider_has_one_account_in_all_cells(self) -> None:
        link = ProviderLink(LinkPurpose.SINGLE_SIGN_ON, "https://login.example.org", "1")
        await self.one.accounts.create(BOB, HASH, FIRST)
        await self.one.accounts.link_provider(await self.one.accounts.find_login_account(ADDRESS), link)
        await self.move("two")
        accounts = (await (await self.open_cells(serving=True)).stores.reach_store("one")).accounts
        bob = await accounts.find_login_account(BOB)
        self.assertFalse(await accounts.link_provider(bob, link))
        await self.two.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertFalse(await accounts.link_provider(bob, link, 1.0))
        await self.two.accounts.set_status(self.account, AccountStatus.ACTIVE)
        # The rows that the move has left still have the link.
        await self.two.single_sign_on.release_links(account=self.account)
        self.assertTrue(await accounts.link_provider(bob, link))


class LeftRowsTests(LookupCase):
    @long_test
    async def test_former_address_of_a_moved_account_is_free_in_its_old_cell(self) -> None:
        await self.move("two")
        await self.assert_refused(self.one)
        await self.rename()
        await self.assert_free(self.one)
        await self.one.accounts.create(BOB, HASH, FIRST, aliases=[CATCH_ALL])
        rows = await self.one.accounts.find_recipients([ADDRESS, CATCH_ALL])
        self.assertEqual({name: row.address for name, row in rows.items()}, {CATCH_ALL: BOB})
        await self.move("one", NEW)
        await self.assert_free(self.one)
        await self.assert_refused(self.two, NEW)

    @long_test
    async def test_node_with_outdated_routes_serves_an_account_that_has_just_arrived(self) -> None:
        await self.move("two")
        node = await self.open_node()
        await self.move("one")
        self.assertIsNotNone(await node.accounts.find_login_account(ADDRESS))

    @long_test
    async def test_cached_recipient_counts_only_while_the_routes_agree(self) -> None:
        node, row = await self.open_node(), (await self.one.accounts.find_recipients([ADDRESS]))[ADDRESS]
        self.patch(DatabaseLookup, "find_cached_recipient", lambda *_: row)
        self.assertEqual(node.accounts.find_cached_recipient(ADDRESS), row)
        await self.move("two")
        self.assertIsNone((await self.open_node()).accounts.find_cached_recipient(ADDRESS))

    @long_test
    async def test_mail_for_an_account_that_its_new_cell_has_lost_is_deferred(self) -> None:
        await self.move("two")
        self.sql("two", "DELETE FROM accounts WHERE id > 0")
        await self.cells.compare_cells()
        await self.assert_refused(self.one)

    @long_test
    async def test_account_that_was_restored_under_a_new_number_can_move_back(self) -> None:
        id = await self.read_id()
        await self.move("two")
        self.sql("two", "DELETE FROM accounts WHERE id > 0")
        await self.cells.compare_cells()
        await self.assert_fails(Impossible, self.two.accounts.create(ADDRESS, HASH, FIRST), "belong in the cell one")
        await self.two.accounts.create(ADDRESS, HASH, FIRST, permanent_id=id)
        await self.move("one")
        self.assertEqual(await self.read_id(), id)

    @long_test
    async def test_sharing_with_a_colleague_in_another_cell_is_refused_with_the_reason(self) -> None:
        bob = await self.one.accounts.create(BOB, HASH, FIRST)
        await self.move("two", BOB)
        await self.one.grants.create_group("$team@example.org")
        share = self.one.grants.change_rights(self.inbox, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        await self.assert_fails(AccountElsewhere, share, "in another cell")
        await self.assert_fails(
            AccountElsewhere, self.one.grants.set_group_membership("$team@example.org", BOB, member=True)
        )
        self.assertNotIn(bob, [one.account for one in (await self.one.grants.read_directory(self.account)).principals])


class RestoredCopyTests(LookupCase):
    @long_test
    async def test_restored_copy_takes_neither_mail_nor_sign_ins_and_is_then_marked_as_left(self) -> None:
        id = await self.read_id()
        await self.one.accounts.create(BOB, HASH, FIRST)
        await self.move("two")
        self.restore_copies()
        node = await self.open_node()
        await self.assert_refused(node)
        self.assertEqual(await node.accounts.find_departed([id, UNKNOWN_ID]), {id})
        self.assertEqual((await node.accounts.locate_accounts([id]))[id].cell, "two")
        await self.assert_fails(Impossible, self.move("two", DOMAIN), "restored copies")
        self.sql("directory", "UPDATE directory_state SET is_ready = false")
        await self.assert_refused(node)
        self.assertIsNotNone(await node.accounts.find_login_account(BOB))
        self.assertIn(BOB, await node.accounts.find_recipients([BOB]))
        self.sql("directory", "UPDATE directory_state SET is_ready = true")
        self.assertEqual(await self.cells.compare_cells(), [])
        self.assertEqual((self.list_marks("one"), self.list_marks("two")), ([("left", True)], []))
        await self.move("one")
        await self.assert_served_by("one")

    @long_test
    async def test_restored_copy_does_not_bring_back_an_address_that_its_account_has_given_up(self) -> None:
        await self.move("two")
        await self.rename()
        self.restore_copies()
        await self.assert_free(await self.open_node())
        await self.cells.compare_cells()
        self.assertIsNone(await self.cells.directory.find_reservation(ADDRESS))

    @long_test
    async def test_restored_copy_of_a_purged_account_stays_deleted(self) -> None:
        await self.move("two")
        await self.two.accounts.set_status(self.account, AccountStatus.DELETED)
        self.sql("two", "DELETE FROM accounts WHERE id > 0")
        self.restore_copies()
        self.assertEqual(await self.cells.compare_cells(), [])
        self.assertEqual(self.list_marks("one"), [("left", True)])
        await self.assert_free(self.one)

    @long_test
    async def test_restored_alias_that_another_cell_has_now_takes_no_mail(self) -> None:
        await self.two.accounts.create("ben@b.example", HASH, FIRST, aliases=[NEW])
        self.sql("one", f"INSERT INTO addresses VALUES ('{NEW}', {self.account}, false)")  # noqa: S608
        node = await self.open_node()
        rows = await node.accounts.find_recipients([NEW, ADDRESS])
        self.assertEqual({name: row.is_elsewhere for name, row in rows.items()}, {NEW: True, ADDRESS: False})
        await self.assert_fails(AccountMoved, node.accounts.find_login_account(NEW))
        self.assertEqual(await self.cells.compare_cells(), [f"{NEW} is in one, but routed to two{REMEDY}"])

    @long_test
    async def test_restored_account_is_served_again_if_its_new_cell_was_restored_too(self) -> None:
        await self.move("two")
        self.sql("two", "DELETE FROM accounts WHERE id > 0")
        self.restore_copies()
        self.assertEqual(await self.cells.compare_cells(), [])
        self.assertIsNotNone(await self.one.accounts.find_login_account(ADDRESS))

    @long_test
    async def test_outdated_directory_does_not_make_a_cell_give_up_the_only_live_account(self) -> None:
        await self.move("two")
        self.sql("directory", "UPDATE accounts SET cell = 'one', expected_at = 'infinity'")
        await self.cells.compare_cells()
        self.assertEqual(self.list_marks("two"), [])
        self.sql("directory", "UPDATE accounts SET expected_at = 'epoch'")
        self.assertEqual(await self.cells.compare_cells(), [])
        await self.assert_served_by("two")

    @long_test
    async def test_directory_that_is_filled_after_a_restore_prefers_the_account_that_has_its_address(self) -> None:
        id = await self.read_id()
        await self.move("two")
        self.restore_copies()
        self.sql("directory", "DELETE FROM accounts; UPDATE cells SET is_recorded = false")
        await self.cells.compare_cells()
        self.assertEqual(await self.cells.compare_cells(), [f"{ADDRESS} is in one, but routed to two{REMEDY}"])
        self.assertEqual((await self.cells.directory.locate_accounts([id]))[id].cell, "two")

    @long_test
    async def test_new_directory_reports_an_account_in_two_cells_and_gives_up_neither(self) -> None:
        await self.move("two")
        self.restore_copies()
        self.sql("directory", "DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        await self.cells.create_directory("one")
        self.assertEqual(await self.cells.compare_cells(), [f"{ADDRESS} is in two, but routed to one{REMEDY}"])
        self.assertEqual((self.list_marks("one"), self.list_marks("two")), ([], []))
        await self.one.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.one.accounts.release_addresses([ADDRESS])
        self.assertEqual(await self.cells.compare_cells(), [])
        self.assertIsNotNone(await self.two.accounts.find_login_account(ADDRESS))
