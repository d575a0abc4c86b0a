"""What must still hold after a move: mail for those who stay, the rules of a domain, and the way back after a loss."""

import json

from twisted.internet.defer import succeed
from twisted.internet.task import Clock

from sora import aio
from sora.admin.move.mover import AccountMover
from sora.admin.move.placement import place_domain
from sora.app.cells.cell_lookups import AllCellsLookup, CellQueries
from sora.core.errors import AccountMoved, Impossible
from sora.core.mailbox.quota import QuotaLimits
from sora.jobs.moves import LostAccountKeeper
from sora.mail.delivery.forwards import ForwardEditor, ForwardRules, find_holders
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.cells import LostAccounts
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.postgres.moves.leftovers import drop_left_addresses
from sora.storage.postgres.moves.marks import SourceMarks, TargetMarks
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.integration import database
from tests.integration.cells.move_case import BOB, DOMAIN, MoveTestCase
from tests.support.long import long_test
from tests.unit.auth.issuer import LINK

CATCH_ALL, OLD, UNKNOWN = "*@example.org", "old@example.org", "nobody@example.org"


class FiguresAfterMoveTests(MoveTestCase):
    @long_test
    async def test_moving_a_domain_to_another_cell_preserves_its_quota_usage(self) -> None:
        await self.fill(2)
        before = await self.one.quotas.set_domain_limits(DOMAIN, QuotaLimits(messages=10))
        self.assertEqual(before.messages, 2)
        for cell in ("two", "one"):
            await self.move(cell, DOMAIN)
            self.assertEqual(await self.store.quotas.read_domain_usage(DOMAIN), before)


class StayingAccountTests(MoveTestCase):
    @long_test
    async def test_domain_can_be_moved_to_a_cell_that_already_has_some_of_its_accounts(self) -> None:
        await place_domain(self.cells, DOMAIN, "two")
        await self.two.accounts.create(BOB, HASH, FIRST)
        self.assertEqual((await self.move("two", DOMAIN)).outcome, "unchanged")
        await place_domain(self.cells, DOMAIN, "one")
        self.assertEqual((await self.move("two", DOMAIN)).accounts, 1)
        self.assertEqual([await self.cells.directory.find_reservation(name) for name in (ADDRESS, BOB)], ["two", "two"])

    @long_test
    async def test_cell_that_was_restored_to_before_a_domain_returned_takes_new_accounts_after_a_sync(self) -> None:
        await self.move("two", DOMAIN)
        # The restored database lacks what `cells place` has changed in it.
        await self.cells.directory.place("one", domains=[DOMAIN])
        with self.assertRaises(AccountMoved):
            await self.one.accounts.create(BOB, HASH, FIRST)
        await self.cells.compare_cells()
        await self.one.accounts.create(BOB, HASH, FIRST)
        await self.assert_served_by("two")

    async def name_holder(self, address: str) -> str | None:
        (holder,) = await find_holders(self.one.accounts, [address])
        return "elsewhere" if isinstance(holder, AccountMoved) else holder and holder.address

    @long_test
    async def test_moving_a_catch_all_to_another_cell_does_not_divert_the_mail_of_other_accounts(self) -> None:
        await self.one.accounts.create(BOB, HASH, FIRST)
        for alias in (CATCH_ALL, OLD):
            await self.one.accounts.add_alias(self.account, alias)

        async def look_up() -> None:
            found = [await self.name_holder(address) for address in (BOB, ADDRESS, OLD, UNKNOWN)]
            self.assertEqual(found, [BOB, "elsewhere", "elsewhere", "elsewhere"])

        await self.move_with_step(SourceMarks, "leave", look_up)
        await look_up()
        lookups = AllCellsLookup(CellQueries(self.cells.stores, "two", self.two, aio.get_reactor()))
        rows = await lookups.find_recipients([UNKNOWN, BOB, CATCH_ALL])
        self.assertEqual({name: row.address for name, row in rows.items()}, {BOB: BOB, CATCH_ALL: ADDRESS})
        for alias in (CATCH_ALL, OLD):
            await self.two.accounts.remove_alias(self.account, alias)
        found = [await self.name_holder(address) for address in (BOB, ADDRESS, OLD, UNKNOWN)]
        self.assertEqual(found, [BOB, "elsewhere", None, None])


