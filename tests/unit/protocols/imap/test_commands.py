"""Tests of parsing the arguments of each IMAP command."""

from datetime import datetime, timedelta, timezone
from typing import Any

from twisted.trial import unittest

from sora.core import limits
from sora.core.errors import LimitReached, MailboxNameInvalid
from sora.core.mailbox import flags
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.mailbox.uidset import UidSet
from sora.protocols.imap import append_parse, framer, listing, select_parse
from sora.protocols.imap import commands as c
from sora.protocols.imap.tokens import ImapSyntaxError
from sora.servers.imap.command_row import CommandRefused
from tests.unit.protocols.imap.command_parser import parse


def read(name: bytes, *parts: bytes) -> Any:
    return parse(framer.ImapCommandLine(b"a", name, parts or (b"",)))


class ParseCase(unittest.SynchronousTestCase):
    def assert_refused(self, name: bytes, *texts: bytes) -> None:
        for text in texts:
            with self.assertRaises(ImapSyntaxError, msg=text):
                read(name, text)


class SessionCommandTests(ParseCase):
    def test_imap_parser_parses_the_language_command_and_the_compress_command(self) -> None:
        self.assertEqual(read(b"LANGUAGE"), c.LanguageCommand(()))
        self.assertEqual(read(b"LANGUAGE", b'DE "en-GB"'), c.LanguageCommand(("de", "en-gb")))
        self.assertEqual(read(b"COMPRESS", b"deflate"), c.CompressCommand("DEFLATE"))
        self.assert_refused(b"COMPRESS", b"")


class CachedParseTests(ParseCase):
    """FETCH and STORE arguments are parsed once and reused for other sequence sets."""

    def test_imap_parser_reads_the_new_sequence_set_even_if_the_rest_of_the_command_is_cached(self) -> None:
        for name, rest in ((b"FETCH", b"(FLAGS)"), (b"STORE", b"+FLAGS.SILENT (\\Seen)"), (b"UID STORE", b"FLAGS (a)")):
            first = read(name, b"1 " + rest)
            for named, pairs in ((b"7", ((7, 7),)), (b"8:9", ((8, 9),)), (b"4294967295", ((4294967295, 4294967295),))):
                found = read(name, named + b" " + rest)
                self.assertEqual(found.numbers, UidSet(pairs))
                self.assertEqual(found.of(first.numbers), first)
            self.assertEqual(read(name, b"1 " + rest), first)

    def test_imap_parser_does_not_cache_invalid_fetch_or_store_arguments_as_valid(self) -> None:
        self.assert_refused(b"FETCH", b"1 (NONSENSE)", b"2 (NONSENSE)", b"3:4 ", b"5", b"0 (FLAGS)")
        self.assert_refused(b"STORE", b"1 +FLAG (\\Seen)", b"2 +FLAG (\\Seen)", b"4294967296 FLAGS (a)")


class AnyStateTests(ParseCase):
    def test_imap_commands_that_take_no_arguments_refuse_any_argument(self) -> None:
        for name, expected in (
            (b"NOOP", c.NoopCommand()),
            (b"CAPABILITY", c.CapabilityCommand()),
            (b"LOGOUT", c.LogoutCommand()),
            (b"STARTTLS", c.StartTlsCommand()),
            (b"NAMESPACE", c.NamespaceCommand()),
            (b"IDLE", c.IdleCommand()),
            (b"CHECK", c.CheckCommand()),
            (b"CLOSE", c.CloseCommand()),
            (b"UNSELECT", c.UnselectCommand()),
            (b"EXPUNGE", c.ExpungeCommand(None)),
        ):
            self.assertEqual(read(name), expected)
            self.assertEqual(read(name, b" "), expected)
            self.assert_refused(name, b"x")

    def test_unknown_imap_command_is_refused_before_its_arguments_are_parsed(self) -> None:
        self.assertRaises(CommandRefused, read, b"FROB", b"((((")
        self.assertRaises(CommandRefused, read, b"UID NOOP")

    def test_argument_of_the_imap_id_command_is_optional_and_may_be_nil(self) -> None:
        self.assertEqual(read(b"ID"), c.IdCommand(None))
        self.assertEqual(read(b"ID", b"NIL"), c.IdCommand(None))
        self.assertEqual(read(b"ID", b"()"), c.IdCommand(()))
        self.assertEqual(
            read(b"ID", b'("name" ', b"Mail", b' "os" NIL)'), c.IdCommand((("name", "Mail"), ("os", None)))
        )
        self.assert_refused(b"ID", b"x", b'("name")', b'("name" "x"')
        self.assertRaises(LimitReached, read, b"ID", b"(" + b" ".join([b'"a" "b"'] * 31) + b")")


