"""Case V1 with concurrent sessions: all responses are consistent, and all sessions agree in the end."""

from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora.aio import gather
from tests.dialogs.tracking_sessions import Sessions, TrackingClient
from tests.dialogs.world import TcpDialogServer
from tests.integration.database import DatabaseTests
from tests.support.long import long_test

STEPS = 40


class ConcurrentSessions(Sessions):
    """Sessions that do not wait for each other."""

    async def act(self, tracker: TrackingClient) -> None:
        """Let one session do its steps."""
        for _ in range(STEPS):
            await self.step(tracker)

    async def idle(self, tracker: TrackingClient) -> None:
        """Send NOOP instead of IDLE, because the other sessions are busy with their own commands."""
        await tracker.do("NOOP")


class ConcurrentViewTests(DatabaseTests):
    """Over PostgreSQL and TCP, where the commands of sessions overlap."""

    timeout = 120

    # Covers V1 of docs/develop/test-cases.md.
    @long_test
    async def test_concurrent_imap_sessions_converge_on_the_database_state(self) -> None:
        sessions = ConcurrentSessions(seed=7)
        world = TcpDialogServer(self.store, sessions.dialog(), reactor)
        self.addCleanup(lambda: Deferred.fromCoroutine(world.tear_down()))
        await world.set_up()
        world.listen(world.imap())
        await sessions.begin(world)
        await gather([Deferred.fromCoroutine(sessions.act(tracker)) for tracker in sessions.clients])
        await sessions.check_all_clients()
        self.assertEqual(await self.store.checks.find_contradictions(), [])
        for tracker in sessions.clients:
            await tracker.client.hang_up()
