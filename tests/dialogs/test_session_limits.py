"""Limits of one session (cases L4 and L12): search contexts, reads for CATENATE, and time on the reactor."""

from collections.abc import AsyncIterator
from typing import Any

from twisted.trial import unittest

from sora.core import limits
from sora.mail.reading.message_reader import MessageReader
from sora.servers.imap import search_contexts
from tests.dialogs.world import MemoryDialogServer
from tests.property import bytes_kept


class SessionLimitTests(unittest.TestCase):
    """A client that has selected a mailbox of four messages."""

    async def setUp(self) -> None:
        self.world = MemoryDialogServer(bytes_kept.SCENE)
        await self.world.set_up()
        self.world.factory = self.world.imap()
        self.client = await bytes_kept.signed_in(self.world)
        for number in range(4):
            await bytes_kept.append(self.client, b"Subject: %d\r\n\r\n%b\r\n" % (number, b"x" * 500))

    # Covers L4 of docs/develop/test-cases.md.
    async def test_imap_search_answers_noupdate_if_the_session_would_track_too_many_messages(self) -> None:
        self.patch(search_contexts, "IMAP_CONTEXT_MESSAGES_MAX", 7)
        for found, followed in ((b"1:3", True), (b"1:4", True), (b"1", False)):
            *refused, answer = await self.client.ok(b"SEARCH RETURN (UPDATE COUNT) " + found)
            self.assertIn(b" COUNT ", answer)
            self.assertEqual([line[:14] for line in refused], [] if followed else [b"* NO [NOUPDATE"])

    # Covers L4 of docs/develop/test-cases.md.
    async def test_imap_catenate_stops_reading_at_the_size_limit(self) -> None:
        read: list[int] = []
        pages = MessageReader.read_pages

        def counted(reader: MessageReader, mailbox: Any, uids: Any, want: Any) -> AsyncIterator[Any]:
            read.extend(uids)
            return pages(reader, mailbox, uids, want)

        self.patch(MessageReader, "read_pages", counted)
        self.world.factory.services.append_limit = 1_000  # type: ignore[union-attr]
        urls = b" ".join(b"URL /INBOX/;UID=%d" % uid for uid in (1, 2, 3, 4))
        *_, answer = await self.client.command(b"APPEND INBOX CATENATE (" + urls + b")")
        self.assertTrue(answer.startswith(b"NO [TOOBIG] "), answer)
        self.assertEqual(read, [1, 2])

    # Covers L12 of docs/develop/test-cases.md.
    async def test_imap_fetch_of_many_body_sections_does_not_block_the_event_loop(self) -> None:
        data = b"Content-Transfer-Encoding: base64\r\n\r\n" + b"eHh4eHh4eHh4eHh4eHh4\r\n" * 100_000
        await bytes_kept.append(self.client, data)
        turns: list[float] = []
        turn = self.world.wheel.yield_to_reactor
        self.patch(limits, "TURN_TIME_MAX", -1.0)
        self.patch(self.world.wheel, "yield_to_reactor", lambda: turns.append(0) or turn())
        items = b" ".join(b"BINARY.PEEK[1]<%d.1>" % number for number in range(20))
        await self.client.ok(b"UID FETCH 5 (" + items + b")")
        self.assertGreaterEqual(len(turns), 20)

    async def test_more_pipelined_commands_than_a_framer_returns_at_once_are_all_answered(self) -> None:
        count = 3 * limits.FRAMED_EVENTS_MAX
        for first in (b"NOOP\r\n", b"IDLE\r\nDONE\r\n"):
            await self.client.command(first + b"".join(b"p%d NOOP\r\n" % at for at in range(count)) + b"last NOOP")
            tags = [(await self.client.answer()).split()[0] for _ in range(count + 1)]
            self.assertEqual(tags, [*(b"p%d" % at for at in range(count)), b"last"])
