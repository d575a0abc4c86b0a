"""Builds and parses file names of messages: `unique[,S=size][,W=size]:2,flags`.

Lower-case letters among the flags stand for keywords, as in Dovecot.
"""

import re
from typing import Final

from sora.core.mailbox.flags import ANSWERED, DELETED, DRAFT, FLAGGED, SEEN

INFO_START: Final = ":2,"
_FLAGS: Final = {"D": DRAFT, "F": FLAGGED, "R": ANSWERED, "S": SEEN, "T": DELETED}
"""Flags by letter, in the order that file names need. P (passed) is missing, because IMAP has no such system flag."""
_OWN_MARK: Final = ".sora"
_EXPORTED_NAME: Final = re.compile(r"[0-9]+\.M([0-9]+)P([0-9]+)\.sora\Z", re.ASCII)
KEYWORD_LETTERS: Final = "abcdefghijklmnopqrstuvwxyz"


def strip_flags(file: str) -> str:
    """Return a file name without its flags: the part that stays the same when flags change."""
    name = file.partition(":")[0]
    # Names that are not ASCII are escaped, so that the state database can store them as text.
    return name if name.isascii() else name.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")


def strip_sizes(file: str) -> str:
    """Return a file name without flags and sizes, because other programs may add or correct the sizes."""
    return strip_flags(file).partition(",")[0]


def make_exported_name(uid: int, uid_validity: int, arrived: float) -> str:
    """Return the file name, without flags and sizes, of an exported message. It contains the UID and UIDVALIDITY."""
    return f"{max(int(arrived), 0)}.M{uid}P{uid_validity}.sora"


def parse_exported_name(file: str) -> tuple[int, int] | None:
    """Return the UID and UIDVALIDITY in the file name of an exported message; None for any other file."""
    # This quick check rules out most files, which other programs have written.
    match = _EXPORTED_NAME.match(strip_sizes(file)) if _OWN_MARK in file else None
    return None if match is None else (int(match[1]), int(match[2]))


def read_letters(file: str) -> str:
    """Return the flag letters of a file name; empty if it has none."""
    _, separator, letters = file.rpartition(INFO_START)
    return letters.partition(",")[0] if separator else ""


def parse_letters(letters: str, keywords: dict[str, str]) -> tuple[int, tuple[str, ...]]:
    """Return the system flags and keywords that letters stand for. Unknown letters are ignored."""
    bits = 0
    words = []
    for letter in letters:
        if letter in _FLAGS:
            bits |= _FLAGS[letter]
        elif letter in keywords:
            words.append(keywords[letter])
    return bits, tuple(dict.fromkeys(words))


def format_flags(bits: int, letters: str) -> str:
    """Return the end of a file name, from the colon on, for system flags and keyword letters."""
    return INFO_START + "".join(letter for letter, bit in _FLAGS.items() if bits & bit) + "".join(sorted(letters))


def make_arrival_key(file: str) -> tuple[int, int, str]:
    """Return the sort key of messages without a UID, in the order in which Dovecot numbers them.

    The key consists of seconds, microseconds and the file name.
    """
    name = strip_flags(file)
    seconds, _, rest = name.partition(".")
    _, separator, micros = rest.partition(".")[0].partition("M")
    digits = micros[: len(micros) - len(micros.lstrip("0123456789"))] if separator else ""
    return int(seconds) if _is_number(seconds) else 0, int(digits) if _is_number(digits) else 0, name


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) < 20
