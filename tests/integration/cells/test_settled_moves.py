"""The nodes settle moves whose command has died, and restores neither lose nor double a moved account."""

import time
from collections.abc import Callable

from twisted.internet.task import Clock

from sora.admin.move.mover import AccountMover
from sora.core.accounts.account_states import AccountKind
from sora.core.errors import AccountExists, AccountMoved, DatabaseUnavailable, Impossible
from sora.core.mailbox.quota import QuotaLimits
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.jobs.moves import MoveSettler
from sora.recovery.database import disconnect_servers, read_facts
from sora.storage.interfaces.accounts import AccountChangeScope, AccountStatus, describe_given_up_address
from sora.storage.interfaces.cells import LostAccounts, OutdatedAccount
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from sora.storage.postgres.cells.comparison import compare_cell
from sora.storage.postgres.cells.own_cell import OwnCell
from sora.storage.postgres.moves.marks import SourceMarks, TargetMarks
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.integration.cells.move_case import ALIAS, BOB, DOMAIN, NEW, RestoredCellCase
from tests.support.long import long_test

TEAM = "$team@example.org"
PHONE = NewFactor(id="phone", kind=FactorKind("totp"), name="Phone", data="sealed", moment=0)
ENDED_PASSWORD = " (it has a password that was changed or revoked)"
OTHER_CELLS = "SELECT FROM pg_stat_activity WHERE application_name = 'sora of another cell'"


class SilentCommandTests(RestoredCellCase):
    async def run_job(self, silence: int) -> None:
        self.sql("directory", f"UPDATE moves SET updated_at = now() - interval '{silence} s'")  # noqa: S608
        await MoveSettler(self.cells.directory.list_moves, self.cells.settle_move, clock=Clock()).step()

    @long_test
    async def test_job_finishes_a_move_whose_command_died_after_the_account_had_left(self) -> None:
        await self.kill_after(SourceMarks, "leave")
        (record,) = await self.cells.directory.list_moves()
        await self.run_job(0)
        self.assertEqual(self.list_marks("one"), [("left", False)])
        await self.run_job(10)
        await self.assert_served_by("two")
        self.assertEqual(self.list_marks("one"), [("left", True)])
        # The command was only stopped, and continues now.
        await self.cells.directory.place("one", domains=["late.example"], move=record.id)
        self.assertIsNone(await self.cells.directory.find_placement("late.example"))

    @long_test
    async def test_job_undoes_a_move_whose_command_died_while_it_copied_only_after_the_timeout(self) -> None:
        await self.kill_after(TargetMarks, "mark_arriving")
        await self.run_job(60)
        (record,) = await self.cells.directory.list_moves()
        self.assertTrue(record.is_hanging)
        self.assertFalse(await self.cells.directory.end_silent_move(record.id, 900))
        late_command = await self.make_mover("two")
        await self.run_job(1000)
        await self.assert_served_by("one")
        self.assertEqual((self.list_marks("one"), self.list_marks("two")), ([], [("discarded", False)]))
        await self.assert_fails(Impossible, late_command.move(), "has ended it")

    @long_test
    async def test_copy_from_a_backup_that_was_made_during_the_move_is_never_served(self) -> None:
        await self.fill(1)
        await self.kill_after(SourceMarks, "leave")
        self.note_restore("two")
        await self.assert_fails(Impossible, self.move("two"), "cells sync")
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({ADDRESS: "one"}, {}))
        self.assertEqual(await self.read_uids(), [1])


