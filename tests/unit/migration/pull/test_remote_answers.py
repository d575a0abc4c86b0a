"""Tests of parsing the responses and mailbox names of another IMAP server."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.pull import remote_answers
from sora.migration.pull.names import choose_mailbox, decode_name
from sora.migration.pull.remote_answers import RemoteMailbox
from sora.migration.pull.remote_session import RemoteRefused, quote_name


class AnswerTests(SynchronousTestCase):
    """Answers as servers write them."""

    def test_import_from_an_imap_server_parses_every_string_syntax_for_mailbox_names(self) -> None:
        lines = [
            b'(\\HasNoChildren \\Sent) "." "INBOX.Sent"',
            (b'() "/" {3}', b'a"b'),
            b"",
            b"() NIL INBOX",
            b'() "/" "a\\\\b"',
            b"something else",
            None,
        ]
        mailboxes = remote_answers.map_mailboxes(lines).values()
        found = [(one.wire_name, one.separator) for one in mailboxes]
        self.assertEqual(found, [(b"INBOX.Sent", "."), (b'a"b', "/"), (b"INBOX", ""), (b"a\\b", "/")])

    def test_import_from_an_imap_server_accepts_the_items_of_a_fetch_response_in_any_order(self) -> None:
        date = b'INTERNALDATE " 1-Jan-2024 10:00:00 +0100"'
        lines = [
            b"2 (FLAGS (\\Seen $X) UID 7 RFC822.SIZE 30 " + date + b")",
            b"1 (UID 5 FLAGS () RFC822.SIZE 20 " + date + b")",
            b"9 (UID 4 FLAGS ())",
        ]
        second, first = remote_answers.map_summaries(lines).values()
        self.assertEqual((first.uid, first.size, first.flags), (5, 20, ()))
        self.assertEqual((second.uid, second.flags), (7, ("\\Seen", "$X")))
        self.assertEqual(second.internal_date.isoformat(), "2024-01-01T09:00:00+00:00")

    def test_date_beyond_the_calendar_is_replaced(self) -> None:
        for date in (b"01-Jan-0001 00:00:00 +0100", b"31-Dec-9999 23:59:59 -0100"):
            summary = remote_answers.parse_summary(1, b'INTERNALDATE "%b"' % date)
            self.assertNotIn(summary.internal_date.year, (1, 9999))

    def test_namespaces_are_parsed_with_literals_and_extensions(self) -> None:
        lines = [(b'(("" "/")("#mh/" NIL "X" ("a"))) NIL (({3}', b"a(/"), b' "/"))']
        found = [(one.prefix, one.is_personal) for one in remote_answers.parse_namespaces(lines)]
        self.assertEqual(found, [(b"", True), (b"#mh/", True), (b"a(/", False)])

    def test_gmail_labels_are_parsed_from_fetch_responses(self) -> None:
        lines = [
            rb'1 (X-GM-LABELS (\Inbox \Sent Important "Muy Importante") UID 1)',
            rb'2 (UID 2 X-GM-LABELS ("\\Starred" "a)b" "Say \"hi\"" Caf&AOk-))',
            rb"3 (X-GM-LABELS () UID 3)",
        ]
        expected = {
            1: {"\\inbox", "\\sent", "important", "muy importante"},
            2: {"\\starred", "a)b", 'say "hi"', "caf&aok-"},
            3: set(),
        }
        self.assertEqual(
            {uid: remote_answers.parse_labels(text) for uid, text in remote_answers.map_by_uid(lines).items()}, expected
        )

    def test_import_from_an_imap_server_parses_fetch_responses_with_the_uid_first_or_last(self) -> None:
        lines = [
            (b"1 (BODY[] {2}", b"ab"),
            b" UID 5)",
            (b"2 (UID 6 BODY[] {1}", b"c"),
            b")",
            b'3 (UID 7 BODY[] "d\\"")',
            b"4 (UID 8 BODY[] NIL)",
            (b"5 (UID 9 BODY[] {9}", b"cut"),
        ]
        self.assertEqual(remote_answers.map_bodies(lines), {5: b"ab", 6: b"c", 7: b'd"'})


class NameTests(SynchronousTestCase):
    """Mapping remote mailbox names to local names."""

    def name(self, wire: bytes, *attributes: str, separator: str = "/", **options: Any) -> Any:
        return choose_mailbox(
            RemoteMailbox(wire, separator, frozenset(attributes)), options.pop("renamed", {}), **options
        )

    def test_import_from_an_imap_server_converts_separators_and_utf7_in_mailbox_names(self) -> None:
        self.assertEqual(decode_name(RemoteMailbox(b"INBOX.Entw&APw-rfe.a/b", ".", frozenset())), "INBOX/Entwürfe/a_b")
        self.assertEqual(self.name(b"INBOX.Work", separator=".", strip="INBOX/").name, "Work")
        self.assertEqual(self.name(b"inbox").name, "INBOX")
        self.assertEqual(self.name(b"Old", renamed={"Old": "New/Old"}).name, "New/Old")

    def test_import_from_an_imap_server_decodes_mailbox_names_in_several_encodings(self) -> None:
        for wire in (b"Entw&APw-rfe", "Entwürfe".encode(), "Entwürfe".encode("latin-1")):
            self.assertEqual(self.name(wire).name, "Entwürfe")
            self.assertEqual(quote_name(wire), b'"' + wire + b'"')
        self.assertEqual(self.name(b"a\x07b").name, "a_b")
        with self.assertRaises(RemoteRefused):
            quote_name(b"a\r\nb")

    def test_import_from_gmail_derives_mailbox_names_from_special_use_attributes(self) -> None:
        sent = self.name(b"[Gmail]/Gesendet", "\\sent")
        self.assertEqual((sent.name, sent.special_use, sent.found_by_use), ("Sent", "\\Sent", True))
        self.assertTrue(self.name(b"[Gmail]/Wichtig", "\\important").is_view)
        everything = self.name(b"[Gmail]/Alle Nachrichten", "\\all")
        self.assertEqual((everything.name, everything.has_all_mail), ("Archive", True))
