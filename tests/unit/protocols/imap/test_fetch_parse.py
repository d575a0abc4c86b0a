"""Tests of parsing FETCH items."""

from twisted.trial import unittest

from sora.core import limits
from sora.core.errors import LimitReached
from sora.mime.section import BodySectionSpec, SectionKind
from sora.protocols.imap import fetch_parse, framer
from sora.protocols.imap.fetch_parse import Binary, BinarySize, BodySection, FetchAttribute, FetchItem, PartialRange
from sora.protocols.imap.tokens import ImapSyntaxError
from tests.unit.protocols.imap.command_parser import parse


def fetch(*parts: bytes, name: bytes = b"FETCH") -> fetch_parse.FetchCommand:
    command = parse(framer.ImapCommandLine(b"a", name, (b"1 " + parts[0], *parts[1:])))
    assert isinstance(command, fetch_parse.FetchCommand)
    return command


def items(*parts: bytes) -> tuple[FetchItem, ...]:
    return fetch(*parts).items


class FetchItemTests(unittest.SynchronousTestCase):
    def test_imap_parser_expands_each_fetch_macro_into_its_data_items(self) -> None:
        fast = (FetchAttribute.FLAGS, FetchAttribute.INTERNALDATE, FetchAttribute.SIZE)
        self.assertEqual(items(b"FAST"), fast)
        self.assertEqual(items(b"all"), (*fast, FetchAttribute.ENVELOPE))
        self.assertEqual(items(b"FULL"), (*fast, FetchAttribute.ENVELOPE, FetchAttribute.BODY))

    def test_fetch_parser_drops_duplicate_items_without_reordering_the_rest(self) -> None:
        self.assertEqual(items(b"(flags UID FLAGS)"), (FetchAttribute.FLAGS, FetchAttribute.UID))
        for attribute in FetchAttribute:
            self.assertEqual(items(attribute.value), (attribute,))

    def test_imap_parser_adds_the_uid_item_to_a_uid_fetch_that_does_not_request_it(self) -> None:
        self.assertEqual(fetch(b"FLAGS", name=b"UID FETCH").items, (FetchAttribute.UID, FetchAttribute.FLAGS))
        self.assertEqual(fetch(b"(FLAGS UID)", name=b"UID FETCH").items, (FetchAttribute.FLAGS, FetchAttribute.UID))

    def test_rfc822_fetch_items_are_parsed_as_body_sections(self) -> None:
        self.assertEqual(
            items(b"(RFC822 RFC822.HEADER RFC822.TEXT)"),
            (
                BodySection(BodySectionSpec((), SectionKind.ALL, ()), sets_seen=True, name=b"RFC822"),
                BodySection(BodySectionSpec((), SectionKind.HEADER, ()), sets_seen=False, name=b"RFC822.HEADER"),
                BodySection(BodySectionSpec((), SectionKind.TEXT, ()), sets_seen=True, name=b"RFC822.TEXT"),
            ),
        )

    def test_body_sections_in_a_fetch_command_are_parsed(self) -> None:
        for text, section, name in (
            (b"BODY[]", BodySectionSpec((), SectionKind.ALL, ()), b"BODY[]"),
            (b"body[text]", BodySectionSpec((), SectionKind.TEXT, ()), b"BODY[TEXT]"),
            (b"BODY[1]", BodySectionSpec((1,), SectionKind.ALL, ()), b"BODY[1]"),
            (b"BODY[1.2.mime]", BodySectionSpec((1, 2), SectionKind.MIME, ()), b"BODY[1.2.MIME]"),
            (b"BODY[3.HEADER]", BodySectionSpec((3,), SectionKind.HEADER, ()), b"BODY[3.HEADER]"),
        ):
            self.assertEqual(items(text), (BodySection(section, sets_seen=True, name=name),))

    def test_imap_fetch_accepts_header_names_as_atoms_or_quoted_strings_or_literals(self) -> None:
        (item,) = items(b'BODY.PEEK[HEADER.FIELDS (From "To" ', b"Cc", b")]")
        self.assertEqual(
            item,
            BodySection(
                BodySectionSpec((), SectionKind.HEADER_FIELDS, (b"From", b"To", b"Cc")),
                sets_seen=False,
                name=b"BODY[HEADER.FIELDS (From To Cc)]",
            ),
        )
        (item,) = items(b"BODY[2.HEADER.FIELDS.NOT (X-A)]")
        assert isinstance(item, BodySection)
        self.assertEqual(item.section, BodySectionSpec((2,), SectionKind.HEADER_FIELDS_NOT, (b"X-A",)))

    def test_response_to_a_partial_imap_fetch_names_the_offset_but_not_the_length(self) -> None:
        (item,) = items(b"BODY.PEEK[1]<100.2000>")
        self.assertEqual(
            item,
            BodySection(
                BodySectionSpec((1,), SectionKind.ALL, ()),
                partial=PartialRange(100, 2000),
                sets_seen=False,
                name=b"BODY[1]<100>",
            ),
        )

    def test_imap_parser_reads_binary_fetch_items_including_the_peek_and_size_variants(self) -> None:
        self.assertEqual(
            items(b"(BINARY[1] BINARY.PEEK[]<0.5> BINARY.SIZE[1.2])"),
            (
                Binary((1,), sets_seen=True, name=b"BINARY[1]"),
                Binary((), partial=PartialRange(0, 5), sets_seen=False, name=b"BINARY[]<0>"),
                BinarySize((1, 2), name=b"BINARY.SIZE[1.2]"),
            ),
        )

    def test_changedsince_implies_the_modseq_fetch_item(self) -> None:
        command = fetch(b"(FLAGS) (CHANGEDSINCE 12)")
        self.assertEqual(
            (command.items, command.modifiers.changed_since), ((FetchAttribute.FLAGS, FetchAttribute.MODSEQ), 12)
        )
        self.assertIsNone(fetch(b"FLAGS").modifiers.changed_since)

    def test_malformed_fetch_items_are_refused(self) -> None:
        for text in (
            b"",
            b"()",
            b"(FLAGS",
            b"FLAGS UID",
            b"(ALL)",
            b"FOO",
            b"BODY[",
            b"BODY[0]",
            b"BODY[1.]",
            b"BODY[MIME]",
            b"BODY[FOO]",
            b"BODY[HEADER.FIELDS]",
            b"BODY[HEADER.FIELDS ()]",
            b'BODY[HEADER.FIELDS ("a b")]',
            b'BODY[HEADER.FIELDS ("a:")]',
            b"BODY[]<1>",
            b"BODY[]<1.0>",
            b"BODY[]<-1.1>",
            b"BINARY",
            b"BINARY[TEXT]",
            b"BINARY.SIZE[1]<0.1>",
            b"FLAGS[]",
            b"FLAGS (FOO 1)",
            b"FLAGS (CHANGEDSINCE)",
            b"FLAGS (CHANGEDSINCE 1 CHANGEDSINCE 2)",
        ):
            with self.assertRaises(ImapSyntaxError, msg=text):
                fetch(text)

    # Covers L4 of docs/develop/test-cases.md.
    def test_imap_parser_refuses_a_fetch_with_too_many_items_or_an_overlong_part_number(self) -> None:
        many = limits.IMAP_LIST_ITEMS_MAX + 1
        for text in (
            b"(" + b" ".join([b"FLAGS"] * many) + b")",
            b"BODY[HEADER.FIELDS (" + b" ".join([b"To"] * many) + b")]",
            b"BODY[" + b".".join([b"1"] * 200) + b"]",
        ):
            with self.assertRaises(LimitReached):
                fetch(text)
