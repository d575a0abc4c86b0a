"""Tests of POP3 connections: signing in, each command, concurrent changes, limits and shutdown."""

from base64 import b64encode
from typing import Any

from twisted.internet.defer import fail

from sora.core import limits
from sora.core.errors import BodyUnavailable, CommitUnknown, DatabaseUnavailable
from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.selected.maildrop import AT_ONCE_MAX, DELETED_KEYWORD
from sora.protocols.pop3.responses import stuff_dots
from sora.storage.interfaces.model import Actor, FetchWant, FlagChange
from tests.support.memory_objects import MemoryObjects
from tests.support.metric_values import read_metric
from tests.unit.servers.pop3_case import MAIL, PASSWORD, SIGN_IN, TRACE, USER, Locks, Pop3Case

PLAIN = b64encode(f"\0{USER}\0{PASSWORD}".encode())


class ProxyTests(Pop3Case):
    def test_pop3_offers_and_accepts_xclient_only_for_trusted_proxies(self) -> None:
        self.assertEqual(
            self.talk(b"XCLIENT ADDR=192.0.2.9\r\n"), "-ERR XCLIENT is only allowed from trusted proxies\r\n"
        )
        self.protocol, self.transport = self.connect(address="198.51.100.1")
        self.assertEqual(self.transport.value(), b"+OK [XCLIENT] sora ready\r\n")
        self.assertEqual(self.talk(b"XCLIENT ADDR=here\r\n"), "-ERR ADDR must be an IP address\r\n")
        said = b"XCLIENT ADDR=2001:db8::7 PORT=4110 SESSION=wA+abc/1 TTL=4 FORWARD=Zm9vPWJhcg==\r\n"
        self.assertEqual(self.talk(said + SIGN_IN), "+OK updated\r\n+OK send PASS\r\n+OK 3 messages\r\n")
        self.assertEqual((self.protocol.peer, self.protocol.name), ("2001:db8::7", "wA+abc/1"))
        self.assertEqual(self.talk(said), "-ERR you have signed in already\r\n")

    def test_proxy_can_end_a_pop3_session_and_keep_the_backend_connection(self) -> None:
        self.protocol, self.transport = self.connect(address="198.51.100.1")
        self.assertIn("XSIGNOUT\r\n", self.talk(b"CAPA\r\n"))
        self.talk(b"XCLIENT ADDR=192.0.2.9 SESSION=first\r\n" + SIGN_IN)
        answer = self.talk(b"DELE 1\r\nXSIGNOUT first\r\n")
        self.assertEqual(answer, "+OK marked for deletion at QUIT\r\n+OK 1 deleted, goodbye\r\n")
        self.assertIsNone(self.protocol.user)
        self.assertEqual(self.talk(b"STAT\r\n"), "-ERR sign in first\r\n")
        answer = self.talk(b"XCLIENT ADDR=192.0.2.10 SESSION=second\r\n" + SIGN_IN)
        self.assertTrue(answer.endswith("+OK 2 messages\r\n"), answer)
        self.assertEqual(self.protocol.peer, "192.0.2.10")

    def test_pop3_refuses_xsignout_from_a_client_that_is_not_a_trusted_proxy(self) -> None:
        refusal = "-ERR XSIGNOUT is only allowed from the proxy of this session\r\n"
        self.talk(SIGN_IN)
        self.assertEqual(self.talk(b"XSIGNOUT x\r\n"), refusal)
        self.protocol, self.transport = self.connect(address="198.51.100.1")
        self.talk(b"XCLIENT ADDR=192.0.2.9 SESSION=first\r\n" + SIGN_IN)
        self.assertEqual(self.talk(b"XSIGNOUT second\r\n"), refusal)
        self.assertIsNotNone(self.protocol.user)

    def test_pop3_session_stays_open_if_xsignout_fails_on_a_database_error(self) -> None:
        self.protocol, self.transport = self.connect(address="198.51.100.1")
        self.talk(b"XCLIENT ADDR=192.0.2.9 SESSION=first\r\n" + SIGN_IN + b"DELE 1\r\n")
        self.patch(self.factory, "delete_detached", lambda *_: fail(DatabaseUnavailable("the database is away")))
        self.assertEqual(self.talk(b"XSIGNOUT first\r\n"), "-ERR [SYS/TEMP] the database is away\r\n")
        self.assertTrue(self.talk(b"STAT\r\n").startswith("+OK 2 "))


