"""Decompresses files while they are read: gzip, bzip2, xz, zstd and LZ4."""

import bz2
import gzip
import lzma
import zlib
from collections.abc import Callable
from importlib import import_module
from typing import IO, Any, Final

from sora.migration.safe_files import PathUnreadable

BUFFER_SIZE: Final = 65_536
XZ_MEMORY_MAX: Final = 134_217_728
"""The memory limit for decompressing an xz file, in octets: twice the need of the highest compression level."""
DECOMPRESSION_ERRORS: Final = (
    *(OSError, EOFError, RuntimeError, ValueError, PathUnreadable),
    *(zlib.error, lzma.LZMAError),
)
"""The errors that decompressing a damaged file can raise."""


class _StreamDecompressor:
    """Decompresses consecutive streams with decompressors like those of `bz2`, `lzma` and `lz4.frame`."""

    def __init__(self, packed: IO[bytes], make: Callable[[], Any], *, feed: int = BUFFER_SIZE) -> None:
        self._packed = packed
        self._make = make
        self._feed = feed
        self._stream = make()

    def read(self, size: int) -> bytes:
        """Return up to `size` octets, or none at the end. Raises `EOFError` if the file is cut off."""
        while True:
            data = b""
            if self._stream.eof:
                data = self._next_stream()
                if not data:
                    return b""
                self._stream = self._make()
            elif self._stream.needs_input:
                data = self._packed.read(self._feed)
                if not data:
                    raise EOFError("its compressed octets are cut off")
            if piece := self._stream.decompress(data, size):
                return bytes(piece)

    def _next_stream(self) -> bytes:
        """Return the first octets of the next compressed stream, without the zeros that may precede it."""
        data = self._stream.unused_data or b""
        while not data.lstrip(b"\0"):
            data = self._packed.read(self._feed)
            if not data:
                return b""
        return bytes(data.lstrip(b"\0"))


def import_library(name: str) -> Any:
    """Import a package that may be missing. Raises `PathUnreadable`."""
    try:
        return import_module(name)
    except ImportError:
        package = name.partition(".")[0]
        raise PathUnreadable(f"it needs the Python package {package}, which is not installed") from None


class _ZstdDecompressor:
    """Decompresses one zstd frame, with the interface of `bz2.BZ2Decompressor`."""

    FEED: Final = 1_024
    """Octets of input at a time. The library cannot limit its output, and four octets can become 128 KiB."""
    needs_input: Final = True

    def __init__(self) -> None:
        self._library = import_library("zstandard")
        self._stream = self._library.ZstdDecompressor().decompressobj()

    @property
    def eof(self) -> bool:
        """Whether the frame is complete."""
        return bool(self._stream.eof)

    @property
    def unused_data(self) -> bytes:
        """The octets after the frame."""
        return bytes(self._stream.unused_data)

    def decompress(self, data: bytes, _: int) -> bytes:
        """Return the decompressed octets for some input."""
        try:
            return bytes(self._stream.decompress(data))
        except self._library.ZstdError as error:
            raise PathUnreadable(f"its compressed octets cannot be read: {error}") from None


def make_decompressor(packed: IO[bytes], start: bytes) -> Callable[[int], bytes] | None:
    """Return a function that reads the decompressed file; None if `start` shows no known compression."""
    if start.startswith(b"\x1f\x8b"):
        return gzip.GzipFile(fileobj=packed, mode="rb").read
    if start.startswith(b"BZh"):
        return _StreamDecompressor(packed, bz2.BZ2Decompressor).read
    if start.startswith(b"\xfd7zXZ\0"):
        return _StreamDecompressor(packed, lambda: lzma.LZMADecompressor(memlimit=XZ_MEMORY_MAX)).read
    if start.startswith(b"\x28\xb5\x2f\xfd"):
        return _StreamDecompressor(packed, _ZstdDecompressor, feed=_ZstdDecompressor.FEED).read
    if start.startswith(b"\x04\x22\x4d\x18"):
        return _StreamDecompressor(packed, import_library("lz4.frame").LZ4FrameDecompressor).read
    return None


def make_lzma_decompressor(packed: IO[bytes]) -> Callable[[int], bytes]:
    """Return a function that reads a decompressed LZMA member of a ZIP archive. Raises `lzma.LZMAError`."""
    # A version and a length precede the five octets of properties. With an unknown size, these begin an .lzma file.
    stream = lzma.LZMADecompressor(lzma.FORMAT_ALONE, memlimit=XZ_MEMORY_MAX)
    stream.decompress(packed.read(9)[4:] + b"\xff" * 8)
    return _StreamDecompressor(packed, lambda: stream).read
