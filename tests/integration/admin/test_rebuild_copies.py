"""`sora-admin import-s3` brings back the newer messages that the label of their body cannot describe."""

import math
import time
from typing import Any
from unittest import mock, skipIf

from sora.jobs.catalogue_supplements import SupplementWriter
from sora.mail.catalogue import PREFIX, make_account_key
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild import label_reading
from sora.storage.postgres.mail.catalogue import RENAME_CATALOGUE
from twisted.internet.defer import fail
from twisted.internet.task import Clock

from sora import aio
from sora.core.errors import Busy, Corrupt
from sora.core.ids import AccountId, MailboxId
from sora.jobs import upload
from sora.mail import catalogue_writer
from sora.mail.importing import LostMailbox, MailboxImporter
from sora.mail.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.interfaces.model import MailboxRow, NewMailbox, NewMessage
from sora.storage.interfaces.recovery import ExpungedChoice
from sora.storage.packing import PackingObjectStore
from sora.storage.seal import SealingKeyMissing
from tests.faults.environment import SKIP_LONG
from tests.integration.admin.test_rebuild import ANNA, BOB, HASH, NOBODY, TRACE, make_message
from tests.integration.admin.test_rebuild_owners import LARGE, SECRET, OwnerCase

PLACES = """
SELECT split_part(address, '@', 1) || ' ' || b.name FROM messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id
  JOIN addresses AS a ON a.account_id = b.account_id AND a.is_primary ORDER BY 1
"""
WEEK = 7 * 86_400


class SupplementCase(OwnerCase):
    packs = True

    async def make_objects(self) -> object:
        return PackingObjectStore(await super().make_objects())

    def make_job(self, clock: Clock, *, writes: bool = True) -> SupplementWriter:
        cataloguer = CatalogueWriter(self.store, self.objects) if writes else None
        return SupplementWriter(
            self.store.catalogue,
            cataloguer,
            self.objects,
            clock=clock,
            age=3_600,
            now=lambda: time.time() + clock.seconds(),
        )

    async def write_supplements(self) -> None:
        job = self.make_job(Clock())
        while await job.step():
            pass

    async def list_supplements(self) -> list[str]:
        return [key for key, _, _ in await self.objects.list_keys(prefix=PREFIX, limit=99) if "/supplements/" in key]

    async def find_box(self, account: AccountId, name: str = "INBOX") -> MailboxId:
        return (await self.store.mailboxes.find(account, name)).id

    async def rebuild_places(self) -> list[str]:
        """Lose the database, rebuild it, and return the account and the mailbox of each message."""
        await self.write_supplements()
        self.assertEqual(await self.lose_and_rebuild(), [])
        return [place for (place,) in self.sql(PLACES)]

    async def copy_for_bob(self) -> None:
        await self.deliver(SECRET, self.account)
        await self.upload()
        await self.store.messages.copy(await self.find_box(self.account), [1], await self.find_box(self.bob))


