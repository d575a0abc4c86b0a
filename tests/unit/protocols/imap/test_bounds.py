"""Tests of the limits on lists, nesting and lengths in IMAP commands (L4): at the limit and one beyond."""

from collections.abc import Callable
from typing import Any

import attrs
from twisted.trial import unittest

from sora.core import limits
from sora.core.addressing.address import ADDRESS_MAX
from sora.core.errors import LimitReached
from sora.protocols.imap import acl_parse, metadata_parse
from sora.protocols.imap.framer import (
    TAG_MAX,
    ImapCommandLine,
    ImapCommandRefused,
    ImapFramer,
    ImapLineMalformed,
    LiteralOffered,
)
from sora.protocols.imap.tokens import ImapSyntaxError
from sora.protocols.sasl.exchange import LINE_MAX, decode
from sora.protocols.sasl.mechanisms import plain
from sora.protocols.sasl.steps import SaslError
from tests.unit.protocols.imap.command_parser import parse

Parts = bytes | tuple[bytes, ...]
ITEMS = limits.IMAP_LIST_ITEMS_MAX
RANGES = limits.IMAP_SET_RANGES_MAX
NESTING = limits.IMAP_NESTING_MAX
TOGETHER = b" ".join
FEW, SOME, MODIFIERS = 16, 32, 8
"""The limits for lists of options, patterns and modifiers."""


@attrs.frozen
class LimitCase:
    """A command with a variable number of elements; more than `most` raise `refused`."""

    command: bytes
    write: Callable[[int], Parts]
    most: int
    refused: type[Exception] = LimitReached


def words(before: bytes, word: bytes, after: bytes = b")") -> Callable[[int], bytes]:
    """Return a writer of so many equal words."""
    return lambda count: before + TOGETHER([word] * count) + after


def numbered(before: bytes, word: bytes, after: bytes = b")") -> Callable[[int], bytes]:
    """Return a writer of so many different words."""
    return lambda count: before + TOGETHER([word % number for number in range(count)]) + after


def ranges(before: bytes, after: bytes = b"") -> Callable[[int], bytes]:
    """Return a writer of a set of so many ranges that cannot be joined."""
    return lambda count: before + b",".join(b"%d" % (2 * number + 1) for number in range(count)) + after


def nested(before: bytes, opening: bytes, middle: bytes, closing: bytes = b"") -> Callable[[int], bytes]:
    """Return a writer of something so deep."""
    return lambda count: before + opening * count + middle + closing * count


def long(before: bytes, after: bytes = b"", octet: bytes = b"x") -> Callable[[int], bytes]:
    """Return a writer of something so long."""
    return lambda count: before + octet * count + after


def literals(before: bytes, after: bytes) -> Callable[[int], tuple[bytes, ...]]:
    """Return a writer of so many literals with text between them."""
    return lambda count: (before, *[b"x", after] * (count - 1), b"x", b"" if after == b" " else b")")


