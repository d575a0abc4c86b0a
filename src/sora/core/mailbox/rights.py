"""Access rights (RFC 4314): how they are written and combined."""

from collections.abc import Iterable
from enum import Enum
from functools import lru_cache
from typing import Final

import attrs

from sora.core.mailbox import flags

LETTERS: Final = "lrswipkxtea"
"""Lookup, read, seen, write, insert, post, create, delete, delete messages, expunge, administer (RFC 4314 2.1)."""
ALL_RIGHTS: Final = frozenset(LETTERS)
_VIRTUAL: Final = {"c": frozenset("kx"), "d": frozenset("te")}
"""The rights that replace "create" and "delete" of RFC 2086 (RFC 4314 2.1.1)."""
RIGHT_WORDS: Final = {
    "lookup": "l",
    "list": "l",
    "read": "lrs",
    "post": "lrsp",
    "append": "lrspi",
    "write": "lrswipkxte",
    "edit": "lrswipkxte",
    "all": LETTERS,
}
"""Words for sets of rights, as in Cyrus. "read" includes lookup, since users must see a mailbox to open it."""
MYRIGHTS_RIGHTS: Final = frozenset("lrikxa")
"""Any of these rights permits MYRIGHTS (RFC 4314 4)."""
WRITE_RIGHTS: Final = frozenset("ieswt")
"""A user without any of these rights cannot change anything in a mailbox."""
OWN_MARKS: Final = "m"
"""Beside the letters of the level "read": its holder has a \\Seen of his own. It is neither typed nor shown."""

Rights = frozenset[str]
NO_RIGHTS: Final[Rights] = frozenset()


class ShareLevel(Enum):
    """The sets of rights that the pages offer. Each value is a word of `RIGHT_WORDS`."""

    READ = "read"
    EDIT = "edit"
    ALL = "all"


class RightsEdit(Enum):
    """How SETACL changes the rights of an identifier."""

    REPLACE = ""
    ADD = "+"
    REMOVE = "-"


@attrs.frozen
class RightsGrant:
    """Rights given to an identifier or, if `negative`, denied to it even if other grants give them."""

    rights: Rights
    negative: bool = False


def parse_rights(letters: str) -> Rights:
    """Parse letters of rights; `c` and `d` stand for the rights that replaced them. Raises `ValueError`."""
    rights: set[str] = set()
    for letter in letters:
        if letter in ALL_RIGHTS:
            rights.add(letter)
        elif letter in _VIRTUAL:
            rights |= _VIRTUAL[letter]
        else:
            raise ValueError(f"{letter!a} is not a right")
    return frozenset(rights)


def parse_right_words(text: str, *, reader_marks_seen: bool = True) -> Rights:
    """Parse words or letters for rights. Raises `ValueError` with a list of what is permitted.

    Words such as `delete` also consist of letters of rights. To reject them, no letter may occur twice.
    Unless `reader_marks_seen`, the word `read` gives `OWN_MARKS` instead of `s`.
    """
    rights: frozenset[str] = frozenset()
    for part in text.replace(",", " ").split():
        word = RIGHT_WORDS.get(part.lower())
        if part.lower() == "read" and not reader_marks_seen:
            word, rights = "lr", rights | {OWN_MARKS}
        if word is None and len(set(part)) < len(part):
            raise ValueError(f"{part!a}: rights are the letters {LETTERS}, or one of {', '.join(RIGHT_WORDS)}")
        try:
            rights |= parse_rights(part if word is None else word)
        except ValueError as error:
            raise ValueError(f"{error}: rights are the letters {LETTERS}, or one of {', '.join(RIGHT_WORDS)}") from None
    return rights


@lru_cache
def format_rights(rights: Rights) -> str:
    """Return rights as letters in the order in which they are stored."""
    return "".join(letter for letter in LETTERS if letter in rights)


def find_level(rights: Rights, *, seen_per_user: bool) -> ShareLevel | None:
    """Return the level that gives exactly these rights, or None."""
    has_own_marks, letters = OWN_MARKS in rights, format_rights(rights)
    if letters in ("lr", "lrs"):
        return ShareLevel.READ if has_own_marks or (seen_per_user and letters == "lrs") else None
    return next((level for level in ShareLevel if RIGHT_WORDS[level.value] == letters), None)


def format_client_rights(rights: Rights) -> str:
    """Return rights as letters for clients, with the virtual `c` and `d` (RFC 4314 2.1.1)."""
    return format_rights(rights) + "".join(letter for letter, members in _VIRTUAL.items() if members & rights)


def combine_grants(grants: Iterable[RightsGrant]) -> Rights:
    """Return the rights that all grants to a user give, without those that are denied (RFC 4314 2)."""
    granted: set[str] = set()
    denied: set[str] = set()
    for grant in grants:
        (denied if grant.negative else granted).update(grant.rights)
    return frozenset(granted - denied)


def get_settable_flags(rights: Rights) -> int:
    """Return the system flags that a user with these rights may change (RFC 4314 4, STORE)."""
    bits = 0
    if "s" in rights:
        bits |= flags.SEEN
    if "t" in rights:
        bits |= flags.DELETED
    if "w" in rights:
        bits |= flags.SYSTEM_MASK & ~(flags.SEEN | flags.DELETED)
    return bits


def check_right_words(text: str) -> str:
    """Return a text for `parse_right_words`, with letters in their usual order. Raises as that function."""
    rights = parse_right_words(text)
    return text.lower().strip() if rights != parse_right_words(text, reader_marks_seen=False) else format_rights(rights)
