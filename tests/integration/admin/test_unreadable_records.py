"""A database that was set back takes no mail while the record of an account is damaged or absent."""

import time
from functools import partial
from unittest import skipIf

from sora.admin.rebuild import run as rebuild_run
from sora.app.wiring.unreviewed_addresses import hold_mail_until_review
from sora.jobs.address_review import AddressReviewer
from sora.mail.catalogue import decode_record, encode_final_mark, make_account_key, make_completion_key, make_mark_key
from sora.mail.catalogue_writer import CatalogueWriter
from twisted.internet import reactor
from twisted.internet.defer import fail
from twisted.logger import capturedLogs

from sora.admin.backup import later_mail
from sora.core.errors import AddressPassesOn, Corrupt, ObjectStoreUnavailable
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.recovery.backup.repository import BackupFailed
from sora.recovery.storage_check import StorageCheck
from sora.storage.interfaces.model import NewMailbox
from sora.storage.packing import PackingObjectStore
from sora.storage.seal import KeyRing, SealedObjectStore, SealingKeyMissing
from tests.faults.environment import SKIP_LONG
from tests.integration.admin.test_backup import ANN, BackupCase
from tests.integration.admin.test_incomplete_rebuild import add_unclaimed_body
from tests.integration.admin.test_later_mail import BOB, LaterMailCase
from tests.integration.admin.test_possible_copies import AGE_MARK
from tests.integration.admin.test_rebuild import OpenStores
from tests.integration.admin.test_rebuild_owners import write_earlier_catalogue
from tests.integration.database import server

SALES, HELP, CY = "sales@example.org", "help@example.org", "cy@example.org"


class UnreadableRecordCase(LaterMailCase):
    async def pass_addresses_back(self) -> None:
        """Give Ann two aliases that the catalogue has for Bob and Cy. Keep the keys of their records."""
        accounts, inbox = self.store.accounts, [NewMailbox("INBOX")]
        bob = await accounts.create(BOB, "hash", inbox, aliases=[SALES])
        cy = await accounts.create(CY, "hash", inbox, aliases=[HELP])
        await self.append("welcome", account=bob)
        name = await self.write_catalogue()
        self.key, self.key_without_mail = make_account_key(name, bob), make_account_key(name, cy)
        for holder, alias in ((bob, SALES), (cy, HELP)):
            await accounts.remove_alias(holder, alias)
            await accounts.add_alias(self.account, alias)
        server().execute(self.name, "UPDATE addresses SET given_at = 'epoch'")

    async def set_database_back(self) -> None:
        await self.pass_addresses_back()
        server().execute(self.name, "DELETE FROM keys WHERE name = 'catalogue state'")
        await hold_mail_until_review(self.store, self.objects, reactor)


