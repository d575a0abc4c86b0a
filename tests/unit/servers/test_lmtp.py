"""Tests of LMTP connections: admission, timeouts, memory limits, disconnects during delivery and shutdown."""

from collections.abc import Sequence
from typing import Any

import attrs
from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.internet.defer import Deferred, succeed
from twisted.internet.error import ConnectionLost
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from sora.core.errors import NoSuchAccount, OverQuota, SoraError
from sora.core.ids import AccountId, MailboxId, ModSeq, Uid
from sora.mail.delivery.admission_tracer import AdmissionTracer
from sora.mail.filing_decision import DeliveryEnvelope, DeliveryOutcome, DeliveryTarget
from sora.net.connection_limits import ConnectionLimits
from sora.net.timer_wheel import TimerWheel
from sora.servers.lmtp import IDLE_TIMEOUT, PRIVATE_NETWORKS, LmtpFactory, LmtpProtocol, LmtpServices
from sora.storage.interfaces.accounts import AccountStatus, RecipientRow
from sora.storage.interfaces.deliveries import Delivery
from sora.storage.interfaces.model import InsertedMessage
from sora.storage.transfers.budget import MessageMemory
from sora.storage.transfers.spool import SpoolFile

BEGIN = b"LHLO client.example\r\nMAIL FROM:<s@example.net>\r\n"


class FakeDeliverer:
    """Accepts every recipient that does not begin with `no`; stores nothing; waits for `gate` if it is set."""

    def __init__(self) -> None:
        self.batches: list[list[str]] = []
        self.delivered: list[tuple[DeliveryEnvelope, list[str], bytes]] = []
        self.answers: list[DeliveryOutcome] = []
        self.gate: Deferred[None] | None = None

    async def resolve(self, written: Sequence[str]) -> list[DeliveryTarget | SoraError]:
        self.batches.append(list(written))
        return [self._target(one) for one in written]

    def _target(self, one: str) -> DeliveryTarget | SoraError:
        if one.startswith("no"):
            return NoSuchAccount("no such user here")
        return DeliveryTarget(one, one, None, RecipientRow(AccountId(1), one, AccountStatus.ACTIVE, MailboxId(1)))

    async def deliver(
        self, envelope: DeliveryEnvelope, targets: Sequence[DeliveryTarget], raw: bytes
    ) -> list[DeliveryOutcome]:
        if self.gate is not None:
            await self.gate
        self.delivered.append((envelope, [target.envelope_recipient for target in targets], raw))
        return self.answers or [InsertedMessage(1, Uid(5), ModSeq(1), MailboxId(1)) for _ in targets]


class LmtpCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.deliveries = FakeDeliverer()
        self.services = LmtpServices(
            deliverer=self.deliveries,
            hostname="mx.example.org",
            connection_limits=ConnectionLimits(
                protocol="lmtp",
                wheel=TimerWheel(self.clock),
                idle_timeout=IDLE_TIMEOUT,
                allowed_networks=PRIVATE_NETWORKS,
                max_connections=3,
            ),
            max_message_size=1500,
        )
        self.factory = LmtpFactory(self.services)

    def connect(self, peer: Any = None, factory: LmtpFactory | None = None) -> tuple[LmtpProtocol, StringTransport]:
        protocol = (factory or self.factory).buildProtocol(None)
        transport = StringTransport(peerAddress=peer or IPv4Address("TCP", "127.0.0.1", 1))
        protocol.makeConnection(transport)
        self.addCleanup(lambda: protocol.lost or protocol.connectionLost(Failure(ConnectionLost())))
        return protocol, transport

    def elsewhere(self, **changes: Any) -> LmtpFactory:
        """Return a server with other connection limits."""
        return LmtpFactory(
            attrs.evolve(self.services, connection_limits=attrs.evolve(self.services.connection_limits, **changes))
        )

    def lose(self, protocol: LmtpProtocol) -> None:
        protocol.connectionLost(Failure(ConnectionLost()))

    def talk(self, connection: tuple[LmtpProtocol, StringTransport], data: bytes) -> list[str]:
        protocol, transport = connection
        transport.clear()
        protocol.dataReceived(data)
        return [line[:9] for line in transport.value().decode().splitlines()]


