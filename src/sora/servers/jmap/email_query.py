"""Email/query (RFC 8621 4.4): each condition becomes a set of Emails, and the sets are combined.

Answers are kept. After a change, the same filter and order are applied to a view of only the changed Emails, and the
kept list is edited.
"""

import sys
from collections.abc import AsyncIterator, Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, compress, islice
from operator import gt, itemgetter, le
from typing import Any, Final, overload

import attrs

from sora.core.criteria import SearchCriteria
from sora.core.flags import DELETED, make_flag_table
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_columns import MISSING_ID, sort_by_arrival
from sora.mail.emails.email_list import EmailList
from sora.mail.emails.mailbox_view import MailboxView
from sora.mail.emails.sliced_work import SLICE_SIZE, sort_in_slices
from sora.mail.emails.view_changes import TouchedEmails, measure_followed_max
from sora.mime import envelope
from sora.mime.references import extract_base_subject
from sora.protocols.jmap.arguments import argument, read_boolean
from sora.protocols.jmap.body_parts import has_attachment
from sora.protocols.jmap.email_filters import (
    KEYWORD_SORT_PROPERTIES,
    SORT_PROPERTIES,
    ContainsText,
    HasAttachment,
    HasKeyword,
    HasSize,
    InMailboxes,
    ReceivedSince,
    ThreadHasKeyword,
    read_email_condition,
)
from sora.protocols.jmap.errors import MethodError
from sora.protocols.jmap.filters import (
    Combination,
    FilterOperator,
    FilterProgram,
    SortComparator,
    parse_filter,
    parse_sort,
)
from sora.protocols.jmap.keywords import SYSTEM_KEYWORDS
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id, write_ids
from sora.protocols.jmap.states import write_query_state
from sora.servers.jmap.context import MAIL, JmapContext, JmapMethod
from sora.servers.jmap.email_text_search import find_text, select_uids
from sora.servers.jmap.objects import QueryObjects, answer_query, write_state
from sora.storage.interfaces.model import FetchWant

NEWEST_FIRST: Final = SortComparator("receivedAt", is_ascending=False)
_ENVELOPE_PROPERTIES: Final = frozenset(("from", "to", "subject", "sentAt"))
_PAGE: Final = 200
"""Envelopes that are read in one turn to sort by them."""
_SAMPLES: Final = 7
"""Emails of a kept list with which a new Email is sorted in one round of the search for its place."""
_MAILBOX_STEPS: Final = 50
"""Steps of work for looking into a mailbox, beside those for its messages."""
_STORED_STEPS: Final = 20
"""Steps of work for a message whose text or structure is searched, or whose envelope is read."""


@attrs.frozen
class QueryEmails(QueryObjects):
    """The arguments of Email/query."""

    collapse_threads: bool = argument(read_boolean, False)


@attrs.frozen
class EmailSearch:
    """The filter and the order of a query."""

    program: FilterProgram
    sort: tuple[SortComparator, ...]
    collapses_threads: bool

    @property
    def needs_threads(self) -> bool:
        """Whether an Email can enter or leave the result because another one of its thread changed."""
        by_thread = any(isinstance(step, ThreadHasKeyword) for step in self.program)
        return by_thread or self.collapses_threads or self.sorts_by_threads

    @property
    def sorts_by_threads(self) -> bool:
        """Whether the place of an Email depends on the others of its thread."""
        return any("Thread" in comparator.property for comparator in self.sort)

    @property
    def sorts_by_keywords(self) -> bool:
        """Whether a change of keywords can move an Email."""
        return any(comparator.keyword is not None for comparator in self.sort)

    @property
    def reads_texts(self) -> bool:
        """Whether the filter searches texts, which can change while their messages do not."""
        return any(isinstance(step, ContainsText) for step in self.program)

    @property
    def has_lasting_order(self) -> bool:
        """Whether sorting reads envelopes, and no change of an Email moves it."""
        reads_envelopes = any(comparator.property in _ENVELOPE_PROPERTIES for comparator in self.sort)
        return reads_envelopes and not self.sorts_by_keywords


def parse_search(filter: Any, sort: Any, *, collapses_threads: bool) -> EmailSearch:
    """Return the filter and the order from the arguments of a query. Raises `MethodError`."""
    comparators = parse_sort(sort, SORT_PROPERTIES, KEYWORD_SORT_PROPERTIES)
    return EmailSearch(parse_filter(filter, read_email_condition), comparators or (NEWEST_FIRST,), collapses_threads)


