"""Tests of formatting IMAP responses."""

import calendar
from datetime import UTC, datetime, timedelta

from twisted.trial import unittest

from sora.core.mailbox import flags
from sora.protocols.imap import responses as r


class StatusResponseTests(unittest.SynchronousTestCase):
    def test_imap_status_responses_and_continuation_requests_have_the_correct_syntax(self) -> None:
        self.assertEqual(r.ok(b"a", "fine"), b"a OK fine\r\n")
        self.assertEqual(r.no(b"a", "gone", code=b"NONEXISTENT"), b"a NO [NONEXISTENT] gone\r\n")
        self.assertEqual(r.bad(b"*", "what"), b"* BAD what\r\n")
        self.assertEqual(r.bye("bye"), b"* BYE bye\r\n")
        self.assertEqual(r.untagged_ok("x", code=b"UIDNEXT 4"), b"* OK [UIDNEXT 4] x\r\n")
        self.assertEqual(r.untagged_no("x"), b"* NO x\r\n")
        self.assertEqual(r.greeting(b"IMAP4rev1 ID", "ready"), b"* OK [CAPABILITY IMAP4rev1 ID] ready\r\n")
        self.assertEqual(r.continuation(), b"+ OK\r\n")
        self.assertEqual(r.challenge(b""), b"+ \r\n")

    # Covers T7 of docs/develop/test-cases.md.
    def test_text_of_an_imap_response_cannot_inject_a_line_or_a_response_code(self) -> None:
        self.assertEqual(r.no(b"a", "x\r\n* BYE \0é"), b"a NO x?* BYE ?\r\n")
        self.assertEqual(r.ok(b"a", "[ALERT] x"), b"a OK ALERT] x\r\n")
        self.assertEqual(r.ok(b"a", ""), b"a OK -\r\n")
        self.assertLess(len(r.ok(b"a", "x" * 10_000)), 600)


class StringTests(unittest.SynchronousTestCase):
    # Covers T7 of docs/develop/test-cases.md.
    def test_imap_strings_are_sent_as_literals_if_quoting_is_unsafe(self) -> None:
        for data, expected in (
            (b"", b'""'),
            (b"a b", b'"a b"'),
            (b'a"\\', b'"a\\"\\\\"'),
            (b"a\r\nb", b"{4}\r\na\r\nb"),
            (b"\0", b"{1}\r\n\0"),
            ("é".encode(), b"{2}\r\n\xc3\xa9"),
            (b"x" * 1001, b"{1001}\r\n" + b"x" * 1001),
        ):
            self.assertEqual(r.encode_string(data), expected)

    def test_imap_astring_is_sent_as_an_atom_unless_it_needs_quotes(self) -> None:
        for data, expected in ((b"a", b"a"), (b"nil", b'"nil"'), (b"", b'""'), (b"a b", b'"a b"'), (b"a]", b'"a]"')):
            self.assertEqual(r.encode_astring(data), expected)
        self.assertEqual(r.encode_nstring(None), b"NIL")

    def test_mailbox_names_in_imap_responses_are_utf7_encoded_and_quoted(self) -> None:
        self.assertEqual(r.encode_mailbox('a "ä"'), b'"a \\"&AOQ-\\""')


class DataResponseTests(unittest.SynchronousTestCase):
    def test_untagged_imap_responses_such_as_status_have_the_correct_syntax(self) -> None:
        self.assertEqual(
            r.list_line(b"LIST", ("\\HasNoChildren", "\\Sent"), "Sent"),
            b'* LIST (\\HasNoChildren \\Sent) "/" "Sent"\r\n',
        )
        self.assertEqual(
            r.list_line(b"LIST", (), "a", child_info=(b"SUBSCRIBED",)),
            b'* LIST () "/" "a" ("CHILDINFO" ("SUBSCRIBED"))\r\n',
        )
        self.assertEqual(r.status("a", b"MESSAGES 1 UNSEEN 0"), b'* STATUS "a" (MESSAGES 1 UNSEEN 0)\r\n')
        self.assertEqual(r.capability(b"IMAP4rev1"), b"* CAPABILITY IMAP4rev1\r\n")

    def test_response_to_the_imap_enable_command_may_list_no_capabilities(self) -> None:
        self.assertEqual(r.enabled(("CONDSTORE",)), b"* ENABLED CONDSTORE\r\n")
        self.assertEqual(r.enabled(()), b"* ENABLED\r\n")

    def test_imap_id_response_is_formatted_with_fields_or_nil(self) -> None:
        self.assertEqual(r.identification(None), b"* ID NIL\r\n")
        self.assertEqual(r.identification((("name", "sora"), ("x", None))), b'* ID ("name" "sora" "x" NIL)\r\n')

    def test_untagged_imap_responses_such_as_exists_are_formatted_correctly(self) -> None:
        self.assertEqual(r.exists(3) + r.recent(0) + r.expunges([2]), b"* 3 EXISTS\r\n* 0 RECENT\r\n* 2 EXPUNGE\r\n")
        self.assertEqual(r.expunges((2, 2)), b"* 2 EXPUNGE\r\n* 2 EXPUNGE\r\n")
        self.assertEqual(r.flags(("x",)), b"* FLAGS (\\Seen \\Answered \\Flagged \\Deleted \\Draft x)\r\n")
        self.assertIn(b"\\Draft x \\*)]", r.permanent_flags(("x",)))
        self.assertIn(b"[PERMANENTFLAGS ()]", r.permanent_flags(("x",), settable=False))

    def test_imap_response_codes_such_as_copyuid_are_formatted_with_their_arguments(self) -> None:
        self.assertEqual(r.appenduid_code(7, (3,)), b"APPENDUID 7 3")
        self.assertEqual(r.copyuid_code(7, "1:2,9", "4:6"), b"COPYUID 7 1:2,9 4:6")
        self.assertEqual(r.modified_code((1, 3)), b"MODIFIED 1,3")
        self.assertEqual(r.badcharset_code((b"US-ASCII", b"UTF-8")), b"BADCHARSET (US-ASCII UTF-8)")