class SignInCommandTests(ParseCase):
    def test_imap_login_accepts_credentials_in_every_string_syntax(self) -> None:
        for parts in ((b'joe "p w"',), (b'"joe" ', b"p w", b""), (b"", b"joe", b" ", b"p w", b"")):
            command = read(b"LOGIN", *parts)
            assert isinstance(command, c.LoginCommand)
            self.assertEqual((command.user, command.password), ("joe", "p w"))

    def test_imap_login_parser_unescapes_quotes_and_backslashes_in_the_password(self) -> None:
        command = read(b"LOGIN", b'j]oe "a\\"b\\\\c"')
        assert isinstance(command, c.LoginCommand)
        self.assertEqual((command.user, command.password), ("j]oe", 'a"b\\c'))

    def test_repr_of_an_imap_login_command_hides_the_password(self) -> None:
        self.assertNotIn("geheim", repr(read(b"LOGIN", b"joe geheim")))

    def test_malformed_imap_login_commands_are_refused(self) -> None:
        self.assert_refused(b"LOGIN", b"", b"joe", b"joe ", b"joe a b", b'joe "a', b'joe "a\\b"', b"joe (a)", b"j{oe x")
        self.assertRaises(ImapSyntaxError, read, b"LOGIN", b"", b"joe\0", b" x")
        self.assertRaises(ImapSyntaxError, read, b"LOGIN", b"", b"jo\xff", b" x")

    def test_imap_authenticate_command_is_parsed_with_or_without_an_initial_response(self) -> None:
        self.assertEqual(read(b"AUTHENTICATE", b"plain"), c.AuthenticateCommand("PLAIN", None))
        self.assertEqual(read(b"AUTHENTICATE", b"PLAIN ="), c.AuthenticateCommand("PLAIN", b"="))
        self.assertEqual(read(b"AUTHENTICATE", b"PLAIN AGEAYg=="), c.AuthenticateCommand("PLAIN", b"AGEAYg=="))
        self.assert_refused(b"AUTHENTICATE", b"", b"PLAIN AGE*")


