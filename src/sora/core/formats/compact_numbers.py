"""Encodes lists of numbers as short texts for URLs and header fields."""

import base64
import binascii
from collections.abc import Iterable
from typing import Final

from sora.core.formats.encoding import encode_base64url

_BITS_MAX: Final = 64


def encode_numbers(numbers: Iterable[int]) -> str:
    """Return non-negative numbers in base64url: seven bits in each octet, the lowest bits first."""
    octets = bytearray()
    for number in numbers:
        while number > 127:
            octets.append(number & 127 | 128)
            number >>= 7
        octets.append(number)
    return encode_base64url(octets)


def decode_numbers(text: str) -> list[int] | None:
    """Return the numbers that `encode_numbers` wrote; None for any other text."""
    try:
        octets = base64.b64decode(text + "=" * (-len(text) % 4), b"-_", validate=True)
    except binascii.Error, ValueError:
        return None
    numbers: list[int] = []
    number = shift = 0
    for octet in octets:
        number |= (octet & 127) << shift
        shift += 7
        if octet < 128:
            numbers.append(number)
            number = shift = 0
        elif shift >= _BITS_MAX:
            return None
    return None if shift else numbers
