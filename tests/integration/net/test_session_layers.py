"""Tests of the layers below an IMAP session, on real sockets: STARTTLS, compression and TLS fingerprint filters."""

import contextlib
import imaplib
import smtplib
import socket
import ssl
import zlib

from tests.integration.net.tls_clients import make_unverified_context
from tests.integration.serving import ANNA, HOST, PASSWORD, TIMEOUT, ServiceTests, in_thread, message
from tests.support.long import long_test
from tests.unit.protocols.wire.headers import CLIENT, JA4, SERVER, binary, value

CLEAR = """
[servers.clear]
type = "imap"
addr = "127.0.0.1:0"
tls_use_starttls = true
"""
BY_TLS = """
[[servers.filtered.client_filters]]
ja4_fingerprint = "^t13"
disable_caps = ["IDLE", "MOVE"]
reason = "a test"

[[servers.filtered.client_filters]]
client_name = "^Odd"
client_version = "^1"
disable_caps = ["COMPRESS=DEFLATE"]

[servers.filtered]
type = "imap"
addr = "127.0.0.1:0"
tls = true
disabled_caps = ["XLIST"]
"""
BEHIND = """
[server]
trusted_networks = ["127.0.0.1"]

[[server.client_filters]]
ja4_fingerprint = "^t13d1516h2_"
disable_caps = ["IDLE"]

[servers.behind]
type = "imap"
addr = "127.0.0.1:0"
proxy_protocol = true

[servers.signing_in]
type = "imap"
addr = "127.0.0.1:0"
"""


class StartTlsTests(ServiceTests):
    """STARTTLS."""

    reuses_connections = True

    async def test_imap_client_can_fetch_mail_after_enabling_both_starttls_and_compression(self) -> None:
        _, answers = await self.serve(CLEAR)

        def talk() -> None:
            answers.deliver(message("hello", 50_000))
            client = imaplib.IMAP4(HOST, answers.ports["clear"], timeout=TIMEOUT)
            self.assertIn("STARTTLS", client.capabilities)
            client.starttls(make_unverified_context())
            self.assertNotIn("STARTTLS", client.capabilities)
            client.login(ANNA, PASSWORD)
            client.send(b"a1 COMPRESS DEFLATE\r\n")
            self.assertTrue(client.readline().startswith(b"a1 OK"))
            out, into = zlib.compressobj(6, zlib.DEFLATED, -15), zlib.decompressobj(-15)
            asked = out.compress(b"a2 SELECT INBOX\r\na3 FETCH 1 BODY.PEEK[]\r\na4 STARTTLS\r\na5 LOGOUT\r\n")
            client.sock.sendall(asked + out.flush(zlib.Z_SYNC_FLUSH))
            wire = b""
            while data := client.sock.recv(65_536):
                wire += data
            said = into.decompress(wire)
            self.assertIn(b"00000010 hello\r\n", said)
            self.assertIn(b"\r\na4 BAD ", said)
            self.assertIn(b"\r\na5 OK ", said)
            self.assertLess(len(wire), len(said) / 3)

        await in_thread(talk)

    # Covers T1 of docs/develop/test-cases.md.
    async def test_commands_pipelined_after_starttls_are_not_executed(self) -> None:
        _, answers = await self.serve(CLEAR)

        def talk() -> None:
            for pieces in ((b"a STARTTLS\r\nb LOGOUT\r\n",), (b"a STARTTLS\r\n", b"b LOGOUT\r\n")):
                with socket.create_connection((HOST, answers.ports["clear"]), timeout=TIMEOUT) as client:
                    self.assertTrue(client.recv(1_000).startswith(b"* OK"))
                    said = b""
                    with contextlib.suppress(ConnectionResetError):
                        for piece in pieces:
                            client.sendall(piece)
                            said += client.recv(1_000)
                        while data := client.recv(1_000):
                            said += data
                    self.assertIn(b"a ", said)
                    self.assertNotIn(b"b OK", said)
                    self.assertNotIn(b"BYE", said)

        await in_thread(talk)

    async def test_lmtp_delivers_mail_after_starttls(self) -> None:
        _, answers = await self.serve('[servers.relay]\ntype = "lmtp"\naddr = "127.0.0.1:0"\ntls_use_starttls = true\n')

        def talk() -> None:
            with smtplib.LMTP(HOST, answers.ports["relay"], local_hostname="client.example") as client:
                client.ehlo()
                self.assertTrue(client.has_extn("starttls"))
                client.starttls(context=make_unverified_context())
                client.ehlo()
                self.assertFalse(client.has_extn("starttls"))
                client.sendmail("bob@example.net", [ANNA], message("by TLS"))
            with imaplib.IMAP4(HOST, answers.ports["imap"], timeout=TIMEOUT) as reader:
                reader.login(ANNA, PASSWORD)
                reader.select("INBOX")
                self.assertIn(b"LMTPS", reader.fetch("1", "(BODY.PEEK[HEADER])")[1][0][1])  # type: ignore[index]

        await in_thread(talk)


