"""L1, P6: an unauthenticated client cannot extend its time limit."""

from twisted.trial import unittest

from sora.core import limits
from tests.dialogs.world import MemoryDialogServer
from tests.property import bytes_kept
from tests.support.long import long_test


class UnauthenticatedClientTests(unittest.TestCase):
    """Over transports in memory."""

    async def measure_connected_time(self, line: bytes, every: float) -> float:
        """Return how long an unauthenticated client stays connected while repeating a line, up to 300 s."""
        world = MemoryDialogServer(bytes_kept.SCENE)
        await world.set_up()
        world.factory = world.imap()
        client = await world.connect()
        begun = world.clock.seconds()
        while not await client.closed() and world.clock.seconds() - begun < 300:
            world.advance(every)
            await client.send(line)
        return float(world.clock.seconds() - begun)

    # Covers L1 of docs/develop/test-cases.md.
    @long_test
    async def test_failed_logins_do_not_extend_the_login_timeout(self) -> None:
        for line in (b"a LOGIN demo@example.org wrong\r\n", b"a LOGIN demo@example.org wrong\r\nb NOOP\r\n"):
            self.assertLessEqual(await self.measure_connected_time(line, 20), limits.UNAUTHENTICATED_TIME_MAX + 20)

    # Covers L1 of docs/develop/test-cases.md.
    async def test_valid_command_before_login_does_not_reset_the_error_count(self) -> None:
        self.assertLess(await self.measure_connected_time(b"a NONSENSE\r\nb NOOP\r\n", 1), limits.BAD_COMMANDS_MAX + 2)
