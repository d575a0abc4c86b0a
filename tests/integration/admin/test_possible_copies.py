"""A server holds mail while its database may be an old copy, which only the object store can rule out."""

import os
import time
from functools import partial
from unittest import mock

import attrs
from sora.admin.rebuild import account as account_rebuild
from sora.app.wiring.unreviewed_addresses import OwnUnreviewedLookup, hold_mail_until_review
from sora.jobs.address_review import AddressReviewer
from sora.mail.catalogue import SEEN_KEY, decode_record, make_account_key, make_mark_key
from sora.mail.catalogue_mark import CatalogueMark
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild.address_review import AddressReview, finish_review
from sora.mail.rebuild.awaited_mail import check_no_orphan_is_late
from sora.mail.rebuild.late_objects import LateObjectFinder
from sora.mail.rebuild.plan import RebuildPlan
from sora.storage.postgres.mail.catalogue import RENAME_CATALOGUE
from twisted.internet import reactor
from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.logger import capturedLogs
from twisted.python.monkey import MonkeyPatcher

from sora.app.wiring.state_directory import NothingKept
from sora.core.errors import (
    AddressPassesOn,
    ConfigurationInvalid,
    DatabaseUnavailable,
    Impossible,
    ObjectStoreUnavailable,
)
from sora.core.rights import RightsEdit, parse_rights
from sora.mail.address_directory import provide_account
from sora.mail.append import make_object_key
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import NewMailbox
from sora.storage.packing import PackingObjectStore
from tests.integration import warm
from tests.integration.admin.test_backup import ANN, CONFIGURATION, BackupCase
from tests.integration.admin.test_later_mail import BOB, LaterMailCase
from tests.integration.database import server
from tests.integration.serving import in_thread

AGE_MARK = """
UPDATE keys SET value = convert_to((convert_from(value, 'UTF8')::jsonb || jsonb_build_object(
           'checked_by', pg_current_xact_id()::xid::text || ' 1 1'))::text, 'UTF8')
 WHERE name = 'catalogue state'
"""
"""Makes the mark one from before the start of PostgreSQL, as in a copy of its files."""