class AdmissionTests(LmtpCase):
    # Covers P6 of docs/develop/test-cases.md.
    def test_lmtp_admits_clients_from_private_networks_and_answers_554_to_others(self) -> None:
        for kind, host, welcome in (
            (IPv4Address, "127.0.0.1", True),
            (IPv4Address, "10.1.2.3", True),
            (IPv4Address, "172.31.0.1", True),
            (IPv4Address, "172.32.0.1", False),
            (IPv4Address, "192.0.2.1", False),
            (IPv6Address, "::1", True),
            (IPv6Address, "::ffff:192.168.1.1", True),
            (IPv6Address, "::ffff:192.0.2.1", False),
            (IPv6Address, "fd00::1", True),
            (IPv6Address, "2001:db8::1", False),
        ):
            protocol, transport = self.connect(kind("TCP", host, 1))
            self.assertTrue(transport.value().startswith(b"220 " if welcome else b"554 5.7.1"), host)
            self.assertEqual(transport.disconnecting, not welcome, host)
            self.lose(protocol)

    def test_lmtp_admits_a_client_on_a_unix_socket(self) -> None:
        _, transport = self.connect(UNIXAddress(None))
        self.assertTrue(transport.value().startswith(b"220 "))

    def test_lmtp_accepts_only_the_configured_networks_if_any_are_set(self) -> None:
        from ipaddress import ip_network

        factory = self.elsewhere(allowed_networks=[ip_network("192.0.2.0/24")])
        self.assertTrue(self.connect(factory=factory)[1].value().startswith(b"554"))
        outside = IPv4Address("TCP", "192.0.2.9", 1)
        self.assertTrue(self.connect(outside, factory)[1].value().startswith(b"220"))

    def test_lmtp_connection_over_the_limit_gets_421_until_another_closes(self) -> None:
        first = [self.connect() for _ in range(3)]
        _, fourth = self.connect()
        self.assertTrue(fourth.value().startswith(b"421 4.3.2"))
        for protocol, _ in first:
            self.lose(protocol)
        self.assertEqual((len(self.factory.connections), self.services.connection_limits.connection_count), (1, 0))
        self.assertTrue(self.connect()[1].value().startswith(b"220"))

    def test_lmtp_connection_over_the_per_ip_limit_gets_421(self) -> None:
        factory = self.elsewhere(max_connections_per_ip=1)
        self.assertTrue(self.connect(factory=factory)[1].value().startswith(b"220"))
        self.assertTrue(self.connect(factory=factory)[1].value().startswith(b"421 4.7.0"))
        elsewhere = IPv4Address("TCP", "10.1.2.3", 1)
        self.assertTrue(self.connect(elsewhere, factory)[1].value().startswith(b"220"))