class RebuildCopyTests(SupplementCase):
    async def label_bob_as_anna(self) -> None:
        """Let a label give Bob the address that the catalogue and an older label have for Anna."""
        await self.deliver(make_message(1), self.account)
        await self.upload()
        await self.catalogue()
        for old, new in ((ANNA, "free@example.org"), (BOB, ANNA)):
            self.sql(f"UPDATE addresses SET address = '{new}' WHERE address = '{old}'")  # noqa: S608  all are constants
        await self.deliver(SECRET, self.bob)
        await self.upload()

    async def test_address_is_given_up_if_a_label_and_a_record_name_different_holders(self) -> None:
        await self.label_bob_as_anna()
        self.assertIn(f"{ANNA} may have passed", " ".join(await self.lose_and_rebuild()))
        self.assertEqual(len(self.sql(PLACES)), 2)
        self.assertEqual(await self.store.accounts.list_given_up_addresses(limit=9), [ANNA])

    async def test_account_that_was_made_in_advance_with_a_disputed_address_inherits_no_mail(self) -> None:
        await self.label_bob_as_anna()
        self.lose_database()
        await self.store.accounts.create(ANNA, "hash", [NewMailbox("INBOX")])
        await self.rebuild()
        self.assertEqual([place.partition("-")[0] for (place,) in self.sql(PLACES)], ["recovered"] * 2)
        self.assertEqual(await self.store.accounts.list_given_up_addresses(limit=9), [ANNA])

    async def test_disputed_address_that_a_restored_account_gets_as_a_later_one_is_given_up(self) -> None:
        await self.label_bob_as_anna()
        self.sql("UPDATE addresses SET address = 'earlier@example.org' WHERE address = 'anna@example.org'")
        self.sql("DELETE FROM messages; DELETE FROM bodies; UPDATE accounts SET created_at = '2000-01-01'")
        await self.store.database.change(RENAME_CATALOGUE, {"moment": time.time() - 3_600})
        total, _ = await self.rebuild()
        self.assertIn(f"{ANNA} may have passed", " ".join(total.problems))
        self.assertEqual(await self.store.accounts.list_given_up_addresses(limit=9), [ANNA])

    async def test_rebuild_names_a_pack_whose_key_is_lost_if_that_is_accepted(self) -> None:
        self.patch(upload, "PACK_MIN", 1)
        await self.deliver(SECRET, self.account)
        await self.upload()
        await self.catalogue()
        self.lose_database()
        self.patch(self.objects, "list_packed_bodies", lambda _: fail(SealingKeyMissing("no key")))
        total, _ = await self.rebuild(accepts_missing_parts=True)
        self.assertRegex(" ".join(total.problems), "pack.*: no key")
        self.assertFalse(total.complete)

    async def test_older_account_of_a_database_that_is_no_backup_keeps_an_address_of_the_catalogue(self) -> None:
        await self.catalogue()
        self.lose_database()
        await self.store.accounts.create("cy@example.org", "hash", [NewMailbox("INBOX")], aliases=["a@example.org"])
        self.sql("UPDATE addresses SET given_at = 'epoch'")
        total, _ = await self.rebuild()
        self.assertIn("a@example.org", " ".join(total.problems))
        self.assertEqual(await self.store.accounts.list_given_up_addresses(limit=9), [])

    async def lose_record_and_rebuild(self, account: AccountId) -> list[str]:
        """Return the addresses that are given up afterwards."""
        await self.label_bob_as_anna()
        await self.objects.delete([make_account_key((await self.store.catalogue.identify_database()).name, account)])
        self.lose_database()
        await self.rebuild(accepts_missing_parts=True)
        return await self.store.accounts.list_given_up_addresses(limit=9)

    async def test_address_of_two_labels_is_given_up_if_the_record_of_the_first_holder_is_lost(self) -> None:
        self.assertEqual(await self.lose_record_and_rebuild(self.account), [ANNA])

    async def test_address_of_two_labels_is_given_up_if_the_record_of_the_second_holder_is_lost(self) -> None:
        self.assertEqual(await self.lose_record_and_rebuild(self.bob), [ANNA])

    async def test_copy_from_a_time_in_which_the_database_wrote_no_records_comes_back(self) -> None:
        await self.deliver(SECRET, self.account)
        await self.upload()
        await self.catalogue()
        await self.store.catalogue.advance_mark((await self.store.catalogue.identify_database()).name, math.inf)
        await self.store.messages.copy(await self.find_box(self.account), [1], await self.find_box(self.bob))
        await self.write_supplements()
        written = await self.list_supplements()
        self.assertEqual(len(await self.rebuild_places()), 2)
        self.assertFalse(set(written) & set(await self.list_supplements()))

    async def test_second_delivery_of_uploaded_octets_comes_back(self) -> None:
        await self.catalogue()
        for account in (self.account, self.bob):
            await self.deliver(SECRET, account)
            await self.deliver(LARGE, account)
            await self.upload()
        self.assertEqual(await self.rebuild_places(), ["anna INBOX", "anna Recovered", "bob INBOX", "bob INBOX"])
        self.assertEqual({bytes(trace) for (trace,) in self.sql("SELECT trace FROM messages")}, {TRACE, b""})
        self.assertEqual(await self.list_supplements(), [])

    async def test_every_recipient_of_a_message_to_many_gets_it_back_once(self) -> None:
        accounts = [await self.store.accounts.create(f"p{n}@example.org", HASH, DEFAULT_MAILBOXES) for n in range(10)]
        await self.catalogue()
        scope = self.appender.find_dedup_scope(self.account, ANNA)
        body = await self.appender.place_body(await self.appender.describe_message(SECRET), scope, owners={})
        await self.store.messages.insert([NewMessage(await self.find_box(one), body, trace=TRACE) for one in accounts])
        await self.upload()
        await self.store.messages.move(
            await self.find_box(accounts[0]), [1], await self.find_box(accounts[0], "Trash"), NOBODY
        )
        self.assertEqual(await self.rebuild_places(), ["p0 Trash", *(f"p{n} INBOX" for n in range(1, 10))])

    async def test_copy_and_move_to_another_account_come_back_but_a_move_within_one_is_not_doubled(self) -> None:
        inbox = await self.find_box(self.account)
        for number in range(3):
            await self.deliver(make_message(f"Number {number}"), self.account)
        await self.upload()
        await self.catalogue()
        await self.store.messages.copy(inbox, [1], await self.find_box(self.account, "Sent"))
        await self.store.messages.move(inbox, [2], await self.find_box(self.bob), NOBODY)
        await self.store.messages.move(inbox, [3], await self.find_box(self.account, "Trash"), NOBODY)
        self.assertEqual(await self.rebuild_places(), [*["anna INBOX"] * 3, "anna Sent", "bob INBOX"])

    async def test_message_that_was_restored_after_the_catalogue_comes_back(self) -> None:
        inbox = await self.find_box(self.account)
        await self.deliver(SECRET, self.account)
        await self.upload()
        await self.store.messages.remove(inbox, [1], NOBODY)
        await self.catalogue()
        await self.store.recoveries.restore(inbox, ExpungedChoice(), inbox, limit=9)
        self.assertEqual(await self.rebuild_places(), ["anna INBOX"])

    async def test_copy_that_a_later_catalogue_shows_as_deleted_stays_deleted(self) -> None:
        await self.copy_for_bob()
        await self.write_supplements()
        await self.store.messages.remove(await self.find_box(self.bob), [1], NOBODY)
        await self.catalogue()
        self.assertEqual(await self.rebuild_places(), ["anna INBOX"])

    async def test_purged_account_does_not_return_with_a_supplement(self) -> None:
        await self.copy_for_bob()
        await self.write_supplements()
        await self.catalogue()
        await self.purge(self.bob)
        await self.catalogue()
        await self.rebuild_places()
        self.assertEqual(await self.count_messages(), {ANNA: 1})

    async def test_label_of_an_old_body_is_still_read_if_only_a_supplement_names_the_body(self) -> None:
        await self.catalogue()
        await self.copy_for_bob()
        # The body seems older than the catalogue, as if Anna's record could not be written for a long time.
        self.patch(label_reading, "UPLOAD_MARGIN", -WEEK)
        await self.objects.delete([key for key, _, _ in await self.objects.list_keys(limit=99) if "/whole" in key])
        self.assertEqual(await self.rebuild_places(), ["anna INBOX", "bob INBOX"])

    async def test_mail_that_an_interrupted_rebuild_has_uploaded_is_no_further_mailbox(self) -> None:
        await self.catalogue()
        for number in range(4):
            await self.deliver(make_message(f"Number {number}"), self.account)
        await self.upload()
        self.lose_database()

        async def stop_at_inbox(importer: MailboxImporter, row: MailboxRow, lost: LostMailbox) -> bool:
            if row.name == "INBOX":
                raise Busy("killed")
            return await finish(importer, row, lost)

        finish = MailboxImporter.finish_recovery
        with mock.patch.object(MailboxImporter, "finish_recovery", autospec=True, side_effect=stop_at_inbox):
            await self.assertFailure(aio.start(self.rebuild(only=frozenset({ANNA}))), Busy)
        await self.upload()
        _, reports = await self.rebuild()
        self.assertEqual(
            (reports[ANNA].mailboxes, await self.count_messages()), (len(DEFAULT_MAILBOXES), {ANNA: 4, BOB: 0})
        )

    async def test_damaged_supplement_is_reported_and_costs_no_other_mail(self) -> None:
        await self.catalogue()
        await self.copy_for_bob()
        await self.write_supplements()
        [key] = await self.list_supplements()
        await self.objects.put(key.rpartition("/")[0] + "/0", b"damaged")
        [problem] = await self.lose_and_rebuild()
        self.assertIn("a supplement to the catalogue cannot be read", problem)
        self.assertEqual(await self.count_messages(), {ANNA: 1, BOB: 1})

    async def test_objects_that_the_store_cannot_unseal_are_reported_and_cost_no_other_mail(self) -> None:
        await self.catalogue()
        await self.copy_for_bob()
        await self.write_supplements()
        prefix = (await self.list_supplements())[0].partition("supplements/")[0]
        damaged, get = [f"{prefix}accounts/999", f"{prefix}supplements/0"], self.objects.get
        for key in damaged:
            await self.objects.put(key, b"damaged")
        self.patch(self.objects, "get", lambda key: fail(Corrupt("a wrong seal")) if key in damaged else get(key))
        await self.lose_and_rebuild()
        total, _ = await self.rebuild(accepts_missing_parts=True)
        self.assertEqual(total.problems, [f"{key}: a wrong seal" for key in damaged])
        self.assertEqual(await self.count_messages(), {ANNA: 1, BOB: 1})

    async def make_readers(self) -> list[MailboxId]:
        """Return the inboxes of more new accounts than a label has room for."""
        accounts = [await self.store.accounts.create(f"p{n}@example.org", HASH, DEFAULT_MAILBOXES) for n in range(9)]
        await self.catalogue()
        return [await self.find_box(account) for account in accounts]

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_first_recipient_is_not_crowded_out_of_the_label_by_later_ones(self) -> None:
        boxes, inbox = await self.make_readers(), await self.find_box(self.account)
        scope = self.appender.find_dedup_scope(self.account, ANNA)
        body = await self.appender.place_body(await self.appender.describe_message(SECRET), scope, owners={})
        await self.store.messages.insert([NewMessage(inbox, body, trace=TRACE)])
        await self.store.messages.insert([NewMessage(box, body, trace=TRACE) for box in boxes])
        await self.store.messages.move(inbox, [1], await self.find_box(self.account, "Junk"), NOBODY)
        await self.upload()
        self.assertEqual(await self.rebuild_places(), ["anna Junk", *(f"p{n} INBOX" for n in range(9))])

    async def test_original_is_not_crowded_out_of_the_label_by_copies_in_other_accounts(self) -> None:
        boxes, inbox = await self.make_readers(), await self.find_box(self.account)
        await self.deliver(SECRET, self.account)
        for box in boxes:
            await self.store.messages.copy(inbox, [1], box)
        await self.store.messages.move(inbox, [1], await self.find_box(self.account, "Junk"), NOBODY)
        await self.upload()
        self.assertEqual(await self.rebuild_places(), ["anna Junk", *(f"p{n} INBOX" for n in range(9))])

    async def test_copy_comes_back_if_only_other_accounts_were_catalogued_days_later(self) -> None:
        await self.catalogue()
        await self.copy_for_bob()
        await self.write_supplements()
        await CatalogueWriter(self.store, self.objects, now=lambda: time.time() + WEEK / 2).write_account(ANNA)
        self.assertEqual(await self.rebuild_places(), ["anna INBOX", "bob INBOX"])

    async def test_original_comes_back_if_only_the_account_with_the_copy_was_catalogued_days_later(self) -> None:
        await self.catalogue()
        await self.copy_for_bob()
        await self.write_supplements()
        await CatalogueWriter(self.store, self.objects, now=lambda: time.time() + WEEK / 2).write_account(BOB)
        self.assertEqual(await self.rebuild_places(), ["anna INBOX", "bob INBOX"])

    async def test_copy_in_a_mailbox_that_was_deleted_just_before_the_final_catalogue_stays_deleted(self) -> None:
        await self.deliver(SECRET, self.account)
        await self.upload()
        await self.store.mailboxes.create(self.bob, NewMailbox("Brief"))
        await self.store.messages.copy(await self.find_box(self.account), [1], await self.find_box(self.bob, "Brief"))
        await self.write_supplements()
        await self.store.mailboxes.delete(self.bob, "Brief", NOBODY)
        await CatalogueWriter(self.store, self.objects).write_final_catalogue()
        self.assertEqual(await self.rebuild_places(), ["anna INBOX"])

    async def test_mail_in_a_mailbox_that_was_deleted_seconds_before_the_last_record_stays_deleted(self) -> None:
        await self.deliver(SECRET, self.account)
        await self.store.mailboxes.create(self.bob, NewMailbox("Brief"))
        await self.append("Brief", make_message("Labelled"), account=self.bob)
        await self.upload()
        await self.store.messages.copy(await self.find_box(self.account), [1], await self.find_box(self.bob, "Brief"))
        await self.write_supplements()
        await self.store.mailboxes.delete(self.bob, "Brief", NOBODY)
        await self.catalogue()
        self.assertEqual(await self.rebuild_places(), ["anna INBOX"])

    async def test_moved_message_is_not_doubled_because_another_account_has_copied_its_body(self) -> None:
        await self.deliver(SECRET, self.account, self.bob)
        await self.deliver(make_message("Other"), self.account)
        await self.upload()
        await self.write_supplements()
        await self.catalogue()
        inbox = await self.find_box(self.account)
        await self.store.messages.move(inbox, [1], await self.find_box(self.account, "Trash"), NOBODY)
        await self.store.messages.copy(inbox, [2], await self.find_box(self.account, "Sent"))
        await self.store.messages.copy(await self.find_box(self.bob), [1], await self.find_box(self.bob, "Sent"))
        self.assertEqual(await self.rebuild_places(), [*["anna INBOX"] * 2, "anna Sent", "bob INBOX", "bob Sent"])

    async def test_message_whose_location_is_too_long_for_a_label_comes_back_to_its_owner(self) -> None:
        await self.catalogue()
        await self.append("INBOX", SECRET, keywords=tuple(f"project-{number:020}" for number in range(50)))
        await self.upload()
        self.assertEqual(await self.rebuild_places(), ["anna Recovered"])

    async def test_message_without_a_location_in_its_label_stays_deleted_if_it_was_deleted_just_after_its_upload(
        self,
    ) -> None:
        await self.catalogue()
        await self.append("INBOX", SECRET, keywords=tuple(f"project-{number:020}" for number in range(50)))
        await self.upload()
        await self.store.messages.remove(await self.find_box(self.account), [1], NOBODY)
        await self.catalogue()
        self.assertEqual(await self.rebuild_places(), [])

    async def test_message_without_a_location_in_its_label_returns_if_it_was_uploaded_again_after_its_deletion(
        self,
    ) -> None:
        keywords = tuple(f"project-{number:020}" for number in range(50))
        await self.append("INBOX", SECRET, keywords=keywords)
        await self.upload()
        await self.store.messages.remove(await self.find_box(self.account), [1], NOBODY)
        await self.catalogue()
        self.sql("DELETE FROM tombstones; DELETE FROM burials; DELETE FROM bodies")
        await self.append("INBOX", SECRET, keywords=keywords)
        await self.upload()
        self.assertEqual(await self.rebuild_places(), ["anna Recovered"])

    async def rebuild_beside_a_server(self) -> tuple[Any, Any]:
        """Write labels and supplements before the UIDVALIDITYs are final. Returns what the accounts had."""
        for number in range(4):
            await self.deliver(make_message(f"Number {number}"), self.account, self.bob)
        await self.upload()
        await self.catalogue()
        before = await self.read_account_contents(ANNA), await self.read_account_contents(BOB)
        self.lose_database()

        async def write_and_finish(importer: MailboxImporter, row: MailboxRow, lost: LostMailbox) -> bool:
            await self.write_supplements()
            await self.upload()
            return await finish(importer, row, lost)

        finish = MailboxImporter.finish_recovery
        with mock.patch.object(MailboxImporter, "finish_recovery", autospec=True, side_effect=write_and_finish):
            await self.rebuild()
        await self.upload()
        return before

    async def test_message_that_was_deleted_soon_after_a_rebuild_stays_deleted_in_the_next(self) -> None:
        await self.rebuild_beside_a_server()
        for address in (ANNA, BOB):
            inbox = await self.find_box((await self.store.accounts.read_account(address)).id)
            await self.store.messages.remove(inbox, [1], NOBODY)
        await self.catalogue()
        self.lose_database()
        await self.rebuild()
        self.assertEqual(await self.count_messages(), {ANNA: 3, BOB: 3})

    async def test_mail_deleted_soon_after_a_rebuild_stays_so_if_the_record_cannot_name_all_deleted_bodies(
        self,
    ) -> None:
        self.patch(catalogue_writer, "_DELETED_BODIES_MAX", 0)
        await self.test_message_that_was_deleted_soon_after_a_rebuild_stays_deleted_in_the_next()

    async def test_label_or_supplement_that_was_written_during_a_rebuild_is_no_further_mailbox_in_the_next(
        self,
    ) -> None:
        before = await self.rebuild_beside_a_server()
        self.lose_database()
        _, reports = await self.rebuild()
        self.assertEqual((await self.read_account_contents(ANNA), await self.read_account_contents(BOB)), before)
        self.assertEqual({report.mailboxes for report in reports.values()}, {len(DEFAULT_MAILBOXES)})

    async def test_copy_in_a_mailbox_that_was_made_again_after_the_catalogue_comes_back(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("Plans"))
        await self.deliver(SECRET, self.account)
        await self.upload()
        await self.catalogue()
        await self.store.mailboxes.delete(self.account, "Plans", NOBODY)
        await self.store.mailboxes.create(self.account, NewMailbox("Plans"))
        inbox, plans = await self.find_box(self.account), await self.find_box(self.account, "Plans")
        await self.store.messages.copy(inbox, [1], plans)
        self.assertEqual(await self.rebuild_places(), ["anna INBOX", "anna Plans"])

    async def test_database_that_was_set_back_gets_the_copies_of_its_lost_time(self) -> None:
        await self.catalogue()
        moment = time.time()
        await self.copy_for_bob()
        await self.write_supplements()
        await self.store.messages.remove(await self.find_box(self.bob), [1], NOBODY)
        self.sql("DELETE FROM tombstones")
        self.sql(RENAME_CATALOGUE, {"moment": moment})
        await self.rebuild()
        self.assertEqual(await self.count_messages(), {ANNA: 1, BOB: 1})


