"""Orphans may be discarded only if no mail waits for `import-s3`."""

import re
import time
from unittest import mock

from sora.admin.backup.later_mail import leave_later_mail
from sora.admin.rebuild import run as rebuild_run
from sora.mail.catalogue import MISSING_PREFIX, PREFIX, UNCLAIMED_KEY, make_account_key, make_mark_key
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild.address_review import AddressReview
from sora.mail.rebuild.awaited_mail import check_no_mail_is_awaited
from sora.storage.postgres.mail.catalogue import RENAME_CATALOGUE
from twisted.internet import reactor

from sora.core.errors import Impossible
from sora.storage.interfaces.model import NewMailbox
from sora.storage.packing import PackingObjectStore
from tests.integration.admin.test_backup import BackupCase
from tests.integration.admin.test_later_mail import BOB, LaterMailCase
from tests.integration.admin.test_rebuild import OpenStores
from tests.integration.database import server

FIRST_NAME, LAST_NAME = "0" * 32, "f" * 32


class AwaitedMailTests(LaterMailCase):
    async def _set_up(self) -> None:
        # These tests need no backup.
        await BackupCase._set_up(self)
        self.name = self.settings.name
        self.addCleanup(server().execute, self.name, "DELETE FROM keys WHERE name = 'catalogue state'")

    async def find_refusal(self) -> str:
        try:
            await check_no_mail_is_awaited(self.store, self.objects)
        except Impossible as error:
            return str(error)
        return ""

    async def set_back(self, *, age: float = 0.0, is_expected: bool = False) -> None:
        """Do what a restore does after it has loaded a backup of some age, if it brings in no mail."""
        await self.store.database.change(RENAME_CATALOGUE, {"moment": time.time() - age})
        stores = OpenStores(self.store, PackingObjectStore(self.objects))
        await leave_later_mail(stores, reactor, "the import", is_expected=is_expected)

    async def add_catalogue(self, name: str, *, age: float) -> None:
        await self.objects.put(make_mark_key(name), f"{int(time.time() - age)}.0".encode())
        await self.objects.put(f"{PREFIX}{name}/messages/1/1/0", b"a part")

    async def test_catalogue_of_a_lost_database_is_awaited_until_only_its_mark_is_left(self) -> None:
        await self.write_catalogue()
        await self.objects.put(make_mark_key(FIRST_NAME), b"1.0")
        await self.add_catalogue(LAST_NAME, age=0)
        self.assertIn(f"{PREFIX}{LAST_NAME}/messages/", await self.find_refusal())
        await self.objects.delete([f"{PREFIX}{LAST_NAME}/messages/1/1/0"])
        self.assertEqual(await self.find_refusal(), "")

    async def test_final_catalogue_is_given_up_when_all_objects_that_the_error_names_are_deleted(self) -> None:
        writer = CatalogueWriter(self.store, self.objects)
        await writer.write_final_catalogue()
        await self.set_back(is_expected=True)
        for prefix in re.findall(rf"{PREFIX}[a-z0-9/]+", await self.find_refusal()):
            self.assertNotEqual(await self.find_refusal(), "")
            await writer.delete_objects(prefix)
        self.assertEqual(await self.find_refusal(), "")
        self.assertTrue((await self.import_objects()).complete)

    async def test_messages_whose_bodies_were_missing_are_awaited(self) -> None:
        await self.objects.put(f"{MISSING_PREFIX}account/1/part", b"a part")
        self.assertIn(MISSING_PREFIX, await self.find_refusal())

    async def test_messages_without_a_known_owner_are_awaited(self) -> None:
        await self.objects.put(UNCLAIMED_KEY, b"the key of a body")
        self.assertRegex(await self.find_refusal(), f"--recovery-account.*{UNCLAIMED_KEY}")

    async def test_later_mail_is_awaited_unless_the_last_restore_has_declined_it(self) -> None:
        former = await self.write_catalogue()
        await self.set_back(age=60)
        self.assertEqual(await self.find_refusal(), "")
        await self.set_back(is_expected=True)
        self.assertIn(former, await self.find_refusal())

    async def test_restore_declines_only_the_mail_since_its_backup_or_that_of_an_earlier_such_restore(self) -> None:
        await self.set_back(age=600)
        await self.set_back(age=60)
        await self.add_catalogue(FIRST_NAME, age=300)
        self.assertEqual(await self.find_refusal(), "")
        await self.add_catalogue(LAST_NAME, age=900)
        self.assertIn(LAST_NAME, await self.find_refusal())

    async def test_restore_declines_no_mail_that_its_backup_has_lacked_already(self) -> None:
        former = await self.write_catalogue()
        await self.add_catalogue(former, age=300)
        await self.set_back(age=60)
        self.assertIn(former, await self.find_refusal())

    async def test_declined_mail_is_awaited_again_once_an_import_of_all_accounts_has_begun(self) -> None:
        former = await self.write_catalogue()
        await self.set_back(age=60)
        self.patch(rebuild_run, "_rebuild_all", mock.Mock(side_effect=InterruptedError))
        for options in ({"dry_run": True}, {"only": frozenset([BOB])}, {}):
            with self.assertRaises(InterruptedError):
                await self.import_objects(**options)
            self.assertEqual(former in await self.find_refusal(), not options)

    async def test_later_mail_stays_declined_if_the_review_has_to_wait_for_a_record(self) -> None:
        bob = await self.store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        key = make_account_key(await self.write_catalogue(), bob)
        record = await self.objects.get(key)
        await self.objects.put(key, b"damaged")
        server().execute(self.name, f"DELETE FROM accounts WHERE id = {bob}")  # noqa: S608  it is a number
        await self.set_back(age=3_600)
        await self.objects.put(key, record)
        await AddressReview(self.store, PackingObjectStore(self.objects), reactor).review_addresses()
        self.assertFalse((await self.store.catalogue.identify_database()).needs_review)
        self.assertEqual(await self.store.catalogue.list_awaited_addresses(limit=9), [])
        self.assertEqual(await self.find_refusal(), "")