class FetchResponseTests(unittest.SynchronousTestCase):
    def test_fetch_response_is_formatted_with_flags_and_optionally_with_uid_and_modseq(self) -> None:
        words = r.format_flags(flags.SEEN | flags.DRAFT, ("x",))
        self.assertEqual(words, b"\\Seen \\Draft x")
        lines = b"* 1 FETCH (FLAGS (\\Seen \\Draft x))\r\n* 2 FETCH (FLAGS ())\r\n"
        self.assertEqual(r.fetch_lines([b"FLAGS (%b)"], [[1, 2], [words, b""]]), lines)
        shape = [b"UID %d", b"FLAGS (%b)", b"MODSEQ (%d)"]
        line = b"* 1 FETCH (UID 5 FLAGS () MODSEQ (9))\r\n"
        self.assertEqual(r.fetch_lines(shape, [[1], [5], [b""], [9]]), line)

    def test_imap_flag_list_includes_recent_for_a_recent_message(self) -> None:
        self.assertEqual(r.format_flags(flags.SEEN, recent=True), b"\\Seen \\Recent")
        self.assertEqual(r.format_flags(0, ("x",), recent=True), b"\\Recent x")

    # Covers T7 of docs/develop/test-cases.md.
    def test_imap_flag_list_omits_keywords_with_invalid_characters(self) -> None:
        self.assertEqual(r.format_flags(0, ("a) b", "x\r\n", "ok")), b"ok")
        self.assertEqual(r.format_flags(0, ("a b",)), b"")

    def test_imap_server_formats_several_data_items_as_one_fetch_response(self) -> None:
        pieces = [
            b"UID 4",
            r.piece_number(b"BINARY.SIZE[1]", 3),
            r.piece_section(b"BODY[TEXT]<0>", b"a\r\n"),
            r.piece_section(b"BODY[9]", None),
        ]
        self.assertEqual(
            r.fetch(2, pieces),
            b"* 2 FETCH (UID 4 BINARY.SIZE[1] 3 BODY[TEXT]<0> {3}\r\na\r\n BODY[9] NIL)\r\n",
        )

    def test_binary_fetch_data_with_nuls_is_sent_as_a_literal8(self) -> None:
        self.assertEqual(r.piece_binary(b"BINARY[1]", b"a\0"), b"BINARY[1] ~{2}\r\na\0")
        self.assertEqual(r.piece_binary(b"BINARY[1]", b"a"), b"BINARY[1] {1}\r\na")
        self.assertEqual(r.piece_binary(b"BINARY[1]", None), b"BINARY[1] NIL")

    def test_batched_and_single_fetch_responses_are_identical(self):
        columns = {
            b"UID %d": [4, 5],
            b"ENVELOPE %b": [b"(%d)", b"(NIL)"],
            b"BODYSTRUCTURE %b": [b"(\xff)", b"()"],
            b"FLAGS (%b)": [b"\\Seen", b""],
            b"RFC822.SIZE %d": [1, 2**40],
            b"BODY %b": [b"(%b)", b"(%%)"],
        }
        shapes = list(columns)
        for first in range(len(shapes)):
            for chosen in (shapes[first:], shapes[first::-1], shapes[first : first + 1]):
                lines = r.fetch_lines(chosen, [[1, 2], *(columns[one] for one in chosen)])
                each = (r.fetch(n + 1, [one % columns[one][n] for one in chosen]) for n in (0, 1))
                self.assertEqual(lines, b"".join(each))
        self.assertEqual(r.fetch_lines(shapes, [[]] * (len(shapes) + 1)), b"")
        with self.assertRaises(ValueError):
            r.fetch_lines([b"UID %d", b"ENVELOPE %b"], [[1, 2], [1, 2], [b"()"]])

    def test_imap_dates_are_formatted_in_utc(self):
        moments = [datetime(*day, tzinfo=UTC) for day in ((1, 1, 1), (1969, 12, 31, 23, 59, 59), (1970, 1, 1))]
        moments += [datetime(2024, 2, 29, hour, 7 * hour % 60, 5 * hour % 60, tzinfo=UTC) for hour in range(24)]
        moments.append(datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC))
        seconds = [(moment - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(seconds=1) for moment in moments]
        self.assertEqual(
            r.encode_date_times(seconds),
            [
                f'"{one.day:02}-{calendar.month_abbr[one.month]}-{one.year:04} {one:%H:%M:%S} +0000"'.encode()
                for one in moments
            ],
        )
