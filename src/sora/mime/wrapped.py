"""Messages that are wrapped in another format: S/MIME's signed data (RFC 8551 3.5.2) and Outlook's TNEF."""

from typing import Final

from sora.core.limits import MESSAGE_MAX
from sora.mime.tnef import TNEF_SIGNATURE, convert_tnef

OCTETS_PER_ELEMENT: Final = 250
"""Signed data may have one element of BER for so many octets of the largest message. Senders use 1,000 or more."""
_SIGNED_DATA: Final = bytes.fromhex("06092a864886f70d010702")
"""The object identifier with which signed data begins (RFC 5652 5.1)."""
_INTEGER, _OCTET_STRING, _IDENTIFIER, _SEQUENCE, _SET, _EXPLICIT = 0x02, 0x04, 0x06, 0x30, 0x31, 0xA0
_CONSTRUCTED: Final = 0x20
_LONG_FORM: Final = 0x80
_PATH_TO_CONTENT: Final = (
    *((_SEQUENCE, True), (_IDENTIFIER, False), (_EXPLICIT, True), (_SEQUENCE, True), (_INTEGER, False), (_SET, False)),
    *((_SEQUENCE, True), (_IDENTIFIER, False), (_EXPLICIT, True)),
)
"""The elements before the signed content: the tag of each, and whether the content is within it."""


def is_wrapped_message(data: bytes) -> bool:
    """Tell by its first octets whether `unwrap_message` knows the format of a file."""
    return data.startswith(TNEF_SIGNATURE) or (data.startswith(b"\x30") and _SIGNED_DATA in data[2:17])


def unwrap_message(data: bytes, size_max: int = MESSAGE_MAX) -> bytes | None:
    """Return the MIME message in a file; None if the file is damaged or has none. No signature is verified.

    `size_max`, the octets of the largest message, limits compressed text and the pieces of signed data.
    """
    try:
        if data.startswith(TNEF_SIGNATURE):
            return convert_tnef(data, size_max)
        return _read_signed_content(data, size_max // OCTETS_PER_ELEMENT)
    except ValueError:
        return None


def _read_element(data: bytes, at: int) -> tuple[int, int, int | None]:
    """Return the tag of a BER element, its content's start, and its end unless a mark ends it. Raises `ValueError`."""
    tag, length = data[at : at + 2]
    start = at + 2
    if length == _LONG_FORM:
        return tag, start, None
    if length > _LONG_FORM:
        start += length - _LONG_FORM
        length = int.from_bytes(data[at + 2 : start], "big")
    if start + length > len(data):
        raise ValueError("the data is cut off")
    return tag, start, start + length


def _read_signed_content(data: bytes, elements_max: int) -> bytes:
    at = 0
    for expected, is_entered in _PATH_TO_CONTENT:
        tag, start, _ = _read_element(data, at)
        if tag != expected:
            raise ValueError("the signed data has no content")
        at = start if is_entered else _skip_element(data, at, elements_max)
    # A sender that streams cuts the content into pieces.
    end = _skip_element(data, at, elements_max)
    pieces: list[bytes] = []
    for _ in range(elements_max):
        if at >= end:
            return b"".join(pieces)
        tag, at, piece_end = _read_element(data, at)
        if tag == _OCTET_STRING and piece_end is not None:
            pieces.append(data[at:piece_end])
            at = piece_end
        elif tag not in (0, _OCTET_STRING | _CONSTRUCTED):
            raise ValueError("the signed content is not a string")
    raise ValueError("the signed content cannot be read, because its encoding has too many pieces")


def _skip_element(data: bytes, at: int, elements_max: int) -> int:
    """Return the position behind the element that begins at a position. Raises `ValueError`."""
    depth = 0
    for _ in range(elements_max):
        tag, start, end = _read_element(data, at)
        depth += 1 if end is None else -1 if tag == 0 else 0
        at = start if end is None else end
        if depth <= 0:
            return at
    raise ValueError("the signed data has too many elements")
