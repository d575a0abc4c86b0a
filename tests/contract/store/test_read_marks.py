"""The contract for the marks of readers with the level "read"."""

from collections.abc import Iterable

from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.core.mailbox.rights import RightsEdit, parse_right_words
from sora.storage.interfaces.grants import ANYONE
from sora.storage.interfaces.model import FlagChange, NewMailbox
from sora.storage.interfaces.recovery import ALL_EXPUNGED
from tests.contract.base import HASH
from tests.contract.store_cases import BlockingStoreCase

BOB, SALES = "bob@example.org", "$sales@example.org"


class ReadMarksTests(BlockingStoreCase):
    """Work has three messages, of which the owner has read the first."""

    async def setUp(self) -> None:
        await super().setUp()
        self.bob = await self.store.accounts.create(BOB, HASH, [NewMailbox("INBOX")])
        await self.fill(3, self.work)
        await self.mark([1], None)

    async def give(
        self, level: str, to: str = BOB, mailbox: MailboxId | None = None, *, negative: bool = False
    ) -> None:
        rights = parse_right_words(level, reader_marks_seen=False)
        await self.store.grants.change_rights(mailbox or self.work, to, RightsEdit.REPLACE, rights, negative=negative)

    async def mark(self, uids: Iterable[int], reader: AccountId | None, *, is_read: bool = True) -> None:
        change = FlagChange(tuple(uids), FlagChangeMode.ADD if is_read else FlagChangeMode.REMOVE, SEEN, ())
        await self.store.messages.store_flags(self.work, [change], reader=reader)

    async def list_read(self, name: str = "Work", reader: AccountId | None = None) -> list[int]:
        opened = await self.store.mailboxes.open(self.account, name, claim_recent=False, reader=reader or self.bob)
        read = [uid for uid, flags in zip(opened.columns.uids, opened.columns.flags, strict=True) if flags & SEEN]
        self.assertEqual(opened.mailbox.unseen, len(opened.columns.uids) - len(read))
        return read

    def count_ranges(self, column: str = "uids") -> int:
        return int(self.store.sql(f"SELECT count(*) FROM private_readers, unnest({column})")[0][0])  # noqa: S608

    async def test_marks_start_as_those_of_the_folder_and_do_not_follow_the_owner(self) -> None:
        await self.give("read")
        await self.mark([2], None)
        await self.fill(1, self.work, flags=SEEN)
        await self.give("read")
        self.assertEqual(await self.list_read(), [1])

    async def test_new_member_and_new_account_start_with_the_marks_of_that_moment(self) -> None:
        await self.store.grants.create_group(SALES)
        await self.give("read", SALES)
        await self.mark([2], None)
        await self.store.grants.set_group_membership(SALES, BOB, member=True)
        await self.give("read", ANYONE)
        await self.mark([3], None)
        carol = await self.store.accounts.create("carol@example.org", HASH, [NewMailbox("INBOX")])
        self.assertEqual((await self.list_read(), await self.list_read(reader=carol)), ([1, 2], [1, 2, 3]))

    async def test_people_of_a_domain_get_the_marks_of_a_share_for_anyone_whenever_it_is_linked(self) -> None:
        zoe = await self.store.accounts.create("zoe@example.net", HASH, [NewMailbox("INBOX")])
        await self.give("read", ANYONE)
        for uid in (2, 3):
            await self.mark([uid], None)
            await self.store.domains.link_domains("example.org", "example.net")
            self.assertEqual(await self.list_read(reader=zoe), list(range(1, uid + 1)))
            await self.store.domains.unlink_domain("example.net")
        self.assertEqual(await self.list_read(), [1])

    async def test_end_of_a_denial_gives_the_marks_of_that_moment(self) -> None:
        await self.give("read")
        await self.give("r", negative=True)
        await self.mark([2], None)
        await self.give("", negative=True)
        self.assertEqual(await self.list_read(), [1, 2])

    async def test_new_level_gives_a_new_modseq_to_exactly_the_messages_that_differ(self) -> None:
        await self.give("read")
        await self.mark([2], self.bob)
        before = (await self.read_row("Work")).highest_modseq
        await self.give("edit")
        self.assertEqual(list((await self.store.mailboxes.read_changes(self.work, before)).columns.uids), [2])

    async def test_mail_from_a_folder_with_edit_keeps_the_mark_that_the_reader_saw_there(self) -> None:
        await self.give("read", mailbox=self.inbox)
        for level, read in (("lr", []), ("edit", [4])):
            await self.give(level)
            await self.store.messages.copy(self.work, [1, 2, 3], self.inbox)
            self.assertEqual(await self.list_read("INBOX"), read)

    async def test_restored_message_keeps_its_mark_although_the_ranges_have_closed_over_it(self) -> None:
        await self.give("read")
        await self.store.messages.remove(self.work, [1, 2], self.actor)
        await self.mark([3], self.bob)
        self.assertEqual(self.count_ranges(), 1)
        await self.store.recoveries.restore(self.work, ALL_EXPUNGED, self.work, limit=9)
        self.assertEqual(await self.list_read(), [3, 4])

    async def test_marks_of_messages_that_are_deleted_around_each_other_stay_apart(self) -> None:
        await self.fill(3, self.work)
        await self.give("read")
        await self.mark([3, 4, 5], self.bob)
        await self.store.messages.remove(self.work, [3], self.actor)
        await self.mark([2, 6], self.bob)
        await self.mark([4], self.bob, is_read=False)
        await self.store.messages.remove(self.work, [1, 6], self.actor)
        await self.mark([2], self.bob, is_read=False)
        await self.mark([4], self.bob)
        await self.store.messages.remove(self.work, [2], self.actor)
        await self.store.messages.remove(self.work, [4, 5], self.actor)
        await self.store.recoveries.restore(self.work, ALL_EXPUNGED, self.inbox, limit=9)
        self.assertEqual(await self.list_read("INBOX"), [1, 3, 4, 5, 6])

    async def test_messages_with_gaps_between_them_leave_one_range_behind(self) -> None:
        left = await self.leave_gaps()
        await self.mark([3], self.bob, is_read=False)
        await self.store.bodies.collect_garbage(grace=-1.0, generation=0.0, limit=500)
        await self.store.messages.move(self.work, left, self.inbox, self.actor)
        self.assertEqual((self.count_ranges("deleted_uids"), len(await self.list_read("INBOX"))), (1, 98))

    async def leave_gaps(self) -> list[int]:
        """Let Bob read every second of 200 messages, and delete the others and the first. Returns the rest."""
        await self.fill(197, self.work)
        await self.give("read")
        await self.mark(range(1, 201, 2), self.bob)
        await self.store.messages.remove(self.work, [1, *range(2, 201, 2)], self.actor)
        self.assertEqual(self.count_ranges(), 100)
        return list(range(3, 201, 2))

    async def test_next_mark_merges_the_ranges_across_deleted_messages(self) -> None:
        left = await self.leave_gaps()
        await self.mark([left.pop()], self.bob, is_read=False)
        self.assertEqual((self.count_ranges(), await self.list_read()), (1, left))

    async def test_collector_merges_the_ranges_and_forgets_the_marks_of_deleted_messages(self) -> None:
        left = await self.leave_gaps()
        await self.store.bodies.collect_garbage(grace=-1.0, generation=0.0, limit=500)
        self.assertEqual((self.count_ranges(), self.count_ranges("deleted_uids"), await self.list_read()), (1, 0, left))

    async def test_modseqs_of_marks_take_a_row_for_64_uids_and_leave_with_the_last_of_them(self) -> None:
        await self.leave_gaps()
        await self.store.messages.remove(self.work, range(1, 130), self.actor)
        self.assertEqual(self.store.sql("SELECT page FROM mark_changes ORDER BY 1"), [(2,), (3,)])

    async def test_marks_from_a_backup_reach_the_reader_with_that_permanent_id(self) -> None:
        await self.give("read")
        await self.mark([3], self.bob)
        marks = await self.store.recoveries.read_marks(self.work, [2, 3])
        await self.fill(3, self.inbox)
        await self.store.recoveries.restore_marks(self.inbox, marks)
        self.assertEqual(await self.list_read("INBOX"), [3])
