"""Evaluates the filter of Email/query: each condition becomes a set of Emails, and the sets are combined."""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, compress
from operator import gt, itemgetter, le
from typing import Any, Final

import attrs

from sora.core.mailbox.flags import DELETED, make_flag_table
from sora.core.search.criteria import SearchCriteria
from sora.core.toolkit.sliced_work import SLICE_SIZE
from sora.mail.emails.account_view import AccountView
from sora.mail.emails.email_columns import MISSING_ID
from sora.mail.emails.mailbox_view import MailboxView
from sora.protocols.jmap.body_parts import has_attachment
from sora.protocols.jmap.email_filters import (
    ContainsText,
    HasAttachment,
    HasKeyword,
    HasSize,
    InMailboxes,
    ReceivedSince,
    ThreadHasKeyword,
)
from sora.protocols.jmap.errors import MethodError
from sora.protocols.jmap.filters import (
    Combination,
    FilterOperator,
    FilterProgram,
)
from sora.protocols.jmap.keywords import SYSTEM_KEYWORDS
from sora.servers.jmap.calls.context import JmapContext
from sora.servers.jmap.email.email_text_search import find_text, select_uids
from sora.storage.interfaces.model import FetchWant

STORED_PAGE: Final = 200
"""Envelopes or structures that are read in one turn."""
_MAILBOX_STEPS: Final = 50
"""Steps of work for looking into a mailbox, beside those for its messages."""
STORED_STEPS: Final = 20
"""Steps of work for a message whose text or structure is searched, or whose envelope is read."""


@attrs.define
class _OpenOperator:
    """An operator, and the result of the operands that were evaluated so far."""

    operator: FilterOperator
    missing_count: int
    emails: set[int]

    def add_operand(self, emails: set[int]) -> None:
        if self.operator is FilterOperator.AND:
            self.emails = emails if emails is self.emails else self.emails & emails
        elif self.operator is FilterOperator.NOT:
            self.emails = self.emails - emails
        else:
            self.emails |= emails
        self.missing_count -= 1


class EmailFilterEvaluator:
    """Finds the Emails of one view that match a program."""

    def __init__(self, context: JmapContext, view: AccountView, program: FilterProgram) -> None:
        self._context = context
        self._view = view
        self._scope_condition = _find_scope_condition(program)
        self._scope = _select_mailboxes(view, self._scope_condition)
        self.program = program

    async def run(self) -> set[int]:
        """Return the Emails that match."""
        if len(self.program) == 1 and isinstance(self.program[0], ContainsText):
            return await self._find_matches(self.program[0], None)
        everything = await self._collect_visible(self._scope)
        # Backwards, each operator precedes its operands, so that it needs one set however many they are.
        operators = [_OpenOperator(FilterOperator.OR, 1, set())]
        for step in _order_cheap_first(self.program):
            await self._context.budget.spend_work(len(everything) + len(self._view.mailboxes))
            if isinstance(step, Combination):
                start = set() if step.operator is FilterOperator.OR else everything
                operators.append(_OpenOperator(step.operator, step.count, start))
            elif isinstance(step, InMailboxes) and step == self._scope_condition:
                operators[-1].add_operand(everything)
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
            case InMailboxes():
                return await self._collect_visible(_select_mailboxes(self._view, condition))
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
                return await self.find_text(criteria, among)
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
            async for uid, keywords in self._context.budget.iterate(list(version.keywords.items()), STORED_STEPS):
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

    async def read_column(self, name: str, emails: set[int]) -> dict[int, Any]:
        """Return the values that the messages of some Emails have in a column."""
        values_by_email: dict[int, Any] = {}
        async for box in self.scan():
            count, ids, values = len(box.columns.uids), box.columns.emails, getattr(box.columns, name)
            for start in range(0, count, SLICE_SIZE):
                end = min(start + SLICE_SIZE, count)
                rows = compress(range(start, end), map(emails.__contains__, ids[start:end]))
                values_by_email.update({ids[row]: values[row] for row in rows})
                await self._context.budget.pause()
        return values_by_email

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
        async for box in self.scan(self._scope, STORED_STEPS):
            uids = await select_uids(self._context, box, among)
            reader = self._context.services.reader
            async for page in reader.read_columns(box.row.id, uids, FetchWant.STRUCTURE, page=STORED_PAGE):
                for uid, structure in zip(page.uids, page.structures, strict=True):
                    await self._context.budget.pause()
                    if has_attachment(structure) is is_wanted:
                        email_ids.add(box.columns.emails[box.version.index(uid)])
        return email_ids

    async def find_text(self, criteria: SearchCriteria, among: set[int] | None) -> set[int]:
        """Return the Emails that match text criteria. Those that are not `among` the given ones may be left out."""
        email_ids: set[int] = set()
        async for box in self.scan(self._scope, STORED_STEPS + len(criteria.steps)):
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


def _find_scope_condition(program: FilterProgram) -> InMailboxes:
    """Return a condition that all matching Emails meet. Only its mailboxes are searched."""
    required = []
    if all(step.operator is FilterOperator.AND for step in program if isinstance(step, Combination)):
        required = [step for step in program if isinstance(step, InMailboxes)]
    # An Email can be in several mailboxes, so a second such condition narrows nothing.
    return max(required, key=lambda step: step.is_within, default=InMailboxes(frozenset(), is_within=False))


def _select_mailboxes(view: AccountView, condition: InMailboxes) -> list[MailboxView]:
    return [box for id, box in view.mailboxes.items() if (id in condition.mailboxes) is condition.is_within]


def _list_flagged(box: MailboxView, bit: int) -> Iterator[int]:
    """Yield the Emails of visible messages with a system flag."""
    has_flag = box.version.flags.tobytes().translate(make_flag_table(bit))
    return compress(box.select_visible(box.columns.emails), box.select_visible(has_flag))