class SigningInTests(Pop3Case):
    def test_pop3_login_gets_a_temporary_error_during_a_database_outage(self) -> None:
        login = self.store.accounts.find_login_account
        self.patch(
            self.store.accounts, "find_login_account", lambda _: fail(DatabaseUnavailable("the database is away"))
        )
        self.assertTrue(self.talk(SIGN_IN).endswith("-ERR [SYS/TEMP] the database is away\r\n"))
        self.patch(self.store.accounts, "find_login_account", login)
        self.assertTrue(self.talk(SIGN_IN).endswith("+OK 3 messages\r\n"))

    def test_pop3_login_with_a_user_name_and_a_password_succeeds(self) -> None:
        self.assertEqual(self.transport.value(), b"+OK sora ready\r\n")
        self.assertEqual(self.talk(SIGN_IN), "+OK send PASS\r\n+OK 3 messages\r\n")
        self.assertEqual(self.talk(SIGN_IN), "-ERR you have signed in already\r\n" * 2)

    def test_pop3_auth_works_with_and_without_an_initial_response(self) -> None:
        self.assertEqual(self.talk(b"AUTH\r\n"), "+OK mechanisms follow\r\nPLAIN\r\nLOGIN\r\n.\r\n")
        self.assertEqual(self.talk(b"auth plain %b\r\n" % PLAIN), "+OK 3 messages\r\n")
        self.protocol, self.transport = self.connect()
        self.assertEqual(self.talk(b"AUTH LOGIN\r\n"), "+ VXNlcm5hbWU6\r\n")
        self.assertEqual(self.talk(b64encode(USER.encode()) + b"\r\n"), "+ UGFzc3dvcmQ6\r\n")
        self.assertEqual(self.talk(b64encode(PASSWORD.encode()) + b"\r\n"), "+OK 3 messages\r\n")

    def test_pop3_refuses_malformed_sasl_responses(self) -> None:
        for answer, text in (
            (b"*", "-ERR cancelled by the client\r\n"),
            (b"=", "-ERR the response is not base64\r\n"),
            (b"\xff\0", "-ERR the response is not base64\r\n"),
            (b"A" * 4_100, "-ERR the response is too long\r\n"),
            (b"A" * 40_000, "-ERR the response is too long\r\n"),
            (
                b64encode(b"\0a\0b\0c"),
                "-ERR the PLAIN message is malformed: expected three fields, separated by NUL\r\n",
            ),
            (b64encode(b"\0a\0b"), "-ERR [AUTH] the name or the password is wrong\r\n"),
        ):
            self.assertEqual(self.talk(b"AUTH PLAIN\r\n"), "+ \r\n")
            self.assertEqual(self.talk(answer + b"\r\n"), text)
        self.assertEqual(
            self.talk(b"AUTH PLAIN =\r\n"),
            "-ERR the PLAIN message is malformed: expected three fields, separated by NUL\r\n",
        )
        self.assertEqual(self.talk(b"AUTH NTLM\r\n"), "-ERR this authentication mechanism is not supported\r\n")
        self.assertRegex(self.talk(SIGN_IN), r"\r\n\+OK 3 messages\r\n\Z")

    def test_pop3_refuses_a_wrong_password_or_unknown_user_only_at_the_pass_command(self) -> None:
        for name in (USER, "nobody@example.org", "\udcff"):
            said = self.talk(b"USER %b\r\nPASS x\r\n" % name.encode("utf-8", "surrogateescape"))
            self.assertTrue(said.startswith("+OK send PASS\r\n-ERR "), said)
        self.assertEqual(
            self.talk(b"USER a\r\nPASS x\r\n"), "+OK send PASS\r\n-ERR [AUTH] the name or the password is wrong\r\n"
        )
        self.assertEqual(self.talk(b"PASS x\r\n"), "-ERR send USER before PASS\r\n")
        self.assertEqual(self.talk(b"STAT\r\n"), "-ERR sign in first\r\n")

    def test_pop3_refuses_every_login_command_without_tls(self) -> None:
        self.protocol, self.transport = self.connect(secure=False)
        self.assertNotRegex(self.talk(b"CAPA\r\n"), "SASL|USER\r\nSASL|STLS")
        for command in (b"USER a", b"PASS a", b"AUTH PLAIN", b"AUTH PLAIN " + PLAIN):
            self.assertEqual(self.talk(command + b"\r\n"), "-ERR signing in requires an encrypted connection (TLS)\r\n")
        self.assertEqual(
            self.talk(b"STLS\r\n"), "-ERR STLS is not available: TLS is already active, or not configured\r\n"
        )

    def test_data_pipelined_after_stls_closes_the_connection(self) -> None:
        certificates: Any = object()
        self.protocol.connection_limits.certificates = certificates
        for ahead in (b"USER a\r\n", b"U", b"x" * 40_000):
            self.protocol, self.transport = self.connect(secure=False)
            self.assertIn("\r\nSTLS\r\n", self.talk(b"CAPA\r\n"))
            said = self.talk(b"STLS\r\n" + ahead)
            self.assertEqual(said, "-ERR data was sent after STLS without waiting for its answer\r\n")
            self.assertTrue(self.transport.disconnecting)
            self.lose(self.protocol)

    def test_pop3_login_gets_a_temporary_error_if_the_inbox_cannot_be_opened(self) -> None:
        self.mailboxes.failing["open"] = DatabaseUnavailable("the database is away")
        self.assertRegex(self.talk(SIGN_IN), r"\r\n-ERR \[SYS/TEMP\] the database is away\r\n\Z")
        self.assertEqual(self.talk(b"STAT\r\n"), "-ERR sign in first\r\n")
        self.assertRegex(self.talk(SIGN_IN), r"\r\n\+OK 3 messages\r\n\Z")

    def test_pop3_limits_the_connections_per_account(self) -> None:
        self.talk(SIGN_IN)
        for wanted in ("+OK 3 messages", "-ERR [IN-USE] too many connections of this account"):
            self.protocol, self.transport = self.connect()
            self.assertEqual(self.talk(SIGN_IN).splitlines()[1], wanted)

    def test_pop3_lists_its_capabilities_and_languages(self) -> None:
        said = self.talk(b"CAPA\r\n")
        self.assertTrue(said.startswith("+OK ") and said.endswith("\r\n.\r\n"))
        for capability in ("USER", "SASL PLAIN LOGIN", "PIPELINING", "EXPIRE NEVER", "LOGIN-DELAY 0", "UTF8 USER"):
            self.assertIn(f"\r\n{capability}\r\n", said)
        self.assertEqual(self.talk(b"LANG\r\n"), "+OK languages follow\r\nen English\r\ni-default English\r\n.\r\n")
        self.assertEqual(self.talk(b"LANG en-GB\r\nLANG *\r\n")[:7], "+OK en ")
        self.assertEqual(
            self.talk(b"LANG de\r\n"),
            "-ERR this language is not supported; LANG without an argument lists the languages\r\n",
        )
        self.assertEqual(self.talk(b"UTF8\r\n")[:4], "+OK ")


