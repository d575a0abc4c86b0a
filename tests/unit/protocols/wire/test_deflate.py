"""Tests of DEFLATE streams: the limits on inflation (L9), chunking and ending compression."""

import tracemalloc
import zlib

from twisted.trial import unittest

from sora.core import limits
from sora.protocols.wire.deflate import DeflatePacker, InflateFailed, InflateUnpacker
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText


def packed(data: bytes, *, flush: int = zlib.Z_SYNC_FLUSH, window: int = -15) -> bytes:
    """Compress as a client does."""
    stream = zlib.compressobj(9, zlib.DEFLATED, window)
    return stream.compress(data) + stream.flush(flush)


def take_all(unpacker: InflateUnpacker) -> bytes:
    """Take everything there is."""
    pieces = []
    while unpacker.has_pending:
        pieces.append(unpacker.take())
    return b"".join(pieces)


class DeflateTests(unittest.SynchronousTestCase):
    """Both directions."""

    def test_decompressing_a_stream_of_many_empty_flushes_takes_linear_time(self) -> None:
        def take(text: str) -> None:
            unpacker = InflateUnpacker()
            unpacker.add(text.encode("latin-1") * 4)
            self.assertEqual(take_all(unpacker), b"")

        self.assertIsNone(measure_growth(take, HostileText("", ("\0\0\0\xff\xff",), "")))

    def test_client_can_decompress_each_compressed_response_without_waiting_for_more(self) -> None:
        packer, peer = DeflatePacker(), zlib.decompressobj(-15)
        for data in (b"* OK one\r\n", b"x" * 300_000, b"", b"* OK two\r\n"):
            self.assertEqual(peer.decompress(packer.pack(data)), data)

    def test_splitting_a_deflate_stream_does_not_change_the_decompressed_octets(self) -> None:
        data = b"".join(b"a%d FETCH %d (FLAGS)\r\n" % (n, n * 7_654_321 % 9**9) for n in range(5_000))
        stream = packed(data)
        for size in (1, 7, 1000, len(stream)):
            unpacker, found = InflateUnpacker(), b""
            for start in range(0, len(stream), size):
                unpacker.add(stream[start : start + size])
                found += take_all(unpacker)
            self.assertEqual(found, data)

    # Covers L9 of docs/develop/test-cases.md.
    def test_decompression_returns_its_output_in_pieces_of_bounded_size(self) -> None:
        unpacker = InflateUnpacker()
        unpacker.add(packed(bytes(10_000_000)))
        total = 0
        while unpacker.has_pending:
            piece = unpacker.take()
            self.assertLessEqual(len(piece), limits.INFLATE_PIECE_MAX)
            total += len(piece)
        self.assertEqual(total, 10_000_000)

    # Covers L9 of docs/develop/test-cases.md.
    def test_decompression_bomb_is_stopped_at_the_size_limit(self) -> None:
        free = 1_000_000
        unpacker, sent, found = InflateUnpacker(free=free), 0, 0
        bomb = packed(bytes(50_000_000))
        self.assertGreater(50_000_000 / len(bomb), 900)
        with self.assertRaises(InflateFailed):
            for start in range(0, len(bomb), 1_000):
                unpacker.add(bomb[start : start + 1_000])
                sent += 1_000
                while unpacker.has_pending:
                    found += len(unpacker.take())
        self.assertLessEqual(found, free + sent * limits.INFLATE_RATIO_MAX)

    def test_ordinary_imap_traffic_stays_below_the_compression_ratio_limit(self) -> None:
        line = b"* 1 FETCH (FLAGS (\\Seen) UID 1234 RFC822.SIZE 5678)\r\n"
        stream = zlib.compressobj(9, zlib.DEFLATED, -15)
        unpacker = InflateUnpacker(free=0)
        for number in range(2_000):
            sent = b"%d %b" % (number * 7919, line)
            unpacker.add(stream.compress(sent) + stream.flush(zlib.Z_SYNC_FLUSH))
            self.assertEqual(take_all(unpacker), sent)

    def test_compression_of_an_imap_session_uses_less_than_90_kib_of_memory(self) -> None:
        line = b"* 1 FETCH (FLAGS (\\Seen) UID 1234 RFC822.SIZE 5678)\r\n"
        stream = packed(b"".join(b"%d %b" % (number, line) for number in range(5_000)))
        tracemalloc.start()
        try:
            before = tracemalloc.get_traced_memory()[0]
            packer, unpacker = DeflatePacker(), InflateUnpacker()
            packer.pack(line * 100)
            unpacker.add(stream)
            while unpacker.has_pending:
                unpacker.take()
            self.assertLess(tracemalloc.get_traced_memory()[0] - before, 90 * 1024)
        finally:
            tracemalloc.stop()

    def test_decompressor_raises_an_error_for_an_invalid_deflate_stream(self) -> None:
        for data in (b"a LOGOUT\r\n", b"\xff" * 10):
            unpacker = InflateUnpacker()
            unpacker.add(data)
            self.assertRaises(InflateFailed, unpacker.take)

    def test_decompressor_returns_an_uncompressed_command_that_follows_the_deflate_stream(self) -> None:
        for flush in (zlib.Z_SYNC_FLUSH, zlib.Z_FULL_FLUSH, zlib.Z_FINISH):
            unpacker = InflateUnpacker()
            unpacker.add(packed(b"a UNAUTHENTICATE\r\n", flush=flush) + b"b NOOP\r\n")
            self.assertEqual(unpacker.take(), b"a UNAUTHENTICATE\r\n")
            unpacker.end_after_flush()
            self.assertEqual(take_all(unpacker), b"b NOOP\r\n")

    def test_trailing_deflate_bytes_after_unauthenticate_are_not_read_as_a_command(self) -> None:
        for flush in (zlib.Z_SYNC_FLUSH, zlib.Z_FULL_FLUSH):
            stream = packed(b"a UNAUTHENTICATE\r\n", flush=flush)
            for cut in range(1, 6):
                unpacker = InflateUnpacker()
                unpacker.add(stream[:-cut])
                found = take_all(unpacker)
                if found != b"a UNAUTHENTICATE\r\n":
                    continue
                unpacker.end_after_flush()
                for octet in stream[-cut:] + b"b NOOP\r\n":
                    self.assertIn(unpacker.has_pending, (False, True))
                    unpacker.add(bytes((octet,)))
                self.assertEqual(take_all(unpacker), b"b NOOP\r\n", cut)

    def test_server_reads_uncompressed_commands_after_compression_ends_with_a_partial_flush(self) -> None:
        unpacker = InflateUnpacker()
        unpacker.add(packed(b"a UNAUTHENTICATE\r\n", flush=zlib.Z_PARTIAL_FLUSH))
        self.assertEqual(take_all(unpacker), b"a UNAUTHENTICATE\r\n")
        unpacker.end_after_flush()
        unpacker.add(b"b NO")
        self.assertFalse(unpacker.has_pending)
        unpacker.add(b"OP\r\n")
        self.assertEqual(take_all(unpacker), b"b NOOP\r\n")

    def test_data_after_the_end_of_a_deflate_stream_is_refused(self) -> None:
        unpacker = InflateUnpacker()
        unpacker.add(packed(b"a NOOP\r\n", flush=zlib.Z_FINISH) + b"b NOOP\r\n")
        unpacker.take()
        self.assertRaises(InflateFailed, unpacker.take)
