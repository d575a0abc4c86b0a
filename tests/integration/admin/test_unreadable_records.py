"""A database that was set back takes no mail while the record of an account is damaged or absent."""

from unittest import skipIf

from twisted.internet import reactor
from twisted.internet.defer import fail
from twisted.logger import capturedLogs

from sora.admin.backup import later_mail
from sora.admin.backup.repository import BackupFailed
from sora.app.wiring.unreviewed_addresses import hold_mail_until_review
from sora.core.errors import AddressPassesOn, Corrupt
from sora.jobs.address_review import AddressReviewer
from sora.mail.catalogue import decode_record, make_account_key
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.storage.interfaces.model import NewMailbox
from sora.storage.packing import PackingObjectStore
from sora.storage.seal import SealingKeyMissing
from tests.faults.environment import SKIP_LONG
from tests.integration.admin.test_backup import ANN, BackupCase
from tests.integration.admin.test_later_mail import BOB, LaterMailCase
from tests.integration.admin.test_rebuild import OpenStores
from tests.integration.database import server

SALES, HELP, CY = "sales@example.org", "help@example.org", "cy@example.org"


class UnreadableRecordCase(LaterMailCase):
    async def set_database_back(self) -> None:
        """Ann has two aliases again, which Bob and Cy had last. `key` is that of Bob's record."""
        accounts, inbox = self.store.accounts, [NewMailbox("INBOX")]
        bob = await accounts.create(BOB, "hash", inbox, aliases=[SALES])
        cy = await accounts.create(CY, "hash", inbox, aliases=[HELP])
        await self.append("welcome", account=bob)
        self.key = make_account_key(await self.write_catalogue(), bob)
        for holder, alias in ((bob, SALES), (cy, HELP)):
            await accounts.remove_alias(holder, alias)
            await accounts.add_alias(self.account, alias)
        server().execute(self.name, "UPDATE addresses SET given_at = 'epoch'")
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

    async def test_server_holds_all_mail_until_a_damaged_or_absent_record_is_back(self) -> None:
        await self.set_database_back()
        record = await self.objects.get(self.key)
        reviewer = AddressReviewer(self.store, PackingObjectStore(self.objects), reactor=reactor)
        for spoil in (lambda: self.objects.put(self.key, b"damaged"), lambda: self.objects.delete([self.key])):
            await spoil()
            with capturedLogs() as events:
                await reviewer.step()
            [reason] = [event["why"] for event in events if event.get("event") == "records-unreadable"]
            self.assertRegex(reason, f"{self.key}.*--accept-missing-parts")
            self.assertEqual(await self.list_waiting_addresses(), [ANN, SALES, HELP])
        await self.objects.put(self.key, record)
        await reviewer.step()
        self.assertEqual(await self.list_waiting_addresses(), [SALES, HELP])

    async def test_import_ends_the_wait_beside_a_damaged_record_only_if_the_operator_accepts_that(self) -> None:
        await self.set_database_back()
        await self.objects.put(self.key, b"damaged")
        self.assertIn("all new mail waits", (await self.import_objects()).problems[-1])
        await self.import_objects(accepts_missing_parts=True, dry_run=True)
        self.assertEqual(await self.list_waiting_addresses(), [ANN, SALES, HELP])
        notices = (await self.import_objects(accepts_missing_parts=True)).notices
        self.assertRegex(" ".join(notices), f"{HELP} had passed to {CY}.*check by hand.*{self.key}")
        self.assertEqual(await self.list_waiting_addresses(), [HELP])

    async def test_operator_can_end_the_wait_although_a_sealing_key_is_lost(self) -> None:
        await self.set_database_back()
        get, lose_key = self.objects.get, lambda *_: fail(SealingKeyMissing("no such key"))
        self.patch(self.objects, "get", lambda key: lose_key() if key == self.key else get(key))
        self.patch(self.objects, "read_label", lose_key)
        await self.objects.put(f"scope/00/{'0' * 64}.0", b"later mail")
        with self.assertRaises(SealingKeyMissing):
            await self.import_objects()
        self.assertEqual(await self.list_waiting_addresses(), [ANN, SALES, HELP])
        with self.assertRaises(SealingKeyMissing):
            await self.import_objects(accepts_missing_parts=True)
        self.assertRegex(" ".join(self.shown_problems), f"{HELP} had passed to {CY}.*check by hand")
        self.assertEqual(await self.list_waiting_addresses(), [HELP])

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
