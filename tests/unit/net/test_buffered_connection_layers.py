"""Tests of starting compression (with its limits, L9) and TLS (T1) in the middle of a conversation."""

import zlib
from typing import Any, cast

from twisted.internet.error import ConnectionDone
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from sora.core import limits
from sora.net.buffered_connection import BufferedConnection
from sora.net.timer_wheel import TimerWheel
from sora.net.tls import ServerCertificates


class Lines(BufferedConnection[bytes]):
    """Takes lines: `compress`, `plain`, `tls`; each is answered with its length. Counts what it is fed."""

    def __init__(self, wheel: TimerWheel) -> None:
        super().__init__(wheel)
        self.held = b""
        self.fed = 0
        self.largest = 0
        self.reason = ""

    def feed(self, data: bytes) -> list[bytes]:
        self.fed += len(data)
        self.largest = max(self.largest, len(data))
        *lines, self.held = (self.held + data).split(b"\n")
        if len(self.held) > 100:
            self.held = b""
        return lines

    async def converse(self) -> None:
        while True:
            line = await self.receive()
            self.send(b"%d\n" % len(line))
            if line == b"compress":
                self.start_compression()
            elif line == b"plain":
                self.stop_compression()
            elif line == b"tls":
                self.switch_to_tls(cast(ServerCertificates, self))

    def handle_bad_compression(self, reason: str) -> None:
        self.reason = reason


class Transport(StringTransport):
    """Remembers that TLS began."""

    tls: Any = None

    def startTLS(self, certificates: Any) -> None:  # noqa: N802
        self.tls = certificates

    def abortConnection(self) -> None:  # noqa: N802
        self.loseConnection()


def deflated(data: bytes) -> bytes:
    """Compress as a client does."""
    stream = zlib.compressobj(9, zlib.DEFLATED, -15)
    return stream.compress(data) + stream.flush(zlib.Z_SYNC_FLUSH)


class LayersTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.lines = Lines(TimerWheel(self.clock))
        self.transport = Transport()
        self.lines.makeConnection(self.transport)
        self.addCleanup(self.lines.connectionLost, Failure(ConnectionDone()))

    def begin(self) -> None:
        """Begin compression."""
        self.lines.dataReceived(b"compress\n")
        self.assertEqual(self.transport.value(), b"8\n")
        self.transport.clear()

    def test_compressed_connection_answers_pipelined_commands_with_one_deflate_flush(self) -> None:
        self.begin()
        self.lines.dataReceived(deflated(b"one\nthree\n"))
        peer = zlib.decompressobj(-15)
        self.assertEqual(peer.decompress(self.transport.value()), b"3\n5\n")
        self.assertEqual(self.transport.value().count(b"\x00\x00\xff\xff"), 1)

    # Covers L9 of docs/develop/test-cases.md.
    def test_highly_compressed_input_is_inflated_in_bounded_pieces(self) -> None:
        self.begin()
        self.lines.wheel.now = lambda: 0.0  # type: ignore[method-assign]
        self.lines.dataReceived(deflated(bytes(3_000_000) + b"\n"))
        self.assertLessEqual(self.lines.largest, limits.INFLATE_PIECE_MAX)
        self.assertGreaterEqual(self.lines.fed, 3_000_000)

    # Covers L9 of docs/develop/test-cases.md.
    def test_deflate_stream_over_its_size_limit_closes_the_connection(self) -> None:
        self.begin()
        self.lines._unpacker._budget = 1_000_000  # type: ignore[union-attr]
        self.lines.dataReceived(deflated(bytes(50_000_000)))
        self.clock.pump([0.0] * 2_000)
        self.assertIn("too large", self.lines.reason)
        self.assertTrue(self.transport.disconnecting)
        self.assertLess(self.lines.fed, 1_000_000 + 60_000 * limits.INFLATE_RATIO_MAX)

    # Covers L9 of docs/develop/test-cases.md.
    def test_invalid_deflate_stream_closes_the_connection(self) -> None:
        self.begin()
        self.lines.dataReceived(b"this is plain text\n")
        self.assertIn("not a valid DEFLATE stream", self.lines.reason)
        self.assertTrue(self.transport.disconnecting)

    def test_connection_reads_compressed_and_then_uncompressed_data_from_one_tcp_segment(self) -> None:
        self.begin()
        self.lines.dataReceived(deflated(b"plain\n") + b"four\n")
        answer = zlib.decompressobj(-15).decompress(self.transport.value().partition(b"\x00\x00\xff\xff")[0])
        self.assertEqual(answer, b"5\n")
        self.assertTrue(self.transport.value().endswith(b"\xff4\n"))

    # Covers T1 of docs/develop/test-cases.md.
    def test_input_buffered_before_starttls_is_discarded(self) -> None:
        self.lines.dataReceived(b"tls\nsecret\nmore\n")
        self.assertIs(self.transport.tls, self.lines)
        self.assertEqual(self.transport.value(), b"3\n")
