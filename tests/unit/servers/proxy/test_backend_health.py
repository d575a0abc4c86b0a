"""Tests of the states of backends, and of which sessions a proxy ends. The test plays the network."""

from typing import Any
from unittest.mock import Mock

from twisted.internet.defer import CancelledError, succeed
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransportWithDisconnection
from twisted.trial.unittest import SynchronousTestCase

from sora import aio
from sora.core.limits import BACKEND_SIGN_IN_TIME_MAX
from sora.core.network.origin import ForwardedOrigin
from sora.core.processes.readiness import NodeState, Readiness
from sora.net.outgoing import HostSilent, HostUnreachable
from sora.net.timer_wheel import TimerWheel
from sora.servers.proxy import pool
from sora.servers.proxy.backend import REFUSING_TIME, Backend, BackendState
from sora.servers.proxy.backend_connection import (
    BackendConnection,
    BackendUnavailable,
    NoBackendAvailable,
    make_password_credentials,
)
from sora.servers.proxy.backend_health import BackendHealth
from sora.servers.proxy.imap import ImapProxyConnection
from sora.servers.proxy.imap_dialogue import ImapDialogue

ANNA = "anna@example.org"
HOME, OTHER = "127.0.0.2", "127.0.0.3"
FIREWALLED = "::1"


def make_greeting(state: NodeState = NodeState.READY) -> bytes:
    return b"* OK [CAPABILITY IMAP4rev1] hello%b\r\n" % Readiness(state, "a store is away").format_note().encode()


class SignedInClient:
    """Records how its session ends."""

    ending = ""

    def forward_data(self, data: bytes) -> None:
        """Ignore the backend's output."""

    def handle_backend_lost(self) -> None:
        self.ending = "lost"

    def close_after_move(self) -> None:
        self.ending = "moved"