class PossibleCopyTests(LaterMailCase):
    async def _set_up(self) -> None:
        # These tests need no backup.
        await BackupCase._set_up(self)
        self.name = self.settings.name

    def take_objects_away(self) -> MonkeyPatcher:
        return self.patch(self.objects, "get", lambda *_: fail(ObjectStoreUnavailable("it is away")))

    async def is_mail_held(self) -> bool:
        return isinstance((await resolve_recipients(self.store.accounts, [ANN]))[0], AddressPassesOn)

    async def start_server(self, *, needs_mark: bool = True) -> None:
        await hold_mail_until_review(self.store, self.objects, reactor, needs_mark=needs_mark)

    def end_connections(self) -> None:
        ending = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity"
        server().execute(self.name, f"{ending} WHERE datname = current_database() AND pid <> pg_backend_pid()")

    async def test_usual_start_needs_no_object_store(self) -> None:
        await self.write_catalogue()
        self.take_objects_away()
        await self.start_server()
        self.assertFalse(await self.is_mail_held())

    async def test_loaded_dump_copy_from_a_template_and_earlier_version_count_as_possible_copies(self) -> None:
        await self.write_catalogue()
        earlier = "UPDATE keys SET value = '{\"mark\": 1e12}' WHERE name = 'catalogue state'"
        for change in ("UPDATE keys SET value = value", AGE_MARK, earlier):
            server().execute(self.name, change)
            self.assertTrue(await self.store.catalogue.may_be_copy())
            await CatalogueMark(self.store, self.objects).detect_set_back()
            self.assertFalse(await self.store.catalogue.may_be_copy())
        self.store = await self.open_store(await self.copy_database())
        self.assertTrue(await self.store.catalogue.may_be_copy())

    async def test_mail_and_unknown_domains_wait_for_the_object_store_and_the_log_says_so_once(self) -> None:
        await self.write_catalogue()
        server().execute(self.name, AGE_MARK)
        outage = self.take_objects_away()
        with capturedLogs() as events:
            await self.start_server()
            self.assertTrue(await self.is_mail_held())
        self.assertEqual([event.get("event") for event in events].count("mail-held"), 1)
        self.assertTrue(await self.store.accounts.has_domain("example.org"))
        with self.assertRaises(AddressPassesOn):
            await self.store.accounts.has_domain("later.example")
        self.assertTrue((await self.store.accounts.find_login_account(ANN)).is_unreviewed)
        outage.restore()
        await AddressReviewer(self.store, PackingObjectStore(self.objects), reactor=reactor).step()
        outage.patch()
        self.assertFalse((await self.store.accounts.find_login_account(ANN)).is_unreviewed)
        self.assertFalse(await self.is_mail_held())
        self.assertFalse(await self.store.accounts.has_domain("later.example"))

    async def test_object_store_that_hangs_delays_a_start_only_briefly_and_no_sign_in(self) -> None:
        clock = Clock()
        self.patch(self.objects, "get", lambda *_: reactor.callLater(0, clock.advance, 3) and Deferred())
        await hold_mail_until_review(self.store, self.objects, clock)
        self.patch(self.objects, "get", lambda *_: Deferred())
        self.assertTrue((await self.store.accounts.find_login_account(ANN)).is_unreviewed)

    async def test_without_a_catalogue_mail_does_not_wait_for_the_object_store(self) -> None:
        self.take_objects_away()
        await self.start_server(needs_mark=False)
        self.assertFalse(await self.is_mail_held())

    async def test_running_server_holds_mail_as_soon_as_it_connects_to_an_older_copy(self) -> None:
        name = await self.write_catalogue()
        await self.start_server()
        self.assertFalse(await self.is_mail_held())
        await self.objects.put(make_mark_key(name), b"99999999999.0")
        server().execute(self.name, AGE_MARK)
        self.end_connections()
        with self.assertRaises(AddressPassesOn):
            await self.store.accounts.read_rooms([ANN])
        self.assertIsNone(self.store.accounts.find_cached_recipient(ANN))
        self.assertTrue((await self.store.accounts.find_login_account(ANN)).is_unreviewed)

    async def test_running_server_takes_mail_at_once_after_a_restart_of_postgresql(self) -> None:
        await self.write_catalogue()
        await self.start_server()
        server().execute(self.name, AGE_MARK)
        self.end_connections()
        self.assertEqual(list(await self.store.accounts.find_recipients([ANN])), [ANN])
        self.assertFalse(await self.store.catalogue.may_be_copy())

    async def test_review_begins_when_the_connection_to_the_database_is_new(self) -> None:
        reviewer, woken = AddressReviewer(self.store, PackingObjectStore(self.objects), reactor=reactor), Deferred()
        # The feed reports its loss, and then its return.
        reports = iter((Deferred(), woken))
        self.patch(reviewer, "wake", lambda: next(reports).callback(True))
        self.addCleanup(reviewer.subscribe_to_feed())
        self.end_connections()
        self.assertTrue(await woken)

    async def test_store_without_the_mark_proves_nothing_until_the_operator_accepts_that(self) -> None:
        key = make_mark_key(await self.write_catalogue())
        await self.objects.put(key, b"")
        server().execute(self.name, AGE_MARK)
        await self.start_server()
        self.assertTrue(await self.is_mail_held())
        await self.objects.delete([key])
        self.assertTrue(await self.is_mail_held())
        for work in (CatalogueWriter(self.store, self.objects, needs_mark=True).confirm_origin, self.import_objects):
            with self.assertRaisesRegex(ObjectStoreUnavailable, "--accept-missing-parts"):
                await work()
        await self.import_objects(accepts_missing_parts=True)
        self.assertFalse(await self.is_mail_held())

    async def test_mark_that_could_never_be_written_is_not_missed(self) -> None:
        refusal = self.patch(self.objects, "put", lambda *_: fail(ObjectStoreUnavailable("it is full")))
        with self.assertRaises(ObjectStoreUnavailable):
            await self.write_catalogue()
        refusal.restore()
        server().execute(self.name, AGE_MARK)
        await self.start_server()
        self.assertFalse(await self.is_mail_held())

    async def test_database_that_has_replaced_the_compared_one_stays_a_possible_copy(self) -> None:
        await self.write_catalogue()
        server().execute(self.name, AGE_MARK)
        origin = await self.store.catalogue.identify_database()
        for compared in (attrs.evolve(origin, mark=origin.mark + 1), attrs.evolve(origin, name="0a")):
            await self.store.catalogue.rule_out_copy(compared)
            self.assertTrue(await self.store.catalogue.may_be_copy())

    async def start_on_empty_database(self) -> None:
        await self.write_catalogue()
        server().execute(self.name, "DELETE FROM messages; DELETE FROM bodies; DELETE FROM accounts WHERE id > 0")
        server().execute(self.name, "UPDATE keys SET value = uuid_send(gen_random_uuid()) WHERE name = 'catalogue'")
        server().execute(self.name, "DELETE FROM keys WHERE name = 'catalogue state'")
        await self.start_server()
        self.assertTrue(await self.is_mail_held())

    async def test_empty_database_beside_the_catalogue_of_another_holds_mail_until_it_has_an_account(self) -> None:
        await self.start_on_empty_database()
        await self.store.accounts.create(ANN, "hash", [NewMailbox("INBOX")])
        self.assertFalse(await self.is_mail_held())

    async def test_mail_for_an_account_waits_until_an_import_into_an_empty_database_has_brought_it(self) -> None:
        await self.start_on_empty_database()
        await self.import_objects(only=frozenset(["typo@example.org"]))
        self.assertFalse(await self.store.catalogue.may_be_copy())
        self.assertTrue(await self.is_mail_held())
        await self.import_objects()
        self.assertFalse(await self.is_mail_held())
        self.assertEqual(server().execute(self.name, "TABLE awaited_addresses"), [])

    async def test_mail_waits_for_an_account_that_a_killed_import_has_created_without_its_settings(self) -> None:
        await self.start_on_empty_database()
        kill = self.patch(account_rebuild, "restore_settings", lambda *_, **__: fail(DatabaseUnavailable("killed")))
        with self.assertRaises(DatabaseUnavailable):
            await self.import_objects()
        kill.restore()
        row = await self.store.accounts.read_account(ANN)
        self.assertTrue(await self.is_mail_held())
        self.assertIsNotNone((await self.store.accounts.read_rooms([ANN]))[ANN])
        self.assertEqual(await self.store.catalogue.list_awaited_addresses(limit=9), [ANN])
        self.assertIsNone(await self.objects.get(make_account_key(await self.write_catalogue(), row.id)))
        await self.store.database.change(RENAME_CATALOGUE, {"moment": time.time()})
        await finish_review(self.store, [mock.Mock(owner=row.permanent_id, last_addresses=[ANN])])
        self.assertTrue(await self.is_mail_held())
        await self.import_objects()
        self.assertFalse(await self.is_mail_held())

    async def test_record_follows_the_deletion_and_return_of_an_account_that_an_import_has_not_finished(self) -> None:
        account, writer = await self.store.accounts.create(BOB, "hash", []), CatalogueWriter(self.store, self.objects)
        key = make_account_key((await writer.confirm_origin()).name, account)
        self.assertTrue(await writer.write_account(BOB))
        for status in (AccountStatus.DELETED, AccountStatus.ACTIVE):
            await self.store.accounts.set_status(account, status)
            await writer.write_account(BOB)
            self.assertEqual(decode_record(await self.objects.get(key)).status, status.value)

    async def test_record_that_cannot_be_read_leaves_the_database_empty_until_the_operator_accepts_that(self) -> None:
        await self.store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        await self.start_on_empty_database()
        [key] = [key for key, _, _ in await self.objects.list_keys() if key.endswith(f"/accounts/{self.account}")]
        await self.objects.put(key, b"\x89sealed" * 1_000)
        problems = str((await self.import_objects()).problems)
        self.assertIn("storage.sealing.keys", problems)
        self.assertLess(len(problems), 1_000)
        self.assertTrue(await self.is_mail_held())
        self.assertEqual((await self.import_objects(accepts_missing_parts=True)).accounts, 1)

    async def test_mark_that_was_cut_off_proves_nothing(self) -> None:
        key = make_mark_key(await self.write_catalogue())
        await self.objects.put(key, (await self.objects.get(key))[:6])
        server().execute(self.name, AGE_MARK)
        await self.start_server()
        self.assertTrue(await self.is_mail_held())

    async def test_server_gives_no_rights_and_changes_no_account_by_its_address_in_a_possible_copy(self) -> None:
        await self.store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        await self.write_catalogue()
        server().execute(self.name, AGE_MARK)
        self.take_objects_away()
        await self.start_server()
        with self.assertRaises(AddressPassesOn):
            await self.store.grants.change_rights(self.inbox, BOB, RightsEdit.ADD, parse_rights("lr"), negative=False)
        with self.assertRaises(AddressPassesOn):
            await provide_account(self.store.accounts, BOB)

    async def run_command(self, *words: str, code: int = 0) -> str:
        config = self.directory / "sora.toml"
        text = CONFIGURATION.format(hosts=server().directory, name=self.name, objects=self.directory / "live")
        config.write_text(text)
        return (await in_thread(partial(warm.run, "sora-admin", "--config", str(config), *words, expect=code))).stderr

    async def test_command_changes_no_account_in_an_old_copy_until_the_import(self) -> None:
        name, suspend = await self.write_catalogue(), ("accounts", "update", "--email", ANN, "--status", "suspended")
        await self.objects.put(make_mark_key(name), b"99999999999.0")
        server().execute(self.name, AGE_MARK)
        self.assertIn("import-s3", await self.run_command(*suspend, code=75))
        await self.run_command("import-s3")
        await self.run_command(*suspend)

    async def test_backup_notices_an_old_copy_first_or_warns_that_it_cannot(self) -> None:
        key, backup = make_mark_key(await self.write_catalogue()), ("backup", "--to", str(self.directory / "copies"))
        await self.objects.delete([key])
        server().execute(self.name, AGE_MARK)
        self.assertIn("the database may be an old copy", await self.run_command(*backup))
        await self.objects.put(key, b"99999999999.0")
        self.assertNotIn("old copy", await self.run_command(*backup))
        self.assertIsNotNone((await self.store.catalogue.identify_database()).lost_time)

    async def test_restored_backup_lacks_the_time_since_its_mark_only_while_it_may_have_been_an_old_copy(self) -> None:
        key, backup = make_mark_key(await self.write_catalogue()), ("backup", "--to", str(self.directory / "copies"))
        mark = await self.objects.get(key)
        moment = float(mark) + 3_600
        await self.objects.delete([key])
        server().execute(self.name, AGE_MARK)
        await self.run_command(*backup)
        self.assertTrue(await self.store.catalogue.may_be_copy())
        self.assertEqual(await self.find_lost_times_of_restore(moment), (float(mark), moment))
        await self.objects.put(key, mark)
        await self.run_command(*backup)
        # A server may have compared the mark since the backup failed to.
        await self.store.catalogue.record_doubt()
        self.assertEqual(await self.find_lost_times_of_restore(moment), (moment, moment))

    async def find_lost_times_of_restore(self, moment: float) -> tuple[float, float]:
        """Return from when the database would lack mail if it were a restored backup, and the restored moment."""
        [(state,)] = server().execute(self.name, "SELECT value FROM keys WHERE name = 'catalogue state'")
        await self.store.database.change(RENAME_CATALOGUE, {"moment": moment})
        lost = (await self.store.catalogue.identify_database()).lost_time
        await self.store.database.change(
            "UPDATE keys SET value = %(state)s WHERE name = 'catalogue state'", {"state": bytes(state)}
        )
        return lost.since, lost.restored_moment

    async def test_command_discards_a_body_that_was_copied_after_the_import_only_if_it_is_given_up(self) -> None:
        discard = ("check", "--repair", "--discard-orphans")
        seen, late = (make_object_key("example.org", bytes([number]) * 32) for number in (1, 2))
        name = await self.write_catalogue()
        plan, run = RebuildPlan(), lambda function, *arguments: succeed(function(*arguments))
        self.addCleanup(plan.close)
        finder = LateObjectFinder(plan, self.store, run, name)
        await finder.find_late([(seen, 1, 1.0)])
        await finder.write_list(self.objects)
        for key, code in ((seen, 0), (late, 1)):
            await self.objects.put(key, b"a body")
            [path] = (self.directory / "live").rglob(key.rpartition("/")[2])
            os.utime(path, (time.time() - 2 * 86_400,) * 2)
            refusal = await self.run_command(*discard, code=code)
        self.assertRegex(refusal, f"{late}.*import-s3.*{SEEN_KEY}")
        self.assertEqual(await self.store.checks.find_known_keys([seen, late]), {seen})
        self.assertNotIn(SEEN_KEY, await self.run_command("check", "--repair", code=1))
        await self.objects.delete([SEEN_KEY])
        await self.run_command(*discard)
        self.assertEqual(await self.store.checks.find_known_keys([late]), {late})

    async def test_list_of_the_objects_that_another_database_has_seen_makes_no_orphan_late(self) -> None:
        plan, run = RebuildPlan(), lambda function, *arguments: succeed(function(*arguments))
        self.addCleanup(plan.close)
        await LateObjectFinder(plan, self.store, run, "another").write_list(self.objects)
        orphans = [(make_object_key("example.org", bytes(32)), 1, time.time())]
        await check_no_orphan_is_late(self.store, self.objects, reactor, orphans)
        await LateObjectFinder(plan, self.store, run, await self.write_catalogue()).write_list(self.objects)
        with self.assertRaises(Impossible):
            await check_no_orphan_is_late(self.store, self.objects, reactor, orphans)

    async def test_command_discards_no_orphans_of_an_old_copy_that_no_server_has_seen(self) -> None:
        await self.objects.put(make_mark_key(await self.write_catalogue()), b"99999999999.0")
        server().execute(self.name, AGE_MARK)
        self.assertIn("import-s3", await self.run_command("check", "--repair", "--discard-orphans", code=75))
        await self.run_command("check", "--repair")

    async def test_command_discards_orphans_of_a_reviewed_old_copy_only_after_the_import(self) -> None:
        discard, former = ("check", "--repair", "--discard-orphans"), await self.write_catalogue()
        await self.store.database.change(RENAME_CATALOGUE, {"moment": None})
        await AddressReview(self.store, PackingObjectStore(self.objects), reactor).review_addresses()
        self.assertRegex(await self.run_command(*discard, code=1), f"import-s3.*catalogue/{former}/")
        await self.run_command("import-s3")
        await self.run_command(*discard)

    async def test_account_that_is_made_before_the_rebuild_does_not_allow_orphans_to_be_discarded(self) -> None:
        await self.start_on_empty_database()
        await self.store.accounts.create(BOB, "hash", [NewMailbox("INBOX")])
        await self.write_catalogue()
        self.assertIn("import-s3", await self.run_command("check", "--repair", "--discard-orphans", code=1))

    def check_addresses_without_objects(self, error: ConfigurationInvalid) -> "Deferred[None]":
        open_objects = mock.Mock(side_effect=error)
        lookup = OwnUnreviewedLookup(self.store, open_objects, reactor, needs_mark=True, is_serving=False)
        return lookup.check_addresses()

    async def test_command_without_the_secrets_trusts_no_database_even_if_it_has_no_mark(self) -> None:
        with self.assertRaisesRegex(AddressPassesOn, "the secret is missing"):
            await self.check_addresses_without_objects(ConfigurationInvalid(["the secret is missing"]))

    async def test_command_needs_no_directory_of_objects_until_the_database_has_a_mark(self) -> None:
        await self.check_addresses_without_objects(NothingKept(["start the server once"]))
        await self.write_catalogue()
        server().execute(self.name, AGE_MARK)
        with self.assertRaisesRegex(AddressPassesOn, "start the server once"):
            await self.check_addresses_without_objects(NothingKept(["start the server once"]))

    async def test_domain_of_an_awaited_address_is_served(self) -> None:
        server().execute(self.name, "INSERT INTO awaited_addresses VALUES ('eve@later.example')")
        self.assertTrue(await self.store.accounts.has_domain("later.example"))
