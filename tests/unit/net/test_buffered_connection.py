"""Tests of `BufferedConnection`: one coroutine per connection, flow control, timeouts and closing."""

import math
from itertools import pairwise

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from sora.core import limits
from sora.net.buffered_connection import BufferedConnection
from sora.net.timer_wheel import TimerWheel


class Echo(BufferedConnection[bytes]):
    """Answers each octet; `w` waits for the gate, `q` ends, `x` is a bug."""

    def __init__(self, wheel: TimerWheel) -> None:
        super().__init__(wheel)
        self.gate: Deferred[None] = Deferred()
        self.has_ended = False
        self.seen: list[bytes] = []

    def feed(self, data: bytes) -> list[bytes]:
        return [bytes([octet]) for octet in data]

    async def converse(self) -> None:
        while True:
            event = await self.receive()
            self.seen.append(event)
            if event == b"w":
                await self.gate
            if event == b"q":
                return
            if event == b"x":
                raise ZeroDivisionError
            self.send(event)
            await self.wait_until_drained()

    def handle_internal_error(self, failure: Failure) -> None:
        self.send(b"!")

    def handle_disconnect(self) -> None:
        self.has_ended = True


class Recorder(StringTransport):
    """Counts writes."""

    writes = 0
    aborting = False

    def abortConnection(self) -> None:  # noqa: N802
        self.aborting = True
        super().abortConnection()

    def write(self, data: bytes) -> None:
        self.writes += 1
        super().write(data)


class ConversationTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.wheel = TimerWheel(self.clock)
        self.echo = Echo(self.wheel)
        self.transport = Recorder()
        self.echo.makeConnection(self.transport)

    def lose(self) -> None:
        self.echo.connectionLost(Failure(ConnectionDone()))

    def test_commands_in_one_tcp_segment_are_answered_in_one_write(self) -> None:
        self.echo.dataReceived(b"abc")
        self.assertEqual((self.transport.value(), self.transport.writes), (b"abc", 1))

    def test_connection_stops_reading_until_its_queued_commands_are_processed(self) -> None:
        self.echo.dataReceived(b"awb")
        self.assertEqual(self.transport.producerState, "paused")
        self.assertEqual(self.echo.peek_event(), b"b")
        self.echo.gate.callback(None)
        self.assertEqual(self.transport.producerState, "producing")
        self.assertIsNone(self.echo.peek_event())
        self.assertEqual(self.transport.value(), b"awb")

    def test_connection_pauses_its_commands_while_the_client_reads_too_slowly(self) -> None:
        self.echo.pauseProducing()
        self.echo.dataReceived(b"ab")
        self.assertEqual(self.echo.seen, [b"a"])
        self.echo.resumeProducing()
        self.assertEqual(self.echo.seen, [b"a", b"b"])

    def test_disconnect_cancels_the_coroutine_of_a_connection_even_while_it_is_waiting(self) -> None:
        for octets in (b"", b"w"):
            echo = Echo(self.wheel)
            echo.makeConnection(StringTransport())
            echo.dataReceived(octets)
            echo.connectionLost(Failure(ConnectionDone()))
            self.assertTrue(echo.has_ended)
        slow = Echo(self.wheel)
        slow.makeConnection(StringTransport())
        slow.pauseProducing()
        slow.dataReceived(b"a")
        slow.connectionLost(Failure(ConnectionDone()))
        self.assertTrue(slow.has_ended)

    def test_connection_closes_and_ignores_further_input_when_the_protocol_handler_returns(self) -> None:
        self.echo.dataReceived(b"aqb")
        self.assertTrue(self.transport.disconnecting)
        self.echo.dataReceived(b"c")
        self.assertEqual(self.echo.seen, [b"a", b"q"])
        self.lose()

    def test_internal_error_in_a_handler_is_logged_and_closes_the_connection(self) -> None:
        self.echo.dataReceived(b"x")
        self.assertEqual(self.transport.value(), b"!")
        self.assertTrue(self.transport.disconnecting)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_connection_passes_an_internally_generated_event_to_the_protocol_handler(self) -> None:
        self.echo.push_event(b"p")
        self.assertEqual(self.transport.value(), b"p")

    def test_idle_connection_is_closed_after_its_timeout(self) -> None:
        self.echo.set_timeout(5)
        self.clock.pump([1.0] * 4)
        self.assertFalse(self.transport.disconnecting)
        self.clock.pump([1.0] * 3)
        self.assertTrue(self.transport.disconnecting)
        other = Echo(self.wheel)
        other.makeConnection(StringTransport())
        other.set_timeout(1000)
        other.connectionLost(Failure(ConnectionDone()))
        self.assertIsNone(other.watched_at)

    def test_setting_a_shorter_timeout_on_a_connection_overrides_the_earlier_longer_one(self) -> None:
        self.echo.set_timeout(1000)
        self.echo.set_timeout(2)
        self.clock.pump([1.0] * 4)
        self.assertTrue(self.transport.disconnecting)

    # Covers L10 of docs/develop/test-cases.md.
    def test_connection_is_aborted_if_the_peer_stops_reading(self) -> None:
        self.echo.dataReceived(b"a")
        self.echo.pauseProducing()
        self.echo.dataReceived(b"b")
        self.clock.pump([1.0] * int(limits.SLOW_READER_TIME_MAX - 1))
        self.assertFalse(self.transport.aborting)
        self.clock.pump([1.0] * 3)
        self.assertTrue(self.transport.aborting)

    # Covers L10 of docs/develop/test-cases.md.
    def test_server_does_not_disconnect_a_client_that_reads_slowly_but_steadily(self) -> None:
        for _ in range(5):
            self.echo.pauseProducing()
            self.echo.dataReceived(b"a")
            self.clock.pump([1.0] * int(limits.SLOW_READER_TIME_MAX - 2))
            self.echo.resumeProducing()
        self.assertFalse(self.transport.disconnecting)
        self.assertEqual(self.echo.expires_at, math.inf)

    # Covers L10 of docs/develop/test-cases.md.
    def test_timeout_for_slow_readers_does_not_disconnect_an_idle_client(self) -> None:
        self.echo.dataReceived(b"a")
        self.clock.pump([60.0] * 100)
        self.assertFalse(self.transport.disconnecting)

    # Covers L10 of docs/develop/test-cases.md.
    def test_server_stops_reading_input_while_the_client_does_not_read_its_responses(self) -> None:
        self.echo.pauseProducing()
        self.echo.dataReceived(b"abc")
        self.assertEqual(self.echo.seen, [b"a"])
        self.assertEqual(self.transport.producerState, "paused")
        self.echo.resumeProducing()
        self.assertEqual(self.echo.seen, [b"a", b"b", b"c"])

    # Covers L10 of docs/develop/test-cases.md.
    def test_large_response_is_sent_in_pieces_and_pauses_while_the_client_is_not_reading(self) -> None:
        piece = limits.WRITE_PIECE_MAX
        sent = Deferred.fromCoroutine(self.echo.send_paced(b"x" * (3 * piece + 1)))
        self.successResultOf(sent)
        self.echo.flush()
        self.assertEqual(len(self.transport.value()), 3 * piece + 1)
        self.transport.clear()
        self.echo.pauseProducing()
        sent = Deferred.fromCoroutine(self.echo.send_paced(b"x" * (2 * piece)))
        self.assertNoResult(sent)
        self.assertEqual(len(self.transport.value()), piece)
        self.echo.resumeProducing()
        self.successResultOf(sent)
        self.assertEqual(len(self.transport.value()), 2 * piece)

    def test_connection_is_aborted_if_a_graceful_close_takes_too_long(self) -> None:
        self.echo.dataReceived(b"q")
        self.assertTrue(self.transport.disconnecting)
        self.clock.pump([1.0] * int(limits.LINGER_TIME_MAX - 1))
        self.assertFalse(self.transport.aborting)
        self.clock.pump([1.0] * 3)
        self.assertTrue(self.transport.aborting)

    # Covers L12 of docs/develop/test-cases.md.
    def test_connection_with_many_pipelined_commands_yields_to_other_connections(self) -> None:
        self.echo.dataReceived(b"w")
        # The clock does not move while the coroutine works, unless it works long.
        self.clock.rightNow += 2 * limits.TURN_TIME_MAX
        self.echo.dataReceived(b"a" * 1_000)
        self.echo.gate.callback(None)
        self.assertLess(len(self.echo.seen), 100)
        self.clock.advance(0)
        self.assertEqual(self.echo.seen, [b"w"] + [b"a"] * 1_000)

    # Covers L12 of docs/develop/test-cases.md.
    def test_large_responses_do_not_starve_other_connections(self) -> None:
        def write(data: bytes) -> None:
            # Simulates the time for compression and encryption.
            self.clock.rightNow += limits.TURN_TIME_MAX * 0.75
            Recorder.write(self.transport, data)

        async def answer() -> None:
            for _ in range(100):
                await self.echo.send_paced(b"a" * 50_000)

        def other() -> None:
            turns.append(self.transport.writes)
            if not answered.called:
                self.clock.callLater(0, other)

        self.patch(self.transport, "write", write)
        turns: list[int] = []
        answered = Deferred.fromCoroutine(answer())
        self.clock.callLater(0, other)
        self.clock.advance(0)
        self.assertEqual(len(self.transport.value()), 5_000_000)
        self.assertGreater(len(turns), 20)
        self.assertLessEqual(max(after - before for before, after in pairwise(turns)), 2)

    # Covers L12 of docs/develop/test-cases.md.
    def test_protocol_handler_ends_if_the_client_disconnects_while_the_handler_awaits_its_turn(self) -> None:
        self.echo.dataReceived(b"w")
        self.clock.rightNow += 2 * limits.TURN_TIME_MAX
        self.echo.gate.callback(None)
        self.echo.connectionLost(Failure(ConnectionDone()))
        self.clock.advance(0)
        self.assertTrue(self.echo.has_ended)
        self.assertEqual(self.clock.getDelayedCalls(), [])
