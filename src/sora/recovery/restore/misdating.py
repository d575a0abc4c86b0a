"""Finds out whether a jump of the clock may make `--at` choose another state than the operator means.

The journal's moments never fall, so they stay ahead after a clock is set back. They also leave out a leap that is not
trusted yet, although the host may have been off that long. Only the operator knows which time was the right one.
"""

from contextlib import suppress
from typing import Final

from sora.recovery.journal.listing import JournalListing
from sora.recovery.journal.replay import JournalDamaged, JournalReader
from sora.recovery.restore.saved_states import format_moment
from sora.storage.seal import SealingKeyMissing

_DIFFERENCE_MAX: Final = 60.0
"""Seconds by which a moment may differ from the clock."""


async def describe_misdating(reader: JournalReader, listing: JournalListing, until: float) -> str | None:
    """Return a warning if the journal's moments and the clock disagree at the moment `until`, or may do so.

    Reads the last segment until then, later ones at doubling distances, and the newest one.
    """
    segments = [listing.segments[position] for position in sorted(listing.segments)]
    start = max((index for index, segment in enumerate(segments) if segment.moment <= until), default=0)
    later = segments[start:]
    samples = [later[2**power - 1] for power in range(len(later).bit_length())]
    for segment in dict.fromkeys([*samples, *later[-1:]]):
        # The loading reports the damage that matters.
        with suppress(JournalDamaged, SealingKeyMissing):
            header, _ = await reader.read_entry(segment.key)
            clock = header.clock or segment.moment
            is_ahead = segment.moment > clock + _DIFFERENCE_MAX
            is_behind = segment.moment < clock - _DIFFERENCE_MAX
            if is_ahead or (is_behind and segment.moment <= until):
                return (
                    f"the clock has jumped, so --at may choose {'an earlier' if is_ahead else 'a later'} state than you"
                    f" mean: it follows the journal, which counted {format_moment(segment.moment)} when the clock"
                    f" showed {format_moment(clock)} UTC"
                )
    return None
