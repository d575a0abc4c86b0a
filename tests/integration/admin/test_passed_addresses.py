"""After a restore, mail does not reach somebody whose address had passed to another account."""

import time
from unittest import skipIf

import attrs
from sora.admin.rebuild import run as rebuild_run
from sora.app.wiring.unreviewed_addresses import hold_mail_until_review
from sora.jobs.address_review import AddressReviewer
from sora.mail.catalogue import PREFIX, make_mark_key
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild.address_review import AddressReview
from sora.mail.rebuild.catalogue_survey import CatalogueSurvey
from sora.storage.postgres.mail.catalogue import RENAME_CATALOGUE
from twisted.internet import reactor
from twisted.internet.defer import fail, succeed

from sora.admin.backup import later_mail
from sora.admin.backup import restore as restore_module
from sora.core.errors import AddressPassesOn, Impossible, ObjectStoreUnavailable
from sora.core.password_marker import UNKNOWN_STAMP, make_marker
from sora.core.rights import RightsEdit, parse_rights
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import NewMailbox
from sora.storage.packing import PackingObjectStore
from sora.storage.seal import SealingKeyMissing
from tests.faults.environment import SKIP_LONG
from tests.integration.admin.test_backup import ANN
from tests.integration.admin.test_later_mail import LaterMailCase
from tests.integration.admin.test_possible_copies import AGE_MARK
from tests.integration.admin.test_rebuild import OpenStores
from tests.integration.database import server

ABE, GONE, ZOE, NEWCOMER, NEWER = (f"{name}@example.org" for name in ("abe", "gone", "zoe", "newcomer", "newer"))
SALES, HELP, UNUSED, LATER, OLD = (f"{name}@example.org" for name in ("sales", "help", "unused", "later", "old"))


