"""The conditions in filters of Email/query (RFC 8621 4.4.1), as searches of sora where possible."""

import re
from collections.abc import Callable
from typing import Any, Final

import attrs

from sora.core.criteria import (
    AndOperator,
    HeaderCriterion,
    SearchCriteria,
    SearchField,
    Step,
    make_reader_criterion,
)
from sora.core.limits import IMAP_SEARCH_TEXT_MAX, JMAP_OBJECTS_MAX
from sora.core.text import fold_text, squeeze_spaces
from sora.protocols.jmap.arguments import read_boolean, read_id, read_moment, read_string, read_strings, read_unsigned
from sora.protocols.jmap.keywords import read_keyword
from sora.protocols.jmap.object_ids import ObjectKind, parse_id

SORT_PROPERTIES: Final = ("receivedAt", "size", "from", "to", "subject", "sentAt")
KEYWORD_SORT_PROPERTIES: Final = ("hasKeyword", "allInThreadHaveKeyword", "someInThreadHaveKeyword")
_WORD: Final = re.compile(r""""((?:[^"\\]++|\\.)*+)(?:"|\Z)|'((?:[^'\\]++|\\.)*+)'|(\S++)""", re.S)
_ESCAPED: Final = re.compile(r"\\(.)", re.S)
_HEADER_NAME: Final = re.compile(r"[!-9;-~]{1,200}\Z", re.ASCII)
_WORDS_MAX: Final = 50
_QUOTATION_MARKS: Final = str.maketrans(
    dict.fromkeys("\u201c\u201d\u201e\u201f\u00ab\u00bb\uff02", '"')
    | dict.fromkeys("\u2018\u2019\u201a\u201b\u2039\u203a", "'")
)
_CORNER_BRACKETS: Final = re.compile(r'(?<!\\)"(?:[^"\\]++|\\.)*+"|[\u300c\u300e]([^\u300c-\u300f"]*+)[\u300d\u300f]')
"""Matches a Japanese or Chinese quotation, or a phrase, within which its marks are ordinary characters."""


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
        steps: list[Step] = [make_reader_criterion(field, word) for word in split_words(read_string(value))]
        return ContainsText(SearchCriteria((*steps, AndOperator(len(steps)))))

    return read_words


def _read_header(value: Any) -> ContainsText:
    name, *texts = read_strings(value) or ("",)
    if not _HEADER_NAME.match(name) or len(texts) > 1:
        raise ValueError("is not the name of a header field and a text")
    return ContainsText(
        SearchCriteria(
            (HeaderCriterion(name.lower(), squeeze_spaces(fold_text(_check_length(texts[0] if texts else "")))),)
        )
    )


def _check_length(text: str) -> str:
    if len(text.encode("utf-8", "replace")) > IMAP_SEARCH_TEXT_MAX:
        raise ValueError(f"has more than {IMAP_SEARCH_TEXT_MAX} octets")
    return text


def split_words(text: str) -> list[str]:
    """Return the words and quoted phrases that all have to be found (RFC 8621 4.4.1).

    An asterisk at the end of a word stands for any letters, which a search for substrings finds anyway. A phrase
    may have the quotation marks of any language, and lack the closing one.
    """
    words = []
    text = _check_length(text).translate(_QUOTATION_MARKS)
    text = _CORNER_BRACKETS.sub(lambda match: match[0] if match[1] is None else f' "{match[1]}" ', text)
    for double, single, plain in _WORD.findall(text):
        word = plain.rstrip("*") if plain else _ESCAPED.sub(r"\1", double or single)
        if word.strip():
            words.append(word)
    if len(words) > _WORDS_MAX:
        raise ValueError(f"has more than {_WORDS_MAX} words")
    return words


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
