"""The one comparison: of a database with its object store, and of that store with the place of the backups.

| result     | the other side                                  | a server                             | a backup   |
|------------|-------------------------------------------------|--------------------------------------|------------|
| same       | has nothing that this side lacks                | goes on                              | is made    |
| behind     | continues the last segment of this side         | replays the store; waits for a place | is refused |
| parted     | has another history                             | waits                                | is refused |
| in use     | has signs of life of another database           | waits, unless it was there first     | is refused |
| unreadable | has later segments that this program can't read | waits                                | is refused |

Only positions in the journal say which side is later. A token, a date, a host name or an absent disk proves nothing.
A store that does not answer gives no result, but `ObjectStoreUnavailable`. Nothing here changes anything.
`journal/fence.py` and `backup/place_check.py` record the results for a server.
"""

from collections.abc import Collection, Sequence
from enum import Enum
from typing import Final

import attrs

from sora.core.errors import Corrupt, ObjectStoreUnavailable
from sora.recovery.journal import content, names
from sora.recovery.journal.claims import read_claim
from sora.recovery.journal.listing import find_newest_segment, list_segment_page
from sora.recovery.journal.names import JournalPosition, SegmentName
from sora.recovery.journal.signs import WriterSigns
from sora.storage.interfaces.holds import JournalHold
from sora.storage.interfaces.journal import JournalRecord
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.schema.migrate import load_deltas
from sora.storage.postgres.store import PostgresStore
from sora.storage.seal import SealingKeyMissing


class HistoryRelation(Enum):
    """How one side stands to the other."""

    SAME = "same"
    BEHIND = "behind"
    PARTED = "parted"
    IN_USE = "in use"
    """Another writer has not stopped. `signs.is_writer_alive` tells whether it still runs, which takes a while."""
    UNREADABLE = "unreadable"


@attrs.frozen
class HistoryComparison:
    """A result of the comparison."""

    relation: HistoryRelation
    hold: JournalHold | None = None
    """Why a database must wait; None if the two sides are the same."""

    @property
    def advice(self) -> str:
        """The cause of the hold, and the commands that continue."""
        return "" if self.hold is None else self.hold.advice


SAME: Final = HistoryComparison(HistoryRelation.SAME)
STORE_IS_AHEAD: Final = HistoryComparison(HistoryRelation.BEHIND, JournalHold.OTHER_WRITER)
STORE_HAS_PARTED: Final = HistoryComparison(HistoryRelation.PARTED, JournalHold.OTHER_WRITER)
STORE_IS_OLDER: Final = HistoryComparison(HistoryRelation.PARTED, JournalHold.OLDER_STORE)
STORE_HAS_LOST_SEGMENTS: Final = HistoryComparison(HistoryRelation.PARTED, JournalHold.LOST_SEGMENTS)
DATABASE_IS_NEW: Final = HistoryComparison(HistoryRelation.PARTED, JournalHold.NEW_DATABASE)
CATALOGUE_IS_AHEAD: Final = HistoryComparison(HistoryRelation.PARTED, JournalHold.LATER_CATALOGUE)
STORE_IS_IN_USE: Final = HistoryComparison(HistoryRelation.IN_USE, JournalHold.UNSTOPPED_WRITER)
STORE_IS_UNREADABLE: Final = HistoryComparison(HistoryRelation.UNREADABLE, JournalHold.LATER_VERSION)
PLACE_IS_AHEAD: Final = HistoryComparison(HistoryRelation.BEHIND, JournalHold.ROLLED_BACK)
PLACE_HAS_PARTED: Final = HistoryComparison(HistoryRelation.PARTED, JournalHold.ROLLED_BACK)
PLACE_IS_TAKEN: Final = HistoryComparison(HistoryRelation.PARTED, JournalHold.PLACE_TAKEN)
PLACE_IS_IN_USE: Final = HistoryComparison(HistoryRelation.IN_USE, JournalHold.PLACE_IN_USE)


class JournalMissing(ObjectStoreUnavailable):
    """The object store lacks the journal of a database that may be a copy."""

    code = ObjectStoreUnavailable.code

    def __init__(self) -> None:
        super().__init__(
            "the object store lacks the journal of this database: mount it, or wait until it is copied. If the journal"
            " is lost for good, run `sora-admin import-s3 --accept-missing-parts`"
        )


class SegmentNotListed(ObjectStoreUnavailable):
    """The listing of the object store lags behind its objects."""

    code = ObjectStoreUnavailable.code


# ------------------------------------------------------------ the database and the object store


async def compare_with_store(
    store: PostgresStore, objects: ObjectStore, earlier: JournalRecord, *, stored: JournalPosition | None = None
) -> tuple[JournalRecord, HistoryComparison]:
    """Return the newest record of a database, and how the database stands to its object store.

    `earlier` is a record from before the call. `stored` is a segment that the caller has just stored.
    """
    listed = await list_segment_page(objects, find_first_number(earlier))
    # Other nodes of this database may have stored segments meanwhile.
    record = await store.journal.read_record()
    first = find_first_number(record)
    positions = {str(one.position) for one in listed}
    foreign = [one for one in listed if one.position.number >= first and not record.has_stored(str(one.position))]
    if foreign:
        result = await _judge_foreign_segments(store, objects, record, foreign)
    elif stored is not None and stored.number >= first and str(stored) not in positions:
        raise SegmentNotListed("the object store does not list a segment of the journal that it has just accepted")
    elif not record.has_begun:
        return record, await _compare_with_catalogue(store, objects)
    elif record.position == earlier.position and record.position not in (None, *positions):
        result = await _judge_missing_segment(store, objects, record)
    else:
        result = SAME
    if record.is_confirmed or result not in (SAME, STORE_IS_AHEAD):
        return record, result
    is_in_use = record.has_seen_rival or await WriterSigns(store.journal, objects, "store").may_have_rival()
    return record, STORE_IS_IN_USE if is_in_use else result