class InboxTests(Pop3Case):
    def setUp(self) -> None:
        super().setUp()
        self.talk(SIGN_IN)

    def test_sizes_in_pop3_stat_and_list_match_the_retrieved_messages(self) -> None:
        sizes = [len(TRACE + raw) for raw in MAIL]
        self.assertEqual(self.talk(b"STAT\r\n"), f"+OK 3 {sum(sizes)}\r\n")
        lines = "".join(f"{number} {size}\r\n" for number, size in enumerate(sizes, 1))
        self.assertEqual(self.talk(b"LIST\r\n"), f"+OK sizes follow\r\n{lines}.\r\n")
        self.assertEqual(self.talk(b"LIST 2\r\n"), f"+OK 2 {sizes[1]}\r\n")
        sent = "Return-Path: <>\r\nSubject: 2\r\n\r\n..\r\n...two\r\n.\r\n"
        self.assertEqual(self.talk(b"RETR 2\r\n"), f"+OK {sizes[1]} octets\r\n{sent}")

    def test_pop3_session_answers_top_with_the_header_and_n_body_lines(self) -> None:
        header = "Return-Path: <>\r\nSubject: 3\r\n\r\n"
        for count, body in ((0, ""), (2, "1\r\n2\r\n"), (3, "1\r\n2\r\n3\r\n"), (999_999_999, "1\r\n2\r\n3\r\n")):
            said = self.talk(b"TOP 3 %d\r\n" % count)
            self.assertEqual(said, f"+OK top of message follows\r\n{header}{body}.\r\n")
        self.assertEqual(self.bodies.calls.count("read_bodies"), 3)

    def test_pop3_unique_ids_are_stable_across_sessions(self) -> None:
        first = self.talk(b"UIDL\r\n")
        validity = self.inbox.uid_validity
        self.assertEqual(first, f"+OK unique ids follow\r\n1 {validity}.1\r\n2 {validity}.2\r\n3 {validity}.3\r\n.\r\n")
        self.talk(b"DELE 1\r\nQUIT\r\n")
        self.protocol, self.transport = self.connect()
        self.talk(SIGN_IN)
        self.assertEqual(self.talk(b"UIDL 1\r\n"), f"+OK 1 {validity}.2\r\n")

    def test_pop3_answers_list_and_uidl_from_the_cache_while_the_inbox_is_unchanged(self) -> None:
        said = [self.talk(b"UIDL\r\n"), self.talk(b"LIST\r\n")]
        self.messages.calls.clear()
        for _ in range(2):
            self.lose(self.protocol)
            self.protocol, self.transport = self.connect()
            self.talk(SIGN_IN)
            self.assertEqual([self.talk(b"UIDL\r\n"), self.talk(b"LIST\r\n")], said)
        self.assertEqual(self.messages.calls, [])
        self.assertNotIn("\n2 ", self.talk(b"DELE 2\r\n") + self.talk(b"LIST\r\n") + self.talk(b"UIDL\r\n"))
        self.assertEqual([self.talk(b"RSET\r\n")[:3], self.talk(b"UIDL\r\n"), self.talk(b"LIST\r\n")], ["+OK", *said])
        self.deliver(MAIL[0])
        self.lose(self.protocol)
        self.protocol, self.transport = self.connect()
        self.talk(SIGN_IN)
        for command, before in zip((b"UIDL\r\n", b"LIST\r\n"), said, strict=True):
            self.assertEqual(self.talk(command).splitlines()[:-2], before.splitlines()[:-1])

    def test_imported_messages_keep_their_former_pop3_unique_ids(self) -> None:
        self.successResultOf(self.store.messages.set_foreign_unique_ids(self.inbox.id, {1: "0001abc", 3: "0003abc"}))
        self.protocol, self.transport = self.connect()
        self.talk(SIGN_IN)
        expected = f"+OK unique ids follow\r\n1 0001abc\r\n2 {self.inbox.uid_validity}.2\r\n3 0003abc\r\n.\r\n"
        self.assertEqual((self.talk(b"UIDL\r\n"), self.talk(b"UIDL 3\r\n")), (expected, "+OK 3 0003abc\r\n"))

    def test_pop3_answers_stat_and_uidl_without_reading_any_message(self) -> None:
        self.talk(b"STAT\r\nUIDL\r\nNOOP\r\nRSET\r\n")
        self.assertEqual((self.messages.calls, self.bodies.calls), ([], []))
        self.talk(b"RETR 2\r\n")
        self.assertEqual(self.messages.calls, ["locate_bodies"])
        self.assertEqual(self.bodies.calls.count("read_bodies"), 1)

    def test_pop3_needs_one_database_query_for_several_consecutive_retr_commands(self) -> None:
        self.deliver(*MAIL)
        self.protocol, self.transport = self.connect()
        self.talk(SIGN_IN)
        for number in range(1, 7):
            body = MAIL[(number - 1) % 3].replace(b"\n.", b"\n..").decode()
            self.assertTrue(self.talk(b"RETR %d\r\n" % number).endswith(f"{body}.\r\n"))
        self.assertEqual((self.messages.calls, self.bodies.calls.count("read_bodies")), (["locate_bodies"], 6))
        for number in range(1, 7):
            self.talk(b"TOP %d 0\r\n" % number)
        self.assertEqual(
            (self.messages.calls, self.bodies.calls.count("read_bodies")), (["locate_bodies", "fetch", "fetch"], 6)
        )

    def test_pop3_applies_deletions_in_one_batch_at_quit(self) -> None:
        self.assertEqual(self.talk(b"DELE 1\r\nDELE 3\r\n"), "+OK marked for deletion at QUIT\r\n" * 2)
        self.assertEqual(self.talk(b"DELE 1\r\nRETR 1\r\n"), "-ERR message 1 is deleted\r\n" * 2)
        self.assertEqual(self.talk(b"STAT\r\n"), f"+OK 1 {len(TRACE + MAIL[1])}\r\n")
        self.assertEqual(self.uids(), [1, 2, 3])
        self.assertEqual(self.talk(b"RSET\r\nDELE 2\r\nDELE 3\r\nQUIT\r\n").splitlines()[-1], "+OK 2 deleted, goodbye")
        self.assertTrue(self.transport.disconnecting)
        self.assertEqual(self.uids(), [1])
        self.assertEqual(self.messages.calls.count("remove"), 1)

    def test_pop3_deletes_nothing_without_quit(self) -> None:
        self.talk(b"DELE 1\r\n")
        self.lose(self.protocol)
        self.assertEqual(self.uids(), [1, 2, 3])

    def test_pop3_deletes_messages_even_if_the_client_disconnects_after_quit(self) -> None:
        self.messages.holding.add("remove")
        self.talk(b"DELE 1\r\nQUIT\r\n")
        self.lose(self.protocol)
        drained = self.factory.drain()
        self.assertNoResult(drained)
        self.messages.release()
        self.successResultOf(drained)
        self.assertEqual(self.uids(), [2, 3])

    def test_pop3_quit_gets_a_temporary_error_if_deleting_messages_fails(self) -> None:
        self.messages.failing["remove"] = CommitUnknown("no answer")
        said = self.talk(b"DELE 1\r\nQUIT\r\n").splitlines()[-1]
        self.assertEqual(said, "-ERR [SYS/TEMP] the messages could not be deleted")
        self.assertTrue(self.transport.disconnecting)

    def test_pop3_session_tolerates_a_concurrent_expunge_and_delivery(self) -> None:
        actor = Actor(self.account, USER, "imap", "s")
        self.deliver(b"Subject: 4\r\n\r\n")
        self.successResultOf(self.store.messages.remove(self.inbox.id, [1], actor))
        self.assertEqual(self.talk(b"RETR 1\r\n"), "-ERR message 1 has been deleted by another program\r\n")
        self.assertEqual(self.talk(b"DELE 1\r\nDELE 2\r\n"), "+OK marked for deletion at QUIT\r\n" * 2)
        self.assertEqual(self.talk(b"LIST\r\n"), f"+OK sizes follow\r\n3 {len(TRACE + MAIL[2])}\r\n.\r\n")
        self.assertEqual(self.talk(b"QUIT\r\n"), "+OK 1 deleted, goodbye\r\n")
        self.assertEqual(self.uids(), [3, 4])

    def test_imap_deleted_flag_does_not_hide_a_message_from_pop3(self) -> None:
        change = FlagChange((2,), FlagChangeMode.ADD, DELETED, ())
        self.successResultOf(self.store.messages.store_flags(self.inbox.id, [change]))
        self.protocol, self.transport = self.connect()
        self.assertTrue(self.talk(SIGN_IN).endswith("+OK 3 messages\r\n"))
        self.talk(b"DELE 1\r\nQUIT\r\n")
        self.assertEqual(self.uids(), [2, 3])

    def test_pop3_gives_a_temporary_error_for_unreadable_mail(self) -> None:
        self.messages.failing["locate_bodies"] = DatabaseUnavailable("the database is away")
        self.assertEqual(self.talk(b"RETR 1\r\n"), "-ERR [SYS/TEMP] the database is away\r\n")
        self.bodies.failing["read_bodies"] = BodyUnavailable("the store is away")
        self.assertEqual(self.talk(b"TOP 1 1\r\n"), "-ERR [SYS/TEMP] the store is away\r\n")
        self.assertEqual(self.talk(b"RETR 1\r\n")[:4], "+OK ")


