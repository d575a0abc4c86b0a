"""Reads files as streams: unchanged, or with converted line ends and encodings.

Memory use stays limited to small buffers, whatever the file contains.
"""

import codecs
import io
import os
import zipfile
from collections.abc import Callable
from tarfile import TarError
from typing import IO, Any, Final

from sora.migration.decompression import BUFFER_SIZE, DECOMPRESSION_ERRORS
from sora.migration.safe_files import PathUnreadable

READ_ERRORS: Final = (*DECOMPRESSION_ERRORS, NotImplementedError, zipfile.BadZipFile, TarError)
"""The errors that reading a damaged file can raise."""


class DecompressionBudget:
    """Limits the decompressed octets of one file on disk, including all nested archives."""

    def __init__(self, octets_max: int) -> None:
        self._max = octets_max
        self._left = octets_max

    def spend(self, octets: int) -> None:
        """Subtract octets from the budget. Raises `PathUnreadable` if it is exceeded."""
        self._left -= octets
        if self._left < 0:
            raise PathUnreadable(f"it has more than {self._max} octets once it is decompressed (--unpacked-max)")


class PieceStream(io.RawIOBase):
    """A raw stream of the pieces that `more` returns, up to an empty one. `count` is called with the octets read."""

    def __init__(self, more: Callable[[int], bytes], count: Callable[[int], None] | None = None) -> None:
        super().__init__()
        self._more = more
        self._count = count
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Fill the buffer as far as possible; returns the number of octets, 0 at the end."""
        view = memoryview(buffer).cast("B")
        filled = 0
        while filled < len(view):
            piece = self._rest or memoryview(self._more(len(view) - filled))
            if not piece:
                break
            part = piece[: len(view) - filled]
            self._rest = piece[len(part) :]
            view[filled : filled + len(part)] = part
            filled += len(part)
        if self._count is not None:
            self._count(filled)
        return filled


def make_buffered(more: Callable[[int], bytes], count: Callable[[int], None] | None = None) -> io.BufferedReader:
    """Return a buffered stream whose `peek` shows the first `BUFFER_SIZE` octets."""
    return io.BufferedReader(PieceStream(more, count), BUFFER_SIZE)


def open_descriptor(descriptor: int, size: int) -> io.BufferedReader:
    """Return a stream of the first `size` octets of a file. Data that is appended meanwhile may be incomplete."""
    left = size

    def more(size_max: int) -> bytes:
        nonlocal left
        piece = os.read(descriptor, min(size_max, left)) if left else b""
        left -= len(piece)
        return piece

    return make_buffered(more)


def convert_line_ends(file: io.BufferedReader) -> io.BufferedReader:
    """Return a stream in UTF-8 with LF line ends for a file in UTF-16 or with CR line ends.

    Other files are returned unchanged, except for a byte order mark.
    """
    start = file.peek(BUFFER_SIZE)
    if start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        decode = codecs.getincrementaldecoder("utf-16")("replace").decode
        return convert_line_ends(_convert_stream(file, lambda data: decode(data).encode()))
    if start.startswith(codecs.BOM_UTF8):
        file.read(len(codecs.BOM_UTF8))
        return convert_line_ends(file)
    if b"\r" in start and b"\n" not in start:
        return _convert_stream(file, lambda data: data.replace(b"\r", b"\n"))
    return file


def _convert_stream(file: IO[bytes], convert: Callable[[bytes], bytes]) -> io.BufferedReader:
    def more(_: int) -> bytes:
        while data := file.read(BUFFER_SIZE):
            if converted := convert(data):
                return converted
        return b""

    return make_buffered(more)
