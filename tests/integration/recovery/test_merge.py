"""A merge adds what a later state has, brings nothing deleted back, and gives no mail to another person."""

from unittest import mock

from sora.core.accounts.account_states import AccountKind
from sora.core.accounts.password_marker import UNKNOWN_STAMP, make_marker
from sora.core.errors import Impossible
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.recovery.errors import BackupFailed
from sora.recovery.restore.account_restore import AccountRestore
from sora.recovery.states import DatabaseState
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.interfaces.model import NewMailbox
from tests.contract.mail import new_message
from tests.integration.recovery.installation import ANN, BOB, HASH, NOBODY, InstallationCase
from tests.support.long import long_test

ABE, GONE, ZOE, NEWCOMER, NEWER = (f"{name}@example.org" for name in ("abe", "gone", "zoe", "newcomer", "newer"))
SALES, HELP, UNUSED, LATER, OLD = (f"{name}@example.org" for name in ("sales", "help", "unused", "later", "old"))


class MergeCase(InstallationCase):
    """Other tools set the database back, which is quicker than a restore and leads to the same merge."""

    async def take_snapshot(self) -> None:
        await self.write_journal()
        self.snapshot = await self.copy_database()

    async def set_back(self) -> None:
        await self.write_journal()
        await self.store.stop()
        await self.use_database(self.snapshot)

    async def share_mailbox(self, name: str) -> None:
        mailbox = await self.find_mailbox(name)
        await self.store.grants.change_rights(mailbox.id, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)


