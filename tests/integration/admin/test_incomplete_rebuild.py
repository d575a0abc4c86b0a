"""After an incomplete rebuild, the next one loses no mail. Bodies without an owner bring no deleted mail back."""

import time
from typing import Any

from blake3 import blake3
from sora.mail.catalogue import MISSING_PREFIX, UNCLAIMED_KEY
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild import label_reading
from twisted.internet.defer import fail, succeed

from sora.core.errors import Corrupt, LimitReached, OverQuota
from sora.core.rights import RightsEdit, parse_rights
from sora.mail.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.contacts import FIRST_BOOK, CardContent
from sora.storage.interfaces.model import NewMailbox
from sora.storage.seal import SealingKeyMissing
from tests.contract.mail import message
from tests.integration.admin.test_rebuild import ANNA, BOB, DATE, HASH, NOBODY, TRACE
from tests.integration.admin.test_rebuild_owners import LARGE, SECRET, OwnerCase


async def add_unclaimed_body(objects: Any) -> None:
    """Store a body without a label, for which no rebuild finds an owner."""
    raw = message("of nobody")
    await objects.put(f"global/00/{blake3(raw).hexdigest()}.0", raw)


class IncompleteRebuildTests(OwnerCase):
    async def catalogue_and_lose_database(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        await add_unclaimed_body(self.objects)
        self.lose_database()

    async def rebuild_incompletely(self) -> None:
        self.assertFalse((await self.rebuild())[0].complete)
        self.account, self.bob = [(await self.store.accounts.read_account(address)).id for address in (ANNA, BOB)]

    async def delete_message(self, uid: int) -> None:
        await self.store.messages.remove((await self.store.mailboxes.find(self.account, "INBOX")).id, [uid], NOBODY)

    async def assert_next_rebuild_gives(self, count: int) -> None:
        await self.catalogue()
        self.lose_database()
        total, _ = await self.rebuild()
        self.assertEqual(await self.count_messages(), {ANNA: count, BOB: 0}, total)

    async def test_mail_that_is_deleted_while_a_body_has_no_owner_stays_deleted(self) -> None:
        await self.catalogue_and_lose_database()
        await self.rebuild_incompletely()
        await self.delete_message(1)
        await self.assert_next_rebuild_gives(1)

    async def test_body_without_an_owner_waits_through_two_rebuilds_and_is_recovered_once(self) -> None:
        await self.catalogue()
        await add_unclaimed_body(self.objects)
        self.lose_database()
        await self.rebuild_incompletely()
        # From now on, the catalogue is newer than the body.
        self.patch(label_reading, "UPLOAD_MARGIN", -86_400.0)
        await self.assert_next_rebuild_gives(0)
        totals = [(await self.rebuild(owner=owner))[0] for owner in (None, BOB, None)]
        self.assertEqual([(one.unclaimed, one.recovered) for one in totals], [(1, 0), (0, 1), (0, 0)])
        self.assertIsNone(await self.objects.get(UNCLAIMED_KEY))

    async def test_rebuild_names_bodies_whose_key_is_lost_if_that_is_accepted_and_gets_them_with_the_key(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        get, name = self.objects.get, blake3(LARGE).hexdigest()
        loss = self.patch(
            self.objects, "get", lambda key: fail(SealingKeyMissing("no key")) if name in key else get(key)
        )
        self.lose_database()
        with self.assertRaisesRegex(SealingKeyMissing, "--accept-missing-parts"):
            await self.rebuild()
        total, _ = await self.rebuild(accepts_missing_parts=True)
        self.assertRegex(" ".join(total.problems), f"no key.*{name}")
        self.assertEqual((total.complete, await self.count_messages()), (False, {ANNA: 1, BOB: 0}))
        loss.restore()
        total, _ = await self.rebuild()
        self.assertEqual((total.complete, await self.count_messages()), (True, {ANNA: 2, BOB: 0}))

    async def test_rebuild_names_the_record_of_an_heir_that_cannot_be_read(self) -> None:
        await self.catalogue_and_lose_database()
        get = self.objects.get
        self.patch(self.objects, "get", lambda key: fail(Corrupt("damaged")) if "/heirs/" in key else get(key))
        total, _ = await self.rebuild()
        self.assertIn("damaged (object catalogue/heirs/", " ".join(total.problems))

    async def test_repeated_rebuild_brings_the_mail_of_a_part_or_body_that_has_become_readable(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        for piece in ("/messages/", blake3(LARGE).hexdigest()):
            key, data = await self.read_object(piece)
            await self.objects.put(key, b"damaged")
            self.lose_database()
            total, _ = await self.rebuild()
            self.assertEqual((total.complete, key in "".join(total.problems)), (False, True), total)
            await self.objects.put(key, data)
            self.assertTrue((await self.rebuild())[0].complete)
            self.assertEqual(len((await self.read_account_contents(ANNA))["INBOX"][-1]), 2)
            await self.upload()

    async def test_catalogue_stays_and_counts_if_a_part_of_it_was_unreadable(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        key, data = await self.read_object("/messages/")
        await self.objects.put(key, b"damaged")
        self.lose_database()
        total, _ = await self.rebuild()
        self.assertEqual((total.complete, [problem.partition(":")[0] for problem in total.problems]), (False, [key]))
        await self.objects.put(key, data)
        await self.catalogue()
        await self.lose_and_rebuild()
        self.assertEqual(len((await self.read_account_contents(ANNA))["INBOX"][-1]), 2)

    async def test_large_mail_that_the_rebuild_of_one_account_has_left_out_comes_back(self) -> None:
        await self.catalogue()
        await self.give_mail_to_anna()
        self.lose_database()
        self.sql("UPDATE schema_version SET applied_at = applied_at + interval '30 days'")
        self.addCleanup(self.sql, "UPDATE schema_version SET applied_at = applied_at - interval '30 days'")
        await self.rebuild(only=frozenset([ANNA]))
        self.patch(label_reading, "UPLOAD_MARGIN", 0.0)
        await self.assert_next_rebuild_gives(2)

    async def test_large_mail_that_was_deleted_and_stored_again_comes_back(self) -> None:
        await self.catalogue_and_lose_database()
        await self.rebuild_incompletely()
        await self.delete_message(2)
        await self.objects.delete(await self.store.bodies.collect_garbage(grace=-1, generation=-1, limit=9))
        await self.catalogue()
        await self.deliver(LARGE, self.account)
        self.lose_database()
        await self.rebuild_incompletely()
        self.assertEqual(await self.count_messages(), {ANNA: 2, BOB: 0})

    async def test_account_that_was_made_in_advance_gets_its_mail_again(self) -> None:
        await self.catalogue_and_lose_database()
        await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.rebuild_incompletely()
        await self.assert_next_rebuild_gives(2)

    async def test_mail_that_a_full_quota_has_refused_comes_back(self) -> None:
        await self.catalogue_and_lose_database()
        full = self.patch(self.store.messages, "insert", lambda new: succeed([OverQuota("full") for _ in new]))
        await self.rebuild_incompletely()
        full.restore()
        await self.assert_next_rebuild_gives(2)

    async def test_purge_by_a_host_whose_clock_was_a_day_ahead_keeps_no_later_mail_out(self) -> None:
        row = await self.store.accounts.read_account(ANNA)
        await CatalogueWriter(self.store, self.objects, now=lambda: time.time() + 86_400).mark_purged(row.permanent_id)
        self.patch(label_reading, "STORE_SKEW", 0.0)
        await self.give_mail_to_anna()
        await self.assert_next_rebuild_gives(2)

    async def read_object(self, piece: str) -> tuple[str, bytes]:
        """Return the one object with `piece` in its key. The empty parts of accounts without mail do not count."""
        listed = await self.objects.list_keys(prefix="", limit=99)
        [key] = [key for key, _, _ in listed if piece in key and not key.endswith("/0/0")]
        return key, await self.objects.get(key)

    async def test_account_whose_record_has_become_readable_is_suspended_again_and_has_its_alias(self) -> None:
        await self.give_mail_to_anna()
        await self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED)
        await self.catalogue()
        before = await self.read_account_contents(ANNA)
        key, data = await self.read_object(f"/accounts/{self.account}")
        await self.objects.put(key, b"damaged")
        await self.lose_and_rebuild()
        await self.rebuild(accepts_missing_parts=True)
        self.assertEqual(await self.count_messages(), {BOB: 0})
        await self.objects.put(key, data)
        self.assertTrue((await self.rebuild())[0].complete)
        self.assertEqual(await self.read_account_contents(ANNA), before)

    async def lose_database_and_part(self) -> tuple[str, bytes]:
        await self.give_mail_to_anna()
        await self.deliver(message("to both"), self.account, self.bob)
        await self.upload()
        await self.catalogue()
        key, data = await self.read_object(f"/messages/{self.account}/")
        await self.objects.delete([key])
        self.lose_database()
        # The catalogue is newer than the bodies.
        self.patch(label_reading, "UPLOAD_MARGIN", -86_400.0)
        return key, data

    async def test_rebuild_is_refused_until_a_missing_record_has_arrived(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        key, data = await self.read_object(f"/accounts/{self.account}")
        await self.objects.delete([key])
        self.assertIn(key, (await self.lose_and_rebuild())[0])
        await self.objects.put(key, data)
        self.assertTrue((await self.rebuild())[0].complete)
        self.assertEqual(await self.count_messages(), {ANNA: 2, BOB: 0})

    async def test_rebuild_that_was_killed_while_it_deleted_the_former_catalogue_can_be_repeated(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        key, _ = await self.read_object("/messages/")
        self.lose_database()
        delete = self.objects.delete
        kill = self.patch(self.objects, "delete", lambda keys: fail(ConnectionError()) if key in keys else delete(keys))
        with self.assertRaises(ConnectionError):
            await self.rebuild()
        kill.restore()
        total, _ = await self.rebuild()
        self.assertEqual((total.problems, total.messages), ([], 0))
        self.assertEqual(await self.objects.list_keys(prefix=key.partition("messages/")[0]), [])

    async def test_mail_from_after_the_catalogue_returns_once_if_its_bodies_arrive_after_the_rebuild(self) -> None:
        await self.catalogue()
        await self.give_mail_to_anna()
        bodies = [await self.read_object(blake3(raw).hexdigest()) for raw in (SECRET, LARGE)]
        labels = [await self.objects.read_label(key) for key, _ in bodies]
        await self.objects.delete([key for key, _ in bodies])
        self.assertEqual(await self.lose_and_rebuild(), [])
        for body, label in zip(bodies, labels, strict=True):
            await self.objects.put(*body, label)
        # The new catalogue is newer than the bodies.
        self.patch(label_reading, "UPLOAD_MARGIN", -86_400.0)
        self.assertEqual((await self.rebuild())[0].recovered, 2)
        self.assertEqual(await self.count_messages(), {ANNA: 2, BOB: 0})
        self.sql("DELETE FROM messages; DELETE FROM bodies")
        total, _ = await self.rebuild()
        self.assertEqual((total.recovered, total.deleted), (0, 2))

    async def test_late_body_reaches_the_account_that_was_made_in_advance_and_not_the_next_holder(self) -> None:
        await self.catalogue()
        await self.append("INBOX", SECRET)
        await self.upload()
        key, data = await self.read_object(blake3(SECRET).hexdigest())
        label = await self.objects.read_label(key)
        await self.objects.delete([key])
        self.lose_database()
        accounts, renamed = self.store.accounts, "renamed@example.org"
        heir = await accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.rebuild()
        await accounts.add_alias(heir, renamed)
        await accounts.make_primary(heir, renamed)
        await accounts.remove_alias(heir, ANNA)
        await accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.objects.put(key, data, label)
        for _ in range(2):
            await self.rebuild()
            self.assertEqual(await self.count_messages(), {renamed: 1, ANNA: 0, BOB: 0})

    async def test_late_body_returns_although_its_mailbox_was_rebuilt_before_the_other_accounts(self) -> None:
        await self.catalogue()
        await self.give_mail_to_anna()
        key, data = await self.read_object(blake3(SECRET).hexdigest())
        label = await self.objects.read_label(key)
        await self.objects.delete([key])
        self.lose_database()
        await self.rebuild(only=frozenset([ANNA]))
        await self.objects.put(key, data, label)
        await self.rebuild()
        self.assertEqual(await self.count_messages(), {ANNA: 2, BOB: 0})

    async def test_run_on_an_empty_bucket_warns_and_lets_no_deleted_mail_count_as_late(self) -> None:
        await self.give_mail_to_anna()
        await self.delete_message(1)
        await self.catalogue()
        self.lose_database()
        unmounted = self.patch(self.objects, "list_keys", lambda **_: succeed([]))
        self.assertIn("is empty", (await self.rebuild())[0].notices[0])
        unmounted.restore()
        await self.rebuild()
        self.assertEqual(await self.count_messages(), {ANNA: 1, BOB: 0})

    async def test_shared_mailbox_gets_no_mail_of_an_unknown_place(self) -> None:
        await add_unclaimed_body(self.objects)
        row = await self.store.mailboxes.create(self.account, NewMailbox("Recovered"))
        await self.store.grants.change_rights(row.id, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        await self.rebuild(owner=ANNA)
        self.assertEqual(self.sql("SELECT name FROM mailboxes WHERE messages > 0"), [("Recovered (later)",)])

    async def test_repetition_follows_a_renamed_mailbox_and_fills_no_shared_one_with_its_name(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("Diary"))
        await self.store.mailboxes.create(self.account, NewMailbox("Notes"))
        for name, raw in (("Diary", SECRET), ("Notes", message("note"))):
            await self.append(name, raw, internal_date=DATE)
        await self.upload()
        await self.catalogue()
        await self.objects.put(UNCLAIMED_KEY, b"")
        get = self.objects.get
        damage = self.patch(self.objects, "get", lambda key: fail(Corrupt("x")) if key == UNCLAIMED_KEY else get(key))
        self.lose_database()
        await self.rebuild_incompletely()
        damage.restore()
        await self.store.mailboxes.rename(self.account, "Diary", "Private")
        await self.store.mailboxes.delete(self.account, "Notes", NOBODY)
        for name in ("Diary", "Notes"):
            row = await self.store.mailboxes.create(self.account, NewMailbox(name))
            await self.store.grants.change_rights(row.id, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        await self.rebuild()
        counts = dict(self.sql("SELECT name, messages FROM mailboxes WHERE messages > 0"))
        self.assertEqual(counts, {"Private": 1, "Notes (later)": 1})

    async def test_rebuild_is_refused_until_a_missing_part_has_arrived(self) -> None:
        key, data = await self.lose_database_and_part()
        total, _ = await self.rebuild()
        self.assertEqual((total.complete, key in total.problems[0], await self.count_messages()), (False, True, {}))
        await self.objects.put(key, data)
        self.assertTrue((await self.rebuild())[0].complete)
        self.assertEqual(len((await self.read_account_contents(ANNA))["INBOX"][-1]), 3)

    async def test_labels_bring_the_mail_of_a_part_that_the_operator_has_given_up(self) -> None:
        key, _ = await self.lose_database_and_part()
        await self.rebuild()
        total, _ = await self.rebuild(accepts_missing_parts=True)
        self.assertEqual((total.complete, total.problems, key in total.notices[0]), (True, [], True))
        self.assertEqual(await self.count_messages(), {ANNA: 3, BOB: 1})

    async def test_moved_message_is_not_doubled_if_a_part_of_its_account_is_given_up(self) -> None:
        await self.give_mail_to_anna()
        inbox, trash = [await self.store.mailboxes.find(self.account, name) for name in ("INBOX", "Trash")]
        await self.store.messages.move(inbox.id, [1], trash.id, NOBODY)
        await self.catalogue()
        await self.objects.delete([(await self.read_object(f"/{self.account}/{inbox.uid_validity}/"))[0]])
        self.lose_database()
        await self.rebuild(accepts_missing_parts=True)
        counts = dict(self.sql("SELECT name, messages FROM mailboxes WHERE messages > 0"))
        self.assertEqual(counts, {"Trash": 1, "Recovered": 1})

    async def test_missing_part_of_the_present_database_stops_no_run(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        await self.objects.delete([(await self.read_object("/messages/"))[0]])
        self.assertEqual((await self.rebuild())[0].problems, [])

    async def test_unlabelled_body_is_kept_if_the_record_of_its_account_is_missing(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        await self.objects.delete([(await self.read_object(f"/accounts/{self.account}"))[0]])
        self.patch(self.objects, "read_label", lambda _: succeed(None))
        self.patch(label_reading, "UPLOAD_MARGIN", -86_400.0)
        self.lose_database()
        total, _ = await self.rebuild(accepts_missing_parts=True)
        self.assertEqual((total.unclaimed, total.deleted), (2, 0))

    async def test_part_that_has_become_empty_is_not_missed_if_the_record_could_not_be_written(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        for uid in (1, 2):
            await self.delete_message(uid)
        put = self.objects.put
        refusal = self.patch(
            self.objects, "put", lambda key, *more: fail(ConnectionError()) if "/accounts/" in key else put(key, *more)
        )
        with self.assertRaises(ConnectionError):
            await self.catalogue()
        refusal.restore()
        self.assertEqual(await self.lose_and_rebuild(), [])

    async def lose_database_and_body(self) -> tuple[str, bytes]:
        await self.give_mail_to_anna()
        await self.catalogue()
        key, data = await self.read_object(blake3(SECRET).hexdigest())
        await self.objects.delete([key])
        self.lose_database()
        return key, data

    async def test_body_that_arrives_after_the_rebuild_returns_to_its_mailbox_once(self) -> None:
        body = await self.lose_database_and_body()
        total, _ = await self.rebuild()
        self.assertEqual((total.lost, total.complete), (1, True))
        total, reports = await self.rebuild()
        await self.objects.put(*body)
        self.assertEqual((await self.rebuild())[0].messages, 1)
        self.assertEqual((total.problems, "still lacks" in reports[ANNA].remarks[-1]), ([], True))
        inbox = (await self.read_account_contents(ANNA))["INBOX"]
        self.assertEqual(inbox[-1], [(TRACE + LARGE, DATE), (TRACE + SECRET, DATE)])
        self.account = (await self.store.accounts.read_account(ANNA)).id
        await self.delete_message(inbox[2][-1])
        self.assertEqual((await self.rebuild())[0].messages, 0)

    async def test_body_that_arrives_after_two_rebuilds_reaches_the_account_that_was_made_in_advance(self) -> None:
        body = await self.lose_database_and_body()
        await self.rebuild()
        self.lose_database()
        await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.rebuild()
        await self.objects.put(*body)
        await self.rebuild()
        self.assertEqual(await self.count_messages(), {ANNA: 2, BOB: 0})

    async def test_late_body_of_a_purged_account_does_not_reach_the_next_holder_of_its_address(self) -> None:
        body = await self.lose_database_and_body()
        await self.rebuild()
        await self.catalogue()
        await self.purge((await self.store.accounts.read_account(ANNA)).id)
        await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.catalogue()
        await self.objects.put(*body)
        await self.rebuild()
        self.assertEqual(await self.count_messages(), {ANNA: 0, BOB: 0})
        self.assertEqual(await self.objects.list_keys(prefix=MISSING_PREFIX, limit=9), [])

    async def test_repetition_for_a_damaged_body_brings_no_deleted_mail_back(self) -> None:
        key, data = await self.lose_database_and_body()
        await self.objects.put(key, b"damaged")
        await self.rebuild_incompletely()
        await self.delete_message(2)
        await self.rebuild_incompletely()
        await self.objects.put(key, data)
        await self.rebuild()
        self.assertEqual((await self.read_account_contents(ANNA))["INBOX"][-1], [(TRACE + SECRET, DATE)])

    async def test_late_message_that_has_returned_otherwise_and_was_deleted_stays_deleted(self) -> None:
        body = await self.lose_database_and_body()
        await self.rebuild()
        self.account = (await self.store.accounts.read_account(ANNA)).id
        await self.delete_message(await self.append("INBOX", SECRET, internal_date=DATE))
        await self.objects.put(*body)
        self.assertEqual((await self.rebuild())[0].messages, 0)
        self.assertEqual(await self.objects.list_keys(prefix=MISSING_PREFIX, limit=9), [])

    async def assert_repetition_brings_refused_mail(self, store: Any, method: str, refuse: Any) -> None:
        await self.append("Sent", SECRET, internal_date=DATE)
        await self.upload()
        await self.catalogue()
        self.lose_database()
        refusal = self.patch(store, method, refuse)
        totals = [(await self.rebuild())[0] for _ in range(2)]
        refusal.restore()
        totals.append((await self.rebuild())[0])
        self.assertEqual([(one.complete, one.messages) for one in totals], [(False, 0), (False, 0), (True, 1)])
        self.assertEqual((await self.read_account_contents(ANNA))["Sent"][-1], [(SECRET, DATE)])

    async def test_repetition_brings_a_mailbox_that_was_refused(self) -> None:
        await self.assert_repetition_brings_refused_mail(
            self.store.mailboxes, "create", lambda *_: fail(LimitReached("too many"))
        )

    async def test_repetition_brings_a_message_that_was_refused(self) -> None:
        await self.assert_repetition_brings_refused_mail(
            self.store.messages, "insert", lambda new: succeed([LimitReached("too many") for _ in new])
        )

    async def rebuild_with_damaged_contacts(self) -> tuple[str, bytes]:
        await self.store.contacts.add_cards(self.account, [CardContent(FIRST_BOOK, "a", "{}")], count_max=9, size_max=9)
        await self.catalogue()
        key, data = await self.read_object("/contacts/")
        await self.objects.put(key, b"damaged")
        self.lose_database()
        await self.rebuild_incompletely()
        return key, data

    async def test_repetition_brings_contacts_that_have_become_readable_but_no_removed_alias(self) -> None:
        await self.objects.put(*await self.rebuild_with_damaged_contacts())
        await self.store.accounts.remove_alias(self.account, "a@example.org")
        self.assertTrue((await self.rebuild())[0].complete)
        self.assertIsNotNone(await self.store.contacts.find_card(self.account, "a"))
        self.assertEqual((await self.store.accounts.read_account(ANNA)).aliases, ())

    async def test_missing_contacts_stop_a_rebuild_until_the_operator_gives_them_up(self) -> None:
        key, _ = await self.rebuild_with_damaged_contacts()
        await self.objects.delete([key])
        self.assertFalse((await self.rebuild())[0].complete)
        total, _ = await self.rebuild(accepts_missing_parts=True)
        self.assertEqual((total.complete, key in "".join(total.problems)), (True, True))
