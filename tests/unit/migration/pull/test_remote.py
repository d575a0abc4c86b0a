"""Tests of the IMAP client for pulling: response parsing, reconnects and mailbox names."""

import imaplib
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.config.secret import Secret
from sora.migration.pull import remote
from sora.migration.pull.names import choose_mailbox, decode_name
from sora.migration.pull.remote import RemoteAccount, RemoteAway, RemoteConnection, RemoteHungUp, RemoteRefused
from sora.migration.pull.remote_answers import RemoteMailbox

ACCOUNT = RemoteAccount(host="old.example", port=993, tls="implicit", user="ann", secret=Secret("pass"))


class FakeImapClient:
    """An IMAP client that returns prepared responses."""

    def __init__(self, **answers: Any) -> None:
        self.answers = answers
        self.asked: list[Any] = []

    def uid(self, *arguments: str) -> Any:
        self.asked.append(arguments)
        answer = self.answers["uid"].pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer if isinstance(answer, tuple) else ("OK", answer)

    def response(self, code: str) -> Any:
        if code == "FETCH":
            return code, self.answers.pop("came", [None])
        return code, [self.answers.get(code)]

    def list(self, *_: str) -> Any:
        return "OK", self.answers["list"]

    def select(self, name: bytes, readonly: bool) -> Any:
        assert readonly
        self.asked.append(name)
        return "OK", [b"3"]

    def shutdown(self) -> None:
        self.asked.append("shutdown")


