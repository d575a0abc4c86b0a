"""A receiver of webhooks that keeps what it gets: `sink = self.enterContext(WebhookSink())`."""

import contextlib
import json
import re
import socket
import socketserver
import ssl
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler
from typing import Any, NamedTuple


class ReceivedRequest(NamedTuple):
    """A POST, with its header fields by their lower-cased names."""

    path: str
    headers: dict[str, str]
    body: bytes
    arrived_at: float


class WebhookSink(socketserver.ThreadingTCPServer):
    """Accepts all requests, in threads of its own. A test can replace `write_answer`."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, host: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, 0), _SinkRequest)
        host = f"[{host}]" if ":" in host else host
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.url = f"{'http' if tls is None else 'https'}://{host}:{self.server_address[1]}/events"
        self.requests: list[ReceivedRequest] = []
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def write_answer(self, request: BaseHTTPRequestHandler) -> None:
        request.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    def list_data(self, type: str = "message.delivered") -> list[dict[str, Any]]:
        """Return the data of the events of a type. A repeated event counts once."""
        events = {request.headers["webhook-id"]: json.loads(request.body) for request in list(self.requests)}
        return [event["data"] for event in events.values() if event["type"] == type]

    def count_deliveries(self, email: str | None = None) -> Counter[int]:
        """Return how many events each message has, by the number with which its Message-ID begins."""
        ids = (data["message_id"] or "" for data in self.list_data() if email in (None, data["email"]))
        return Counter(int(match[1]) for id in ids if (match := re.match(r"<?(\d{1,8})[.@]", id)))


class _SinkRequest(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: WebhookSink

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            super().handle()

    def do_POST(self) -> None:
        length = int(self.headers.get("Content-Length", 1))
        # The sender may be killed in the middle of its request.
        if len(body := self.rfile.read(length)) == length:
            headers = {name.lower(): value for name, value in self.headers.items()}
            self.server.requests.append(ReceivedRequest(self.path, headers, body, time.monotonic()))
            self.server.write_answer(self)
