"""The contract of `MessageStore` for COPY, MOVE and EXPUNGE."""

from sora.aio import gather
from sora.core.errors import NoSuchMailbox, UidsExhausted
from sora.core.ids import UID_MAX, MailboxId, ModSeq
from sora.core.mailbox.flags import DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.storage.interfaces.model import FetchWant, MailboxByName
from tests.contract.base import StoreContract


class TransfersContract(StoreContract):
    """Messages are copied, moved and expunged."""

    # ------------------------------------------------------------ copy

    # Covers V12 of docs/develop/test-cases.md.
    async def test_copy_returns_the_new_uid_for_each_source_uid(self) -> None:
        await self.fill(3, self.work)
        uids = await self.fill(3, flags=SEEN, keywords=("Word",))
        copied = await self.store.messages.copy(self.inbox, [uids[2], uids[0], 99], self.work)
        self.assertEqual((tuple(copied.source_uids), tuple(copied.target_uids)), ((uids[0], uids[2]), (4, 5)))
        self.assertEqual(copied.uid_validity, (await self.read_row("Work")).uid_validity)
        self.assertEqual(await self.read_flags(5, "Work"), (SEEN, {"Word"}))
        self.assertEqual(await self.read_uids(), uids)
        for source, target in zip(copied.source_uids, copied.target_uids, strict=True):
            original = await self.fetch_row(source, FetchWant.ENVELOPE | FetchWant.BODY_REF)
            copy = await self.fetch_row(target, FetchWant.ENVELOPE | FetchWant.BODY_REF, mailbox=self.work)
            self.assertEqual((copy.envelope, copy.ref), (original.envelope, original.ref))

    async def test_copying_messages_that_do_not_exist_leaves_the_target_mailbox_unchanged(self) -> None:
        before = await self.read_row("Work")
        copied = await self.store.messages.copy(self.inbox, [7, 8], self.work)
        self.assertEqual((tuple(copied.source_uids), tuple(copied.target_uids)), ((), ()))
        self.assertEqual(await self.read_row("Work"), before)

    async def test_copy_into_the_same_mailbox_creates_new_messages(self) -> None:
        uids = await self.fill(2)
        copied = await self.store.messages.copy(self.inbox, uids, self.inbox)
        self.assertEqual((tuple(copied.source_uids), tuple(copied.target_uids)), ((1, 2), (3, 4)))
        self.assertEqual((await self.read_row()).messages, 4)

    # Covers V12 of docs/develop/test-cases.md.
    async def test_no_message_is_copied_if_the_target_mailbox_has_too_few_uids_left(self) -> None:
        uids = await self.fill(3)
        await self.set_uid_next(self.work, UID_MAX - 1)
        with self.assertRaises(UidsExhausted):
            await self.store.messages.copy(self.inbox, uids, self.work)
        self.assertEqual(await self.read_uids("Work"), [])
        copied = await self.store.messages.copy(self.inbox, uids[:2], self.work)
        self.assertEqual(tuple(copied.target_uids), (UID_MAX - 1, UID_MAX))

    # Covers V12 of docs/develop/test-cases.md.
    async def test_failed_move_of_messages_leaves_the_source_mailbox_unchanged(self) -> None:
        uids = await self.fill(3)
        before = await self.read_row()
        await self.set_uid_next(self.work, UID_MAX - 1)
        with self.assertRaises(UidsExhausted):
            await self.store.messages.move(self.inbox, uids, self.work, self.actor)
        with self.assertRaises(NoSuchMailbox):
            await self.store.messages.move(self.inbox, uids, MailboxId(987_654), self.actor)
        self.assertEqual(await self.read_uids(), uids)
        self.assertEqual(await self.read_row(), before)
        self.assertEqual(await self.read_uids("Work"), [])

    async def test_copy_into_a_deleted_mailbox_raises_no_such_mailbox(self) -> None:
        uids = await self.fill(1)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        with self.assertRaises(NoSuchMailbox):
            await self.store.messages.copy(self.inbox, uids, self.work)

    async def test_copying_a_message_adapts_the_letter_case_of_keywords_to_the_target_mailbox(self) -> None:
        await self.fill(1, self.work, keywords=("IMPORTANT",))
        uids = await self.fill(1, keywords=("Important",))
        copied = await self.store.messages.copy(self.inbox, uids, self.work)
        self.assertEqual((await self.read_flags(copied.target_uids[0], "Work"))[1], {"IMPORTANT"})

    # ------------------------------------------------------------ move

    # Covers V12 of docs/develop/test-cases.md.
    async def test_moved_message_is_listed_as_vanished_in_the_source_mailbox_and_new_in_the_target(self) -> None:
        uids = await self.fill(4, flags=FLAGGED)
        source, target = await self.read_row(), await self.read_row("Work")
        moved = await self.store.messages.move(self.inbox, uids[1:3], self.work, self.actor)
        self.assertEqual((tuple(moved.source_uids), tuple(moved.target_uids)), ((2, 3), (1, 2)))
        self.assertEqual(await self.read_uids(), [1, 4])
        left = await self.store.mailboxes.read_changes(self.inbox, source.highest_modseq)
        self.assertEqual((list(left.vanished), list(left.columns.uids)), ([2, 3], []))
        came = await self.store.mailboxes.read_changes(self.work, target.highest_modseq)
        self.assertEqual((list(came.columns.uids), list(came.columns.flags)), ([1, 2], [FLAGGED] * 2))
        self.assertEqual((left.mailbox.messages, came.mailbox.messages), (2, 2))

    # Covers V12 of docs/develop/test-cases.md.
    async def test_moving_messages_into_their_own_mailbox_gives_them_new_uids(self) -> None:
        uids = await self.fill(3, keywords=("Word",))
        size = (await self.read_row()).size
        moved = await self.store.messages.move(self.inbox, uids[:2], self.inbox, self.actor)
        self.assertEqual((tuple(moved.source_uids), tuple(moved.target_uids)), ((1, 2), (4, 5)))
        self.assertEqual(await self.read_uids(), [3, 4, 5])
        row = await self.read_row()
        self.assertEqual((row.messages, row.size, row.uid_next), (3, size, 6))
        self.assertEqual((await self.read_flags(4))[1], {"Word"})

    # Covers V12 of docs/develop/test-cases.md.
    async def test_concurrent_moves_of_one_message_move_it_only_once(self) -> None:
        uids = await self.fill(3)
        sent = (await self.read_row("Sent")).id
        results = await gather(
            [self.store.messages.move(self.inbox, uids, target, self.actor) for target in (self.work, sent)]
        )
        self.assertEqual(sorted(source for done in results for source in done.source_uids), uids)
        self.assertEqual(len(await self.read_uids("Work")) + len(await self.read_uids("Sent")), 3)
        self.assertEqual(await self.read_uids(), [])

    async def test_moving_messages_between_two_mailboxes_in_both_directions_does_not_deadlock(self) -> None:
        here, there = await self.fill(5), await self.fill(5, self.work)
        await gather(
            [
                self.store.messages.move(source, [uid], target, self.actor)
                for pair in zip(here, there, strict=True)
                for source, target, uid in ((self.inbox, self.work, pair[0]), (self.work, self.inbox, pair[1]))
            ]
        )
        self.assertEqual((len(await self.read_uids()), len(await self.read_uids("Work"))), (5, 5))

    async def test_moving_nonexistent_uids_leaves_the_mailbox_unchanged(self) -> None:
        before = await self.read_row()
        moved = await self.store.messages.move(self.inbox, [1, 2], self.work, self.actor)
        self.assertEqual(tuple(moved.source_uids), ())
        self.assertEqual(await self.read_row(), before)

    # ------------------------------------------------------------ expunge

    async def test_expunge_removes_only_messages_flagged_deleted(self) -> None:
        uids = await self.fill(4)
        await self.change(uids[1:3], FlagChangeMode.ADD, DELETED)
        before = await self.read_row()
        modseq, gone = await self.store.messages.expunge(self.inbox, None, self.actor)
        self.assertEqual((list(gone), gone.typecode), ([2, 3], "I"))
        self.assertGreater(modseq, before.highest_modseq)
        row = await self.read_row()
        self.assertEqual((row.messages, row.deleted, row.deleted_size, row.uid_next), (2, 0, 0, 5))
        self.assertEqual(row.highest_modseq, modseq)

    async def test_expunge_by_uid_spares_the_other_deleted_messages(self) -> None:
        uids = await self.fill(3, flags=DELETED)
        await self.change(uids[:1], FlagChangeMode.REMOVE, DELETED)
        _, gone = await self.store.messages.expunge(self.inbox, [1, 2, 99], self.actor)
        self.assertEqual(list(gone), [2])
        self.assertEqual(await self.read_uids(), [1, 3])

    async def test_expunge_changes_nothing_if_no_message_has_the_deleted_flag(self) -> None:
        await self.fill(2)
        before = await self.read_row()
        _, gone = await self.store.messages.expunge(self.inbox, None, self.actor)
        self.assertEqual(list(gone), [])
        _, gone = await self.store.messages.expunge(self.inbox, [], self.actor)
        self.assertEqual(list(gone), [])
        self.assertEqual(await self.read_row(), before)

    async def test_concurrent_expunges_report_each_message_once(self) -> None:
        uids = await self.fill(6, flags=DELETED)
        results = await gather([self.store.messages.expunge(self.inbox, None, self.actor) for _ in range(3)])
        self.assertEqual(sorted(uid for _, gone in results for uid in gone), uids)
        changes = await self.store.mailboxes.read_changes(self.inbox, ModSeq(0))
        self.assertEqual(list(changes.vanished), uids)

    async def test_message_can_be_removed_by_uid_even_if_it_is_not_flagged_as_deleted(self) -> None:
        uids = await self.fill(5, flags=SEEN)
        await self.change(uids[:2], FlagChangeMode.ADD, DELETED)
        before = await self.read_row()
        modseq, gone = await self.store.messages.remove(self.inbox, [uids[1], uids[3], 99], self.actor)
        self.assertEqual((list(gone), gone.typecode, modseq), ([2, 4], "I", before.highest_modseq + 1))
        row = await self.read_row()
        self.assertEqual((row.messages, row.deleted, row.highest_modseq), (3, 1, modseq))
        left = sum([(await self.fetch_row(uid, FetchWant.SIZE)).size or 0 for uid in (1, 3, 5)])
        self.assertEqual((row.size, row.uid_next), (left, before.uid_next))
        changes = await self.store.mailboxes.read_changes(self.inbox, before.highest_modseq)
        self.assertEqual(list(changes.vanished), [2, 4])

    async def test_removing_nonexistent_uids_leaves_the_mailbox_unchanged(self) -> None:
        await self.fill(2)
        before = await self.read_row()
        for uids in ([], [7, 8]):
            modseq, gone = await self.store.messages.remove(self.inbox, uids, self.actor)
            self.assertEqual((modseq, list(gone)), (before.highest_modseq, []))
        self.assertEqual(await self.read_row(), before)
        with self.assertRaises(NoSuchMailbox):
            await self.store.messages.remove(MailboxId(987_654), [1], self.actor)

    async def test_expunged_uid_is_never_given_out_again(self) -> None:
        uids = await self.fill(2, flags=DELETED)
        await self.store.messages.expunge(self.inbox, None, self.actor)
        self.assertEqual(await self.fill(1), [uids[-1] + 1])

    async def test_target_mailbox_of_a_copy_or_move_can_be_given_by_name(self) -> None:
        uids = await self.fill(2)
        copied = await self.store.messages.copy(self.inbox, uids[:1], MailboxByName(self.account, "Work"))
        self.assertEqual(
            (copied.mailbox, tuple(copied.source_uids), copied.source_modseq), (self.work, (uids[0],), None)
        )
        moved = await self.store.messages.move(self.inbox, uids[1:], MailboxByName(self.account, "Work"), self.actor)
        inbox = await self.store.mailboxes.find(self.account, "INBOX")
        self.assertEqual((moved.mailbox, moved.source_modseq), (self.work, inbox.highest_modseq))
        for name in ("work", "Elsewhere"):
            with self.assertRaises(NoSuchMailbox):
                await self.store.messages.copy(self.inbox, uids[:1], MailboxByName(self.account, name))