class LostAccountTests(RestoredCellCase):
    @long_test
    async def test_lost_domain_returns_with_ids_quota_groups_and_rules_and_reuses_no_uid(self) -> None:
        id, bob = await self.read_id(), await self.one.accounts.create(BOB, HASH, FIRST)
        await self.one.quotas.set_limits(self.account, QuotaLimits(messages=7))
        await self.one.second_factors.set_required(DOMAIN, is_required=True)
        await self.one.grants.create_group(TEAM)
        await self.one.grants.set_group_membership(TEAM, BOB, member=True)
        await self.one.grants.change_rights(self.inbox, TEAM, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        await self.fill(1)
        await self.move("two", DOMAIN)
        await self.fill(1)
        self.lose_accounts()
        await compare_cell("two", self.two.database, self.cells.directory, self.cells.stores.reach_database)
        self.assertTrue((await self.two.accounts.find_recipients([ADDRESS]))[ADDRESS].is_elsewhere)
        await self.assert_fails(AccountMoved, self.two.accounts.find_login_account(ADDRESS))
        await self.assert_fails(AccountExists, self.one.accounts.create(ADDRESS, HASH, FIRST, permanent_id=id), "sync")
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({ADDRESS: "one", BOB: "one"}, {}))
        self.store = self.one
        await self.assert_served_by("one")
        self.assertEqual(await self.read_id(), id)
        self.assertEqual(self.sql("one", "SELECT messages_max FROM quotas"), [(7,)])
        self.assertTrue(await self.one.second_factors.is_required(DOMAIN))
        self.assertEqual(len(await self.one.grants.list_shared_mailboxes(bob, counted=False)), 1)
        await self.fill(1)
        self.assertGreater((await self.read_uids())[1], 100_000)
        self.assertEqual(await self.cells.compare_cells(), [])
        await self.move("two", DOMAIN)
        await self.assert_served_by("two")

    @long_test
    async def test_deleted_account_stays_gone_and_a_revived_one_loses_an_alias_that_another_has(self) -> None:
        bob = await self.one.accounts.create(BOB, HASH, FIRST)
        await self.one.accounts.add_alias(self.account, ALIAS)
        await self.move("two", DOMAIN)
        await self.two.accounts.set_status(bob, AccountStatus.DELETED)
        await self.two.accounts.remove_alias(self.account, ALIAS)
        self.lose_accounts()
        await self.two.accounts.create("eve@two.example", HASH, FIRST, aliases=[ALIAS])
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({ADDRESS: "one"}, {}))
        self.assertEqual(await self.cells.directory.find_reservation(ALIAS), "two")
        self.assertEqual(list((await self.one.accounts.read_account(ADDRESS)).aliases), [])

    @long_test
    async def test_account_returns_although_it_was_deleted_and_undeleted_during_an_earlier_stay(self) -> None:
        await self.move("two")
        for status in (AccountStatus.DELETED, AccountStatus.ACTIVE):
            await self.two.accounts.set_status(self.account, status)
        await self.move("one")
        await self.fill(1)
        await self.move("two")
        # The backup has the note of the deletion.
        self.sql("two", "DELETE FROM messages; DELETE FROM accounts WHERE id > 0")
        self.note_restore("two")
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({ADDRESS: "one"}, {}))
        self.store = self.one
        self.assertEqual(len(await self.read_uids()), 1)

    async def restore_source_and_lose_target(self, backup_age: float) -> LostAccounts:
        """Restore `two` from a backup that has the account, and then `one` from a backup with only its left rows."""
        move = await self.move_away_and_back()
        self.restore_copies("two")
        await self.set_back("two", time.time() - backup_age)
        self.note_restore("two")
        await self.cells.compare_cells()
        return await self.restore_left_rows(move)

    async def move_away_and_back(self) -> str:
        """Return the name of the first move."""
        await self.move("two")
        [(move,)] = self.sql("one", "SELECT move FROM move_marks")
        await self.move("one")
        return str(move)

    async def restore_left_rows(
        self, move: str, on_suspension: Callable[[OutdatedAccount], None] = lambda _: None
    ) -> LostAccounts:
        """Set `one` back to the time after a move, and recover the accounts."""
        await self.one.database.fetch(
            "UPDATE accounts SET status = 'active', deleted_at = NULL; DELETE FROM leases WHERE holder = ''; "
            "SELECT mark_accounts(ARRAY[%(account)s::bigint], %(move)s, 1, 'left', 0); "
            "UPDATE move_marks SET settled_at = now()",
            {"account": self.account, "move": move},
        )
        self.note_restore("one")
        return await self.cells.recover_accounts(on_suspension)

    @long_test
    async def test_account_that_was_deleted_after_its_return_is_not_served_from_the_rows_that_it_once_left(
        self,
    ) -> None:
        move = await self.move_away_and_back()
        await self.one.accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertEqual(await self.restore_left_rows(move), LostAccounts({}, {}))
        self.assertEqual(self.list_marks("one"), [("left", True)])

    @long_test
    async def test_restored_copy_from_after_a_move_is_served_instead_of_the_rows_that_this_move_has_left(self) -> None:
        self.assertEqual(await self.restore_source_and_lose_target(0), LostAccounts({ADDRESS: "two"}, {}))

    @long_test
    async def test_rows_that_a_move_has_left_are_served_instead_of_a_copy_from_an_earlier_backup(self) -> None:
        self.assertEqual(await self.restore_source_and_lose_target(3_600), LostAccounts({ADDRESS: "one"}, {}))

    @long_test
    async def test_copy_with_a_former_password_is_suspended_if_both_cells_are_restored_before_a_comparison(
        self,
    ) -> None:
        await self.fill(1)
        move = await self.move_away_and_back()
        await self.set_back("two", time.time())
        await self.one.accounts.set_password(self.account, HASH)
        self.restore_copies("two")
        self.note_restore("two")
        suspended: list[OutdatedAccount] = []
        self.assertEqual(await self.restore_left_rows(move, suspended.append), LostAccounts({}, {}))
        self.assertEqual(suspended, [OutdatedAccount(ADDRESS, has_ended_password=True)])
        self.assertEqual(await self.cells.directory.find_reservation(ADDRESS), "two")
        row = await self.two.accounts.read_account(ADDRESS)
        self.assertEqual((row.status, row.messages), (AccountStatus.SUSPENDED, 1))
        self.assertEqual(await self.cells.compare_cells(), [])

    async def restore_copy_with_former_password(self) -> None:
        await self.move_away_and_back()
        await self.one.accounts.set_password(self.account, HASH)
        await self.restore_copy_of_lost_account()

    async def restore_copy_of_lost_account(self) -> None:
        """Let `two` have a copy, and `one` report the account as lost."""
        self.restore_copies("two")
        self.note_restore("two")
        self.sql("one", "DELETE FROM accounts WHERE id > 0")
        await OwnCell(self.one.database).report_missing("one", self.cells.directory)

    async def assert_copy_returns_suspended(self, details: str, *given_up: str) -> None:
        suspended: list[OutdatedAccount] = []
        await self.cells.recover_accounts(suspended.append)
        advice = f"repeat later changes of how it signs in{details}, then activate it"
        advice = "; ".join([advice, *map(describe_given_up_address, given_up)])
        self.assertEqual([(one.address, one.write_advice()) for one in suspended], [(ADDRESS, advice)])
        row = await self.two.accounts.read_account(ADDRESS)
        self.assertEqual((row.status, row.given_up_addresses), (AccountStatus.SUSPENDED, given_up))
        self.assertEqual(await self.cells.directory.find_reservation(ADDRESS), "two")

    @long_test
    async def test_change_of_a_restored_copy_does_not_let_its_former_password_pass(self) -> None:
        await self.restore_copy_with_former_password()
        await self.two.accounts.add_alias(self.account, "new@two.example")
        await self.assert_copy_returns_suspended(
            f"{ENDED_PASSWORD} and of its addresses (last: {ADDRESS})", "new@two.example"
        )

    @long_test
    async def test_restored_copy_with_an_address_that_the_account_has_given_up_is_suspended(self) -> None:
        await self.move_away_and_back()
        await self.rename()
        await self.restore_copy_of_lost_account()
        await self.assert_copy_returns_suspended(f" and of its addresses (last: {NEW})", ADDRESS)

    @long_test
    async def test_restored_copy_of_a_person_is_suspended_if_the_account_has_become_a_team(self) -> None:
        await self.move_away_and_back()
        scope = AccountChangeScope(account=self.account, addresses=(ADDRESS,))
        await self.one.change_accounts(lambda store: store.accounts.set_kind(self.account, AccountKind.TEAM), scope)
        await self.restore_copy_of_lost_account()
        await self.assert_copy_returns_suspended("")

    @long_test
    async def test_copy_that_lacks_only_a_later_alias_stays_active(self) -> None:
        await self.move_away_and_back()
        await self.one.accounts.add_alias(self.account, ALIAS)
        await self.restore_copy_of_lost_account()
        await self.cells.recover_accounts(self.fail)
        self.assertIs((await self.two.accounts.read_account(ADDRESS)).status, AccountStatus.ACTIVE)

    @long_test
    async def test_copy_that_is_deleted_in_its_backup_is_reported_and_gets_a_new_grace_period(self) -> None:
        await self.move_away_and_back()
        await self.restore_copy_of_lost_account()
        self.sql("two", "UPDATE accounts SET status = 'deleted', deleted_at = now() - interval '1 year' WHERE id > 0")
        outdated: list[OutdatedAccount] = []
        await self.cells.recover_accounts(outdated.append)
        self.assertEqual(outdated, [OutdatedAccount(ADDRESS, is_deleted=True)])
        self.assertIn("accounts restore", outdated[0].write_advice())
        kept = "SELECT status, deleted_at > now() - interval '1 day' FROM accounts WHERE id > 0"
        self.assertEqual(self.sql("two", kept), [("deleted", True)])

    @long_test
    async def test_restored_copy_is_suspended_if_the_directory_does_not_know_its_access(self) -> None:
        await self.restore_copy_with_former_password()
        self.sql("directory", "UPDATE accounts SET access = NULL")
        await self.assert_copy_returns_suspended("")

    @long_test
    async def test_former_password_of_a_copy_that_was_suspended_in_its_backup_is_reported(self) -> None:
        await self.restore_copy_with_former_password()
        self.sql("two", "UPDATE accounts SET status = 'suspended' WHERE id > 0")
        await self.assert_copy_returns_suspended(ENDED_PASSWORD)

    @long_test
    async def test_access_that_was_withdrawn_after_the_move_does_not_return(self) -> None:
        names = ("factor", "kept", "link", "password", "revoked", "rights", "status")
        ids = {name: await self.one.accounts.create(f"{name}@{DOMAIN}", HASH, FIRST) for name in names}
        login = await self.one.accounts.find_login_account(f"link@{DOMAIN}")
        assert login is not None
        await self.one.accounts.link_provider(login, ProviderLink(LinkPurpose("bearer token"), "https://id", "7"))
        await self.one.administrators.set_rights(ids["rights"], None)
        await self.move("two", DOMAIN)
        two = self.two
        await two.second_factors.add_factors(ids["factor"], [PHONE], are_first=True)
        await two.administrators.set_rights(ids["kept"], [DOMAIN])
        await two.single_sign_on.release_links(domain=DOMAIN)
        await two.accounts.set_password(ids["password"], HASH)
        await two.credentials.revoke(ids["revoked"], (await two.credentials.list_credentials(ids["revoked"]))[0].id)
        await two.administrators.remove(ids["rights"])
        await two.accounts.set_status(ids["status"], AccountStatus.SUSPENDED)
        self.lose_accounts()
        suspended = [f"{name}@{DOMAIN}" for name in names if name != "kept"]
        self.assertEqual(sorted((await self.cells.recover_accounts()).suspended), suspended)
        rows = await self.one.accounts.list_accounts()
        self.assertEqual([row.address for row in rows if row.status is AccountStatus.SUSPENDED], suspended)
        closed = [name for name in names if await self.one.credentials.find_main_hash(ids[name]) is None]
        self.assertEqual(closed, ["password", "revoked"])

    @long_test
    async def test_account_that_the_directory_has_forgotten_too_returns_suspended(self) -> None:
        await self.move("two")
        self.lose_accounts()
        self.sql("directory", "UPDATE accounts SET access = NULL")
        self.assertEqual((await self.cells.recover_accounts()).suspended, (ADDRESS,))

    @long_test
    async def test_renamed_account_returns_under_its_last_address_and_leaves_the_former_one_to_its_holder(self) -> None:
        await self.one.accounts.create(BOB, HASH, FIRST)
        await self.fill(1)
        id = await self.read_id()
        await self.move("two")
        await self.rename()
        await self.one.accounts.create(ADDRESS, HASH, FIRST)
        self.lose_accounts()
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({NEW: "one"}, {}))
        row = await self.one.accounts.read_account(NEW)
        self.assertEqual((row.permanent_id, row.messages, list(row.aliases)), (id, 1, []))
        self.assertEqual((await self.one.accounts.read_account(ADDRESS)).messages, 0)

    @long_test
    async def test_account_that_is_being_restored_from_a_backup_is_not_revived(self) -> None:
        id = await self.read_id()
        await self.kill_after(AccountMover, "_switch_cells")
        await self.move("two")
        self.lose_accounts()
        await self.cells.directory.claim_account("two", id, ADDRESS)
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({}, {ADDRESS: "one"}))

    @long_test
    async def test_source_takes_an_account_from_a_backup_only_after_the_target_has_purged_it(self) -> None:
        id = await self.read_id()
        await self.move("two")
        await self.two.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.assert_fails(AccountExists, self.one.accounts.create(ADDRESS, HASH, FIRST, permanent_id=id))
        self.assertEqual(self.list_marks("one"), [("left", True)])
        self.sql("two", "DELETE FROM accounts WHERE id > 0")
        self.sql("directory", "UPDATE addresses SET reserved_at = 'epoch'")
        await self.cells.compare_cells()
        restored = await self.one.accounts.create(ADDRESS, HASH, FIRST, permanent_id=id)
        self.assertEqual(self.list_marks("one"), [("discarded", False)])
        self.assertEqual((await self.one.accounts.find_account(id)).id, restored)
        location = (await self.cells.directory.locate_accounts([id]))[id]
        self.assertEqual((location.cell, location.is_deleted), ("one", False))
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({}, {}))


