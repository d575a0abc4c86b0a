"""Columns of immutable data of a whole mailbox, which searches read and cache."""

from array import array
from collections.abc import Sequence
from enum import Enum
from typing import Final

import attrs

from sora.core.search.ordering import SortKey, make_collation_key

ABSENT: Final = b"n"[0]
PRESENT: Final = b"y"[0]
UNSURE: Final = b"?"[0]
"""The stored header is incomplete and does not contain the field."""
PARTLY_PRESENT: Final = b"+"[0]
"""The stored header is incomplete and contains the field, of which there may be more."""


class NumberColumn(Enum):
    """The names of the numeric columns."""

    ARRIVAL_TIME = "arrived"
    """Microseconds since 1970."""
    SAVE_TIME = "saved"
    SENT_DAY = "sent"
    """The day of the Date header in its own zone, in days since 1970; `NO_SENT_DAY` without a Date header."""
    SENT_TIME = "dated"
    """The time of the Date header in microseconds since 1970; the arrival time without a Date header."""
    SIZE = "size"


NO_SENT_DAY: Final = -(2**31)

UIDS_IN_PAGE: Final = 8_192
"""UIDs whose sort keys are packed together in large mailboxes, from a multiple of this number on."""

ColumnName = str | NumberColumn | SortKey
"""The name of a column: a header field in lower case (none of `TRACE_FIELDS`), a number, or a sort key."""


@attrs.define
class FieldColumn:
    """The values of a header field or text sort key, ascending by UID."""

    uids: array[int]
    """typecode `I`"""
    kinds: bytes
    """One octet for each message: ABSENT, PRESENT, UNSURE or PARTLY_PRESENT."""
    texts: Sequence[bytes]
    """Case-folded texts in UTF-8, empty where the field is absent."""

    def make_sort_keys(self) -> Sequence[bytes]:
        """Return the sort key of each message."""
        # Texts contain no NUL, and converting them together is faster.
        return make_collation_key(b"\0".join(self.texts).decode()).split(b"\0") if self.texts else ()


@attrs.define
class NumberValues:
    """The values of a numeric column, ascending by UID."""

    uids: array[int]
    values: Sequence[int]

    def make_sort_keys(self) -> Sequence[int]:
        """Return the sort key of each message."""
        return self.values


ColumnPage = FieldColumn | NumberValues
