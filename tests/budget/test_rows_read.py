"""Rows of `messages` that a refresh reads: they depend on the changes, not on the size of the mailbox."""

from collections.abc import Iterable
from random import Random
from typing import Final

from sora.core.ids import AccountId, ModSeq
from sora.core.mailbox.flags import ANSWERED, FLAGGED, SEEN, FlagChangeMode
from sora.storage.interfaces.model import FlagChange, NewMailbox
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests
from tests.support.long import long_test

MESSAGES: Final = 3_000
SLOTS: Final = 256
"""The changes of a mailbox that `flag_changes` holds."""
NEWEST: Final = 16
"""Rows at the end of the mailbox that each refresh reads to find new messages."""
FILL: Final = f"""
INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, trace)
SELECT mailbox_id, n, body_id, modseq, n, n, now(), size, 0, '' FROM messages, generate_series(2, {MESSAGES}) AS n;
UPDATE mailboxes SET uid_next = {MESSAGES} + 1, messages = {MESSAGES}, unseen = {MESSAGES} WHERE messages > 0;
ANALYZE messages
"""  # noqa: S608
UNRECORDED_CHANGE: Final = """
WITH box AS (
    UPDATE mailboxes SET highest_modseq = highest_modseq + 1, changed_modseq = highest_modseq + 1
     WHERE messages > 0 RETURNING highest_modseq
)
UPDATE messages SET flags = flags # 2, modseq = box.highest_modseq FROM box WHERE uid = %s
"""
"""A change of one message as older programs make it."""


