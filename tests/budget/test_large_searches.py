"""Searches for senders and subjects in a large mailbox need no query of all messages."""

from tests.budget.counting import MESSAGES
from tests.budget.round_trip_case import BudgetTests, append
from tests.support.long import long_test

LARGE = 200_000


class LargeSearchTests(BudgetTests):
    @long_test
    async def test_third_search_for_a_sender_among_200000_messages_reads_only_new_messages(self) -> None:
        client = await self.signed_in("SELECT INBOX")
        count = MESSAGES
        while count < LARGE:
            copied = min(count, LARGE - count, 20_000)
            await client.ask(f"COPY 1:{copied} INBOX")
            count += copied
        for command in ("SEARCH FROM first", "SEARCH FROM second", "STORE 7 +FLAGS.SILENT (\\Deleted)"):
            await client.ask(command)
        await self.assert_round_trips(
            client,
            [
                (0, "SEARCH FROM third"),
                (1, "EXPUNGE"),
                (0, "SEARCH FROM fourth"),
                (1, append(MESSAGES, "INBOX")),
                (1, "SEARCH FROM fifth"),
                (0, "SEARCH FROM sixth"),
            ],
        )
