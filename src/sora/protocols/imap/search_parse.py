"""SEARCH, SORT, THREAD, ESEARCH and CANCELUPDATE, except for the search keys.

RFC 4466 2.6, RFC 5256 5, RFC 5267 5, RFC 7377 4, RFC 9394 4. `protocols/imap/search_keys` parses the keys.
"""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Final, Self

import attrs

from sora.core import limits
from sora.core.errors import LimitReached, SoraError
from sora.core.mailbox.threads import ThreadAlgorithm, ThreadForest
from sora.core.mailbox.uidset import format_uid_set
from sora.core.search.criteria import AndOperator, NotOperator, SearchCriteria
from sora.core.search.ordering import Order, SortKey
from sora.core.toolkit.value import value
from sora.protocols.imap import search_keys
from sora.protocols.imap.fetch_parse import FetchItem, MessageNumberRange, parse_item_list, parse_partial_range
from sora.protocols.imap.responses import encode_mailbox, encode_string
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError


class SearchReturn(Enum):
    """Result options; PARTIAL is `SearchReturnOptions.partial`."""

    MIN = b"MIN"
    MAX = b"MAX"
    ALL = b"ALL"
    COUNT = b"COUNT"
    SAVE = b"SAVE"
    UPDATE = b"UPDATE"
    CONTEXT = b"CONTEXT"
    RELEVANCY = b"RELEVANCY"


@value
class SearchReturnOptions:
    """The result options of a search."""

    options: frozenset[SearchReturn]
    partial: MessageNumberRange | None = None
    items: tuple[FetchItem, ...] = ()
    """The items that UPDATE requests of new matching messages (RFC 5465 7)."""

    def __contains__(self, option: SearchReturn) -> bool:
        """Tell whether an option was given."""
        return option in self.options

    @property
    def saves(self) -> bool:
        """Whether `$` is to be set."""
        return SearchReturn.SAVE in self.options

    @property
    def wants_answer(self) -> bool:
        """Whether ESEARCH is sent, even without results; only SAVE alone needs none (RFC 5182 2.1)."""
        return self.partial is not None or self.options != {SearchReturn.SAVE}


RETURN_ALL = SearchReturnOptions(frozenset((SearchReturn.ALL,)))
"""The meaning of an empty list of options (RFC 4731 3.1)."""


class SearchSource(Enum):
    """The mailboxes that ESEARCH can search (RFC 7377 2.2, RFC 5465 6)."""

    SELECTED = b"SELECTED"
    INBOXES = b"INBOXES"
    PERSONAL = b"PERSONAL"
    SUBSCRIBED = b"SUBSCRIBED"
    SUBTREE = b"SUBTREE"
    SUBTREE_ONE = b"SUBTREE-ONE"
    MAILBOXES = b"MAILBOXES"


