"""`remote_use_xclient`: what the backends of the POP3, ManageSieve and LMTP proxies learn of a client's address."""

from base64 import b64encode
from collections.abc import Mapping
from contextlib import closing
from typing import Final

import attrs

from tests.integration.proxy.proxying import ProxyTests
from tests.integration.serving import ANNA, PASSWORD, in_thread
from tests.support.blocking_clients import RawClient

CLIENT: Final = "127.0.0.2"
"""The proxy itself connects from 127.0.0.1."""
PLAIN: Final = b64encode(f"\0{ANNA}\0{PASSWORD}".encode())


@attrs.frozen
class Exchange:
    """What a backend says, and the commands of a client."""

    greeting: bytes
    answers: Mapping[bytes, bytes]
    offer: bytes
    """The part of the greeting or of an answer with which the backend offers XCLIENT."""
    commands: bytes
    """They end with a sign-in or a recipient, which the proxy passes on."""


EXCHANGES: Final = {
    "pop3_proxy": Exchange(
        b"+OK [XCLIENT] ready\r\n",
        {b"CAPA": b"+OK\r\nSASL PLAIN\r\n.\r\n", b"XCLIENT": b"+OK\r\n", b"AUTH": b"+OK\r\n"},
        b"[XCLIENT] ",
        b"AUTH PLAIN %b\r\n" % PLAIN,
    ),
    "managesieve_proxy": Exchange(
        b'"SASL" "PLAIN"\r\n"XCLIENT"\r\nOK\r\n',
        {b"XCLIENT": b"OK\r\n", b"AUTHENTICATE": b"OK\r\n"},
        b'"XCLIENT"\r\n',
        b'AUTHENTICATE "PLAIN" "%b"\r\n' % PLAIN,
    ),
    "lmtp_proxy": Exchange(
        b"220 behind\r\n",
        {
            b"LHLO": b"250-behind\r\n250-XCLIENT ADDR PORT\r\n250 8BITMIME\r\n",
            b"XCLIENT": b"220 behind\r\n",
            b"MAIL": b"250 fine\r\n",
            b"RCPT": b"250 fine\r\n",
        },
        b"250-XCLIENT ADDR PORT\r\n",
        b"LHLO mx\r\nMAIL FROM:<>\r\nRCPT TO:<%b>\r\n" % ANNA.encode(),
    ),
}


class XclientSettingTests(ProxyTests):
    async def list_named_addresses(self, type: str, settings: str = "", *, is_offered: bool = True) -> list[str]:
        """Let a client reach a backend through a proxy. Returns the address in each XCLIENT that the backend gets."""
        exchange = EXCHANGES[type]
        omitted = b"" if is_offered else exchange.offer
        answers = {command: answer.replace(omitted, b"") for command, answer in exchange.answers.items()}
        backend, heard = self.start_scripted_server(exchange.greeting.replace(omitted, b""), answers)
        sora, port = await self.proxy(type, backend, settings=settings)
        with closing(await in_thread(lambda: RawClient(port, source=CLIENT))) as client:
            client.say(exchange.commands)
            await self.until(lambda: any(line.startswith((b"AUTH", b"RCPT")) for line in heard))
        await sora.stopService()
        commands = [line.decode() for line in heard if line.startswith(b"XCLIENT")]
        return [command.partition(" ADDR=")[2].partition(" ")[0] for command in commands]

    async def test_backend_that_offers_xclient_gets_the_address_of_the_client_by_default(self) -> None:
        for type in EXCHANGES:
            self.assertEqual(await self.list_named_addresses(type), [CLIENT], type)

    async def test_backend_gets_no_xclient_if_the_setting_is_off(self) -> None:
        for type in EXCHANGES:
            self.assertEqual(await self.list_named_addresses(type, "remote_use_xclient = false"), [], type)

    async def test_backend_that_does_not_offer_xclient_gets_none(self) -> None:
        for type in EXCHANGES:
            self.assertEqual(await self.list_named_addresses(type, is_offered=False), [], type)