class TransactionTests(LmtpCase):
    def test_unknown_recipient_is_recorded_in_the_trace_with_its_sender(self) -> None:
        records: list[Delivery] = []
        tracer = AdmissionTracer(lambda some: succeed(records.extend(some)), self.clock, refusals_max=100)
        connection = self.connect(factory=LmtpFactory(attrs.evolve(self.services, tracer=tracer)))
        self.talk(connection, BEGIN + b"RCPT TO:<a@b.c>\r\nRCPT TO:<no+x@B.c>\r\n")
        self.clock.advance(1)
        self.assertEqual([(one.sender, one.address) for one in records], [("s@example.net", "no@b.c")])

    def test_pipelined_lmtp_recipients_are_looked_up_in_one_batch_and_answered_in_order(self) -> None:
        connection = self.connect()
        lines = self.talk(
            connection,
            BEGIN + b"RCPT TO:<a@b.c>\r\nRCPT TO:<no@b.c>\r\nRCPT TO:<>\r\nRCPT TO:<d@b.c>\r\nDATA\r\n",
        )
        self.assertEqual(lines[-5:], ["250 2.1.5", "550 5.1.1", "553 5.1.3", "250 2.1.5", "354 end w"])
        self.assertEqual(self.deliveries.batches, [["a@b.c", "no@b.c", "d@b.c"]])
        self.deliveries.answers = [OverQuota("full"), InsertedMessage(1, Uid(5), ModSeq(1), MailboxId(1))]
        self.assertEqual(self.talk(connection, b"x\r\n.\r\n"), ["452 4.2.2", "250 2.1.5"])
        envelope, targets, raw = self.deliveries.delivered[0]
        self.assertEqual(envelope, DeliveryEnvelope("s@example.net", "client.example", "127.0.0.1", "LMTP"))
        self.assertEqual((targets, raw), (["a@b.c", "d@b.c"], b"x\r\n"))

    def test_lmtp_replies_are_the_same_if_input_arrives_one_octet_at_a_time(self) -> None:
        stream = BEGIN + b"RCPT TO:<a@b.c>\r\nDATA\r\nx\r\n.\r\nNOOP\r\n" + BEGIN[21:] + b"RCPT TO:<a@b.c>\r\n"
        stream += b"BDAT 3\r\nabcBDAT 0 LAST\r\nQUIT\r\nNOOP\r\n"
        whole, single = self.connect(), self.connect()
        whole[0].dataReceived(stream)
        for octet in stream:
            single[0].dataReceived(bytes([octet]))
        self.assertEqual(whole[1].value(), single[1].value())
        self.assertTrue(whole[1].value().endswith(b"221 2.0.0 mx.example.org closing\r\n"))
        self.assertEqual(len(self.deliveries.delivered), 4)

    def test_lmtp_closes_the_connection_after_too_many_malformed_pipelined_rcpt_commands(self) -> None:
        connection = self.connect()
        lines = self.talk(connection, BEGIN + b"RCPT TO:<a@b.c>\r\n" + b"RCPT x\r\n" * 30 + b"NOOP\r\n")
        self.assertEqual((lines[-1], lines.count("501 5.5.4")), ("421 4.7.0", 20))
        self.assertTrue(connection[1].disconnecting)

    def test_smtputf8_delivery_is_recorded_with_the_protocol_name_utf8lmtp(self) -> None:
        connection = self.connect()
        self.talk(connection, b"LHLO c\r\nMAIL FROM:<> SMTPUTF8\r\nRCPT TO:<a@b.c>\r\nDATA\r\nx\r\n.\r\n")
        self.assertEqual(self.deliveries.delivered[0][0].protocol, "UTF8LMTP")

    # Covers P10 of docs/develop/test-cases.md.
    def test_lmtp_answers_an_internal_error_with_421_and_closes_the_connection(self) -> None:
        async def bug(_: Any) -> Any:
            raise ZeroDivisionError

        self.patch(self.deliveries, "resolve", bug)
        connection = self.connect()
        self.assertEqual(self.talk(connection, BEGIN + b"RCPT TO:<a@b.c>\r\n")[-1], "421 4.3.0")
        self.assertTrue(connection[1].disconnecting)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_lmtp_stops_reading_from_the_client_while_a_delivery_runs(self) -> None:
        self.deliveries.gate = Deferred()
        protocol, transport = self.connect()
        protocol.dataReceived(BEGIN + b"RCPT TO:<a@b.c>\r\nDATA\r\nx\r\n.\r\n")
        self.assertEqual(transport.producerState, "paused")
        self.deliveries.gate.callback(None)
        self.assertEqual(transport.producerState, "producing")


