"""Searches a mailbox: first in memory, then in the database, and in the messages themselves where stored text is cut.

If such a message cannot be read now, the search fails, because an incomplete result would be wrong.
"""

from array import array
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Final, cast

import attrs

from sora.aio import gather
from sora.core.errors import NoSuchMailbox
from sora.core.ids import AccountId, MailboxId, Uid
from sora.core.mailbox.uidset import UidSet
from sora.core.mailbox.view import AnnouncedMessages, SessionView
from sora.core.search.criteria import (
    AndOperator,
    HeaderCriterion,
    NotOperator,
    NumberCriterion,
    SearchCriteria,
    SearchField,
    Step,
    TextCriterion,
    UidCriterion,
    combine_criteria,
    is_reader_step,
    loosen_criteria,
    make_exact,
    replace_ages,
)
from sora.core.toolkit.value import value
from sora.mail.reading.part_reader import BackgroundRunner, run_at_once
from sora.mail.searching import in_view
from sora.mail.searching.answers import SearchAnswerCache, SearchQuestion, is_lasting
from sora.mail.searching.columns import MatchMasks, SearchColumnCache, find_column_name
from sora.mail.searching.in_bodies import BodySearch
from sora.mail.searching.in_packs import PackedTextSearch, StepMatches
from sora.mail.searching.indexed import IndexedTextSearch
from sora.mail.searching.shared_search_cache import MailboxEdition, SharedSearchCache
from sora.mail.selected.mailbox_state_cache import MailboxStateCache, OpenMailbox
from sora.storage.interfaces.mail_store import BodyReader, MessageStore
from sora.storage.interfaces.model import SearchResult

_MATCH_NOTHING: Final = (AndOperator(0), NotOperator())
"""Criteria that no message matches."""
_FEW: Final = 64
"""If no more messages are undecided, they are searched without asking the text index."""
_HALVED: Final = 2_000
"""For more undecided messages, two simultaneous queries search one half each."""
_NAMED_MAX: Final = 100_000
"""UIDs that one query may name; more would take too long to write and to parse."""
_PAUSE_FROM: Final = 20_000
"""After so many matches were collected, other sessions get a turn, because caching them takes as long again."""
_EXACT: Final = 100
_IN_SUBJECT: Final = 60
_SCATTERED: Final = 20


@value
class _ViewResult:
    """The result of a search in memory, ascending."""

    uids: list[int]
    undecided: list[int]
    complete: bool
    """Whether the database cannot decide more. Messages are then undecided because their text was cut."""
    searched: array[int]
    """The messages that were searched."""
    undecided_count: int
    """How many messages were undecided before the text index was asked."""
    undecided_mask: int
    has_asked_packs: bool = False