@value
class SearchCommand:
    """SEARCH and UID SEARCH; `returns` is None without RETURN."""

    criteria: SearchCriteria
    by_uid: bool = attrs.field(kw_only=True)
    modseq: bool = attrs.field(kw_only=True, default=False)
    """Whether MODSEQ was a search key, so that the answer includes the highest MODSEQ (RFC 7162 3.1.5)."""
    returns: SearchReturnOptions | None = attrs.field(kw_only=True, default=None)
    refusal: SoraError | None = attrs.field(kw_only=True, default=None)
    """The error that is answered NO. The command still runs, because SAVE then empties `$` (RFC 5182 2.1)."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        returns = _parse_result_options(cursor)
        criteria, modseq, refusal = _parse_criteria(cursor, returns, _parse_charset(cursor))
        return cls(criteria, by_uid=cursor.by_uid, modseq=modseq, returns=returns, refusal=refusal)


@value
class SortCommand:
    """SORT and UID SORT."""

    keys: Order
    criteria: SearchCriteria
    by_uid: bool = attrs.field(kw_only=True)
    modseq: bool = attrs.field(kw_only=True, default=False)
    returns: SearchReturnOptions | None = attrs.field(kw_only=True, default=None)
    refusal: SoraError | None = attrs.field(kw_only=True, default=None)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        returns = _parse_result_options(cursor)
        keys = tuple(
            _parse_sort_key(cursor) for _ in cursor.iterate_list("sort keys", items_max=limits.IMAP_SORT_KEYS_MAX)
        )
        if not keys:
            raise ImapSyntaxError("SORT needs a key, such as DATE")
        cursor.skip_space()
        # The charset of SORT is mandatory.
        charset = cursor.read_astring("a charset")
        cursor.skip_space()
        scored = any(key is SortKey.RELEVANCY for key, _ in keys)
        criteria, modseq, refusal = _parse_criteria(cursor, returns, charset, scored=scored)
        return cls(keys, criteria, by_uid=cursor.by_uid, modseq=modseq, returns=returns, refusal=refusal)


@value
class ThreadCommand:
    """THREAD and UID THREAD."""

    algorithm: ThreadAlgorithm
    criteria: SearchCriteria
    by_uid: bool = attrs.field(kw_only=True)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        algorithm = cursor.read_member(ThreadAlgorithm, "a threading algorithm")
        cursor.skip_space()
        charset = cursor.read_astring("a charset")
        cursor.skip_space()
        criteria, _ = search_keys.parse(cursor, charset)
        return cls(algorithm, criteria, by_uid=cursor.by_uid)


@value
class MultiSearchCommand:
    """ESEARCH (RFC 7377): a search of several mailboxes; names belong to SUBTREE, SUBTREE-ONE and MAILBOXES."""

    sources: tuple[tuple[SearchSource, tuple[str, ...]], ...]
    criteria: SearchCriteria
    modseq: bool = attrs.field(kw_only=True, default=False)
    returns: SearchReturnOptions = attrs.field(kw_only=True, default=RETURN_ALL)
    refusal: SoraError | None = attrs.field(kw_only=True, default=None)

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        sources: tuple[tuple[SearchSource, tuple[str, ...]], ...] = ((SearchSource.SELECTED, ()),)
        if cursor.accept(b"IN "):
            sources = tuple(
                _parse_source(cursor) for _ in cursor.iterate_list("mailboxes to search", items_max=_OPTIONS_MAX)
            )
            if not sources:
                raise ImapSyntaxError("ESEARCH IN needs mailboxes: the list is empty")
            cursor.skip_space()
        returns = _parse_result_options(cursor)
        if returns is not None and returns.saves and any(source is not SearchSource.SELECTED for source, _ in sources):
            raise ImapSyntaxError("SAVE is only allowed if the search covers nothing but the selected mailbox")
        criteria, modseq, refusal = _parse_criteria(cursor, returns, _parse_charset(cursor))
        return cls(sources, criteria, modseq=modseq, returns=returns or RETURN_ALL, refusal=refusal)


@value
class CancelUpdateCommand:
    """CANCELUPDATE (RFC 5267 4.3.5)."""

    tags: tuple[bytes, ...]

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        tags = [cursor.read_string("a tag")]
        while not cursor.at_end:
            if len(tags) == limits.IMAP_LIST_ITEMS_MAX:
                raise LimitReached(f"CANCELUPDATE lists more than {limits.IMAP_LIST_ITEMS_MAX} tags")
            cursor.skip_space()
            tags.append(cursor.read_string("a tag"))
        return cls(tuple(tags))


_OPTIONS_MAX: Final = 16
_SORT_KEYS: Final = {key.name.encode(): key for key in SortKey}
_SOURCES_WITH_NAMES: Final = frozenset((SearchSource.SUBTREE, SearchSource.SUBTREE_ONE, SearchSource.MAILBOXES))


_MATCH_NOTHING: Final = SearchCriteria((AndOperator(0), NotOperator()))


def _parse_charset(cursor: ArgumentCursor) -> bytes:
    if cursor.one_charset and cursor.accept(b"CHARSET "):
        raise ImapSyntaxError("CHARSET is not allowed after ENABLE UTF8=ACCEPT")
    if not cursor.accept(b"CHARSET "):
        return b"UTF-8"
    charset = cursor.read_astring("a charset")
    cursor.skip_space()
    return charset


def _parse_criteria(
    cursor: ArgumentCursor, returns: SearchReturnOptions | None, charset: bytes, *, scored: bool = False
) -> tuple[SearchCriteria, bool, SoraError | None]:
    """Parse the keys. With SAVE, an error that is answered NO is returned, because the command then empties `$`."""
    try:
        criteria, modseq = search_keys.parse(cursor, charset)
    except ImapSyntaxError:
        raise
    except SoraError as error:
        if returns is None or not returns.saves:
            raise
        cursor.skip_rest()
        return _MATCH_NOTHING, False, error
    scored = scored or (returns is not None and SearchReturn.RELEVANCY in returns)
    if scored and not criteria.is_fuzzy:
        raise ImapSyntaxError("RELEVANCY needs a FUZZY search key (RFC 6203 4)")
    return criteria, modseq, None


def _parse_result_options(cursor: ArgumentCursor) -> SearchReturnOptions | None:
    """Parse result options. An empty list means ALL (RFC 4731 3.1); CONTEXT is only a hint, and ignored."""
    if not cursor.accept(b"RETURN "):
        return None
    options: set[SearchReturn] = set()
    items: tuple[FetchItem, ...] = ()
    partial = None
    for _ in cursor.iterate_list("result options", items_max=_OPTIONS_MAX):
        name = cursor.read_keyword("a result option")
        if name == b"PARTIAL" and partial is None:
            cursor.skip_space()
            partial = parse_partial_range(cursor)
            continue
        try:
            options.add(SearchReturn(name))
        except ValueError:
            raise ImapSyntaxError("unknown or repeated result option") from None
        if name == b"UPDATE" and cursor.accept(b" ("):
            items = parse_item_list(cursor)
    if partial is not None and SearchReturn.ALL in options:
        raise ImapSyntaxError("PARTIAL and ALL exclude each other")
    cursor.skip_space()
    options.discard(SearchReturn.CONTEXT)
    return SearchReturnOptions(frozenset(options), partial, items) if options or partial is not None else RETURN_ALL


def _parse_sort_key(cursor: ArgumentCursor) -> tuple[SortKey, bool]:
    name = cursor.read_keyword("a sort key")
    backwards = name == b"REVERSE"
    if backwards:
        cursor.skip_space()
        name = cursor.read_keyword("a sort key")
    key = _SORT_KEYS.get(name)
    if key is None:
        raise ImapSyntaxError(f"unknown sort key {name[:30].decode('ascii', 'replace')}")
    return key, backwards


def _parse_source(cursor: ArgumentCursor) -> tuple[SearchSource, tuple[str, ...]]:
    source = cursor.read_member(SearchSource, "a choice of mailboxes")
    if source not in _SOURCES_WITH_NAMES:
        return source, ()
    cursor.skip_space()
    if cursor.peek() != b"(":
        return source, (cursor.read_mailbox(),)
    names = tuple(cursor.read_mailbox() for _ in cursor.iterate_list("mailboxes", items_max=limits.IMAP_LIST_ITEMS_MAX))
    if not names:
        raise ImapSyntaxError("the list of mailboxes is empty")
    return source, names


_END: Final = -1


def join_numbers(found: Iterable[int]) -> bytes:
    """Return numbers separated by spaces."""
    # Formatting the whole list and removing its punctuation takes a third less time than formatting each number.
    return str(list(found)).encode("ascii").translate(None, b"[],")


def format_search(word: bytes, words: bytes, *, modseq: int | None = None) -> bytes:
    """Return SEARCH or SORT, with the highest MODSEQ of the results if given (RFC 7162 3.1.5)."""
    line = b"* %b %b" % (word, words) if words else b"* %b" % word
    if modseq is not None and words:
        return b"%b (MODSEQ %d)\r\n" % (line, modseq)
    return line + b"\r\n"


@attrs.frozen
class SearchResults:
    """The contents of an ESEARCH answer. Fields that are None are omitted, and ALL without results."""

    minimum: int | None = None
    maximum: int | None = None
    count: int | None = None
    everything: Sequence[int] | None = None
    partial: tuple[MessageNumberRange, Sequence[int]] | None = None
    """The requested range, and the results within it."""
    modseq: int | None = None
    scores: Sequence[int] | None = None
    """The relevancy of each of `everything` or `partial`."""


@attrs.frozen
class OtherMailboxResult:
    """The mailbox of an answer to ESEARCH (RFC 7377 2.1)."""

    name: str
    uid_validity: int
    utf8: bool = False


def esearch(
    tag: bytes, results: SearchResults, *, by_uid: bool, other_mailbox: OtherMailboxResult | None = None
) -> bytes:
    """Write ESEARCH."""
    parts = [_format_beginning(tag, by_uid=by_uid, other_mailbox=other_mailbox)]
    for name, number in ((b"MIN", results.minimum), (b"MAX", results.maximum), (b"COUNT", results.count)):
        if number is not None:
            parts.append(b"%b %d" % (name, number))
    if results.everything:
        parts.append(b"ALL " + _format_set(results.everything))
    if results.partial is not None:
        requested_range, numbers_in_range = results.partial
        parts.append(
            b"PARTIAL (%b %b)"
            % (str(requested_range).encode("ascii"), _format_set(numbers_in_range) if numbers_in_range else b"NIL")
        )
    if results.modseq is not None:
        parts.append(b"MODSEQ %d" % results.modseq)
    if results.scores is not None:
        parts.append(b"RELEVANCY (%b)" % " ".join(map(str, results.scores)).encode("ascii"))
    return b" ".join(parts) + b"\r\n"


def format_context_update(
    tag: bytes,
    word: bytes,
    changes: Iterable[tuple[int, Sequence[int]]],
    *,
    by_uid: bool,
    other_mailbox: OtherMailboxResult | None = None,
) -> bytes:
    """Return ADDTO or REMOVEFROM (`word`): positions in the results, and the messages added or removed there."""
    pairs = b" ".join(b"%d %b" % (position, _format_set(numbers)) for position, numbers in changes)
    return b"%b %b (%b)\r\n" % (_format_beginning(tag, by_uid=by_uid, other_mailbox=other_mailbox), word, pairs)


def format_threads(forest: ThreadForest, labels: Sequence[int]) -> bytes:
    """Return threads as THREAD has them, with the label of each message (RFC 5256 4, BASE.7.2.THREAD)."""
    pieces: list[str] = []
    children, count = forest.children, forest.count
    none: list[int] = []
    for top in forest.top:
        waiting = [top]
        while waiting:
            node = waiting.pop()
            if node < 0:
                pieces.append(")")
                continue
            if node not in children:
                pieces.append(f"({labels[node]})")
                continue
            pieces.append("(")
            while True:
                below = children.get(node, none)
                if node < count:
                    pieces.append(str(labels[node]))
                    if below:
                        pieces.append(" ")
                if len(below) != 1:
                    break
                node = below[0]
            waiting.append(_END)
            waiting += below[::-1]
    return "".join(pieces).encode("ascii")


def noupdate_code(tag: bytes) -> bytes:
    """Write the NOUPDATE code (RFC 5267 4.3.1)."""
    return b"NOUPDATE " + encode_string(tag)


def _format_beginning(tag: bytes, *, by_uid: bool, other_mailbox: OtherMailboxResult | None = None) -> bytes:
    correlator = b"TAG " + encode_string(tag)
    if other_mailbox is not None:
        correlator += b" MAILBOX %b UIDVALIDITY %d" % (
            encode_mailbox(other_mailbox.name, utf8=other_mailbox.utf8),
            other_mailbox.uid_validity,
        )
    return b"* ESEARCH (%b)%b" % (correlator, b" UID" if by_uid else b"")


def _format_set(found: Sequence[int]) -> bytes:
    return format_uid_set(found).encode("ascii")