@attrs.define
class _OpenOperator:
    """An operator, and the result of the operands that were evaluated so far."""

    operator: FilterOperator
    missing_count: int
    emails: set[int]

    def add_operand(self, emails: set[int]) -> None:
        if self.operator is FilterOperator.AND:
            self.emails = self.emails & emails
        elif self.operator is FilterOperator.NOT:
            self.emails = self.emails - emails
        else:
            self.emails |= emails
        self.missing_count -= 1


class _FilterEvaluator:
    """Finds the Emails of one view that match a program."""

    def __init__(self, context: JmapContext, view: AccountView, program: FilterProgram) -> None:
        self._context = context
        self._view = view
        self._scope = _find_scope(view, program)
        self._program = program

    async def run(self) -> set[int]:
        """Return the Emails that match."""
        everything = await self._collect_visible(self._scope)
        # Backwards, each operator precedes its operands, so that it needs one set however many they are.
        operators = [_OpenOperator(FilterOperator.OR, 1, set())]
        for step in _order_cheap_first(self._program):
            await self._context.budget.spend_work(len(everything) + len(self._view.mailboxes))
            if isinstance(step, Combination):
                start = set() if step.operator is FilterOperator.OR else everything
                operators.append(_OpenOperator(step.operator, step.count, start))
            else:
                # Only the Emails that the enclosing AND or NOT has left can change the result.
                left = [one.emails for one in operators if one.operator is not FilterOperator.OR]
                among = min(left, key=len, default=everything)
                matches = await self._find_matches(step, among if len(among) < len(everything) else None)
                operators[-1].add_operand(matches)
            while len(operators) > 1 and not operators[-1].missing_count:
                finished = operators.pop()
                operators[-1].add_operand(finished.emails)
                await self._context.budget.pause()
        return operators[0].emails

    async def scan(self, boxes: Iterable[MailboxView] | None = None, steps: int = 1) -> AsyncIterator[MailboxView]:
        """Yield those of some mailboxes that have messages, and count `steps` for each message; None: of all."""
        for box in self._view.mailboxes.values() if boxes is None else boxes:
            if box.version.uids:
                await self._context.budget.spend_work(_MAILBOX_STEPS + steps * len(box.version.uids))
                yield box

    async def _collect(
        self, choose: Callable[[MailboxView], Iterable[int]], boxes: Sequence[MailboxView] | None = None
    ) -> set[int]:
        """Return the Emails that `choose` yields for each mailbox."""
        email_ids: set[int] = set()
        async for box in self.scan(boxes):
            async for emails in self._context.budget.iterate_batches(choose(box)):
                email_ids.update(emails)
        email_ids.discard(MISSING_ID)
        return email_ids

    async def _collect_visible(self, boxes: Sequence[MailboxView] | None = None, *, lacking: int = 0) -> set[int]:
        """Return the Emails that have a message which is not hidden, and lacks certain flags."""
        return await self._collect(lambda box: box.select_visible(box.columns.emails, lacking=lacking), boxes)

    async def _find_matches(self, condition: Any, among: set[int] | None) -> set[int]:
        """Return the Emails that meet a condition, perhaps with some from mailboxes that are not searched.

        Emails that are not `among` those given may be left out.
        """
        match condition:
            case InMailboxes(mailboxes, is_within):
                boxes = [box for id, box in self._view.mailboxes.items() if (id in mailboxes) is is_within]
                return await self._collect_visible(boxes)
            case ReceivedSince(moment, is_later):
                return await self._compare("arrived", moment, is_least=is_later)
            case HasSize(octets, is_least):
                return await self._compare("sizes", octets, is_least=is_least)
            case HasKeyword(keyword, is_wanted):
                having_it = await self.find_keyword(keyword)
                return having_it if is_wanted else await self._collect_visible() - having_it
            case ThreadHasKeyword(keyword, scope):
                return await self.find_thread_keyword(keyword, scope)
            case HasAttachment(is_wanted):
                return await self._find_attachments(is_wanted, among)
            case ContainsText(criteria):
                return await self._find_text(criteria, among)
        raise MethodError("unsupportedFilter")

    async def _compare(self, column: str, bound: float, *, is_least: bool) -> set[int]:
        """Return the Emails whose value in a column is at least `bound`, or less."""
        matches = partial(le if is_least else gt, bound)

        def choose(box: MailboxView) -> Iterator[int]:
            values = box.select_visible(getattr(box.columns, column))
            return compress(box.select_visible(box.columns.emails), map(matches, values))

        return await self._collect(choose, self._scope)

    async def find_keyword(self, keyword: str) -> set[int]:
        """Return the Emails with a keyword: `$seen` if all their messages have it, others if any message has it."""
        bit = SYSTEM_KEYWORDS.get(keyword)
        if bit is None:
            return await self._find_own_keyword(keyword)
        if keyword == "$seen":
            return await self._collect_visible() - await self._collect_visible(lacking=bit)
        return await self._collect(lambda box: _list_flagged(box, bit))

    async def _find_own_keyword(self, keyword: str) -> set[int]:
        email_ids: set[int] = set()
        async for box in self.scan(steps=0):
            version = box.version
            await self._context.budget.spend_work(sum(map(len, version.keywords.values())))
            async for uid, keywords in self._context.budget.iterate(list(version.keywords.items()), _STORED_STEPS):
                if (
                    keyword in map(str.lower, keywords)
                    and (row := version.index(uid)) >= 0
                    and not version.flags[row] & DELETED
                ):
                    email_ids.add(box.columns.emails[row])
        return email_ids - {MISSING_ID}

    async def find_thread_keyword(self, keyword: str, scope: str) -> set[int]:
        """Return the Emails of threads in which all Emails have a keyword, or some, or none."""
        having_it = await self.find_keyword(keyword)
        threads = await self.list_threads()
        await self._context.budget.spend_work(2 * len(threads))
        # "all" holds for threads without an Email that lacks the keyword, "none" for those without one that has it.
        deciding: set[int] = set()
        async for pairs in self._context.budget.iterate_batches(threads.items()):
            deciding.update([thread for email, thread in pairs if (email in having_it) is (scope != "all")])
        email_ids: set[int] = set()
        async for pairs in self._context.budget.iterate_batches(threads.items()):
            email_ids.update([email for email, thread in pairs if (thread in deciding) is (scope == "some")])
        return email_ids

    async def list_threads(self) -> dict[int, int]:
        """Return the thread of each visible Email."""
        threads: dict[int, int] = {}
        async for box in self.scan():
            columns = box.columns
            pairs = zip(box.select_visible(columns.emails), box.select_visible(columns.threads), strict=True)
            async for batch in self._context.budget.iterate_batches(pairs):
                threads.update(batch)
        threads.pop(MISSING_ID, None)
        return threads

    async def _find_attachments(self, is_wanted: bool, among: set[int] | None) -> set[int]:
        email_ids: set[int] = set()
        async for box in self.scan(self._scope, _STORED_STEPS):
            uids = await select_uids(self._context, box, among)
            reader = self._context.services.reader
            async for page in reader.read_columns(box.row.id, uids, FetchWant.STRUCTURE, page=_PAGE):
                for uid, structure in zip(page.uids, page.structures, strict=True):
                    await self._context.budget.pause()
                    if has_attachment(structure) is is_wanted:
                        email_ids.add(box.columns.emails[box.version.index(uid)])
        return email_ids

    async def _find_text(self, criteria: SearchCriteria, among: set[int] | None) -> set[int]:
        email_ids: set[int] = set()
        async for box in self.scan(self._scope, _STORED_STEPS + len(criteria.steps)):
            email_ids |= await find_text(self._context, self._view, box, criteria, among)
        return email_ids