class FilterTests(ServiceTests):
    """Capabilities hidden from some clients."""

    reuses_connections = True

    @long_test
    async def test_imap_capabilities_can_be_hidden_by_ja4_fingerprint_or_client_name(self) -> None:
        _, answers = await self.serve(BY_TLS)

        def talk() -> None:
            old = make_unverified_context()
            old.maximum_version = ssl.TLSVersion.TLSv1_2
            with imaplib.IMAP4_SSL(HOST, answers.ports["filtered"], ssl_context=old, timeout=TIMEOUT) as client:
                self.assertIn("IDLE", client.capabilities)
                client.login(ANNA, PASSWORD)
                self.assertIn(b" MOVE ", client.capability()[1][0])
                self.assertNotIn(b"XLIST", client.capability()[1][0])
            with imaplib.IMAP4_SSL(
                HOST, answers.ports["filtered"], ssl_context=make_unverified_context(), timeout=TIMEOUT
            ) as client:
                self.assertNotIn("IDLE", client.capabilities)
                client.login(ANNA, PASSWORD)
                self.assertNotIn(b" MOVE ", client.capability()[1][0])
                self.assertIn(b" COMPRESS=DEFLATE ", client.capability()[1][0])
                said = client.xatom("ID", '("name" "Oddity" "version" "1.2")')
                self.assertEqual(said[0], "OK")
                self.assertNotIn(b" COMPRESS=DEFLATE ", client.capability()[1][0])
                self.assertRaises(imaplib.IMAP4.error, client.xatom, "COMPRESS", "DEFLATE")

        await in_thread(talk)

    async def test_imap_server_can_hide_the_idle_capability_from_proxied_clients_by_ja4_fingerprint(self) -> None:
        _, answers = await self.serve(BEHIND)

        def greeting(*values: bytes) -> bytes:
            with socket.create_connection((HOST, answers.ports["behind"]), timeout=TIMEOUT) as client:
                client.sendall(binary(CLIENT, SERVER, *values))
                return client.makefile("rb").readline()

        def talk() -> None:
            self.assertNotIn(b" IDLE", greeting(value(0xE0, JA4.encode())))
            self.assertIn(b" IDLE", greeting(value(0xE0, b"t12d0905h1_000000000000_000000000000")))
            self.assertIn(b" IDLE", greeting())
            with imaplib.IMAP4(HOST, answers.ports["signing_in"], timeout=TIMEOUT) as client:
                self.assertIn("IDLE", client.capabilities)
                client.xatom("ID", f'("x-originating-ip" "{CLIENT}" "x-forward-ja4-fingerprint" "{JA4}")')
                self.assertNotIn(b" IDLE", client.capability()[1][0])

        await in_thread(talk)

    async def test_ja4_fingerprint_is_computed_even_from_a_fragmented_tls_client_hello(self) -> None:
        _, answers = await self.serve(BY_TLS)

        def talk() -> None:
            incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            tls = make_unverified_context().wrap_bio(incoming, outgoing)
            with socket.create_connection((HOST, answers.ports["filtered"]), timeout=TIMEOUT) as client:
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                said = b""
                while b"\n" not in said:
                    try:
                        said += tls.read(1_000)
                    except ssl.SSLWantReadError:
                        sent = outgoing.read()
                        for start in range(0, len(sent), 150):
                            client.sendall(sent[start : start + 150])
                        incoming.write(client.recv(10_000))
            self.assertTrue(said.startswith(b"* OK [CAPABILITY IMAP4rev1"))
            self.assertNotIn(b" IDLE", said)

        await in_thread(talk)
