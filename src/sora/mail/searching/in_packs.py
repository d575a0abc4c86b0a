"""Searches text packs as a reader sees them: by their word indexes, and once for all mailboxes that share a pack.

Answers are named by the hashes of their pack, so they are never out of date. `word_indexing.py` builds the indexes.
"""

import contextlib
import time
from array import array
from bisect import bisect_left
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from itertools import compress
from sys import getsizeof
from typing import Any, Final

import attrs

from sora import aio
from sora.core import limits
from sora.core.errors import Corrupt, LimitReached, ObjectStoreUnavailable
from sora.core.ids import MailboxId
from sora.core.language.word_patterns import make_patterns, match_substring
from sora.core.language.words import list_plain_words
from sora.core.search.criteria import TextCriterion
from sora.core.toolkit.bounded_cache import ENTRY_OCTETS, BoundedCache
from sora.mail.reading.part_reader import BackgroundRunner
from sora.mail.searching.shared_search_cache import MailboxEdition
from sora.mail.searching.word_indexing import WordIndexer, open_pack_index
from sora.mail.texts.text_reader import TextReader
from sora.storage.disk.text_cache import TextCache
from sora.storage.interfaces.texts import TextGroup, TextPackObject, TextStore
from sora.storage.text_matching import list_sections, make_text_test
from sora.storage.text_packs import TextTable
from sora.storage.word_index import Sliced, WordIndex

PLACES_OCTETS_MAX: Final = 32 * 1_048_576
"""Memory for the packs of messages."""
ANSWERS_OCTETS_MAX: Final = 24 * 1_048_576
_ANSWERED_TEXT_MAX: Final = 200
"""Characters of a search text whose answers are cached."""
_LOCATED_AT_ONCE: Final = 16_384
_COLLECTED_AT_ONCE: Final = 100_000
"""Messages times criteria, after which a search lets other requests run."""
_SLICE_SECONDS: Final = 0.005


@attrs.define
class StepMatches:
    """The results of a criterion for the messages, or bodies, that were searched."""

    matching: set[int] = attrs.Factory(set)
    undecided: set[int] = attrs.Factory(set)
    """Those that may match."""

    @property
    def octets(self) -> int:
        """The memory in a cache, with the criterion."""
        sets = self.matching, self.undecided
        return 2 * ENTRY_OCTETS + sum(getsizeof(numbers) + 32 * len(numbers) for numbers in sets)


@attrs.frozen
class _TextPlaces:
    """The packs of those messages of a mailbox that were located."""

    groups: dict[TextPackObject, TextGroup]
    last_uid: int
    searched: array[int]
    """Located messages of the last wide search. The next one mostly begins with them, and needs the same packs."""
    searched_packs: set[TextPackObject]
    text_changes: int
    """That of the edition when they were located."""

    @property
    def octets(self) -> int:
        return 3 * ENTRY_OCTETS + sum(2 * ENTRY_OCTETS + 17 * len(group.uids) for group in self.groups.values())

    def omit_messages(self, uids: set[int]) -> _TextPlaces:
        """Return the places as if some messages had not been located."""
        groups, searched = dict(self.groups), self.searched
        for pack, group in self.groups.items():
            if not uids.isdisjoint(group.uids):
                kept = [uid not in uids for uid in group.uids]
                groups[pack] = TextGroup(
                    pack, array("I", compress(group.uids, kept)), array("q", compress(group.bodies, kept))
                )
                searched = searched[: bisect_left(searched, min(uids.intersection(group.uids)))]
        groups = {pack: group for pack, group in groups.items() if group.uids}
        return attrs.evolve(self, groups=groups, searched=searched, searched_packs=self.searched_packs & groups.keys())


