"""Compresses and decompresses the octets of a connection: raw DEFLATE streams (RFC 1951, RFC 4978).

Input is decompressed in pieces on demand, so that highly compressed data needs only the memory of one piece. The total
output has a budget that grows with the received octets.
"""

import zlib
from typing import Final

from sora.core import limits

_LEVEL: Final = 3
_WINDOW: Final = 12
_MEMORY: Final = 5
"""Measured on listings: 38 KiB a stream, 7.1 to 1, 240 MB/s; with zlib's own defaults 262 KiB, 8.8 to 1, 145 MB/s."""
_PEER_WINDOW: Final = 15
"""The largest window of the format, which a peer may use (RFC 4978 4)."""
_FLUSHED: Final = b"\x00\x00\xff\xff"
"""The end of a flush (RFC 4978 4), where decompression pauses, because the stream may end there."""

_FLUSH_MAX: Final = 8
"""Octets of a flush that may arrive after the data that it flushes."""


class InflateFailed(Exception):
    """The input is invalid, or its output exceeds the budget."""


class DeflatePacker:
    """Compresses the outgoing direction of a connection."""

    __slots__ = ("_stream",)

    def __init__(self) -> None:
        self._stream = zlib.compressobj(_LEVEL, zlib.DEFLATED, -_WINDOW, _MEMORY)

    def pack(self, data: bytes) -> bytes:
        """Compress data and flush the stream, so that the peer can decompress all of it at once."""
        return self._stream.compress(data) + self._stream.flush(zlib.Z_SYNC_FLUSH)


class InflateUnpacker:
    """Decompresses the incoming direction of a connection: `add` input, and `take` output."""

    __slots__ = ("_at", "_budget", "_ending", "_input", "_last", "_more", "_stream")

    def __init__(self, *, free: int = limits.INFLATE_FREE_MAX) -> None:
        """The output may have `free` octets, and `limits.INFLATE_RATIO_MAX` more for each octet of input."""
        self._stream = zlib.decompressobj(-_PEER_WINDOW)
        self._input = b""
        self._at = 0
        """The position of the next octet to decompress in the input."""
        self._budget = free
        self._more = False
        """Whether the stream has further output that did not fit into the last piece."""
        self._last = b""
        """The last octets of the processed input."""
        self._ending = False

    @property
    def has_pending(self) -> bool:
        """Whether `take` may return output."""
        if self._ending:
            return self.has_ended and self._at < len(self._input)
        return self._at < len(self._input) or self._more

    @property
    def has_ended(self) -> bool:
        """Whether the next octets are uncompressed, after `end_after_flush`."""
        if not self._ending:
            return False
        if self._stream.eof or self._last == _FLUSHED:
            return True
        # The rest of a flush may arrive after the line before it. A client that does not flush sends text at once.
        start = (self._last + self._input[self._at : self._at + _FLUSH_MAX]).find(_FLUSHED)
        if start >= 0:
            self._at += start + len(_FLUSHED) - len(self._last)
            self._last = _FLUSHED
            return True
        return len(self._input) - self._at >= _FLUSH_MAX

    def end_after_flush(self) -> None:
        """Return octets after the present flush unchanged (RFC 8437 4.1)."""
        self._ending = True

    def add(self, data: bytes) -> None:
        """Add received octets to the input."""
        self._budget += len(data) * limits.INFLATE_RATIO_MAX
        self._input, self._at = self._input[self._at :] + data, 0

    def take(self) -> bytes:
        """Return the next piece of output, at most `limits.INFLATE_PIECE_MAX` octets; empty if input is missing.

        Raises `InflateFailed`.
        """
        if self._ending:
            plain, self._input, self._at = self._input[self._at :], b"", 0
            return plain
        if self._stream.eof:
            raise InflateFailed("the compressed stream has ended")
        flushed = self._input.find(_FLUSHED, self._at)
        end = len(self._input) if flushed < 0 else flushed + len(_FLUSHED)
        compressed = self._input[self._at : end]
        try:
            piece = self._stream.decompress(compressed, limits.INFLATE_PIECE_MAX)
        except zlib.error:
            raise InflateFailed("the data is not a valid DEFLATE stream") from None
        unconsumed = self._stream.unused_data or self._stream.unconsumed_tail
        self._last = (self._last + compressed[: len(compressed) - len(unconsumed)])[-len(_FLUSHED) :]
        self._at = end - len(unconsumed)
        if self._at == len(self._input):
            self._input, self._at = b"", 0
        self._more = len(piece) == limits.INFLATE_PIECE_MAX and not self._stream.eof
        self._budget -= len(piece)
        if self._budget < 0:
            raise InflateFailed("the compressed data is too large when it is decompressed")
        return piece
