"""The contract of `Departures`."""

from functools import partial

from sora.core.ids import AccountId, BodyId, EmailId, MailboxId, ModSeq
from sora.core.mailbox.flags import DELETED
from sora.storage.interfaces.departures import DepartedMessages
from sora.storage.interfaces.model import FetchWant
from tests.contract.store_cases import BlockingStoreCase


class DeparturesTests(BlockingStoreCase):
    """The messages that left a mailbox after a MODSEQ can be listed."""

    async def list_departed(self, mailbox: MailboxId, since: int) -> DepartedMessages:
        """Return the messages that left a mailbox."""
        return (await self.store.departures.list_departed(self.account, {mailbox: ModSeq(since)}))[mailbox]

    async def test_database_can_list_which_messages_have_left_a_mailbox_since_a_given_modseq(self) -> None:
        uids = await self.fill(4)
        emails = {uid: (await self.fetch_row(uid, FetchWant.EMAIL)).email for uid in uids}
        threads = {uid: (await self.fetch_row(uid, FetchWant.THREAD)).thread for uid in uids}
        before = (await self.read_row()).highest_modseq
        await self.store.messages.move(self.inbox, uids[:1], self.work, self.actor)
        between = (await self.read_row()).highest_modseq
        await self.store.messages.remove(self.inbox, uids[1:3], self.actor)
        found = await self.list_departed(self.inbox, before)
        self.assertEqual(sorted(found.uids), uids[:3])
        self.assertEqual(list(found.emails), [emails[uid] for uid in found.uids])
        self.assertEqual(list(found.threads), [threads[uid] for uid in found.uids])
        self.assertTrue(found.is_complete)
        self.assertEqual(sorted((await self.list_departed(self.inbox, between)).uids), uids[1:3])

    async def test_database_lists_the_uid_and_email_id_of_every_message_that_a_bulk_expunge_removed(self) -> None:
        uids = await self.fill(40, flags=DELETED)
        emails = [(await self.fetch_row(uid, FetchWant.EMAIL)).email for uid in uids]
        before = (await self.read_row()).highest_modseq
        await self.store.messages.expunge(self.inbox, None, self.actor)
        found = await self.list_departed(self.inbox, before)
        self.assertEqual(sorted(zip(found.uids, found.emails, strict=True)), list(zip(uids, emails, strict=True)))

    async def test_destinations_of_a_moved_message_are_listed_by_email_and_by_thread(self) -> None:
        uids = await self.fill(2)
        moved, unmoved = [await self.fetch_row(uid, FetchWant.EMAIL | FetchWant.THREAD) for uid in uids]
        since = {row.id: row.highest_modseq for row in (await self.read_row(), await self.read_row("Work"))}
        await self.store.messages.move(self.inbox, uids[:1], self.work, self.actor)
        find = partial(self.store.departures.list_destinations, self.account)
        self.assertEqual(await find(since, [moved.email]), [self.work])
        self.assertEqual(await find(since, [moved.thread], by_thread=True), [self.work])
        self.assertEqual(await find(since, [unmoved.email]), [])
        self.assertEqual(await find({}, [unmoved.email]), [self.inbox])
        self.assertEqual(await find({}, [unmoved.email], only_named=True), [])
        self.assertEqual(await find(since, [moved.email], only_named=True), [self.work])

    async def test_message_with_the_deleted_flag_has_no_destination(self) -> None:
        (uid,) = await self.fill(1, flags=DELETED)
        email = (await self.fetch_row(uid, FetchWant.EMAIL)).email
        self.assertEqual(await self.store.departures.list_destinations(self.account, {}, [email]), [])

    async def test_deleting_a_mailbox_records_all_its_messages_as_removed(self) -> None:
        uids = await self.fill(2, self.work)
        before = (await self.read_row("Work")).highest_modseq
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        found = await self.list_departed(self.work, before)
        self.assertEqual((sorted(found.uids), found.is_complete), (uids, True))

    async def test_query_for_expunged_messages_reports_an_incomplete_result_if_tombstones_were_purged(self) -> None:
        uids = await self.fill(3, self.work)
        before = (await self.read_row("Work")).highest_modseq
        await self.store.messages.remove(self.work, uids[:1], self.actor)
        after = (await self.read_row("Work")).highest_modseq
        await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)
        self.assertFalse((await self.list_departed(self.work, before)).is_complete)
        self.assertTrue((await self.list_departed(self.work, after)).is_complete)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        self.assertFalse((await self.list_departed(self.work, before)).is_complete)
        self.assertTrue((await self.list_departed(self.work, after)).is_complete)
        await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=1)
        found = await self.store.departures.list_departed(self.account, {self.work: ModSeq(after)})
        self.assertFalse(any(one.is_complete for one in found.values()))

    async def test_changes_since_a_modseq_that_the_mailbox_has_never_had_are_incomplete(self) -> None:
        highest = (await self.read_row()).highest_modseq
        self.assertTrue((await self.list_departed(self.inbox, highest)).is_complete)
        self.assertFalse((await self.list_departed(self.inbox, highest + 1)).is_complete)

    async def test_account_cannot_list_the_removed_messages_of_another_account(self) -> None:
        since = {self.inbox: ModSeq(1), MailboxId(987_654): ModSeq(1)}
        found = await self.store.departures.list_departed(AccountId(self.account + 1), since)
        self.assertEqual(found, {})

    async def test_body_of_an_expunged_message_can_be_read_only_by_the_account_that_owned_it(self) -> None:
        [uid] = await self.fill(1)
        row = await self.fetch_row(uid, FetchWant.EMAIL | FetchWant.BODY_REF)
        assert row.ref is not None and row.email is not None
        find = self.store.departures.find_body
        self.assertIsNone(await find(self.account, row.ref.id, row.email))
        await self.store.messages.remove(self.inbox, [uid], self.actor)
        found = await find(self.account, row.ref.id, row.email)
        assert found is not None
        self.assertEqual((found.ref.id, found.trace), (row.ref.id, row.trace))
        self.assertIsNone(await find(AccountId(self.account + 1), row.ref.id, row.email))
        self.assertIsNone(await find(self.account, BodyId(row.ref.id + 1), row.email))
        self.assertIsNone(await find(self.account, row.ref.id, EmailId(row.email + 1)))
