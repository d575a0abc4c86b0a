"""A restore keeps the mail that arrived after the backup, however slowly or often it is run."""

import os
import time
from shutil import rmtree
from typing import Any
from unittest import skipIf

import attrs
from blake3 import blake3
from sora.admin.backup.later_mail import save_present_mail
from sora.admin.backup.restore import BackupRestoreResult, RestoreRun, choose_backup
from sora.admin.rebuild.run import LATER_CHANGES, UNCATALOGUED, RebuildOptions, RebuildTotals, run_rebuild
from sora.mail.catalogue import GONE_PREFIX
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild import late_objects
from twisted.internet import reactor
from twisted.internet.defer import succeed

from sora.admin.backup import backup_location
from sora.admin.backup import restore as restore_module
from sora.admin.migration.bulk_run import open_bulk_run
from sora.app.wiring.closers import Closers, close_all
from sora.app.wiring.database import check_and_migrate
from sora.core.errors import ObjectStoreUnavailable
from sora.core.ids import AccountId
from sora.core.rights import RightsEdit, parse_rights
from sora.mail.append import Appender
from sora.recovery import storage_check
from sora.recovery.backup.repository import BackupFailed
from sora.recovery.storage_check import StorageCheck
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import Actor, NewMailbox
from sora.storage.packing import PackingObjectStore
from tests.contract.mail import message
from tests.faults.environment import SKIP_LONG
from tests.integration.admin.test_backup import ANN, BackupCase
from tests.integration.admin.test_rebuild import OpenStores
from tests.integration.admin.test_rebuild_owners import write_earlier_catalogue
from tests.integration.database import server

BOB = "bob@example.org"
NOBODY = Actor(None, "", "test", "")
CONTENTS = """
SELECT address || ' ' || b.name || ' ' || o.subject FROM messages AS m JOIN bodies AS o ON o.id = m.body_id
  JOIN mailboxes AS b ON b.id = m.mailbox_id JOIN addresses AS a ON a.account_id = b.account_id AND a.is_primary
"""