class PackedTextSearch:
    """Decides reader's criteria for the messages whose texts are in packs."""

    def __init__(
        self,
        texts: TextStore,
        reader: TextReader,
        *,
        background: BackgroundRunner,
        sleep: Callable[[float], Awaitable[Any]],
    ) -> None:
        """`background` builds the indexes."""
        self._texts = texts
        self._reader = reader
        self._indexer = WordIndexer(texts, reader, background=background, sleep=sleep)
        self._sleep = sleep
        self._places = BoundedCache[MailboxEdition, _TextPlaces](PLACES_OCTETS_MAX, lambda places: places.octets)
        self._answers = BoundedCache[tuple[bytes, TextCriterion], StepMatches](
            ANSWERS_OCTETS_MAX, lambda answer: answer.octets
        )
        self._forget_count = 0

    def forget(self, mailbox: MailboxId | None) -> None:
        """Drop the places of a mailbox's texts, or of all, after texts have changed."""
        self._forget_count += 1
        self._places.drop_where(lambda edition: mailbox in (None, edition.mailbox))

    async def match_steps(
        self, edition: MailboxEdition, steps: Sequence[TextCriterion], uids: Sequence[int]
    ) -> AsyncIterator[tuple[TextCriterion, StepMatches]]:
        """Yield what the messages with these ascending UIDs match, and perhaps others; nothing if none has a pack.

        Messages are undecided if they are in no pack, or if their pack cannot be read. Raises `LimitReached`.
        """
        deadline = time.monotonic() + limits.PACKED_SEARCH_TIME_MAX
        groups, unpacked, is_waiting = await self._locate(edition, uids)
        answers = {
            pack: {step: answer for step in steps if (answer := self._answers.get((pack.digest, step))) is not None}
            for pack in groups
        }
        if unknown := {pack: found for pack, found in answers.items() if len(found) < len(steps)}:
            await self._search_packs(edition, unknown, steps, deadline)
        if not is_waiting and not any(answers.values()):
            return
        collected = 0
        for step in steps:
            match = StepMatches(set(), set(unpacked))
            for group, found in zip(groups.values(), answers.values(), strict=True):
                if (answer := found.get(step)) is None:
                    match.undecided.update(group.uids)
                    continue
                for bodies, selected in ((answer.matching, match.matching), (answer.undecided, match.undecided)):
                    if bodies and not bodies.isdisjoint(group.bodies):
                        selected.update(compress(group.uids, map(bodies.__contains__, group.bodies)))
            yield step, match
            if (collected := collected + len(uids)) > _COLLECTED_AT_ONCE:
                collected = 0
                await self._sleep(0)

    def _find_places(self, edition: MailboxEdition) -> _TextPlaces:
        """Return the known packs of a mailbox's messages. A text that has changed since is in another pack."""
        places = self._places.get(edition)
        if places is None or (changed := edition.list_changed_texts(places.text_changes)) is None:
            return _TextPlaces({}, 0, array("I"), set(), edition.text_changes)
        return attrs.evolve(places.omit_messages(changed) if changed else places, text_changes=edition.text_changes)

    async def _locate(
        self, edition: MailboxEdition, uids: Sequence[int]
    ) -> tuple[dict[TextPackObject, TextGroup], set[int], bool]:
        """Return the packs of messages, the UIDs that are in none, and whether one of these waits for a pack.

        Known packs need no query.
        """
        forget_count, places = self._forget_count, self._find_places(edition)
        groups, last_uid, wanted = dict(places.groups), places.last_uid, array("I", uids)
        if is_repeated := wanted[: len(places.searched)] == places.searched:
            needed, missing = set(places.searched_packs), set(wanted[len(places.searched) :])
        else:
            needed, missing = set(), set(uids)
        if missing and min(missing) <= last_uid:
            holding = [pack for pack, group in groups.items() if not missing.isdisjoint(group.uids)]
            missing.difference_update(*[groups[pack].uids for pack in holding])
            needed.update(holding)
        asked, is_waiting = sorted(missing), False
        borrowed = set[int]()
        for start in range(0, len(asked), _LOCATED_AT_ONCE):
            for group in await self._texts.locate_texts(edition.mailbox, asked[start : start + _LOCATED_AT_ONCE]):
                if (pack := group.pack) is None:
                    is_waiting = True
                else:
                    known = groups.get(pack) or TextGroup(pack, (), ())
                    groups[pack] = TextGroup(
                        pack, array("I", [*known.uids, *group.uids]), array("q", [*known.bodies, *group.bodies])
                    )
                    needed.add(pack)
                    borrowed.update(group.uids if group.is_borrowed else ())
                    missing.difference_update(group.uids)
                    last_uid = max(last_uid, *group.uids)
        if forget_count == self._forget_count:
            if is_repeated or 2 * len(wanted) > len(places.searched):
                placed = wanted[: bisect_left(wanted, min(missing))] if missing else wanted
                places = attrs.evolve(places, searched=placed, searched_packs=needed)
            places = attrs.evolve(places, groups=groups, last_uid=last_uid)
            self._places.put(edition, places.omit_messages(borrowed) if borrowed else places)
        return {pack: groups[pack] for pack in needed}, missing, is_waiting

    async def _search_packs(
        self,
        edition: MailboxEdition,
        answers: dict[TextPackObject, dict[TextCriterion, StepMatches]],
        steps: Sequence[TextCriterion],
        deadline: float,
    ) -> None:
        """Add the answers of packs: from their indexes, and from their texts where no index decides."""
        # An index also answers for its other packs, which the search of the next mailbox is likely to need.
        by_digest = {pack.digest: found for pack, found in answers.items()}
        candidates: dict[bytes, dict[TextCriterion, set[int]]] = {}
        if (cache := self._reader.cache) is not None:
            await self._run_slices(_ask_indexes(cache, list(answers), steps, by_digest, candidates), deadline)
        undecided = [pack for pack, found in answers.items() if len(found) < len(steps)]
        is_reachable, unindexed = True, list[TextPackObject]()

        async def read_texts(pack: TextPackObject) -> None:
            nonlocal is_reachable
            missing = [step for step in steps if step not in answers[pack]]
            try:
                table = await self._reader.read_sections(pack, list_sections(missing), downloads=is_reachable)
            except Corrupt:
                # Usually the pack was replaced. The store finds the texts, and reports damage.
                return self._places.drop(edition)
            except ObjectStoreUnavailable:
                is_reachable = False
                return None
            scan = _scan_texts(table, missing, candidates.get(pack.digest, {}), answers[pack])
            await self._run_slices(scan, deadline)
            if pack.digest not in candidates:
                unindexed.append(pack)
            return None

        try:
            await aio.run_for_each(undecided, read_texts, concurrency=2)
        finally:
            # Only now, so that building them does not slow this search down.
            self._indexer.request_indexes(edition.mailbox, unindexed)
        if len(steps) * len(by_digest) * StepMatches().octets < ANSWERS_OCTETS_MAX:
            for digest, found in by_digest.items():
                for step, answer in found.items():
                    if len(step.needle) <= _ANSWERED_TEXT_MAX:
                        self._answers.put((digest, step), answer)

    async def _run_slices(self, work: Iterator[None], deadline: float) -> None:
        try:
            while await self._reader.run_in_thread(_run_slice, work):
                if time.monotonic() > deadline:
                    raise LimitReached("the search takes too long")
        finally:
            # The traceback of an error would keep the work, and with it an open file. A thread may still be at it.
            del work


