"""Work for a client stops when the client has gone."""

from twisted.internet.defer import CancelledError, Deferred
from twisted.trial.unittest import SynchronousTestCase

from sora.servers.http.exchange import ClientPresence, run_while_present


async def wait_for_ever() -> None:
    await Deferred()


class ClientPresenceTests(SynchronousTestCase):
    def test_running_and_later_work_is_cancelled_when_the_client_leaves(self) -> None:
        client = ClientPresence()
        running = Deferred.fromCoroutine(run_while_present(client, wait_for_ever()))
        self.assertNoResult(running)
        client.leave()
        self.failureResultOf(running, CancelledError)
        self.failureResultOf(Deferred.fromCoroutine(run_while_present(client, wait_for_ever())), CancelledError)
