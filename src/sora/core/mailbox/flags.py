"""Flags and keywords: the system flags as bits, everything else as text.

RFC 3501 2.3.2. System flags travel as one integer from the wire to the database and back, because a
mailbox view holds one per message; keywords (which few messages have) travel as tuples of text.
"""

import re
from collections.abc import Iterable
from functools import cache
from typing import Final

from sora.core.toolkit.fast_enum import FastEnum

SEEN: Final = 1
ANSWERED: Final = 2
FLAGGED: Final = 4
DELETED: Final = 8
DRAFT: Final = 16
SYSTEM_MASK: Final = 31

NAMES: Final[dict[int, str]] = {
    SEEN: "\\Seen",
    ANSWERED: "\\Answered",
    FLAGGED: "\\Flagged",
    DELETED: "\\Deleted",
    DRAFT: "\\Draft",
}
BITS: Final[dict[str, int]] = {name.lower(): bit for bit, name in NAMES.items()}

KEYWORD_LENGTH_MAX: Final = 100
_KEYWORD = re.compile(r"[^\x00-\x20\x7f-\uffff\U00010000-\U0010ffff(){%*\"\\\]]{1,100}\Z")
_REGISTERED_KEYWORDS: Final = {
    name.lower(): name
    for name in (
        *("$Forwarded", "$MDNSent", "$Junk", "$NotJunk", "$Phishing", "$Important", "$SubmitPending", "$Submitted"),
        *("$MailFlagBit0", "$MailFlagBit1", "$MailFlagBit2"),
    )
}


class FlagChangeMode(FastEnum):
    """What STORE does with the flags it names (RFC 3501 6.4.6)."""

    REPLACE = "replace"
    ADD = "add"
    REMOVE = "remove"


@cache
def make_flag_table(bit: int) -> bytes:
    """Return a table for `bytes.translate` that maps flags with the given bit to 1, and all others to 0."""
    return bytes([1 if bits & bit else 0 for bits in range(256)])


def is_keyword(text: str) -> bool:
    """Tell whether `text` is an atom that may name a keyword (RFC 3501 9, flag-keyword)."""
    return _KEYWORD.match(text) is not None


def spell_as_registered(keywords: Iterable[str]) -> tuple[str, ...]:
    """Return lower-case keywords as IANA's registry spells them (RFC 5788): some IMAP programs know only that form."""
    return tuple(_REGISTERED_KEYWORDS.get(word, word) for word in keywords)


def split_flags(names: Iterable[str]) -> tuple[int, tuple[str, ...]]:
    """Split flag names into system bits and keywords, each keyword once (first spelling wins).

    Raises `ValueError` for a backslash name that is no settable system flag and for a malformed keyword.
    """
    bits = 0
    keywords: dict[str, str] = {}
    for name in names:
        if name.startswith("\\"):
            bit = BITS.get(name.lower())
            if bit is None:
                raise ValueError(f"unknown system flag {name[:KEYWORD_LENGTH_MAX]}")
            bits |= bit
        elif is_keyword(name):
            keywords.setdefault(name.lower(), name)
        else:
            raise ValueError(
                "malformed keyword: it is empty, too long, or has a character that IMAP does not allow in an atom"
            )
    return bits, tuple(keywords.values())


_JOINED: Final = [" ".join(name for bit, name in NAMES.items() if bits & bit) for bits in range(SYSTEM_MASK + 1)]


def join_flags(bits: int, keywords: Iterable[str] = ()) -> str:
    """Return flags as IMAP writes them, without the parentheses: system flags first."""
    system = _JOINED[bits & SYSTEM_MASK]
    words = " ".join(keywords)
    return f"{system} {words}" if system and words else system or words
