"""Writes the ClientHello of TLS for tests."""

import struct
from collections.abc import Sequence

CIPHERS = (
    *(0x1301, 0x1302, 0x1303, 0xC02B, 0xC02F, 0xC02C, 0xC030, 0xCCA9, 0xCCA8),
    *(0xC013, 0xC014, 0x009C, 0x009D, 0x002F, 0x0035),
)
SIGNATURES = (0x0403, 0x0804, 0x0401, 0x0503, 0x0805, 0x0501, 0x0806, 0x0601)
EXTENSIONS = (
    *(0x001B, 0x0000, 0x0033, 0x0010, 0x4469, 0x0017, 0x002D, 0x000D, 0x0005),
    *(0x0023, 0x0012, 0x002B, 0xFF01, 0x000B, 0x000A, 0x0015),
)
GREASE = 0x7A7A


def vector(size: int, data: bytes) -> bytes:
    """Write octets after their count."""
    return len(data).to_bytes(size, "big") + data


def words(numbers: Sequence[int]) -> bytes:
    """Write numbers of two octets."""
    return struct.pack(f">{len(numbers)}H", *numbers)


def hello(*, extensions: Sequence[int] = EXTENSIONS, alpn: bytes = b"h2", records: int = 1, host: bytes = b"") -> bytes:
    """Write a ClientHello in so many records."""
    contents = {
        0x0000: vector(2, b"\0" + vector(2, host)) if host else b"",
        0x0010: vector(2, vector(1, alpn) + vector(1, b"http/1.1")),
        0x000D: vector(2, words(SIGNATURES)),
        0x002B: vector(1, words((GREASE, 0x0304, 0x0303))),
    }
    listed = b"".join(words((number,)) + vector(2, contents.get(number, b"")) for number in (GREASE, *extensions))
    body = words((0x0303,)) + bytes(32) + vector(1, bytes(32)) + vector(2, words((GREASE, *CIPHERS)))
    body += vector(1, b"\0") + vector(2, listed)
    message = b"\x01" + vector(3, body)
    step = -(-len(message) // records)
    pieces = [message[start : start + step] for start in range(0, len(message), step)]
    return b"".join(b"\x16\x03\x01" + vector(2, piece) for piece in pieces)