class Searcher:
    """Searches an open mailbox as one session sees it.

    The complete texts of large messages are searched in the `background`.
    """

    def __init__(
        self,
        messages: MessageStore,
        bodies: BodyReader,
        texts: IndexedTextSearch,
        *,
        background: BackgroundRunner = run_at_once,
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
        shared_cache: SharedSearchCache | None = None,
        packs: PackedTextSearch | None = None,
        pause: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """`shared_cache` has the results of other processes. `pause` gives other sessions a turn."""
        self._messages = messages
        self._bodies = BodySearch(messages, bodies, background)
        self._now = now
        self._pause = pause
        self._shared_cache = shared_cache or SharedSearchCache()
        self.forget_count = 0
        """How often stored texts have changed. Results that others keep are valid for one value."""
        self._answers = SearchAnswerCache(self._shared_cache)
        self._columns = SearchColumnCache(messages, pause=pause)
        self._texts = texts
        self._packs = packs

    def forget(self, mailbox: MailboxId | None) -> None:
        """Drop all caches for a mailbox, or for all, after its messages were described again."""
        self.forget_count += 1
        self._answers.forget(mailbox)
        self._columns.forget(mailbox)
        if self._packs is not None:
            self._packs.forget(mailbox)

    def forget_text(self, mailbox: MailboxId, uid: int) -> None:
        """Have one message searched again, after the texts of its attachments were added."""
        self.forget_count += 1
        # In shared memory, the parent process has recorded it already.
        if not self._shared_cache.is_shared:
            self._shared_cache.record_changed_text(mailbox, uid)

    async def search_by_name(
        self,
        states: MailboxStateCache,
        account: AccountId,
        mailbox: MailboxId,
        name: str,
        criteria: SearchCriteria,
        *,
        among: Sequence[int] | None = None,
    ) -> list[int]:
        """Open a mailbox and `search` it. One that was deleted or renamed meanwhile has no matches."""
        with suppress(NoSuchMailbox), closing(await states.open(account, name, claim_recent=False)) as opened:
            if opened.row.id == mailbox:
                view = SessionView(opened.version, recent_from=opened.recent_from)
                return await self.search(opened, view, criteria, among=among)
        return []

    async def search(
        self, mailbox: OpenMailbox, view: SessionView, criteria: SearchCriteria, *, among: Sequence[int] | None = None
    ) -> list[int]:
        """Return the UIDs of matching messages that the client knows, ascending; only those `among` some, if given.

        Raises `BodyUnavailable` if a message that must be searched cannot be read now.
        """
        resolved = loosen_criteria(replace_ages(resolve_numbers(criteria, view), self._now()))
        if among is None and in_view.is_answerable(resolved):
            return in_view.search_view(resolved, view.make_columns(mailbox.version))
        if not view.count:
            return []
        forget_count = self._answers.forget_count
        edition = self._shared_cache.find_edition(mailbox.row)
        question = _find_question(resolved)
        if isinstance(question, SearchCriteria):
            # This takes the answer of another process, if there is one.
            self._answers.is_complete(edition, question, view.uids)
        view_result = await self._narrow_candidates(edition, mailbox, view, resolved, among)
        uids, undecided = view_result.uids, view_result.undecided
        is_new = view_result.undecided_count and (not view_result.complete or view_result.has_asked_packs)
        if not is_new or among is not None:
            question = None
        elif question is not None and not is_lasting(resolved):
            # The store may know newer flags than the view, and no flag may get into a cached result. So it is asked
            # only the question, unless flags have spared it some messages.
            if view_result.undecided_count == self._answers.count_unchecked(edition, question, view_result.searched):
                resolved = SearchCriteria((cast(Step, question),))
                among = None if len(undecided) == view.count else undecided
            else:
                question = None
        if undecided and not view_result.complete:
            results = await self._search_store(mailbox, view, resolved, undecided)
            found = view.select_announced([uid for part in results for uid in part.uids])
            undecided = [uid for part in results for uid in part.undecided]
            if among is not None:
                wanted = set(among)
                found, undecided = (list(filter(wanted.__contains__, some)) for some in (found, undecided))
            uids = _merge_uids(uids, found)
        if undecided:
            uids = _merge_uids(uids, await self._bodies.search(mailbox, view, resolved, undecided))
        if is_new and len(uids) >= _PAUSE_FROM and self._pause is not None:
            await self._pause()
        if question is not None and forget_count == self._answers.forget_count:
            self._answers.store_search_result(
                edition, question, view_result.searched, uids, checked_count=view_result.undecided_count
            )
        return uids

    async def _search_store(
        self, mailbox: OpenMailbox, view: SessionView, criteria: SearchCriteria, undecided: list[int]
    ) -> list[SearchResult]:
        """Search messages in the database, very many with two simultaneous queries."""
        # Naming most of the messages costs more than searching all.
        among = undecided if len(undecided) < min(view.count // 2, _NAMED_MAX) else None
        programs = [criteria]
        if among is None and len(undecided) > _HALVED:
            middle = undecided[len(undecided) // 2]
            parts = ((1, middle - 1), (middle, view.last_uid))
            programs = [combine_criteria(SearchCriteria((UidCriterion(UidSet((part,))),)), criteria) for part in parts]
        return await gather(
            self._messages.search(
                mailbox.row.id,
                program,
                recent_from=Uid(view.recent_from),
                uid_max=view.last_uid,
                reader=mailbox.reader,
                among=among,
            )
            for program in programs
        )

    async def _narrow_candidates(
        self,
        edition: MailboxEdition,
        mailbox: OpenMailbox,
        view: SessionView,
        criteria: SearchCriteria,
        among: Sequence[int] | None,
    ) -> _ViewResult:
        """Return what the view, the caches, the text packs and the text index know of the result."""
        steps = [
            step
            for step in in_view.list_other_steps(criteria)
            if not self._answers.is_complete(edition, step, view.uids)
        ]
        if columns := [step for step in steps if find_column_name(step) is not None]:
            await self._columns.load_columns(edition, columns, view.uids)
        matched_uids = view.uids
        matched = await self._match_columns(edition, columns, matched_uids)
        known: dict[Step, Callable[[array[int]], MatchMasks]] = {}
        # All passes must see the same flags, because their result may be cached as that of one criterion.
        version = mailbox.version

        def search_memory() -> _ViewResult:
            # The masks are of no use if the view has changed meanwhile.
            by_column = matched if view.uids is matched_uids else {}
            return self._search_memory(edition, criteria, view.make_columns(version), by_column, known, among)

        first = view_result = search_memory()
        as_read = list(dict.fromkeys(filter(is_reader_step, steps)))
        if self._packs is not None and as_read and first.undecided:
            async for step, found in self._packs.match_steps(edition, as_read, first.undecided):
                known[step] = partial(_move_masks, first.searched, _make_packed_masks(first, found))
        if has_packs := bool(known):
            view_result = search_memory()
        if not view_result.complete and view_result.undecided_count > _FEW:
            # With text packs, the index in the database is only for exact criteria.
            indexed = [step for step in steps if not (has_packs and is_reader_step(step))]
            if by_text := await self._texts.find_possible(edition.mailbox, indexed, view.count):
                known.update({step: possible.get_masks for step, possible in by_text.items()})
                view_result = search_memory()
        # Messages that an index decided count as searched.
        return attrs.evolve(
            view_result, searched=first.searched, undecided_count=first.undecided_count, has_asked_packs=has_packs
        )

    async def _match_columns(
        self, edition: MailboxEdition, steps: Sequence[Step], uids: array[int]
    ) -> dict[Step, MatchMasks]:
        """Return the masks of those criteria that a cached result or a column decides, and cache the new results."""
        matched = {}
        forget_count = self._answers.forget_count
        for step in dict.fromkeys(steps):
            masks = self._answers.get_masks(edition, step, uids)
            if masks is None or masks[0] != masks[1]:
                masks = await self._columns.compute_masks(edition, step, uids)
                if masks is not None and masks[0] == masks[1] and forget_count == self._answers.forget_count:
                    self._answers.store_answer(edition, step, uids, masks[0], checked_count=len(uids))
            if masks is not None:
                matched[step] = masks
        return matched

    def _search_memory(
        self,
        edition: MailboxEdition,
        criteria: SearchCriteria,
        messages: AnnouncedMessages,
        by_column: Mapping[Step, MatchMasks],
        known: Mapping[Step, Callable[[array[int]], MatchMasks]],
        among: Sequence[int] | None,
    ) -> _ViewResult:
        complete = True

        def decide(step: Step) -> tuple[int, int]:
            nonlocal complete
            if step in by_column:
                return by_column[step]
            answered = self._answers.get_masks(edition, step, messages.uids)
            if answered is not None and answered[0] == answered[1]:
                return answered
            complete = False
            yes, may = answered or (0, int.from_bytes(b"\1" * len(messages.uids), "little"))
            if step in known:
                more_yes, more_may = known[step](messages.uids)
                return yes | more_yes, yes | more_yes | may & more_may
            return yes, may

        yes, may = in_view.compute_masks(criteria, messages, decide)
        if (earlier := self._answers.get_masks(edition, criteria, messages.uids)) is not None:
            yes, may = yes | earlier[0], yes | earlier[0] | may & earlier[1]
        if among is not None:
            wanted = in_view.make_mask(messages.uids, among)
            yes, may = yes & wanted, may & wanted
        uids, undecided = (in_view.select_masked(messages.uids, mask) for mask in (yes, may ^ yes))
        return _ViewResult(uids, undecided, complete, messages.uids, len(undecided), may ^ yes)

    async def compute_scores(
        self, mailbox: OpenMailbox, view: SessionView, criteria: SearchCriteria, uids: Sequence[int]
    ) -> dict[int, int]:
        """Return scores from 1 to 100 for the results of a fuzzy search (RFC 6203 4).

        The best ones contain the texts exactly; the next best ones have the words in their subject.
        """
        scores = dict.fromkeys(uids, _SCATTERED)
        if uids:
            for program, score in ((_limit_to_subject(criteria), _IN_SUBJECT), (make_exact(criteria), _EXACT)):
                matching_uids = await self.search(mailbox, view, program)
                scores.update((uid, score) for uid in matching_uids if uid in scores)
        return scores

    async def find_still_matching(
        self, mailbox: OpenMailbox, view: SessionView, criteria: SearchCriteria, uids: Sequence[int]
    ) -> set[int]:
        """Return those of the UIDs that match."""
        among = SearchCriteria((UidCriterion(UidSet(tuple((uid, uid) for uid in uids))),))
        return set(await self.search(mailbox, view, combine_criteria(among, criteria)))


def _find_question(criteria: SearchCriteria) -> SearchQuestion | None:
    """Return what the result of a search is the lasting answer to: its only such criterion, or all of them."""
    return in_view.find_deciding_step(criteria) or (criteria if is_lasting(criteria) else None)


def _make_packed_masks(asked: _ViewResult, found: StepMatches) -> MatchMasks:
    """Return what the packs have answered for the undecided messages of a result. Masks are much smaller than sets."""
    unsearched = int.from_bytes(b"\1" * len(asked.searched), "little") ^ asked.undecided_mask
    yes = in_view.make_mask(asked.searched, found.matching)
    return yes, yes | unsearched | in_view.make_mask(asked.searched, found.undecided)


def _move_masks(searched: array[int], masks: MatchMasks, uids: array[int]) -> MatchMasks:
    """Return the masks of the `searched` messages for the present ones. Each new message may match."""
    if uids == searched:
        return masks
    yes, no = masks[0], int.from_bytes(b"\1" * len(searched), "little") ^ masks[1]
    yes, no = (in_view.make_mask(uids, in_view.select_masked(searched, mask)) for mask in (yes, no))
    return yes, int.from_bytes(b"\1" * len(uids), "little") ^ no


def _merge_uids(some: list[int], more: list[int]) -> list[int]:
    return sorted({*some, *more}) if some and more else some or more


def resolve_numbers(criteria: SearchCriteria, view: SessionView) -> SearchCriteria:
    """Replace sequence numbers, `*` and `$` by the UIDs that they mean (RFC 3501 6.4.8, RFC 5182)."""
    steps: list[Step] = []
    for step in criteria.steps:
        if isinstance(step, UidCriterion) and step.uids.is_saved:
            steps.extend(_make_uid_steps([(uid, uid) for uid in view.select_announced(view.saved)]))
        elif isinstance(step, NumberCriterion):
            steps.extend(_make_uid_steps(_numbers_to_uids(step.numbers, view)))
        elif isinstance(step, UidCriterion):
            steps.extend(_make_uid_steps(step.uids.resolve(view.last_uid)))
        else:
            steps.append(step)
    return SearchCriteria(tuple(steps))


def freeze_numbers(criteria: SearchCriteria, view: SessionView) -> SearchCriteria:
    """Replace sequence numbers and `$` by the UIDs that they mean now (RFC 5267 4.3)."""
    steps: list[Step] = []
    for step in criteria.steps:
        numbered = isinstance(step, NumberCriterion) or (isinstance(step, UidCriterion) and step.uids.is_saved)
        steps.extend(resolve_numbers(SearchCriteria((step,)), view).steps if numbered else (step,))
    return SearchCriteria(tuple(steps))


def _limit_to_subject(criteria: SearchCriteria) -> SearchCriteria:
    """Limit all fuzzy texts to the subject."""
    return SearchCriteria(
        tuple(
            TextCriterion(SearchField.SUBJECT, step.needle, fuzzy=True)
            if isinstance(step, TextCriterion | HeaderCriterion) and step.fuzzy
            else step
            for step in criteria.steps
        )
    )


def _numbers_to_uids(numbers: UidSet, view: SessionView) -> list[tuple[int, int]]:
    uids, count = view.uids, view.count
    pairs = [(low, min(high, count)) for low, high in numbers.resolve(count) if low <= count]
    return [(uids[low - 1], uids[high - 1]) for low, high in pairs]


def _make_uid_steps(pairs: list[tuple[int, int]]) -> tuple[Step, ...]:
    return (UidCriterion(UidSet(tuple(pairs))),) if pairs else _MATCH_NOTHING
