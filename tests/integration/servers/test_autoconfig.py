"""Tests of client autoconfiguration on a complete server; openssl verifies the profile for Apple devices."""

import plistlib
import ssl
import subprocess
import urllib.error
import urllib.request
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

from sora.core.network.listening import TcpAddress
from sora.servers.http.autoconfig import OUTLOOK_PATH
from tests.integration.serving import HOST, ServiceTests, in_thread
from tests.support.needs import require
from tests.unit.net.authorities import LEAF, MIDDLE, ROOT

TABLES = """
[tls]
cert_file = "{folder}/chain.pem"
key_file = "{folder}/key.pem"

[autoconfig]
services = ["imaps://imap.example.org", "submissions://smtp.example.org"]

[servers.autoconfig]
addr = "127.0.0.1:0"

[servers.http_user_api]
addr = "127.0.0.1:0"
tls = true
webmail = true
"""


class AutoconfigTests(ServiceTests):
    """The documents that mail clients fetch."""

    async def fetch(self, path: str) -> bytes:
        def ask() -> bytes:
            with urllib.request.urlopen(f"http://{HOST}:{self.port}{path}", timeout=60) as answer:
                return bytes(answer.read())

        return await in_thread(ask)  # type: ignore[no-any-return]

    async def fetch_from_webmail(self, path: str, port: int, authority: Path) -> bytes:
        context = ssl.create_default_context(cafile=authority)
        context.check_hostname = False

        def ask() -> bytes:
            connection = HTTPSConnection(HOST, port, timeout=60, context=context)
            with closing(connection):
                connection.request("GET", path)
                return connection.getresponse().read()

        return await in_thread(ask)  # type: ignore[no-any-return]

    async def test_autoconfig_is_served_only_for_domains_with_accounts(self) -> None:
        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        (folder / "chain.pem").write_bytes(LEAF.pem + MIDDLE.pem)
        (folder / "key.pem").write_bytes(LEAF.private())
        (folder / "root.pem").write_bytes(ROOT.pem)
        sora, answers = await self.serve(TABLES.format(folder=folder))
        assert sora.roles.apis is not None
        bound = sora.roles.apis.listeners["autoconfig"].bound_address
        assert isinstance(bound, TcpAddress)
        self.port = bound.port
        thunderbird = await self.fetch("/mail/config-v1.1.xml?emailaddress=nobody@example.org")
        self.assertIn(b"<hostname>imap.example.org</hostname>", thunderbird)
        for path, text in ((f"{OUTLOOK_PATH}?email=anna@example.org", b"imap.example.org"), ("/", b"<html")):
            port = answers.ports["http_user_api"]
            self.assertIn(text, await self.fetch_from_webmail(path, port, folder / "root.pem"))
        with self.assertRaises(urllib.error.HTTPError) as refused:
            await self.fetch("/mail/config-v1.1.xml?emailaddress=anna@example.com")
        self.assertEqual(refused.exception.code, 404)
        refused.exception.close()
        signed = await self.fetch("/apple.mobileconfig?email=anna@example.org")
        require("openssl")
        command = [
            "openssl",
            "smime",
            "-verify",
            "-inform",
            "DER",
            "-purpose",
            "any",
            "-CAfile",
            str(folder / "root.pem"),
        ]
        done = await in_thread(lambda: subprocess.run(command, input=signed, capture_output=True, check=False))
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(plistlib.loads(done.stdout)["PayloadContent"][0]["EmailAddress"], "anna@example.org")
