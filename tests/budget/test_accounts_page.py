"""The cost of one page of accounts in a large database: statements, and rows that PostgreSQL reads."""

from typing import Any, Final
from unittest.mock import Mock

from sora.administration.caller import AdministrationCaller
from sora.administration.operations.accounts import Accounts, ListAccounts, list_accounts
from sora.storage.interfaces.api_keys import ApiKey, ApiKeyAccess
from tests.integration.database import DatabaseTests
from tests.support.long import long_test

ACCOUNTS: Final = 5_000
MAILBOXES: Final = 5
"""Mailboxes of each account."""
PAGE: Final = 100
FILL: Final = """
TRUNCATE accounts CASCADE;
INSERT INTO accounts (id) SELECT n FROM generate_series(10001, 10000 + 5000) AS n;
INSERT INTO addresses SELECT 'u' || id || '@d' || id % 10 || '.example', id, true FROM accounts WHERE id > 10000;
INSERT INTO addresses SELECT 'a' || id || '@d' || id % 10 || '.example', id, false FROM accounts WHERE id > 10000;
INSERT INTO mailboxes (account_id, name) SELECT a.id, 'm' || n FROM accounts AS a, generate_series(1, 5) AS n;
ANALYZE;
"""


class AccountsPageTests(DatabaseTests):
    """`GET /accounts` in a database with many accounts."""

    # With one connection, its statistics cover all statements.
    pool_max = 1

    async def _set_up(self) -> None:
        await super()._set_up()
        self.load_rows(FILL)
        # Later tests reuse this database, so its rows and its planner statistics are reset.
        self.addCleanup(self.sql, "TRUNCATE accounts CASCADE; ANALYZE")
        services = Mock(store=self.store, cells=None)
        self.caller = AdministrationCaller(ApiKey(name="panel", access=ApiKeyAccess.READ), "", services)

    async def count_rows_read(self) -> int:
        """Return how many rows have been read so far, by sequential and index scans."""
        await self.flush_statistics()
        [(count,)] = self.sql("SELECT sum(seq_tup_read + idx_tup_fetch)::bigint FROM pg_stat_user_tables")
        return int(count)

    async def measure_page(self, **wanted: Any) -> tuple[Accounts, int, int]:
        """Return a page, the statements that it took, and the rows that were read for it."""
        await list_accounts(self.caller, ListAccounts(**wanted))
        rows, statements = await self.count_rows_read(), self.store.pool.counters.round_trips
        page = await list_accounts(self.caller, ListAccounts(**wanted))
        taken = self.store.pool.counters.round_trips - statements
        return page, taken, await self.count_rows_read() - rows

    @long_test
    async def test_listing_a_page_of_accounts_takes_one_sql_statement_and_reads_few_rows(self) -> None:
        for after in ("", f"u{10_000 + ACCOUNTS - PAGE}"):
            costs = [await self.measure_page(after=after, limit=PAGE) for _ in range(3)]
            self.assertEqual({(len(page.accounts), statements) for page, statements, _ in costs}, {(PAGE, 1)})
            # PostgreSQL may report earlier reads late.
            rows = min(rows for _, _, rows in costs)
            # Each account has two addresses, which are read through two indexes, and its mailboxes.
            self.assertLess(rows, 2 * PAGE * (6 + MAILBOXES), after)
