"""Two cells with a node each behind one proxy. Ann is in the first cell, and Ben in the second."""

import http.client
import imaplib
import itertools
import json
import smtplib
import socket
from contextlib import closing
from typing import Any
from urllib.parse import unquote

from sora.administration.parameters import NOTICE_HEADER
from sora.aio import get_reactor
from sora.app.processes import memory_tuning
from sora.app.single_process import SingleProcessServer
from sora.config.load import parse_configuration
from tests.integration.cells.cells import CELL_HOSTS, CellTests
from tests.integration.serving import RunningServer, in_thread

ANN, BEN, PASSWORD = "ann@a.example", "ben@b.example", "correct horse battery"
_PROXIES = {
    "imap": "imap_proxy",
    "pop3": "pop3_proxy",
    "lmtp": "lmtp_proxy",
    "managesieve": "managesieve_proxy",
    "http_user_api": "user_api_proxy",
}
_LOOKUPS = ("socketmap", "policy", "dovecot_auth")
_API_KEY = "key-of-the-test"
_CELL_SETTINGS = 'refresh_interval = "1h"'
"""Routes change only when a refusal makes a process ask, so that each test meets outdated ones."""


class RoutingTestCase(CellTests):
    timeout = 300

    async def _set_up(self) -> None:
        await super()._set_up()
        self.patch(memory_tuning, "freeze_objects", lambda: None)
        self.numbers = itertools.count()
        self.nodes: dict[str, SingleProcessServer] = {}
        self.ports = dict.fromkeys((*_PROXIES, *_LOOKUPS, "http_api"), 0)
        for cell, host in CELL_HOSTS.items():
            extras = {"http_user_api": "webmail = true\n", "http_api": f'api_key = "{_API_KEY}"\n'}
            servers = "".join(
                f'[servers.{kind}]\naddr = "{host}:{port}"\n{extras.get(kind, "")}' for kind, port in self.ports.items()
            )
            node = self.nodes[cell] = await self.start(cell, self.write_node(cell, _CELL_SETTINGS) + servers)
            assert node.roles.apis is not None
            api_address: Any = node.roles.apis.listeners["http_api"].bound_address
            self.ports = {**RunningServer(node).ports, "http_api": api_address.port}
        await self.cells.directory.place("two", domains=["b.example"])
        for address in (ANN, BEN):
            status, _ = await in_thread(self.call_api, "POST", "/accounts", {"email": address, "password": PASSWORD})
            self.assertEqual(status, 201)
        self.proxy = await self.start_proxy("proxy")

    async def start(self, name: str, text: str) -> SingleProcessServer:
        text += "[auth]\nbcrypt_cost = 10\n[local_cache]\nenabled = false\n"
        configuration = parse_configuration(text).with_state_directory(self.home / f"state-{name}")
        server = SingleProcessServer(configuration, reactor=get_reactor())
        self.addCleanup(lambda: server.stopService() if server.running else None)
        server.startService()
        await server.ready
        return server

    async def start_proxy(self, name: str) -> dict[str, int]:
        servers = "".join(
            f'[servers.{kind}]\ntype = "{proxy}"\naddr = "127.0.0.1:0"\nremote_port = {self.ports[kind]}\n'
            for kind, proxy in _PROXIES.items()
        )
        return RunningServer(await self.start(name, self.write_cells(_CELL_SETTINGS) + servers)).ports

    def call_api(self, method: str, path: str, body: Any = None, key: str = _API_KEY) -> tuple[int, Any]:
        with closing(http.client.HTTPConnection("127.0.0.1", self.ports["http_api"], timeout=60)) as connection:
            return request(connection, method, f"/api/v1{path}", body, {"Authorization": f"Bearer {key}"})[:2]

    def deliver(self, *recipients: str) -> list[int]:
        """Send one message through the proxy, and return the final reply code of each recipient."""
        with smtplib.LMTP("127.0.0.1", self.proxy["lmtp"], timeout=60) as client:
            client.ehlo()
            client.mail("sender@elsewhere.example")
            codes = [client.rcpt(recipient)[0] for recipient in recipients]
            if 250 in codes:
                client.docmd("DATA")
                client.send(b"Subject: %d\r\n\r\nhello\r\n.\r\n" % next(self.numbers))
            return [client.getreply()[0] if code == 250 else code for code in codes]

    def count_messages(self, address: str) -> int:
        with imaplib.IMAP4("127.0.0.1", self.proxy["imap"], timeout=60) as client:
            client.login(address, PASSWORD)
            client.select("INBOX")
            return len(client.search(None, "TEXT", "hello")[1][0].split())

    def look_up(self, question: str) -> str:
        data = f"{len(question)}:{question},".encode()
        return exchange(self.ports["socketmap"], data, b",").partition(":")[2].removesuffix(",").strip()

    async def call_ok(self, *call: Any) -> Any:
        status, answer = await in_thread(self.call_api, *call)
        self.assertLess(status, 300, answer)
        return answer

    def read_notices(self, method: str, path: str, body: Any = None) -> str:
        """Make a call that must succeed, and return its notices."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.ports["http_api"], timeout=60)) as connection:
            key = {"Authorization": f"Bearer {_API_KEY}"}
            status, answer, headers = request(connection, method, f"/api/v1{path}", body, key)
        self.assertLess(status, 300, answer)
        return unquote(headers.get(NOTICE_HEADER, ""))


def exchange(port: int, data: bytes, end: bytes) -> str:
    """Send data, and return the answer up to a text or the end of the connection."""
    answer = b""
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.sendall(data)
        while end not in answer and (piece := connection.recv(65_536)):
            answer += piece
    return answer.decode()


def request(
    connection: http.client.HTTPConnection, method: str, path: str, body: Any = None, headers: Any = None
) -> tuple[int, Any, Any]:
    content = None if body is None else json.dumps(body)
    connection.request(method, path, content, {"Content-Type": "application/json", **(headers or {})})
    answer = connection.getresponse()
    data = answer.read()
    return answer.status, json.loads(data) if "json" in answer.headers.get("Content-Type", "") else data, answer.headers
