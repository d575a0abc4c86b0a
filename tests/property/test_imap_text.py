"""IMAP parsing of arbitrary input, round trips of names and strings, and LIST patterns against a naive matcher."""

import re
import unicodedata

from hypothesis import strategies as st
from twisted.trial import unittest

from sora.core.errors import CharsetUnknown, LimitReached, MailboxNameInvalid
from sora.core.mailbox.names import capitalize_inbox
from sora.protocols.imap import framer, responses
from sora.protocols.imap import mailbox_name as names
from sora.protocols.imap.listing import make_matcher
from sora.protocols.imap.tokens import ArgumentCursor, ImapSyntaxError
from sora.servers.imap import table
from tests.property.examples import check_property
from tests.unit.protocols.imap.command_parser import parse

COMMANDS = st.sampled_from(
    [
        *(b"ID", b"LOGIN", b"AUTHENTICATE", b"ENABLE", b"SELECT", b"CREATE", b"RENAME", b"LIST", b"LSUB", b"STATUS"),
        *(b"APPEND", b"UID EXPUNGE", b"SEARCH", b"FETCH", b"UID FETCH", b"STORE", b"COPY", b"NOOP"),
    ]
)
WORDS = st.one_of(
    st.binary(max_size=6),
    st.sampled_from(
        [
            *(
                b" ",
                b" ",
                b" ",
                b"(",
                b")",
                b"[",
                b"]",
                b"<0.1>",
                b'"',
                b'"a b"',
                b"~",
                b"NIL",
                b"1",
                b"1:*",
                b"*",
                b"%",
            ),
            *(b"FLAGS", b"\\Seen", b"+FLAGS", b"BODY", b"BODY[", b"HEADER.FIELDS (", b"1.2", b"BINARY", b"ALL", b"OR"),
            *(b"NOT", b"FROM x", b"SINCE 1-Jan-2020", b"CHARSET ", b"UTF-8", b"RETURN (", b"SUBSCRIBED", b"USE ("),
            *(b"UNSEEN", b"x", b"&AOQ-", b"UNCHANGEDSINCE 1", b'"01-Jan-2020 00:00:00 +0000"', b"KEYWORD x", b"9" * 21),
        ]
    ),
)
FRAGMENT = st.lists(WORDS, max_size=12).map(b"".join)
PARTS = st.lists(FRAGMENT, min_size=1, max_size=4).map(lambda parts: tuple(parts if len(parts) % 2 else parts[:-1]))
NAME = st.text(
    st.characters(exclude_categories=("Cs", "Cc", "Zl", "Zp")) | st.sampled_from("&/-, INBOX\U0001f600é"), max_size=20
)


class ParsingTests(unittest.SynchronousTestCase):
    @check_property(100, name=COMMANDS, parts=st.lists(PARTS, min_size=10, max_size=10))
    def test_imap_parser_raises_only_documented_errors_on_arbitrary_arguments(
        self, name: bytes, parts: list[tuple[bytes, ...]]
    ) -> None:
        for one in parts:
            try:
                result = parse(framer.ImapCommandLine(b"a", name, one))
            except (ImapSyntaxError, LimitReached, CharsetUnknown, MailboxNameInvalid) as error:
                self.assertTrue(str(error))
                responses.bad(b"a", str(error)).decode("ascii")
            else:
                row = table.COMMANDS.find(name)
                assert row is not None
                self.assertIsInstance(result, row.command_class)


class RoundTripTests(unittest.SynchronousTestCase):
    @check_property(100, name=NAME)
    def test_mailbox_names_survive_encoding_and_decoding(self, name: str) -> None:
        composed = unicodedata.normalize("NFC", name)
        wire = names.encode(composed)
        self.assertRegex(wire, rb"\A[\x20-\x7e]*\Z")
        self.assertEqual(names.decode(wire), composed)
        quoted = responses.encode_mailbox(composed)
        if not quoted.startswith(b"{"):
            self.assertEqual(ArgumentCursor((quoted,)).read_mailbox(), capitalize_inbox(composed))

    @check_property(100, wire=st.binary(max_size=12) | st.text("&-,/AOQZe", max_size=10).map(str.encode))
    def test_any_valid_mailbox_name_survives_a_round_trip_through_modified_utf7(self, wire: bytes) -> None:
        try:
            name = names.decode(wire)
        except MailboxNameInvalid:
            return
        self.assertEqual(names.decode(names.encode(name)), name)
        if wire.isascii() and unicodedata.is_normalized("NFC", name):
            self.assertLessEqual(len(names.encode(name)), len(wire))

    # Covers T7 of docs/develop/test-cases.md.
    @check_property(100, data=st.binary(max_size=30) | st.text('\\"a (){%*\r\n', max_size=10).map(str.encode))
    def test_encoding_an_imap_string_is_reversible_for_any_octets(self, data: bytes) -> None:
        for written in (responses.encode_string(data), responses.encode_astring(data)):
            if written.startswith(b"{"):
                self.assertEqual(written, b"{%d}\r\n" % len(data) + data)
            else:
                self.assertRegex(written, rb"\A[\x20-\x7e]+\Z")
                cursor = ArgumentCursor((written + b" x",))
                self.assertEqual(cursor.read_astring(), data)
                cursor.skip_space()

    # Covers T7 of docs/develop/test-cases.md.
    @check_property(100, text=st.text(max_size=40), keywords=st.lists(st.text(max_size=5), max_size=3))
    def test_imap_response_stays_on_one_line_despite_arbitrary_mailbox_names_and_keywords(
        self, text: str, keywords: list[str]
    ) -> None:
        for line in (
            responses.no(b"a", text),
            responses.list_line(b"LIST", ("\\Noselect",), text),
            responses.status(text, b"MESSAGES 1"),
            responses.fetch_lines([b"FLAGS (%b)"], [[1], [responses.format_flags(1, keywords)]]),
            responses.flags(keywords),
        ):
            self.assertRegex(line, rb"\A[\x20-\x7e]+\r\n\Z")


def matches_naively(pattern: str, name: str) -> bool:
    expression = "".join({"*": ".*", "%": "[^/]*"}.get(character, re.escape(character)) for character in pattern)
    flags = re.DOTALL
    if name == "INBOX" or name.startswith("INBOX/"):
        # The first level in any spelling: try them all, as there are only 32.
        spellings = ["".join(letters) for letters in _spell("INBOX")]
        return any(re.fullmatch(expression, spelling + name[5:], flags) for spelling in spellings)
    return re.fullmatch(expression, name, flags) is not None


def _spell(word: str) -> list[list[str]]:
    found: list[list[str]] = [[]]
    for letter in word:
        found = [[*start, case] for start in found for case in (letter, letter.lower())]
    return found


class ListPatternTests(unittest.SynchronousTestCase):
    @check_property(
        100,
        patterns=st.lists(st.text("ab/*%", max_size=8) | st.text("inboxINBOX*%/a", max_size=7), min_size=5, max_size=5),
        name=st.text("ab/", max_size=8) | st.sampled_from(["INBOX", "INBOX/a", "INBOXa", "inbox", "a/INBOX"]),
    )
    def test_imap_list_wildcard_matching_agrees_with_a_regular_expression(self, patterns: list[str], name: str) -> None:
        for pattern in (*patterns, "inbox*", "%N%", "*"):
            self.assertEqual(make_matcher(pattern)(name), matches_naively(pattern, name), (pattern, name))
        together = any(matches_naively(pattern, name) for pattern in patterns)
        self.assertEqual(make_matcher(*patterns)(name), together, (patterns, name))
