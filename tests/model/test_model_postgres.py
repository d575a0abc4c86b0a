"""Random actions on two workers with PostgreSQL and TCP, compared with the model (V1, V4, V11).

`make test` runs a few sequences. `SORA_MODEL_GAMES=500 SORA_MODEL_SEED=7` runs more, with another seed.
"""

import os

from twisted.internet import reactor
from twisted.internet.defer import Deferred

from tests.integration.database import DatabaseTests
from tests.model.actions import run_actions
from tests.model.comparison import ModelComparison
from tests.model.run import draw_actions
from tests.model.servers import PostgresServer

SEQUENCE_COUNT = int(os.environ.get("SORA_MODEL_GAMES", "3"))
SEED = int(os.environ.get("SORA_MODEL_SEED", "11"))
ACTION_COUNT = 80


# Covers V1 of docs/develop/test-cases.md.
class WorkersTests(DatabaseTests):
    """The workers share only the database, as two processes do."""

    timeout = 7_200

    async def _run_sequence(self, number: int) -> None:
        await self._set_up()
        server = PostgresServer(self.open, reactor)
        self.addCleanup(lambda: Deferred.fromCoroutine(server.tear_down()))
        await server.set_up()
        comparison = ModelComparison(server)
        await comparison.start()
        try:
            await run_actions(comparison, draw_actions(SEED, number, ACTION_COUNT))
        finally:
            for client in comparison.clients:
                await client.disconnect()

    def setUp(self) -> None:
        """Each test creates its database itself."""


def _add_test(number: int) -> None:
    async def test(self: WorkersTests) -> None:
        await self._run_sequence(number)

    name = f"test_v1_v4_v11_sequence_{number}_of_seed_{SEED}"
    test.__name__ = name
    setattr(WorkersTests, name, test)


for _number in range(SEQUENCE_COUNT):
    _add_test(_number)