LIMIT_CASES = {
    "nested_search_parentheses": LimitCase(b"SEARCH", nested(b"", b"(", b"ALL", b")"), NESTING),
    "nested_not_in_search": LimitCase(b"SEARCH", nested(b"", b"NOT ", b"ALL"), NESTING),
    "nested_fuzzy_in_search": LimitCase(b"SEARCH", nested(b"", b"FUZZY ", b"SUBJECT x"), NESTING),
    "nested_or_and_not_in_search": LimitCase(b"SEARCH", nested(b"", b"OR NOT ", b"ALL", b" ALL"), NESTING // 2),
    "search_keys": LimitCase(b"SEARCH", words(b"", b"ALL", b""), limits.IMAP_SEARCH_KEYS_MAX),
    "search_keys_in_parentheses": LimitCase(b"UID SEARCH", words(b"(", b"ALL"), limits.IMAP_SEARCH_KEYS_MAX),
    "chained_or_in_search": LimitCase(
        b"SEARCH", nested(b"", b"OR ALL ", b"ALL"), (limits.IMAP_SEARCH_KEYS_MAX - 1) // 2
    ),
    "search_text_length": LimitCase(b"SEARCH", long(b"TEXT "), limits.IMAP_SEARCH_TEXT_MAX),
    "header_search_text_length": LimitCase(b"SEARCH", long(b"HEADER Subject "), limits.IMAP_SEARCH_TEXT_MAX),
    "ranges_in_search": LimitCase(b"SEARCH", ranges(b""), RANGES),
    "uid_ranges_in_search": LimitCase(b"SEARCH", ranges(b"UID "), RANGES),
    "search_return_options": LimitCase(b"SEARCH", words(b"RETURN (", b"MIN", b") ALL"), FEW),
    "search_update_items": LimitCase(b"SEARCH", words(b"RETURN (UPDATE (", b"UID", b")) ALL"), ITEMS),
    "sort_keys": LimitCase(b"SORT", words(b"(", b"DATE", b") UTF-8 ALL"), limits.IMAP_SORT_KEYS_MAX),
    "sort_return_options": LimitCase(b"UID SORT", words(b"RETURN (", b"MIN", b") (DATE) UTF-8 ALL"), FEW),
    "thread_search_keys": LimitCase(b"THREAD", words(b"REFS UTF-8 ", b"ALL", b""), limits.IMAP_SEARCH_KEYS_MAX),
    "esearch_sources": LimitCase(b"ESEARCH", words(b"IN (", b"inboxes", b") ALL"), FEW),
    "esearch_mailboxes": LimitCase(b"ESEARCH", numbered(b"IN (mailboxes (", b"m%d", b")) ALL"), ITEMS),
    "esearch_subtrees": LimitCase(b"ESEARCH", numbered(b"IN (subtree (", b"m%d", b")) ALL"), ITEMS),
    "tags_in_cancelupdate": LimitCase(b"CANCELUPDATE", words(b"", b'"a"', b""), ITEMS),
    "ranges_in_fetch": LimitCase(b"FETCH", ranges(b"", b" UID"), RANGES),
    "fetch_items": LimitCase(b"FETCH", words(b"1 (", b"UID"), ITEMS),
    "distinct_partial_fetch_items": LimitCase(b"UID FETCH", numbered(b"1 (", b"BODY.PEEK[]<%d.1>"), ITEMS),
    "fetch_header_fields": LimitCase(b"FETCH", words(b"1 BODY.PEEK[HEADER.FIELDS (", b"To", b")]"), ITEMS),
    "excluded_header_fields_in_fetch": LimitCase(b"FETCH", words(b"1 BODY[HEADER.FIELDS.NOT (", b"To", b")]"), ITEMS),
    "fetch_part_levels": LimitCase(b"FETCH", lambda n: b"1 BODY[%b]" % b".".join([b"1"] * n), limits.MIME_DEPTH_MAX),
    "fetch_binary_levels": LimitCase(
        b"FETCH", lambda n: b"1 BINARY[%b]" % b".".join([b"1"] * n), limits.MIME_DEPTH_MAX
    ),
    "ranges_in_store": LimitCase(b"STORE", ranges(b"", b" FLAGS (x)"), RANGES),
    "store_flags": LimitCase(b"STORE", words(b"1 FLAGS (", b"\\Seen"), ITEMS),
    "store_flags_without_parentheses": LimitCase(b"STORE", words(b"1 +FLAGS ", b"\\Seen", b""), ITEMS),
    "store_keywords": LimitCase(b"STORE", numbered(b"1 +FLAGS (", b"k%d"), limits.KEYWORDS_PER_MESSAGE_MAX),
    "ranges_in_copy": LimitCase(b"COPY", ranges(b"", b" x"), RANGES),
    "ranges_in_move": LimitCase(b"UID MOVE", ranges(b"", b" x"), RANGES),
    "ranges_in_uid_expunge": LimitCase(b"UID EXPUNGE", ranges(b""), RANGES),
    "append_flags": LimitCase(b"APPEND", lambda n: (words(b"x (", b"\\Seen", b") ")(n), b"m", b""), ITEMS),
    "append_keywords": LimitCase(
        b"APPEND", lambda n: (numbered(b"x (", b"k%d", b") ")(n), b"m", b""), limits.KEYWORDS_PER_MESSAGE_MAX
    ),
    "messages_in_multiappend": LimitCase(b"APPEND", literals(b"x ", b" "), limits.IMAP_LITERAL_COUNT_MAX),
    "catenate_texts": LimitCase(b"APPEND", literals(b"x CATENATE (TEXT ", b" TEXT "), ITEMS),
    "catenate_urls": LimitCase(b"APPEND", words(b"x CATENATE (", b"URL /x/;UID=1"), ITEMS),
    "catenate_urls_in_replace": LimitCase(b"REPLACE", words(b"1 x CATENATE (", b"URL /x/;UID=1"), ITEMS),
    "number_of_list_patterns": LimitCase(b"LIST", words(b'"" (', b"x"), SOME),
    "total_length_of_list_patterns": LimitCase(
        b"LIST", lambda n: b'"" (%b %b)' % (b"%" * (n // 2), b"*" * (n - n // 2)), limits.IMAP_PATTERN_MAX
    ),
    "list_pattern_length": LimitCase(b"LIST", long(b'"" ', octet=b"*"), limits.IMAP_PATTERN_MAX),
    "list_reference_length": LimitCase(b"LIST", long(b"", b" *"), limits.IMAP_PATTERN_MAX),
    "lsub_pattern_length": LimitCase(b"LSUB", long(b'"" ', octet=b"%"), limits.IMAP_PATTERN_MAX),
    "lsub_reference_length": LimitCase(b"LSUB", long(b"", b" *"), limits.IMAP_PATTERN_MAX),
    "xlist_pattern_length": LimitCase(b"XLIST", long(b'"" ', octet=b"%"), limits.IMAP_PATTERN_MAX),
    "list_selection_options": LimitCase(b"LIST", words(b"(", b"REMOTE", b') "" *'), FEW),
    "list_return_options": LimitCase(b"LIST", words(b'"" * RETURN (', b"CHILDREN"), FEW),
    "list_status_items": LimitCase(b"LIST", words(b'"" * RETURN (STATUS (', b"SIZE", b"))"), ITEMS),
    "metadata_entries_in_list": LimitCase(
        b"LIST", words(b'"" * RETURN (METADATA (', b"/private/a", b"))"), metadata_parse.ENTRIES_MAX
    ),
    "status_items": LimitCase(b"STATUS", words(b"x (", b"SIZE"), ITEMS),
    "special_uses_in_create": LimitCase(b"CREATE", words(b"x (USE (", b"\\Sent", b"))"), FEW),
    "select_parameters": LimitCase(b"SELECT", words(b"x (", b"CONDSTORE"), MODIFIERS),
    "known_uids_in_qresync": LimitCase(b"SELECT", ranges(b"x (QRESYNC (1 2 ", b"))"), RANGES),
    "match_data_in_qresync": LimitCase(
        b"EXAMINE", lambda n: ranges(b"x (QRESYNC (1 2 1:9 (", b" ")(n) + ranges(b"", b")))")(n), RANGES
    ),
    "capabilities_in_enable": LimitCase(b"ENABLE", words(b"", b"x", b""), ITEMS),
    "id_fields": LimitCase(b"ID", words(b"(", b'"a" NIL'), 30),
    "tags_in_the_language_command": LimitCase(b"LANGUAGE", words(b"", b"en", b""), limits.IMAP_LANGUAGES_MAX),
    "notify_groups": LimitCase(
        b"NOTIFY", words(b"SET ", b"(personal (MailboxName))", b""), limits.IMAP_NOTIFY_GROUPS_MAX
    ),
    "notify_events": LimitCase(
        b"NOTIFY", words(b"SET (personal (", b"MailboxName", b"))"), limits.IMAP_NOTIFY_EVENTS_MAX
    ),
    "fetch_items_in_notify": LimitCase(
        b"NOTIFY", words(b"SET (selected (MessageNew (", b"UID", b") MessageExpunge))"), limits.IMAP_LIST_ITEMS_MAX
    ),
    "notify_mailboxes": LimitCase(b"NOTIFY", numbered(b"SET (mailboxes (", b"m%d", b") NONE)"), ITEMS),
    "total_mailboxes_in_notify": LimitCase(
        b"NOTIFY",
        lambda n: numbered(b"SET (mailboxes (", b"m%d", b") NONE) (subtree (a b) NONE)")(n - 2),
        ITEMS,
    ),
    "getmetadata_entries": LimitCase(b"GETMETADATA", words(b"x (", b"/private/a"), metadata_parse.ENTRIES_MAX),
    "getmetadata_entries_after_options": LimitCase(
        b"GETMETADATA", words(b"(DEPTH 1) x (", b"/private/a"), metadata_parse.ENTRIES_MAX
    ),
    "setmetadata_entries": LimitCase(b"SETMETADATA", words(b"x (", b"/private/a NIL"), metadata_parse.ENTRIES_MAX),
    "setacl_identifier_length": LimitCase(b"SETACL", long(b"x ", b" lr"), acl_parse.IDENTIFIER_MAX, ImapSyntaxError),
    "deleteacl_identifier_length": LimitCase(b"DELETEACL", long(b"x "), acl_parse.IDENTIFIER_MAX, ImapSyntaxError),
    "listrights_identifier_length": LimitCase(b"LISTRIGHTS", long(b"x "), acl_parse.IDENTIFIER_MAX, ImapSyntaxError),
    "setacl_rights_length": LimitCase(b"SETACL", long(b"x bob ", octet=b"r"), 64, ImapSyntaxError),
    "quota_resources": LimitCase(b"SETQUOTA", numbered(b"x (", b"R%d 1"), FEW),
}


# Covers L4 of docs/develop/test-cases.md.
class ArgumentLimitTests(unittest.SynchronousTestCase):
    """One test for each entry of `LIMIT_CASES`."""

    def assert_limit(self, place: LimitCase) -> None:
        """Take as much as is allowed, and refuse one more."""
        read(place, place.most)
        with self.assertRaises(place.refused):
            read(place, place.most + 1)


def read(place: LimitCase, count: int) -> object:
    """Read the command as the framer hands it over."""
    written = place.write(count)
    return parse(ImapCommandLine(b"a", place.command, (written,) if isinstance(written, bytes) else written))


def _test(place: LimitCase) -> Callable[[Any], None]:
    return lambda self: self.assert_limit(place)


for _name, _place in LIMIT_CASES.items():
    setattr(ArgumentLimitTests, f"test_l4_imap_parser_enforces_its_limit_on_{_name}", _test(_place))


class FramerTests(unittest.SynchronousTestCase):
    """What is bounded before arguments are read."""

    def framer(self) -> ImapFramer:
        """Return a framer after login."""
        made = ImapFramer()
        made.authenticated = True
        return made

    # Covers L4 of docs/develop/test-cases.md.
    def test_imap_command_with_an_overlong_tag_is_reported_as_malformed(self) -> None:
        (event,) = self.framer().feed(b"a" * TAG_MAX + b" NOOP\r\n")
        self.assertIsInstance(event, ImapCommandLine)
        (event,) = self.framer().feed(b"a" * (TAG_MAX + 1) + b" NOOP\r\n")
        self.assertIsInstance(event, ImapLineMalformed)

    # Covers L4 of docs/develop/test-cases.md.
    def test_overlong_imap_command_line_is_refused(self) -> None:
        for more, kind in ((0, ImapCommandLine), (1, ImapCommandRefused)):
            rest = b"x" * (limits.IMAP_LINE_MAX - len(b"a SELECT \r\n") + more + 1)
            (event,) = self.framer().feed(b"a SELECT " + rest + b"\r\n")
            self.assertIsInstance(event, kind, more)

    # Covers L4 of docs/develop/test-cases.md.
    def test_oversized_imap_literal_is_refused_in_commands_other_than_append(self) -> None:
        for command in (b"SELECT", b"SEARCH TEXT", b"STATUS", b"SETMETADATA x (/private/a", b"SETACL x", b"ID ("):
            for size, kind in (
                (limits.IMAP_LITERAL_MAX, LiteralOffered),
                (limits.IMAP_LITERAL_MAX + 1, ImapCommandRefused),
            ):
                (event,) = self.framer().feed(b"a %b {%d}\r\n" % (command, size))
                self.assertIsInstance(event, kind, command)

    # Covers L4 of docs/develop/test-cases.md.
    def test_imap_append_and_replace_refuse_an_oversized_literal_as_the_mailbox_name(self) -> None:
        for command in (b"APPEND", b"REPLACE 1", b"UID REPLACE 1"):
            (event,) = self.framer().feed(b"a %b {%d}\r\n" % (command, limits.IMAP_LITERAL_MAX + 1))
            self.assertIsInstance(event, ImapCommandRefused, command)


# Covers A7 of docs/develop/test-cases.md.
class SaslTests(unittest.SynchronousTestCase):
    """Case A7: what is bounded of a SASL response."""

    # Covers L4 of docs/develop/test-cases.md.
    def test_overlong_sasl_line_is_refused(self) -> None:
        decode(b"A" * LINE_MAX)
        self.assertRaises(SaslError, decode, b"A" * (LINE_MAX + 4))

    # Covers L4 of docs/develop/test-cases.md.
    def test_each_field_of_sasl_plain_has_a_length_limit(self) -> None:
        name, password = b"n" * ADDRESS_MAX, b"p" * limits.PASSWORD_MAX
        plain(b"\0".join((name, name, password)))
        for parts in ((name + b"n", name, password), (name, name + b"n", password), (name, name, password + b"p")):
            self.assertRaises(SaslError, plain, b"\0".join(parts))
