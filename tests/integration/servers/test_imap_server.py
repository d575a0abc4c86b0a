"""Tests of promises A1, A5, D9, L1, L4, L6 and P10 through the IMAP server."""

import contextlib
from base64 import b64encode

from twisted.internet import reactor
from twisted.trial import unittest

from sora.core import limits
from sora.core.errors import DatabaseUnavailable, SoraError
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.reading.message_reader import MessageReader
from sora.protocols.imap.framer import ImapCommandLine, ImapFramer
from sora.protocols.lmtp.commands import LmtpCommandRefused, parse_command
from tests.cost.work import limit_work
from tests.dialogs.world import MemoryDialogServer, TcpDialogServer
from tests.integration.database import DatabaseTests
from tests.property import bytes_kept
from tests.property.imap_client import ImapClient
from tests.unit.protocols.imap.command_parser import parse as parse_imap

CPU_TIME_MAX = 1.0
"""Seconds of processor time that a hostile request may cost in a benchmark."""
NEEDLES = (
    (b"(a+)+$", b"* SEARCH 1"),
    (b".*", b"* SEARCH 1"),
    (b"[x]", b"* SEARCH 1"),
    (b"^", b"* SEARCH"),
    (b"%", b"* SEARCH"),
    (b"a_", b"* SEARCH"),
    (b"(" + b"a*" * 400 + b")*b", b"* SEARCH"),
    (b"(a|a)*" * 100, b"* SEARCH"),
    (b"b" + b"a" * 900, b"* SEARCH"),
)
"""Search strings and the expected result for two messages."""