class DisconnectTests(LmtpCase):
    def test_lmtp_finishes_a_delivery_even_if_the_client_disconnects(self) -> None:
        self.deliveries.gate = Deferred()
        protocol, _ = self.connect()
        protocol.dataReceived(BEGIN + b"RCPT TO:<a@b.c>\r\nDATA\r\nx\r\n.\r\n")
        self.lose(protocol)
        self.deliveries.gate.callback(None)
        self.assertEqual(len(self.deliveries.delivered), 1)

    def test_lmtp_discards_a_partial_message_when_the_client_disconnects(self) -> None:
        protocol, _ = self.connect()
        protocol.dataReceived(BEGIN + b"RCPT TO:<a@b.c>\r\nDATA\r\n" + b"x" * 500)
        self.lose(protocol)
        self.assertEqual(self.deliveries.delivered, [])


class LargeMessageTests(LmtpCase):
    MESSAGE = b"".join(b"line %d\r\n" % number for number in range(60_000))
    ENVELOPE = BEGIN + b"RCPT TO:<a@b.c>\r\nRCPT TO:<d@b.c>\r\n"

    def setUp(self) -> None:
        super().setUp()
        self.memory = MessageMemory(1_000_000)
        self.factory = LmtpFactory(attrs.evolve(self.services, memory=self.memory, max_message_size=1_000_000))

    def send(self, data: bytes) -> tuple[LmtpProtocol, StringTransport]:
        protocol, transport = self.connect()
        for start in range(0, len(data), 50_001):
            protocol.dataReceived(data[start : start + 50_001])
        return protocol, transport

    def assert_delivered(self, *messages: bytes) -> None:
        self.assertTrue([raw for _, _, raw in self.deliveries.delivered] == list(messages))
        self.assertEqual((self.memory.octets, self.memory.spool.block_count), (0, 0))

    def test_large_messages_wait_for_memory_while_a_small_one_passes(self) -> None:
        self.memory.acquire(1_000_000)
        waiting = [self.send(self.ENVELOPE + b"DATA\r\n" + self.MESSAGE + b".\r\n") for _ in range(2)]
        self.send(self.ENVELOPE + b"DATA\r\nx\r\n.\r\n")
        self.memory.release(1_000_000)
        self.assert_delivered(b"x\r\n", self.MESSAGE, self.MESSAGE)
        self.assertEqual([transport.value().count(b"> stored") for _, transport in waiting], [2, 2])

    def test_large_and_small_bdat_chunks_keep_their_order(self) -> None:
        chunks = [b"a", self.MESSAGE, *[b"%999d" % number for number in range(150)]]
        commands = b"".join(b"BDAT %d\r\n%bNOOP\r\n" % (len(chunk), chunk) for chunk in chunks)
        self.send(self.ENVELOPE + commands + b"BDAT 1 LAST\r\nz")
        self.assert_delivered(b"".join(chunks) + b"z")

    def test_nothing_of_an_abandoned_message_gets_into_the_next(self) -> None:
        chunk = b"BDAT %d\r\n%b" % (len(self.MESSAGE), self.MESSAGE)
        for abandoned in (
            chunk + self.ENVELOPE,
            BEGIN + chunk + b"RCPT TO:<a@b.c>\r\n",
            self.ENVELOPE + chunk + b"RSET\r\n" + self.ENVELOPE,
            self.ENVELOPE + b"DATA\r\n" + 2 * self.MESSAGE + b".\r\n" + self.ENVELOPE,
        ):
            self.lose(self.send(abandoned + b"BDAT 1 LAST\r\nz")[0])
        self.assert_delivered(*[b"z"] * 4)

    def test_disconnecting_empties_the_spool(self) -> None:
        protocol, _ = self.send(self.ENVELOPE + b"DATA\r\n" + self.MESSAGE)
        self.assertGreater(self.memory.spool.block_count, 0)
        self.lose(protocol)
        self.assert_delivered()

    def test_each_recipient_gets_452_if_memory_and_disk_are_full(self) -> None:
        self.memory.spool = SpoolFile(free_min=2**62)
        self.memory.octets_max = 100_000
        connection = self.send(self.ENVELOPE + b"DATA\r\n" + self.MESSAGE)
        self.assertEqual(self.talk(connection, b".\r\n"), ["452 4.3.1"] * 2)
        self.assert_delivered()


