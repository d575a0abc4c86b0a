"""Tests of certificate selection by SNI, client certificates, and messages for failed handshakes."""

import contextlib
import socket
import ssl
import sys
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from sora.net import tls, tls_state
from sora.net.tls import FILE_CHECK_INTERVAL, ClientCertificateRules, ServerCertificates
from tests.integration.net.transports import SteppedReactorCase
from tests.unit.net.authorities import ROOT, UNRELATED, Authority

ORG = Authority("mail.example.org", ROOT)
NET = Authority("mail.example.net", ROOT, hosts=["mail.example.net", "*.shop.example"])
ANNA = Authority("anna.example", ROOT, hosts=[], email="anna@example.org")


class TwoCertificateCase(SteppedReactorCase):
    """A port with two certificates."""

    secure = True
    clients = False

    def make_certificates(self, directory: Path) -> ServerCertificates:
        self.directory = directory
        self.now = Clock()
        clients = None
        if self.clients:
            ca_file = directory / "ca.pem"
            ca_file.write_bytes(ROOT.pem)
            clients = ClientCertificateRules(ca_file=ca_file)
        return self.files("org", ORG, clients, other_certificates=[self.files("net", NET, clients)])

    def files(
        self, name: str, whose: Authority, clients: ClientCertificateRules | None = None, **more: Any
    ) -> ServerCertificates:
        """Write a certificate and its key, and read them."""
        cert_file, key_file = self.directory / f"{name}.pem", self.directory / f"{name}.key"
        cert_file.write_bytes(whose.pem)
        key_file.write_bytes(whose.private())
        return ServerCertificates(cert_file, key_file, client_rules=clients, clock=self.now.seconds, **more)

    def connect_tls(self, host: str | None, whose: Authority | None = None) -> Any:
        """Return a TLS client socket that sends a host name and, optionally, a certificate."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        if whose is not None:
            file = self.directory / "client.pem"
            file.write_bytes(whose.pem + whose.private())
            context.load_cert_chain(file)
        plain = socket.create_connection(self.listening.getsockname())
        self.addCleanup(plain.close)
        plain.setblocking(False)
        client = context.wrap_socket(plain, do_handshake_on_connect=False, server_hostname=host)
        self.addCleanup(client.close)

        def done() -> bool:
            with contextlib.suppress(ssl.SSLWantReadError):
                client.do_handshake()
                return True
            return False

        self.until(done)
        return client


class SniTests(TwoCertificateCase, SynchronousTestCase):
    """The certificate that clients get."""

    def served(self, host: str | None) -> bytes:
        """Return the certificate that a client gets."""
        shown = self.connect_tls(host).getpeercert(binary_form=True)
        return x509.load_der_x509_certificate(shown).public_bytes(Encoding.PEM)

    def test_certificate_is_selected_by_sni(self) -> None:
        for host, whose in (
            ("mail.example.org", ORG),
            ("MAIL.example.NET", NET),
            ("one.shop.example", NET),
            ("two.one.shop.example", ORG),
            ("mail.example.com", ORG),
            (None, ORG),
        ):
            self.assertEqual(self.served(host), whose.pem, host)

    # Covers T6 of docs/develop/test-cases.md.
    def test_renewed_certificate_is_served_without_closing_connections(self) -> None:
        before = self.connect_tls("mail.example.net")
        self.until(lambda: self.more)
        served = self.more[-1]
        served.on_data = lambda server, data: server.transport.write(data)
        renewed = Authority("mail.example.net", ROOT, hosts=["mail.example.net", "new.example.net"])
        self.files("net", renewed)
        self.now.advance(FILE_CHECK_INTERVAL)
        self.assertEqual(self.served("new.example.net"), renewed.pem)
        self.assertEqual(self.served("one.shop.example"), ORG.pem)
        before.send(b"still here")
        self.assertEqual(self.read(before, 10), b"still here")

    def test_sni_name_beyond_ascii_is_refused_without_a_traceback(self) -> None:
        reported: list[Any] = []
        self.patch(sys, "unraisablehook", reported.append)
        tls._ignore_unreadable_host_names.__wrapped__()
        hello, received = ssl.MemoryBIO(), ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="xx.example").do_handshake()
        received.write(hello.read().replace(b"xx.example", "ü.example".encode()))
        server = self.certificates.ssl_context().wrap_bio(received, ssl.MemoryBIO(), server_side=True)
        self.assertNotIsInstance(self.assertRaises(ssl.SSLError, server.do_handshake), ssl.SSLWantReadError)
        self.assertEqual(reported, [])

    # Covers T6 of docs/develop/test-cases.md.
    def test_unknown_sni_names_are_not_cached(self) -> None:
        self.served("nobody.example")
        known = {name: repr(value) for name, value in vars(self.certificates).items()}
        for number in range(20):
            self.assertEqual(self.served(f"nobody-{number}.example"), ORG.pem)
        self.assertEqual({name: repr(value) for name, value in vars(self.certificates).items()}, known)


class ClientCertificateTests(TwoCertificateCase, SynchronousTestCase):
    """Client certificates."""

    clients = True

    def read_failure_reason(self) -> str:
        """Wait for the end of the last connection, and say why it ended."""
        self.until(lambda: self.more and self.more[-1].reason is not None)
        reason = self.more[-1].reason
        assert reason is not None and reason.value is not None
        return tls_state.describe_failure(reason.value)

    def test_server_receives_the_client_certificate_whichever_sni_name_is_requested(self) -> None:
        for host in ("mail.example.org", "mail.example.net"):
            client = self.connect_tls(host, ANNA)
            client.send(b"x")
            self.until(lambda: self.more[-1].received)
            shown = tls_state.get_client_certificate(self.more[-1].transport)
            self.assertEqual(shown, ANNA.certificate)

    def test_missing_and_untrusted_client_certificates_get_distinct_errors(self) -> None:
        for whose, why in ((None, "shows no certificate"), (UNRELATED, "is not issued by an authority in tls_ca_file")):
            self.more.clear()
            # With TLS 1.3 the client believes that it is done until it reads.
            with contextlib.suppress(ssl.SSLError):
                self.connect_tls("mail.example.org", whose)
            self.assertIn(why, self.read_failure_reason())


class NoTlsTests(TwoCertificateCase, SynchronousTestCase):
    """Failure messages for clients that do not speak TLS."""

    def test_tls_handshake_error_explains_that_the_client_sent_plaintext(self) -> None:
        for said in (b"a1 CAPABILITY\r\n", b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n", b"GET / HTTP/1.1\r\n\r\n"):
            self.more.clear()
            with socket.create_connection(self.listening.getsockname()) as plain:
                plain.send(said)
                self.until(lambda: self.more and self.more[-1].reason is not None)
            reason = self.more[-1].reason
            assert reason is not None and reason.value is not None
            self.assertIn("does not speak TLS", tls_state.describe_failure(reason.value), said)

    def test_client_disconnect_during_the_tls_handshake_is_not_reported_as_a_failure(self) -> None:
        for said in (b"", b"\x16\x03\x01"):
            self.more.clear()
            with socket.create_connection(self.listening.getsockname()) as plain:
                plain.send(said)
                self.until(lambda: self.more)
            self.until(lambda: self.more[-1].reason is not None)
            reason = self.more[-1].reason
            assert reason is not None and reason.value is not None
            self.assertEqual(tls_state.describe_failure(reason.value), "", said)