class MailboxCommandTests(ParseCase):
    def test_arguments_of_imap_enable_are_parsed_as_capabilities(self) -> None:
        self.assertEqual(read(b"ENABLE", b"condstore X"), c.EnableCommand(("CONDSTORE", "X")))
        self.assert_refused(b"ENABLE", b"")

    def test_select_and_examine_arguments_are_parsed(self) -> None:
        self.assertEqual(
            read(b"SELECT", b"inBox"), select_parse.SelectCommand("INBOX", read_only=False, written_name="inBox")
        )
        self.assertEqual(
            read(b"EXAMINE", b'"a b" (CONDSTORE)'), select_parse.SelectCommand("a b", read_only=True, condstore=True)
        )
        self.assert_refused(b"SELECT", b"", b"x (", b"x (FOO)", b"x y", b"a%b")

    def test_mailbox_names_in_imap_commands_are_decoded_and_unicode_normalized(self) -> None:
        self.assertEqual(read(b"DELETE", b"Entw&APw-rfe"), c.DeleteCommand("Entwürfe"))
        self.assertEqual(read(b"SUBSCRIBE", b'"Entw\xc3\xbcrfe"'), c.SubscribeCommand("Entwürfe"))
        self.assertEqual(read(b"UNSUBSCRIBE", b"Entwu\xcc\x88rfe"), c.UnsubscribeCommand("Entwürfe"))
        self.assertRaises(MailboxNameInvalid, read, b"DELETE", b"&&&")

    def test_imap_parser_drops_a_trailing_slash_from_the_mailbox_name_in_a_create_command(self) -> None:
        self.assertEqual(read(b"CREATE", b"a/b/"), c.CreateCommand("a/b"))
        self.assertEqual(read(b"CREATE", b"s (USE (\\sent \\Junk))"), c.CreateCommand("s", ("\\Sent", "\\Junk")))
        self.assert_refused(b"CREATE", b"s (USE)", b"s (USE (sent))", b"s (FOO (\\Sent))", b"s USE")

    def test_imap_rename_takes_exactly_two_mailbox_names(self) -> None:
        self.assertEqual(read(b"RENAME", b'a "b c"'), c.RenameCommand("a", "b c"))
        self.assert_refused(b"RENAME", b"a", b"a b c")

    def test_imap_parser_keeps_only_the_first_occurrence_of_a_repeated_status_item(self) -> None:
        self.assertEqual(
            read(b"STATUS", b"inbox (unseen MESSAGES UNSEEN)"),
            listing.StatusCommand("INBOX", (listing.StatusItem.UNSEEN, listing.StatusItem.MESSAGES)),
        )
        words = b" ".join(item.value for item in listing.StatusItem)
        command = read(b"STATUS", b"x (%b)" % words)
        assert isinstance(command, listing.StatusCommand)
        self.assertEqual(command.items, tuple(listing.StatusItem))
        self.assert_refused(b"STATUS", b"x", b"x ()", b"x MESSAGES", b"x (FOO)", b"x (MESSAGES")

    def test_imap_parser_reads_the_same_arguments_for_list_and_lsub_and_xlist(self) -> None:
        for name in (b"LIST", b"LSUB", b"XLIST"):
            self.assertEqual(
                read(name, b'"" in%/*'),
                listing.ListMailboxesCommand(listing.ListKind(name), "", patterns=("in%/*",)),
            )
            self.assert_refused(name, b'""', b'"" a b', b"")
        self.assert_refused(b"LSUB", b'(SUBSCRIBED) "" *')

    def test_extended_options_of_imap_list_are_parsed(self) -> None:
        self.assertEqual(
            read(b"LIST", b'(SUBSCRIBED RECURSIVEMATCH) "x/" (a% "b*") RETURN (CHILDREN STATUS (UNSEEN))'),
            listing.ListMailboxesCommand(
                listing.ListKind.LIST,
                "x/",
                patterns=("a%", "b*"),
                selection=frozenset(
                    (listing.ListSelectionOption.SUBSCRIBED, listing.ListSelectionOption.RECURSIVEMATCH)
                ),
                returns=frozenset((listing.ListReturnOption.CHILDREN,)),
                status=(listing.StatusItem.UNSEEN,),
                extended=True,
            ),
        )
        self.assert_refused(
            b"LIST", b'(FOO) "" *', b'(RECURSIVEMATCH) "" *', b'"" ()', b'"" * RETURN', b'"" * RETURN (FOO)', b'"" * X'
        )

    # Covers L4 of docs/develop/test-cases.md.
    def test_patterns_of_imap_list_are_limited_in_length_and_number(self) -> None:
        self.assertRaises(LimitReached, read, b"LIST", b'"" ' + b"%*" * limits.IMAP_PATTERN_MAX)
        self.assertRaises(LimitReached, read, b"LIST", b"x" * 2000 + b" *")
        self.assertRaises(LimitReached, read, b"LIST", b'"" (' + b" ".join([b"*"] * 33) + b")")
        self.assertRaises(LimitReached, read, b"LIST", b'"" (' + b" ".join([b"*" * 100] * 20) + b")")

    def test_imap_parser_reads_the_flags_and_the_date_of_an_append_command(self) -> None:
        command = read(b"APPEND", b'in (\\Seen) " 1-Feb-2024 10:20:30 -0130" ', b"m", b"")
        assert isinstance(command, append_parse.AppendCommand)
        (message,) = command.messages
        self.assertEqual((command.mailbox, message.flags, message.keywords), ("in", flags.SEEN, ()))
        self.assertEqual(
            message.internal_date, datetime(2024, 2, 1, 10, 20, 30, tzinfo=timezone(-timedelta(minutes=90)))
        )
        self.assertEqual((message.parts, message.utf8), ((b"m",), False))

    def test_imap_parser_reads_an_append_command_with_several_messages(self) -> None:
        command = read(b"APPEND", b"in ", b"one", b" (\\Seen) ~", b"two", b" CATENATE (URL /a/;UID=1 TEXT ", b"x", b")")
        assert isinstance(command, append_parse.AppendCommand)
        one, two, three = command.messages
        self.assertEqual((one.parts, two.parts, two.flags), ((b"one",), (b"two",), flags.SEEN))
        self.assertEqual(three.parts, (append_parse.MessageUrl(b"/a/;UID=1"), b"x"))

    def test_imap_append_accepts_the_utf8_extension_for_a_message_or_a_catenate_part(self) -> None:
        for parts in ((b"in UTF8 (~", b"m", b")"), (b"in CATENATE (UTF8 (~", b"m", b"))")):
            command = read(b"APPEND", *parts)
            assert isinstance(command, append_parse.AppendCommand)
            self.assertEqual((command.messages[0].parts, command.messages[0].utf8), ((b"m",), True))

    def test_imap_replace_takes_exactly_one_message_number_and_one_new_message(self) -> None:
        for name, by_uid in ((b"REPLACE", False), (b"UID REPLACE", True)):
            command = read(name, b"4 Drafts (\\Draft) ", b"m", b"")
            assert isinstance(command, append_parse.ReplaceCommand)
            self.assertEqual((command.number, command.mailbox, command.by_uid), (4, "Drafts", by_uid))
            self.assertEqual((command.message.parts, command.message.flags), ((b"m",), flags.DRAFT))
        self.assertRaises(ImapSyntaxError, read, b"REPLACE", b"4 Drafts ", b"m", b" ", b"n", b"")
        self.assert_refused(b"REPLACE", b"4 Drafts", b"0 x", b"* x", b"1:2 x")

    def test_imap_append_accepts_nul_bytes_only_in_a_literal8(self) -> None:
        command = read(b"APPEND", b"in ~", b"\0", b"")
        assert isinstance(command, append_parse.AppendCommand)
        self.assertEqual(command.messages[0].parts, (b"\0",))
        self.assertRaises(ImapSyntaxError, read, b"APPEND", b"in ", b"\0", b"")

    def test_malformed_imap_append_commands_are_refused(self) -> None:
        self.assert_refused(b"APPEND", b"", b"in", b"in x", b'in "text"', b"in (\\Seen)")
        self.assertRaises(ImapSyntaxError, read, b"APPEND", b"in (\\Foo) ", b"m", b"")
        self.assertRaises(ImapSyntaxError, read, b"APPEND", b"in ", b"m", b"", b"n", b"")
        self.assert_refused(
            b"APPEND", b"in CATENATE ()", b"in CATENATE (URL)", b"in CATENATE (TEXT x)", b'in UTF8 ("x")'
        )
        self.assertRaises(ImapSyntaxError, read, b"APPEND", b"in UTF8 (", b"m", b")")
        self.assertRaises(ImapSyntaxError, read, b"APPEND", b"in CATENATE (TEXT ", b"m", b"")
        for date in (b"31-Feb-2024 10:20:30 +0000", b"1-Foo-2024 10:20:30 +0000", b"01-Jan-0001 00:00:00 +2300", b"x"):
            self.assertRaises(ImapSyntaxError, read, b"APPEND", b'in "%b" ' % date, b"m", b"")