class LaterMailCase(BackupCase):
    """Ann has the message `old` in a backup. The store is on a copy of the database, which restores replace."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.objects = self.open_directory("restored")
        await self.append("old")
        self.repository = await self.open_repository()
        await self.back_up(self.repository)
        self.name = await self.copy_database()
        self.addCleanup(self.keep_store, self.store)
        self.store = await self.open_store(self.name)

    def keep_store(self, store: Any) -> None:
        self.store = store

    async def append(self, subject: str, name: str = "INBOX", account: AccountId | None = None) -> int:
        async def run(function: Any, *arguments: Any) -> Any:
            return function(*arguments)

        store, owner = self.store, account or self.account
        appender = Appender(store.messages, store.mailboxes, objects=self.objects, background=run)
        box = await store.mailboxes.find(owner, name)
        return (await appender.append(box.id, message(subject), account=owner, address=ANN)).uid

    async def replace_database(self, *, replace: bool = True, **options: Any) -> BackupRestoreResult:
        await self.store.stop()
        run = RestoreRun(
            self.configure(self.name), await choose_backup(self.repository, None), reactor, lambda *_: None
        )
        closers: Closers = []
        try:
            return await run.restore_everything(closers, replace=replace, **options)
        finally:
            await close_all(closers)
            self.store = await self.open_store(self.name)

    async def write_catalogue(self) -> str:
        writer = CatalogueWriter(self.store, self.objects)
        origin = await writer.confirm_origin()
        await writer.write_all_accounts()
        return origin.name

    async def import_objects(self, **options: Any) -> RebuildTotals:
        self.shown_problems: list[str] = []
        stores = OpenStores(self.store, PackingObjectStore(self.objects))
        async with open_bulk_run(stores, self.configure(self.name), reactor) as run:
            wanted = RebuildOptions(folder="Recovered", on_problem=self.shown_problems.append, **options)
            return await run_rebuild(run, wanted)

    async def lose_and_rebuild_database(self) -> RebuildTotals:
        await self.store.stop()
        self.name = self.create_database()
        await check_and_migrate(self.configure(self.name), attrs.evolve(self.settings, name=self.name), reactor)
        self.store = await self.open_store(self.name)
        return await self.import_objects()

    def list_contents(self) -> list[str]:
        return sorted(line.lower().replace("@example.org", "") for (line,) in server().execute(self.name, CONTENTS))


class LaterMailTests(LaterMailCase):
    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_two_restores_keep_later_mail_once_and_bring_no_deleted_mail_or_purged_account(self) -> None:
        store = self.store
        work = await store.mailboxes.create(self.account, NewMailbox("Work"))
        await store.messages.move(self.inbox, [1], work.id, NOBODY)
        await self.append("later")
        uid = await self.append("filed", "Work")
        await store.messages.remove(self.inbox, [await self.append("deleted")], NOBODY)
        bob = await store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        await self.append("welcome", account=bob)
        await store.accounts.create("gone@example.org", "hash", [NewMailbox("INBOX")])
        await self.write_catalogue()
        server().execute(self.name, "DELETE FROM accounts WHERE id = (SELECT max(id) FROM accounts)")
        await store.accounts.set_status(self.account, AccountStatus.DELETED)
        for _ in range(2):
            result = await self.replace_database()
            self.assertEqual(
                self.list_contents(), ["ann inbox later", "ann inbox old", "ann work filed", "bob inbox welcome"]
            )
            self.assertEqual([row.address for row in await self.store.accounts.list_accounts()], [ANN, BOB])
            self.assertEqual((result.later.messages, result.later.not_restored), (3, list(LATER_CHANGES)))
            self.assertEqual(result.later.warnings, [f"{BOB} is newer than the backup: it has no password"])
            opened = await self.store.mailboxes.open(self.account, "Work", claim_recent=False)
            self.assertEqual((opened.mailbox.uid_validity, list(opened.columns.uids)), (work.uid_validity, [uid]))
        self.assertEqual((await self.import_objects()).messages, 0)
        self.assertEqual(len(await self.objects.list_keys(prefix="catalogue/gone/", limit=9)), 1)

    async def test_message_that_was_deleted_before_the_backup_and_restored_after_it_is_kept(self) -> None:
        await self.store.messages.remove(self.inbox, [await self.append("deleted")], NOBODY)
        await self.write_catalogue()
        [(date,)] = server().execute(self.name, "SELECT internal_date FROM messages")
        await self.store.messages.remove(self.inbox, [1], NOBODY)
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        uid = await self.append("old")
        server().execute(self.name, "UPDATE messages SET internal_date = %s WHERE uid = %s", (date, uid))
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

        await self.store.messages.remove(self.inbox, server().execute(self.name, "SELECT uid FROM messages")[0], NOBODY)
        self.assertEqual((await self.import_objects()).messages, 0)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_message_that_was_restored_after_the_backup_is_kept_although_an_older_catalogue_has_it(self) -> None:
        await self.replace_database(with_later_mail=False)
        [(date,)] = server().execute(self.name, "SELECT internal_date FROM messages")
        await self.store.messages.remove(self.inbox, [1], NOBODY)
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        uid = await self.append("old")
        server().execute(self.name, "UPDATE messages SET internal_date = %s WHERE uid = %s", (date, uid))
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    async def test_later_mail_of_two_mailboxes_with_one_uid_validity_is_kept(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("Work"))
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = 1")
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await self.append("later")
        await self.append("filed", "Work")
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox later", "ann inbox old", "ann work filed"])

    async def test_purged_account_whose_address_had_a_new_holder_returns_suspended_without_that_mail(self) -> None:
        server().execute(self.name, "DELETE FROM messages; DELETE FROM accounts WHERE id > 0")
        await self.append("welcome", account=await self.store.accounts.create(ANN, "hash", [NewMailbox("INBOX")]))
        result = await self.replace_database()
        rows = await self.store.accounts.list_accounts()
        self.assertEqual([(row.status, row.messages) for row in rows], [(AccountStatus.SUSPENDED, 1)] * 2)
        self.assertEqual(self.list_contents()[0], "ann inbox old")
        self.assertIn(f"the account {ANN} is active again", "".join(result.warnings))
        self.assertIn(f"{ANN} had passed to a newer account", "".join(result.warnings))
        self.assertEqual(rows[0].given_up_addresses, (ANN,))

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_purged_account_gets_no_later_mail_from_the_catalogue_that_an_earlier_restore_has_left(self) -> None:
        await self.append("left out")
        await self.replace_database(with_later_mail=False)
        await self.write_catalogue()
        server().execute(self.name, "DELETE FROM messages; DELETE FROM accounts WHERE id > 0")
        await self.store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_mail_that_arrived_and_was_deleted_just_after_a_restore_stays_deleted_in_the_next(self) -> None:
        await self.replace_database(with_later_mail=False)
        uid = await self.append("deleted")
        await save_present_mail(OpenStores(self.store, self.objects))
        await self.store.messages.remove(self.inbox, [uid], NOBODY)
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_restore_that_has_found_a_body_without_an_owner_lets_the_next_bring_no_deleted_mail(self) -> None:
        unclaimed = message("of nobody")
        await self.objects.put(f"global/00/{blake3(unclaimed).hexdigest()}.0", unclaimed)
        await self.replace_database(with_later_mail=False)
        await self.store.mailboxes.create(self.account, NewMailbox("Taxes"))
        await self.append("deleted", "Taxes")
        await self.append("kept")
        self.assertIn("no known owner", "".join((await self.replace_database()).warnings))
        self.assertEqual(self.list_contents(), ["ann inbox kept", "ann inbox old", "ann taxes deleted"])
        await self.store.mailboxes.delete(self.account, "Taxes", NOBODY)
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox kept", "ann inbox old"])
        self.assertNotIn(
            "Taxes", [box.name for box in (await self.store.mailboxes.read_listing(self.account)).mailboxes]
        )

    async def purge_and_restore_account(self) -> None:
        await self.write_catalogue()
        server().execute(self.name, "DELETE FROM messages; DELETE FROM accounts WHERE id > 0")
        await self.store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        await self.replace_database(with_later_mail=False)
        await self.write_catalogue()

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_purged_account_that_has_returned_gets_only_mail_from_after_its_return(self) -> None:
        await self.append("left out")
        await self.replace_database(with_later_mail=False)
        await self.purge_and_restore_account()
        await self.append("new")
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox new", "ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_label_brings_no_mail_of_a_purged_account_that_has_returned(self) -> None:
        await self.append("purged")
        await save_present_mail(OpenStores(self.store, self.objects))
        await self.purge_and_restore_account()
        await self.import_objects()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    async def restore_and_undelete_account(self) -> None:
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await self.replace_database()
        self.assertEqual(len(await self.objects.list_keys(prefix=GONE_PREFIX, limit=9)), 1)
        await self.store.accounts.set_status(self.account, AccountStatus.ACTIVE)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_account_that_was_undeleted_after_a_restore_is_rebuilt(self) -> None:
        await self.restore_and_undelete_account()
        await self.write_catalogue()
        self.assertEqual(await self.objects.list_keys(prefix=GONE_PREFIX, limit=9), [])
        await self.lose_and_rebuild_database()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_undeleted_account_is_rebuilt_although_an_earlier_version_has_left_its_mark(self) -> None:
        await self.restore_and_undelete_account()
        patch = self.patch(self.objects, "delete", lambda _: succeed(None))
        await self.write_catalogue()
        patch.restore()
        await self.lose_and_rebuild_database()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    async def test_purged_account_is_not_rebuilt_although_a_copy_has_made_its_old_record_look_new(self) -> None:
        await save_present_mail(OpenStores(self.store, self.objects))
        [(permanent_id,)] = server().execute(self.name, "SELECT permanent_id::text FROM accounts WHERE id > 0")
        await CatalogueWriter(self.store, self.objects).mark_purged(permanent_id)
        self.copy_bucket(permanent_id)
        self.assertEqual((await self.lose_and_rebuild_database()).problems, [])
        self.assertEqual(self.list_contents(), [])

    async def test_rebuild_names_an_active_account_that_has_only_the_mark_of_an_earlier_version(self) -> None:
        await save_present_mail(OpenStores(self.store, self.objects))
        [(permanent_id,)] = server().execute(self.name, "SELECT permanent_id::text FROM accounts WHERE id > 0")
        await self.objects.put(GONE_PREFIX + permanent_id, b"")
        self.copy_bucket(permanent_id)
        [problem] = (await self.lose_and_rebuild_database()).problems
        self.assertEqual(self.shown_problems, [problem])
        self.assertRegex(problem, f"{ANN}: .*{GONE_PREFIX}{permanent_id}")
        self.assertEqual(self.list_contents(), [])
        await self.objects.delete([GONE_PREFIX + permanent_id])
        await self.import_objects()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    def copy_bucket(self, first_name: str) -> None:
        """Give the catalogue the times of a copy that is made in an hour, and begins with the object `first_name`."""
        for file in (self.directory / "restored").glob("*/catalogue+/**/*"):
            copied_at = time.time() + (3_600 if file.name == first_name else 3_601)
            os.utime(file, (copied_at, copied_at))

    async def test_later_private_mailbox_is_not_merged_into_a_shared_one_of_its_name(self) -> None:
        store = self.store
        await store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        team = await store.mailboxes.create(self.account, NewMailbox("Team"))
        await store.grants.change_rights(team.id, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        await store.mailboxes.delete(self.account, "Team", NOBODY)
        await store.mailboxes.create(self.account, NewMailbox("Team"))
        await self.append("private", "Team")
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann team (later) private"])

    async def test_restore_warns_of_an_empty_directory_of_bodies_and_refuses_an_unmounted_one(self) -> None:
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.add_messages(message("stored"))
        await self.back_up(self.repository)
        rmtree(self.directory / "restored")
        table = self.directory / "fstab"
        self.patch(backup_location, "FILE_SYSTEM_TABLE", table)
        table.write_text(f"/dev/b {self.directory / 'restored'} ext4 defaults\n")
        chosen, closers = await choose_backup(self.repository, None), Closers()
        run = RestoreRun(self.configure(self.name), chosen, reactor, lambda *_: None)
        for restoring in (lambda: run.restore_bodies(closers), self.replace_database):
            with self.assertRaisesRegex(restore_module.BackupFailed, "is not mounted"):
                await restoring()
        table.unlink()
        self.assertIn("was empty", (await run.restore_bodies(closers)).warnings[0])
        await close_all(closers)

    async def test_interrupted_restore_is_continued_although_the_server_has_written_its_catalogue(self) -> None:
        async def fail(*_: Any) -> None:
            raise ObjectStoreUnavailable("down")

        await self.append("later")
        patch = self.patch(restore_module, "bring_later_mail", fail)
        with self.assertRaises(ObjectStoreUnavailable):
            await self.replace_database()
        patch.restore()
        await self.append("meanwhile")
        await self.write_catalogue()
        await self.replace_database(replace=False)
        self.assertEqual(self.list_contents(), ["ann inbox later", "ann inbox meanwhile", "ann inbox old"])
        with self.assertRaisesRegex(restore_module.BackupFailed, "--replace"):
            await self.replace_database(replace=False)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_repeated_restore_names_what_the_interrupted_one_has_undone(self) -> None:
        async def fail(*_: Any) -> None:
            raise ObjectStoreUnavailable("down")

        for replace in (False, True):
            await self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED)
            patch = self.patch(restore_module, "bring_later_mail", fail)
            with self.assertRaises(ObjectStoreUnavailable):
                await self.replace_database()
            patch.restore()
            result = await self.replace_database(replace=replace)
            self.assertEqual(result.warnings, [f"the account {ANN} is active again"])
        self.assertEqual((await self.replace_database()).warnings, [])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_mail_that_was_left_out_is_reported_as_orphans_and_can_be_brought_in_later(self) -> None:
        await self.append("later")
        former = await self.write_catalogue()
        result = await self.replace_database(with_later_mail=False)
        self.assertIn("--discard-orphans", result.later.not_restored[1])
        self.assertEqual(self.list_contents(), ["ann inbox old"])
        await self.write_catalogue()
        self.patch(storage_check, "ORPHAN_AGE", -60.0)
        check = StorageCheck(
            self.store.checks, PackingObjectStore(self.objects), now=reactor.seconds, origins=self.store.catalogue
        )
        orphans = [finding.where.split("/") async for finding in check.list_findings()]
        self.assertEqual({parts[1] for parts in orphans if parts[0] == "catalogue"}, {former})
        await self.import_objects()
        self.assertEqual(self.list_contents(), ["ann inbox later", "ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_old_parts_of_a_former_catalogue_are_no_orphans_before_its_records(self) -> None:
        await self.write_catalogue()
        await self.replace_database(with_later_mail=False)
        list_keys = self.objects.list_keys

        def age_parts(page: Any) -> Any:
            return [(key, size, 0.0 if "/messages/" in key else modified) for key, size, modified in page]

        self.patch(self.objects, "list_keys", lambda **chosen: list_keys(**chosen).addCallback(age_parts))
        check = StorageCheck(
            self.store.checks, PackingObjectStore(self.objects), now=time.time, origins=self.store.catalogue
        )
        self.assertEqual([finding async for finding in check.list_findings()], [])

    async def test_restore_without_any_catalogue_does_not_warn(self) -> None:
        self.name = self.create_database()
        self.assertEqual((await self.replace_database(replace=False)).later.warnings, [])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_import_after_a_restore_takes_no_deleted_mail_for_a_late_body(self) -> None:
        uid = await self.append("deleted")
        await save_present_mail(OpenStores(self.store, self.objects))
        await self.store.messages.remove(self.inbox, [uid], NOBODY)
        await self.replace_database()
        await self.import_objects()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    async def rebuild_without_body(self) -> tuple[str, bytes, str]:
        """Rebuild while a message from after the catalogue is not in the bucket; returns its key, body and label."""
        await self.write_catalogue()
        await self.append("late")
        no_catalogue = self.patch(CatalogueWriter, "write_final_catalogue", lambda *_: succeed(None))
        await save_present_mail(OpenStores(self.store, self.objects))
        no_catalogue.restore()
        raw = message("late")
        [key] = [key for key, _, _ in await self.objects.list_keys() if blake3(raw).hexdigest() in key]
        label = await self.objects.read_label(key)
        await self.objects.delete([key])
        await self.lose_and_rebuild_database()
        return key, raw, label

    async def test_object_of_a_body_that_was_staged_in_the_backup_and_packed_since_stops_no_restore(self) -> None:
        await self.append("staged")
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)
        # Without a final catalogue, recent objects can be late.
        self.patch(CatalogueWriter, "write_final_catalogue", lambda writer, _: writer.write_all_accounts())
        await self.replace_database()
        # Packing gives the body another key, and does not know of the object that the restore has saved.
        server().execute(self.name, "UPDATE bodies SET object_key = object_key || '0' WHERE subject ILIKE 'staged'")
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann inbox staged"])

    async def test_restore_is_refused_until_a_body_that_arrived_after_a_rebuild_is_imported(self) -> None:
        await self.objects.put(*await self.rebuild_without_body())
        with self.assertRaises(BackupFailed) as refusal:
            await self.replace_database()
        self.assertIn("run `sora-admin import-s3` first", str(refusal.exception))
        await self.import_objects()
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann recovered late"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_late_body_does_not_stop_a_restore_without_later_mail(self) -> None:
        await self.objects.put(*await self.rebuild_without_body())
        await self.replace_database(with_later_mail=False)
        await self.import_objects()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_mail_is_saved_although_the_database_is_too_damaged_to_tell_late_bodies(self) -> None:
        await self.objects.put(*await self.rebuild_without_body())
        self.account = (await self.store.accounts.read_account(ANN)).id
        await self.append("later")
        server().execute(self.name, "DROP TABLE discarded_objects CASCADE")
        await self.replace_database()
        self.assertIn("ann inbox later", self.list_contents())

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_foreign_object_among_the_packs_stops_no_restore(self) -> None:
        await self.rebuild_without_body()
        await self.objects.put("pack/notes", b"no pack")
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_orphan_from_long_after_a_rebuild_does_not_stop_a_restore(self) -> None:
        await self.objects.put(*await self.rebuild_without_body())
        self.patch(late_objects, "_COPY_TIME_MAX", -1.0)
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_body_that_is_copied_with_its_time_after_a_rebuild_and_a_restore_returns(self) -> None:
        before = time.time()
        key, raw, label = await self.rebuild_without_body()
        await self.replace_database()
        await self.objects.put(key, raw, label)
        [path] = self.directory.rglob(f"*{key.rpartition('/')[2]}")
        os.utime(path, (before, before))
        await self.import_objects()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann recovered late"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_numbers_rise_in_each_restore_also_for_a_mailbox_that_was_deleted_in_between(self) -> None:
        await self.replace_database()
        for _ in range(2):
            await self.store.messages.remove(self.inbox, [await self.append("lost")], NOBODY)
            known = await self.store.mailboxes.find(self.account, "INBOX")
            [(epoch,)] = server().execute(self.name, "SELECT current_epoch()")
            server().execute(self.name, "UPDATE mailboxes SET name = 'Former'")
            await self.store.mailboxes.delete(self.account, "Former", NOBODY)
            await self.replace_database(with_later_mail=False)
            opened = await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)
            self.assertGreater(opened.mailbox.highest_modseq, known.highest_modseq)
            self.assertGreater(opened.mailbox.uid_next, known.uid_next)
            self.assertFalse(opened.reach.covers_changes(known.highest_modseq))
            self.assertGreater(server().execute(self.name, "SELECT current_epoch()"), [(epoch,)])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_restore_skips_ten_million_uids_only_if_the_replaced_database_lacks_the_mailbox(self) -> None:
        await self.append("later")
        await self.replace_database()
        self.assertLess(await self.append("new"), 1_000_000)
        # A rebuilt database can have another mailbox with this id.
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = uid_validity + 1")
        await self.replace_database(with_later_mail=False)
        self.assertGreater(await self.append("newer"), 10_100_000)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_restore_exceeds_the_uids_of_a_mailbox_that_was_recovered_with_another_id(self) -> None:
        inbox = await self.store.mailboxes.find(self.account, "INBOX")
        recovered = await self.store.mailboxes.create(self.account, NewMailbox("Recovered"))
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = 1")
        await self.store.mailboxes.adopt_uid_numbering(recovered.id, inbox.uid_validity, 50_000_000)
        await self.replace_database(with_later_mail=False)
        self.assertGreater(await self.append("new"), 50_000_000)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_records_of_earlier_servers_with_an_uptime_for_a_date_do_not_count_as_outdated(self) -> None:
        bob = await self.store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        await self.append("welcome", account=bob)
        await self.append("later")
        await save_present_mail(OpenStores(self.store, self.objects))
        await CatalogueWriter(self.store, self.objects, now=lambda: 5_000.0).write_all_accounts()
        self.name = self.create_database()
        await self.replace_database(replace=False)
        self.assertEqual(self.list_contents(), ["ann inbox later", "ann inbox old", "bob inbox welcome"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_damaged_database_is_replaced_with_a_warning(self) -> None:
        server().execute(self.name, "DROP TABLE staged_bodies")
        self.assertIn("cannot be read", (await self.replace_database()).warnings[0])
        self.assertEqual(self.list_contents(), ["ann inbox old"])


class ImportedMailboxTests(LaterMailCase):
    """The backup has the shared mailbox Team and the private one Work, with the UIDVALIDITY of INBOX."""

    async def _set_up(self) -> None:
        await super()._set_up()
        await self.store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        team, _ = [await self.store.mailboxes.create(self.account, NewMailbox(name)) for name in ("Team", "Work")]
        await self.store.grants.change_rights(team.id, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = 1")
        self.settings = attrs.evolve(self.settings, name=self.name)
        await self.back_up(self.repository)

    def rename_as_earlier_program(self, *renames: tuple[str, str]) -> None:
        """Rename mailboxes, also to a name that another one had with the same UIDVALIDITY."""
        for old, new in renames:
            server().execute(self.name, "UPDATE mailboxes SET name = %s WHERE name = %s", (new, old))

    async def test_renamed_and_shared_mailboxes_get_their_own_later_mail(self) -> None:
        await self.append("shared", "Team")
        await self.append("private", "Work")
        self.rename_as_earlier_program(("Team", "Former"), ("Work", "Team"))
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann team shared", "ann work private"])
        self.assertEqual(server().execute(self.name, "SELECT DISTINCT uid_validity FROM mailboxes"), [(1,)])

    async def lose_database_and_restore(self) -> None:
        """Restore the backup into an empty database. The object store has the later mail, but no later record."""
        self.patch(CatalogueWriter, "write_final_catalogue", lambda *_: succeed(None))
        await save_present_mail(OpenStores(self.store, self.objects))
        self.name = self.create_database()
        await self.replace_database(replace=False)

    async def test_private_mail_stays_private_if_mailboxes_swap_names_after_the_last_record(self) -> None:
        await self.write_catalogue()
        self.rename_as_earlier_program(("Team", "Former"), ("Work", "Team"), ("Former", "Work"))
        await self.append("private", "Team")
        await self.append("shared", "Work")
        await self.lose_database_and_restore()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann team shared", "ann work private"])

    async def test_private_mailbox_that_has_taken_the_name_of_a_deleted_shared_one_keeps_its_mail(self) -> None:
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = 7 WHERE name IN ('Team', 'Work')")
        await self.back_up(self.repository)
        await self.store.mailboxes.delete(self.account, "Team", NOBODY)
        await self.append("private", "Work")
        self.rename_as_earlier_program(("Work", "Team"))
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann work private"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_parts_that_an_earlier_program_has_mixed_up_reach_no_shared_mailbox(self) -> None:
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = 7 WHERE name IN ('Team', 'Work')")
        await self.back_up(self.repository)
        await self.append("private", "Work")
        await write_earlier_catalogue(self, self.account)
        await self.lose_database_and_restore()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann work private"])

    async def replace_team_by_diary(self) -> None:
        """Let a private mailbox with a message get the UIDVALIDITY that only Team has in the backup."""
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = 7 WHERE name = 'Team'")
        await self.back_up(self.repository)
        await self.store.mailboxes.delete(self.account, "Team", NOBODY)
        await self.store.mailboxes.create(self.account, NewMailbox("Diary"))
        server().execute(self.name, "UPDATE mailboxes SET uid_validity = 7 WHERE name = 'Diary'")
        await self.append("private", "Diary")

    async def test_shared_mailbox_gets_no_mail_of_a_later_one_with_its_uid_validity(self) -> None:
        await self.replace_team_by_diary()
        await self.replace_database()
        self.assertEqual(self.list_contents(), ["ann diary private", "ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_shared_mailbox_gets_no_mail_of_another_name_from_a_record_without_ids(self) -> None:
        await self.replace_team_by_diary()
        await write_earlier_catalogue(self, self.account)
        await self.lose_database_and_restore()
        self.assertEqual(self.list_contents(), ["ann diary private", "ann inbox old"])

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_late_body_of_a_deleted_mailbox_reaches_no_shared_one_with_its_uid_validity(self) -> None:
        await self.replace_team_by_diary()
        await save_present_mail(OpenStores(self.store, self.objects))
        raw = message("private")
        [key] = [key for key, _, _ in await self.objects.list_keys() if blake3(raw).hexdigest() in key]
        await self.objects.delete([key])
        self.name = self.create_database()
        await self.replace_database(replace=False)
        await self.store.mailboxes.delete(self.account, "Diary", NOBODY)
        await self.objects.put(key, raw)
        await self.import_objects()
        self.assertEqual(self.list_contents(), ["ann inbox old", "ann recovered private"])

    async def test_uids_that_only_the_catalogue_knows_are_skipped(self) -> None:
        server().execute(self.name, "UPDATE mailboxes SET uid_next = 90000000")
        await save_present_mail(OpenStores(self.store, self.objects))
        self.name = self.create_database()
        await self.replace_database(replace=False)
        self.assertGreater(await self.append("new"), 90_000_000)


class CatalogueMarkTests(BackupCase):
    async def test_database_that_another_tool_has_set_back_gets_a_new_catalogue(self) -> None:
        self.addCleanup(self.sql, "DELETE FROM keys WHERE name = 'catalogue state'")
        writer = CatalogueWriter(self.store, self.objects)
        origin = await writer.confirm_origin()
        [(state,)] = self.sql("SELECT value FROM keys WHERE name = 'catalogue state'")
        await self.add_messages(message("later"))
        self.assertEqual(await writer.confirm_origin(will_write=False), origin)
        self.sql("UPDATE keys SET value = %s WHERE name = 'catalogue state'", (state,))
        renamed = await CatalogueWriter(self.store, self.objects).confirm_origin(will_write=False)
        self.assertNotEqual(renamed.name, origin.name)
        self.assertEqual(attrs.astuple(renamed.lost_time)[2], origin.name)
        self.assertEqual(await writer.confirm_origin(), renamed)


class SecondDumpTests(LaterMailCase):
    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_dump_is_noticed_also_when_it_is_loaded_for_the_second_time(self) -> None:
        former = await self.write_catalogue()
        [(state,)] = server().execute(self.name, "SELECT value FROM keys WHERE name = 'catalogue state'")
        await self.append("later")
        await self.write_catalogue()
        for _ in range(2):
            statement = f"UPDATE keys SET value = '\\x{bytes(state).hex()}' WHERE name = 'catalogue state'"  # noqa: S608
            server().execute(self.name, statement)
            origin = await CatalogueWriter(self.store, self.objects).confirm_origin()
            self.assertEqual(origin.lost_time and origin.lost_time.former_name, former)
            total = await self.import_objects()
            self.assertEqual(total.not_restored, [*LATER_CHANGES, UNCATALOGUED])


class SharedObjectTests(BackupCase):
    async def share_object(self) -> str:
        """Give two bodies one object, as the migration finds them."""
        [key, _] = await self.add_messages(message("one"), message("two"))
        self.sql(
            "UPDATE bodies AS b SET (scope, hash, size, object_key, object_sharer) = "
            "(SELECT 'other', hash, size, object_key, b.id FROM bodies WHERE object_key = %s) WHERE object_key <> %s",
            (key, key),
        )
        return key

    async def test_database_refuses_a_second_body_for_an_object(self) -> None:
        await self.share_object()
        with self.assertRaisesRegex(Exception, "bodies_object_key"):
            self.sql("UPDATE bodies SET object_sharer = 0")

    async def test_collector_keeps_a_shared_object_until_its_last_body_is_gone(self) -> None:
        key = await self.share_object()
        for uid, expected in ((1, []), (2, [key])):
            await self.store.messages.remove(self.inbox, [uid], NOBODY)
            keys = await self.store.bodies.collect_garbage(grace=-1, generation=-1, limit=9)
            self.assertEqual(keys, expected)

    async def test_repair_gives_a_body_a_copy_of_a_shared_object(self) -> None:
        await self.share_object()
        check = StorageCheck(self.store.checks, PackingObjectStore(self.objects), now=reactor.seconds, contents=True)
        findings = [finding async for finding in check.list_findings()]
        self.assertEqual(
            [await check.repair(finding) for finding in findings if finding.kind == "object-shared"], [True]
        )
        self.assertEqual([finding async for finding in check.list_findings()], [])
        self.assertEqual(self.sql("SELECT count(DISTINCT object_key), max(object_sharer) FROM bodies"), [(2, 0)])