# Covers P13 of docs/develop/test-cases.md.
class LaterMailTests(MergeCase):
    @long_test
    async def test_later_private_mailbox_is_not_merged_into_a_shared_one_of_its_name(self) -> None:
        await self.create_account(BOB)
        await self.store.mailboxes.create(self.ann, NewMailbox("Team"))
        await self.share_mailbox("Team")
        await self.take_snapshot()
        await self.store.mailboxes.delete(self.ann, "Team", NOBODY)
        await self.store.mailboxes.create(self.ann, NewMailbox("Team"))
        await self.deliver("private", "Team")
        await self.set_back()
        self.assertIn("has more readers", str((await self.import_objects()).notices))
        self.assert_mail("ann inbox old", "ann team (later) private")

    @long_test
    async def test_mail_that_a_full_quota_has_refused_comes_later_and_no_deleted_mail_with_it(self) -> None:
        await self.take_snapshot()
        await self.create_account(BOB)
        for subject in ("welcome", "deleted since"):
            await self.deliver(subject, to=BOB)
        await self.deliver("refused")
        await self.set_back()
        await self.store.quotas.update_limits(self.ann, {"messages": 1})
        total = await self.import_objects()
        self.assertEqual((total.complete, len(total.problems)), (False, 1))
        await self.assert_state(DatabaseState.LACKS_MAIL)
        for subject in ("old", "deleted since"):
            await self.expunge(subject)
        # Weeks later, nothing is left of the deleted messages.
        self.sql("DELETE FROM tombstones; DELETE FROM burials")
        self.assertTrue((await self.import_objects()).complete)
        self.assert_mail("ann inbox refused", "bob inbox welcome")
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_dry_run_changes_nothing_and_one_address_brings_only_its_account(self) -> None:
        await self.take_snapshot()
        await self.deliver("later")
        for address in (BOB, NEWER):
            await self.create_account(address)
            await self.deliver("welcome", to=address)
        await self.set_back()
        before = await self.read_objects()
        self.assertEqual((await self.import_objects(dry_run=True)).messages, 3)
        self.assertEqual(await self.read_objects(), before)
        self.assert_mail("ann inbox old")
        await self.assert_state(DatabaseState.WAITING)
        total = await self.import_objects(only=frozenset({BOB, "typo@example.org"}))
        self.assertEqual(total.problems, ["typo@example.org: the object store knows no such account"])
        self.assert_mail("ann inbox old", "bob inbox welcome")
        self.assertEqual(await self.look_up(ANN, BOB, NEWER), [ANN, BOB, "waits"])
        await self.assert_state(DatabaseState.LACKS_MAIL)
        self.purge_account((await self.store.accounts.read_account(BOB)).id)
        await self.import_objects()
        self.assert_mail("ann inbox old", "ann inbox later", "newer inbox welcome")
        self.assertEqual(self.sql("TABLE awaited_addresses"), [])

    @long_test
    async def test_later_account_gets_its_password_quota_and_alias_but_no_forward_twice(self) -> None:
        await self.take_snapshot()
        abe = await self.create_account(ABE, aliases=[LATER])
        await self.store.quotas.update_limits(abe, {"messages": 7})
        await self.store.accounts.set_forward(abe, ForwardRow(targets=(ForwardTarget("eve@example.net"),)))
        await self.set_back()
        await self.import_objects(only=frozenset({ABE}))
        row = await self.store.accounts.read_account(ABE)
        self.assertEqual((row.aliases, await self.read_password(ABE)), ((LATER,), HASH))
        self.assertEqual(await self.store.quotas.read_own_limits(row.id), {"messages": 7})
        await self.store.accounts.set_forward(row.id, None)
        await self.store.accounts.remove_alias(row.id, LATER)
        await self.import_objects()
        self.assertEqual(self.sql("TABLE forwards"), [])
        self.assertEqual((await self.store.accounts.read_account(ABE)).aliases, ())

    @long_test
    async def test_mail_waits_for_an_account_that_a_killed_import_has_created_without_its_settings(self) -> None:
        await self.take_snapshot()
        await self.create_account(BOB)
        await self.set_back()
        kill = mock.patch.object(AccountRestore, "_restore_settings", side_effect=InterruptedError)
        with kill, self.assertRaises(InterruptedError):
            await self.import_objects()
        await self.assert_state(DatabaseState.WAITING)
        await self.import_objects()
        self.assertEqual(await self.read_password(BOB), HASH)

    @long_test
    async def test_later_mail_of_an_account_that_is_deleted_in_the_old_copy_is_no_failure(self) -> None:
        await self.store.accounts.set_status(self.ann, AccountStatus.DELETED)
        self.sql("UPDATE accounts SET deleted_at = '2000-01-01' WHERE id > 0")
        await self.take_snapshot()
        await self.store.accounts.set_status(self.ann, AccountStatus.ACTIVE)
        await self.deliver("later")
        await self.set_back()
        total = await self.import_objects()
        self.assertEqual((total.problems, total.messages, total.complete), ([], 1, True))
        self.assertIn(f"{ANN}: it is deleted", str(total.notices))
        self.assertEqual(self.sql("SELECT deleted_at > now() - interval '1 day' FROM accounts WHERE id > 0"), [(True,)])

    @long_test
    async def test_import_ends_the_waiting_beside_a_damaged_segment_only_if_the_operator_accepts_that(self) -> None:
        await self.take_snapshot()
        await self.deliver("readable")
        await self.write_journal()
        await self.deliver("lost")
        await self.set_back()
        await self.stored.put((await self.list_journal()).head.key, b"damaged")
        with self.assertRaisesRegex(BackupFailed, "new mail waits.*is damaged.*--accept-missing-parts"):
            await self.import_objects()
        await self.assert_state(DatabaseState.WAITING)
        self.assertIn("are lost", str((await self.import_objects(accepts_missing_parts=True)).notices))
        self.assert_mail("ann inbox old", "ann inbox readable")
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_later_mail_whose_body_arrives_after_the_import_comes_with_the_next(self) -> None:
        await self.take_snapshot()
        await self.deliver("late", is_uploaded=True)
        await self.deliver("punctual")
        await self.set_back()
        [key] = await self.list_keys("domain/")
        body = await self.stored.get(key)
        await self.stored.delete([key])
        self.assertFalse((await self.import_objects()).complete)
        await self.stored.put(key, body)
        self.assertTrue((await self.import_objects()).complete)
        self.assert_mail("ann inbox old", "ann inbox late", "ann inbox punctual")

    @long_test
    async def test_operator_can_give_up_later_mail_whose_body_is_lost(self) -> None:
        await self.take_snapshot()
        await self.deliver("lost", is_uploaded=True)
        await self.set_back()
        await self.stored.delete(await self.list_keys("domain/"))
        self.assertTrue((await self.import_objects(accepts_missing_parts=True)).problems)
        await self.assert_state(DatabaseState.WRITER)

    @long_test
    async def test_later_public_mailbox_of_a_domain_returns(self) -> None:
        await self.take_snapshot()
        owner = await self.store.accounts.create(f"{DOMAIN_OWNER_NAME}@example.org", None, [])
        news = await self.store.mailboxes.create(owner, NewMailbox("News"))
        await self.store.messages.insert([new_message(news.id)])
        await self.set_back()
        total = await self.import_objects()
        self.assertEqual((total.problems, total.messages), ([], 1))


