"""Tests of a server that gets its certificates by ACME: before the first order, and after it."""

import socket
import ssl
from typing import Any

from cryptography import x509

from sora.app.single_process import SingleProcessServer
from sora.config.load import parse_configuration
from sora.core.network.listening import TcpAddress
from sora.jobs import certificates
from tests.integration.net.acme_server import AcmeServer
from tests.integration.serving import HOST, TIMEOUT, ServiceTests, in_thread
from tests.support.long import long_test

NAMES = ("mail.example.org", "mail.example.net")


def fetch_certificate(port: int, name: str) -> x509.Certificate:
    """Return the certificate that a client of a host gets."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with (
        socket.create_connection((HOST, port), TIMEOUT) as plain,
        context.wrap_socket(plain, server_hostname=name) as tls,
    ):
        found = tls.getpeercert(binary_form=True)
    assert found is not None
    return x509.load_der_x509_certificate(found)


# Covers T6 of docs/develop/test-cases.md.
class ServedCertificatesTests(ServiceTests):
    """End-to-end tests from the order to the TLS handshake."""

    reuses_connections = True

    def port(self, sora: SingleProcessServer) -> int:
        assert sora.roles.apis is not None
        bound = sora.roles.apis.listeners["acme"].bound_address
        assert isinstance(bound, TcpAddress)
        return bound.port

    async def _set_up(self) -> None:
        await super()._set_up()
        self.patch(certificates, "CHECK_INTERVAL", 0.1)
        self.authority = AcmeServer().__enter__()
        self.addCleanup(self.authority.__exit__)

    def tables(self, *names: str) -> str:
        """Return the part of a configuration that has certificates ordered."""
        section = f'provider = "letsencrypt"\n[tls.letsencrypt]\ndirectory_url = "{self.authority.directory}"\n'
        return f'[tls]\n{section}domains = {list(names)}\n[servers.acme]\naddr = "127.0.0.1:0"\n'

    @long_test
    async def test_host_added_by_a_configuration_reload_gets_an_acme_certificate(self) -> None:
        sora, _ = await self.serve(self.tables(NAMES[0]))
        self.authority.port = self.port(sora)
        await self.until(lambda: self.authority.given == [NAMES[0]])
        sora._read_configuration = lambda: parse_configuration(self.text(self.tables(*NAMES)))
        sora.reload_configuration()
        await self.until(lambda: self.authority.given == list(NAMES))

    @long_test
    async def test_self_signed_certificate_is_served_until_acme_issues_one(self) -> None:
        authority, tables = self.authority, self.tables(*NAMES)
        authority.silent.set()
        sora, answers = await self.serve(tables)
        port = answers.ports["imaps"]
        for name in NAMES:
            own: Any = await in_thread(fetch_certificate, port, name)
            self.assertEqual(own.issuer, own.subject)
        authority.port = self.port(sora)
        authority.silent.clear()
        await self.until(lambda: sorted(authority.given) == sorted(NAMES))

        async def is_issued_by_authority(name: str) -> bool:
            found: Any = await in_thread(fetch_certificate, port, name)
            return "the tests' authority" in found.issuer.rfc4514_string()

        for name in NAMES:
            while not await is_issued_by_authority(name):
                await self.pause(0.1)
        await sora.stopService()
        authority.silent.set()
        _, answers = await self.serve(tables)
        found: Any = await in_thread(fetch_certificate, answers.ports["imaps"], NAMES[1])
        self.assertIn("the tests' authority", found.issuer.rfc4514_string())