class BackendHealthTests(SynchronousTestCase):
    latency = 0.0

    def setUp(self) -> None:
        self.clock: Any = Clock()
        self.greetings = {HOME: make_greeting(), OTHER: make_greeting()}
        """By address. Other addresses refuse connections."""
        self.addresses = {"home": HOME, "other": OTHER}
        self.patch(aio, "resolve_host", lambda host, _: succeed(self.addresses[host].split()))
        self.patch(pool, "connect_to_host", self.accept_connection)
        self.home, self.other = (Backend(host=host, port=143, hash_key=host) for host in self.addresses)
        self.pool = pool.BackendPool(
            "imap",
            [self.home, self.other],
            pool.BackendConnectOptions(dialogue=ImapDialogue()),
            wheel=TimerWheel(self.clock),
            reactor=self.clock,
            assignments={ANNA: "home"},
        )
        health = BackendHealth(self.pool, self.clock, interval=3.0)
        health.start()
        self.addCleanup(health.stop)
        self.client: Any = SignedInClient()
        self.link = self.successResultOf(self.connect())
        self.link.start_forwarding(self.client)

    async def accept_connection(self, address: str, port: int, link: BackendConnection, **options: Any) -> None:
        if address == FIREWALLED:
            await aio.sleep(self.clock, options["timeout"])
            raise HostSilent("it does not answer")
        if self.latency:
            await aio.sleep(self.clock, self.latency)
        if address not in self.greetings:
            raise HostUnreachable("Connection refused")
        transport: Any = StringTransportWithDisconnection()
        transport.protocol = link
        transport.unregisterProducer = lambda: None
        link.makeConnection(transport)
        if self.greetings[address]:
            link.dataReceived(self.greetings[address])

    def connect(self) -> Any:
        return aio.start(self.pool.connect_user(ANNA, ForwardedOrigin()))

    def sign_in(self, send_credentials: Any) -> Any:
        """Begin a client's sign-in, in which a function plays the exchange with the backend."""
        client = ImapProxyConnection(Mock(pool=self.pool, dialogue=Mock(send_credentials=send_credentials)))
        client.wheel = self.pool.wheel
        client.transport = Mock()
        self.patch(client, "make_client_origin", ForwardedOrigin)
        return aio.start(client._reach_account(ANNA, make_password_credentials(ANNA, b"secret"), Mock()))

    def wait(self, seconds: float) -> None:
        self.clock.pump([0.5] * int(seconds * 2))

    def assert_routing(self, backend: Backend, ending: str) -> None:
        """Assert where a new session goes, and what has happened to the present one."""
        self.assertEqual((self.pool.order_backends(ANNA)[0].host, self.client.ending), (backend.host, ending))

    def test_node_that_is_not_ready_loses_new_sessions_at_once_and_present_ones_later(self) -> None:
        self.greetings[HOME] = make_greeting(NodeState.DEGRADED)
        self.wait(10)
        self.assert_routing(self.other, "")
        self.assertEqual(self.home.trouble, "a store is away")
        self.wait(2)
        self.assert_routing(self.other, "moved")

    def test_degraded_node_is_preferred_to_an_unready_one(self) -> None:
        self.greetings = {HOME: make_greeting(NodeState.UNREADY), OTHER: make_greeting(NodeState.DEGRADED)}
        self.wait(3)
        self.assert_routing(self.other, "")

    def test_fail_over_that_the_nodes_notice_at_different_times_disconnects_nobody(self) -> None:
        for state, order in ((NodeState.UNREADY, (HOME, OTHER)), (NodeState.READY, (OTHER, HOME))):
            for address in order:
                self.greetings[address] = make_greeting(state)
                self.wait(4)
            self.wait(60)
            self.assert_routing(self.home, "")

    def test_sessions_are_not_moved_to_a_drained_node(self) -> None:
        self.other.is_draining = True
        self.greetings[HOME] = make_greeting(NodeState.UNREADY)
        self.wait(60)
        self.assert_routing(self.home, "")

    def test_hanging_node_loses_waiting_sign_ins_in_10_seconds_and_sessions_in_20(self) -> None:
        self.greetings[HOME] = b""
        waiting = self.connect()
        self.wait(10)
        self.assertIs(self.successResultOf(waiting).backend, self.other)
        self.assert_routing(self.other, "")
        self.wait(10)
        self.assert_routing(self.other, "lost")

    def test_node_that_greets_late_but_answers_its_clients_keeps_them(self) -> None:
        self.greetings[HOME] = b""
        for _ in range(30):
            self.link.dataReceived(b"a OK\r\n")
            self.wait(2)
            self.assert_routing(self.home, "")

    def test_one_late_answer_of_a_busy_node_ends_no_other_sign_in_or_delivery(self) -> None:
        waiting = self.successResultOf(self.connect())
        self.pool.record_failure(self.home, BackendUnavailable("it does not answer", proven=True))
        self.greetings[HOME] = b""
        for _ in range(10):
            self.link.dataReceived(b"a OK\r\n")
            self.wait(2)
        self.assertEqual((waiting in self.home.sessions, self.client.ending), (True, ""))

    def test_sign_in_that_takes_too_long_counts_against_a_node_only_if_it_signs_nobody_in(self) -> None:
        for signs_others_in in (True, False):
            waiting = self.sign_in(lambda link, *_: link.read_line())
            self.wait(BACKEND_SIGN_IN_TIME_MAX - 1)
            if signs_others_in:
                self.successResultOf(self.sign_in(lambda *_: succeed(([], b"OK"))))
            self.wait(3)
            self.assertEqual(self.home.changed_at < 0, signs_others_in)
            waiting.cancel()
            self.failureResultOf(waiting, NoBackendAvailable if signs_others_in else CancelledError)

    def test_node_that_refuses_connections_may_finish_its_sessions(self) -> None:
        del self.greetings[HOME]
        self.wait(60)
        self.assert_routing(self.other, "")

    def test_node_is_found_at_its_new_address_within_10_seconds(self) -> None:
        greeting = self.greetings.pop(HOME)
        self.wait(20)
        self.addresses["home"] = "127.0.0.4"
        self.greetings["127.0.0.4"] = greeting
        self.wait(10)
        self.assertIs(self.home.state, BackendState.SERVES)

    def test_node_whose_first_address_is_silent_is_reached_at_its_second(self) -> None:
        self.addresses["home"] = f"{FIREWALLED} {HOME}"
        self.home.addresses = []
        self.latency = 0.1
        self.wait(60)
        self.assertEqual((self.home.state, self.client.ending), (BackendState.SERVES, ""))

    def test_refusal_of_a_backend_is_reported_although_its_other_address_is_closed(self) -> None:
        self.greetings[HOME] = b"* BYE too many connections\r\n"
        for addresses in ([HOME, "127.0.0.4"], ["127.0.0.4", HOME]):
            self.home.addresses = addresses
            failure = self.failureResultOf(aio.start(self.pool.connect_backend(self.home, ForwardedOrigin())))
            self.assertIn("too many connections", failure.getErrorMessage())

    def test_node_keeps_its_users_while_its_name_cannot_be_resolved(self) -> None:
        self.addresses["home"] = ""
        self.wait(self.pool.connect_options.name_ttl + 20)
        self.assert_routing(self.home, "")

    def test_backend_that_takes_no_passwords_is_unready(self) -> None:
        self.greetings[HOME] = b"* OK [CAPABILITY IMAP4rev1 STARTTLS LOGINDISABLED] hello\r\n"
        self.wait(20)
        self.assert_routing(self.other, "")
        self.assertIn("no passwords", self.home.trouble)

    def test_temporary_errors_for_several_users_take_a_backend_out_for_a_while(self) -> None:
        for user in "abc":
            self.pool.record_refusal(self.home, user, b"NO [UNAVAILABLE] try again")
        self.wait(REFUSING_TIME - 5)
        self.assert_routing(self.other, "")
        self.wait(10)
        self.assertIs(self.home.state, BackendState.SERVES)

    def test_limits_and_the_errors_of_one_user_do_not_count_against_a_backend(self) -> None:
        for user in "abcde":
            self.pool.record_refusal(self.home, ANNA, b"NO [UNAVAILABLE] the account moves")
            self.pool.record_refusal(self.home, user, b"NO [UNAVAILABLE] Maximum number of connections exceeded")
            self.pool.record_refusal(self.home, user, b"452 4.2.2 the mailbox is full")
        self.assert_routing(self.home, "")