def _order_cheap_first(program: FilterProgram) -> list[Any]:
    """Return a program backwards, so that each operator precedes its operands, with the costly operands last."""
    stack: list[tuple[int, list[Any]]] = []
    for step in program:
        if isinstance(step, Combination):
            operands = sorted([stack.pop() for _ in range(step.count)], key=itemgetter(0))
            cost = max([cost for cost, _ in operands], default=0)
            stack.append((cost, [step, *chain.from_iterable(steps for _, steps in operands)]))
        else:
            # Texts have an index and cached answers; the structures of messages have neither.
            stack.append((isinstance(step, ContainsText) + 2 * isinstance(step, HasAttachment), [step]))
    return stack.pop()[1]


def _find_scope(view: AccountView, program: FilterProgram) -> list[MailboxView]:
    """Return the mailboxes that can contain matching Emails: only one if the filter requires `inMailbox`."""
    boxes = list(view.mailboxes.values())
    if all(step.operator is FilterOperator.AND for step in program if isinstance(step, Combination)):
        for step in program:
            if isinstance(step, InMailboxes) and step.is_within:
                boxes = [box for box in boxes if box.row.id in step.mailboxes]
    return boxes


def _list_flagged(box: MailboxView, bit: int) -> Iterator[int]:
    """Yield the Emails of visible messages with a system flag."""
    has_flag = box.version.flags.tobytes().translate(make_flag_table(bit))
    return compress(box.select_visible(box.columns.emails), box.select_visible(has_flag))


