"""The budget of function calls for one query, from the caller to the result, without PostgreSQL and libpq."""

import select
from typing import Final

from sora.aio import start
from sora.storage.postgres.connection.adapter import Rows
from sora.storage.postgres.connection.statement import SqlStatement
from tests.budget.call_counting import TOLERANCE, count_calls
from tests.integration.database import DatabaseTests

CALLS: Final = 80
_ASKED: Final = SqlStatement("SELECT %(one)s::int AS one, %(two)s::text AS two")


class QueryTests(DatabaseTests):
    async def test_database_client_does_not_make_too_many_python_function_calls_per_query(self) -> None:
        parameters = {"one": 1, "two": "x"}
        answers: list[Rows] = []

        async def ask() -> None:
            answers.append(await self.store.database.fetch(_ASKED, parameters))

        for _ in range(2):
            await ask()
        calls = count_calls(lambda: start(ask()))
        (connection,) = (one for one in self.store.pool.connections if one.is_busy)
        self.assertEqual(select.select([connection], [], [], 10)[0], [connection])
        calls += count_calls(connection.doRead)
        self.assertEqual(answers, [[(1, "x")]] * 3)
        self.assertLess(calls, CALLS * TOLERANCE, f"counted {calls}")
