"""The sort keys of SORT (RFC 5256 3, RFC 5957, RFC 6203 6)."""

from enum import Enum


class SortKey(Enum):
    """A sort key; FROM, TO and CC are the local part of the first address, SUBJECT is the base subject."""

    ARRIVAL = "arrival"
    CC = "cc"
    DATE = "date"
    FROM = "from"
    SIZE = "size"
    SUBJECT = "subject"
    TO = "to"
    DISPLAYFROM = "displayfrom"
    DISPLAYTO = "displayto"
    RELEVANCY = "relevancy"
    """How well a message matches a fuzzy search; the stores do not support this key."""


Order = tuple[tuple[SortKey, bool], ...]
"""Sort keys, the most significant first, each with whether it is reversed. Equal messages are ordered by UID."""


def make_collation_key(text: str) -> bytes:
    """Return the sort key of folded text; as in i;unicode-casemap, ASCII letters count as capitals (RFC 5051)."""
    return text.encode("utf-8", "replace").upper()
