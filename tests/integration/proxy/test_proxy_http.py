"""The user API through its proxy."""

import json
import urllib.error
import urllib.request
from base64 import b64encode
from typing import Any

from wsproto.connection import CLIENT, Connection
from wsproto.events import TextMessage

from tests.integration.proxy.proxying import ProxyTests
from tests.integration.servers.user_api_clients import Browser
from tests.integration.serving import ANNA, HOST, PASSWORD, TIMEOUT, in_thread, message
from tests.support.blocking_clients import RawClient
from tests.support.long import long_test

TABLE = f'[servers.http_user_api]\naddr = "{HOST}:0"'


class HttpClient(RawClient):
    """A client that expects no greeting."""

    def line(self) -> bytes:
        """Return the next line, or nothing in place of the greeting."""
        return self._file.readline() if hasattr(self, "greeting") else b""


class HttpProxyTests(ProxyTests):
    """A node that runs only the proxy."""

    async def test_user_api_requests_and_events_pass_through_the_http_proxy(self) -> None:
        backend = await self.backend(TABLE)
        await in_thread(backend.deliver, message("large", 2_000_000))
        sora, port = await self.proxy("user_api_proxy", backend.ports["http_user_api"])
        self.assertIsNone(sora.roles.storage)

        def talk() -> tuple[Any, int, bytes]:
            browser = Browser(port)
            names = [one["name"] for one in browser.call("GET", "/mailboxes")["mailboxes"]]
            with browser.open("GET", "/events") as events:
                backend.deliver(message("news"), ANNA)
                while b"data:" not in (told := events.readline()):
                    pass
            try:
                Browser(port, "nonsense").call("GET", "/mailboxes")
            except urllib.error.HTTPError as error:
                error.close()
                return names, error.code, told
            return names, 200, told

        names, refused, told = await in_thread(talk)
        self.assertIn("INBOX", names)
        self.assertEqual(refused, 401)
        self.assertTrue(told.startswith(b"data:"))
        await self.wait_until_disconnected(sora)

    @long_test
    async def test_jmap_client_can_open_a_websocket_through_the_http_proxy_with_a_one_time_ticket(self) -> None:
        backend = await self.backend(TABLE)
        _, port = await self.proxy("user_api_proxy", backend.ports["http_user_api"])

        def talk() -> tuple[bytes, list[str]]:
            basic = b"Authorization: Basic " + b64encode(f"{ANNA}:{PASSWORD}".encode()) + b"\r\n"
            client = HttpClient(port)
            client.ask(b"POST /jmap/ws/ticket HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n" + basic)
            ticket = json.loads(client.until(b"{")[-1])["value"].encode()
            client.close()
            client = HttpClient(port)
            answer = client.ask(
                b"GET /jmap/ws?ticket=" + ticket + b" HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n"
                b"Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
            )
            client.until(b"\r\n")
            connection = Connection(CLIENT)

            def read_message() -> Any:
                while not (events := list(connection.events())):
                    connection.receive_data(client.socket.recv(65_536))
                return json.loads(events[0].data)

            echo = {"@type": "Request", "using": ["urn:ietf:params:jmap:core"], "methodCalls": []}
            for sent in ({"@type": "WebSocketPushEnable", "dataTypes": ["Email"]}, echo):
                client.say(bytes(connection.send(TextMessage(json.dumps(sent)))))
            told = [read_message()["@type"]]
            backend.deliver(message("news"), ANNA)
            told.append(read_message()["@type"])
            client.close()
            return answer, told

        answer, told = await in_thread(talk)
        self.assertTrue(answer.startswith(b"HTTP/1.1 101 "), answer)
        self.assertEqual(told, ["Response", "StateChange"])

    @long_test
    async def test_webmail_page_and_login_work_through_the_http_proxy(self) -> None:
        backend = await self.backend(TABLE + "\nwebmail = true")
        _, port = await self.proxy("user_api_proxy", backend.ports["http_user_api"])
        here = {"Origin": f"http://{HOST}:{port}", "Content-Type": "application/json"}

        def ask(path: str, body: Any = None, **headers: str) -> tuple[Any, bytes]:
            data = None if body is None else json.dumps(body).encode()
            request = urllib.request.Request(f"http://{HOST}:{port}{path}", data, here | headers)
            with urllib.request.urlopen(request, timeout=TIMEOUT) as answer:  # noqa: S310
                return answer.headers, answer.read()

        def talk() -> tuple[bytes, Any]:
            _, page = ask("/")
            headers, _ = ask("/webmail/session", {"address": ANNA, "password": PASSWORD, "stay": False})
            _, session = ask("/.well-known/jmap", Cookie=headers["set-cookie"].partition(";")[0])
            return page, json.loads(session)

        page, session = await in_thread(talk)
        self.assertIn(b"<title>Mail</title>", page)
        self.assertEqual((session["username"], session["apiUrl"]), (ANNA, f"http://{HOST}:{port}/jmap/api"))

    async def test_http_proxy_replaces_forwarding_headers_that_the_client_sent(self) -> None:
        answer = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
        behind, heard = self.start_scripted_server(b"", {b"GET": answer, b"HEAD": answer})
        _, port = await self.proxy("user_api_proxy", behind)

        def talk() -> None:
            client = HttpClient(port, source="127.0.0.9")
            for _ in range(2):
                client.ask(b"GET / HTTP/1.1\r\nX-Forwarded-For: 192.0.2.1\r\nX-Real-IP: 192.0.2.1\r\n")
                client.until(b"\r\n")
            client.close()

        await in_thread(talk)
        said = [line for line in heard if line.lower().startswith((b"x-", b"forwarded"))]
        self.assertEqual(said, [b"X-Forwarded-For: 127.0.0.9", b"X-Forwarded-Proto: http"] * 2)

    async def test_http_proxy_answers_400_to_a_bad_request_and_503_if_the_backend_is_unreachable(self) -> None:
        gone, _ = self.start_scripted_server(b"")
        sora, port = await self.proxy("user_api_proxy", gone)
        del sora
        answer = await in_thread(lambda: HttpClient(port).ask(b"GET / FTP\r\n"))
        self.assertTrue(answer.startswith(b"HTTP/1.1 400 "), answer)
        _, port = await self.proxy("user_api_proxy", 1)
        answer = await in_thread(lambda: HttpClient(port).ask(b"GET / HTTP/1.1\r\n"))
        self.assertTrue(answer.startswith(b"HTTP/1.1 503 "), answer)
