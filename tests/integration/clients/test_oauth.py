"""Tests of OAuth login with real programs, a real server and a test issuer."""

import imaplib
import json
import poplib
import ssl
import time
from base64 import b64encode
from contextlib import ExitStack
from typing import Any

from twisted.trial import unittest

from tests.integration.clients.client_programs import LOGIN_DENIED
from tests.integration.servers.issuer_server import IssuerServer
from tests.support.lab import Lab
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.package_resources import share_in_package
from tests.support.programs import run

OAUTH = """
[oauth]
issuer = "{issuer}"
audience = ["mail"]
clock_skew = "0s"
"""


@share_in_package
def get_servers(stack: ExitStack) -> tuple[IssuerServer, Lab]:
    """Return the issuer and the mail server, starting them on first use."""
    issuer = stack.enter_context(IssuerServer())
    return issuer, stack.enter_context(Lab(OAUTH.format(issuer=issuer.url)))


@long_test
class OAuthTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.issuer, self.lab = get_servers()
        self.account = self.lab.account()

    def make_token(self, **claims: Any) -> str:
        """Return a token for the test's account, whose user is nobody else's."""
        return self.issuer.token(self.account.address, sub=self.account.address, **claims)

    def message(self, mechanism: str, **claims: Any) -> bytes:
        """Return the client's SASL response for a mechanism."""
        name, token = self.account.address, self.make_token(**claims)
        if mechanism == "XOAUTH2":
            return f"user={name}\x01auth=Bearer {token}\x01\x01".encode()
        return f"n,a={name},\x01host=localhost\x01port=993\x01auth=Bearer {token}\x01\x01".encode()

    def connect(self) -> imaplib.IMAP4_SSL:
        context = ssl.create_default_context(cafile=str(self.lab.certificate))
        client = imaplib.IMAP4_SSL("localhost", self.lab.imaps, ssl_context=context, timeout=60)
        self.addCleanup(client.shutdown)
        return client

    def test_imaplib_can_log_in_with_a_valid_oauth_token_after_a_wrong_one_was_refused(self) -> None:
        for mechanism, status in (("XOAUTH2", "400"), ("OAUTHBEARER", "invalid_token")):
            client = self.connect()
            self.assertIn(f"AUTH={mechanism}", client.capabilities)
            heard: list[bytes] = []

            def refused(challenge: bytes, mechanism: str = mechanism, heard: list[bytes] = heard) -> bytes:
                heard.append(challenge)
                return self.message(mechanism, aud="another service") if len(heard) == 1 else b""

            self.assertRaisesRegex(imaplib.IMAP4.error, "AUTHENTICATIONFAILED", client.authenticate, mechanism, refused)
            self.assertEqual(json.loads(heard[1])["status"], status)
            answer = client.authenticate(mechanism, lambda _, mechanism=mechanism: self.message(mechanism))
            self.assertEqual((answer[0], client.select()[0]), ("OK", "OK"))

    def test_curl_logs_in_with_oauthbearer(self) -> None:
        require("curl")
        for scheme, port in (("imaps", self.lab.imaps), ("pop3s", self.lab.pop3s)):
            for token, status in ((self.make_token(), 0), ("opaque", LOGIN_DENIED)):
                command = ["curl", "--silent", "--cacert", str(self.lab.certificate), "--user", self.account.address]
                command += ["--oauth2-bearer", token, "--login-options", "AUTH=OAUTHBEARER"]
                run(*command, f"{scheme}://localhost:{port}/", expect=status)

    def test_imap_idle_ends_with_bye_when_the_oauth_token_expires(self) -> None:
        client = self.connect()
        client.authenticate("XOAUTH2", lambda _: self.message("XOAUTH2", exp=int(time.time()) + 30))
        client.select()
        client.sock.settimeout(90)
        client.send(b"i IDLE\r\n")
        self.assertTrue(client.readline().startswith(b"+ "))
        self.assertTrue(client.readline().startswith(b"* BYE "))

    def test_poplib_logs_in_with_xoauth2(self) -> None:
        client = poplib.POP3("localhost", self.lab.pop3, timeout=60)
        self.addCleanup(client.close)
        client.stls(ssl.create_default_context(cafile=str(self.lab.certificate)))
        self.assertIn("XOAUTH2", client.capa()["SASL"])
        said = client._shortcmd("AUTH XOAUTH2 " + b64encode(self.message("XOAUTH2")).decode())  # type: ignore[attr-defined]
        self.assertTrue(said.startswith(b"+OK 0 messages"))