class MovedMemberTests(MoveTestCase):
    @long_test
    async def test_two_accounts_still_forward_to_each_other_after_one_moves_to_another_cell(self) -> None:
        bob = await self.one.accounts.create(BOB, HASH, FIRST)
        for owner, member in ((bob, ADDRESS), (self.account, BOB)):
            row = await self.one.accounts.read_account(member)
            target = ForwardTarget(OLD, row.permanent_id, account=row.id)
            await self.one.accounts.set_forward(owner, ForwardRow(targets=(target,)))
        await self.move("two")
        for store, owner, member in ((self.one, bob, ADDRESS), (self.two, self.account, BOB)):
            forward = await store.accounts.find_forward(owner)
            self.assertEqual(forward and [target.address for target in forward.targets], [member])
        await ForwardEditor(self.one.accounts, ForwardRules()).set_own_forward(BOB, bob, [ADDRESS], keep_copy=True)
        await self.two.accounts.create("eve@two.example", HASH, FIRST)
        editor = ForwardEditor(
            self.one.accounts, ForwardRules(), find_cell_accounts=lambda _: succeed(self.two.accounts)
        )
        with self.assertRaisesRegex(Impossible, "no account has"):
            await editor.check_targets("list@example.org", None, ["nobody@two.example"], groups={})


class DomainRuleTests(MoveTestCase):
    @long_test
    async def test_account_still_requires_a_second_factor_after_it_is_moved_to_another_cell(self) -> None:
        await self.one.second_factors.set_required(DOMAIN, is_required=True)
        await self.move("two")
        login = await self.two.accounts.find_login_account(ADDRESS)
        self.assertTrue(login and login.credentials[0].has_second_factor)
        await self.two.second_factors.set_required("new.example", is_required=True)
        self.assertEqual(await self.cells.router.find_cell("new.example"), "two")

    @long_test
    async def test_move_keeps_the_link_with_a_provider_the_generation_and_main_passwords_off(self) -> None:
        await self.one.single_sign_on.set_passwordless(DOMAIN, is_passwordless=True)
        await self.one.accounts.disconnect((await self.one.accounts.read_account(ADDRESS)).id)
        before = await self.one.accounts.find_login_account(ADDRESS)
        await self.one.accounts.link_provider(before, LINK)
        await self.move("two")
        after = await self.two.accounts.find_login_account(ADDRESS)
        self.assertEqual((after.provider_links, after.generation), ((LINK,), before.generation))
        self.assertEqual(after.sign_ins_ended_at, before.sign_ins_ended_at)
        self.assertTrue(after.credentials[0].is_turned_off)

    @long_test
    async def test_moving_a_domain_to_another_cell_and_back_keeps_the_second_factor_mandatory(self) -> None:
        await self.one.second_factors.set_required(DOMAIN, is_required=True)
        await self.move("two", DOMAIN)
        await place_domain(self.cells, DOMAIN, "one")
        await self.one.accounts.create(BOB, HASH, FIRST)
        self.assertTrue(await self.one.second_factors.is_required(DOMAIN))
        await self.assert_served_by("two")


class PurgedDomainTests(MoveTestCase):
    @long_test
    async def test_left_rows_keep_a_domain_only_while_their_account_has_its_address(self) -> None:
        alias, domains = "alice@b.example", (DOMAIN, "b.example")

        async def list_served() -> list[bool]:
            for domain in domains:
                await drop_left_addresses(self.one.database, self.cells.directory, domain)
            return [await self.one.accounts.has_domain(domain) for domain in domains]

        await self.one.accounts.add_alias(self.account, alias)
        await self.move("two")
        self.assertEqual(await list_served(), [True, True])
        await self.two.accounts.remove_alias(self.account, alias)
        self.assertEqual(await list_served(), [True, False])
        await self.two.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertEqual(await list_served(), [False, False])


