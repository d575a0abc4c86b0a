"""Tests of login and delivery with a TLS client certificate."""

import imaplib
import poplib
import socket
import ssl
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from twisted.trial import unittest

from tests.support.lab import Lab
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.package_resources import share_in_package
from tests.support.programs import free_ports, run
from tests.unit.net.authorities import ROOT, UNRELATED, Authority

SERVERS = """
[servers.certified]
type = "imap"
addr = "127.0.0.1:{imaps}"
tls = true
tls_verify = "optional"
tls_ca_file = "{authority}"

[servers.certified_pop3]
type = "pop3"
addr = "127.0.0.1:{pop3}"
tls_use_starttls = true
tls_verify = "optional"
tls_ca_file = "{authority}"

[servers.certified_lmtp]
type = "lmtp"
addr = "127.0.0.1:{lmtp}"
tls = true
tls_verify = true
tls_ca_file = "{authority}"
"""


class CertificateServer:
    """A server that accepts client certificates."""

    def __init__(self, everything: ExitStack) -> None:
        self.directory = Path(everything.enter_context(tempfile.TemporaryDirectory(prefix="sora-certified-")))
        authority = self.directory / "ca.pem"
        authority.write_bytes(ROOT.pem)
        self.imaps, self.pop3, self.lmtp = free_ports(3)
        ports = {"imaps": self.imaps, "pop3": self.pop3, "lmtp": self.lmtp}
        self.lab = everything.enter_context(Lab(SERVERS.format(authority=authority, **ports)))


@share_in_package
def get_server(stack: ExitStack) -> CertificateServer:
    """Return the server, starting it on first use."""
    return CertificateServer(stack)


@long_test
class CertificateTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.server = get_server()
        self.account = self.server.lab.account()
        self.file = self.server.directory / f"{self.account.address}.pem"
        self.use_certificate(Authority("someone.example", ROOT, hosts=[], email=self.account.address))

    def use_certificate(self, whose: Authority) -> None:
        """Use this certificate as the client's."""
        self.file.write_bytes(whose.pem + whose.private())

    def context(self, *, shows: bool = True) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=str(self.server.lab.certificate))
        if shows:
            context.load_cert_chain(self.file)
        return context

    def imap(self, **how: Any) -> imaplib.IMAP4_SSL:
        client = imaplib.IMAP4_SSL("localhost", self.server.imaps, ssl_context=self.context(**how), timeout=60)
        self.addCleanup(client.shutdown)
        return client

    def test_imap_auth_external_logs_in_to_the_account_named_in_the_client_certificate(self) -> None:
        for name in (b"", self.account.address.encode()):
            client = self.imap()
            self.assertIn("AUTH=EXTERNAL", client.capabilities)
            self.assertEqual(client.authenticate("EXTERNAL", lambda _, name=name: name)[0], "OK")
            self.assertEqual(client.select()[0], "OK")

    def test_imap_login_by_client_certificate_cannot_access_another_account(self) -> None:
        other = self.server.lab.account().address.encode()
        client = self.imap()
        self.assertRaisesRegex(
            imaplib.IMAP4.error, "AUTHENTICATIONFAILED", client.authenticate, "EXTERNAL", lambda _: other
        )
        client = self.imap(shows=False)
        self.assertNotIn("AUTH=EXTERNAL", client.capabilities)
        self.assertEqual(client.login(self.account.address, self.account.password)[0], "OK")

    def test_pop3_auth_external_works_after_stls(self) -> None:
        client = poplib.POP3("localhost", self.server.pop3, timeout=60)
        self.addCleanup(client.close)
        client.stls(self.context())
        self.assertIn("EXTERNAL", client.capa()["SASL"])
        client._shortcmd("AUTH EXTERNAL =")  # type: ignore[attr-defined]
        self.assertEqual(client.stat(), (0, 0))

    def test_curl_logs_in_with_a_client_certificate(self) -> None:
        require("curl")
        command = ["curl", "--silent", "--cacert", str(self.server.lab.certificate), "--cert", str(self.file)]
        command += ["--user", f"{self.account.address}:", "--login-options", "AUTH=EXTERNAL"]
        self.assertIn("INBOX", run(*command, f"imaps://localhost:{self.server.imaps}/").stdout)

    def test_lmtp_refuses_an_untrusted_client_certificate(self) -> None:
        def read_greeting() -> bytes:
            with socket.create_connection(("localhost", self.server.lmtp), 60) as plain:
                return self.context().wrap_socket(plain, server_hostname="localhost").recv(100)

        self.assertTrue(read_greeting().startswith(b"220 "))
        self.use_certificate(UNRELATED)
        self.assertRaises(ssl.SSLError, read_greeting)