class MemoryTests(Pop3Case):
    """Bodies that are in memory, or are read before they are asked for."""

    def reader(self) -> CachedBodyReader:
        return CachedBodyReader(self.store.bodies, MemoryObjects(self.clock), clock=self.clock)

    def setUp(self) -> None:
        super().setUp()
        # Unusual line ends, dots, an empty message, and a message larger than one write.
        self.mail = (*MAIL, b"a\n.\n\r.\n.b", b"", b".", b"S: 7\r\n\r\n" + b"x\r\n.\r\n" * (AT_ONCE_MAX // 6 + 1))
        self.deliver(*self.mail[len(MAIL) :])
        self.protocol, self.transport = self.connect()
        self.talk(SIGN_IN)

    def expected(self, number: int) -> str:
        message = TRACE + self.mail[number - 1]
        return f"+OK {len(message)} octets\r\n{b''.join(stuff_dots(message)).decode()}"

    def test_pop3_retr_returns_the_same_octets_whether_or_not_the_message_is_cached(self) -> None:
        for _ in range(2):
            for number in range(1, len(self.mail) + 1):
                self.assertEqual(self.talk(b"RETR %d\r\n" % number), self.expected(number))
        retrieved = b"".join(b"retr %d\r\n" % number for number in range(1, len(self.mail) + 1))
        self.assertEqual(self.talk(retrieved), "".join(map(self.expected, range(1, len(self.mail) + 1))))

    def test_pop3_retr_prefetches_the_following_messages(self) -> None:
        self.talk(b"RETR 1\r\nRETR 2\r\n")
        self.assertEqual((self.messages.calls, self.bodies.calls.count("read_bodies")), (["locate_bodies"], 2))
        self.messages.failing["locate_bodies"] = self.bodies.failing["read_bodies"] = DatabaseUnavailable("away")
        for number in (3, 4):
            self.assertEqual(self.talk(b"RETR %d\r\n" % number), self.expected(number))

    def test_pop3_keeps_prefetching_while_the_client_retrieves_messages_in_order(self) -> None:
        self.deliver(*[b"Subject: %d\r\n\r\n" % number for number in range(8, 23)])
        self.protocol, self.transport = self.connect()
        self.talk(SIGN_IN + b"RETR 7\r\nRETR 8\r\nRETR 9\r\nRETR 10\r\nRETR 11\r\nRETR 12\r\n")
        self.messages.failing["locate_bodies"] = self.bodies.failing["read_bodies"] = DatabaseUnavailable("away")
        for number in range(13, 23):
            self.assertTrue(self.talk(b"RETR %d\r\n" % number).startswith("+OK"), number)

    def test_pop3_command_split_across_packets_is_reassembled(self) -> None:
        self.talk(b"RETR 1\r\n")
        self.assertEqual(self.talk(b"RE"), "")
        self.assertEqual(self.talk(b"TR 2\r\n"), self.expected(2))
        self.talk(b"NO")
        self.assertEqual(self.talk(b"NOOP\r\n"), "-ERR unknown command NONOOP\r\n")
        self.talk(b"NOOP\r")
        self.assertEqual(self.talk(b"\n"), "+OK done\r\n")
        self.assertEqual(self.talk(b"NOOP\r\n"), "+OK done\r\n")

    def test_pop3_retr_after_dele_is_refused_even_if_the_message_is_cached(self) -> None:
        self.talk(b"RETR 1\r\n")
        self.assertEqual(self.talk(b"DELE 2\r\nRETR 2\r\nRETR 3\r\n").splitlines()[1], "-ERR message 2 is deleted")


class EndingTests(Pop3Case):
    def test_pop3_ends_the_session_after_too_many_unknown_commands(self) -> None:
        said = self.talk(b"EHLO\r\n" * 100)
        self.assertEqual(said.count("-ERR unknown command EHLO\r\n"), limits.BAD_COMMANDS_MAX)
        self.assertTrue(said.endswith("-ERR too many errors\r\n"))

    def test_overlong_pop3_line_gets_err(self) -> None:
        self.assertEqual(self.talk(b"x" * 100_000 + b"\r\nCAPA\r\n")[:27], "-ERR the line is too long\r\n")

    def test_pop3_sends_a_temporary_error_at_server_shutdown(self) -> None:
        stopped = self.factory.drain()
        self.assertTrue(self.transport.value().endswith(b"-ERR [SYS/TEMP] shutting down\r\n"))
        self.lose(self.protocol)
        self.successResultOf(stopped)

    def test_pop3_idle_timeout_sends_an_error_only_before_login(self) -> None:
        self.transport.clear()
        self.clock.pump([1.0] * 62)
        self.assertEqual(self.transport.value(), b"-ERR idle for too long\r\n")
        self.protocol, self.transport = self.connect()
        self.talk(SIGN_IN + b"DELE 1\r\n")
        self.transport.clear()
        self.clock.pump([60.0] * 30)
        self.assertFalse(self.transport.disconnecting)
        self.clock.pump([60.0] * 2)
        self.assertEqual((self.transport.value(), self.transport.disconnecting), (b"", True))
        self.assertEqual(self.uids(), [1, 2, 3])

    def test_pop3_connection_over_the_limit_gets_a_temporary_error(self) -> None:
        connections = [self.connect() for _ in range(4)]
        self.assertEqual(connections[-1][1].value(), b"-ERR [SYS/TEMP] too many connections\r\n")


class LockingTests(Pop3Case):
    def setUp(self) -> None:
        self.locks = Locks()
        super().setUp()

    def test_second_pop3_session_is_refused_while_the_inbox_is_locked(self) -> None:
        first, _ = self.protocol, self.talk(SIGN_IN)
        self.protocol, self.transport = self.connect()
        refused = "+OK send PASS\r\n-ERR [IN-USE] another session is using the inbox\r\n"
        self.assertEqual(self.talk(SIGN_IN), refused)
        self.lose(first)
        self.assertTrue(self.talk(SIGN_IN).endswith("+OK 3 messages\r\n"))
        self.talk(b"DELE 1\r\nQUIT\r\n")
        self.protocol, self.transport = self.connect()
        self.assertTrue(self.talk(SIGN_IN).endswith("+OK 2 messages\r\n"))

    def test_pop3_server_records_a_metric_when_it_grants_or_refuses_the_inbox_lock(self) -> None:
        name, which = "sora_mailbox_lock_duration_seconds", {"protocol": "pop3", "lock_type": "write"}
        for result in ("success", "refused"):
            before = read_metric(name, **which, result=result)
            self.talk(SIGN_IN)
            self.assertEqual(read_metric(name, **which, result=result) - before, 1, result)
            self.protocol, self.transport = self.connect()

    def test_pop3_releases_its_lock_if_the_inbox_cannot_be_opened(self) -> None:
        self.mailboxes.failing["open"] = DatabaseUnavailable("the database is away")
        self.assertTrue(self.talk(SIGN_IN).endswith("-ERR [SYS/TEMP] the database is away\r\n"))
        self.assertTrue(self.talk(SIGN_IN).endswith("+OK 3 messages\r\n"))


class KeepingTests(Pop3Case):
    keeps = True

    def test_pop3_dele_can_be_configured_to_hide_mail_from_pop3_instead_of_deleting_it(self) -> None:
        self.talk(SIGN_IN)
        self.assertTrue(self.talk(b"DELE 1\r\nQUIT\r\n").endswith("+OK 1 deleted, goodbye\r\n"))
        self.assertEqual(self.uids(), [1, 2, 3])
        opened = self.successResultOf(self.store.mailboxes.open(self.account, "INBOX", claim_recent=False))
        self.assertEqual(opened.columns.keywords, {1: (DELETED_KEYWORD,)})
        self.protocol, self.transport = self.connect()
        self.assertTrue(self.talk(SIGN_IN).endswith("+OK 2 messages\r\n"))
        sizes = [len(TRACE + raw) for raw in MAIL[1:]]
        self.assertEqual(self.talk(b"STAT\r\n"), f"+OK 2 {sum(sizes)}\r\n")
        self.assertEqual(self.talk(b"LIST\r\n"), f"+OK sizes follow\r\n1 {sizes[0]}\r\n2 {sizes[1]}\r\n.\r\n")
        (row,) = self.successResultOf(self.store.messages.fetch(self.inbox.id, [2], FetchWant.SIZE))
        self.assertEqual(row.size, sizes[0])