@attrs.define
class _EnvelopeKeys:
    """The sort keys that one query has read from envelopes."""

    by_property: dict[str, dict[int, Any]] = attrs.Factory(dict)
    is_incomplete: bool = False
    """Whether a message was moved before its envelope was read. Its Email then has a wrong place."""


class _EmailSorter:
    """Sorts Emails of one view."""

    def __init__(self, context: JmapContext, evaluation: _FilterEvaluator, envelopes: "_EnvelopeKeys") -> None:
        self._context = context
        self._evaluation = evaluation
        self._envelopes = envelopes

    async def sort(self, emails: set[int], comparators: Sequence[SortComparator]) -> list[int]:
        """Return Emails sorted by the comparators, then by arrival and id, so that pages never overlap."""
        budget = self._context.budget
        arrived = await self._read_column("arrived", emails)
        is_newest_first = not comparators[0].is_ascending
        await budget.spend_work(2 * len(emails))
        ordered = await sort_by_arrival(emails, arrived, budget.pause)
        if is_newest_first:
            ordered.reverse()
        if len(comparators) == 1 and comparators[0].property == "receivedAt":
            return ordered
        texts = None
        for comparator in reversed(comparators):
            if comparator.property == "receivedAt":
                keys: dict[int, Any] = arrived
            elif comparator.property == "size":
                keys = await self._read_column("sizes", emails)
            elif comparator.keyword is not None:
                keys = await self._read_keyword(comparator.property, comparator.keyword, emails)
            else:
                texts = texts or await self._read_envelopes(emails, {each.property for each in comparators})
                convert, missing = (float, "0") if comparator.property == "sentAt" else (comparator.collate, "")
                keys = {
                    email: convert(texts[comparator.property].get(email, missing))
                    async for email in budget.iterate(emails, 3)
                }
            await budget.spend_work(3 * len(emails))
            # Reversing before and after keeps the order of Emails with equal keys.
            direction = 1 if comparator.is_ascending else -1
            ordered = (await sort_in_slices(ordered[::direction], keys.__getitem__, budget.pause))[::direction]
        return ordered

    async def _read_column(self, name: str, emails: set[int]) -> dict[int, Any]:
        values_by_email: dict[int, int] = {}
        async for box in self._evaluation.scan():
            pairs = islice(zip(box.columns.emails, getattr(box.columns, name), strict=True), len(box.columns.uids))
            async for batch in self._context.budget.iterate_batches(pairs):
                values_by_email.update([pair for pair in batch if pair[0] in emails])
        return values_by_email

    async def _read_keyword(self, property: str, keyword: str, emails: set[int]) -> dict[int, Any]:
        if property == "hasKeyword":
            having_it = await self._evaluation.find_keyword(keyword)
        else:
            scope = "all" if property.startswith("all") else "some"
            having_it = await self._evaluation.find_thread_keyword(keyword, scope)
        has_keyword: dict[int, bool] = {}
        async for batch in self._context.budget.iterate_batches(emails):
            has_keyword.update({email: email in having_it for email in batch})
        return has_keyword

    async def _read_envelopes(self, emails: set[int], properties: set[str]) -> dict[str, dict[int, Any]]:
        """Return the sort keys that come from the header, by property and Email."""
        budget = self._context.budget
        keys = {name: self._envelopes.by_property.setdefault(name, {}) for name in properties & _ENVELOPE_PROPERTIES}
        unread = emails.difference(next(iter(keys.values())))
        async for box in self._evaluation.scan():
            columns = box.columns
            batches = budget.iterate_batches(box.list_visible())
            uids = [columns.uids[row] async for batch in batches for row in batch if columns.emails[row] in unread]
            async for page in self._context.services.reader.read_columns(
                box.row.id, uids, FetchWant.ENVELOPE, page=_PAGE
            ):
                for uid, octets in zip(page.uids, page.envelopes, strict=True):
                    await budget.spend_work(_STORED_STEPS)
                    row = box.version.index(uid)
                    message_keys = _make_sort_keys(envelope.parse_envelope(octets), columns.arrived[row])
                    unread.discard(columns.emails[row])
                    for name, keys_by_email in keys.items():
                        keys_by_email[columns.emails[row]] = message_keys[name]
        self._envelopes.is_incomplete |= bool(unread)
        return keys