def _run_slice(work: Iterator[None]) -> bool:
    """Continue some work for a short time; return whether more may be left."""
    end = time.monotonic() + _SLICE_SECONDS
    return any(time.monotonic() > end for _ in work)


def _ask_indexes(
    cache: TextCache,
    packs: Sequence[TextPackObject],
    steps: Sequence[TextCriterion],
    answers: dict[bytes, dict[TextCriterion, StepMatches]],
    candidates: dict[bytes, dict[TextCriterion, set[int]]],
) -> Iterator[None]:
    """Add what indexes decide to `answers`. Each indexed pack gets an entry in `candidates`: bodies that may match."""
    for pack in packs:
        if pack.digest in candidates:
            continue
        yield
        with contextlib.suppress(Corrupt), open_pack_index(cache, pack) as index:
            unsure: dict[bytes, dict[TextCriterion, set[int]]] = {digest: {} for digest in index.packs}
            cut = index.group_bodies(index.cut_rows)
            for step in steps:
                if all(step in answers[digest] for digest in index.packs if digest in answers):
                    continue
                rows, is_certain = yield from _find_rows(index, step)
                for digest, bodies in index.group_bodies(rows).items():
                    if is_certain or not bodies:
                        answers.setdefault(digest, {})[step] = StepMatches(bodies, cut[digest] - bodies)
                    else:
                        unsure[digest][step] = bodies
                yield
            candidates.update(unsure)


def _find_rows(index: WordIndex, step: TextCriterion) -> Sliced[tuple[set[int], bool]]:
    """Return the rows that may match, and whether they do. Only a substring of several words is uncertain."""
    if (sought := step.sought_words) is not None:
        return (yield from index.find_rows(step.shown_fields, make_patterns(sought))), True
    rows = set(range(len(index.bodies)))
    parts = [word.rstrip("+#") for word in list_plain_words(step.needle)]
    # Long words are rare, and cost an index least.
    for part in sorted(set(parts), key=len, reverse=True):
        if rows:
            rows &= yield from index.find_rows(step.shown_fields, [match_substring(part)])
    return rows, parts == [step.needle]


def _scan_texts(
    table: TextTable,
    steps: Sequence[TextCriterion],
    candidates: dict[TextCriterion, set[int]],
    answers: dict[TextCriterion, StepMatches],
) -> Iterator[None]:
    """Add the answers of a pack's texts to `answers`. A step that is not in `candidates` tests every text."""
    cut = {body for body, row in table.rows.items() if not table.is_complete(row)}
    for step in steps:
        test, matching = make_text_test(step), set()
        for body in candidates.get(step, table.rows):
            if test(table, table.rows[body]):
                matching.add(body)
            yield
        answers[step] = StepMatches(matching, cut - matching)
