"""Tests of parsing NOTIFY and ID, including random input."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial import unittest

from sora.core.errors import LimitReached, SoraError
from sora.protocols.imap.commands import IdCommand
from sora.protocols.imap.fetch_parse import FetchAttribute
from sora.protocols.imap.framer import ImapCommandLine
from sora.protocols.imap.notify_parse import NotifyCommand, NotifyEvent, NotifyEventGroup, NotifyMailboxes
from sora.protocols.imap.tokens import ImapSyntaxError
from tests.unit.protocols.imap.command_parser import parse

MESSAGES = frozenset((NotifyEvent.MESSAGE_NEW, NotifyEvent.MESSAGE_EXPUNGE))
WORDS = (
    *("(", ")", "((", "))", " ", "SET", "NONE", "STATUS", "selected", "selected-delayed", "personal", "inboxes"),
    *("subscribed", "subtree", "mailboxes", "INBOX", '"a b"', "MessageNew", "MessageExpunge", "FlagChange", "uid"),
    *("AnnotationChange", "MailboxName", "body.peek[]", "body[header.fields (subject)]", "flags", "*", '"', "~"),
)


def read(name: str, text: str = "") -> object:
    """Read a command of one line."""
    return parse(ImapCommandLine(b"a", name.encode(), (text.encode(),)))


class NotifyParseTests(unittest.SynchronousTestCase):
    def test_imap_parser_reads_the_mailbox_filters_and_events_of_a_notify_command(self) -> None:
        text = (
            "set status (selected (MessageNew (uid flags) messageexpunge)) (SUBTREE (Lists inbox) "
            '(MessageNew MessageExpunge FlagChange MailboxName)) (mailboxes "a b" NONE) (personal (SubscriptionChange))'
        )
        self.assertEqual(
            read("NOTIFY", text),
            NotifyCommand(
                (
                    NotifyEventGroup(
                        NotifyMailboxes.SELECTED, MESSAGES, (), (FetchAttribute.UID, FetchAttribute.FLAGS)
                    ),
                    NotifyEventGroup(
                        NotifyMailboxes.SUBTREE,
                        MESSAGES | {NotifyEvent.FLAG_CHANGE, NotifyEvent.MAILBOX_NAME},
                        ("Lists", "INBOX"),
                    ),
                    NotifyEventGroup(NotifyMailboxes.MAILBOXES, frozenset(), ("a b",)),
                    NotifyEventGroup(NotifyMailboxes.PERSONAL, frozenset((NotifyEvent.SUBSCRIPTION_CHANGE,))),
                ),
                wants_status=True,
            ),
        )

    def test_imap_parser_detects_unknown_events_in_a_notify_command(self) -> None:
        self.assertEqual(read("NOTIFY", "none"), NotifyCommand(()))
        command = read("NOTIFY", "SET (personal (MailboxName Moonrise))")
        assert isinstance(command, NotifyCommand)
        self.assertTrue(command.has_unknown_event)
        self.assertRaises(ImapSyntaxError, read, "NOTIFY")

    def test_fields_of_the_imap_id_command_may_be_quoted_or_unquoted(self) -> None:
        plain = IdCommand((("name", "Foo Mail"), ("version", "1.0")))
        for text in ('("name" "Foo Mail" "version" "1.0")', '( name "Foo Mail" version 1.0 )'):
            self.assertEqual(read("ID", text), plain)
        self.assertEqual(read("ID", '("name" "a\\"b" "os" NIL)'), IdCommand((("name", 'a"b'), ("os", None))))
        for field in ('"x" "y"', "x y"):
            self.assertRaises(LimitReached, read, "ID", f"({' '.join([field] * 31)})")

    @given(st.lists(st.sampled_from(WORDS), max_size=30))
    def test_imap_parser_does_not_crash_on_random_arguments_of_notify_or_language_or_compress(
        self, words: list[str]
    ) -> None:
        for text in (" ".join(words), "".join(words), "SET (" + " ".join(words)):
            for name in ("NOTIFY", "LANGUAGE", "COMPRESS"):
                try:
                    command = read(name, text)
                except SoraError as error:
                    self.assertRegex(str(error), r"\A[ -~]+\Z", "the reason must fit into a response line")
                else:
                    self.assertEqual(type(command).__name__, f"{name.title()}Command")
