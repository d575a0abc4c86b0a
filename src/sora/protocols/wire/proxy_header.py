"""Parses and formats headers of the PROXY protocol, versions 1 and 2, by which a proxy sends its client's address.

The specification is `doc/proxy-protocol.txt` of HAProxy. Any chunking of the same octets gives the same header or
error. At most `PROXY_HEADER_MAX` octets are kept.
"""

import re
from functools import cache
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from sora.core import limits
from sora.core.network.origin import ForwardedOrigin

V1_SIGNATURE: Final = b"PROXY "
V2_SIGNATURE: Final = b"\r\n\r\n\0\r\nQUIT\n"
V1_MAX: Final = 107
"""Octets of a header of version 1, its CRLF included (2.1)."""

_LINE: Final = re.compile(
    r"PROXY (?:(?P<unknown>UNKNOWN(?: .*)?)|(?P<family>TCP[46]) (?P<from>[0-9A-Fa-f:.]+) (?P<to>[0-9A-Fa-f:.]+)"
    r" (?P<port>0|[1-9][0-9]{0,4}) (?P<to_port>0|[1-9][0-9]{0,4}))\r\n",
    re.S,
)
_LOCAL, _PROXIED = 0x20, 0x21
_ADDRESSES: Final = {1: 12, 2: 36, 3: 216}
"""Octets of both addresses by family: IPv4, IPv6, unix."""
_AUTHORITY, _CHECKSUM, _UNIQUE_ID, _SSL, _JA4, _SESSION = 0x02, 0x03, 0x05, 0x20, 0xE0, 0xE1
_UNIQUE_ID_MAX: Final = 128
_CLIENT_SPEAKS_TLS: Final = 1
_TLS_WITHOUT_CERTIFICATE: Final = bytes((_CLIENT_SPEAKS_TLS, 0, 0, 0, 1))
"""A certificate that was verified would end in zero (2.2.6)."""


class ProxyHeaderMissing(ValueError):
    """The octets do not begin with a header."""


class ProxyHeaderMalformed(ValueError):
    """The header is invalid; the text has the reason."""


def has_signature(data: bytes) -> bool:
    """Tell whether octets begin with the signature of a header."""
    return data.startswith((V1_SIGNATURE, V2_SIGNATURE))


def encode_header(origin: ForwardedOrigin, host: str, port: int) -> bytes:
    """Return a header of version 2 to a server's address; without a client's address, the command is LOCAL (2.2)."""
    if not origin.address:
        return V2_SIGNATURE + bytes((_LOCAL, 0, 0, 0))
    address = ip_address(origin.address)
    target = ip_address(host).packed
    if len(target) != len(address.packed):
        # Both addresses must have the same family; zeros mean unknown.
        target, port = bytes(len(address.packed)), 0
    addresses = address.packed + target + origin.port.to_bytes(2, "big") + port.to_bytes(2, "big")
    values = b"".join(
        bytes((kind,)) + len(value).to_bytes(2, "big") + value
        for kind, value in (
            (_AUTHORITY, origin.authority.encode()),
            (_UNIQUE_ID, origin.session.encode()[:_UNIQUE_ID_MAX]),
            (_SSL, _TLS_WITHOUT_CERTIFICATE if origin.tls else b""),
            (_JA4, origin.ja4.encode()),
        )
        if value
    )
    family = 0x11 if address.version == 4 else 0x21
    return V2_SIGNATURE + bytes((_PROXIED, family)) + len(addresses + values).to_bytes(2, "big") + addresses + values


class ProxyHeaderReader:
    """Parses the header of one connection."""

    def __init__(self) -> None:
        self.received = b""
        """The received octets of the header."""

    def feed(self, data: bytes) -> tuple[ForwardedOrigin, bytes] | None:
        """Process octets; return the header and the octets after it, or None if it is incomplete.

        Raises `ProxyHeaderMissing` and `ProxyHeaderMalformed`; `received` has all octets then.
        """
        self.received += data
        held = self.received
        if held[:6] == V1_SIGNATURE[: len(held)]:
            end = _find_line_end(held)
            return None if end is None else (_parse_version_1(held[:end]), held[end:])
        if held[:12] != V2_SIGNATURE[: len(held)]:
            raise ProxyHeaderMissing("the PROXY header is missing")
        if len(held) < 16:
            return None
        end = 16 + int.from_bytes(held[14:16], "big")
        if end > limits.PROXY_HEADER_MAX:
            raise ProxyHeaderMalformed(f"it has {end} bytes, but the limit is {limits.PROXY_HEADER_MAX}")
        return None if len(held) < end else (_parse_version_2(held[:end]), held[end:])