class RowsReadTests(DatabaseTests):
    """A mailbox of 3,000 messages, and a user who has a private \\Seen in it."""

    # With one connection, its statistics cover all statements.
    pool_max = 1

    async def _set_up(self) -> None:
        await super()._set_up()
        self.account = await self.store.accounts.create("anna@example.org", "hash", [NewMailbox("INBOX")])
        self.reader = await self.store.accounts.create("bert@example.org", "hash", [NewMailbox("INBOX")])
        self.inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id
        await self.store.messages.insert([new_message(self.inbox)])
        self.load_rows(FILL)
        self.start = self.read_modseq()

    def read_modseq(self) -> ModSeq:
        return ModSeq(self.sql("SELECT highest_modseq FROM mailboxes WHERE id = %s", (self.inbox,))[0][0])

    async def add_flag(self, uids: Iterable[int], flag: int = FLAGGED, reader: AccountId | None = None) -> None:
        change = FlagChange(tuple(uids), FlagChangeMode.ADD, flag, ())
        await self.store.messages.store_flags(self.inbox, [change], reader=reader)

    async def read_statistic(self, expression: str, table: str = "messages") -> int:
        await self.flush_statistics()
        return int(self.sql(f"SELECT {expression} FROM pg_stat_user_tables WHERE relname = %s", (table,))[0][0])  # noqa: S608

    async def read_changed_uids(self, since: ModSeq, reader: AccountId | None = None) -> list[int]:
        return list((await self.store.mailboxes.read_changes(self.inbox, since, reader=reader)).columns.uids)

    async def assert_cheap_refresh(self, since: ModSeq, uids: list[int], reader: AccountId | None = None) -> None:
        """Both statements for changes return these UIDs and read few rows, also when their plans become generic."""
        before, repetitions = await self.read_statistic("seq_tup_read + idx_tup_fetch"), 7
        for claims in (False, True) * repetitions:
            changes = await self.store.mailboxes.read_changes(self.inbox, since, claim_recent=claims, reader=reader)
            self.assertEqual(list(changes.columns.uids), uids)
        read = await self.read_statistic("seq_tup_read + idx_tup_fetch") - before
        self.assertTrue(len(uids) <= read / (2 * repetitions) <= 2 * len(uids) + NEWEST, read)

    async def test_refreshing_a_cached_mailbox_reads_only_changed_and_new_messages(self) -> None:
        await self.add_flag([2_000])
        await self.store.messages.insert([new_message(self.inbox)])
        middle = self.read_modseq()
        await self.add_flag([1])
        await self.assert_cheap_refresh(self.start, [1, 2_000, MESSAGES + 1])
        await self.assert_cheap_refresh(middle, [1])

    async def test_query_for_mailbox_changes_reads_few_rows_beyond_the_changed_messages(self) -> None:
        uids = list(range(1, MESSAGES, 29))
        await self.add_flag(uids)
        await self.assert_cheap_refresh(self.start, uids)

    async def test_flag_change_on_many_scattered_uids_is_recorded_as_one_uid_range(self) -> None:
        uids = list(range(11, 2_000, 2))
        await self.add_flag(uids)
        self.assertEqual(self.sql("SELECT uids::text FROM flag_changes"), [("{[11,2000)}",)])
        self.assertEqual(await self.read_changed_uids(self.start), uids)

    async def test_database_merges_thousands_of_scattered_flag_changes_into_one_uid_range(self) -> None:
        uids = range(1, 800, 2)
        for mode in (FlagChangeMode.ADD, FlagChangeMode.REMOVE) * 7:
            await self.store.messages.store_flags(self.inbox, [FlagChange(tuple(uids), mode, FLAGGED, ())])
        count_runs, last = "SELECT count(*) FROM find_changed_runs(%s, %s, %s)", self.read_modseq()
        self.assertEqual(self.sql(count_runs, (self.inbox, last - 2, last)), [(len(uids),)])
        self.assertEqual(self.sql(count_runs, (self.inbox, self.start, last)), [(1,)])
        self.assertEqual(await self.read_changed_uids(self.start), list(uids))

    async def test_flag_change_in_a_small_mailbox_is_not_recorded_in_the_table_of_flag_changes(self) -> None:
        self.sql("DELETE FROM messages WHERE uid > 9; UPDATE mailboxes SET messages = 9, unseen = 9 WHERE messages > 0")
        await self.add_flag([2])
        self.assertEqual(self.sql("SELECT count(*) FROM flag_changes"), [(0,)])
        self.assertEqual(await self.read_changed_uids(self.start), [2])

    async def test_query_for_mailbox_changes_reads_only_the_messages_whose_flags_really_changed(self) -> None:
        await self.add_flag(uid for uid in range(1, MESSAGES + 1) if uid not in (5, 2_500))
        since = self.read_modseq()
        await self.add_flag(range(1, MESSAGES + 1))
        await self.assert_cheap_refresh(since, [5, 2_500])

    async def test_database_returns_both_flag_changes_of_a_single_commit(self) -> None:
        change = FlagChange((7,), FlagChangeMode.ADD, SEEN, ()), FlagChange((900,), FlagChangeMode.ADD, 0, ("word",))
        await self.store.messages.store_flags(self.inbox, change)
        await self.assert_cheap_refresh(self.start, [7, 900])

    async def test_query_for_mailbox_changes_includes_the_private_seen_flags_of_only_the_given_user(self) -> None:
        await self.add_flag([10, 20], SEEN, self.reader)
        await self.add_flag([20, 1_500], ANSWERED, self.reader)
        await self.add_flag([2_000])
        await self.assert_cheap_refresh(self.start, [10, 20, 1_500, 2_000], self.reader)
        await self.assert_cheap_refresh(self.start, [20, 1_500, 2_000])

    async def test_database_reports_only_the_affected_message_as_changed_after_two_threads_merge(self) -> None:
        self.sql("SELECT save_thread_links(%s, 0, '{}', '{}', '{40}', '{30}', '{}', '{}', '{}')", (self.account,))
        await self.assert_cheap_refresh(self.start, [40])

    async def test_query_for_changed_messages_finds_a_flag_change_even_if_the_change_log_lacks_it(self) -> None:
        await self.add_flag([1])
        self.sql(UNRECORDED_CHANGE, (2,))
        self.assertEqual(await self.read_changed_uids(self.start), [1, 2])
        since = self.read_modseq()
        await self.add_flag([3])
        self.assertEqual(await self.read_changed_uids(self.start), [1, 2, 3])
        self.assertEqual(await self.read_changed_uids(self.start, self.reader), [1, 2, 3])
        await self.assert_cheap_refresh(since, [3])

    async def test_database_returns_a_flag_change_even_after_the_modseq_jumps_far_ahead(self) -> None:
        await self.add_flag([1])
        since = self.read_modseq()
        self.sql("UPDATE mailboxes SET highest_modseq = highest_modseq + %s", (SLOTS - 1,))
        self.sql(UNRECORDED_CHANGE, (2,))
        self.assertEqual((self.read_modseq() - since, await self.read_changed_uids(since)), (SLOTS, [2]))

    @long_test
    async def test_database_returns_all_flag_changes_even_after_the_change_log_overflows(self) -> None:
        uids = list(range(1, MESSAGES, 10))
        for uid in uids:
            await self.add_flag([uid])
        self.assertEqual(await self.read_changed_uids(self.start), uids)
        await self.assert_cheap_refresh(ModSeq(self.read_modseq() - SLOTS), uids[-SLOTS:])
        self.assertEqual(self.sql("SELECT count(*) FROM flag_changes"), [(SLOTS,)])
        before = await self.read_statistic("n_tup_hot_upd"), await self.read_statistic("n_tup_hot_upd", "flag_changes")
        await self.add_flag([2])
        after = await self.read_statistic("n_tup_hot_upd"), await self.read_statistic("n_tup_hot_upd", "flag_changes")
        self.assertEqual(after, (before[0] + 1, before[1] + 1))

    async def test_query_for_mailbox_changes_reads_few_rows_even_after_a_database_crash(self) -> None:
        await self.add_flag([1])
        self.sql("TRUNCATE unbroken; SELECT begin_epoch_if_needed()")
        await self.add_flag([2])
        await self.assert_cheap_refresh(self.start, [1, 2])

    @long_test
    async def test_database_returns_the_uids_of_all_messages_that_changed_after_a_given_modseq(self) -> None:
        random = Random(1)  # noqa: S311  the changes must be reproducible
        for _ in range(40):
            uids = sorted(random.sample(range(1, MESSAGES + 1), random.choice((1, 1, 5))))
            if random.random() < 0.1:
                self.sql(UNRECORDED_CHANGE, (uids[0],))
            elif random.random() < 0.2:
                await self.store.messages.insert([new_message(self.inbox)])
            else:
                await self.add_flag(uids, random.choice((SEEN, FLAGGED)), random.choice((None, self.reader)))
        for since in map(ModSeq, range(self.start, self.read_modseq() + 1)):
            shared = self.sql("SELECT uid FROM messages WHERE modseq > %s ORDER BY 1", (since,))
            own = self.sql("SELECT uid FROM list_mark_changes(%s, %s, %s)", (self.reader, self.inbox, since))
            self.assertEqual(await self.read_changed_uids(since), [uid for (uid,) in shared])
            self.assertEqual(await self.read_changed_uids(since, self.reader), sorted({uid for (uid,) in shared + own}))
