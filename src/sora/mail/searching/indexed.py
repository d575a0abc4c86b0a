"""Uses text indexes to find out which messages may contain the text of BODY, TEXT or a reader's search.

An index only excludes messages; the remaining ones are searched as usual. A mailbox gets an index when its texts are
searched for the second time.
"""

from array import array
from collections.abc import Sequence
from itertools import compress
from typing import Final

from sora.core import limits
from sora.core.ids import MailboxId
from sora.core.search import criteria as keys
from sora.core.search import signatures
from sora.core.toolkit.bounded_cache import BoundedCache
from sora.core.toolkit.value import value
from sora.storage.interfaces.text_index import SegmentRows, TextIndexStore

_SEARCHED_MAX: Final = 10_000
"""Mailboxes that are remembered because their texts were searched once."""
_INDEXED: Final = (keys.SearchField.BODY, keys.SearchField.TEXT)
_OPPOSITE: Final = bytes.maketrans(b"\0\1", b"\1\0")


@value
class PossibleMatches:
    """Which messages may contain a text. Messages that are not in the index may contain it too."""

    uids: array[int]
    may: bytes
    """An octet of 0 or 1 for each message."""

    def get_masks(self, view_uids: array[int]) -> tuple[int, int]:
        """Return the result as `in_view.compute_masks` expects it: no certain matches, and the possible ones."""
        count = len(self.uids)
        if view_uids[:count] == self.uids:
            may = self.may + b"\1" * (len(view_uids) - count)
        else:
            absent = set(compress(self.uids, self.may.translate(_OPPOSITE)))
            may = bytes([uid not in absent for uid in view_uids])
        return 0, int.from_bytes(may, "little")


class IndexedTextSearch:
    """Queries the text indexes of mailboxes."""

    def __init__(self, indexes: TextIndexStore, *, segment: int = limits.TEXT_SEGMENT) -> None:
        """`segment`: messages in one segment of an index."""
        self._indexes = indexes
        self._segment = segment
        self._searched = BoundedCache[MailboxId, bool](_SEARCHED_MAX)

    async def find_possible(
        self, mailbox: MailboxId, steps: Sequence[keys.Step], count: int
    ) -> dict[keys.Step, PossibleMatches]:
        """Return what the index of a mailbox with `count` messages says about text criteria."""
        places: dict[keys.Step, tuple[int, ...]] = {}
        for step in steps:
            if (
                isinstance(step, keys.TextCriterion)
                and (step.as_read or step.field in _INDEXED)
                and len(places) < limits.TEXT_SOUGHT_MAX
                and (some := signatures.find_needle_places(" ".join(step.list_required_texts())))
            ):
                places[step] = some
        if not places or count < self._segment:
            return {}
        segments = await self._indexes.read_rows(
            mailbox,
            [position for some in places.values() for position in some],
            creates_missing=self._record_search(mailbox),
        )
        if not segments:
            return {}
        uids = array("I")
        for segment in segments:
            uids.extend(segment.uids)
        matches_by_step, start = {}, 0
        for step, some in places.items():
            may = [
                _match_segment(segment, start, start + len(some))
                if segment.has_reader_words or not keys.is_reader_step(step)
                else b"\1" * len(segment.uids)
                for segment in segments
            ]
            matches_by_step[step] = PossibleMatches(uids, b"".join(may))
            start += len(some)
        return matches_by_step

    def _record_search(self, mailbox: MailboxId) -> bool:
        """Return whether the mailbox's texts were searched before."""
        again = mailbox in self._searched
        self._searched.put(mailbox, True)
        return again


def _match_segment(segment: SegmentRows, start: int, end: int) -> bytes:
    count = len(segment.uids)
    width = signatures.count_row_octets(count)
    rows = [segment.rows[at * width : (at + 1) * width] for at in range(start, end)]
    return signatures.intersect_rows(rows, count)
