"""L12: reading, flagging, moving and emptying a very large mailbox does not block other clients."""

import math
import os
import socket

from twisted.internet.threads import deferToThread

from sora.core import limits
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from tests.cost.work import IS_BENCHMARK
from tests.integration.serving import HOST, PASSWORD, PASSWORD_HASH, RunningServer, ServiceTests
from tests.integration.turns import TurnMeter
from tests.support.long import long_test

MESSAGES = int(os.environ.get("SORA_LARGE_MESSAGES", "50000"))
TURN_MAX = 0.05 if IS_BENCHMARK else 20_000
"""Seconds of processor time, or lines of sora, that a turn of the reactor may take."""
ATTEMPTS = 3 if IS_BENCHMARK else 1
"""The host of a virtual machine sometimes stops it for 100 ms, which counts as processor time. A command that blocks
does so in each attempt."""
ADD_BODY = """
INSERT INTO bodies (id, scope, hash, size, object_key, stored, thread, envelope, structure, body, subject, base_subject,
                    sort_from, sort_to, sort_cc, display_from, display_to, preview)
OVERRIDING SYSTEM VALUE
VALUES (1, 'global', sha256('x'), 5, 'x', true, 1, '()', '()', '()', '', '', '', '', '', '', '', '');
INSERT INTO body_texts (body_id, complete, fields, header_text, body_text) VALUES (1, true, '{}', '', '')
"""
FILL = """
INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, trace)
SELECT b.id, n, 1, 2, n, 1, now(), 5, 0, '' FROM mailboxes AS b, generate_series(1, %(count)s) AS n
 WHERE b.name = 'INBOX' AND b.account_id = %(account)s;
UPDATE mailboxes SET uid_next = %(count)s + 1, highest_modseq = 2, messages = %(count)s, unseen = %(count)s,
       recent = %(count)s, size = 5 * %(count)s WHERE name = 'INBOX' AND account_id = %(account)s
"""
COMMANDS = (
    "SELECT INBOX",
    "UNSELECT",
    "SELECT INBOX",
    "FETCH 1:* (UID FLAGS)",
    "FETCH 1:* (UID INTERNALDATE RFC822.SIZE)",
    "UID SEARCH UNSEEN",
    "UID SEARCH SUBJECT x",
    "STORE 1:* +FLAGS (\\Seen)",
    "STORE 1:* +FLAGS.SILENT (\\Deleted)",
    "COPY 1:* Sent",
    "EXPUNGE",
    "SELECT Sent",
    "UID MOVE 1:* INBOX",
    "NOOP",
)


class BulkImapClient:
    """A minimal IMAP client that returns raw responses."""

    def __init__(self, answers: RunningServer, address: str) -> None:
        self.socket = socket.create_connection((HOST, answers.ports["imap"]), 120)
        self.tags = 0
        self.run_command(f'LOGIN {address} "{PASSWORD}"')

    def run_command(self, command: str) -> bytes:
        """Run a command, which must succeed, and return its responses."""
        self.tags += 1
        tag = b"t%d " % self.tags
        self.socket.sendall(tag + command.encode() + b"\r\n")
        pieces, tail = [], b""
        while tag not in tail:
            data = self.socket.recv(1 << 20)
            assert data, "the server hung up"
            pieces.append(data)
            tail = tail[-20:] + data
        responses = b"".join(pieces)
        assert tag + b"OK" in responses, responses[-200:]
        return responses


class LargeMailboxTests(ServiceTests):
    """A user with a very large mailbox must not delay other users."""

    timeout = 1_200

    # Covers L12 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_commands_on_a_huge_mailbox_do_not_block_the_event_loop(self) -> None:
        if not IS_BENCHMARK:
            # Commands pause wherever they look at the clock, so that a faster machine has the same turns.
            self.patch(limits, "TURN_TIME_MAX", -1.0)
        self.load_rows(ADD_BODY)
        _, answers = await self.serve()
        shortest = dict.fromkeys(COMMANDS, math.inf)
        for attempt in range(ATTEMPTS):
            longest = await self.measure_commands(answers, f"large{attempt}@example.org")
            shortest = {command: min(work, longest[command]) for command, work in shortest.items()}
            if max(shortest.values()) <= TURN_MAX:
                break
        if "SORA_LARGE_MESSAGES" in os.environ:
            for command, work in shortest.items():
                print(f"{command:45}", f"{work * 1000:7.1f} ms" if IS_BENCHMARK else f"{work:9,} lines")  # noqa: T201
        self.assertEqual({command for command, work in shortest.items() if work > TURN_MAX}, set(), shortest)

    async def measure_commands(self, answers: RunningServer, address: str) -> dict[str, float]:
        """Run the commands in a new account, check their results, and return the longest turn of each."""
        account = await self.store.accounts.create(address, PASSWORD_HASH, DEFAULT_MAILBOXES)
        self.load_rows(FILL, {"count": MESSAGES, "account": account})
        client = await deferToThread(BulkImapClient, answers, address)
        self.addCleanup(client.socket.close)
        turns = TurnMeter()
        turns.start()
        longest = dict.fromkeys(COMMANDS, 0.0)
        responses = {}
        try:
            for command in COMMANDS:
                turns.take()
                responses[command] = await deferToThread(client.run_command, command)
                # The turn in which the last answer was written has ended by now.
                await self.pause(0)
                await self.pause(0)
                longest[command] = turns.take()
        finally:
            turns.stop()
        self.assertEqual(responses["EXPUNGE"].count(b" EXPUNGE\r\n"), MESSAGES)
        self.assertEqual(responses["UID MOVE 1:* INBOX"].count(b" EXPUNGE\r\n"), MESSAGES)
        self.assertEqual(responses["STORE 1:* +FLAGS (\\Seen)"].count(b" FETCH "), MESSAGES)
        self.assertEqual(responses["UID SEARCH UNSEEN"].count(b" "), MESSAGES + 4)
        counts = "SELECT messages, unseen FROM mailboxes WHERE name = 'INBOX' AND account_id = %s"
        self.assertEqual(self.sql(counts, (account,)), [(MESSAGES, 0)])
        self.assertEqual(await self.store.checks.find_contradictions(), [])
        return longest
