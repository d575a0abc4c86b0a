"""Signed messages and `winmail.dat` files for tests."""

import struct

from sora.mime.tnef import TNEF_SIGNATURE

SIGNED_DATA, PLAIN_DATA, ENVELOPED_DATA = (bytes.fromhex(f"06092a864886f70d0107{last}") for last in ("02", "01", "03"))
ENTITY = b"Content-Type: text/plain\r\n\r\nThe signed words."


def write_attribute(level: int, id: int, value: bytes) -> bytes:
    return struct.pack("<BHHI", level, id, 6, len(value)) + value + struct.pack("<H", sum(value) % 65_536)


def write_property(id: int, value: str | bytes, type: int = 0x102) -> bytes:
    if isinstance(value, str):
        type, value = 0x1F, f"{value}\0".encode("utf-16-le")
    return struct.pack("<HHII", type, id, 1, len(value)) + value + bytes(-len(value) % 4)


def write_properties(level: int, *properties: bytes) -> bytes:
    return write_attribute(
        level, 0x9003 if level == 1 else 0x9005, struct.pack("<I", len(properties)) + b"".join(properties)
    )


def write_attachment(short_name: bytes, data: bytes, *properties: bytes) -> bytes:
    attributes = ((0x9002, bytes(14)), (0x8010, short_name + b"\0"), (0x800F, data))
    return b"".join(write_attribute(2, id, value) for id, value in attributes) + write_properties(2, *properties)


def write_tnef(*attributes: bytes) -> bytes:
    """Return a winmail.dat in the Cyrillic code page."""
    return TNEF_SIGNATURE + b"\1\0" + write_attribute(1, 0x9007, struct.pack("<II", 1251, 0)) + b"".join(attributes)


def write_element(tag: int, *contents: bytes, is_streamed: bool = False) -> bytes:
    content = b"".join(contents)
    if is_streamed:
        return bytes([tag, 0x80]) + content + b"\0\0"
    return bytes([tag, 0x84]) + len(content).to_bytes(4, "big") + content


def write_signed(entity: bytes | None, *, is_streamed: bool = False) -> bytes:
    """Return signed data without a signer; without an entity it is a detached signature."""

    def wrap(tag: int, *contents: bytes) -> bytes:
        return write_element(tag, *contents, is_streamed=is_streamed)

    content = b""
    if entity is not None:
        pieces = [write_element(4, piece) for piece in (entity[:9], entity[9:])]
        content = wrap(0xA0, wrap(0x24, *pieces) if is_streamed else write_element(4, entity))
    signed = wrap(0x30, b"\2\1\1", wrap(0x31, wrap(0x30, PLAIN_DATA)), wrap(0x30, PLAIN_DATA, content), wrap(0x31))
    return wrap(0x30, SIGNED_DATA, wrap(0xA0, signed))


WINMAIL = write_tnef(
    write_properties(1, write_property(0x1013, "<b>Привет</b>".encode("cp1251"))),
    write_attachment(b"REPORT~1.PDF", b"%PDF-1", write_property(0x3707, "דוח 2027.pdf")),
    write_attachment("счёт.txt".encode("cp1251"), b"900"),
)
