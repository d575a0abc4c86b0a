"""The contract of `MessageStore` for insertions of several messages at once, and for REPLACE."""

from sora.core.errors import LimitReached, NoSuchMailbox, NoSuchMessage, SoraError, UidsExhausted
from sora.core.ids import UID_MAX, MailboxId
from sora.core.mailbox.flags import DELETED, SEEN
from sora.storage.interfaces.model import FetchWant, MailboxByName
from tests.contract.base import StoreContract
from tests.contract.mail import message, new_message


# Covers P1 of docs/develop/test-cases.md.
class InsertionContract(StoreContract):
    """`insert_all_or_none` and `replace`."""

    async def test_messages_inserted_together_have_consecutive_uids_and_one_modseq(self) -> None:
        await self.fill(2)
        before = await self.read_row()
        first, second = new_message(self.inbox, flags=SEEN), new_message(self.inbox, keywords=("Word",))
        done = await self.store.messages.insert_all_or_none([first, second])
        self.assertEqual([one.uid for one in done], [3, 4])
        self.assertEqual({one.modseq for one in done}, {before.highest_modseq + 1})
        after = await self.read_row()
        self.assertEqual((after.messages, after.unseen, after.highest_modseq), (4, 3, before.highest_modseq + 1))
        self.assertEqual(after.size, before.size + first.body.size + second.body.size)

    async def test_several_messages_can_be_inserted_atomically_into_a_mailbox_given_by_name(self) -> None:
        target = MailboxByName(self.account, "Work")
        done = await self.store.messages.insert_all_or_none([new_message(target), new_message(target)])
        self.assertEqual([one.uid for one in done], [1, 2])
        self.assertEqual(await self.read_uids("Work"), [1, 2])

    async def test_atomic_insert_of_several_messages_stores_none_if_one_is_refused(self) -> None:
        await self.fill(1)
        inbox, work = await self.read_row(), await self.read_row("Work")
        many = tuple(f"k{number}" for number in range(51))
        for wrong, error in (
            (new_message(MailboxId(987_654)), NoSuchMailbox),
            (new_message(MailboxByName(self.account, "Nowhere")), NoSuchMailbox),
            (new_message(self.work, keywords=many), LimitReached),
        ):
            with self.assertRaises(error):
                await self.store.messages.insert_all_or_none([new_message(self.inbox, keywords=("New",)), wrong])
            self.assertEqual((await self.read_row(), await self.read_row("Work")), (inbox, work))
        self.assertEqual((await self.insert(new_message(self.inbox)))[0].uid, 2)

    async def test_all_or_nothing_insert_stores_no_message_if_the_mailbox_runs_out_of_uids(self) -> None:
        await self.set_uid_next(self.inbox, UID_MAX)
        before = await self.read_row()
        with self.assertRaises(UidsExhausted):
            await self.store.messages.insert_all_or_none([new_message(self.inbox), new_message(self.inbox)])
        self.assertEqual(await self.read_row(), before)

    # ------------------------------------------------------------ replace

    async def test_imap_replace_expunges_the_old_message_and_inserts_the_new_one(self) -> None:
        uids = await self.fill(3, flags=DELETED)
        before = await self.read_row()
        old = await self.fetch_row(uids[1], FetchWant.SIZE | FetchWant.EMAIL)
        new = new_message(self.inbox, message(text="new" * 20), flags=SEEN)
        done = await self.store.messages.replace(self.inbox, uids[1], new, self.actor)
        self.assertEqual((done.uid, await self.read_uids()), (4, [uids[0], uids[2], 4]))
        after = await self.read_row()
        self.assertEqual((after.messages, after.deleted, after.unseen), (3, 2, 2))
        self.assertEqual(after.size, before.size - (old.size or 0) + new.body.size)
        self.assertEqual(after.highest_modseq, done.modseq)
        changes = await self.store.mailboxes.read_changes(self.inbox, before.highest_modseq)
        self.assertEqual((list(changes.vanished), list(changes.columns.uids)), ([uids[1]], [4]))
        self.assertNotEqual((await self.fetch_row(4, FetchWant.EMAIL)).email, old.email)

    async def test_imap_replace_can_store_the_new_message_in_another_mailbox(self) -> None:
        (uid,) = await self.fill(1)
        new = new_message(MailboxByName(self.account, "Work"))
        done = await self.store.messages.replace(self.inbox, uid, new, self.actor)
        self.assertEqual((await self.read_uids(), await self.read_uids("Work")), ([], [done.uid]))
        self.assertEqual(done.uid_validity, (await self.read_row("Work")).uid_validity)
        self.assertEqual((await self.read_row()).messages, 0)

    async def test_failed_imap_replace_leaves_the_mailbox_unchanged(self) -> None:
        (uid,) = await self.fill(1)
        before = await self.read_row()
        for old, target, error in (
            (99, self.inbox, NoSuchMessage),
            (uid, MailboxByName(self.account, "Nowhere"), NoSuchMailbox),
            (uid, MailboxId(987_654), NoSuchMailbox),
        ):
            with self.assertRaises(error):
                await self.store.messages.replace(self.inbox, old, new_message(target), self.actor)
            self.assertEqual(await self.read_row(), before)
        await self.set_uid_next(self.work, UID_MAX + 1)
        with self.assertRaises(SoraError):
            await self.store.messages.replace(self.inbox, uid, new_message(self.work), self.actor)
        self.assertEqual((await self.read_row(), await self.read_uids()), (before, [uid]))