# Covers P13 of docs/develop/test-cases.md.
class ImportedMailboxTests(MergeCase):
    """The shared mailbox Team and the private one Work have the UIDVALIDITY of INBOX, as imported ones may."""

    async def fill_installation(self) -> None:
        await super().fill_installation()
        await self.create_account(BOB)
        for name in ("Team", "Work"):
            await self.store.mailboxes.create(self.ann, NewMailbox(name))
        await self.share_mailbox("Team")
        self.sql("UPDATE mailboxes SET uid_validity = 1")

    def rename(self, old: str, new: str) -> None:
        self.sql("UPDATE mailboxes SET name = %s WHERE name = %s", (new, old))

    @long_test
    async def test_mailboxes_that_have_swapped_names_get_their_own_later_mail(self) -> None:
        await self.take_snapshot()
        for subject, name in (("shared", "Team"), ("private", "Work"), ("later", "INBOX")):
            await self.deliver(subject, name)
        for old, new in (("Team", "Former"), ("Work", "Team"), ("Former", "Work")):
            self.rename(old, new)
        await self.set_back()
        await self.import_objects()
        self.assert_mail("ann inbox old", "ann inbox later", "ann team shared", "ann work private")
        self.assertEqual(self.sql("SELECT DISTINCT uid_validity FROM mailboxes"), [(1,)])

    @long_test
    async def test_later_mailbox_with_the_uid_validity_of_a_shared_one_keeps_its_mail_for_itself(self) -> None:
        self.sql("UPDATE mailboxes SET uid_validity = 7 WHERE name = 'Team'")
        await self.deliver("shared", "Team")
        await self.take_snapshot()
        await self.store.mailboxes.delete(self.ann, "Team", NOBODY)
        await self.store.mailboxes.create(self.ann, NewMailbox("Diary"))
        self.sql("UPDATE mailboxes SET uid_validity = 7 WHERE name = 'Diary'")
        await self.deliver("private", "Diary")
        await self.set_back()
        await self.import_objects()
        self.assert_mail("ann inbox old", "ann team shared", "ann team (later) private")