class AbandonedMoveTests(MoveTestCase):
    timeout = 300

    @long_test
    async def test_interrupted_account_move_is_cleaned_up_once_the_cell_directory_drops_the_entry(self) -> None:
        await self.fill(1)
        for owner, step, cell in ((TargetMarks, "mark_arriving", "one"), (SourceMarks, "leave", "two")):
            await self.kill_after(owner, step)
            self.assertEqual(await self.cells.recover_accounts(), LostAccounts({}, {}))
            self.assertEqual(len(self.sql("one", "TABLE move_marks")), 1)
            self.sql("directory", "DELETE FROM moves")
            self.assertEqual(await self.cells.recover_accounts(), LostAccounts({}, {}))
            await self.assert_served_by(cell)
        self.store = self.two
        self.assertEqual(await self.read_uids(), [1])
        self.assertEqual(self.sql("one", "SELECT settled_at IS NOT NULL FROM move_marks"), [(True,)])

    @long_test
    async def test_old_cell_serves_an_account_again_if_it_is_missing_in_the_new_cell_of_an_unrecorded_move(
        self,
    ) -> None:
        await self.kill_after(AccountMover, "_switch_cells")
        self.sql("directory", "DELETE FROM moves")
        self.sql("two", "DELETE FROM accounts WHERE id > 0")
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({ADDRESS: "one"}, {}))
        await self.collect_everything(self.one)
        await self.assert_served_by("one")

    @long_test
    async def test_old_cell_keeps_its_copy_of_a_moved_account_if_the_new_cell_has_lost_the_account(self) -> None:
        bob = await self.one.accounts.create(BOB, HASH, FIRST)
        await self.fill(1)
        for address in (ADDRESS, BOB):
            await self.move("two", address)
        await self.two.accounts.set_status(bob, AccountStatus.DELETED)
        await self.two.accounts.purge(bob)
        await self.collect_everything(self.two)
        self.sql("two", "DELETE FROM messages; DELETE FROM accounts WHERE id > 0")

        async def let_a_day_pass() -> list[tuple[object, ...]]:
            self.sql("one", "UPDATE move_marks SET settled_at = now() - interval '1 day'; DELETE FROM leases")
            await keeper.step()
            for _ in range(5):
                await self.one.bodies.collect_garbage(grace=3600, generation=0, limit=1000)
            return self.sql("one", "SELECT address FROM addresses")

        async def keep_without_reviving() -> LostAccounts:
            return LostAccounts({}, await self.cells.keep_lost_accounts())

        keeper = LostAccountKeeper(keep_without_reviving, self.one.leases, clock=Clock(), interval=60)
        self.assertEqual(await let_a_day_pass(), [(ADDRESS,)])
        await self.two.accounts.create(ADDRESS, HASH, FIRST)
        self.assertEqual(await let_a_day_pass(), [])

    @long_test
    async def test_account_is_not_reported_as_lost_if_it_was_moved_to_another_cell_and_then_purged(self) -> None:
        bob = await self.one.accounts.create(BOB, HASH, FIRST)
        carol = await self.one.accounts.create("carol@example.org", HASH, FIRST)
        await self.one.accounts.set_status(bob, AccountStatus.DELETED)
        await self.move("two", DOMAIN)
        await self.two.accounts.set_status(carol, AccountStatus.DELETED)
        await self.move("one", DOMAIN)
        await self.move("two", DOMAIN)
        await self.two.accounts.purge(bob)
        await self.collect_everything(self.two)
        self.assertEqual(self.sql("two", "SELECT id FROM accounts WHERE status = 'deleted'"), [])
        self.assertEqual(await self.cells.keep_lost_accounts(), {})
        self.sql("two", "DELETE FROM accounts WHERE id > 0")
        self.assertEqual(await self.cells.keep_lost_accounts(), {ADDRESS: "one"})

    @long_test
    async def test_restore_refuses_to_replace_a_cell_with_the_backup_of_another_cell(self) -> None:
        place = str(self.home / "backups")
        await self.run_command("backup", "--cell", "one", "--to", place)
        await self.cells.close()
        database.server().end_connections(self.databases["two"])
        restore = ("restore", "--from", place, "--replace", "--cell")
        self.assertIn("cannot replace the cell two", await self.run_command(*restore, "two", code=1))
        self.assertEqual(self.sql("two", "SELECT name FROM own_cell"), [("two",)])

    @long_test
    async def test_sync_names_a_restored_cell_whose_object_store_lacks_its_mark(self) -> None:
        self.sql("two", """INSERT INTO keys VALUES ('catalogue state', '{"mark": 1}')""")
        self.sql("two", "UPDATE cell_comparison SET is_compared = is_compared")
        output = await self.run_command("cells", "sync")
        self.assertIn("two may have been restored", output)
        self.assertNotIn("agrees", output)
        self.assertIn("cells sync: incomplete", await self.run_command("audit", "--cell", "one"))

    @long_test
    async def test_moved_account_can_be_restored_from_a_backup_of_its_old_database(self) -> None:
        await self.fill(2)
        await self.move("two")
        self.sql("two", "DELETE FROM messages; DELETE FROM accounts WHERE id > 0")
        # `cells sync` would also bring the account back in its old cell.
        await self.cells.compare_cells()
        place = str(self.home / "backups")
        await self.run_command("backup", "--cell", "one", "--to", place)
        self.assertIn("another database", await self.run_command("backup", "--cell", "two", "--to", place, code=1))
        refusal = await self.run_command("restore", "--cell", "one", "--from", place, "--email", ADDRESS, code=1)
        self.assertIn("has moved away from the cell one", refusal)
        restored = await self.run_command("restore", "--cell", "two", "--from", place, "--email", ADDRESS, "--json")
        self.assertEqual(json.loads(restored.splitlines()[0])["messages"], 2)
        self.assertIn("agrees", await self.run_command("cells", "sync"))
