"""Tests of the TLS-ALPN-01 challenge (RFC 8737): the authority gets the challenge certificate, others nothing."""

import hashlib
import socket
import ssl
from typing import Any

from cryptography import x509
from twisted.internet import reactor
from twisted.internet.defer import Deferred, fail, succeed
from twisted.trial import unittest

from sora.core.errors import DatabaseUnavailable
from sora.core.network.listening import parse_address
from sora.net.listeners import ServerListener
from sora.servers.acme.tls_alpn_challenges import ACME_EXTENSION, ALPN_PROTOCOL, ValidationFactory
from tests.integration.serving import HOST, TIMEOUT, in_thread

NAME = "mail.example.org"


def fetch_certificate(port: int, name: str | None, protocols: list[str]) -> tuple[str | None, x509.Certificate]:
    """Return the ALPN protocol and the certificate that a client gets."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if protocols:
        context.set_alpn_protocols(protocols)
    with (
        socket.create_connection((HOST, port), TIMEOUT) as plain,
        context.wrap_socket(plain, server_hostname=name) as tls,
    ):
        found = tls.getpeercert(binary_form=True)
        assert found is not None
        assert tls.recv(1) == b""
        return tls.selected_alpn_protocol(), x509.load_der_x509_certificate(found)


class ValidationTests(unittest.TestCase):
    """One port."""

    timeout = 60

    def setUp(self) -> None:
        self.away = False
        factory: Any = ValidationFactory(self.find, reactor)
        self.listener = ServerListener(factory, parse_address(f"{HOST}:0"), reactor=reactor)
        self.listener.startService()
        self.addCleanup(self.listener.stopService)

    def find(self) -> Deferred[dict[str, str]]:
        return fail(DatabaseUnavailable("no")) if self.away else succeed({NAME: "token.digest"})

    async def shown(self, name: str | None, protocols: list[str]) -> Any:
        bound: Any = self.listener.bound_address
        return await in_thread(fetch_certificate, bound.port, name, protocols)

    async def test_acme_tls_alpn_certificate_contains_the_host_name_and_the_key_digest(self) -> None:
        protocol, shown = await self.shown(NAME.upper(), [ALPN_PROTOCOL])
        self.assertEqual(protocol, ALPN_PROTOCOL)
        self.assertEqual(shown.extensions.get_extension_for_class(x509.SubjectAlternativeName).value[0].value, NAME)
        extension = shown.extensions.get_extension_for_oid(ACME_EXTENSION)
        self.assertTrue(extension.critical)
        self.assertEqual(extension.value.value, b"\x04\x20" + hashlib.sha256(b"token.digest").digest())

    async def test_acme_tls_alpn_handshake_fails_if_no_challenge_can_be_found(self) -> None:
        for name in ("other.example.org", None):
            with self.assertRaises(ssl.SSLError):
                await self.shown(name, [ALPN_PROTOCOL])
        self.away = True
        with self.assertRaises(OSError):
            await self.shown(NAME, [ALPN_PROTOCOL])
