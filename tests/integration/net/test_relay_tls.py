"""Tests of the SMTP client over real TLS: STARTTLS, implicit TLS and certificate verification."""

from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.protocol import Factory
from twisted.internet.ssl import DefaultOpenSSLContextFactory
from twisted.internet.task import deferLater
from twisted.protocols.basic import LineReceiver
from twisted.trial.unittest import TestCase

from sora.net.tls import ensure_self_signed
from sora.relay.smtp import SmtpCarrier, SmtpServer, SmtpSettings
from sora.storage.interfaces.carrier import CarrierUnreachable, OutgoingLetter

CONTENT = b"Subject: x\r\n\r\n" + b"a line of text\r\n" * 20_000


class Relay(LineReceiver):
    """Takes a message from a client that has begun TLS."""

    def connectionMade(self) -> None:
        self.lines: list[bytes] | None = None
        self.sendLine(b"220 relay")

    def lineReceived(self, line: bytes) -> None:
        if self.lines is not None:
            if line != b".":
                self.lines.append(line)
                return
            self.factory.taken.append(b"\r\n".join([*self.lines, b""]))
            self.lines = None
        if line == b"DATA":
            self.lines = []
            self.sendLine(b"354 go on")
        elif line == b"STARTTLS":
            self.sendLine(b"220 go on")
            self.transport.startTLS(self.factory.context)
        elif line.startswith(b"EHLO"):
            is_safe = getattr(self.transport, "TLS", True)
            self.sendLine(b"250-relay\r\n250 " + (b"8BITMIME" if is_safe else b"STARTTLS"))
        elif line == b"QUIT":
            self.sendLine(b"221 bye")
            self.transport.loseConnection()
        else:
            self.sendLine(b"250 fine")


class TlsTests(TestCase):
    """A server with a certificate of its own."""

    def setUp(self) -> None:
        place = Path(self.mktemp())
        place.mkdir(parents=True)
        certificate, key = ensure_self_signed(place, "localhost")
        self.ca = certificate.read_bytes()
        self.context = DefaultOpenSSLContextFactory(str(key), str(certificate))

    def listen(self, *, at_once: bool) -> SmtpServer:
        factory: Any = Factory.forProtocol(Relay)
        factory.context, self.taken = self.context, []
        factory.taken = self.taken
        anything: Any = reactor
        port = (
            anything.listenSSL(0, factory, self.context, interface="127.0.0.1")
            if at_once
            else anything.listenTCP(0, factory, interface="127.0.0.1")
        )
        self.addCleanup(port.stopListening)
        return SmtpServer("localhost", port.getHost().port)

    async def send(self, server: SmtpServer, **settings: Any) -> None:
        carrier = SmtpCarrier(SmtpSettings(servers=(server,), hostname="mx.example.org", **settings), reactor)
        try:
            await carrier.send(OutgoingLetter("a@example.org", "b@example.net", CONTENT))
        finally:
            await carrier.close()
            await deferLater(reactor, 0.0, lambda: None)

    async def test_smtp_client_sends_a_message_intact_over_starttls_and_implicit_tls(self) -> None:
        for at_once in (False, True):
            await self.send(self.listen(at_once=at_once), starttls=not at_once, ca_file=self.ca)
            self.assertEqual(self.taken, [CONTENT])

    async def test_smtp_client_accepts_an_untrusted_certificate_only_if_verification_is_off(self) -> None:
        for at_once in (False, True):
            server = self.listen(at_once=at_once)
            with self.assertRaises(CarrierUnreachable) as caught:
                await self.send(server, starttls=not at_once)
            self.assertIn("certificate verify failed", str(caught.exception))
            await self.send(server, starttls=not at_once, verify=False)
            self.assertEqual(len(self.taken), 1)