class PassedAddressTests(LaterMailCase):
    async def pass_addresses_after_a_backup(self) -> None:
        """Let Abe get aliases of Ann, of Zoe who leaves, and of an account that is deleted in the backup."""
        accounts, inbox = self.store.accounts, [NewMailbox("INBOX")]
        abe = await accounts.create(ABE, "hash", inbox)
        zoe = await accounts.create(ZOE, "hash", inbox, aliases=[HELP])
        await accounts.set_status(await accounts.create(GONE, "hash", inbox, aliases=[OLD]), AccountStatus.DELETED)
        for alias in (SALES, UNUSED, NEWCOMER):
            await accounts.add_alias(self.account, alias)
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        for alias in (SALES, UNUSED, NEWCOMER):
            await accounts.remove_alias(self.account, alias)
        await accounts.set_status(zoe, AccountStatus.DELETED)
        await accounts.release_addresses([HELP, OLD])
        await accounts.create(NEWCOMER, "hash", inbox)
        for alias in (SALES, HELP, OLD, LATER):
            await accounts.add_alias(abe, alias)

    async def assert_given_up(self, *addresses: str) -> None:
        self.assertEqual(await self.store.accounts.list_given_up_addresses(limit=9), list(addresses))
        self.assertIs((await self.store.accounts.read_account(ANN)).status, AccountStatus.ACTIVE)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_passed_addresses_stay_given_up_after_a_second_restore_and_a_rebuild(self) -> None:
        await self.pass_addresses_after_a_backup()
        for change in (f"had passed to {ABE}", "may have passed"):
            warnings = "".join((await self.replace_database()).warnings)
            self.assertIn(f"{ANN}: {SALES} {change}", warnings)
            await self.assert_given_up(HELP, NEWCOMER, SALES)
            self.assertEqual((await self.store.accounts.read_account(ABE)).aliases, (LATER, OLD))
        with self.assertRaises(Impossible):
            await self.store.grants.change_rights(
                self.inbox, HELP, RightsEdit.REPLACE, parse_rights("lr"), negative=False
            )
        await self.store.grants.change_rights(self.inbox, HELP, RightsEdit.REPLACE, parse_rights(""), negative=False)
        await self.lose_and_rebuild_database()
        await self.assert_given_up(HELP, NEWCOMER, SALES)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_restore_without_later_mail_marks_addresses_and_an_import_keeps_the_decision(self) -> None:
        await self.pass_addresses_after_a_backup()
        await self.replace_database(with_later_mail=False)
        await self.assert_given_up(HELP, NEWCOMER, SALES)
        self.assertFalse((await self.store.catalogue.identify_database()).needs_review)
        await self.store.accounts.confirm_address(self.account, SALES)
        await self.import_objects()
        await self.assert_given_up(HELP, NEWCOMER)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_restore_that_is_repeated_after_an_interruption_still_knows_the_later_addresses(self) -> None:
        await self.pass_addresses_after_a_backup()
        interruption = self.patch(restore_module, "bring_later_mail", lambda *_: fail(InterruptedError()))
        with self.assertRaises(InterruptedError):
            await self.replace_database()
        interruption.restore()
        await self.replace_database()
        await self.assert_given_up(HELP, NEWCOMER, SALES)
        self.assertEqual((await self.store.accounts.read_account(ABE)).aliases, (LATER, OLD))

    async def look_up(self, *addresses: str) -> list[str]:
        """Return for each address who gets its mail, or that it waits."""
        found = await resolve_recipients(self.store.accounts, addresses)
        return ["waits" if isinstance(one, AddressPassesOn) else one.recipient.address for one in found]

    async def test_server_holds_mail_after_an_interrupted_restore_until_it_has_reviewed_the_addresses(self) -> None:
        await self.store.accounts.add_alias(self.account, "*@example.org")
        await self.pass_addresses_after_a_backup()
        await self.store.accounts.create(NEWER, "hash", [NewMailbox("INBOX")])
        self.patch(restore_module, "bring_later_mail", lambda *_: fail(InterruptedError()))
        with self.assertRaises(InterruptedError):
            await self.replace_database()
        await hold_mail_until_review(self.store, self.objects, reactor)
        reviewer = AddressReviewer(self.store, PackingObjectStore(self.objects), reactor=reactor)
        outage = self.patch(self.objects, "list_keys", lambda **_: fail(ObjectStoreUnavailable("it is away")))
        with self.assertRaises(ObjectStoreUnavailable):
            await reviewer.step()
        self.assertEqual(await self.look_up(ANN), ["waits"])
        with self.assertRaises(AddressPassesOn):
            await self.store.accounts.read_rooms([ANN])
        outage.restore()
        await reviewer.step()
        self.assertEqual(
            await self.look_up(ANN, SALES, LATER, NEWER, "x@example.org"), [ANN, "waits", ABE, "waits", ANN]
        )
        self.assertIsNotNone((await self.store.accounts.read_rooms([NEWER]))[NEWER])
        self.assertEqual(await self.store.catalogue.list_awaited_addresses(limit=9), [NEWER])
        await self.import_objects()
        self.assertEqual(await self.look_up(NEWER), [NEWER])

    async def test_start_detects_a_restore_by_other_tools(self) -> None:
        await self.write_catalogue()
        await hold_mail_until_review(self.store, self.objects, reactor)
        self.assertEqual(await self.look_up(ANN), [ANN])
        server().execute(self.name, "DELETE FROM keys WHERE name = 'catalogue state'")
        await self.store.stop()
        self.store = await self.open_store(self.name)
        await hold_mail_until_review(self.store, self.objects, reactor)
        self.assertEqual(await self.look_up(ANN), ["waits"])

    async def test_restore_by_other_tools_is_detected_when_the_object_store_is_back(self) -> None:
        await self.store.accounts.add_alias(self.account, LATER)
        await self.write_catalogue()
        server().execute(self.name, "DELETE FROM keys WHERE name = 'catalogue state'")
        await self.store.accounts.remove_alias(self.account, LATER)
        outage = self.patch(self.objects, "get", lambda *_: fail(ObjectStoreUnavailable("it is away")))
        await hold_mail_until_review(self.store, self.objects, reactor)
        self.assertEqual(await self.look_up(ANN), ["waits"])
        outage.restore()
        self.assertEqual(await self.look_up(ANN), ["waits"])
        await AddressReviewer(self.store, PackingObjectStore(self.objects), reactor=reactor).step()
        self.assertEqual(await self.look_up(ANN, LATER), [ANN, ANN])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_restore_says_that_it_knows_no_later_addresses_if_the_catalogue_is_absent(self) -> None:
        self.patch(restore_module, "save_present_mail", lambda *_: succeed([]))
        self.assertIn(rebuild_run.UNRECORDED_ADDRESSES, (await self.replace_database()).later.not_restored)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_restore_names_the_forwards_that_had_ended(self) -> None:
        await self.store.accounts.set_forward(self.account, ForwardRow(targets=(ForwardTarget("thief@example.net"),)))
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await self.store.accounts.set_forward(self.account, None)
        self.assertIn(
            f"mail for {ANN} is forwarded to thief@example.net again", (await self.replace_database()).warnings
        )

    async def test_address_that_a_person_of_the_directory_had_lost_is_given_up_without_a_next_holder(self) -> None:
        accounts, inbox = self.store.accounts, [NewMailbox("INBOX")]
        abe = await accounts.create(ABE, make_marker("person-7", UNKNOWN_STAMP), inbox, aliases=[HELP, LATER])
        await accounts.add_alias(self.account, SALES)
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await accounts.remove_alias(abe, HELP)
        await accounts.remove_alias(self.account, SALES)
        self.assertEqual("".join((await self.replace_database()).warnings).count(f"{HELP} may have passed"), 1)
        await self.assert_given_up(HELP)

    async def test_failed_restore_beside_a_store_without_the_mark_leaves_the_database_a_possible_copy(self) -> None:
        await self.objects.delete([make_mark_key(await self.write_catalogue())])
        server().execute(self.name, AGE_MARK)
        interruption = self.patch(restore_module, "load_backup", lambda *_: fail(InterruptedError()))
        with self.assertRaises(InterruptedError):
            await self.replace_database()
        self.assertTrue(await self.store.catalogue.may_be_copy())
        interruption.restore()
        self.assertIn("the catalogue was missing", "".join((await self.replace_database()).warnings))

    async def test_incomplete_import_ends_the_review(self) -> None:
        await self.write_catalogue()
        server().execute(self.name, "DELETE FROM keys WHERE name = 'catalogue state'")
        self.patch(rebuild_run, "_rebuild_account", lambda *_: succeed(False))
        self.assertFalse((await self.import_objects()).complete)
        self.assertFalse((await self.store.catalogue.identify_database()).needs_review)

    async def test_later_person_who_signs_in_before_the_import_keeps_one_account(self) -> None:
        marker = make_marker("person-7", UNKNOWN_STAMP)
        account = await self.store.accounts.create(NEWER, marker, [NewMailbox("INBOX")])
        await self.append("welcome", account=account)
        await self.replace_database(with_later_mail=False)
        await self.store.accounts.create(NEWER, marker, [NewMailbox("INBOX")])
        self.assertEqual((await self.import_objects()).problems, [])
        self.assertEqual(self.list_contents(), ["ann inbox old", "newer inbox welcome"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_newcomer_after_a_restore_does_not_get_the_mail_of_an_account_that_only_labels_name(self) -> None:
        await self.append("secret", account=await self.store.accounts.create(NEWER, "hash", [NewMailbox("INBOX")]))
        await self.upload_without_catalogue()
        await self.replace_database(with_later_mail=False)
        await self.store.accounts.create(NEWER, "hash", [NewMailbox("INBOX")])
        await self.import_objects()
        self.assertEqual([line.split("-")[0] for line in self.list_contents() if "secret" in line], ["recovered"])

    async def upload_without_catalogue(self) -> None:
        await later_mail.save_present_mail(OpenStores(self.store, self.objects))
        await CatalogueWriter(self.store, self.objects).delete_objects(PREFIX)
        self.patch(restore_module, "save_present_mail", lambda *_: succeed([]))

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_empty_account_from_after_a_restore_without_later_mail_gets_its_later_name_in_the_next(self) -> None:
        await self.replace_database(with_later_mail=False)
        accounts = self.store.accounts
        abe = await accounts.create(ABE, "hash", [NewMailbox("INBOX")])
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await accounts.add_alias(abe, LATER)
        await accounts.make_primary(abe, LATER)
        await self.replace_database()
        self.assertEqual((await self.store.accounts.read_account(ABE)).aliases, (LATER,))

    async def test_empty_account_from_after_a_restore_without_later_mail_gets_no_later_quota_in_the_next(self) -> None:
        await self.store.database.change(RENAME_CATALOGUE, {"moment": time.time() - 3_600})
        await self.store.catalogue.finish_review([])
        abe = await self.store.accounts.create(ABE, "hash", [NewMailbox("INBOX")])
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await self.store.quotas.update_limits(abe, {"messages": 7})
        await self.replace_database()
        self.assertEqual(await self.store.quotas.read_own_limits(abe), {})

    async def test_account_that_a_restore_deletes_again_gets_a_new_grace_period(self) -> None:
        accounts, inbox = self.store.accounts, [NewMailbox("INBOX")]
        abe, gone = [await accounts.create(address, "hash", inbox) for address in (ABE, GONE)]
        await accounts.set_status(gone, AccountStatus.DELETED)
        await self.write_catalogue()
        await accounts.set_status(abe, AccountStatus.DELETED)
        await self.store.database.change(RENAME_CATALOGUE, {"moment": time.time() - 3_600})
        review = AddressReview(self.store, PackingObjectStore(self.objects), reactor)
        kept = "SELECT id FROM accounts WHERE deleted_at > now() - interval '1 day'"
        for is_import in (False, True):
            server().execute(self.name, "UPDATE accounts SET deleted_at = '2000-01-01' WHERE status = 'deleted'")
            warnings = (await self.import_objects()).notices if is_import else await review.review_addresses()
            self.assertEqual([warning.partition(",")[0] for warning in warnings], [f"{ABE}: it is deleted"])
            self.assertEqual(await self.store.database.fetch(kept), [(abe,)])

    async def test_import_keeps_the_date_of_an_account_that_was_deleted_after_the_restore(self) -> None:
        await self.write_catalogue()
        await self.store.database.change(RENAME_CATALOGUE, {"moment": time.time() - 3_600})
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        dates = await self.store.database.fetch(query := "SELECT deleted_at FROM accounts WHERE id > 0")
        self.assertIn(f"{ANN}: it is deleted", str((await self.import_objects()).notices))
        self.assertEqual(await self.store.database.fetch(query), dates)

    async def test_later_mail_of_an_account_that_is_deleted_in_the_backup_is_no_failure_of_the_import(self) -> None:
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await self.store.accounts.set_status(self.account, AccountStatus.ACTIVE)
        await self.append("later")
        await self.replace_database(with_later_mail=False)
        total = await self.import_objects()
        self.assertEqual((total.problems, total.messages, total.complete), ([], 1, True))

    async def test_address_that_its_last_holder_has_freed_at_its_deletion_returns_to_the_holder_in_the_backup(
        self,
    ) -> None:
        accounts = self.store.accounts
        abe = await accounts.create(ABE, "hash", [NewMailbox("INBOX")])
        for alias in (HELP, SALES):
            await accounts.add_alias(self.account, alias)
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        for alias in (HELP, SALES):
            await accounts.remove_alias(self.account, alias)
            await accounts.add_alias(abe, alias)
        await accounts.set_status(abe, AccountStatus.DELETED)
        await accounts.release_addresses([SALES])
        await self.replace_database()
        await self.assert_given_up(HELP)

    async def test_empty_account_that_is_newer_than_the_restored_moment_gets_its_quota(self) -> None:
        abe = await self.store.accounts.create(ABE, "hash", [NewMailbox("INBOX")])
        await self.store.quotas.update_limits(abe, {"messages": 7})
        await self.write_catalogue()
        await self.store.quotas.set_limits(abe, None)
        await self.store.database.change(RENAME_CATALOGUE, {"moment": time.time() - 3_600})
        await self.import_objects()
        self.assertEqual(await self.store.quotas.read_own_limits(abe), {"messages": 7})

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_repeated_import_does_not_add_a_later_address_again(self) -> None:
        await self.store.accounts.add_alias(self.account, LATER)
        await self.replace_database(with_later_mail=False)
        self.patch(rebuild_run, "_renew_catalogue", lambda *_, **__: succeed(None))
        self.patch(self.store.catalogue, "forget_lost_time", lambda: succeed(None))
        await self.import_objects()
        await self.store.accounts.remove_alias(self.account, LATER)
        await self.import_objects()
        self.assertEqual((await self.store.accounts.read_account(ANN)).aliases, ())

    async def test_restore_of_an_older_backup_marks_an_undecided_address_as_given_up_again(self) -> None:
        accounts = self.store.accounts
        await accounts.create(ABE, "hash", [NewMailbox("INBOX")], aliases=[HELP])
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await accounts.remove_alias((await accounts.read_account(ABE)).id, HELP)
        for alias in (HELP, SALES):
            await accounts.add_alias(self.account, alias)
            await accounts.mark_given_up(self.account, alias)
        self.assertIn(f"{ABE}: {HELP} may have passed", "".join((await self.replace_database()).warnings))
        await self.assert_given_up(HELP, SALES)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_restore_without_later_mail_lets_mail_wait_if_it_cannot_read_the_catalogue(self) -> None:
        self.patch(CatalogueSurvey, "_read_catalogue", lambda *_: fail(SealingKeyMissing("no such key")))
        result = await self.replace_database(with_later_mail=False)
        self.assertRegex("".join(result.warnings), "new mail waits until it can: no such key")
        self.assertTrue((await self.store.catalogue.identify_database()).needs_review)

    async def test_catalogue_learns_soon_of_an_address_that_is_added_given_up_or_confirmed(self) -> None:
        accounts = self.store.accounts
        server().execute(self.name, "INSERT INTO catalogued (account_id) SELECT id FROM accounts WHERE id > 0")
        for change in (accounts.add_alias, accounts.mark_given_up, accounts.confirm_address):
            server().execute(
                self.name, "UPDATE catalogued SET looked_at = now(), state = compute_account_state(account_id)"
            )
            await change(self.account, SALES)
            due = "SELECT looked_at = 'epoch', state <> compute_account_state(account_id) FROM catalogued"
            self.assertEqual(server().execute(self.name, due), [(True, True)])