class SelectedStateTests(ParseCase):
    def test_uid_expunge_requires_a_valid_uid_set(self) -> None:
        self.assertEqual(read(b"UID EXPUNGE", b"3:5"), c.ExpungeCommand(UidSet(((3, 5),))))
        self.assert_refused(b"UID EXPUNGE", b"", b"x")

    # Covers V8 of docs/develop/test-cases.md.
    def test_imap_parser_accepts_an_asterisk_and_the_largest_uid_in_a_sequence_set(self) -> None:
        for text, ranges in (
            (b"1:*", ((1, 0),)),
            (b"*:1", ((0, 1),)),
            (b"4294967295:*", ((4294967295, 0),)),
            (b"*", ((0, 0),)),
            (b"5:2,4", ((5, 2), (4, 4))),
        ):
            self.assertEqual(read(b"UID EXPUNGE", text), c.ExpungeCommand(UidSet(ranges)))
        self.assert_refused(
            b"UID EXPUNGE", b"0", b"4294967296", b"1:", b":1", b"1,,2", b"1:2:3", b"**", b"01", b"1" * 50
        )

    # Covers L4 of docs/develop/test-cases.md.
    def test_sequence_set_with_too_many_ranges_is_refused(self) -> None:
        text = b",".join([b"1"] * (limits.IMAP_SET_RANGES_MAX + 1))
        self.assertRaises(LimitReached, read, b"FETCH", text + b" FLAGS")

    def test_copy_and_move_arguments_are_parsed(self) -> None:
        numbers = UidSet(((1, 1),))
        self.assertEqual(read(b"COPY", b"1 x"), c.CopyCommand(numbers, "x", by_uid=False))
        self.assertEqual(read(b"UID COPY", b"1 x"), c.CopyCommand(numbers, "x", by_uid=True))
        self.assertEqual(read(b"MOVE", b"1 x"), c.MoveCommand(numbers, "x", by_uid=False))
        self.assertEqual(read(b"UID MOVE", b"1 inbox"), c.MoveCommand(numbers, "INBOX", by_uid=True))
        self.assert_refused(b"COPY", b"1", b"x 1", b"1 x y")

    def test_imap_parser_distinguishes_the_three_modes_of_the_store_command(self) -> None:
        for text, change, silent in (
            (b"FLAGS", FlagChangeMode.REPLACE, False),
            (b"+flags", FlagChangeMode.ADD, False),
            (b"-FLAGS.SILENT", FlagChangeMode.REMOVE, True),
        ):
            self.assertEqual(
                read(b"UID STORE", b"1 " + text + b" (\\Seen $Forwarded)"),
                c.StoreCommand(
                    UidSet(((1, 1),)), change, flags=flags.SEEN, keywords=("$Forwarded",), silent=silent, by_uid=True
                ),
            )

    def test_imap_store_accepts_an_empty_or_unparenthesized_flag_list(self) -> None:
        command = read(b"STORE", b"1 FLAGS \\Seen \\Deleted")
        assert isinstance(command, c.StoreCommand)
        self.assertEqual(command.flags, flags.SEEN | flags.DELETED)
        command = read(b"STORE", b"1 FLAGS ()")
        assert isinstance(command, c.StoreCommand)
        self.assertEqual((command.flags, command.keywords), (0, ()))

    def test_unchangedsince_modifier_of_imap_store_is_parsed(self) -> None:
        command = read(b"STORE", b"1:2 (UNCHANGEDSINCE 0) +FLAGS (\\Recent \\Seen)")
        assert isinstance(command, c.StoreCommand)
        self.assertEqual((command.unchanged_since, command.flags), (0, flags.SEEN))

    def test_imap_parser_refuses_a_malformed_store_command(self) -> None:
        self.assert_refused(
            b"STORE",
            b"1",
            b"1 FLAGS",
            b"1 FOO (\\Seen)",
            b"1 *FLAGS (\\Seen)",
            b"1 FLAGS (\\Foo)",
            b"1 FLAGS (\\*)",
            b"1 FLAGS (a]b)",
            b"1 (UNCHANGEDSINCE) FLAGS ()",
            b"1 (FOO 1) FLAGS ()",
            b"1 (UNCHANGEDSINCE 9999999999999999999) FLAGS ()",
        )

    # Covers L4 of docs/develop/test-cases.md.
    def test_imap_store_with_too_many_flags_or_keywords_is_refused(self) -> None:
        many = b" ".join(b"k%d" % n for n in range(60))
        self.assertRaises(LimitReached, read, b"STORE", b"1 FLAGS (" + many + b")")
        self.assertRaises(LimitReached, read, b"STORE", b"1 FLAGS (" + b" ".join([b"x"] * 1001) + b")")
        self.assertRaises(LimitReached, read, b"STORE", b"1 FLAGS " + b" ".join([b"x"] * 1001))
