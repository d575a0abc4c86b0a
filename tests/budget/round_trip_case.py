"""The base of tests that limit the round trips of IMAP commands."""

from collections.abc import Sequence

from tests.budget.counting import CountedTests, CountingImapClient
from tests.dialogs.script import make_numbered_message


def append(number: int, mailbox: str) -> str:
    """Return the text of an APPEND command."""
    mail = make_numbered_message(number).decode()
    return f"APPEND {mailbox} (\\Seen) {{{len(mail)}+}}\r\n{mail}"


class BudgetTests(CountedTests):
    """Base class: compares the round trips of commands with their budgets."""

    async def assert_round_trips(self, client: CountingImapClient, budgets: Sequence[tuple[int, str]]) -> None:
        """Send commands in their order; each takes exactly its number of round trips."""
        taken = [(await client.cost(command), command) for _, command in budgets]
        self.assertEqual(taken, list(budgets))