class AnswerTests(SynchronousTestCase):
    """Answers as servers write them."""

    def setUp(self) -> None:
        self.waits: list[float] = []
        self.remote = RemoteConnection(ACCOUNT, wait=self.waits.append)
        self.work = RemoteMailbox(b"Work", "/", frozenset())

    def client(self, **answers: Any) -> FakeImapClient:
        client = FakeImapClient(**answers)
        self.patch(self.remote, "_connect", lambda: client)
        return client

    def test_import_from_an_imap_server_parses_every_string_syntax_for_mailbox_names(self) -> None:
        lines = [
            b'(\\HasNoChildren \\Sent) "." "INBOX.Sent"',
            (b'() "/" {3}', b'a"b'),
            b"",
            b'(\\Noselect) "/" "[Gmail]"',
            b"() NIL INBOX",
            b'() "/" "a\\\\b"',
            b"something else",
            None,
        ]
        self.client(list=lines)
        mailboxes, unread = self.remote.list_mailboxes()
        found = [(one.wire_name, one.separator) for one in mailboxes]
        self.assertEqual(found, [(b"INBOX.Sent", "."), (b'a"b', "/"), (b"INBOX", ""), (b"a\\b", "/")])
        self.assertEqual(unread, [b"something else"])

    def test_import_from_an_imap_server_accepts_the_items_of_a_fetch_response_in_any_order(self) -> None:
        date = b'INTERNALDATE " 1-Jan-2024 10:00:00 +0100"'
        lines = [
            b"2 (FLAGS (\\Seen $X) UID 7 RFC822.SIZE 30 " + date + b")",
            b"1 (UID 5 FLAGS () RFC822.SIZE 20 " + date + b")",
            b"9 (UID 4 FLAGS ())",
        ]
        self.client(uid=[lines])
        first, second = self.remote.fetch_new_summaries(self.work, 5).summaries
        self.assertEqual((first.uid, first.size, first.flags), (5, 20, ()))
        self.assertEqual((second.uid, second.flags), (7, ("\\Seen", "$X")))
        self.assertEqual(second.internal_date.isoformat(), "2024-01-01T09:00:00+00:00")

    def test_import_from_an_imap_server_returns_fetch_results_in_the_requested_uid_order(self) -> None:
        self.client(uid=[[b"1 (UID 5 FLAGS ())", b"2 (UID 7 FLAGS ())"]])
        self.assertEqual([one.uid for one in self.remote.fetch_summaries(self.work, [7, 6, 5]).summaries], [7, 5])

    def test_gmail_labels_are_parsed_from_fetch_responses(self) -> None:
        lines = [
            rb'1 (X-GM-LABELS (\Inbox \Sent Important "Muy Importante") UID 1)',
            rb'2 (UID 2 X-GM-LABELS ("\\Starred" "a)b" "Say \"hi\"" Caf&AOk-))',
            rb"3 (X-GM-LABELS () UID 3)",
        ]
        self.client(uid=[lines])
        expected = {
            1: {"\\inbox", "\\sent", "important", "muy importante"},
            2: {"\\starred", "a)b", 'say "hi"', "caf&aok-"},
            3: set(),
        }
        self.assertEqual(self.remote.fetch_labels(self.work), expected)

    def test_import_from_an_imap_server_fetches_flags_with_changedsince_if_a_modseq_is_known(self) -> None:
        client = self.client(uid=[[b"1 (UID 5 MODSEQ (9) FLAGS (\\Seen))"], [b"1 (UID 5 FLAGS ())"], [b"3 5"], [None]])
        self.assertEqual(self.remote.fetch_flags(self.work, 6, 8), {5: ("\\Seen",)})
        self.assertEqual(self.remote.fetch_flags(self.work, 6, 0), {5: ()})
        self.assertEqual((self.remote.fetch_uids(self.work, 4), self.remote.fetch_uids(self.work, 4)), ({3}, set()))
        self.assertEqual(client.asked[:2], [b'"Work"', ("FETCH", "1:6", "(UID FLAGS)", "(CHANGEDSINCE 8)")])
        self.assertEqual(client.asked[2], ("FETCH", "1:6", "(UID FLAGS)"))

    def test_import_from_an_imap_server_parses_fetch_responses_with_the_uid_first_or_last(self) -> None:
        lines = [
            (b"1 (BODY[] {2}", b"ab"),
            b" UID 5)",
            (b"2 (UID 6 BODY[] {1}", b"c"),
            b")",
            b'3 (UID 7 BODY[] "d\\"")',
        ]
        self.client(uid=[lines])
        self.assertEqual(self.remote.fetch_messages(self.work, [5, 6, 7]).bodies, {5: b"ab", 6: b"c", 7: b'd"'})

    def test_import_from_an_imap_server_waits_and_retries_if_the_connection_is_refused(self) -> None:
        waits = self.waits

        def refuse_connection() -> Any:
            raise OSError("refused")

        self.patch(self.remote, "_connect", refuse_connection)
        with self.assertRaisesRegex(RemoteAway, "old.example cannot be asked: refused"):
            self.remote.fetch_messages(self.work, [5])
        self.assertEqual(waits, list(remote.RECONNECT_PAUSES))

    def test_import_from_an_imap_server_reconnects_after_a_dropped_connection(self) -> None:
        gone = imaplib.IMAP4.abort("BYE")
        client = self.client(uid=[gone, OSError("reset"), [b"1 (UID 5 FLAGS ())"]])
        self.assertEqual(self.remote.fetch_flags(self.work, 5, 0), {5: ()})
        self.assertEqual((len(self.waits), client.asked.count("shutdown")), (2, 2))
        self.client(uid=[gone] * 3)
        self.remote.close()
        with self.assertRaisesRegex(RemoteHungUp, "old.example ended the connection: BYE"):
            self.remote.fetch_flags(self.work, 5, 0)
        self.client(uid=[imaplib.IMAP4.abort("command: UID => socket error: EOF")] * 3, BYE=b"FETCH failed")
        with self.assertRaisesRegex(RemoteHungUp, "old.example ended the connection: FETCH failed"):
            self.remote.fetch_flags(self.work, 5, 0)

    def test_import_from_an_imap_server_skips_a_message_that_makes_the_server_disconnect(self) -> None:
        gone = imaplib.IMAP4.abort("BYE")

        def one(uid: int) -> Any:
            return [(b"1 (UID %d BODY[] {1}" % uid, b"a"), b")"]

        # Messages that arrived before the disconnect count, except one that was cut off.
        client = self.client(uid=[gone, gone, gone, one(8)], came=[*one(5), (b"2 (UID 6 BODY[] {9}", b"cut")])
        fetched = self.remote.fetch_messages(self.work, [5, 6, 8])
        self.assertEqual((fetched.bodies, list(fetched.errors)), ({5: b"a", 8: b"a"}, [6]))
        self.assertEqual(fetched.errors[6], "old.example ended the connection: BYE")
        self.assertEqual([words[1] for words in client.asked if words[0] == "FETCH"], ["5,6,8", "6", "6", "8"])

    def test_import_from_an_imap_server_continues_after_one_message_is_refused(self) -> None:
        refused = ("NO", [b"Some messages could not be fetched"])
        self.client(uid=[refused, refused], came=[(b"1 (UID 5 BODY[] {1}", b"a"), b")"])
        fetched = self.remote.fetch_messages(self.work, [5, 6])
        self.assertEqual((fetched.bodies, list(fetched.errors)), ({5: b"a"}, [6]))
        self.assertIn("Some messages could not be fetched", fetched.errors[6])

    def test_import_from_an_imap_server_does_not_download_a_message_over_the_size_limit(self) -> None:
        client = remote.BoundedClient.__new__(remote.BoundedClient)
        client.literal_max = 5
        with self.assertRaises(remote.LiteralTooLong) as raised:
            client.read(6)
        self.client(uid=[raised.exception])
        reason = "it has 6 octets, and 5 is the limit"
        self.assertEqual(self.remote.fetch_messages(self.work, [5]).errors, {5: reason})
        self.assertEqual(self.waits, [])

    def test_import_from_an_imap_server_treats_a_nil_body_as_an_error_and_not_as_a_deletion(self) -> None:
        listed = [b"1 (UID 5 FLAGS () RFC822.SIZE 30)"]
        nothing = [b"1 (UID 5 BODY[] NIL)"]
        self.client(uid=[nothing, listed, nothing])
        fetched = self.remote.fetch_messages(self.work, [5, 6])
        self.assertEqual((fetched.bodies, fetched.deleted_uids), ({}, [6]))
        self.assertEqual(fetched.errors, {5: "the server lists it with 30 octets, and sends none"})

    def test_import_from_an_imap_server_skips_the_remaining_messages_after_many_failed_fetches(self) -> None:
        self.client(uid=[imaplib.IMAP4.abort("BYE")] * 999)
        fetched = self.remote.fetch_messages(self.work, range(1, 65))
        self.assertEqual(
            (len(fetched.errors), len(fetched.skipped_uids)), (remote.FAILURES_MAX, 64 - remote.FAILURES_MAX)
        )

    def test_import_from_an_imap_server_resets_its_failure_count_after_a_successful_fetch(self) -> None:
        gone = imaplib.IMAP4.abort("BYE")
        failures = remote.FAILURES_MAX - 1
        for _ in range(2):
            self.remote.close()
            self.client(uid=[gone] * (2 * failures) + [[(b"1 (UID 9 BODY[] {1}", b"a"), b")"]])
            for _ in range(failures):
                self.assertEqual(list(self.remote.fetch_messages(self.work, [5]).errors), [5])
            self.assertEqual(self.remote.fetch_messages(self.work, [9]).bodies, {9: b"a"})

    def test_import_from_an_imap_server_skips_only_the_message_whose_size_cannot_be_fetched(self) -> None:
        refused = ("NO", [b"cannot be read"])
        uids = [b"1 (UID 5 FLAGS ())", b"2 (UID 6 FLAGS ())"]
        sizes = [b"2 (UID 6 FLAGS () RFC822.SIZE 30)"]
        self.client(uid=[refused, uids, refused, refused, sizes])
        summaries = self.remote.fetch_new_summaries(self.work, 1)
        self.assertEqual(([one.uid for one in summaries.summaries], list(summaries.errors)), ([6], [5]))

    def test_import_from_an_imap_server_does_not_reconnect_after_it_was_stopped(self) -> None:
        class ClosingClient(FakeImapClient):
            def uid(client, *arguments: str) -> Any:  # noqa: N805
                self.remote.close_for_good()
                return super().uid(*arguments)

        client = ClosingClient(uid=[imaplib.IMAP4.abort("closed")])
        self.patch(self.remote, "_connect", lambda: client)
        with self.assertRaises(RemoteAway):
            self.remote.fetch_messages(self.work, [5, 6])
        self.assertEqual(self.waits, [])

    def test_import_from_an_imap_server_fails_if_uidvalidity_differs_after_a_reconnect(self) -> None:
        client = self.client(uid=[[b"1 (UID 5 FLAGS ())"]], UIDVALIDITY=b"7")
        self.assertEqual(self.remote.open_mailbox(self.work).uid_validity, 7)
        self.remote.close()
        client.answers["UIDVALIDITY"] = b"8"
        with self.assertRaisesRegex(RemoteRefused, "made anew"):
            self.remote.fetch_flags(self.work, 5, 0)

    def test_import_from_an_imap_server_does_not_retry_a_command_that_the_server_refused(self) -> None:
        self.client(uid=[imaplib.IMAP4.error(b"no\x1b[2J")])
        with self.assertRaisesRegex(RemoteRefused, r"old.example says: no \[2J"):
            self.remote.fetch_flags(self.work, 5, 0)
        self.assertEqual(self.waits, [])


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
            self.assertEqual(remote.quote_name(wire), b'"' + wire + b'"')
        self.assertEqual(self.name(b"a\x07b").name, "a_b")
        with self.assertRaises(RemoteRefused):
            remote.quote_name(b"a\r\nb")

    def test_import_from_gmail_derives_mailbox_names_from_special_use_attributes(self) -> None:
        sent = self.name(b"[Gmail]/Gesendet", "\\sent")
        self.assertEqual((sent.name, sent.special_use, sent.found_by_use), ("Sent", "\\Sent", True))
        self.assertIsNone(self.name(b"[Gmail]/Wichtig", "\\important"))
        everything = self.name(b"[Gmail]/Alle Nachrichten", "\\all")
        self.assertEqual((everything.name, everything.has_all_mail), ("Archive", True))
