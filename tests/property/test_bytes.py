"""V13: malformed mail is fetched octet for octet as it was appended or delivered."""

import base64

from twisted.trial import unittest

from tests.dialogs.world import MemoryDialogServer
from tests.property import bytes_kept
from tests.property.odd_mail import corpus
from tests.support.long import long_test

APPENDED = 220
DELIVERED = 120


# Covers P4 of docs/develop/test-cases.md.
class BytesTests(unittest.TestCase):
    """Over transports in memory; `tests.integration.servers.test_bytes` does the same over TCP."""

    async def start_server(self) -> MemoryDialogServer:
        """Return a server with one account."""
        world = MemoryDialogServer(bytes_kept.SCENE)
        await world.set_up()
        return world

    # Covers V13 of docs/develop/test-cases.md.
    async def test_appended_message_is_fetched_unchanged(self) -> None:
        world = await self.start_server()
        world.factory = world.imap()
        client = await bytes_kept.signed_in(world)
        # An empty message would cancel the command (RFC 3502 6.3.11).
        mails = [raw for raw in corpus(APPENDED) if raw]
        for uid, raw in enumerate(mails, 1):
            await bytes_kept.append(client, raw)
            await bytes_kept.check(self, client, uid, raw)

    # Covers V13 of docs/develop/test-cases.md.
    @long_test
    async def test_mail_delivered_by_bdat_is_fetched_unchanged_except_for_added_headers(self) -> None:
        world = await self.start_server()
        world.factory = world.lmtp()
        peer = await bytes_kept.greeted(world)
        mails = corpus(DELIVERED)
        for raw in mails:
            await bytes_kept.deliver(peer, raw)
        world.factory = world.imap()
        client = await bytes_kept.signed_in(world)
        for uid, raw in enumerate(mails, 1):
            await bytes_kept.check(self, client, uid, raw, delivered=True)

    # Covers V13 of docs/develop/test-cases.md.
    @long_test
    async def test_mail_delivered_by_lmtp_data_is_changed_only_by_removing_dot_stuffing(self) -> None:
        lines = [raw.replace(b"\r", b"").replace(b"\n", b"\r\n") + b"\r\n" for raw in corpus(DELIVERED)]
        mails = list(dict.fromkeys([*lines, b".\r\n..\r\n.a\r\n", b"\r\n.\r\n\r\n.x\r\n"]))
        world = await self.start_server()
        world.factory = world.lmtp()
        peer = await bytes_kept.greeted(world)
        for raw in mails:
            await bytes_kept.deliver(peer, raw, as_data=True)
        world.factory = world.imap()
        client = await bytes_kept.signed_in(world)
        for uid, raw in enumerate(mails, 1):
            await bytes_kept.check(self, client, uid, raw, delivered=True)

    # Covers V13 of docs/develop/test-cases.md.
    async def test_fetch_binary_decodes_base64(self) -> None:
        world = await self.start_server()
        world.factory = world.imap()
        client = await bytes_kept.signed_in(world)
        for uid, data in enumerate((b"", b"\0\xff\r\n", bytes(range(256)) * 9, b"=\r\n."), 1):
            lines = base64.encodebytes(data).replace(b"\n", b"\r\n")
            raw = b"Content-Type: image/x\r\nContent-Transfer-Encoding: BASE64\r\n\r\n" + lines
            await bytes_kept.append(client, raw)
            got = await client.fetch(uid, b"BINARY[1] BINARY.SIZE[1] BODY[1]")
            self.assertEqual(got, {b"BINARY[1]": data, b"BINARY.SIZE[1]": len(data), b"BODY[1]": lines})