def _find_line_end(held: bytes) -> int | None:
    end = held.find(b"\n", 0, V1_MAX)
    if end < 0:
        if len(held) >= V1_MAX:
            raise ProxyHeaderMalformed(f"it has no line end within {V1_MAX} bytes")
        return None
    if held[end - 1 : end] != b"\r":
        raise ProxyHeaderMalformed("its line ends without CR")
    return end + 1


def _parse_version_1(line: bytes) -> ForwardedOrigin:
    match = _LINE.fullmatch(line.decode("latin-1"))
    if match is None:
        raise ProxyHeaderMalformed("it is not a valid line of version 1")
    if match["unknown"]:
        return ForwardedOrigin()
    kind = IPv4Address if match["family"] == "TCP4" else IPv6Address
    try:
        address, _ = kind(match["from"]), kind(match["to"])
    except ValueError:
        raise ProxyHeaderMalformed("it has a wrong address") from None
    if max(int(match["port"]), int(match["to_port"])) > 65_535:
        raise ProxyHeaderMalformed("it has a wrong port")
    return ForwardedOrigin(address=str(address), port=int(match["port"]))


def _parse_version_2(header: bytes) -> ForwardedOrigin:
    command, family, transport = header[12], header[13] >> 4, header[13] & 15
    if command == _LOCAL:
        # LOCAL: the proxy connects for itself, and the rest is ignored (2.2).
        return ForwardedOrigin()
    if command != _PROXIED:
        raise ProxyHeaderMalformed(f"its version or command is unknown ({command:#04x})")
    if family > 3 or transport > 2:
        raise ProxyHeaderMalformed(f"its address family or transport is unknown ({header[13]:#04x})")
    if not family or not transport:
        return ForwardedOrigin()
    start = 16 + _ADDRESSES[family]
    if start > len(header):
        raise ProxyHeaderMalformed("its addresses are cut off")
    address, port = "", 0
    if family == 1:
        address, port = str(IPv4Address(header[16:20])), int.from_bytes(header[24:26], "big")
    elif family == 2:
        address, port = str(IPv6Address(header[16:32])), int.from_bytes(header[48:50], "big")
    values = _parse_values(header, start)
    return ForwardedOrigin(
        address=address,
        port=port,
        tls=bool(values.get(_SSL, b"\0")[0] & _CLIENT_SPEAKS_TLS),
        session=_decode_text(
            values.get(_UNIQUE_ID, b"")[:_UNIQUE_ID_MAX] or values.get(_SESSION, b"")[:_UNIQUE_ID_MAX]
        ),
        ja4=_decode_text(values.get(_JA4, b"")),
        authority=_decode_text(values.get(_AUTHORITY, b"")),
    )


def _parse_values(header: bytes, at: int) -> dict[int, bytes]:
    """Return the type-length-value fields after the addresses, by type."""
    values: dict[int, bytes] = {}
    while at < len(header):
        end = at + 3 + int.from_bytes(header[at + 1 : at + 3], "big")
        if at + 3 > len(header) or end > len(header):
            raise ProxyHeaderMalformed("one of its values is cut off")
        kind, value = header[at], header[at + 3 : end]
        if kind == _CHECKSUM:
            blank = header[: at + 3] + bytes(len(value)) + header[end:]
            if value != crc32c(blank).to_bytes(4, "big"):
                raise ProxyHeaderMalformed("its checksum is wrong")
        elif kind == _SSL and len(value) < 5:
            raise ProxyHeaderMalformed("its TLS information is cut off")
        values.setdefault(kind, value)
        at = end
    return values


def _decode_text(value: bytes) -> str:
    """Return a value as text, or in hex if it is not printable ASCII."""
    text = value.decode("latin-1")
    return text if text.isascii() and text.isprintable() else value.hex()


@cache
def _make_crc_table() -> tuple[int, ...]:
    table = []
    for number in range(256):
        for _ in range(8):
            number = number >> 1 ^ (0x82F63B78 if number & 1 else 0)
        table.append(number)
    return tuple(table)


def crc32c(data: bytes) -> int:
    """Return the CRC32c of octets (RFC 4960 B)."""
    table, value = _make_crc_table(), 0xFFFFFFFF
    for octet in data:
        value = table[(value ^ octet) & 0xFF] ^ value >> 8
    return value ^ 0xFFFFFFFF