# Covers P13 of docs/develop/test-cases.md.
class PassedAddressTests(MergeCase):
    async def create_holders(self) -> None:
        accounts = self.store.accounts
        self.abe, self.zoe = await self.create_account(ABE), await self.create_account(ZOE, aliases=[HELP])
        await accounts.set_status(await self.create_account(GONE, aliases=[OLD]), AccountStatus.DELETED)
        for alias in (SALES, UNUSED, NEWCOMER):
            await accounts.add_alias(self.ann, alias)

    async def pass_addresses(self) -> None:
        """Let Abe get aliases of Ann, of Zoe who leaves, and of an account that was deleted before."""
        accounts = self.store.accounts
        for alias in (SALES, UNUSED, NEWCOMER):
            await accounts.remove_alias(self.ann, alias)
        await accounts.set_status(self.zoe, AccountStatus.DELETED)
        await accounts.release_addresses([HELP, OLD])
        await self.create_account(NEWCOMER)
        for alias in (SALES, HELP, OLD, LATER):
            await accounts.add_alias(self.abe, alias)

    async def assert_given_up(self, *addresses: str) -> None:
        self.assertEqual(await self.store.accounts.list_given_up_addresses(limit=9), list(addresses))
        self.assertIs((await self.store.accounts.read_account(ANN)).status, AccountStatus.ACTIVE)

    @long_test
    async def test_mail_waits_for_addresses_that_had_passed_on(self) -> None:
        await self.create_holders()
        await self.take_snapshot()
        await self.pass_addresses()
        await self.set_back()
        self.assertIn(f"{ANN}: {SALES} had passed to {ABE}", str((await self.import_objects()).notices))
        await self.assert_given_up(HELP, NEWCOMER, SALES)
        self.assertEqual(await self.look_up(SALES, UNUSED, LATER, OLD), ["waits", ANN, ABE, ABE])
        inbox = await self.find_mailbox()
        with self.assertRaises(Impossible):
            await self.store.grants.change_rights(inbox.id, HELP, RightsEdit.ADD, parse_rights("lr"), negative=False)

    @long_test
    async def test_passed_addresses_stay_given_up_after_a_second_restore_and_a_loss(self) -> None:
        await self.create_holders()
        await self.back_up()
        await self.pass_addresses()
        for change in (f"had passed to {ABE}", "may have passed"):
            self.assertIn(f"{ANN}: {SALES} {change}", "".join((await self.restore(replace=True)).warnings))
            await self.assert_given_up(HELP, NEWCOMER, SALES)
            self.assertEqual((await self.store.accounts.read_account(ABE)).aliases, (LATER, OLD))
        await self.lose_database()
        await self.import_objects()
        await self.assert_given_up(HELP, NEWCOMER, SALES)

    @long_test
    async def test_restore_without_later_mail_marks_addresses_and_an_import_keeps_the_decision(self) -> None:
        await self.create_holders()
        await self.back_up()
        await self.pass_addresses()
        await self.restore(replace=True, with_later_mail=False)
        await self.assert_given_up(HELP, NEWCOMER, SALES)
        await self.store.accounts.confirm_address(self.ann, SALES)
        await self.import_objects()
        await self.assert_given_up(HELP, NEWCOMER)

    @long_test
    async def test_next_holder_of_the_address_of_a_purged_account_is_parked_with_its_mail(self) -> None:
        await self.take_snapshot()
        self.purge_account(self.ann)
        await self.create_account(ANN)
        await self.deliver("welcome")
        await self.set_back()
        self.assertIn(f"{ANN} had passed to a newer account", str((await self.import_objects()).notices))
        former, parked = await self.store.accounts.list_accounts()
        self.assertEqual((former.given_up_addresses, parked.status), ((ANN,), AccountStatus.SUSPENDED))
        self.assert_mail("ann inbox old", f"recovered-{parked.permanent_id[:8]} inbox welcome")
        self.assertEqual(await self.look_up(ANN), ["waits"])

    @long_test
    async def test_mail_follows_its_account_after_two_accounts_have_swapped_addresses(self) -> None:
        bob = await self.create_account(BOB)
        await self.take_snapshot()
        for account, address in ((bob, LATER), (self.ann, BOB), (bob, ANN)):
            self.sql("UPDATE addresses SET address = %s WHERE account_id = %s", (address, account))
        await self.deliver("for the first account", to=BOB)
        await self.set_back()
        await self.import_objects()
        self.assert_mail("ann inbox old", "ann inbox for the first account")
        self.assertEqual(await self.look_up(ANN, BOB), ["waits", "waits"])

    @long_test
    async def test_address_that_a_person_of_the_directory_had_lost_is_given_up_without_a_next_holder(self) -> None:
        abe = await self.create_account(ABE, make_marker("person-7", UNKNOWN_STAMP), aliases=[HELP, LATER])
        await self.store.accounts.add_alias(self.ann, SALES)
        await self.take_snapshot()
        await self.store.accounts.remove_alias(abe, HELP)
        await self.store.accounts.remove_alias(self.ann, SALES)
        await self.set_back()
        self.assertEqual(str((await self.import_objects()).notices).count(f"{HELP} may have passed"), 1)
        await self.assert_given_up(HELP)

    @long_test
    async def test_address_that_its_last_holder_has_freed_at_its_deletion_stays_with_the_earlier_one(self) -> None:
        abe = await self.create_account(ABE)
        for alias in (HELP, SALES):
            await self.store.accounts.add_alias(self.ann, alias)
        await self.take_snapshot()
        for alias in (HELP, SALES):
            await self.store.accounts.remove_alias(self.ann, alias)
            await self.store.accounts.add_alias(abe, alias)
        await self.store.accounts.set_status(abe, AccountStatus.DELETED)
        await self.store.accounts.release_addresses([SALES])
        await self.set_back()
        await self.import_objects()
        await self.assert_given_up(HELP)

    @long_test
    async def test_undecided_address_is_given_up_again_for_each_of_its_holders(self) -> None:
        abe = await self.create_account(ABE, aliases=[HELP])
        await self.take_snapshot()
        await self.store.accounts.remove_alias(abe, HELP)
        for alias in (HELP, SALES):
            await self.store.accounts.add_alias(self.ann, alias)
            await self.store.accounts.mark_given_up(self.ann, alias)
        await self.set_back()
        await self.import_objects()
        await self.assert_given_up(HELP, SALES)

    @long_test
    async def test_newcomer_after_a_restore_does_not_get_the_mail_that_was_left_out(self) -> None:
        await self.back_up()
        await self.create_account(NEWER)
        await self.deliver("secret", to=NEWER)
        await self.restore(replace=True, with_later_mail=False)
        await self.create_account(NEWER)
        await self.import_objects()
        self.assertEqual((await self.store.accounts.read_account(NEWER)).messages, 0)
        self.assertEqual(self.sql("SELECT count(*) FROM messages"), [(2,)])

    @long_test
    async def test_later_person_of_the_directory_who_signs_in_before_the_import_keeps_one_account(self) -> None:
        marker = make_marker("person-7", UNKNOWN_STAMP)
        await self.back_up()
        await self.create_account(NEWER, marker)
        await self.deliver("welcome", to=NEWER)
        await self.restore(replace=True, with_later_mail=False)
        await self.create_account(NEWER, marker)
        self.assertEqual((await self.import_objects()).problems, [])
        self.assert_mail("ann inbox old", "newer inbox welcome")

    @long_test
    async def test_restore_names_the_forwards_that_had_ended(self) -> None:
        await self.store.accounts.set_forward(self.ann, ForwardRow(targets=(ForwardTarget("thief@example.net"),)))
        await self.back_up()
        await self.store.accounts.set_forward(self.ann, None)
        warnings = (await self.restore(replace=True)).warnings
        self.assertIn(f"in forwards again: {ANN} (addresses: thief@example.net)", warnings)

    @long_test
    async def test_restore_names_the_rights_to_send_the_links_and_the_sign_ins_to_a_team_that_had_ended(self) -> None:
        store, group = self.store, "$staff@example.org"
        await store.grants.create_group(group)
        await store.grants.set_group_membership(group, ANN, member=True)
        await store.sending_rights.grant_right(self.ann, group, as_member=False)
        await store.domains.link_domains("example.org", "example.net")
        await self.back_up()
        await store.grants.delete_group(group)
        await store.domains.unlink_domain("example.net")
        await store.accounts.set_kind(self.ann, AccountKind.TEAM)
        expected = {
            f"in sending rights again: {ANN}, {group}",
            f"in group members again: {group}, {ANN}",
            "in linked domains again: example.net",
            f"as before again in accounts: {ANN} (kind: person)",
        }
        self.assertEqual(expected - set((await self.restore(replace=True)).warnings), set())