def _make_sort_keys(shown: envelope.MessageEnvelope, arrived: int) -> dict[str, Any]:
    def name(people: Sequence[envelope.EnvelopeAddress]) -> str:
        return (people[0].name or people[0].email) if people else ""

    return {
        "from": name(shown.from_),
        "to": name(shown.to),
        "subject": extract_base_subject(shown.subject),
        "sentAt": arrived if shown.date is None else shown.date.timestamp(),
    }


class _EmailLister:
    """Makes the list of one query for one view: from all messages, or from an earlier list and what has changed."""

    def __init__(self, context: JmapContext, view: AccountView, search: EmailSearch) -> None:
        self._context = context
        self._budget = context.budget
        self._view = view
        self._search = search
        self._followed_max = measure_followed_max(view.message_count)
        self._envelopes = _EnvelopeKeys()

    async def list_emails(self) -> EmailList:
        """Return the list, and keep it for the next query."""
        key: Hashable = self._search
        if self._search.reads_texts:
            # The texts of attachments arrive without a change in the account. A search misses a renamed mailbox.
            key = key, self._context.services.searcher.forget_count, hash(tuple(self._view.by_name))
        kept = self._context.services.queries.find(self._view, key)
        touched = None if kept is None else self._view.find_changes(kept.mark, self._followed_max)
        emails = None
        if kept is not None and touched is not None:
            if kept.mark == self._view.mark:
                return kept.emails
            emails = await self._follow_changes(kept.emails, touched)
        if emails is None:
            emails = await self._evaluate_all()
        self._keep(key, emails)
        return emails

    def _keep(self, key: Hashable, emails: EmailList) -> None:
        if not self._envelopes.is_incomplete:
            self._context.services.queries.keep(self._view, key, emails)

    async def _evaluate_all(self) -> EmailList:
        search, pause = self._search, self._budget.pause
        evaluation = _FilterEvaluator(self._context, self._view, search.program)
        matches = await evaluation.run()
        if not search.has_lasting_order:
            ordered = await self._sort(evaluation, matches)
            return await EmailList.make(await self._collapse(evaluation, ordered), pause)
        emails = await self._sort_again(evaluation, matches)
        return (
            await EmailList.make(await self._collapse(evaluation, emails), pause)
            if search.collapses_threads
            else emails
        )

    async def _sort(self, evaluation: _FilterEvaluator, emails: set[int]) -> list[int]:
        return await _EmailSorter(self._context, evaluation, self._envelopes).sort(emails, self._search.sort)

    async def _sort_again(self, evaluation: _FilterEvaluator, matches: set[int]) -> EmailList:
        """Sort all matches with the help of their last order, so that few envelopes are read."""
        search, pause = self._search, self._budget.pause
        key = attrs.evolve(search, collapses_threads=False)
        kept = self._context.services.queries.find(self._view, key)
        await self._budget.spend_work(2 * len(matches))
        known: list[int] = []
        new = set(matches)
        async for batch in self._budget.iterate_batches(() if kept is None else kept.emails):
            known.extend(filter(matches.__contains__, batch))
            new.difference_update(batch)
        emails = None
        if len(new) <= min(len(known), self._followed_max):
            emails = await self._insert(await EmailList.make(known, pause), new)
        if emails is None:
            emails = await EmailList.make(await self._sort(evaluation, matches), pause)
        self._keep(key, emails)
        return emails

    async def _collapse(self, evaluation: _FilterEvaluator, emails: Sequence[int]) -> Sequence[int]:
        """Return only the first Email of each thread, if the query asks for that."""
        if not self._search.collapses_threads:
            return emails
        threads = await evaluation.list_threads()
        await self._budget.spend_work(2 * len(emails))
        first: dict[int, int] = {}
        async for batch in self._budget.iterate_batches(emails):
            for email in batch:
                first.setdefault(threads[email], email)
        return list(first.values())

    async def _follow_changes(self, earlier: EmailList, touched: TouchedEmails) -> EmailList | None:
        """Return an earlier list with the touched Emails evaluated again; None if their threads are too long."""
        search, pause = self._search, self._budget.pause
        concerned: set[int] | None = touched.emails
        if search.needs_threads:
            concerned = await self._complete_threads(touched.emails, touched.threads)
        if concerned is None:
            return None
        evaluation = await self._make_evaluator(concerned)
        listed = await evaluation.run()
        if search.collapses_threads:
            listed = set(await self._collapse(evaluation, await self._sort(evaluation, listed)))
        indexes = await earlier.find_indexes(concerned, pause)
        staying = set[int]() if search.sorts_by_keywords else (listed & indexes.keys()) - touched.relocated
        remainder = await earlier.without([index for email, index in indexes.items() if email not in staying], pause)
        return await self._insert(remainder, listed - staying)

    async def _complete_threads(self, emails: Iterable[int], threads: Iterable[int] = ()) -> set[int] | None:
        return await self._view.complete_threads(emails, threads, self._budget.spend_work, self._followed_max)

    async def _make_evaluator(self, emails: set[int]) -> _FilterEvaluator:
        """Return an evaluator that sees only some Emails."""
        part = await self._view.select_emails(emails, self._budget.spend_work)
        return _FilterEvaluator(self._context, part, self._search.program)

    async def _insert(self, known: EmailList, new: set[int]) -> EmailList | None:
        """Return sorted Emails with new ones among them; None if that needs threads that are too long.

        Each round sorts the new Emails with a few samples of the range in which they belong, which narrows the range.
        """
        inserted: dict[int, list[int]] = {}
        ranges = {range(len(known)): list(new)} if new else {}
        while ranges:
            places, emails = ranges.popitem()
            samples = {known[index]: index for index in _choose_samples(places, len(emails))}
            sorted_ids = {*emails, *samples}
            needed = await self._complete_threads(sorted_ids) if self._search.sorts_by_threads else sorted_ids
            if needed is None:
                return None
            start, between = places.start, list[int]()
            for email in [*await self._sort(await self._make_evaluator(needed), sorted_ids), None]:
                if email is not None and email not in samples:
                    between.append(email)
                    continue
                stop = places.stop if email is None else samples[email]
                if between and start < stop:
                    ranges[range(start, stop)] = between
                elif between:
                    inserted.setdefault(start, []).extend(between)
                start, between = max(start, stop + 1), []
        return await known.with_inserted(inserted, self._budget.pause)