class ImapServerTests(unittest.TestCase):
    """A server and its clients."""

    async def make_server(self) -> MemoryDialogServer:
        """Return a server with one account."""
        world = MemoryDialogServer(bytes_kept.SCENE)
        await world.set_up()
        world.factory = world.imap()
        return world

    async def connect_unauthenticated(self, world: MemoryDialogServer) -> ImapClient:
        """Return a client that has only been greeted."""
        client = ImapClient(await world.connect())
        await client.answer()
        return client

    # ------------------------------------------------------------ A1, A5

    # Covers A1 of docs/develop/test-cases.md.
    async def test_all_login_failures_get_the_same_response(self) -> None:
        world = await self.make_server()
        client = await self.connect_unauthenticated(world)
        said = set()
        for who in (
            b"demo@example.org wrong",
            b"nobody@example.org secret",
            b"nonsense secret",
            b'demo@example.org ""',
        ):
            said.update(await client.command(b"LOGIN " + who))
        self.assertEqual(len(said), 1, said)
        self.assertTrue(said.pop().startswith(b"NO [AUTHENTICATIONFAILED] "))

    # Covers A5 of docs/develop/test-cases.md.
    async def test_failed_sasl_exchange_does_not_affect_other_connections(self) -> None:
        world = await self.make_server()
        connection = await world.connect()
        failing = ImapClient(connection)
        await failing.answer()
        good = await self.connect_unauthenticated(world)
        right = b64encode(b"\0demo@example.org\0secret")
        for line in (b"*", b"!!!!", b"", b64encode(b"no nul"), b64encode(b"\0\0"), b64encode(b"\xff\0\xff\0\xff")):
            await connection.send(b"x AUTHENTICATE PLAIN\r\n")
            self.assertTrue((await failing.answer()).startswith(b"+ "))
            await connection.send(line + b"\r\n")
            self.assertRegex(await failing.answer(), rb"\Ax (BAD|NO) ")
        await good.ok(b"AUTHENTICATE PLAIN " + right)
        await good.ok(b"SELECT INBOX")
        await failing.ok(b"AUTHENTICATE PLAIN " + right)

    # ------------------------------------------------------------ D9, P10

    # Covers D9, U5 of docs/develop/test-cases.md.
    async def test_fetch_skips_unreadable_message_and_returns_the_others(self) -> None:
        world = await self.make_server()
        client = await bytes_kept.signed_in(world)
        for number in range(3):
            await bytes_kept.append(client, b"Subject: %d\r\n\r\ntext %d\r\n" % (number, number))
        objects = world.appender._objects
        for upload in (await world.store.bodies.claim_uploads(10, 60.0))[1:2]:
            await world.store.bodies.record_uploads([upload.ref.id])
        objects.is_unavailable = True
        reader = CachedBodyReader(world.store.bodies, objects, clock=world.clock, memory_max=0)
        world.factory.services.reader = MessageReader(world.store.messages, reader)
        *untagged, tagged = await client.command(b"FETCH 1:3 BODY.PEEK[TEXT]")
        self.assertEqual([line.split(b"\r\n")[1] for line in untagged], [b"text 0", b"text 2"])
        self.assertTrue(tagged.startswith(b"NO [UNAVAILABLE] "), tagged)
        # What needs no body still works: flags, envelope, header, search.
        self.assertEqual(len(await client.ok(b"FETCH 1:3 (FLAGS ENVELOPE RFC822.SIZE BODY.PEEK[HEADER])")), 3)
        self.assertEqual(await client.ok(b"SEARCH SUBJECT 1"), [b"* SEARCH 2"])

    # Covers P10 of docs/develop/test-cases.md.
    async def test_imap_answers_unavailable_during_a_database_outage_and_the_session_survives(self) -> None:
        world = await self.make_server()
        client = await bytes_kept.signed_in(world)

        def fail_as_unavailable(*_: object, **__: object) -> None:
            raise DatabaseUnavailable("no database server answers")

        store = world.store
        calls = ((store.mailboxes, "find"), (store.messages, "insert"))
        with_database = [getattr(owner, name) for owner, name in calls]
        for owner, name in calls:
            self.patch(owner, name, fail_as_unavailable)
        self.patch(store.mailboxes, "find_cached_row", lambda *_: None)
        for command in (b"STATUS INBOX (MESSAGES)", b"APPEND INBOX {2+}\r\nhi"):
            (answer,) = await client.command(command)
            self.assertTrue(answer.startswith(b"NO [UNAVAILABLE] "), answer)
        for (owner, name), call in zip(calls, with_database, strict=True):
            self.patch(owner, name, call)
        await client.ok(b"STATUS INBOX (MESSAGES)")

    # ------------------------------------------------------------ L1

    # Covers L1 of docs/develop/test-cases.md.
    async def test_server_buffers_only_a_limited_amount_of_input_before_login(self) -> None:
        world = await self.make_server()
        for flood in (
            [b"a LOGIN"] + [b" {4000+}\r\n" + b"x" * 4_000] * 50,
            [b"a LOGIN {4000}\r\n"] + [b"y" * 3_000] * 50,
            [b"a AUTHENTICATE PLAIN\r\n"] + [b"z" * 3_000] * 50,
            [b"a ID (" + b'"k" "v" ' * 900] * 50,
        ):
            before = set(world.factory.connections)
            await world.connect()
            (session,) = world.factory.connections - before
            most = 0
            for piece in flood:
                session.transport.deliver(piece)
                waiting = sum(len(part) for event in session._events for part in getattr(event, "parts", ()))
                most = max(most, session.framer.held_octets + waiting)
            self.assertGreater(most, 2_000, "nothing was held at all")
            self.assertLessEqual(most, limits.UNAUTHENTICATED_HELD_MAX, flood[0])

    # Covers L1 of docs/develop/test-cases.md.
    async def test_imap_connection_is_closed_if_the_client_does_not_log_in_within_a_minute(self) -> None:
        world = await self.make_server()
        for idle in (b"", b"a LOGIN {10}\r\n", b"a AUTHENTICATE PLAIN\r\n", b"a NOOP\r\n"):
            client = await world.connect()
            world.advance(limits.UNAUTHENTICATED_TIME_MAX / 2)
            if idle:
                await client.send(idle)
            world.advance(limits.UNAUTHENTICATED_TIME_MAX / 2 - 2)
            self.assertFalse(await client.closed(), idle)
            world.advance(4)
            self.assertTrue(await client.closed(), idle)

    # ------------------------------------------------------------ L4

    # Covers L4 of docs/develop/test-cases.md.
    async def test_imap_server_refuses_oversized_arguments_and_keeps_the_session_open(self) -> None:
        world = await self.make_server()
        client = await bytes_kept.signed_in(world)
        await bytes_kept.append(client, b"Subject: x\r\n\r\n")
        many = b" ".join([b"x"] * (limits.IMAP_LIST_ITEMS_MAX + 1))
        deep = limits.IMAP_NESTING_MAX + 1
        for place in (
            b"SEARCH " + b"(" * deep + b"ALL" + b")" * deep,
            b"SEARCH " + b"NOT " * deep + b"ALL",
            b"SEARCH " + b"ALL " * limits.IMAP_SEARCH_KEYS_MAX + b"ALL",
            b"SEARCH RETURN (" + b" ".join([b"MIN"] * 17) + b") ALL",
            b"SEARCH UID " + b"1," * limits.IMAP_SET_RANGES_MAX + b"1",
            b"FETCH 1 (" + many.replace(b"x", b"UID") + b")",
            b"FETCH 1 BODY.PEEK[HEADER.FIELDS (" + many + b")]",
            b"FETCH 1 BODY.PEEK[" + b".".join([b"1"] * (limits.MIME_DEPTH_MAX + 1)) + b"]",
            b"FETCH " + b"1," * limits.IMAP_SET_RANGES_MAX + b"1 UID",
            b"STORE 1 +FLAGS (" + many + b")",
            b"STORE 1 +FLAGS " + many,
            b"STORE 1 +FLAGS (" + b" ".join(b"k%d" % n for n in range(limits.KEYWORDS_PER_MESSAGE_MAX + 1)) + b")",
            b'LIST "" (' + b" ".join([b"a"] * 33) + b")",
            b'LIST "" ' + b"%" * (limits.IMAP_PATTERN_MAX + 1),
            b"LIST " + b"r" * (limits.IMAP_PATTERN_MAX + 1) + b" *",
            b'LIST "" * RETURN (' + b" ".join([b"CHILDREN"] * 17) + b")",
            b"STATUS INBOX (" + many.replace(b"x", b"UIDNEXT") + b")",
            b"CREATE " + b"/".join([b"a"] * (limits.MAILBOX_DEPTH_MAX + 1)),
            b"CREATE " + b"a" * (limits.MAILBOX_NAME_MAX + 1),
            b"CREATE a (USE (" + b" ".join([b"\\Sent"] * 17) + b"))",
            b"SELECT INBOX (" + b" ".join([b"CONDSTORE"] * 9) + b")",
            b"ENABLE " + many,
            b"ID (" + b" ".join([b'"a" "b"'] * 31) + b")",
        ):
            with limit_work(place[:60], lines=80_000, seconds=CPU_TIME_MAX):
                *_, answer = await client.command(place)
            self.assertTrue(answer.startswith(b"NO [LIMIT] "), (place[:60], answer))
            await client.ok(b"NOOP")
        self.assertEqual((await client.ok(b'LIST "" *'))[0].count(b"INBOX"), 1)

    # ------------------------------------------------------------ L6

    # Covers L6 of docs/develop/test-cases.md.
    async def test_imap_search_treats_special_characters_as_plain_text_and_stays_fast(self) -> None:
        await search_for_needles(self, await bytes_kept.signed_in(await self.make_server()))