# Covers P13 of docs/develop/test-cases.md.
@long_test
class EarlyAccountTests(MergeCase):
    """The operator creates accounts in a new database before the import."""

    async def test_early_account_gets_its_mail_and_lists_and_keeps_its_new_password(self) -> None:
        ann = await self.store.accounts.read_account(ANN)
        forward = ForwardRow(targets=(ForwardTarget(ANN, ann.permanent_id),), is_list=True)
        await self.store.accounts.set_forward(await self.create_account(SALES, None), forward)
        await self.write_journal()
        await self.lose_database()
        await self.create_account(ANN, "{BLF-CRYPT}new")
        total = await self.import_objects()
        self.assertEqual((total.problems, total.notices), ([], []))
        self.assert_mail("ann inbox old")
        self.assertEqual((await self.store.accounts.read_account(ANN)).permanent_id, ann.permanent_id)
        self.assertEqual(await self.read_password(), "{BLF-CRYPT}new")
        await self.assert_state(DatabaseState.WRITER)

    async def test_early_account_with_a_disputed_or_deleted_address_inherits_no_mail(self) -> None:
        await self.store.accounts.mark_given_up(self.ann, ANN)
        bob = await self.create_account(BOB)
        await self.deliver("of the deleted one", to=BOB)
        await self.store.accounts.set_status(bob, AccountStatus.DELETED)
        await self.write_journal()
        await self.lose_database()
        for address in (ANN, BOB):
            await self.create_account(address)
        await self.import_objects()
        self.assertEqual([(await self.store.accounts.read_account(one)).messages for one in (ANN, BOB)], [0, 0])