class UnreadableRecordTests(UnreadableRecordCase):
    async def _set_up(self) -> None:
        # These tests need no backup.
        await BackupCase._set_up(self)
        self.name = self.settings.name

    async def list_waiting_addresses(self) -> list[str]:
        found = await resolve_recipients(self.store.accounts, addresses := [ANN, SALES, HELP])
        return [address for address, one in zip(addresses, found, strict=True) if isinstance(one, AddressPassesOn)]

    async def lose_all_objects_of_bob(self) -> None:
        server().execute(self.name, "UPDATE accounts SET created_at = '1969-01-01'")
        await self.objects.delete([self.key])
        await CatalogueWriter(self.store, self.objects).delete_objects(self.key.replace("accounts", "messages") + "/")

    async def run_review(self) -> str:
        """Run the server's job, and return why it has left mail waiting."""
        with capturedLogs() as events:
            await AddressReviewer(self.store, PackingObjectStore(self.objects), reactor=reactor).step()
        return "".join(event["why"] for event in events if event.get("event") == "records-unreadable")

    async def test_server_holds_all_mail_until_a_damaged_or_absent_record_is_back(self) -> None:
        await self.set_database_back()
        for key in (self.key, self.key_without_mail):
            record = await self.objects.get(key)
            for spoil in (partial(self.objects.put, key, b"damaged"), partial(self.objects.delete, [key])):
                await spoil()
                self.assertRegex(await self.run_review(), f"{key}.*--accept-missing-parts")
                self.assertEqual(await self.list_waiting_addresses(), [ANN, SALES, HELP])
            await self.objects.put(key, record)
        self.assertEqual(await self.run_review(), "")
        self.assertEqual(await self.list_waiting_addresses(), [SALES, HELP])

    async def test_import_ends_the_wait_beside_a_damaged_record_only_if_the_operator_accepts_that(self) -> None:
        await self.set_database_back()
        await self.objects.put(self.key, b"damaged")
        self.assertIn("all new mail waits", (await self.import_objects()).problems[-1])
        await self.import_objects(accepts_missing_parts=True, dry_run=True)
        self.assertEqual(await self.list_waiting_addresses(), [ANN, SALES, HELP])
        notices = " ".join((await self.import_objects(accepts_missing_parts=True)).notices)
        self.assertRegex(notices, f"{SALES} may have passed.*no longer waits.*{self.key}")
        self.assertEqual(notices.count(f"{HELP} had passed to {CY}"), 1)
        self.assertEqual(await self.list_waiting_addresses(), [SALES, HELP])
        self.assertGreater((await self.import_objects()).accounts, 0)

    async def test_address_waits_that_may_have_passed_to_a_newcomer_whose_record_is_given_up(self) -> None:
        await self.set_database_back()
        server().execute(self.name, "DELETE FROM accounts WHERE id = (SELECT max(id) FROM accounts)")
        await self.objects.delete([self.key_without_mail])
        await self.import_objects(accepts_missing_parts=True)
        self.assertEqual(await self.list_waiting_addresses(), [SALES, HELP])

    async def test_address_waits_that_may_have_passed_to_an_account_of_which_no_object_is_left(self) -> None:
        await self.set_database_back()
        await self.lose_all_objects_of_bob()
        self.assertEqual(await self.run_review(), "")
        self.assertEqual(await self.list_waiting_addresses(), [SALES, HELP])

    async def test_account_that_an_import_has_found_in_another_cell_does_not_count_as_unrecorded(self) -> None:
        await self.set_database_back()
        await self.lose_all_objects_of_bob()
        writer = CatalogueWriter(self.store, self.objects)
        await writer.outdate_labels((await self.store.accounts.read_account(BOB)).permanent_id)
        self.assertEqual(await self.run_review(), "")
        self.assertEqual(await self.list_waiting_addresses(), [HELP])

    async def test_account_that_has_left_before_its_first_record_is_not_missed_in_a_final_catalogue(self) -> None:
        await self.set_database_back()
        await self.lose_all_objects_of_bob()
        await self.objects.put(make_completion_key(self.key.split("/")[1]), encode_final_mark(time.time(), []))
        self.assertEqual(await self.run_review(), "")
        await self.import_objects()
        self.assertEqual(await self.list_waiting_addresses(), [HELP])

    async def test_final_catalogue_of_an_earlier_version_does_not_prove_that_an_unrecorded_account_had_left(
        self,
    ) -> None:
        await self.set_database_back()
        await self.lose_all_objects_of_bob()
        await self.objects.put(make_completion_key(self.key.split("/")[1]), str(time.time()).encode())
        self.assertEqual(await self.run_review(), "")
        self.assertEqual(await self.list_waiting_addresses(), [SALES, HELP])
        server().execute(self.name, "UPDATE addresses SET is_given_up = false")
        total = await self.import_objects()
        self.assertIn(f"{SALES} may have passed", " ".join(total.notices))
        self.assertNotIn(rebuild_run.UNCATALOGUED, total.not_restored)

    async def test_all_mail_waits_if_a_final_catalogue_has_lost_a_record_with_all_its_parts(self) -> None:
        write_all = self.patch(CatalogueWriter, "write_all_accounts", CatalogueWriter.write_final_catalogue)
        await self.set_database_back()
        write_all.restore()
        await self.lose_all_objects_of_bob()
        self.assertRegex(await self.run_review(), f"{self.key}.*--accept-missing-parts")
        self.assertEqual(await self.list_waiting_addresses(), [ANN, SALES, HELP])
        await self.import_objects(accepts_missing_parts=True)
        self.assertEqual(await self.list_waiting_addresses(), [SALES, HELP])

    async def test_missing_key_of_a_record_is_reported_with_what_to_do(self) -> None:
        await self.set_database_back()
        get = self.objects.get
        self.patch(self.objects, "get", lambda key: fail(SealingKeyMissing("no key")) if key == self.key else get(key))
        self.assertRegex(await self.run_review(), "no key.*storage.sealing.keys")
        with self.assertRaisesRegex(SealingKeyMissing, "all new mail waits"):
            await self.import_objects()

    async def test_operator_can_end_the_wait_although_the_key_of_the_whole_catalogue_is_lost(self) -> None:
        plain, lost, kept = self.objects, b"l" * 32, b"k" * 32
        self.objects = SealedObjectStore(plain, KeyRing([lost, kept]), reactor=reactor)
        await self.write_catalogue()
        await self.objects.put(f"global/00/{'0' * 64}.0", b"later mail", "a label")
        self.objects = SealedObjectStore(plain, KeyRing([kept]), reactor=reactor)
        await add_unclaimed_body(self.objects)
        with self.assertRaisesRegex(SealingKeyMissing, "put that key into"):
            await self.import_objects()
        server().execute(self.name, AGE_MARK)
        await hold_mail_until_review(self.store, self.objects, reactor)
        with self.assertRaisesRegex(SealingKeyMissing, "all new mail waits.*--accept-missing-parts"):
            await self.import_objects()
        self.assertIn(ANN, await self.list_waiting_addresses())
        total = await self.import_objects(accepts_missing_parts=True, owner=ANN)
        self.assertRegex(" ".join(total.notices), "purged accounts may have returned.*new mail no longer waits")
        self.assertEqual((total.recovered, total.complete, len(total.problems)), (1, False, 3), total)
        self.assertEqual(await self.list_waiting_addresses(), [])

    async def test_import_that_fails_after_it_has_ended_the_wait_still_gives_its_warnings(self) -> None:
        await self.set_database_back()
        await self.objects.delete([self.key])
        self.patch(rebuild_run, "_survey_and_rebuild", lambda *_, **__: fail(ObjectStoreUnavailable("it is away")))
        with self.assertRaises(ObjectStoreUnavailable):
            await self.import_objects(accepts_missing_parts=True)
        self.assertIn("new mail no longer waits", self.shown_problems[-1])

    async def test_copy_whose_mark_is_given_up_is_still_compared_with_the_records(self) -> None:
        await self.pass_addresses_back()
        await self.objects.delete([make_mark_key((await self.store.catalogue.identify_database()).name)])
        server().execute(self.name, AGE_MARK)
        await self.import_objects(accepts_missing_parts=True)
        self.assertEqual(await self.list_waiting_addresses(), [SALES, HELP])

    async def test_remark_on_the_record_of_an_earlier_program_holds_no_mail(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("Work"))
        await self.append("filed", "Work")
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = 7")
        await write_earlier_catalogue(self, self.account)
        server().execute(self.name, "DELETE FROM keys WHERE name = 'catalogue state'")
        await hold_mail_until_review(self.store, self.objects, reactor)
        self.assertEqual(await self.run_review(), "")
        self.assertEqual(await self.list_waiting_addresses(), [])

    async def test_former_catalogue_is_no_orphan_while_mail_waits_for_the_review(self) -> None:
        await self.set_database_back()

        async def list_orphans() -> list[str]:
            objects, later = PackingObjectStore(self.objects), time.time() + 7 * 86_400
            check = StorageCheck(self.store.checks, objects, now=lambda: later, origins=self.store.catalogue)
            return [finding.where async for finding in check.list_findings()]

        self.assertNotIn(self.key, await list_orphans())
        await self.run_review()
        self.assertIn(self.key, await list_orphans())

    async def test_saving_a_database_that_awaits_its_review_supersedes_no_record(self) -> None:
        await self.set_database_back()
        [warning] = await later_mail.save_present_mail(OpenStores(self.store, self.objects))
        self.assertIn("was an old copy", warning)
        name = (await self.store.catalogue.identify_database()).name
        self.assertIsNone(await self.objects.get(make_account_key(name, self.account)))

    async def test_record_whose_seal_is_broken_is_written_again(self) -> None:
        key, get = make_account_key(await self.write_catalogue(), self.account), self.objects.get
        await self.store.accounts.add_alias(self.account, SALES)
        self.patch(self.objects, "get", lambda one: fail(Corrupt("it was changed")) if one == key else get(one))
        await self.write_catalogue()
        self.assertEqual(decode_record(await get(key)).aliases, (SALES,))


class RestoreBesideUnreadableRecordTests(UnreadableRecordCase):
    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_no_restore_ends_the_wait_beside_a_damaged_record(self) -> None:
        await self.set_database_back()
        await self.objects.put(self.key, b"damaged")
        with self.assertRaisesRegex(BackupFailed, "--accept-missing-parts"):
            await self.replace_database()
        warnings = (await self.replace_database(with_later_mail=False)).warnings
        self.assertRegex(" ".join(warnings), "new mail waits.*--accept-missing-parts")
        self.assertTrue((await self.store.catalogue.identify_database()).needs_review)
