"""Email/query (RFC 8621 4.4): each condition becomes a set of Emails, and the sets are combined.

Answers are kept, so that the next page of a list costs little, and hold until any of the account's mailboxes changes.
An order by header fields is kept longer: after a change, only the new Emails are put into it.
"""

import sys
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, compress, islice
from operator import gt, itemgetter, le
from typing import Any, Final, overload

import attrs

from sora.core.criteria import SearchCriteria
from sora.core.flags import DELETED, make_flag_table
from sora.core.ids import MailboxId
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_columns import MISSING_ID, sort_by_arrival
from sora.mail.emails.mailbox_view import MailboxView
from sora.mail.emails.sliced_work import SLICE_SIZE, sort_in_slices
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
from sora.servers.jmap.context import MAIL, JmapContext, JmapMethod
from sora.servers.jmap.email_text_search import find_text, select_uids
from sora.servers.jmap.objects import QueryObjects, answer_query, write_state
from sora.storage.interfaces.model import FetchWant

NEWEST_FIRST: Final = SortComparator("receivedAt", is_ascending=False)
_ENVELOPE_PROPERTIES: Final = frozenset(("from", "to", "subject", "sentAt"))
_PAGE: Final = 200
"""Envelopes that are read in one turn to sort by them."""
_BLOCK: Final = 128
"""Emails of a kept order whose envelopes are read to find the place of a new Email among them."""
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
        return by_thread or self.collapses_threads or any("Thread" in comparator.property for comparator in self.sort)

    @property
    def has_lasting_order(self) -> bool:
        """Whether sorting reads envelopes, and no change of an Email moves it."""
        reads_envelopes = any(comparator.property in _ENVELOPE_PROPERTIES for comparator in self.sort)
        return reads_envelopes and all(comparator.keyword is None for comparator in self.sort)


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


class _EmailSorter:
    """Sorts Emails."""

    def __init__(self, context: JmapContext, evaluation: _FilterEvaluator) -> None:
        self._context = context
        self._evaluation = evaluation
        self._has_missed_envelopes = False

    async def sort_again(self, view: AccountView, search: EmailSearch, emails: set[int]) -> list[int]:
        """Return what `sort` returns, with the help of the order that the same search had before."""
        budget, queries, key = self._context.budget, self._context.services.queries, (search.program, search.sort)
        known: list[int] = []
        await budget.spend_work(2 * len(emails))
        new = set(emails)
        async for batch in budget.iterate_batches(queries.find_earlier(view, key)):
            known.extend(filter(emails.__contains__, batch))
            new.difference_update(batch)
        if len(new) > len(known):
            known = await self.sort(emails, search.sort)
        elif new:
            known = await self._insert(new, known, search.sort)
        # A message that was moved meanwhile has no keys, and would keep its wrong place.
        if not self._has_missed_envelopes:
            queries.keep(view, key, known)
        return known

    async def _insert(self, new: set[int], known: list[int], comparators: Sequence[SortComparator]) -> list[int]:
        """Return sorted Emails with new ones among them. Only the blocks that get a new Email are sorted again."""
        budget = self._context.budget
        added: dict[int, int] = {}
        start = 0
        async for batch in budget.iterate_batches(await self.sort(new.union(known[_BLOCK::_BLOCK]), comparators)):
            for email in batch:
                if email in new:
                    added[start] = added.get(start, 0) + 1
                else:
                    start += _BLOCK
        touched = set(new)
        async for start in budget.iterate(added):
            touched.update(known[start : start + _BLOCK])
        resorted = iter(await self.sort(touched, comparators))
        ordered: list[int] = []
        async for start in budget.iterate(range(0, len(known), _BLOCK)):
            block = known[start : start + _BLOCK]
            ordered.extend(islice(resorted, len(block) + added[start]) if start in added else block)
        return ordered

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
            pairs = zip(box.columns.emails, getattr(box.columns, name), strict=True)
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
        budget, unread = self._context.budget, set(emails)
        keys: dict[str, dict[int, Any]] = {name: {} for name in properties & _ENVELOPE_PROPERTIES}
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
        self._has_missed_envelopes |= bool(unread)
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


def _find_only_mailbox(view: AccountView, search: EmailSearch) -> MailboxView | None:
    """Return the mailbox if the query asks for all its messages, newest first, as webmails usually do."""
    if search.sort != (NEWEST_FIRST,) or len(search.program) != 1 or not isinstance(search.program[0], InMailboxes):
        return None
    condition = search.program[0]
    boxes = [view.mailboxes.get(MailboxId(id)) for id in condition.mailboxes] if condition.is_within else []
    return boxes[0] if len(boxes) == 1 else None


async def find_emails(context: JmapContext, view: AccountView, search: EmailSearch) -> Sequence[int]:
    """Return the Emails that a query finds, in order."""
    # The texts of attachments arrive later, without a change in the account.
    has_text = any(isinstance(step, ContainsText) for step in search.program)
    key = (search, context.services.searcher.forget_count) if has_text else search
    cached = context.services.queries.find(view, key)
    if cached is not None:
        return cached
    evaluation = _FilterEvaluator(context, view, search.program)
    box = _find_only_mailbox(view, search)
    if search.has_lasting_order:
        emails = await _EmailSorter(context, evaluation).sort_again(view, search, await evaluation.run())
    elif box is None:
        emails = await _EmailSorter(context, evaluation).sort(await evaluation.run(), search.sort)
    else:
        emails = await box.list_newest(context.budget.pause)
    if search.collapses_threads:
        threads = await evaluation.list_threads()
        await context.budget.spend_work(2 * len(emails))
        first: dict[int, int] = {}
        async for batch in context.budget.iterate_batches(emails):
            for email in batch:
                first.setdefault(threads[email], email)
        emails = list(first.values())
    await context.budget.pause()
    context.services.queries.keep(view, key, emails)
    return emails


class EmailIds(Sequence[str]):
    """Email ids, which are written when they are accessed."""

    def __init__(self, emails: Sequence[int]) -> None:
        self._emails = emails

    def __len__(self) -> int:
        return len(self._emails)

    @overload
    def __getitem__(self, index: int) -> str: ...

    @overload
    def __getitem__(self, index: slice) -> "EmailIds": ...

    def __getitem__(self, index: int | slice) -> "str | EmailIds":
        if isinstance(index, slice):
            return EmailIds(self._emails[index])
        return write_id(ObjectKind.EMAIL, self._emails[index])

    def __iter__(self) -> Iterator[str]:
        for start in range(0, len(self._emails), SLICE_SIZE):
            yield from write_ids(ObjectKind.EMAIL, self._emails[start : start + SLICE_SIZE])

    def __contains__(self, id: object) -> bool:
        return isinstance(id, str) and (parse_id(ObjectKind.EMAIL, id) or 0) in self._emails

    def index(self, id: str, start: int = 0, stop: int = sys.maxsize) -> int:
        """Return the index of an id, which must exist."""
        return self._emails.index(parse_id(ObjectKind.EMAIL, id) or 0, start, stop)


async def query_emails(context: JmapContext, command: QueryEmails) -> dict[str, Any]:
    """Answer Email/query."""
    search = parse_search(command.filter, command.sort, collapses_threads=command.collapse_threads)
    view = await context.get_view()
    emails = await find_emails(context, view, search)
    return await answer_query(context, command, EmailIds(emails), write_state(view))


METHODS: Final = (JmapMethod(name="Email/query", capability=MAIL, command=QueryEmails, handler=query_emails),)
