"""The conditions by which the APIs, the commands and the admin page choose messages."""

# ruff: noqa: RUF009  the calls declare attrs fields

import re
from collections.abc import Sequence
from datetime import date, datetime
from functools import cache
from itertools import batched
from typing import TYPE_CHECKING, Any, Final

import attrs

from sora.core.addressing.address import parse_recipient
from sora.core.errors import AddressInvalid
from sora.core.ids import MailboxId
from sora.core.language.text import fold_text
from sora.core.limits import IMAP_SEARCH_TEXT_MAX
from sora.core.mailbox import flags
from sora.core.search.criteria import (
    AndOperator,
    ArrivalCriterion,
    DateCriterion,
    FlagCriterion,
    KeywordCriterion,
    NotOperator,
    ObjectIdCriterion,
    ObjectIdKind,
    OrOperator,
    SearchCriteria,
    SearchDateKind,
    SearchField,
    SearchRelation,
    SizeCriterion,
    Step,
    TextCriterion,
    make_reader_criterion,
)
from sora.rest.operation import query
from sora.rest.value_kinds import BOOLEAN, DATE_TIME, AuditRule, integer, text
from sora.storage.interfaces.model import FetchWant

if TYPE_CHECKING:
    from sora.self_service.caller import MailReadingServices

_DELIVERED_TO: Final = re.compile(rb"(?im)^delivered-to:[ \t]*<?([^\r\n]*?)>?[ \t]*\r?$")
_LOCATED_AT_ONCE: Final = 2_000


def _parse_day_or_time(value: str) -> date:
    moment: date = date.fromisoformat(value) if len(value) == len("2026-12-24") else DATE_TIME.parse(value)
    return moment


def _parse_recipient(value: str) -> str:
    try:
        return parse_recipient(value).full_address
    except AddressInvalid:
        raise ValueError("is not a mail address") from None


def _parse_keyword(value: str) -> str:
    if not flags.is_keyword(value):
        raise ValueError("is not a keyword")
    return value.lower()


SEARCH_TEXT = text(1, IMAP_SEARCH_TEXT_MAX, audit=AuditRule.NAME_ONLY)
DAY_OR_TIME = text(
    10,
    40,
    check=_parse_day_or_time,
    audit=AuditRule.VALUE,
    pattern=r"^[0-9]{4}-[0-9]{2}-[0-9]{2}",
    examples=["2026-12-24", "2026-12-24T08:00:00Z"],
)
RECIPIENT = text(3, 320, check=_parse_recipient, audit=AuditRule.VALUE, format="idn-email")
NUMBER = integer(0)
THREAD = text(1, 20, check=int, audit=AuditRule.VALUE, pattern=r"^-?[0-9]{1,18}$")
KEYWORD = text(
    1,
    flags.KEYWORD_LENGTH_MAX,
    check=_parse_keyword,
    audit=AuditRule.VALUE,
    pattern=r"^[!#$&'+,./0-9:;<=>?@A-Z\[^_`a-z|}~-]+$",
)


@attrs.frozen
class MessageConditions:
    """The messages that meet all these conditions."""

    q: str | None = query(SEARCH_TEXT, "The message contains all these words.", None)
    from_: str | None = query(
        SEARCH_TEXT, "The sender's name or address contains this text.", None, audit=AuditRule.VALUE
    )
    to: str | None = query(
        SEARCH_TEXT, "A recipient's name or address contains this text.", None, audit=AuditRule.VALUE
    )
    delivered_to: str | None = query(RECIPIENT, "The message was delivered for this address, with any detail.", None)
    subject: str | None = query(SEARCH_TEXT, "The subject contains this text.", None)
    body: str | None = query(SEARCH_TEXT, "The body contains this text.", None)
    since: date | None = query(DAY_OR_TIME, "The message arrived on this day, at this time, or later.", None)
    before: date | None = query(DAY_OR_TIME, "The message arrived before this day or time.", None)
    saved_before: date | None = query(DAY_OR_TIME, "The message came into its mailbox before this day or time.", None)
    larger: int | None = query(NUMBER, "The message has more octets.", None)
    smaller: int | None = query(NUMBER, "The message has fewer octets.", None)
    unseen: bool | None = query(BOOLEAN, "The message is unread; false: it was read.", None)
    flagged: bool | None = query(BOOLEAN, "The message is flagged; false: it is not.", None)
    answered: bool | None = query(BOOLEAN, "The message was answered; false: it was not.", None)
    deleted: bool | None = query(BOOLEAN, "The message is marked as deleted; false: it is not.", None)
    keyword: str | None = query(KEYWORD, "The message has this keyword.", None)
    thread: int | None = query(THREAD, "The message belongs to this conversation.", None)


