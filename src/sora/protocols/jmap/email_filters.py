"""The conditions in filters of Email/query (RFC 8621 4.4.1), as searches of sora where possible."""

import re
from collections.abc import Callable
from typing import Any, Final

import attrs

from sora.core.language.text import fold_text, squeeze_spaces
from sora.core.limits import JMAP_FILTER_TERMS_MAX, JMAP_OBJECTS_MAX
from sora.core.search.criteria import HeaderCriterion, SearchCriteria, SearchField
from sora.protocols.jmap.arguments import read_boolean, read_id, read_moment, read_string, read_strings, read_unsigned
from sora.protocols.jmap.errors import MethodError
from sora.protocols.jmap.filters import Combination, FilterOperator, FilterProgram, parse_filter
from sora.protocols.jmap.keywords import read_keyword
from sora.protocols.jmap.object_ids import ObjectKind, parse_id
from sora.protocols.jmap.search_terms import TypedTerm, check_text_length, make_term_criteria, split_terms

SORT_PROPERTIES: Final = ("receivedAt", "size", "from", "to", "subject", "sentAt", "relevance")
KEYWORD_SORT_PROPERTIES: Final = ("hasKeyword", "allInThreadHaveKeyword", "someInThreadHaveKeyword")
_HEADER_NAME: Final = re.compile(r"[!-9;-~]{1,200}\Z", re.ASCII)


@attrs.frozen
class InMailboxes:
    """The Email is in one of these mailboxes (`is_within`), or in any other than these."""

    mailboxes: frozenset[int]
    is_within: bool = True


@attrs.frozen
class ReceivedSince:
    """The Email arrived at a moment or later (`is_later`), or before it; in seconds since 1970."""

    moment: float
    is_later: bool


@attrs.frozen
class HasSize:
    """The Email has at least so many octets (`is_least`), or fewer."""

    octets: int
    is_least: bool


@attrs.frozen
class HasKeyword:
    """The Email has a keyword, or does not have it."""

    keyword: str
    is_wanted: bool = True


@attrs.frozen
class ThreadHasKeyword:
    """All Emails of the thread have a keyword, or some, or none."""

    keyword: str
    scope: str


@attrs.frozen
class HasAttachment:
    """The Email has a file that a reader can save, or has none."""

    is_wanted: bool


@attrs.frozen
class ContainsText:
    """The text that messages must contain."""

    criteria: SearchCriteria
    field: SearchField = SearchField.TEXT
    terms: tuple[TypedTerm, ...] = ()
    """The terms that the criteria were made of; none for `header`."""
    is_excluded: bool = False
    """Whether the condition is negated, by an odd number of NOT operators."""


def _read_mailbox(value: Any) -> InMailboxes:
    number = parse_id(ObjectKind.MAILBOX, read_id(value))
    return InMailboxes(frozenset(() if number is None else (number,)))


def _read_other_mailboxes(value: Any) -> InMailboxes:
    if len(names := read_strings(value)) > JMAP_OBJECTS_MAX:
        raise ValueError(f"has more than {JMAP_OBJECTS_MAX} ids")
    numbers = (parse_id(ObjectKind.MAILBOX, name) for name in names)
    return InMailboxes(frozenset(number for number in numbers if number is not None), is_within=False)


def _read_text(field: SearchField) -> Callable[[Any], ContainsText]:
    def read_words(value: Any) -> ContainsText:
        terms = split_terms(read_string(value))
        return ContainsText(make_term_criteria(field, terms, is_excluded=False), field, terms)

    return read_words


def _read_header(value: Any) -> ContainsText:
    name, *texts = read_strings(value) or ("",)
    if not _HEADER_NAME.match(name) or len(texts) > 1:
        raise ValueError("must be a list of a header field's name and, optionally, a text to find")
    return ContainsText(
        SearchCriteria(
            (HeaderCriterion(name.lower(), squeeze_spaces(fold_text(check_text_length(texts[0] if texts else "")))),)
        )
    )


_CONDITIONS: Final[dict[str, Callable[[Any], Any]]] = {
    "inMailbox": _read_mailbox,
    "inMailboxOtherThan": _read_other_mailboxes,
    "before": lambda value: ReceivedSince(read_moment(value).timestamp(), is_later=False),
    "after": lambda value: ReceivedSince(read_moment(value).timestamp(), is_later=True),
    "minSize": lambda value: HasSize(read_unsigned(value), is_least=True),
    "maxSize": lambda value: HasSize(read_unsigned(value), is_least=False),
    "allInThreadHaveKeyword": lambda value: ThreadHasKeyword(read_keyword(value), "all"),
    "someInThreadHaveKeyword": lambda value: ThreadHasKeyword(read_keyword(value), "some"),
    "noneInThreadHaveKeyword": lambda value: ThreadHasKeyword(read_keyword(value), "none"),
    "hasKeyword": lambda value: HasKeyword(read_keyword(value)),
    "notKeyword": lambda value: HasKeyword(read_keyword(value), is_wanted=False),
    "hasAttachment": lambda value: HasAttachment(read_boolean(value)),
    "text": _read_text(SearchField.TEXT),
    "from": _read_text(SearchField.FROM),
    "to": _read_text(SearchField.TO),
    "cc": _read_text(SearchField.CC),
    "bcc": _read_text(SearchField.BCC),
    "subject": _read_text(SearchField.SUBJECT),
    "body": _read_text(SearchField.BODY),
    "attachmentName": _read_text(SearchField.FILE_NAMES),
    "header": _read_header,
}


def read_email_condition(name: str, value: Any) -> Any:
    """Return the condition of a filter's property. Raises `KeyError` if there is none, `ValueError`."""
    return _CONDITIONS[name](value)


def parse_email_filter(value: Any, terms_max: int = JMAP_FILTER_TERMS_MAX) -> FilterProgram:
    """Return the program of a filter of Emails, in which excluded words match only themselves. Raises `MethodError`."""
    term_count = 0

    def read_and_count(name: str, value: Any) -> Any:
        nonlocal term_count
        condition = read_email_condition(name, value)
        term_count += len(condition.terms) if isinstance(condition, ContainsText) else 0
        if term_count > terms_max:
            raise MethodError("unsupportedFilter", f"the filter has more than {terms_max} words")
        return condition

    steps: list[Any] = []
    negations = [False]
    """For each operand that is still to come: whether it is negated. Backwards, operators precede their operands."""
    for step in reversed(parse_filter(value, read_and_count)):
        is_negated = negations.pop()
        if isinstance(step, Combination):
            negations += [is_negated != (step.operator is FilterOperator.NOT)] * step.count
        steps.append(_exclude_text(step) if is_negated and isinstance(step, ContainsText) else step)
    return tuple(reversed(steps))


def _exclude_text(text: ContainsText) -> ContainsText:
    criteria = make_term_criteria(text.field, text.terms, is_excluded=True) if text.terms else text.criteria
    return attrs.evolve(text, criteria=criteria, is_excluded=True)


def list_wanted_texts(program: FilterProgram) -> list[ContainsText]:
    """Return the text conditions of a program of `parse_email_filter` that are not negated."""
    return [step for step in program if isinstance(step, ContainsText) and not step.is_excluded]
