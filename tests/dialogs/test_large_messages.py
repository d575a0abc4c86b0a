"""IMAP clients that transfer more large messages than the memory budget holds."""

import os
import tracemalloc
from base64 import encodebytes
from typing import Final

from twisted.trial import unittest

from sora.storage.transfers.spool import SpoolFile
from tests.dialogs.connections import MemoryClient
from tests.dialogs.world import MemoryDialogServer
from tests.property import bytes_kept

TEXT: Final = encodebytes(os.urandom(750_000)).replace(b"\n", b"\r\n")
MESSAGE: Final = b"Content-Type: application/octet-stream\r\n\r\n" + TEXT


class LargeMessageTests(unittest.TestCase):
    async def setUp(self) -> None:
        self.world = MemoryDialogServer(bytes_kept.SCENE)
        await self.world.set_up()
        self.world.factory = self.world.imap()
        self.memory = self.world.factory.services.memory
        self.memory.octets_max = len(MESSAGE)
        self.memory.spool = SpoolFile(free_min=0)
        self.client = await self.connect()

    async def connect(self) -> MemoryClient:
        client = await self.world.connect()
        account = bytes_kept.SCENE.accounts[0]
        await self.ask(client, f"LOGIN {account.address} {account.password}\r\na SELECT INBOX".encode())
        return client

    async def ask(self, client: MemoryClient, command: bytes) -> bytes:
        await client.send(b"a %b\r\n" % command)
        answer = client._received
        client._received = b""
        return answer

    async def append(self, *messages: bytes) -> bytes:
        literals = b"".join(b" {%d+}\r\n%b" % (len(message), message) for message in messages)
        return await self.ask(self.client, b"APPEND INBOX" + literals)

    async def test_multiappend_through_the_spool_keeps_each_message(self) -> None:
        messages = [b"A: 1\r\n\r\n", MESSAGE, b"A: 3\r\n\r\n"]
        self.assertIn(b"a OK", await self.append(*messages))
        for number, message in enumerate(messages, 1):
            answer = await self.ask(self.client, b"FETCH %d BODY.PEEK[]" % number)
            self.assertTrue(b"{%d}\r\n%b)" % (len(message), message) in answer)
        self.assertEqual((self.memory.octets, self.memory.spool.block_count), (0, 0))

    async def test_refused_append_leaves_nothing_for_the_next_command(self) -> None:
        command = b"APPEND INBOX {%d+}\r\n%b {999999999}" % (len(MESSAGE), MESSAGE)
        self.assertIn(b"a NO [TOOBIG]", await self.ask(self.client, command))
        self.assertEqual(self.memory.spool.block_count, 0)
        self.memory.spool = SpoolFile(free_min=2**62)
        self.memory.octets_max = 100_000
        self.assertIn(b"a NO [UNAVAILABLE]", await self.append(MESSAGE))
        self.assertIn(b"* 1 EXISTS", await self.append(b"A: 1\r\n\r\n"))

    async def test_slow_readers_keep_no_message_in_memory_on_any_route(self) -> None:
        await self.append(MESSAGE, b"A: 2\r\n" + MESSAGE)
        routes = (b"BODY.PEEK[]", b"BODY.PEEK[1]", b"(ENVELOPE BODY.PEEK[1])")
        commands = [b"a FETCH %b %b\r\n" % (numbers, items) for numbers in (b"1:2", b"1") for items in routes]
        clients = [await self.connect() for _ in commands]
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        for client, command in zip(clients, commands, strict=True):
            transport = client._transport
            transport.write = lambda data, to=transport: (to.io.write(data), to.server.pauseProducing())
            await client.send(command)
        self.successResultOf(self.memory.acquire(len(MESSAGE)))
        self.assertEqual([trace for trace in tracemalloc.take_snapshot().traces if trace.size >= len(TEXT)], [])
        self.memory.release(len(MESSAGE))
        for client, command in zip(clients, commands, strict=True):
            del client._transport.write
            client._transport.server.resumeProducing()
            self.assertEqual((await self.ask(client, b"NOOP")).count(TEXT), 2 if b"1:2" in command else 1)
        self.assertEqual((self.memory.octets, self.memory.spool.block_count), (0, 0))
