"""U7: a live migration between Dovecot and sora loses nothing, however often it is killed."""

import random
from functools import partial

from tests.integration.clients.moving import TO_DOVECOT, TO_SORA, MovingTests
from tests.integration.serving import in_thread
from tests.support.long import choose_size, long_test

ROUNDS = choose_size(usual=1, full=3)


@long_test
class KilledMoveTests(MovingTests):
    """Repeated migrations to sora and back."""

    timeout = 3600

    async def _migrate_until_timeout(self, options: tuple[str, ...], limit: float) -> int | None:
        code: int | None = await in_thread(partial(self.migrate, *options, limit=limit))
        return code

    # Covers U4 of docs/develop/test-cases.md.
    async def test_dovecot_migration_loses_no_mail_if_it_is_killed_and_resumed(self) -> None:
        chance = random.Random(7)
        sender, reader = await self.start_workers()
        killed = 0
        for _ in range(ROUNDS):
            for options in (TO_SORA, TO_DOVECOT):
                limit = 0.5
                while (code := await self._migrate_until_timeout(options, limit * chance.uniform(0.5, 1.5))) is None:
                    self.assertEqual((sender.problems, reader.problems), ([], []), self.said)
                    killed += 1
                    limit *= 1.3
                self.assertEqual(code, 0, self.said)
        self.assertGreater(killed, ROUNDS, "nobody was killed")
        await self.assert_nothing_lost(sender, reader)
