"""Work for a client stops when the client has gone."""

from base64 import b64encode

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.protocol import connectionDone
from twisted.trial.unittest import SynchronousTestCase

from sora.self_service.client_presence import ClientPresence, run_while_present
from sora.servers.webmail.responder import SIGN_IN_PATH
from tests.unit.servers.admin_api.api_case import request
from tests.unit.servers.user_api.user_api_case import ANN, PASSWORD
from tests.unit.servers.webmail.sign_in_case import SignInTestCase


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


class AbandonedSignInTests(SignInTestCase):
    def assert_hash_is_given_up(self, sent: bytes) -> None:
        self.hashing.held = True
        protocol, _ = self.connect()
        protocol.dataReceived(sent)
        [requester] = self.hashing.requesters.values()
        self.assertTrue(requester.is_wanted())
        protocol.connectionLost(connectionDone)
        self.assertFalse(requester.is_wanted())
        self.hashing.release()
        self.assertEqual(self.successResultOf(self.services.sessions.list_sessions(self.ids[ANN])), [])

    def test_user_api_needs_no_hash_for_a_client_that_has_left(self) -> None:
        body = {"email": ANN, "password": PASSWORD}
        self.assert_hash_is_given_up(request("POST", "/user/v1/auth/login", body, key=None))

    def test_page_needs_no_hash_for_a_client_that_has_left(self) -> None:
        body = {"address": ANN, "password": PASSWORD}
        self.assert_hash_is_given_up(request("POST", SIGN_IN_PATH, body, key=None, headers=self._make_headers()))

    def test_jmap_needs_no_hash_for_a_client_that_has_left(self) -> None:
        headers = {"Authorization": "Basic " + b64encode(f"{ANN}:{PASSWORD}".encode()).decode()}
        self.assert_hash_is_given_up(request("GET", "/.well-known/jmap", key=None, headers=headers))