def find_first_number(record: JournalRecord) -> int:
    """Return the number from which all segments must be the database's own."""
    if record.position is not None:
        return JournalPosition.parse(record.position).number
    return (record.taken_from or 0) + 1


async def is_own_segment(store: PostgresStore, objects: ObjectStore, segment: SegmentName) -> bool:
    """Return whether a database, or one that it descends from, has written a segment."""
    try:
        header, _ = content.decode_entry(segment.key, await objects.get(segment.key) or b"")
    except Corrupt:
        return False
    return header.database == await store.journal.read_database_name()


async def is_of_later_version(objects: ObjectStore, segment: SegmentName) -> bool:
    """Return whether a segment has a format or a schema that this program does not know."""
    try:
        header, _ = content.decode_entry(segment.key, await objects.get(segment.key) or b"")
    except (Corrupt, SealingKeyMissing) as error:
        return isinstance(error, content.LaterFormat)
    return header.version > load_deltas()[-1].version


async def _judge_foreign_segments(
    store: PostgresStore, objects: ObjectStore, record: JournalRecord, foreign: Sequence[SegmentName]
) -> HistoryComparison:
    # Only a new timeline can have another version.
    starts = [one for one in foreign if one.after is None]
    if not starts and record.has_stored(str(foreign[0].after)):
        return STORE_IS_AHEAD
    if await is_of_later_version(objects, (starts or foreign)[-1]):
        return STORE_IS_UNREADABLE
    return STORE_HAS_PARTED if record.has_begun or await store.accounts.list_accounts(limit=1) else DATABASE_IS_NEW


async def _judge_missing_segment(
    store: PostgresStore, objects: ObjectStore, record: JournalRecord
) -> HistoryComparison:
    others = await list_segment_page(objects, 0)
    if record.is_confirmed and (not others or await is_own_segment(store, objects, others[0])):
        return STORE_HAS_LOST_SEGMENTS
    if not others:
        raise JournalMissing
    return STORE_IS_OLDER


async def _compare_with_catalogue(store: PostgresStore, objects: ObjectStore) -> HistoryComparison:
    """Compare a database without a journal with what earlier releases have left in the object store."""
    from sora.recovery.catalogue.remains import list_earlier_catalogues, read_mark

    journal = store.journal
    catalogue_mark = await read_mark(objects, await journal.read_database_name())
    state = await journal.read_catalogue_state()
    if state.get("needs_review") or (catalogue_mark or 0.0) > state.get("mark", 0.0):
        return CATALOGUE_IS_AHEAD
    if catalogue_mark is None and state.get("mark"):
        raise JournalMissing
    if await store.accounts.list_accounts(limit=1):
        return SAME
    return DATABASE_IS_NEW if await list_earlier_catalogues(journal, objects) else SAME


# ------------------------------------------------------------ the object store and the place


async def compare_with_place(
    stored: ObjectStore,
    copies: ObjectStore,
    *,
    signs: WriterSigns | None = None,
    is_starting: bool = False,
    own: Collection[str | None] = (),
    first: int | None = None,
) -> HistoryComparison:
    """Return how an object store stands to the `copies` in a place.

    A caller with a database adds its `signs` in the place, and positions that are its `own`. Only a database that
    `is_starting` gives way to signs of life. The place is known to have the segment `first`.
    """
    if (claim := await read_claim(copies)) is None:
        return SAME
    identity = await read_claim(stored)
    is_owner = identity is None or identity.token == claim.token
    newest = await find_newest_segment(copies, first)
    if newest is None:
        # Without positions, the claim keeps a replaced host from adding backups. It stops no server.
        has_other_changes = signs is None and not is_owner
    elif str(newest.position) in own or await _has_segment(stored, newest):
        has_other_changes = False
    elif is_owner and newest.position.number <= claim.number:
        # The claim has brought these segments in, or has given them up.
        has_other_changes = False
    elif await _has_passed(stored, newest):
        has_other_changes = not is_owner if signs is None else await signs.has_foreign_sign()
    else:
        has_other_changes = True
    if not has_other_changes:
        return PLACE_IS_IN_USE if is_starting and signs is not None and await signs.may_have_rival() else SAME
    if not is_owner:
        return PLACE_IS_TAKEN
    head = await find_newest_segment(stored)
    return PLACE_IS_AHEAD if head is None or await copies.read_size(head.key) is not None else PLACE_HAS_PARTED


async def _has_segment(stored: ObjectStore, segment: SegmentName) -> bool:
    """Return whether an object store has a segment, or was restored from it."""
    origin = segment.position.make_key(names.ORIGINS_PREFIX)
    return await stored.read_size(segment.key) is not None or await stored.read_size(origin) is not None


async def _has_passed(stored: ObjectStore, segment: SegmentName) -> bool:
    """Return whether an object store has later segments than one, and none with its number to compare it with.

    They expire earlier than in the place, and a restore from there leaves a gap. Older ones may remain in both cases.
    """
    number = segment.position.number
    page = await stored.list_keys(
        prefix=names.LOG_PREFIX, after=names.make_number_prefix(names.LOG_PREFIX, number), limit=1
    )
    return any((names.parse_number(key) or 0) > number for key, _, _ in page)
