"""Finds, from the keys in the object store alone, which objects restore which point, and which ones have expired."""

from collections.abc import Callable, Collection, Iterator
from typing import Final, TypeVar

import attrs

from sora.recovery.journal import names
from sora.recovery.journal.names import BaseName, JournalPosition, SegmentName
from sora.storage.interfaces.objects import ObjectStore, iterate_object_pages

T = TypeVar("T")
_DELETIONS_AT_ONCE: Final = 1_000


@attrs.frozen
class JournalPoint:
    """A state of the database that the journal can restore."""

    base: BaseName
    segments: tuple[SegmentName, ...] = ()

    @property
    def position(self) -> JournalPosition:
        """Its place in the journal."""
        return self.segments[-1].position if self.segments else self.base.position

    @property
    def moment(self) -> float:
        """Seconds since 1970. It has all changes that were acknowledged before."""
        return self.segments[-1].moment if self.segments else self.base.moment


@attrs.frozen
class JournalListing:
    """The segments and bases in an object store, by position."""

    segments: dict[JournalPosition, SegmentName]
    bases: dict[JournalPosition, BaseName]

    @property
    def head(self) -> SegmentName | None:
        """The newest segment."""
        return self.segments[max(self.segments)] if self.segments else None

    def forget_object(self, key: str) -> None:
        """Go on as if a damaged base or segment were missing."""
        if (segment := names.parse_segment_key(key)) is not None:
            del self.segments[segment.position]
        elif (base := names.parse_base_key(key)) is not None:
            del self.bases[base.position]

    def iterate_back(self, position: JournalPosition) -> Iterator[SegmentName]:
        """Yield the segment at a position and those before it, until its timeline begins or one is missing."""
        segment = self.segments.get(position)
        while segment is not None:
            yield segment
            segment = None if segment.after is None else self.segments.get(segment.after)

    def find_point(self, position: JournalPosition, *, until: float = float("inf")) -> JournalPoint | None:
        """Return the point at a position; None if an object is missing. No base after `until` counts."""
        later: list[SegmentName] = []
        earlier = self.iterate_back(position)
        while (base := self.bases.get(position)) is None or base.moment > until:
            if (segment := next(earlier, None)) is None or segment.after is None:
                return None
            later.append(segment)
            position = segment.after
        return JournalPoint(base, tuple(reversed(later)))

    def find_last_point(
        self, *, until: float = float("inf"), up_to: JournalPosition | None = None
    ) -> JournalPoint | None:
        """Return the newest whole point that is not after a moment, nor after a position."""
        candidates = {segment.position for segment in self.segments.values() if segment.moment <= until}
        unusable: set[JournalPosition] = set()
        for position in sorted(candidates, reverse=True):
            if position not in unusable and (up_to is None or position <= up_to):
                if (point := self.find_point(position, until=until)) is not None:
                    return point
                unusable.update(segment.position for segment in self.iterate_back(position))
        return None

    def list_saved_copies(self) -> list[JournalPosition]:
        """Return the bases that no segment leads to and that no writer has taken over: see `save_copy`."""
        newest = max(self.segments, default=JournalPosition(0)).number
        return [position for position in self.bases if position not in self.segments and position.number >= newest]


async def _list_names(objects: ObjectStore, prefix: str, parse: Callable[[str], T | None]) -> dict[str, T]:
    return {
        key: name
        async for page in iterate_object_pages(objects, prefix)
        for key, _, _ in page
        if (name := parse(key)) is not None
    }


async def list_journal(objects: ObjectStore) -> JournalListing:
    """List all segments and bases. Raises `ObjectStoreUnavailable`."""
    bases = await _list_names(objects, names.BASES_PREFIX, names.parse_base_key)
    segments = await _list_names(objects, names.LOG_PREFIX, names.parse_segment_key)
    return JournalListing(
        {one.position: one for one in segments.values()}, {one.position: one for one in bases.values()}
    )


async def expire_journal(
    objects: ObjectStore,
    listing: JournalListing,
    *,
    before: float,
    kept: Collection[JournalPosition],
    is_abandoned: bool = False,
) -> int:
    """Delete what only points before a moment need, except for the `kept` ones. Returns the number of objects.

    `is_abandoned`: no node writes the journal, so its last point expires too. The newest segment stays for the fence.
    """
    old_bases = [one for one in listing.bases.values() if one.moment <= before and one.position in listing.segments]
    if not old_bases or (head := listing.head) is None:
        return 0
    first = max(base.position for base in old_bases).number
    if is_abandoned and head.moment <= before:
        first = head.position.number + 1
    spans = [
        range(point.base.position.number, position.number + 1)
        for position in kept
        if (point := listing.find_point(position) or listing.find_last_point(up_to=position)) is not None
    ]
    positions = {one.key: one.position for one in listing.bases.values()}
    positions |= {one.key: one.position for one in listing.segments.values()}
    positions |= await _list_names(objects, names.PARTS_PREFIX, names.parse_part_key)
    # Bases go first, so that an interruption leaves no point without its parts.
    keys = [
        key
        for key, position in positions.items()
        if position.number < first and key != head.key and not any(position.number in span for span in spans)
    ]
    for start in range(0, len(keys), _DELETIONS_AT_ONCE):
        await objects.delete(keys[start : start + _DELETIONS_AT_ONCE])
    return len(keys)