class RestoredSourceTests(RestoredCellCase):
    @long_test
    async def test_without_the_directory_a_restored_cell_defers_until_it_was_compared_once(self) -> None:
        await self.one.accounts.create(BOB, HASH, FIRST)
        await self.move("two")
        self.sql("directory", "UPDATE directory_state SET is_ready = false")
        self.assertIsNotNone(await self.one.accounts.find_login_account(BOB))
        self.restore_copies()
        self.note_restore("one")
        await self.assert_fails(DatabaseUnavailable, self.one.accounts.find_recipients([ADDRESS]), "was restored")
        await self.assert_fails(DatabaseUnavailable, self.one.accounts.find_login_account(ADDRESS), "was restored")
        self.sql("directory", "UPDATE directory_state SET is_ready = true")

        async def fail(_: str) -> None:
            raise DatabaseUnavailable("this node lacks the other cell")

        await compare_cell("one", self.one.database, self.cells.directory, fail)  # type: ignore[arg-type]
        self.assertEqual(self.sql("one", "SELECT FROM cell_comparison WHERE written_by = xmin::text"), [])
        await self.cells.recover_accounts()
        self.sql("directory", "UPDATE directory_state SET is_ready = false")
        self.assertIsNotNone(await self.one.accounts.find_login_account(BOB))
        await self.assert_fails(AccountMoved, self.one.accounts.find_recipients([ADDRESS]))

    @long_test
    async def test_cell_whose_files_were_restored_keeps_the_addresses_of_lost_accounts(self) -> None:
        await self.move("two", DOMAIN)
        self.sql("two", "DELETE FROM accounts WHERE id > 0")
        # PostgreSQL recovers a base backup as after a crash.
        self.sql("two", "TRUNCATE unbroken; SELECT begin_epoch_if_needed()")
        await compare_cell("two", self.two.database, self.cells.directory, self.cells.stores.reach_database)
        await self.assert_fails(AccountMoved, self.two.accounts.find_login_account(ADDRESS))
        self.assertFalse(await OwnCell(self.two.database).was_loaded())
        self.assertEqual(await self.cells.recover_accounts(), LostAccounts({ADDRESS: "one"}, {}))
        self.assertTrue(await OwnCell(self.two.database).is_compared())

    @long_test
    async def test_event_from_before_a_move_to_a_cell_with_lower_ids_runs_first(self) -> None:
        add = "INSERT INTO mailbox_events (mailbox_id, script, cause, who, runs, changed) SELECT id, '{}', 'APPEND', "
        add += "'', ARRAY[1, 1], '' FROM mailboxes WHERE name = 'INBOX'"
        await self.move("two")
        self.sql("two", add.format("first"))
        await self.move("one")
        self.sql("one", add.format("second"))
        self.assertEqual([event.script for event in await self.one.mailbox_events.claim(9, 60)], ["first"])

    @long_test
    async def test_connections_of_the_nodes_of_other_cells_do_not_count_against_a_restore(self) -> None:
        settings = (await self.cells.open_cell("one")).database
        before = read_facts(settings).connections
        self.assertTrue(before)
        node = await self.open_node()
        self.assertLessEqual(len(read_facts(settings).connections), len(before))
        self.assertTrue(self.sql("one", OTHER_CELLS))
        disconnect_servers(settings)
        self.assertIsNotNone(await node.accounts.find_login_account(ADDRESS))