class PostgresSearchTests(DatabaseTests):
    """The same search in SQL."""

    reuses_connections = True

    # Covers L6 of docs/develop/test-cases.md.
    async def test_imap_search_in_postgresql_matches_special_characters_literally(self) -> None:
        world = TcpDialogServer(self.store, bytes_kept.SCENE, reactor)
        await world.set_up()
        world.listen(world.imap())
        client = await bytes_kept.signed_in(world)
        try:
            await search_for_needles(self, client)
        finally:
            await client.hang_up()
            await world.tear_down()


async def search_for_needles(test: unittest.TestCase, client: ImapClient) -> None:
    """Search two messages for each needle; none is a pattern, none is slow."""
    await bytes_kept.append(client, b"Subject: (a+)+$ .* [x]\r\n\r\n" + b"a" * 60_000 + b"!\r\n")
    await bytes_kept.append(client, b"Subject: none\r\n\r\nnothing\r\n")
    for needle, found in NEEDLES:
        with limit_work(needle[:20], lines=20_000, seconds=CPU_TIME_MAX):
            answer = await client.ok(b"SEARCH TEXT {%d+}\r\n%b" % (len(needle), needle))
            test.assertEqual(answer[:1], [found], needle[:20])


class HostileLineTests(unittest.SynchronousTestCase):
    """L6: the parsers' regular expressions take time linear in the input."""

    # Covers L6 of docs/develop/test-cases.md.
    def test_lmtp_parser_handles_pathological_lines_quickly(self) -> None:
        for piece in (b'"', b'"a', b'"\\a', b'\\"', b"a@", b"@a,", b"@a", b"a.", b"a", b"<", b" a=a", b">"):
            path = (piece * limits.LMTP_LINE_MAX)[: limits.LMTP_LINE_MAX - 30]
            for line in (
                b"RCPT TO:<%b",
                b"MAIL FROM:<%b>",
                b"MAIL FROM:<@a:%b\1>",
                b"LHLO %b\1",
                b"RCPT TO:<a@b> %b\1",
            ):
                with limit_work((line, piece), lines=200, seconds=0.25), contextlib.suppress(LmtpCommandRefused):
                    parse_command(line % path)

    # Covers L6 of docs/develop/test-cases.md.
    def test_imap_parser_handles_pathological_arguments_quickly(self) -> None:
        for piece in (b'\\"', b'"', b"a", b"(", b"{1} ", b"}", b"%*", b"&", b"&A", b"1,", b"1:", b"[", b"BODY["):
            rest = (piece * limits.IMAP_LINE_MAX)[: limits.IMAP_LINE_MAX - 100]
            for start in (
                b'LIST "" "',
                b"SEARCH TEXT ",
                b'SELECT "',
                b"FETCH 1 BODY[",
                b"STORE 1 FLAGS ",
                b"UID FETCH ",
            ):
                one = ImapFramer()
                one.authenticated = True
                with limit_work((start, piece), lines=1_000, seconds=0.5):
                    for event in one.feed(b"a " + start + rest + b"\r\n"):
                        if isinstance(event, ImapCommandLine):
                            with contextlib.suppress(SoraError):
                                parse_imap(event)