class SupplementWriterTests(SupplementCase):
    async def test_message_with_a_body_of_its_own_needs_no_supplement(self) -> None:
        await self.give_mail_to_anna()
        self.assertEqual(self.sql("SELECT FROM unlabelled_messages"), [])

    async def test_large_copy_is_written_in_several_supplements(self) -> None:
        inbox, scope = await self.find_box(self.account), self.appender.find_dedup_scope(self.account, ANNA)
        described = [await self.appender.describe_message(make_message(str(number))) for number in range(501)]
        bodies = [await self.appender.place_body(one, scope, owners={}) for one in described]
        await self.store.messages.insert([NewMessage(inbox, body) for body in bodies])
        await self.upload()
        await self.store.messages.copy(inbox, range(1, 502), await self.find_box(self.bob))
        first = await self.store.catalogue.read_unlabelled(bodies_max=500)
        self.assertEqual({location.address for _, location in first.supplement.messages}, {BOB})
        self.assertEqual((len(first.supplement.messages), first.has_more), (500, True))
        await self.write_supplements()
        self.assertEqual((len(await self.list_supplements()), self.sql("SELECT FROM unlabelled_messages")), (2, []))

    async def test_supplement_is_deleted_after_a_week(self) -> None:
        await self.copy_for_bob()
        clock = Clock()
        job = self.make_job(clock)
        for seconds, count in ((0, 1), (WEEK - 600, 1), (3_600, 0)):
            clock.advance(seconds)
            await job.step()
            self.assertEqual(len(await self.list_supplements()), count)

    async def test_node_without_a_catalogue_leaves_notes_to_others_for_a_week(self) -> None:
        await self.copy_for_bob()
        clock = Clock()
        job = self.make_job(clock, writes=False)
        for count in (1, 0):
            clock.advance(3_600)
            await job.step()
            self.assertEqual(
                len(self.sql("UPDATE unlabelled_messages SET noted_at = now() - '8d'::interval RETURNING id")), count
            )
        self.assertEqual(await self.list_supplements(), [])