def _compare_time(kind: SearchDateKind, bound: date, *, is_later: bool) -> list[Step]:
    if isinstance(bound, datetime):
        return [ArrivalCriterion(bound, later=True, kind=kind), *(() if is_later else [NotOperator()])]
    return [DateCriterion(kind, SearchRelation.SINCE if is_later else SearchRelation.BEFORE, bound)]


def make_criteria(command: MessageConditions) -> SearchCriteria | None:
    """Return the search criteria for all conditions except `delivered_to`; None without any."""
    conditions: list[list[Step]] = []
    for field, search_text in (
        (SearchField.TEXT, command.q),
        (SearchField.FROM, command.from_),
        (SearchField.TO, command.to),
        (SearchField.SUBJECT, command.subject),
        (SearchField.BODY, command.body),
    ):
        if search_text is not None and field is SearchField.TEXT:
            conditions.append([TextCriterion(field, fold_text(search_text), fuzzy=True)])
        elif search_text is not None and field is SearchField.TO:
            fields = SearchField.TO, SearchField.CC, SearchField.BCC
            conditions.append([*(make_reader_criterion(one, search_text) for one in fields), OrOperator(len(fields))])
        elif search_text is not None:
            conditions.append([make_reader_criterion(field, search_text)])
    for kind, bound, is_later in (
        (SearchDateKind.INTERNAL, command.since, True),
        (SearchDateKind.INTERNAL, command.before, False),
        (SearchDateKind.SAVED, command.saved_before, False),
    ):
        if bound is not None:
            conditions.append(_compare_time(kind, bound, is_later=is_later))
    compared: tuple[tuple[Any, Step], ...] = (
        (command.larger, SizeCriterion(SearchRelation.LARGER, command.larger or 0)),
        (command.smaller, SizeCriterion(SearchRelation.BEFORE, command.smaller or 0)),
        (command.unseen, FlagCriterion(flags.SEEN, not command.unseen)),
        (command.flagged, FlagCriterion(flags.FLAGGED, bool(command.flagged))),
        (command.answered, FlagCriterion(flags.ANSWERED, bool(command.answered))),
        (command.deleted, FlagCriterion(flags.DELETED, bool(command.deleted))),
        (command.keyword, KeywordCriterion(command.keyword or "")),
        (command.thread, ObjectIdCriterion(ObjectIdKind.THREAD, command.thread)),
    )
    conditions += [[step] for argument, step in compared if argument is not None]
    steps = [step for condition in conditions for step in condition]
    return SearchCriteria((*steps, AndOperator(len(conditions)))) if steps else None


async def select_delivered(
    services: MailReadingServices, mailbox: MailboxId, uids: list[int], recipient: str | None
) -> list[int]:
    """Return those messages whose first Delivered-To field has an address; all of them without a `recipient`.

    A search of that field would also find longer addresses, and the fields that a sender has written.
    """
    if recipient is None:
        return uids

    @cache
    def is_sought(address: bytes) -> bool:
        try:
            parsed = parse_recipient(address.decode(errors="replace"))
        except AddressInvalid:
            return False
        return recipient in (parsed.full_address, str(parsed))

    def select(some: Sequence[int], headers: Sequence[bytes | None]) -> list[int]:
        matches = (_DELIVERED_TO.search(header or b"") for header in headers)
        return [uid for uid, match in zip(some, matches, strict=True) if match and is_sought(match[1])]

    selected: list[int] = []
    for batch in batched(uids, _LOCATED_AT_ONCE, strict=False):
        located = await services.messages.locate_bodies(mailbox, batch)
        selected += select(located.uids, located.traces)
        # Imported messages have no trace header of their own, and their former server has written the field.
        imported = [uid for uid, trace in zip(located.uids, located.traces, strict=True) if not trace]
        async for page in services.reader.read_columns(mailbox, imported, FetchWant.HEADER):
            selected += select(page.uids, page.headers)
    return sorted(selected)
