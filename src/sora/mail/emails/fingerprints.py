"""Fingerprints of sets of Emails, by which the results of a query are compared with earlier ones that nobody has kept.

A fingerprint is the XOR of a hash of each Email.
"""

from collections.abc import Collection, Iterable
from functools import reduce
from hashlib import blake2s
from operator import xor
from typing import Final

EXPLAINING_MAX: Final = 192
"""Of the 256 bits of a fingerprint, each Email that may explain a difference uses up one."""


def make_fingerprint(emails: Iterable[int]) -> int:
    """Return the fingerprint of different Emails."""
    return reduce(xor, map(_hash_email, emails), 0)


def _hash_email(email: int) -> int:
    return int.from_bytes(blake2s(b"%d" % email).digest())


def differ_only_in(first: int, second: int, emails: Collection[int]) -> bool:
    """Tell by their fingerprints whether two sets are equal except for some Emails. False if these are too many."""
    if first == second or len(emails) > EXPLAINING_MAX:
        return first == second
    # Gaussian elimination tells whether the difference is the XOR of any of their hashes.
    by_length: dict[int, int] = {}

    def eliminate(value: int) -> int:
        while value.bit_length() in by_length:
            value ^= by_length[value.bit_length()]
        return value

    for email in emails:
        if rest := eliminate(_hash_email(email)):
            by_length[rest.bit_length()] = rest
    return not eliminate(first ^ second)
