"""Computes the answers to LIST, LSUB and XLIST: matching names with their attributes.

RFC 3501 6.3.8 and 6.3.9, RFC 5258, RFC 3348, RFC 6154. The matcher keeps the set of reachable pattern positions as the
bits of one integer, so that no pattern is slow.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Self

import attrs

from sora.core import limits
from sora.core.errors import LimitReached
from sora.core.mailbox.names import INBOX, SEPARATOR
from sora.core.toolkit.fast_enum import FastEnum
from sora.core.toolkit.value import value
from sora.protocols.imap.metadata_parse import parse_entries
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError


class StatusItem(FastEnum):
    """The items of STATUS (RFC 3501 6.3.10, RFC 7162 3.1.7, RFC 7889, RFC 8438, RFC 8474 4.3, RFC 9208 4.1.4)."""

    MESSAGES = b"MESSAGES"
    RECENT = b"RECENT"
    UIDNEXT = b"UIDNEXT"
    UIDVALIDITY = b"UIDVALIDITY"
    UNSEEN = b"UNSEEN"
    HIGHESTMODSEQ = b"HIGHESTMODSEQ"
    SIZE = b"SIZE"
    DELETED = b"DELETED"
    DELETED_STORAGE = b"DELETED-STORAGE"
    APPENDLIMIT = b"APPENDLIMIT"
    MAILBOXID = b"MAILBOXID"


class ListKind(FastEnum):
    """The listing commands; the value is the first word of their answers."""

    LIST = b"LIST"
    LSUB = b"LSUB"
    XLIST = b"XLIST"


class ListSelectionOption(FastEnum):
    """Selection options of LIST (RFC 5258 3.1, RFC 6154 2)."""

    SUBSCRIBED = b"SUBSCRIBED"
    REMOTE = b"REMOTE"
    RECURSIVEMATCH = b"RECURSIVEMATCH"
    SPECIAL_USE = b"SPECIAL-USE"


class ListReturnOption(FastEnum):
    """Return options of LIST (RFC 5258 3.2, RFC 6154 2, RFC 8440, RFC 9590), except STATUS."""

    SUBSCRIBED = b"SUBSCRIBED"
    CHILDREN = b"CHILDREN"
    SPECIAL_USE = b"SPECIAL-USE"
    MYRIGHTS = b"MYRIGHTS"
    METADATA = b"METADATA"


@value
class ListMailboxesCommand:
    """LIST, LSUB and XLIST (RFC 3501 6.3.8, RFC 5258, RFC 5819); patterns are decoded text with wildcards."""

    kind: ListKind
    reference: str
    patterns: tuple[str, ...] = attrs.field(kw_only=True)
    selection: frozenset[ListSelectionOption] = attrs.field(kw_only=True, default=frozenset())
    returns: frozenset[ListReturnOption] = attrs.field(kw_only=True, default=frozenset())
    entries: tuple[str, ...] = attrs.field(kw_only=True, default=())
    """The annotations that METADATA requests."""
    status: tuple[StatusItem, ...] = attrs.field(kw_only=True, default=())
    extended: bool = attrs.field(kw_only=True, default=False)
    """Whether any syntax of RFC 5258 was used; then an empty pattern has no special meaning."""

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        kind = ListKind(cursor.name)
        is_list = kind is ListKind.LIST
        selection: frozenset[ListSelectionOption] = frozenset()
        extended = is_list and cursor.peek() == b"("
        if extended:
            selection = _parse_selection_options(cursor)
            cursor.skip_space()
        reference = cursor.read_reference()
        cursor.skip_space()
        if is_list and cursor.peek() == b"(":
            extended = True
            read = [cursor.read_pattern() for _ in cursor.iterate_list("patterns", items_max=_PATTERNS_MAX)]
            if not read:
                raise ImapSyntaxError("LIST has no pattern")
        else:
            read = [cursor.read_pattern()]
        # Patterns that can match no name are ignored (RFC 9051 6.3.9, RFC 5258 3).
        patterns = () if reference is None else tuple(pattern for pattern in read if pattern is not None)
        if sum(map(len, patterns)) > limits.IMAP_PATTERN_MAX:
            raise LimitReached(f"the patterns have more than {limits.IMAP_PATTERN_MAX} characters in all")
        command = cls(kind, reference or "", patterns=patterns, selection=selection, extended=extended)
        if is_list and not cursor.at_end:
            cursor.skip_space()
            cursor.expect(b"RETURN ")
            command = command._parse_return_options(cursor)
        return command

    def _parse_return_options(self, cursor: ArgumentCursor) -> Self:
        returns: set[ListReturnOption] = set()
        entries: tuple[str, ...] = ()
        status: tuple[StatusItem, ...] = ()
        for _ in cursor.iterate_list("return options", items_max=_OPTIONS_MAX):
            name = cursor.read_keyword("a return option")
            if name == b"STATUS":
                cursor.skip_space()
                status = _parse_status_items(cursor)
                continue
            try:
                option = ListReturnOption(name)
            except ValueError:
                raise ImapSyntaxError("unknown return option of LIST") from None
            returns.add(option)
            if option is ListReturnOption.METADATA:
                cursor.skip_space()
                entries = parse_entries(cursor)
        return attrs.evolve(self, returns=frozenset(returns), entries=entries, status=status, extended=True)


@value
class StatusCommand:
    """STATUS; items in the order asked, each once."""

    mailbox: str
    items: tuple[StatusItem, ...]

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        mailbox = cursor.read_mailbox()
        cursor.skip_space()
        return cls(mailbox, _parse_status_items(cursor))


_PATTERNS_MAX: Final = 32
"""Patterns of one LIST: each is compared with every mailbox."""
_OPTIONS_MAX: Final = 16


def _parse_status_items(cursor: ArgumentCursor) -> tuple[StatusItem, ...]:
    """Parse the items of STATUS, without duplicates. Raises `ImapSyntaxError`, `LimitReached`."""
    items = tuple(
        dict.fromkeys(cursor.read_member(StatusItem, "a status item") for _ in cursor.iterate_list("status items"))
    )
    if not items:
        raise ImapSyntaxError("the list of STATUS items is empty")
    return items


def _parse_selection_options(cursor: ArgumentCursor) -> frozenset[ListSelectionOption]:
    options = frozenset(
        cursor.read_member(ListSelectionOption, "a selection option of LIST")
        for _ in cursor.iterate_list("selection options", items_max=_OPTIONS_MAX)
    )
    if ListSelectionOption.RECURSIVEMATCH in options and not options - {
        ListSelectionOption.RECURSIVEMATCH,
        ListSelectionOption.REMOTE,
    }:
        raise ImapSyntaxError("RECURSIVEMATCH needs another selection option")
    return options


Matcher = Callable[[str], bool]
_WILDCARD = re.compile(r"[*%]")
_WILDCARDS = re.compile(r"[*%]+")
_LOWER_INBOX_LETTER = re.compile(r"[inbox]")


@attrs.frozen
class ListableName:
    """A mailbox with the properties that LIST needs."""

    name: str
    special_use: str | None = None
    subscribed: bool = False
    selectable: bool = True
    """Whether the mailbox may be selected; otherwise it has \\Noselect (RFC 5819 2)."""


@attrs.frozen
class ListAnswer:
    """One answer; `child_info` names the selection options that a child meets (RFC 5258 3.5)."""

    name: str
    attributes: tuple[str, ...]
    is_match: bool = True
    """Whether the mailbox itself matches; only then the answer has further data, such as STATUS (RFC 5819 3)."""
    child_info: tuple[bytes, ...] = ()


# ------------------------------------------------------------ patterns


def make_matcher(*patterns: str) -> Matcher:
    """Return a function that tells whether a canonical name matches any pattern.

    `*` matches everything, `%` everything except `/`; INBOX as the first level is matched in any case.
    """
    quick: list[Matcher] = []
    slow: list[str] = []
    for pattern in patterns:
        simple = None if _LOWER_INBOX_LETTER.search(pattern.partition(SEPARATOR)[0]) else _make_simple_matcher(pattern)
        if simple is None:
            slow.append(pattern)
        else:
            quick.append(simple)
    if slow:
        quick.append(_make_automaton(slow))
    return quick[0] if len(quick) == 1 else lambda name: any(matches(name) for matches in quick)


def _make_simple_matcher(pattern: str) -> Matcher | None:
    """Return a fast matcher for a common pattern, or None for others."""
    if pattern == "*":
        return lambda name: True
    if pattern == "%":
        return lambda name: SEPARATOR not in name
    if not _WILDCARD.search(pattern):
        return lambda name: name == pattern
    if pattern[-1] == "*" and not _WILDCARD.search(prefix := pattern[:-1]):
        return lambda name: name.startswith(prefix)
    return None


def _merge_wildcards(pattern: str) -> str:
    """Replace adjacent wildcards by one: `*` if it is among them."""
    return _WILDCARDS.sub(lambda match: "*" if "*" in match[0] else "%", pattern)


def _make_automaton(patterns: Sequence[str]) -> Matcher:
    bits: dict[str, int] = {}
    start = final = stars = percents = 0
    position = 0
    for pattern in patterns:
        start |= 1 << position
        for symbol in _merge_wildcards(pattern):
            bit = 1 << position
            if symbol == "*":
                stars |= bit
            elif symbol == "%":
                percents |= bit
            else:
                bits[symbol] = bits.get(symbol, 0) | bit
            position += 1
        # No step leaves the position after the last symbol, so that patterns stay separate.
        final |= 1 << position
        position += 1
    either = {letter: bits.get(letter, 0) | bits.get(letter.lower(), 0) for letter in INBOX}
    wild = stars | percents
    start |= (start & wild) << 1

    def matches(name: str) -> bool:
        inbox = name.startswith(INBOX) and name[5:6] in ("", SEPARATOR)
        reached = start
        for index, character in enumerate(name):
            steps = either[character] if inbox and index < 5 else bits.get(character, 0)
            stay = stars if character == SEPARATOR else wild
            reached = ((reached & steps) << 1) | (reached & stay)
            if not reached:
                return False
            reached |= (reached & wild) << 1
        return bool(reached & final)

    return matches


# ------------------------------------------------------------ answers


def answer_list(
    command: ListMailboxesCommand, names: Sequence[ListableName], subscriptions: Iterable[str]
) -> list[ListAnswer]:
    """Return the answers, ascending by name.

    `names` are all mailboxes of the account, `subscriptions` all subscribed names, existing or not.
    """
    if command.patterns == ("",) and not command.extended:
        # RFC 3501 6.3.8: an empty pattern only requests the separator.
        return [ListAnswer("", ("\\Noselect",), is_match=False)]
    patterns = [command.reference + pattern for pattern in command.patterns if pattern or not command.extended]
    matches = make_matcher(*patterns)
    if command.kind is ListKind.LSUB:
        return _answer_lsub(matches, names, subscriptions, command)
    # Parents that are no mailboxes are only listed for patterns with `%` at the end (RFC 3501 6.3.8). Thunderbird takes
    # each for a mailbox, requests its rights, and shows an alert that it does not exist.
    levels = make_matcher(*(pattern for pattern in patterns if "*" not in pattern or pattern[-1] == "%"))
    return _answer_extended_list(matches, levels, names, frozenset(subscriptions), command)


def _find_ancestors(names: Iterable[str]) -> set[str]:
    """Return all parents of the names."""
    ancestors: set[str] = set()
    for name in names:
        end = name.rfind(SEPARATOR)
        while end > 0 and (parent := name[:end]) not in ancestors:
            ancestors.add(parent)
            end = name.rfind(SEPARATOR, 0, end)
    return ancestors


def _answer_lsub(
    matches: Matcher, names: Sequence[ListableName], subscriptions: Iterable[str], command: ListMailboxesCommand
) -> list[ListAnswer]:
    existing = {name.name for name in names}
    parents = _find_ancestors(existing)
    subscribed_names = set(subscriptions)
    matching_names = {name for name in subscribed_names if matches(name)}
    if any("%" in pattern for pattern in command.patterns):
        # RFC 3501 6.3.9: with `%`, the parents of subscribed names are listed with \\Noselect.
        matching_names.update(name for name in _find_ancestors(subscribed_names) if matches(name))
    answers = []
    for name in sorted(matching_names):
        attributes = (_find_children_attribute(name in parents),)
        answers.append(
            ListAnswer(name, attributes if name in subscribed_names else ("\\Noselect", *attributes), name in existing)
        )
    return answers


def _answer_extended_list(
    matches: Matcher,
    levels: Matcher,
    names: Sequence[ListableName],
    subscriptions: frozenset[str],
    command: ListMailboxesCommand,
) -> list[ListAnswer]:
    existing = {name.name: name for name in names}
    parents = _find_ancestors(existing)
    candidates = existing.keys() | set(filter(levels, parents - existing.keys()))
    selection = command.selection
    if ListSelectionOption.SUBSCRIBED in selection:
        candidates |= subscriptions
    criteria = tuple(option.value for option in _CHILDINFO_OPTIONS if option in selection)
    selected_names = {name for name in candidates if _meets_selection(name, existing, subscriptions, selection)}
    above: set[str] = set()
    listed_names = set(filter(matches, selected_names))
    if ListSelectionOption.RECURSIVEMATCH in selection:
        above = _find_ancestors(selected_names)
        # An unselected parent is only listed if a selected child does not match the pattern (RFC 5258 3.5).
        listed_names.update(filter(matches, _find_ancestors(selected_names - listed_names)))
    show = _ListAttributes(command, parents, subscriptions)
    answers = []
    for name in sorted(listed_names):
        matched = name in existing and name in selected_names
        info = criteria if name in above else ()
        answers.append(ListAnswer(name, show.find_attributes(name, existing.get(name)), matched, info))
    return answers


def _meets_selection(
    name: str,
    existing: dict[str, ListableName],
    subscriptions: frozenset[str],
    selection: frozenset[ListSelectionOption],
) -> bool:
    """Tell whether a name meets the selection options, except RECURSIVEMATCH."""
    if ListSelectionOption.SUBSCRIBED in selection and name not in subscriptions:
        return False
    if ListSelectionOption.SPECIAL_USE in selection:
        row = existing.get(name)
        return row is not None and row.special_use is not None
    return True


@attrs.frozen
class _ListAttributes:
    """Finds the attributes of the names in an answer."""

    command: ListMailboxesCommand
    parents: set[str]
    subscriptions: frozenset[str]

    def find_attributes(self, name: str, row: ListableName | None) -> tuple[str, ...]:
        attributes: list[str] = []
        if row is None:
            attributes.append("\\NonExistent" if self.command.extended else "\\Noselect")
        elif not row.selectable:
            attributes.append("\\Noselect")
        attributes.append(_find_children_attribute(name in self.parents))
        if name in self.subscriptions and (
            ListReturnOption.SUBSCRIBED in self.command.returns
            or ListSelectionOption.SUBSCRIBED in self.command.selection
        ):
            attributes.append("\\Subscribed")
        if row is not None and row.special_use is not None:
            attributes.append(row.special_use)
        if self.command.kind is ListKind.XLIST and name == INBOX:
            attributes.append("\\Inbox")
        return tuple(attributes)


_CHILDINFO_OPTIONS: Final = (ListSelectionOption.SUBSCRIBED, ListSelectionOption.SPECIAL_USE)
"""Selection options that RECURSIVEMATCH can be combined with, in the order of CHILDINFO."""


def _find_children_attribute(has: bool) -> str:
    return "\\HasChildren" if has else "\\HasNoChildren"