# Covers L1 of docs/develop/test-cases.md.
class LimitTests(LmtpCase):
    """L1 for LMTP: limits on the memory and the time that a peer can use."""

    def test_lmtp_does_not_buffer_an_endless_command_line(self) -> None:
        protocol, _ = self.connect()
        for _ in range(100):
            protocol.dataReceived(b"x" * 1000)
        self.assertLessEqual(protocol._core.held_octets, 4096)

    def test_idle_lmtp_client_gets_421_after_five_minutes(self) -> None:
        protocol, transport = self.connect()
        protocol.dataReceived(b"NOOP\r\n")
        self.clock.pump([1.0] * 295)
        self.assertFalse(transport.disconnecting)
        protocol.dataReceived(b"NOOP\r\n")
        self.clock.pump([1.0] * 295)
        self.assertFalse(transport.disconnecting)
        self.clock.pump([1.0] * 10)
        self.assertTrue(transport.disconnecting)
        self.assertTrue(transport.value().endswith(b"421 4.4.2 idle for too long\r\n"))

    def test_lmtp_server_aborts_the_connection_of_an_idle_client(self) -> None:
        _, transport = self.connect()
        aborted: list[bool] = []
        transport.abortConnection = lambda: aborted.append(True)  # type: ignore[method-assign]
        self.clock.pump([1.0] * 330)
        self.assertEqual(aborted, [True])

    def test_slow_delivery_does_not_trigger_the_lmtp_idle_timeout(self) -> None:
        self.deliveries.gate = Deferred()
        protocol, transport = self.connect()
        protocol.dataReceived(BEGIN + b"RCPT TO:<a@b.c>\r\nDATA\r\nx\r\n.\r\n")
        self.clock.pump([1.0] * 400)
        self.assertFalse(transport.disconnecting)
        self.deliveries.gate.callback(None)
        self.assertTrue(transport.value().endswith(b"stored\r\n"))


class StopTests(LmtpCase):
    def test_lmtp_shutdown_closes_idle_connections_and_lets_a_transaction_finish(self) -> None:
        idle, busy = self.connect(), self.connect()
        self.talk(busy, BEGIN + b"RCPT TO:<a@b.c>\r\nDATA\r\nx\r\n")
        done = self.factory.drain()
        self.assertTrue(idle[1].value().endswith(b"421 4.3.2 shutting down\r\n"))
        self.assertTrue(idle[1].disconnecting)
        self.assertFalse(busy[1].disconnecting)
        self.assertEqual(self.talk(busy, b".\r\n"), ["250 2.1.5", "421 4.3.2"])
        self.assertTrue(busy[1].disconnecting)
        self.lose(idle[0])
        self.assertNoResult(done)
        self.lose(busy[0])
        self.successResultOf(done)

    def test_lmtp_shutdown_waits_for_a_delivery_whose_client_disconnected(self) -> None:
        self.deliveries.gate = Deferred()
        protocol, _ = self.connect()
        protocol.dataReceived(BEGIN + b"RCPT TO:<a@b.c>\r\nDATA\r\nx\r\n.\r\n")
        self.lose(protocol)
        done = self.factory.drain()
        self.assertNoResult(done)
        self.deliveries.gate.callback(None)
        self.successResultOf(done)

    def test_lmtp_shutdown_closes_an_unfinished_transaction_after_the_grace_period(self) -> None:
        protocol, transport = self.connect()
        protocol.dataReceived(BEGIN)
        self.factory.drain()
        self.clock.pump([1.0] * 12)
        self.assertTrue(transport.disconnecting)
        self.assertTrue(transport.value().endswith(b"421 4.3.2 shutting down\r\n"))
