"""The contract of `MessageStore.store_flags`."""

from sora.aio import gather
from sora.core import limits
from sora.core.errors import LimitReached, NoSuchMailbox
from sora.core.ids import MailboxId
from sora.core.mailbox.flags import ANSWERED, DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.storage.interfaces.model import FlagChange
from tests.contract.base import StoreContract
from tests.contract.mail import new_message


# Covers L14 of docs/develop/test-cases.md.
class FlagsContract(StoreContract):
    """Changes of flags, conditional ones included."""

    async def test_message_flags_can_be_replaced_added_and_removed(self) -> None:
        (uid,) = await self.fill(1, flags=SEEN, keywords=("Old",))
        await self.change([uid], FlagChangeMode.ADD, FLAGGED, ["New"])
        self.assertEqual(await self.read_flags(uid), (SEEN | FLAGGED, {"Old", "New"}))
        await self.change([uid], FlagChangeMode.REMOVE, SEEN, ["old"])
        self.assertEqual(await self.read_flags(uid), (FLAGGED, {"New"}))
        await self.change([uid], FlagChangeMode.REPLACE, ANSWERED, ["Third"])
        self.assertEqual(await self.read_flags(uid), (ANSWERED, {"Third"}))
        await self.change([uid], FlagChangeMode.REPLACE)
        self.assertEqual(await self.read_flags(uid), (0, set()))

    async def test_changing_flags_returns_the_new_flags_and_modseqs(self) -> None:
        first, second, third = await self.fill(3)
        before = (await self.read_row()).highest_modseq
        stored = await self.change([third, first, 99], FlagChangeMode.ADD, SEEN, ["Word"])
        self.assertEqual(list(stored.columns.uids), [first, third])
        self.assertEqual(list(stored.columns.flags), [SEEN, SEEN])
        self.assertEqual(stored.columns.keywords, {first: ("Word",), third: ("Word",)})
        self.assertGreater(stored.modseq, before)
        self.assertEqual(set(stored.columns.modseqs), {stored.modseq})
        self.assertEqual((await self.read_row()).highest_modseq, stored.modseq)
        columns = (await self.open_mailbox()).columns
        self.assertLessEqual(columns.modseqs[list(columns.uids).index(second)], before)

    async def test_changing_flags_of_nonexistent_uids_returns_an_empty_result(self) -> None:
        stored = await self.change([5, 6], FlagChangeMode.ADD, SEEN)
        self.assertEqual((list(stored.columns.uids), stored.refused_uids), ([], ()))

    async def test_imap_store_with_unchangedsince_fails_only_for_messages_with_a_higher_modseq(self) -> None:
        one, two = await self.fill(2)
        since = (await self.read_row()).highest_modseq
        await self.change([two], FlagChangeMode.ADD, FLAGGED)
        stored = await self.change([one, two], FlagChangeMode.ADD, SEEN, unchanged_since=since)
        self.assertEqual((list(stored.columns.uids), stored.refused_uids), ([one], (two,)))
        self.assertEqual(await self.read_flags(two), (FLAGGED, set()))
        self.assertEqual(await self.read_flags(one), (SEEN, set()))

    async def test_storing_the_seen_flag_with_unchangedsince_0_fails_for_every_message(self) -> None:
        uids = await self.fill(2)
        before = (await self.read_row()).highest_modseq
        stored = await self.change(uids, FlagChangeMode.ADD, SEEN, unchanged_since=0)
        self.assertEqual((list(stored.columns.uids), stored.refused_uids), ([], tuple(uids)))
        self.assertEqual((await self.read_row()).highest_modseq, before)

    async def test_imap_store_with_unchangedsince_0_refuses_to_add_a_keyword_that_is_already_set(self) -> None:
        none, other = await self.fill(2, flags=SEEN)
        (there,) = await self.fill(1, keywords=("$mdnsent", "Word"))
        for change, flags, words in (
            (FlagChangeMode.ADD, SEEN, ["$MDNSent"]),
            (FlagChangeMode.REPLACE, 0, ["$MDNSent"]),
            (FlagChangeMode.ADD, 0, []),
        ):
            stored = await self.change([none, other, there], change, flags, words, unchanged_since=0)
            self.assertEqual((list(stored.columns.uids), stored.refused_uids), ([], (none, other, there)))
        stored = await self.change([none, there], FlagChangeMode.ADD, 0, ["Label", "$MDNSent"], unchanged_since=0)
        self.assertEqual((list(stored.columns.uids), stored.refused_uids), ([none], (there,)))
        self.assertEqual(await self.read_flags(none), (SEEN, {"Label", "$mdnsent"}))
        stored = await self.change([none, other], FlagChangeMode.REMOVE, 0, ["$MDNSENT"], unchanged_since=0)
        self.assertEqual((list(stored.columns.uids), stored.refused_uids), ([other], (none,)))

    async def test_storing_unchanged_flags_keeps_the_modseq(self) -> None:
        (uid,) = await self.fill(1, flags=SEEN, keywords=("Word",))
        before = await self.read_row()
        stored = await self.change([uid], FlagChangeMode.ADD, SEEN, ["WORD"])
        self.assertEqual((list(stored.columns.uids), stored.modseq), ([uid], before.highest_modseq))
        self.assertEqual(await self.read_row(), before)

    async def test_several_flag_changes_are_applied_in_order(self) -> None:
        (uid,) = await self.fill(1)
        results = await self.store.messages.store_flags(
            self.inbox,
            [
                FlagChange((uid,), FlagChangeMode.REPLACE, SEEN | FLAGGED, ()),
                FlagChange((uid,), FlagChangeMode.REMOVE, SEEN, ()),
                FlagChange((uid,), FlagChangeMode.ADD, 0, ("Last",)),
            ],
        )
        self.assertEqual(len(results), 3)
        self.assertEqual(await self.read_flags(uid), (FLAGGED, {"Last"}))

    # Covers V10 of docs/develop/test-cases.md.
    async def test_no_flag_is_lost_when_different_flags_are_added_to_a_message_concurrently(self) -> None:
        uids = await self.fill(5)
        words = [f"word{number}" for number in range(10)]
        await gather(
            [
                self.store.messages.store_flags(self.inbox, [FlagChange(tuple(uids), FlagChangeMode.ADD, bit, (word,))])
                for bit, word in zip([SEEN, FLAGGED, ANSWERED, DELETED, 0] * 2, words, strict=True)
            ]
        )
        for uid in uids:
            self.assertEqual(await self.read_flags(uid), (SEEN | FLAGGED | ANSWERED | DELETED, set(words)))
        row = await self.read_row()
        self.assertEqual((row.unseen, row.deleted), (0, 5))

    # Covers V10 of docs/develop/test-cases.md.
    async def test_unchangedsince_lets_only_one_of_two_concurrent_flag_changes_succeed(self) -> None:
        (uid,) = await self.fill(1)
        since = (await self.read_row()).highest_modseq
        results = await gather(
            [
                self.store.messages.store_flags(
                    self.inbox, [FlagChange((uid,), FlagChangeMode.REPLACE, bit, (), since)]
                )
                for bit in (SEEN, FLAGGED)
            ]
        )
        self.assertEqual(sorted(len(one.refused_uids) for (one,) in results), [0, 1])

    async def test_imap_keyword_keeps_its_original_letter_case_when_it_is_set_again_in_upper_case(self) -> None:
        one, two = await self.fill(2)
        await self.change([one], FlagChangeMode.ADD, 0, ["ToDo"])
        stored = await self.change([one, two], FlagChangeMode.ADD, 0, ["TODO"])
        self.assertEqual(stored.columns.keywords, {one: ("ToDo",), two: ("ToDo",)})
        self.assertEqual((await self.read_row()).keywords, ("ToDo",))

    async def test_flag_change_is_refused_entirely_if_it_adds_too_many_keywords(self) -> None:
        (uid,) = await self.fill(1)
        many = [f"k{number}" for number in range(limits.KEYWORDS_PER_MESSAGE_MAX + 1)]
        with self.assertRaises(LimitReached):
            await self.change([uid], FlagChangeMode.ADD, SEEN, many)
        self.assertEqual(await self.read_flags(uid), (0, set()))

    async def test_mailbox_refuses_a_new_keyword_once_it_has_the_maximum_number_of_keywords(self) -> None:
        count = limits.KEYWORDS_MAX // limits.KEYWORDS_PER_MESSAGE_MAX
        uids = await self.fill(count + 1)
        words = [f"k{number}" for number in range(limits.KEYWORDS_MAX + 1)]
        for index in range(count):
            first = index * limits.KEYWORDS_PER_MESSAGE_MAX
            await self.change(
                [uids[index]], FlagChangeMode.ADD, 0, words[first : first + limits.KEYWORDS_PER_MESSAGE_MAX]
            )
        with self.assertRaises(LimitReached):
            await self.change([uids[-1]], FlagChangeMode.ADD, 0, words[-1:])
        await self.change([uids[-1]], FlagChangeMode.ADD, 0, words[:1])

    async def leave_unused_keywords(self) -> None:
        """Bring INBOX to a limit of three keywords, of which its one message has only `Used`."""
        self.patch(limits, "KEYWORDS_MAX", 3)
        (uid,) = await self.fill(1, keywords=("a", "Used", "b"))
        await self.change([uid], FlagChangeMode.REMOVE, 0, ["a", "b"])

    async def test_storing_a_keyword_at_the_limit_forgets_unused_ones(self) -> None:
        await self.leave_unused_keywords()
        await self.change([1], FlagChangeMode.ADD, 0, ["used", "New"])
        self.assertEqual((await self.read_row()).keywords, ("Used", "New"))

    async def test_moving_a_message_at_the_limit_forgets_unused_keywords(self) -> None:
        await self.leave_unused_keywords()
        await self.store.messages.move(
            self.work, await self.fill(1, self.work, keywords=("New",)), self.inbox, self.actor
        )
        self.assertEqual((await self.read_row()).keywords, ("Used", "New"))

    async def test_inserting_at_the_limit_forgets_unused_keywords_but_not_those_of_the_same_call(self) -> None:
        await self.leave_unused_keywords()
        results = await self.store.messages.insert(
            [new_message(self.inbox, keywords=(word,)) for word in ("b", "New", "surplus")]
        )
        self.assertEqual([isinstance(result, LimitReached) for result in results], [False, False, True])
        self.assertEqual((await self.read_row()).keywords, ("Used", "b", "New"))

    async def test_storing_flags_in_a_missing_mailbox_raises_no_such_mailbox(self) -> None:
        with self.assertRaises(NoSuchMailbox):
            await self.change([1], FlagChangeMode.ADD, SEEN, mailbox=MailboxId(987_654))
