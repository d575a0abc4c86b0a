"""The fast path, which answers a command synchronously, gives the same response as the general path."""

from typing import Any

from blake3 import blake3
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.servers.imap import dispatch
from sora.servers.imap.table import COMMANDS
from tests.dialogs.connections import MemoryClient
from tests.dialogs.script import Account, Dialog
from tests.dialogs.world import MemoryDialogServer

MAIL = b"Subject: x\r\n\r\nx\r\n"
QUICK_COMMANDS = (
    b"NOOP",
    b"CHECK",
    b"STATUS INBOX (MESSAGES UNSEEN UIDNEXT UIDVALIDITY MAILBOXID APPENDLIMIT)",
    b"FETCH 1:* (UID FLAGS)",
    b"UID FETCH 1:9 FLAGS",
    b"UID FETCH 7 FLAGS",
    b"FETCH 2 (FLAGS INTERNALDATE RFC822.SIZE ENVELOPE BODYSTRUCTURE)",
    b"FETCH 2 (UID BODY.PEEK[HEADER])",
    b"FETCH 1 (UID BODY.PEEK[] RFC822.SIZE)",
    b"SELECT INBOX",
    b"EXAMINE INBOX",
)
OTHER_COMMANDS = (
    b"STATUS Nowhere (MESSAGES)",
    b"STATUS INBOX (NOTHING)",
    b"FETCH 3 FLAGS",
    b"FETCH 1 (FLAGS MODSEQ)",
    b"FETCH 1 BODY[]",
    b"SEARCH ALL",
    b"SELECT Nowhere",
    b"SELECT INBOX (CONDSTORE)",
    b"SELECT INBOX (QRESYNC (1 1))",
)


class QuickCommandTests(unittest.SynchronousTestCase):
    def wait(self, work: Any) -> Any:
        """Return the result of a coroutine that finishes without waiting."""
        return self.successResultOf(Deferred.fromCoroutine(work))

    def setUp(self) -> None:
        self.world = MemoryDialogServer(Dialog("at once", [Account("anna@example.org", "tide", [])], {}, (), []))
        self.wait(self.world.set_up())
        self.world.store.mailboxes.make_unchanged_check = lambda *_: lambda _: True
        self.world.reader.find_in_memory = {blake3(MAIL).digest(): MAIL}.get
        self.client = MemoryClient(self.world.imap(), self.world.clock)
        self.send_command(b"LOGIN anna@example.org tide")
        for _ in range(2):
            self.send_command(b"APPEND INBOX {%d+}\r\n%b" % (len(MAIL), MAIL))

    def send_command(self, command: bytes) -> bytes:
        """Send a command and return the response."""
        before = len(self.client.rest())
        self.wait(self.client.send(b"c " + command + b"\r\n"))
        return self.client.rest()[before:]

    def answer_on_fast_path(self, command: bytes) -> bytes | None:
        """Return the response of the fast path, or None if it does not handle the command."""
        answer: bytes | None = self.client._transport.server.answer_quick_command(b"c " + command + b"\r\n")
        return answer

    def test_imap_fast_path_gives_the_same_response_as_the_general_path(self) -> None:
        self.send_command(b"SELECT INBOX")
        with_it = COMMANDS.quick_rows
        for command in QUICK_COMMANDS:
            self.patch(COMMANDS, "quick_rows", {})
            answers = {self.send_command(command) for _ in range(3)}
            self.patch(COMMANDS, "quick_rows", with_it)
            self.assertEqual(answers, {self.answer_on_fast_path(command)}, command)

    def test_imap_select_gets_the_same_response_on_the_fast_path_as_on_the_normal_path(self) -> None:
        self.send_command(b"SELECT INBOX")
        answer = self.send_command(b"SELECT INBOX")
        self.send_command(b"UNSELECT")
        closed, rest = answer.split(b"\r\n", 1)
        self.assertIn(b"[CLOSED]", closed)
        self.assertEqual(self.answer_on_fast_path(b"SELECT INBOX"), rest)
        self.assertIn(b"c OK", self.send_command(b"STORE 1 +FLAGS (\\Seen)"))

    def test_imap_fast_path_declines_commands_that_could_block_or_fail(self) -> None:
        self.assertIsNone(self.answer_on_fast_path(b"CHECK"))
        self.send_command(b"SELECT INBOX")
        for command in OTHER_COMMANDS:
            self.assertIsNone(self.answer_on_fast_path(command), command)
        self.send_command(b"ENABLE CONDSTORE")
        for command in QUICK_COMMANDS:
            self.assertIsNone(self.answer_on_fast_path(command), command)

    def test_imap_response_is_sent_before_metrics_are_updated(self) -> None:
        left: list[bytes] = []
        self.patch(dispatch, "_count_command", lambda *_: left.append(self.client.rest()[-30:]))
        self.send_command(b"CAPABILITY")
        self.assertIn(b"c OK", left[0])