def _choose_samples(places: range, new_count: int) -> set[int]:
    """Return evenly spread indexes of a range. They include both ends, where new mail mostly belongs."""
    return {*places[:: len(places) // (_SAMPLES + new_count) + 1], *places[-1:]}


async def find_emails(context: JmapContext, view: AccountView, search: EmailSearch) -> EmailList:
    """Return the Emails that a query finds, in order."""
    return await _EmailLister(context, view, search).list_emails()


class EmailIds(Sequence[str]):
    """The ids of a list of Emails, which are written when they are accessed."""

    def __init__(self, emails: EmailList, indexes: range | None = None) -> None:
        self._emails = emails
        self._indexes = range(len(emails)) if indexes is None else indexes

    def __len__(self) -> int:
        return len(self._indexes)

    @overload
    def __getitem__(self, index: int) -> str: ...

    @overload
    def __getitem__(self, index: slice) -> "EmailIds": ...

    def __getitem__(self, index: int | slice) -> "str | EmailIds":
        if isinstance(index, slice):
            return EmailIds(self._emails, self._indexes[index])
        return write_id(ObjectKind.EMAIL, self._emails[self._indexes[index]])

    def __iter__(self) -> Iterator[str]:
        for start in self._indexes[::SLICE_SIZE]:
            yield from write_ids(ObjectKind.EMAIL, self._emails[start : min(start + SLICE_SIZE, self._indexes.stop)])

    def __contains__(self, id: object) -> bool:
        return isinstance(id, str) and self._find_index(id) in self._indexes

    def index(self, id: str, start: int = 0, stop: int = sys.maxsize) -> int:
        """Return the index of an id, which must exist."""
        return self._indexes.index(self._find_index(id))

    def _find_index(self, id: str) -> int:
        index = self._emails.find_index(parse_id(ObjectKind.EMAIL, id) or MISSING_ID)
        return -1 if index is None else index


async def query_emails(context: JmapContext, command: QueryEmails) -> dict[str, Any]:
    """Answer Email/query."""
    search = parse_search(command.filter, command.sort, collapses_threads=command.collapse_threads)
    view = await context.get_view()
    emails = await find_emails(context, view, search)
    fingerprint = await emails.compute_fingerprint(context.budget.pause) if search.reads_texts else None
    return await answer_query(context, command, EmailIds(emails), write_query_state(write_state(view), fingerprint))


METHODS: Final = (JmapMethod(name="Email/query", capability=MAIL, command=QueryEmails, handler=query_emails),)
